//! Every figure on every card is changed after its approval. The command must then be refused, or make a new request.
//!
//! A new figure or kind of step does not compile here until it is listed, and fails until a card in `cards.rs` shows
//! it and has a row for it.

use admin::security::approvals::awaited;
use admin::security::details::{Binding, Details, Figure, FigureName, StepKind};

use super::cards::{self, Card, Row};
use super::*;

/// Lists all variants of an enum but `Other`.
macro_rules! every {
    ($name:ident: $($variant:ident)*) => {{
        let _is_exhaustive = |value: $name| match value {
            $($name::$variant)|* | $name::Other => (),
        };
        [$($name::$variant),*]
    }};
}

fn every_figure() -> Vec<FigureName> {
    let names = every!(FigureName:
        Budget BudgetBefore Scheme Starts Ends Tax Accepted EndsEvent AmendmentReason Grace Opened Unopened Ceiling
        Backend Deadline PayoutTime Delay Until Explained Finding Pending Orders Repeated Paid Refused Returned
        PaidAfterAll Letters Person ValidFor CheckCode InvitedBy Login LargestPacket LargestWin LimitPerUser
        LimitPerSponsor LimitPerSlot LimitPerDay DefaultAllowance Slot CutSlots LastOpen File OrderMax PausedBy
        PausedAt PauseReason Amendments Logged LastExport Stated Credited Refunded Unreleased Archive Keys Covered
        Issuer Audiences UserClaim UserPrefix AllowanceClaim LoginKeys Way Sponsor Amount Reference Deposit
        AssumedDeposits FromBalances StatedUntil Transferred PaidByHand
    );
    names.to_vec()
}

fn every_step() -> Vec<StepKind> {
    let kinds = every!(StepKind:
        Activate Amend UndoAmendment Reinstate Close Reopen Refund Credit Release Follow Export Import Lapse CloseOrders
        ReviseTerms CatchUp ResumePayouts Purge Delete ActivateKeys AddLogin AddTreasurer ReplaceRecoveryKey StartEarly ShortenDelay
        Reroute BookPaidByHand BookTransfer TakeDepositBack ReverseTransfer ConfirmBalance CheckRestore
    );
    kinds.to_vec()
}

fn named(details: &Details, name: FigureName) -> Vec<&Figure> {
    details.steps.iter().flat_map(|step| &step.figures).filter(|figure| figure.name == name).collect()
}

impl Office {
    pub(super) async fn shown(&self, id: &str) -> Details {
        let mut requests = approvals::list(&*self.kv, self.clock.now()).await.expect("read");
        *requests.remove(id).and_then(|request| request.details).expect("a card")
    }
}

/// Has a card approved in a new cluster. Returns the cluster, the command's body, and what the approver saw.
async fn approved(card: &Card) -> (Office, Value, Details) {
    let office = Office::new(card.state).await;
    let mut body = card.body.clone();
    for change in &card.setting {
        change.apply(&office, &mut body).await;
    }
    let id = office.approve(&card.call, &body).await;
    let details = office.shown(&id).await;
    (office, body, details)
}

async fn check_row(card: &Card, Row { name, changes }: &Row) {
    let place = format!("{name:?} of {}", card.title);
    let (office, mut body, shown) = approved(card).await;
    let mut call = card.call.as_str();
    for change in changes {
        change.apply(&office, &mut body).await;
        call = change.call().unwrap_or(call);
    }
    // A command that passes the guard is lost on its way, and so has an unknown outcome.
    let refusal = office.send_to_fate(call, &body, Fate::LostBefore).await.expect_err("it is lost");
    assert!(matches!(refusal.kind, ErrorKind::Refused | ErrorKind::Conflict), "{place}: {refusal}");
    if let Some(id) = awaited(&refusal) {
        assert_ne!(
            named(&office.shown(id).await, *name),
            named(&shown, *name),
            "the row does not change {place}"
        );
    }
}

#[tokio::test]
async fn every_figure_that_changes_after_the_approval_needs_a_new_one() {
    let mut steps = Vec::new();
    // The approval itself adds an invited treasurer, so no command follows that could differ.
    let mut figures = vec![FigureName::InvitedBy];
    // These are readings, which `tests/event/balances.rs` finds on real cards.
    figures.extend([FigureName::Deposit, FigureName::FromBalances]);
    for card in cards::all() {
        let (office, body, shown) = approved(&card).await;
        let unchanged =
            office.send_to_fate(&card.call, &body, Fate::LostBefore).await.expect_err("it is lost");
        assert_eq!(unchanged.kind, ErrorKind::Unknown, "{} is approved: {unchanged}", card.title);
        for step in &shown.steps {
            steps.push(step.kind);
            for figure in &step.figures {
                figures.push(figure.name);
                let is_reading = figure.name.binding() == Binding::Reading && figure.may_change;
                let has_row = card.rows.iter().any(|row| row.name == figure.name);
                assert!(has_row || is_reading, "{:?} of {} has no row", figure.name, card.title);
            }
        }
        for row in card.rows.iter().filter(|row| !named(&shown, row.name).is_empty()) {
            check_row(&card, row).await;
        }
    }
    assert_eq!(every_figure().into_iter().find(|name| !figures.contains(name)), None, "no card shows it");
    assert_eq!(every_step().into_iter().find(|kind| !steps.contains(kind)), None, "no card shows it");
}

#[test]
fn the_office_has_chinese_words_for_every_step_and_figure() {
    let words = include_str!("../../../../../../office/page/words.js");
    let code = |value: Value| value.as_str().expect("a name").to_owned();
    let mut keys =
        Vec::from_iter(every_figure().into_iter().map(|name| format!("figure.{}", code(json!(name)))));
    for kind in every_step() {
        keys.extend(["step", "effect"].map(|prefix| format!("{prefix}.{}", code(json!(kind)))));
    }
    keys.extend(payment::reconcile::FindingKind::ALL.iter().map(|kind| format!("finding.{kind}")));
    for key in keys {
        let line = words.lines().find(|line| line.trim_start().starts_with(&format!("'{key}':")));
        assert!(line.is_some_and(|line| line.contains(|letter| ('一'..='鿿').contains(&letter))), "{key}");
    }
}

#[tokio::test]
async fn a_launch_shows_the_prizes_the_limits_the_links_and_the_warnings_of_the_signed_plan() {
    let (_, _, shown) = approved(&cards::launch()).await;
    let text = shown.describe();
    for line in [
        "WARNING: a packet can hold 60,000.00 yuan",
        "WARNING: the account 6222021234567890000 of Tea ends in zeros",
        "WARNING: the deposit of Tea is dated 1970-01-05",
        "  largest packet: 60,000.00 yuan\n",
        "  most that one user can win: 120,000.00 yuan, 2 packets\n",
        "  limit per user: 5 packets\n",
        "  least time for a review: 1m\n",
        "  1.00 to 60,000.00 yuan each: 180,007.00 yuan in 10 packets\n",
        "link https://tea.example",
    ] {
        assert!(text.contains(line), "{line:?} is not in\n{text}");
    }
}

#[tokio::test]
async fn an_amendment_marks_each_changed_value_and_warns_of_another_account_or_link() {
    let mut card = cards::amendment();
    card.setting.push(cards::plan("/batches/0/account", json!("ESC-9")));
    card.setting.push(cards::plan("/batches/0/max_fen", json!(700)));
    card.setting.push(cards::plan("/campaign/brand/links/1", json!("https://other.example")));
    let text = approved(&card).await.2.describe();
    for line in [
        "WARNING: refunds of Tea go to another account: ESC-9, in place of 6222021234567890000",
        "WARNING: the packets of Tea send users to a new address: https://other.example",
        "  batch 1 (Tea), account: 6222021234567890000 -> ESC-9\n",
        "  largest packet: 60,000.00 yuan -> 7.00 yuan\n",
    ] {
        assert!(text.contains(line), "{line:?} is not in\n{text}");
    }
    assert!(!text.contains("smallest amount"), "{text}");
}
