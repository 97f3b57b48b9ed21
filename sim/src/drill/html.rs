//! Renders a drill's story as one self-contained HTML file, by the templates in `sim/templates`.
//!
//! Invariant: all text is escaped, and the page has no scripts and loads nothing. The same story gives the
//! same bytes. Every colour comes with a pattern or a word, so the picture is readable without colours.

mod picture;

use askama::Template;
use world::text::{Language, printable};

use self::picture::Picture;
use super::answers::{self, Block, Headline, Section};
use super::story::{Entry, Story};
use super::words::{property, tenths};
use crate::oracle::Verdict;

#[derive(Template)]
#[template(path = "report.html")]
struct Report<'a> {
    story: &'a Story,
    language: Language,
    title: &'a str,
    about: Vec<&'a str>,
    headlines: Vec<Headline>,
    picture: Picture,
    sections: [Section; 4],
    timeline: Vec<TimelineRow<'a>>,
}

struct TimelineRow<'a> {
    class: &'static str,
    at: String,
    who: &'static str,
    /// Pieces of the text. Every second one is a command.
    pieces: Vec<&'a str>,
}

impl Report<'_> {
    fn say(&self, english: &'static str, chinese: &'static str) -> &'static str {
        self.language.pick(english, chinese)
    }

    fn property<'a>(&self, verdict: &'a Verdict) -> &'a str {
        property(verdict, self.language)
    }
}

/// Returns the report of a story as one HTML page.
pub fn page(story: &Story, language: Language) -> String {
    let report = Report {
        story,
        language,
        title: story.title(language),
        about: language.pick(&story.about, &story.about_zh).trim().lines().collect(),
        headlines: answers::headlines(story, language),
        picture: Picture::of(story, language),
        sections: answers::answers(story, language),
        timeline: story.timeline.iter().map(|entry| timeline_row(entry, language)).collect(),
    };
    // HTML has no way to write control characters.
    printable(&format!("{report}\n"))
}

fn timeline_row(entry: &Entry, language: Language) -> TimelineRow<'_> {
    let (class, who, _) = entry.who.shown(language);
    TimelineRow {
        class,
        at: tenths(entry.at_ms, language),
        who,
        pieces: entry.text(language).split('`').collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::tests::{golden, sample};

    #[test]
    fn the_report_is_as_it_always_was() {
        golden("story.html", &page(&sample(true), Language::English));
    }

    #[test]
    fn the_chinese_page_has_english_only_in_names_commands_and_the_engineers_part() {
        let page = page(&sample(false), Language::Chinese);
        assert!(page.contains(r#"<html lang="zh-CN">"#));
        let (_, body) = page.split_once("<body>").expect("a body");
        let (shown, _) = body.split_once("<details").expect("details");
        let texts = shown.split('<').filter(|piece| !piece.starts_with("code>"));
        let texts = texts.filter_map(|piece| Some(piece.split_once('>')?.1));
        let words = texts.flat_map(|text| text.split(|letter: char| !letter.is_ascii_alphabetic()));
        let names = ["gala", "rain", "hongbao", "TLS", "status", "zone", "failover", "restore"];
        let english: Vec<&str> = words.filter(|word| word.len() > 2 && !names.contains(word)).collect();
        assert_eq!(english, Vec::<&str>::new());
    }

    #[test]
    fn texts_of_the_story_cannot_break_the_page() {
        let mut story = sample(true);
        let texts = [&mut story.title, &mut story.about, &mut story.replay, &mut story.slots[0].name];
        for text in texts.into_iter().chain([&mut story.steps[0].command, &mut story.timeline[0].what]) {
            *text = "</title></svg><script>alert('\"&\u{7}')</script>".to_owned();
        }
        let page = page(&story, Language::English);
        assert!(!page.contains("<script"));
        assert!(!page.contains('\u{7}'));
        assert!(page.contains(r"&#60;script&#62;alert(&#39;&#34;&#38;\u{7}&#39;)"));
    }
}
