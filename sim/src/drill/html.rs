//! Renders a drill's story as one self-contained HTML file, by the templates in `sim/templates`.
//!
//! Invariant: all text is escaped, and the page has no scripts and loads nothing. The same story gives the
//! same bytes. Every colour comes with a pattern or a word, so the picture is readable without colours.

mod picture;

use askama::Template;
use world::text::printable;

use self::picture::Picture;
use super::answers::{self, Block, Section};
use super::story::{Entry, Story};
use super::terminal::seconds;

#[derive(Template)]
#[template(path = "report.html")]
struct Report<'a> {
    story: &'a Story,
    /// Length of the run.
    seconds: String,
    picture: Picture,
    sections: Vec<Section>,
    timeline: Vec<TimelineRow<'a>>,
}

struct TimelineRow<'a> {
    class: &'static str,
    at: String,
    who: &'static str,
    what: &'a str,
}

/// Returns the report of a story as one HTML page.
pub fn page(story: &Story) -> String {
    let report = Report {
        story,
        seconds: seconds(story.end_ms),
        picture: Picture::of(story),
        sections: answers::answers(story).into_iter().chain(answers::scale(story)).collect(),
        timeline: story.timeline.iter().map(timeline_row).collect(),
    };
    // HTML has no way to write control characters.
    printable(&format!("{report}\n"))
}

fn timeline_row(entry: &Entry) -> TimelineRow<'_> {
    let (class, who, _) = entry.who.shown();
    TimelineRow { class, at: seconds(entry.at_ms), who, what: &entry.what }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::tests::{golden, sample};

    #[test]
    fn the_report_is_as_it_always_was() {
        golden("story.html", &page(&sample(true)));
    }

    #[test]
    fn texts_of_the_story_cannot_break_the_page() {
        let mut story = sample(true);
        let texts = [&mut story.title, &mut story.about, &mut story.replay, &mut story.slots[0].name];
        for text in texts.into_iter().chain([&mut story.steps[0].command]) {
            *text = "</title></svg><script>alert('\"&\u{7}')</script>".to_owned();
        }
        let page = page(&story);
        assert!(!page.contains("<script"));
        assert!(!page.contains('\u{7}'));
        assert!(page.contains(r"&#60;script&#62;alert(&#39;&#34;&#38;\u{7}&#39;)"));
    }
}
