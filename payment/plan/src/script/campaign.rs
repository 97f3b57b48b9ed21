//! `[brand]` and `[terms]` of a script.
//!
//! Invariant: a script that sets nothing here, and no `default_allowance`, has no campaign, so that nodes of
//! earlier versions can run its build.
//!
//! Not here: reading the pictures (`pictures`), and the list of prizes (`prizes`).

use std::collections::BTreeMap;

use ticket::campaign::{
    Brand, Campaign, Colours, Game, Phrase, PictureKind, TaxRate, Terms, is_colour, is_link,
};
use ticket::code;
use ticket::money::Fen;

use super::{Event, percent};
use crate::input_file::{Need, TableReader};

/// Maximum length of the rules, of the footer and of the conditions.
const PROSE_CHARACTERS_MAX: usize = 5_000;
/// Maximum length of the text on the packet, which has one line.
const BUTTON_CHARACTERS_MAX: usize = 12;

/// A picture that the script names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PictureFile {
    /// Relative to the script.
    pub path: String,
    pub line: usize,
}

/// The places of a script that later checks refer to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    pub pictures: BTreeMap<PictureKind, PictureFile>,
    /// The sponsor of each link as it was written, and its line.
    pub linked_sponsors: Vec<(String, usize)>,
    pub terms_line: usize,
}

pub(super) fn parse(top: &mut TableReader<'_>, event: &Event) -> (Option<Campaign>, References) {
    let mut references = References::default();
    let brand = top.table("brand", Need::Optional).map(|table| brand(table, &mut references));
    let campaign = Campaign {
        default_allowance: event.default_allowance,
        brand: brand.unwrap_or_default(),
        terms: top.table("terms", Need::Optional).map(terms).unwrap_or_default(),
        ..Campaign::default()
    };
    let is_used = campaign != Campaign::default() || references != References::default();
    references.terms_line = top.line_of("terms");
    (is_used.then(|| Campaign { name: event.name.clone(), ..campaign }), references)
}

fn brand(mut table: TableReader<'_>, references: &mut References) -> Brand {
    for kind in PictureKind::ALL {
        references.pictures.extend(picture_file(&mut table, kind.key()).map(|file| (kind, file)));
    }
    let [background, packet, accent] = ["background", "packet", "accent"].map(|key| colour(&mut table, key));
    let mut brand = Brand {
        title: table.name("title", Need::Optional).unwrap_or_default(),
        colours: Colours { background, packet, accent },
        rules: prose(&mut table, "rules"),
        game: game(&mut table),
        description: table.name("description", Need::Optional).unwrap_or_default(),
        footer: prose(&mut table, "footer"),
        words: words(&mut table),
        ..Brand::default()
    };
    let links = table.table("links", Need::Optional).map(|links| links.pairs());
    for (sponsor, link, line) in links.unwrap_or_default() {
        if !is_link(&link) {
            let hint = "write it like \"https://example.com/offer\", without spaces or a user name";
            table.note(line, format!("the link of sponsor {sponsor} is not an https address"), hint);
        }
        if brand.links.insert(code::sponsor_id(&sponsor), link).is_some() {
            table.note(line, format!("sponsor {sponsor} has two links"), "remove one");
        }
        references.linked_sponsors.push((sponsor, line));
    }
    table.finish();
    brand
}

fn game(table: &mut TableReader<'_>) -> Game {
    let Some(text) = table.text("game", Need::Optional) else { return Game::default() };
    match text.trim().to_lowercase().as_str() {
        "shake" | "摇一摇" => Game::Shake,
        "rain" | "红包雨" => Game::Rain,
        _ => {
            table.wrong("game", format!("{text:?} is not known"), "use shake or rain");
            Game::default()
        }
    }
}

fn words(table: &mut TableReader<'_>) -> BTreeMap<Phrase, String> {
    let mut words = BTreeMap::new();
    for phrase in Phrase::ALL {
        let key = format!("{}_text", phrase.name());
        let Some(text) = table.name(&key, Need::Optional) else { continue };
        if phrase == Phrase::Button && text.chars().count() > BUTTON_CHARACTERS_MAX {
            table.wrong(&key, format!("has more than {BUTTON_CHARACTERS_MAX} characters"), "shorten it");
        }
        words.insert(phrase, text);
    }
    words
}

fn picture_file(table: &mut TableReader<'_>, key: &str) -> Option<PictureFile> {
    let path = table.text(key, Need::Optional)?;
    Some(PictureFile { path, line: table.line_of(key) })
}

fn colour(table: &mut TableReader<'_>, key: &str) -> Option<String> {
    let text = table.text(key, Need::Optional)?;
    if !is_colour(&text) {
        table.wrong(key, format!("{text:?} is not a colour"), "write # and six hex digits, like \"#c8102e\"");
    }
    Some(text.to_ascii_lowercase())
}

/// Reads a plain text that may have several lines.
fn prose(table: &mut TableReader<'_>, key: &str) -> String {
    let text = table.text(key, Need::Optional).unwrap_or_default().replace("\r\n", "\n").replace('\t', " ");
    if text.chars().count() > PROSE_CHARACTERS_MAX {
        table.wrong(key, format!("has more than {PROSE_CHARACTERS_MAX} characters"), "shorten it");
    }
    if text.contains(|character: char| character.is_control() && character != '\n') {
        table.wrong(key, "holds control characters", "use plain text and line breaks");
    }
    text.trim().to_owned()
}

fn terms(mut table: TableReader<'_>) -> Terms {
    let is_published = ["organiser", "contact", "conditions"].into_iter().any(|key| table.has(key));
    let need = if is_published { Need::Required } else { Need::Optional };
    let rate = ("a percentage below 100", "use a number like 20, with at most two decimals");
    let terms = Terms {
        organiser: table.name("organiser", need).unwrap_or_default(),
        contact: table.name("contact", Need::Optional).unwrap_or_default(),
        conditions: prose(&mut table, "conditions"),
        max_prize_fen: table.money("max_prize_yuan", Need::Optional),
        tax_rate: table
            .field("tax_percent", Need::Optional, rate, |value| TaxRate::try_from(percent(value)?).ok()),
    };
    if terms.max_prize_fen.is_some_and(Fen::is_zero) {
        table.wrong("max_prize_yuan", "is zero", "use an amount like \"50000.00\", or leave it out");
    }
    table.finish();
    terms
}
