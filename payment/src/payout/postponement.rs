//! The note by which a payer puts a purse off: at a daily limit, or because its user has stopped waiting.
//!
//! ```text
//!   the note's text   reason | " (until_ms " | milliseconds since 1970 | ")"
//! ```
//! Invariant: the note ends a withdrawal, so the next bill is made only when the user asks again.

use world::UnixMs;
use world::text::excerpt;

use super::purse::{Note, NoteKind, Purse};

const BEFORE_TIME: &str = " (until_ms ";
/// Maximum length of a reason, so that the time always fits into the note.
const REASON_CHARS_MAX: usize = 240;

/// A time before which a purse is not paid, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Postponement {
    pub until: UnixMs,
    pub reason: String,
}

impl Postponement {
    /// Reads the postponement in a purse's note, also one whose time has passed.
    pub fn of(purse: &Purse) -> Option<Postponement> {
        let note = purse.note.as_ref().filter(|note| note.kind == NoteKind::Postponed)?;
        let (reason, time) = note.text.strip_suffix(')')?.rsplit_once(BEFORE_TIME)?;
        Some(Postponement { until: UnixMs(time.parse().ok()?), reason: reason.to_owned() })
    }

    /// Returns the end of a purse's postponement; `None` unless it is still to come.
    pub fn end(purse: &Purse, now: UnixMs) -> Option<UnixMs> {
        Postponement::of(purse).map(|postponement| postponement.until).filter(|until| now < *until)
    }

    /// Returns a purse's note for people, with the time of a postponement written by `time`.
    pub fn shown_note(purse: &Purse, time: &dyn Fn(UnixMs) -> String) -> Option<Note> {
        let Some(Postponement { until, reason }) = Postponement::of(purse) else { return purse.note.clone() };
        Some(Note::new(NoteKind::Postponed, &format!("postponed until {}: {reason}", time(until))))
    }

    pub fn to_note(&self) -> Note {
        let reason = excerpt(&self.reason, REASON_CHARS_MAX);
        Note::new(NoteKind::Postponed, &format!("{reason}{BEFORE_TIME}{})", self.until.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payout::testing::{START, release};

    #[test]
    fn no_text_of_a_back_end_changes_the_time() {
        for reason in ["🧧".repeat(2_000), "full (until_ms 5)".to_owned()] {
            let note = Some(Postponement { until: START, reason }.to_note());
            let purse = Purse { note, ..Purse::new(release(1, &[5])) };
            assert_eq!(Postponement::end(&purse, UnixMs(0)), Some(START));
        }
    }
}
