//! Holds and lifted holds as they were found in the books. An operator can hold users without the key of the backup
//! store, and the books know them only by their purses.
//!
//! ```text
//!   file      payouts/<zero>-<BLAKE3 of the content>.hbr
//!   content   format 1 | review | purse's id...
//! ```
//! Each id follows its length, of 4 bytes.
//!
//! Invariant: the same books give the same files, so a sweep writes only what has changed.

use std::collections::BTreeMap;

use super::{LogError, PayoutLog, get_part, put_part, read_all};
use crate::payout::id::PurseId;
use crate::payout::purse::hold::Review;

pub(super) const SUFFIX: &str = ".hbr";
/// The format of a file of swept holds.
pub const FORMAT: u8 = 1;
const PURSES_PER_FILE: usize = 10_000;

/// One decision about the users of some purses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SweptReviews {
    pub review: Review,
    pub purses: Vec<PurseId>,
}

impl SweptReviews {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT];
        self.review.write(&mut bytes);
        self.purses.iter().for_each(|purse| put_part(&mut bytes, &purse.to_bytes()));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<SweptReviews> {
        let mut bytes = bytes.strip_prefix(&[FORMAT])?;
        let review = Review::read(&mut bytes)?;
        let purses = read_all(bytes, |bytes| PurseId::from_bytes(get_part(bytes)?))?;
        Some(SweptReviews { review, purses })
    }
}

impl PayoutLog {
    /// Records all reviews that a build's books have.
    pub async fn keep_swept(&self, reviews: Vec<(PurseId, Review)>) -> Result<(), LogError> {
        let mut decisions: BTreeMap<bytes::Bytes, SweptReviews> = BTreeMap::new();
        for (purse, review) in reviews {
            let decision =
                decisions.entry(review.encode()).or_insert(SweptReviews { review, purses: Vec::new() });
            decision.purses.push(purse);
        }
        let mut files = Vec::new();
        for SweptReviews { review, mut purses } in decisions.into_values() {
            purses.sort();
            for some in purses.chunks(PURSES_PER_FILE) {
                let part = SweptReviews { review: review.clone(), purses: some.to_vec() };
                files.extend(self.new_file(0, SUFFIX, part.encode()));
            }
        }
        self.records.write(files).await
    }

    /// Returns what the sweeps have found, one file at a time and in no particular order.
    pub fn swept(&self) -> Result<impl Iterator<Item = Result<SweptReviews, LogError>>, LogError> {
        let names = self.names_with(SUFFIX)?.into_iter();
        Ok(names.map(move |name| self.decoded(&name, SweptReviews::decode)))
    }
}

#[cfg(test)]
mod tests {
    use ticket::id::BuildId;

    use super::*;
    use crate::payout::testing::{held_at, login};

    #[test]
    fn the_bytes_of_a_sweep_are_frozen() {
        let purse = PurseId::of(BuildId([7; 16]), &login(7));
        let id = purse.to_bytes();
        let length = u32::try_from(id.len()).expect("short").to_be_bytes();
        let bytes = [&b"\x01\x01\0\0\0\0\0\0\0\x05\0\x03bot"[..], &length, &id].concat();
        let swept = SweptReviews { review: held_at(5), purses: vec![purse] };
        assert_eq!(swept.encode(), bytes);
        assert_eq!(SweptReviews::decode(&bytes), Some(swept));
        assert_eq!(SweptReviews::decode(&bytes[..bytes.len() - 1]), None);
    }
}
