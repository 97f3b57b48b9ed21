//! Resources: pictures, videos and H5 files of the pages, which apps download days before the event.
//!
//! ```text
//!   DATA/resources/7.json .sig          version 7: names, sizes and digests, signed
//!                  objects/<digest>     each content once, however many versions have it
//!   hongbao/resources                   ResourceRecord: the versions, and who gets which
//! ```
//! A page owns the files whose names begin with its id and `.` or `/`, such as `aurora-card.webp` and
//! `aurora-card/index.html`.
//!
//! Invariants: a version never changes once it is rolled out. No file name escapes the folder into which an
//! app unpacks it. A user who gets a version at one percentage also gets it at any higher percentage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use world::UnixMs;

use crate::control::FORMAT;
use crate::digest::Digest;
use crate::id::UserId;
use crate::manifest::Signed;

pub const FILES_MAX: usize = 1_000;
pub const FILE_BYTES_MAX: u64 = 64 << 20;
const VERSION_BYTES_MAX: u64 = 512 << 20;
const NAME_BYTES_MAX: usize = 200;
/// Versions that nodes keep, so that operators can go back to an earlier one.
const VERSIONS_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResourceFile {
    /// Path below the published folder, with `/` between its parts.
    pub name: String,
    pub size_bytes: u64,
    /// BLAKE3 of its content, by which it is downloaded.
    pub digest: Digest,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResourceManifest {
    pub format: u32,
    pub version: u32,
    /// True if apps should not download it over a mobile network.
    pub wifi_only: bool,
    /// Oldest app that can show it; absent if all can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_app_version: Option<String>,
    /// In the order of their names.
    pub files: Vec<ResourceFile>,
}

impl Signed for ResourceManifest {
    const DOMAIN: &str = "hongbao/resources";

    fn validate(&self) -> Result<(), String> {
        if let Some(file) = self.files.iter().find(|file| !is_plain(&file.name)) {
            let hint = format!("use no hidden files, none of \" : \\, and at most {NAME_BYTES_MAX} bytes");
            return Err(format!("{:?} is not a portable file name: {hint}", file.name));
        }
        if let Some(file) = self.files.iter().find(|file| FILE_BYTES_MAX < file.size_bytes) {
            return Err(format!(
                "{} has {} bytes; the maximum is {FILE_BYTES_MAX}",
                file.name, file.size_bytes
            ));
        }
        if !self.files.is_sorted_by(|one, next| one.name < next.name) {
            return Err("its files are not in order".to_owned());
        }
        let bytes = self.files.iter().fold(0_u64, |sum, file| sum.saturating_add(file.size_bytes));
        if !(1..=FILES_MAX).contains(&self.files.len()) || VERSION_BYTES_MAX < bytes {
            let found = format!("the version has {} files with {bytes} bytes", self.files.len());
            return Err(format!(
                "{found}; it must have 1 to {FILES_MAX} files with at most {VERSION_BYTES_MAX} bytes"
            ));
        }
        let is_short = self.min_app_version.as_ref().is_none_or(|version| version.len() <= 32);
        if is_short { Ok(()) } else { Err("the app's version is longer than 32 bytes".to_owned()) }
    }
}

/// Returns true for a relative path that means the same on every device.
fn is_plain(name: &str) -> bool {
    let is_odd = |letter: char| letter.is_control() || ['"', ':', '\\'].contains(&letter);
    let is_part = |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains(is_odd);
    name.len() <= NAME_BYTES_MAX && name.split('/').all(is_part)
}

/// Returns the ids of the pages that a file may belong to. There can be several, because ids may contain
/// dots.
fn pages_of(name: &str) -> impl Iterator<Item = &str> {
    let folder = name.find('/').unwrap_or(name.len());
    let ends = name.match_indices(['.', '/']).map(|(at, _)| at).take_while(move |at| *at <= folder);
    let whole = (!name.contains(['.', '/'])).then_some(name);
    ends.map(move |at| &name[..at]).chain(whole)
}

pub fn manifest_path(data_dir: &Path, version: u32) -> PathBuf {
    data_dir.join("resources").join(format!("{version}.json"))
}

pub fn object_path(data_dir: &Path, digest: &Digest) -> PathBuf {
    data_dir.join("resources/objects").join(digest.to_string())
}

/// Users who get a version, and the time over which they download it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// BLAKE3 of the version's manifest.
    pub manifest: Digest,
    /// Share of the users who get it.
    pub percent: u8,
    /// Start of the period over which the downloads are spread.
    pub since_ms: UnixMs,
    pub spread_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceRecord {
    pub format: u32,
    /// Maximum rate at which one node sends, over all downloads.
    pub node_bytes_per_s: u64,
    pub versions: BTreeMap<u32, Rollout>,
    /// For each page that has files in any of `versions`, the first version that has them.
    pub pages: BTreeMap<String, u32>,
    /// Version since which a page of `pages` has no files, if the newest one lacks it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dropped: BTreeMap<String, u32>,
    /// For each page, the ranges of versions that lack its files between two that have them, oldest first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub gaps: BTreeMap<String, Vec<Range<u32>>>,
}

impl Default for ResourceRecord {
    fn default() -> ResourceRecord {
        ResourceRecord {
            format: FORMAT,
            node_bytes_per_s: 25_000_000,
            versions: BTreeMap::new(),
            pages: BTreeMap::new(),
            dropped: BTreeMap::new(),
            gaps: BTreeMap::new(),
        }
    }
}

impl ResourceRecord {
    /// Adds a version that no user gets yet. Adding the same version again changes nothing.
    pub fn add(&mut self, manifest: &ResourceManifest, digest: Digest) -> Result<(), String> {
        let version = manifest.version;
        match self.versions.get(&version) {
            Some(known) if known.manifest == digest => return Ok(()),
            Some(_) => {
                return Err(format!(
                    "version {version} already exists with other content or options: use a new version number"
                ));
            }
            None => {}
        }
        if let Some((newest, rollout)) = self.versions.last_key_value().filter(|(last, _)| version < **last) {
            let other_hint = format!(", or run `hongbao resource withdraw {newest}` if that was mistyped");
            let other_hint = if rollout.since_ms == UnixMs(0) { other_hint.as_str() } else { "" };
            return Err(format!("version {newest} already exists: use a higher number{other_hint}"));
        }
        if self.versions.len() == VERSIONS_MAX {
            let mut percents = self.versions.values().map(|rollout| rollout.percent);
            if percents.next() > Some(0) && percents.all(|percent| percent < 100) {
                let hint = "roll a later one out to 100 percent first";
                return Err(format!("the oldest of {VERSIONS_MAX} versions is still in use: {hint}"));
            }
            self.versions.pop_first();
        }
        let since_ms = UnixMs(0);
        let spread_ms = 3_600_000;
        self.versions.insert(version, Rollout { manifest: digest, percent: 0, since_ms, spread_ms });
        for page in self.pages.keys() {
            self.dropped.entry(page.clone()).or_insert(version);
        }
        for page in manifest.files.iter().flat_map(|file| pages_of(&file.name)) {
            self.pages.entry(page.to_owned()).or_insert(version);
            if let Some(since) = self.dropped.remove(page).filter(|since| *since < version) {
                self.gaps.entry(page.to_owned()).or_default().push(since..version);
            }
        }
        self.prune();
        Ok(())
    }

    /// Removes the newest version, so that its number and lower ones can be used again. Withdrawing an
    /// unknown version changes nothing.
    pub fn withdraw(&mut self, version: u32) -> Result<(), String> {
        let Some(rollout) = self.versions.get(&version) else { return Ok(()) };
        // Apps know a version by its number: they would not download another one under the same.
        if rollout.since_ms != UnixMs(0) {
            let hint = format!("roll it back with `hongbao resource rollout {version} --percent 0`");
            return Err(format!("version {version} was rolled out, so apps may have it: {hint}"));
        }
        if let Some(newest) = self.versions.keys().next_back().filter(|newest| version < **newest) {
            return Err(format!("only the newest version can be withdrawn, which is {newest}"));
        }
        self.versions.remove(&version);
        self.pages.retain(|_, first| *first != version);
        self.dropped.retain(|_, since| *since != version);
        for (page, gaps) in &mut self.gaps {
            self.dropped.extend(gaps.pop_if(|gap| gap.end == version).map(|gap| (page.clone(), gap.start)));
        }
        self.prune();
        Ok(())
    }

    /// Forgets what only versions before the oldest one need.
    fn prune(&mut self) {
        let oldest = self.versions.keys().next().copied();
        let is_past = |version: u32| oldest.is_none_or(|oldest| version <= oldest);
        self.gaps.retain(|page, gaps| {
            self.pages.extend(gaps.extract_if(.., |gap| is_past(gap.end)).map(|gap| (page.clone(), gap.end)));
            !gaps.is_empty()
        });
        // Users may get any listed version, so a page needs files until the last one that has some is gone.
        self.pages
            .retain(|page, _| self.dropped.get(page).map_or(oldest.is_some(), |since| !is_past(*since)));
        self.dropped.retain(|_, since| !is_past(*since));
    }

    /// Returns true if `page` needs no files, or `version` has some.
    pub fn can_show(&self, page: &str, version: u32) -> bool {
        self.pages.get(page).is_none_or(|first| *first <= version)
            && self.dropped.get(page).is_none_or(|since| version < *since)
            && self.gaps.get(page).is_none_or(|gaps| !gaps.iter().any(|gap| gap.contains(&version)))
    }

    /// Returns the percentage of users who get `version` and no later one, rounded up. Version 0 means no
    /// version.
    pub fn percent_of(&self, version: u32) -> u64 {
        let own = self.versions.get(&version).map_or(0, |rollout| rollout.percent.into());
        let own = if version == 0 { 100 } else { own };
        let later = self.versions.iter().filter(|(later, _)| version < **later);
        later.fold(own, |left: u64, (_, rollout)| {
            (left * 100_u64.saturating_sub(rollout.percent.into())).div_ceil(100)
        })
    }

    /// Returns the newest version that `user` gets, and when to begin with its download.
    pub fn version_of(&self, user: UserId) -> Option<(u32, &Rollout, UnixMs)> {
        self.versions.iter().rev().find_map(|(version, rollout)| {
            // Every version begins with other users.
            let digest = Digest::of(&[user.0, u64::from(*version)].map(u64::to_be_bytes).concat());
            let draw = u64::from_be_bytes(*digest.0.first_chunk().expect("a digest has 32 bytes"));
            let delay = Duration::from_millis(draw / 100 % rollout.spread_ms.max(1));
            let is_chosen = draw % 100 < u64::from(rollout.percent);
            is_chosen.then(|| (*version, rollout, rollout.since_ms.plus(delay)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::encode;

    fn manifest(version: u32, names: &[&str]) -> ResourceManifest {
        let file = |name: &&str| ResourceFile {
            name: (*name).to_owned(),
            size_bytes: 3,
            digest: Digest::of(name.as_bytes()),
        };
        let files = names.iter().map(file).collect();
        ResourceManifest { format: FORMAT, version, wifi_only: true, min_app_version: None, files }
    }

    fn publish(record: &mut ResourceRecord, manifest: &ResourceManifest) -> Result<(), String> {
        record.add(manifest, Digest::of(&encode(manifest)))
    }

    #[test]
    fn the_bytes_of_manifest_and_record_are_frozen() {
        let card = Digest::of(b"card.png");
        let text = format!(
            "{{\n  \"format\": 1,\n  \"version\": 7,\n  \"wifi_only\": true,\n  \"files\": [\n    {{\n      \
             \"name\": \"card.png\",\n      \"size_bytes\": 3,\n      \"digest\": \"{card}\"\n    }}\n  ]\n}}\n"
        );
        let manifest = manifest(7, &["card.png"]);
        assert_eq!(String::from_utf8(encode(&manifest)).expect("text"), text);
        let mut record = ResourceRecord::default();
        publish(&mut record, &manifest).expect("added");
        let rollout = format!(
            r#"{{"manifest":"{}","percent":0,"since_ms":0,"spread_ms":3600000}}"#,
            Digest::of(text.as_bytes())
        );
        let text = format!(
            r#"{{"format":1,"node_bytes_per_s":25000000,"versions":{{"7":{rollout}}},"pages":{{"card":7}}}}"#
        );
        assert_eq!(String::from_utf8(crate::control::encode(&record)).expect("text"), text);
        assert_eq!(crate::control::decode("hongbao/resources", text.as_bytes()), Ok(record.clone()));
        publish(&mut record, &self::manifest(8, &["new.png"])).expect("added");
        assert!(crate::control::encode(&record).ends_with(br#""new":8},"dropped":{"card":8}}"#));
        publish(&mut record, &self::manifest(9, &["card.png"])).expect("added");
        assert!(crate::control::encode(&record).ends_with(br#""gaps":{"card":[{"start":8,"end":9}]}}"#));
    }

    #[test]
    fn no_name_leads_out_of_the_folder() {
        for name in ["", "/etc/passwd", "../a", "a/../b", "a//b", ".hidden", "a/.b", "c:a", "a\\b", "a\nb"] {
            assert!(manifest(1, &[name]).validate().is_err(), "{name:?}");
        }
        assert!(manifest(1, &[&"a".repeat(201)]).validate().is_err());
        assert!(manifest(1, &[]).validate().is_err());
        assert!(manifest(1, &["b", "a"]).validate().is_err());
        assert_eq!(manifest(1, &["card/index.html", "card/新年.webp"]).validate(), Ok(()));
        let mut large = manifest(1, &["video.mp4"]);
        large.files[0].size_bytes = FILE_BYTES_MAX + 1;
        assert!(large.validate().is_err());
    }

    #[test]
    fn files_belong_to_the_pages_whose_ids_their_names_begin_with() {
        let mut record = ResourceRecord::default();
        publish(&mut record, &manifest(3, &["aurora.card/a.b.webp", "logo.big.webp", "plain"]))
            .expect("added");
        assert!(record.pages.keys().eq(["aurora", "aurora.card", "logo", "logo.big", "plain"]));
    }

    #[test]
    fn a_version_keeps_its_content_and_numbers_only_rise() {
        let mut record = ResourceRecord::default();
        publish(&mut record, &manifest(7, &["card.png"])).expect("added");
        record.versions.get_mut(&7).expect("there").percent = 5;
        let before = record.clone();
        publish(&mut record, &manifest(7, &["card.png"])).expect("the same again");
        publish(&mut record, &manifest(7, &["other.png"])).expect_err("other content");
        publish(&mut record, &manifest(6, &["card.png"])).expect_err("an older one");
        assert_eq!(record, before);
        for version in 8..=10 {
            publish(&mut record, &manifest(version, &["card.png", "new/index.html"])).expect("added");
        }
        assert_eq!(record.pages, BTreeMap::from([("card".to_owned(), 7), ("new".to_owned(), 8)]));
        publish(&mut record, &manifest(11, &["card.png"])).expect_err("users still get version 7");
        record.versions.get_mut(&9).expect("there").percent = 100;
        publish(&mut record, &manifest(11, &["card.png"])).expect("added");
        record.withdraw(10).expect_err("not the newest");
        assert!(record.versions.keys().eq(&[8, 9, 10, 11]));
    }

    #[test]
    fn a_page_needs_files_as_long_as_a_listed_version_has_some() {
        let mut record = ResourceRecord::default();
        for version in 1..=7 {
            let name = if [1, 3].contains(&version) { "card.png" } else { "other.png" };
            publish(&mut record, &manifest(version, &[name])).expect("added");
            let first = if version < 6 { 1 } else { 3 };
            assert_eq!(record.pages.get("card"), (version < 7).then_some(&first), "at version {version}");
            assert_eq!(
                record.can_show("card", version),
                [1, 3, 7].contains(&version),
                "with version {version}"
            );
        }
        assert_eq!(record.dropped, BTreeMap::new());
    }

    #[test]
    fn a_page_is_shown_with_the_very_versions_that_have_it_also_after_a_withdrawal() {
        // Every order of eight versions with and without the page.
        for pattern in 0..256_u32 {
            let has = |version: u32| version != 0 && pattern >> (version - 1) & 1 == 1;
            let check = |record: &ResourceRecord, newest: u32| {
                let needs_files = record.versions.keys().any(|version| has(*version));
                for version in 0..=newest {
                    let found = record.can_show("card", version);
                    let expected = has(version) || !needs_files;
                    let is_forgotten = !found && !record.versions.contains_key(&version);
                    assert!(
                        found == expected || is_forgotten,
                        "version {version} of {pattern:b}: {record:?}"
                    );
                }
                assert!(record.gaps.values().flatten().count() <= VERSIONS_MAX, "{record:?}");
            };
            let mut record = ResourceRecord::default();
            for version in 1..=8 {
                let names = if has(version) { ["other.png", "card.png"] } else { ["card.png", "other.png"] };
                publish(&mut record, &manifest(99, &names[..1])).expect("added");
                record.withdraw(99).expect("nobody has it");
                check(&record, version - 1);
                publish(&mut record, &manifest(version, &names[1..])).expect("added");
                check(&record, version);
            }
        }
    }

    #[test]
    fn a_rollout_reaches_its_share_of_the_users_one_after_the_other() {
        let mut record = ResourceRecord::default();
        for version in [1, 2] {
            publish(&mut record, &manifest(version, &["card.png"])).expect("added");
        }
        assert_eq!(record.version_of(UserId(1)), None);
        record.versions.get_mut(&1).expect("there").percent = 100;
        let mut chosen: Vec<u64> = Vec::new();
        for percent in [10, 30, 100] {
            let rollout = record.versions.get_mut(&2).expect("there");
            rollout.percent = percent;
            rollout.since_ms = UnixMs(5_000);
            rollout.spread_ms = 1_000;
            let has = |user: &u64| record.version_of(UserId(*user)).is_some_and(|found| found.0 == 2);
            assert!(chosen.iter().all(has), "nobody loses a version when more get it");
            chosen = (0..10_000).filter(has).collect();
            assert_eq!(
                [1, 2].map(|version| record.percent_of(version)),
                [100 - percent, percent].map(u64::from)
            );
            let expected = usize::from(percent) * 100;
            assert!(chosen.len().abs_diff(expected) <= 200, "{} at {percent} %", chosen.len());
        }
        let begins = |user: &u64| record.version_of(UserId(*user)).expect("a version").2.0;
        assert!(chosen.iter().all(|user| (5_000..6_000).contains(&begins(user))));
        let early = chosen.iter().filter(|user| begins(user) < 5_250).count();
        assert!((2_200..2_800).contains(&early), "{early} of 10,000 begin in the first quarter");
    }
}
