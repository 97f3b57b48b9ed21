//! Adds entries to the cash book of a build, and says what a second treasurer approves with each.
//!
//! Invariant: the book's way changes only while no mandate exists and nothing is booked as paid by hand, and nothing is
//! booked as paid by hand once a mandate exists.

use access::records;
use admin::backup::controls::has_level;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::money::deletion::check_kept;
use admin::money::restored;
use admin::security::journal;
use admin::text::rfc3339;
use kvsvr::api::{Compare, Kv};
use payment::cash::by_hand::{self, FIRST_LIST, HELD_MAX, payment_name};
use payment::cash::{self, CashBook, Entry, Fact, RestoreCheck, Way, way_name};
use payment::payout::mandate::{Mandate, Scope, mandate_key};
use payment::unchecked;
use ticket::control::{EventState, FORMAT};
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::UnixMs;

/// The cluster's level from which every node can read all entries.
const NEW_ENTRIES_FROM_LEVEL: u32 = 5;

/// An entry that may be added now.
pub(crate) struct Booking {
    pub sentence: String,
    /// Keys that must stay absent until it is written.
    absent: Vec<String>,
}

/// Records the way of an event that is being activated.
pub(crate) async fn begin(kv: &dyn Kv, build: BuildId, way: Way, now: UnixMs) -> Result<()> {
    write(kv, build, &Fact::Way { number: 0, way }, Vec::new(), now).await?;
    Ok(())
}

/// Dates the refund of an event that has had a cash book since its launch. Only the first date counts.
pub(crate) async fn date_refund(kv: &dyn Kv, build: BuildId, now: UnixMs) -> Result<()> {
    if CashBook::read(kv, build).await?.lacks_refund() {
        write(kv, build, &Fact::Refund {}, Vec::new(), now).await?;
    }
    Ok(())
}

/// Notes an export that has succeeded although orders are unwritten. Only an earlier version's can, and its file has them.
pub(crate) async fn after_export(kv: &dyn Kv, build: BuildId, now: UnixMs) -> Result<()> {
    if let Some(newest) = CashBook::read(kv, build).await?.unwritten_orders(None).last() {
        write(kv, build, &Fact::UnnumberedFile { at_ms: now.max(*newest) }, Vec::new(), now).await?;
    }
    Ok(())
}

/// Checks a treasurer's entry that is not about a sponsor. Returns `None` if the book has it already.
pub(crate) async fn judge(kv: &dyn Kv, build: BuildId, fact: &Fact, now: UnixMs) -> Result<Option<Booking>> {
    if let Fact::Checked(check) = fact {
        return judge_check(kv, build, check, now).await;
    }
    check_kept(kv, build).await?;
    let book = CashBook::read(kv, build).await?;
    if let Some(known) = book.get(&fact.name()) {
        if known.fact != *fact {
            let message =
                "the cash book has this entry with other figures, from another command: repeat this one";
            return Err(OpError::new(ErrorKind::Conflict, message));
        }
        return Ok(None);
    }
    if fact.is_of_level_5() && !has_level(kv, NEW_ENTRIES_FROM_LEVEL).await? {
        let message = "this entry of the cash book needs this version on every node: finish the upgrade, and repeat the command";
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    if let Some(scope) = fact.scope() {
        check_granted(kv, build, scope).await?;
        return Ok(Some(Booking { sentence: describe(fact, None), absent: Vec::new() }));
    }
    let event = records::event_of(kv, build).await?;
    let event = event.context(ErrorKind::NotFound, format!("build {build} has no event"))?.record;
    let is_in_time = match fact {
        Fact::Way { .. } => true,
        _ if event.state == EventState::Ended => true,
        Fact::HandList(_) | Fact::PaidByHand { .. } => restored::is_closed_for_check(kv, &event, now).await?,
        _ => false,
    };
    if !is_in_time {
        let message = format!("event {} has not ended, so its sums may change: finish it first", event.event);
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    if matches!(fact, Fact::HandLapse { .. }) {
        restored::check_checked(kv, build).await?;
    }
    let has_mandate = kv.get(mandate_key(build).as_bytes()).await?.is_some();
    let absent = check(build, fact, &book, has_mandate)?;
    let sentence = format!("for event {} (build {build}), {}", event.event, describe(fact, book.way()));
    Ok(Some(Booking { sentence, absent }))
}

/// Judges the check of a restore, which a deleted event's balances need too.
async fn judge_check(
    kv: &dyn Kv,
    build: BuildId,
    check: &RestoreCheck,
    now: UnixMs,
) -> Result<Option<Booking>> {
    restored::check_caught_up(kv, build).await?;
    let Some(mark) = unchecked::read(kv, build).await? else { return Ok(None) };
    if mark.restored_ms != check.restored_ms {
        return Err(OpError::new(
            ErrorKind::Conflict,
            "that check is about another restore: repeat the command",
        ));
    }
    restored::judge_check(kv, &mark, check, now).await?;
    let mut sentence = format!(
        "for build {build}, confirm that the books have every bank file and transfer from before the restore of {}",
        rfc3339(mark.restored_ms)
    );
    sentence.extend(check.until_ms.map(|at| format!(", by statements until {}", rfc3339(at))));
    sentence.extend(check.stated.map(|it| format!(", which show {} payments of {} yuan", it.count, it.fen)));
    sentence.extend(check.transferred.map(|fen| format!(", with {fen} yuan sent to sponsors")));
    sentence.extend(check.paid_by_hand.map(|fen| format!(", with {fen} yuan paid by hand")));
    sentence.extend(check.accepts_loss.then_some(", or else pay them again"));
    Ok(Some(Booking { sentence, absent: Vec::new() }))
}

/// Refuses the entries of an export, an import or a lapse that two treasurers have not approved.
async fn check_granted(kv: &dyn Kv, build: BuildId, scope: Scope) -> Result<()> {
    let mandate = records::get::<Mandate>(kv, &mandate_key(build)).await?;
    let mut grants = mandate.iter().flat_map(|mandate| &mandate.record.grants);
    if !grants.any(|grant| grant.scope == scope) {
        return Err(OpError::new(
            ErrorKind::Refused,
            "that step is not approved: repeat the export, the import or the lapse",
        ));
    }
    Ok(())
}

/// Returns the conditions under which the way of this book is still in force.
pub(crate) fn way_unchanged(build: BuildId, book: &CashBook) -> Vec<Compare> {
    let names = [payment_name(FIRST_LIST), way_name(book.next_way_number())];
    let absent = names.iter().filter(|name| book.get(name).is_none());
    absent.map(|name| records::unchanged(cash::prefix(build) + name, None)).collect()
}

/// Checks an entry against the book, and returns the keys whose absence that relies on.
fn check(build: BuildId, fact: &Fact, book: &CashBook, has_mandate: bool) -> Result<Vec<String>> {
    let refused = |message: &str| Err(OpError::new(ErrorKind::Refused, message));
    let rival = match fact {
        Fact::Transferred(_)
        | Fact::TakenBack(_)
        | Fact::Reversed(_)
        | Fact::Confirmed(_)
        | Fact::Checked(_) => {
            unreachable!("those are judged elsewhere")
        }
        Fact::Export { .. } | Fact::Omitted { .. } | Fact::BankFile(_) | Fact::Lapse { .. } => {
            return Ok(Vec::new());
        }
        Fact::Copy { .. } | Fact::Overpaid(_) | Fact::Recalled(_) => return Ok(Vec::new()),
        Fact::Refund {} | Fact::UnnumberedFile { .. } => return refused("only a node makes that entry"),
        Fact::HandList(list) if list.number < FIRST_LIST || list.held.len() > HELD_MAX => {
            return refused(&format!(
                "a list has a number from {FIRST_LIST} on, and holds at most {HELD_MAX} winners"
            ));
        }
        _ if has_mandate => {
            return refused("hongbao has begun to pay this event meanwhile: see `hongbao payout status`");
        }
        Fact::Way { .. } if book.paid_by_hand().is_some() => {
            return refused("finance has paid the winners of this event by hand, so nothing is left to pay");
        }
        Fact::Way { number, .. } if *number != book.next_way_number() => {
            return Err(OpError::contended(
                "another command changed the way of paying meanwhile: repeat this one",
            ));
        }
        Fact::Way { .. } => payment_name(FIRST_LIST),
        Fact::HandList(_) | Fact::PaidByHand { .. } | Fact::HandLapse { .. } => {
            way_name(book.next_way_number())
        }
    };
    Ok(vec![mandate_key(build), cash::prefix(build) + &rival])
}

fn describe(fact: &Fact, before: Option<Way>) -> String {
    match fact {
        Fact::Way { way, .. } => {
            let before = before.map(|before| format!(", and no longer {before}")).unwrap_or_default();
            format!("pay the winners {way}{before}, on the asker's word that finance has paid none of them")
        }
        Fact::Export { .. } => "begin an export".to_owned(),
        Fact::Omitted { orders, .. } => format!("leave {} orders for a later file", orders.len()),
        Fact::Copy { number, .. } => format!("write bank file {number} again"),
        Fact::Overpaid(it) => format!("book that order {} has paid {} yuan too much", it.order, it.fen),
        Fact::Recalled(it) => format!("book that the {} yuan of order {} were recalled", it.fen, it.order),
        Fact::Lapse { .. } => "begin a lapse".to_owned(),
        Fact::BankFile(file) => format!("write bank file {} ({})", file.number, file.digest),
        Fact::HandList(list) => {
            format!("write list {} for paying {} yuan by hand", list.number, list.payees.fen)
        }
        Fact::PaidByHand { fen, list: None } => {
            format!("book that finance has paid all winners by hand, {fen} yuan")
        }
        Fact::PaidByHand { fen, list: Some(number) } => {
            format!("book that finance has paid list {number} by hand, {fen} yuan")
        }
        Fact::HandLapse { batches } => {
            let parts = Vec::from_iter(batches.iter().map(|(batch, fen)| format!("{batch}:{fen}")));
            let digest = Digest::of(parts.join(",").as_bytes());
            format!(
                "return {} yuan of held winners to the sponsors (batches {digest})",
                by_hand::total(batches)
            )
        }
        _ => fact.name(),
    }
}

/// Adds a treasurer's entry. It is safe to repeat.
pub(crate) async fn book(kv: &dyn Kv, build: BuildId, fact: &Fact, now: UnixMs) -> Result<()> {
    let Some(Booking { sentence, absent }) = judge(kv, build, fact, now).await? else { return Ok(()) };
    if !write(kv, build, fact, absent, now).await? && judge(kv, build, fact, now).await?.is_some() {
        return Err(OpError::contended("another command changed the cash book meanwhile: repeat this one"));
    }
    journal::note([sentence]);
    Ok(())
}

/// Writes an entry, unless its key or one of the `absent` exists.
async fn write(kv: &dyn Kv, build: BuildId, fact: &Fact, absent: Vec<String>, now: UnixMs) -> Result<bool> {
    let key = cash::prefix(build) + &fact.name();
    let unchanged = absent.iter().chain([&key]).map(|key| records::unchanged(key.clone(), None)).collect();
    let entry = Entry { format: FORMAT, booked_ms: now, fact: fact.clone() };
    Ok(records::write(kv, unchanged, vec![records::put(key.clone(), &entry)]).await?.succeeded)
}

#[cfg(test)]
mod tests {
    use payment::payout::settings::Backend;
    use ticket::money::Fen;

    use super::*;

    const BUILD: BuildId = BuildId([1; 16]);
    const TO_WALLET: Fact = Fact::Way { number: 1, way: Way::Through(Backend::Wallet) };
    const PAID: Fact = Fact::PaidByHand { fen: Fen::new(600), list: None };

    fn verdict(fact: &Fact, booked: &[Fact], has_mandate: bool) -> Result<(), ErrorKind> {
        let mut book = CashBook::default();
        for fact in booked {
            book.add(Entry { format: FORMAT, booked_ms: UnixMs(0), fact: fact.clone() });
        }
        check(BUILD, fact, &book, has_mandate).map(drop).map_err(|error| error.kind)
    }

    #[test]
    fn winners_who_were_paid_by_hand_get_no_other_way() {
        assert_eq!(verdict(&TO_WALLET, &[], false), Ok(()));
        assert_eq!(verdict(&TO_WALLET, &[PAID], false), Err(ErrorKind::Refused));
    }

    #[test]
    fn an_event_that_hongbao_pays_is_neither_rerouted_nor_paid_by_hand() {
        assert_eq!(verdict(&PAID, &[], false), Ok(()));
        for fact in [PAID, TO_WALLET] {
            assert_eq!(verdict(&fact, &[], true), Err(ErrorKind::Refused), "{fact:?}");
        }
    }

    #[test]
    fn a_change_of_the_way_names_the_next_number() {
        let skipping = Fact::Way { number: 2, way: Way::ByHand };
        assert_eq!(verdict(&skipping, &[], false), Err(ErrorKind::Conflict));
        assert_eq!(verdict(&skipping, &[TO_WALLET], false), Ok(()));
    }
}
