//! The answer of `GET /v1/event`: what anybody may know of the active event.
//!
//! Invariant: it is the same for all users, and does not change when a packet is won. All text in it is plain.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ticket::money::Fen;
use world::{UnixMs, ZoneId};

use super::{read_date, write_date};

/// The public description of the active event. Without an event, only the addresses can be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicEvent {
    pub state: PublicState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// IANA name of the organiser's time zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// The address to which users without a session are sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_url: Option<String>,
    /// The address that signs `wx.config`, if the page uses WeChat's JS-SDK.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wx_config_url: Option<String>,
    /// The addresses over which clients spread. Empty unless the operator has declared some.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<PublicAddress>,
    pub brand: PublicBrand,
    /// `None` unless the organiser publishes terms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prizes: Option<PublicPrizes>,
    /// The timetable in force, in order, without slots that were skipped.
    pub slots: Vec<PublicSlot>,
    pub limits: PublicLimits,
    /// By language, `zh` and `en`. Empty unless the organiser publishes terms.
    pub terms: BTreeMap<String, Vec<TermsSection>>,
}

/// An address at which phones can shake and open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAddress {
    /// Scheme, host and port, without a path: `https://a1.example.org`.
    pub url: String,
    /// The zone of its node; `None` if the address leads to several nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<ZoneId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PublicState {
    #[default]
    NotAnnounced,
    /// The timetable says whether a slot runs.
    Open,
    Paused,
    Over,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicBrand {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// A path and query at any edge, like `banner_url`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logo_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub banner_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub background_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packet_url: Option<String>,
    /// The picture for the preview of a link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share_url: Option<String>,
    /// Those of `background`, `packet` and `accent` that are set, as `#rrggbb`.
    pub colours: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules: Option<String>,
    pub links: Vec<SponsorLink>,
    /// `rain`, or `None` for shaking.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub game: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub footer: Option<String>,
    /// Those of the texts `button`, `win`, `miss` and `end` that the brand replaces.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub words: BTreeMap<String, String>,
}

/// The planned packets, as the terms state them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicPrizes {
    pub count: u64,
    pub total_fen: Fen,
    /// The most that one packet can hold.
    pub top_fen: Fen,
}

/// The address to which a sponsor's packets and pages lead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SponsorLink {
    /// The name that shakes give.
    pub sponsor: String,
    /// Ids of the sponsor's pages, which tell sponsors of the same name apart.
    pub pages: Vec<String>,
    pub url: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicSlot {
    pub id: String,
    #[serde(rename = "start_at", serialize_with = "write_date", deserialize_with = "read_date")]
    pub start_ms: UnixMs,
    #[serde(rename = "end_at", serialize_with = "write_date", deserialize_with = "read_date")]
    pub end_ms: UnixMs,
}

/// Maximum numbers of packets for one user, as they are in force. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sponsor: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub day: Option<u32>,
    /// For users whose token carries no allowance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_allowance: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermsSection {
    pub heading: String,
    pub lines: Vec<String>,
}
