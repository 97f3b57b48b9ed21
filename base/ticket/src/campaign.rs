//! The public face of an event: its name, brand, terms and prizes.
//!
//! A campaign is part of the manifest and of the roster, with its pictures. It is therefore signed, pushed,
//! amended, recovered and archived with them.
//!
//! Invariants: nothing in a campaign is secret. In a loaded one, colours, links and media types are safe to put
//! into a page. All other text is plain, and whoever shows it must escape it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::money::Fen;

/// Maximum size of each picture of a brand. Every visitor loads them.
pub const PICTURE_BYTES_MAX: usize = 512 << 10;
/// Maximum length of the name of an event, an organiser or a sponsor.
pub const NAME_BYTES_MAX: usize = 200;
const LINK_BYTES_MAX: usize = 2_000;
/// Hundredths of a percent that make a whole.
const BASIS_POINTS: u32 = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Campaign {
    pub name: String,
    /// Packets that a user may open if the login token carries no allowance.
    pub default_allowance: Option<u32>,
    pub brand: Brand,
    pub terms: Terms,
    /// The largest first. Empty unless the terms are published.
    pub prizes: Vec<Prize>,
}

/// The look of the event's page. An empty text is not set. The fields after `links` need format 6 of the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Brand {
    pub title: String,
    pub logo: Option<Picture>,
    pub banner: Option<Picture>,
    pub colours: Colours,
    pub rules: String,
    /// By sponsor.
    pub links: BTreeMap<u32, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub game: Game,
    /// One line, for the first screen and the preview of a link.
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    #[serde(skip_serializing_if = "is_default")]
    pub footer: String,
    #[serde(skip_serializing_if = "is_default")]
    pub words: BTreeMap<Phrase, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub background_picture: Option<Picture>,
    #[serde(skip_serializing_if = "is_default")]
    pub packet_picture: Option<Picture>,
    #[serde(skip_serializing_if = "is_default")]
    pub share_picture: Option<Picture>,
}

/// The gesture by which users shake. Nodes treat both alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Game {
    #[default]
    Shake,
    /// Packets fall, and users tap them.
    Rain,
}

/// A sentence of the page that a brand can replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phrase {
    Button,
    Win,
    Miss,
    End,
}

/// The place of a picture in a brand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PictureKind {
    Logo,
    Banner,
    Background,
    Packet,
    /// Shown in the preview of a link.
    Share,
}

/// Colours as `#rrggbb`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Colours {
    pub background: Option<String>,
    pub packet: Option<String>,
    pub accent: Option<String>,
}

/// The content of a picture file. In JSON it is a `data:` URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Picture {
    pub media_type: String,
    pub bytes: Vec<u8>,
}

/// The organiser's part of the terms. An empty text is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Terms {
    pub organiser: String,
    pub contact: String,
    pub conditions: String,
    /// The planner refuses a larger packet.
    pub max_prize_fen: Option<Fen>,
    #[serde(rename = "tax_basis_points")]
    pub tax_rate: Option<TaxRate>,
}

/// All planned packets that have the same range of amounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Prize {
    pub min_fen: Fen,
    pub max_fen: Fen,
    pub count: u64,
    pub amount_fen: Fen,
}

/// A rate of tax on gross winnings, in hundredths of a percent. It is below 100 percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub struct TaxRate(u32);

impl Campaign {
    pub(crate) fn validate(&self) -> Result<(), String> {
        let Colours { background, packet, accent } = &self.brand.colours;
        if let Some(text) = [background, packet, accent].into_iter().flatten().find(|text| !is_colour(text)) {
            return Err(format!("{text:?} is not a colour"));
        }
        match self.brand.links.values().find(|link| !is_link(link)) {
            Some(text) => Err(format!("{text:?} is not an https link")),
            None => Ok(()),
        }
    }
}

impl Brand {
    pub fn picture(&self, kind: PictureKind) -> Option<&Picture> {
        let picture = match kind {
            PictureKind::Logo => &self.logo,
            PictureKind::Banner => &self.banner,
            PictureKind::Background => &self.background_picture,
            PictureKind::Packet => &self.packet_picture,
            PictureKind::Share => &self.share_picture,
        };
        picture.as_ref()
    }

    pub fn picture_mut(&mut self, kind: PictureKind) -> &mut Option<Picture> {
        match kind {
            PictureKind::Logo => &mut self.logo,
            PictureKind::Banner => &mut self.banner,
            PictureKind::Background => &mut self.background_picture,
            PictureKind::Packet => &mut self.packet_picture,
            PictureKind::Share => &mut self.share_picture,
        }
    }

    /// Returns the pictures that are set, in the order of [`PictureKind::ALL`].
    pub fn pictures(&self) -> impl Iterator<Item = (PictureKind, &Picture)> {
        PictureKind::ALL.into_iter().filter_map(|kind| Some((kind, self.picture(kind)?)))
    }

    /// Returns true if it sets anything that the formats before 6 cannot hold.
    pub(crate) fn is_extended(&self) -> bool {
        let has_text = !self.description.is_empty() || !self.footer.is_empty() || !self.words.is_empty();
        let has_picture = self.pictures().any(|(kind, _)| kind > PictureKind::Banner);
        self.game != Game::Shake || has_text || has_picture
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Game {
    pub fn name(self) -> &'static str {
        match self {
            Game::Shake => "shake",
            Game::Rain => "rain",
        }
    }
}

impl Phrase {
    pub const ALL: [Phrase; 4] = [Phrase::Button, Phrase::Win, Phrase::Miss, Phrase::End];

    pub fn name(self) -> &'static str {
        match self {
            Phrase::Button => "button",
            Phrase::Win => "win",
            Phrase::Miss => "miss",
            Phrase::End => "end",
        }
    }
}

impl PictureKind {
    /// The order is frozen, because the seeds of a build depend on it.
    pub const ALL: [PictureKind; 5] = [
        PictureKind::Logo,
        PictureKind::Banner,
        PictureKind::Background,
        PictureKind::Packet,
        PictureKind::Share,
    ];

    /// Returns its key in a script.
    pub fn key(self) -> &'static str {
        match self {
            PictureKind::Logo => "logo",
            PictureKind::Banner => "banner",
            PictureKind::Background => "background_picture",
            PictureKind::Packet => "packet_picture",
            PictureKind::Share => "share_picture",
        }
    }
}

/// Returns true for `#rrggbb`.
pub fn is_colour(text: &str) -> bool {
    let digits = text.strip_prefix('#').unwrap_or_default();
    digits.len() == "rrggbb".len() && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Returns true for an `https` address whose host is not disguised by a user name.
pub fn is_link(text: &str) -> bool {
    let rest = text.strip_prefix("https://").unwrap_or_default();
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let has_host = host.starts_with(char::is_alphanumeric) && !host.contains('@');
    let is_odd = |letter: char| letter.is_whitespace() || letter.is_control() || r#""<>\"#.contains(letter);
    has_host && text.len() <= LINK_BYTES_MAX && !text.contains(is_odd)
}

impl Picture {
    /// Recognises a picture by its first bytes; `None` unless it is PNG, JPEG, GIF, WebP or SVG.
    pub fn new(bytes: Vec<u8>) -> Option<Picture> {
        let media_type = match bytes.as_slice() {
            [0x89, b'P', b'N', b'G', ..] => "image/png",
            [0xff, 0xd8, 0xff, ..] => "image/jpeg",
            [b'G', b'I', b'F', b'8', ..] => "image/gif",
            [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => "image/webp",
            text if str::from_utf8(text).is_ok_and(is_svg) => "image/svg+xml",
            _ => return None,
        };
        Some(Picture { media_type: media_type.to_owned(), bytes })
    }

    pub fn digest(&self) -> Digest {
        Digest::of(&self.bytes)
    }

    pub fn data_url(&self) -> String {
        format!("data:{};base64,{}", self.media_type, BASE64.encode(&self.bytes))
    }
}

/// Returns true if the first element, after any declarations and comments, is `svg`.
fn is_svg(text: &str) -> bool {
    let first = text.split('<').skip(1).find(|tag| !tag.starts_with(['?', '!']));
    first.is_some_and(|tag| tag.starts_with("svg"))
}

impl TryFrom<String> for Picture {
    type Error = &'static str;

    fn try_from(url: String) -> Result<Picture, &'static str> {
        let bytes = url.split_once(";base64,").and_then(|(_, text)| BASE64.decode(text.as_bytes()).ok());
        bytes.and_then(Picture::new).ok_or("a picture is not a PNG, JPEG, GIF, WebP or SVG file in base64")
    }
}

impl From<Picture> for String {
    fn from(picture: Picture) -> String {
        picture.data_url()
    }
}

impl Terms {
    /// Returns true if users see the terms, which they do once an organiser is named.
    pub fn are_published(&self) -> bool {
        !self.organiser.is_empty()
    }
}

impl TaxRate {
    /// Returns the tax that an organiser bears so that a winner keeps `net`, rounded half up; `None` on overflow.
    /// The rate applies to the gross amount, which is `net` plus the tax.
    pub fn tax_on(self, net: Fen) -> Option<Fen> {
        let kept = u128::from(BASIS_POINTS - self.0);
        let tax = (u128::from(net.get()) * u128::from(self.0) + kept / 2) / kept;
        u64::try_from(tax).ok().map(Fen::new)
    }
}

impl TryFrom<u32> for TaxRate {
    type Error = &'static str;

    fn try_from(basis_points: u32) -> Result<TaxRate, &'static str> {
        (basis_points < BASIS_POINTS)
            .then_some(TaxRate(basis_points))
            .ok_or("a tax rate is 100 percent or more")
    }
}

/// Reads a percentage, with or without its sign.
impl FromStr for TaxRate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TaxRate, &'static str> {
        // Percent are written as yuan are, with at most two decimals.
        let hundredths =
            Fen::parse_yuan(text.trim_end_matches('%')).map_err(|_| "write a percentage like 20")?;
        TaxRate::try_from(u32::try_from(hundredths.get()).unwrap_or(u32::MAX))
    }
}

impl fmt::Display for TaxRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = format!("{}.{:02}", self.0 / 100, self.0 % 100);
        write!(f, "{}%", percent.trim_end_matches('0').trim_end_matches('.'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tax_is_the_rate_of_the_gross_amount_to_the_nearest_fen() {
        let rate = TaxRate::try_from(2_000).unwrap();
        for (net, tax) in [(8_000, 2_000), (1, 0), (2, 1), (699, 175), (188_469_000, 47_117_250)] {
            assert_eq!(rate.tax_on(Fen::new(net)), Some(Fen::new(tax)), "{net}");
        }
        assert_eq!(TaxRate(9_999).tax_on(Fen::MAX), None);
        assert_eq!([0, 1_250, 2_000].map(|rate| TaxRate(rate).to_string()), ["0%", "12.5%", "20%"]);
        assert!(serde_json::from_str::<TaxRate>("10000").is_err());
    }

    #[test]
    fn a_link_is_https_and_shows_its_host() {
        for link in ["https://example.com", "https://例子.example/新年?from=a@b&x=1#top"] {
            assert!(is_link(link), "{link}");
        }
        let others = [
            "javascript:go()",
            "http://example.com",
            "https://",
            "https://a.example@b.example",
            "https://a b",
        ];
        for text in others {
            assert!(!is_link(text), "{text}");
        }
    }

    #[test]
    fn a_picture_is_known_by_its_content() {
        let media_type = |bytes: &[u8]| Picture::new(bytes.to_vec()).map(|picture| picture.media_type);
        assert_eq!(media_type(b"RIFF\0\0\0\0WEBPVP8 ").unwrap(), "image/webp");
        assert_eq!(media_type(b"<?xml version='1.0'?>\n<!-- logo --><svg/>").unwrap(), "image/svg+xml");
        assert_eq!(media_type(b"<!DOCTYPE html><html><svg/></html>"), None);
        assert_eq!(media_type(b""), None);
    }
}
