//! The slips of finance, each against the book alone.

use serde_json::{Value, json};
use ticket::control::encode;

use super::booking::Refusal;
use super::funding::Objection;
use super::*;

const NOW: UnixMs = UnixMs(7);

fn fen(fen: u64) -> Fen {
    Fen::new(fen)
}

/// A plan of sponsor 1, whose rows have had `funded` fen and now have `planned`.
fn plan(build: u8, account: &str, [funded, planned]: [u64; 2], deposits: &[(u64, &str)]) -> Manifest {
    let none = Digest([0; 32]);
    let entry = json!({ "no": 0, "slot": 0, "home": "a1", "holders": ["a1"], "count": 1, "size_bytes": 1, "digest": none });
    let listed = |(fen, reference): &(u64, &str)| json!({ "sponsor_id": 1, "fen": fen, "date": "2027-01-20", "reference": reference });
    let deposits: Vec<Value> = deposits.iter().map(listed).collect();
    let manifest = json!({
        "format": 7, "event": format!("e{build}"), "scheme": "A", "build": BuildId([build; 16]), "budget_digest": none,
        "script_digest": none, "claims_per_user_max": 0, "claims_per_merchant_max": 0, "open_grace_ms": 0,
        "key_count": 0, "key_budget_fen": 0, "count": 1, "amount_fen": funded, "consolations": [], "slots": [], "keys": [],
        "instant": { "min_fen": 0, "count": 0, "amount_fen": 0, "size_bytes": 0, "digest": none },
        "batches": [{
            "batch": 1, "merchant_id": 1, "sponsor": "Tea", "account": account, "funded_on": "undated", "kind": "logo",
            "page": "", "split": "fixed", "min_fen": 1, "max_fen": 1, "count": 1, "amount_fen": funded,
        }],
        "files": [{ "entry": entry, "batches": [{ "batch": 1, "count": 1, "amount_fen": planned }] }],
        "deposits": deposits,
    });
    serde_json::from_value(manifest).expect("a manifest")
}

impl BalanceBook {
    fn objections(&self, manifest: &Manifest) -> Vec<Objection> {
        funding::plan(self, manifest).objections.into_iter().map(|(_, objection)| objection).collect()
    }

    fn switch_to(&mut self, manifest: &Manifest) {
        self.add(Entry::new(manifest.build, &manifest.event, NOW, Vec::new()));
        self.follow_plan(manifest, Digest::of(&encode(manifest)), NOW);
    }

    fn run(&mut self, manifest: &Manifest, spent: u64) {
        assert_eq!(self.objections(manifest), []);
        self.switch_to(manifest);
        self.settle(manifest, &[(1, fen(spent))].into(), NOW);
    }

    fn book(&mut self, build: u8, change: Change) -> Result<bool, Refusal> {
        let build = BuildId([build; 16]);
        let is_new = self.account(build, 1).expect("an account").takes(&change)?;
        if is_new {
            self.add(Entry::new(build, "e", NOW, vec![(1, change)]));
        }
        Ok(is_new)
    }

    fn balances(&self) -> Vec<u64> {
        self.events.values().map(|event| event.accounts[&1].balance().get()).collect()
    }
}

fn after_one_event(deposits: &[(u64, &str)], spent: u64) -> BalanceBook {
    let mut book = BalanceBook::default();
    book.run(&plan(1, "A", [100, 100], deposits), spent);
    book
}

#[test]
fn an_event_that_is_launched_again_refunds_its_deposit_once() {
    let mut book = after_one_event(&[(100, "R")], 0);
    book.run(&plan(2, "A", [100, 100], &[(100, "R")]), 12);
    assert_eq!(book.balances(), [0, 88]);
    assert_eq!(
        book.objections(&plan(3, "A", [100, 100], &[(100, "R")])),
        [Objection::Uncovered { fen: fen(12) }]
    );
}

#[test]
fn a_budget_without_deposits_is_ambiguous_only_while_its_account_has_a_balance() {
    let mut book = after_one_event(&[], 12);
    let again = |account| plan(2, account, [100, 100], &[]);
    assert_eq!(
        book.objections(&again("A")),
        [Objection::HasBalance { fen: fen(88), event: "e1".to_owned() }]
    );
    assert_eq!(book.objections(&again("B")), []);
    book.book(1, Change::Transferred { fen: fen(88), reference: "T".to_owned() }).expect("due");
    assert_eq!(book.objections(&again("A")), []);
}

#[test]
fn a_balance_funds_neither_another_company_nor_the_companys_own_budget() {
    let book = after_one_event(&[], 0);
    assert_eq!(book.objections(&plan(2, "A", [100, 100], &[(0, "")])), []);
    assert_eq!(
        book.objections(&plan(2, "B", [100, 100], &[(0, "")])),
        [Objection::Uncovered { fen: fen(100) }]
    );

    let mut book = BalanceBook::default();
    book.run(&plan(1, "own-funds", [100, 100], &[]), 0);
    book.run(&plan(2, "own-funds", [100, 100], &[]), 0);
    assert_eq!(book.event(BuildId([1; 16])).expect("booked").due(Fen::ZERO), Fen::ZERO);
}

#[test]
fn a_reference_is_refused_with_another_sum_or_sponsor_until_it_is_taken_back() {
    let mut book = after_one_event(&[(100, "R")], 0);
    let first = |book: &BalanceBook, account, sum| {
        book.objections(&plan(2, account, [1, 1], &[(sum, "R")])).into_iter().next()
    };
    let used = |sum| Some(Objection::ReferenceUsed { reference: "R".to_owned(), fen: fen(sum) });
    assert_eq!([first(&book, "A", 101), first(&book, "B", 100)], [used(100), used(100)]);
    book.book(1, Change::TakenBack { fen: fen(100), reference: "R".to_owned() }).expect("not reserved");
    assert_eq!(
        [first(&book, "A", 100), first(&book, "A", 101), first(&book, "B", 100)],
        [used(0), None, None]
    );
}

#[test]
fn a_deposit_with_a_corrected_reference_is_not_booked_again() {
    let book = after_one_event(&[(100, "R")], 0);
    let renamed = Objection::Renamed { reference: "R2".to_owned(), booked: "R".to_owned() };
    assert_eq!(book.objections(&plan(2, "A", [100, 100], &[(100, "R2")])), [renamed]);
    assert_eq!(book.objections(&plan(2, "A", [100, 100], &[(100, "R"), (100, "R2")])), []);
}

#[test]
fn another_spelling_of_a_reference_is_refused_beside_it_too() {
    let both = plan(2, "A", [200, 200], &[(100, "D-1"), (100, "d1")]);
    let alike = [Objection::Alike { reference: "d1".to_owned(), booked: "D-1".to_owned() }];
    assert_eq!(BalanceBook::default().objections(&both), alike);
    assert_eq!(after_one_event(&[(100, "D-1")], 0).objections(&both), alike);
}

#[test]
fn no_more_of_a_deposit_is_taken_back_than_it_had() {
    let mut book = after_one_event(&[(60, "R"), (40, "S")], 0);
    let taken_back = |sum| Change::TakenBack { fen: fen(sum), reference: "S".to_owned() };
    assert_eq!(book.book(1, taken_back(41)), Err(Refusal::ExceedsDeposit(fen(40))));
    assert_eq!(book.book(1, taken_back(40)), Ok(true));
}

#[test]
fn a_transfer_is_found_in_another_event_only_with_the_same_sum() {
    let mut book = after_one_event(&[(100, "R")], 0);
    book.book(1, Change::Transferred { fen: fen(40), reference: "T-1".to_owned() }).expect("due");
    let holder = &book.account(BuildId([1; 16]), 1).expect("an account").holder;
    let found = |build, sum| {
        let part = cash::RefundPart { sponsor_id: 1, fen: fen(sum), reference: "t1".to_owned() };
        book.event_with_transfer(BuildId([build; 16]), holder, &part).is_some()
    };
    assert_eq!([found(2, 40), found(2, 30), found(1, 40)], [true, false, false]);
}

#[test]
fn a_deposit_that_an_earlier_total_may_have_stood_for_needs_a_confirmation() {
    let mut book = after_one_event(&[], 0);
    let dated = |date: &str| {
        let mut manifest = plan(2, "A", [100, 100], &[(100, "R")]);
        date.clone_into(&mut manifest.deposits[0].date);
        manifest
    };
    let doubt = Objection::MayBeCounted { reference: "R".to_owned(), fen: fen(100), event: "e1".to_owned() };
    assert_eq!(book.objections(&dated("1970-01-01")), [doubt]);
    assert_eq!(book.objections(&dated("1970-01-02")), []);
    assert_eq!(book.book(1, Change::Confirmed { fen: fen(100), reference: "M".to_owned() }), Ok(true));
    assert_eq!(book.objections(&dated("1970-01-01")), []);
}

#[test]
fn a_lower_total_is_a_typing_error_or_a_refund_as_its_listed_deposit_says() {
    let mut launched = BalanceBook::default();
    launched.switch_to(&plan(1, "A", [1_000, 1_000], &[]));
    assert_eq!(launched.objections(&plan(1, "A", [1_000, 100], &[])), [Objection::Lowered { fen: fen(900) }]);
    for (arrived, due) in [(100, 94), (1_000, 994)] {
        let mut book = launched.clone();
        book.run(&plan(1, "A", [1_000, 100], &[(arrived, "R")]), 6);
        assert_eq!(book.balances(), [due]);
    }
}

#[test]
fn the_deposit_of_an_undone_amendment_stays_and_funds_the_next_one() {
    let mut book = BalanceBook::default();
    for (total, balance) in [(100, 0), (160, 0), (100, 60), (160, 0)] {
        book.switch_to(&plan(1, "A", [total, total], &[]));
        assert_eq!(book.balances(), [balance]);
    }
}

#[test]
fn only_a_deposit_that_is_not_reserved_can_be_taken_back() {
    let mut book = BalanceBook::default();
    book.switch_to(&plan(1, "A", [100, 100], &[(150, "R")]));
    let take_back = |sum| Change::TakenBack { fen: fen(sum), reference: "R".to_owned() };
    assert_eq!(book.book(1, take_back(51)), Err(Refusal::NotSettled));
    assert_eq!(book.book(1, take_back(50)), Ok(true));
    assert_eq!(book.objections(&plan(1, "A", [100, 100], &[(100, "R")])), []);
}

#[test]
fn a_reversed_transfer_is_due_again_and_repeating_its_command_books_nothing() {
    let mut book = after_one_event(&[], 6);
    let transfer = |sum| Change::Transferred { fen: fen(sum), reference: "T".to_owned() };
    let reversal = |sum| Change::Reversed { fen: fen(sum), reference: "T".to_owned() };
    assert_eq!(book.book(1, reversal(94)), Err(Refusal::NoTransfer));
    assert_eq!(book.book(1, transfer(95)), Err(Refusal::ExceedsBalance(fen(94))));
    assert_eq!(book.book(1, transfer(94)), Ok(true));
    assert_eq!(book.book(1, transfer(92)), Err(Refusal::ReferenceUsed(fen(94))));
    assert_eq!(book.book(1, reversal(94)), Ok(true));
    assert_eq!(book.book(1, transfer(94)), Err(Refusal::Reversed));
    assert_eq!(book.book(1, transfer(92)), Ok(true));
    assert_eq!(
        [book.book(1, transfer(94)), book.book(1, reversal(94))],
        [Err(Refusal::ReferenceUsed(fen(92))), Ok(false)]
    );
    let retyped = Change::Transferred { fen: fen(2), reference: "t-".to_owned() };
    assert_eq!(book.book(1, retyped), Err(Refusal::ReferenceUsed(fen(92))));
    assert_eq!(book.balances(), [2]);
}

#[test]
fn the_rest_of_an_inherited_event_funds_nothing_until_it_is_confirmed() {
    let mut book = BalanceBook::default();
    let old = plan(1, "A", [100, 100], &[]);
    book.follow_plan(&old, Digest::of(b"old"), NOW);
    book.settle(&old, &[(1, fen(12))].into(), NOW);
    let next = plan(2, "A", [88, 88], &[(0, "")]);
    assert_eq!(book.objections(&next), [Objection::Uncovered { fen: fen(88) }]);
    let confirm = |sum| Change::Confirmed { fen: fen(sum), reference: "M".to_owned() };
    assert_eq!(book.book(1, confirm(100)), Err(Refusal::OtherBalance(fen(88))));
    assert_eq!(book.book(1, confirm(88)), Ok(true));
    assert_eq!(book.objections(&next), []);
}

#[test]
fn the_bytes_of_an_entry_are_frozen() {
    let build = "01010101010101010101010101010101";
    let lines = [
        r#"[1,{"holder":{"label":"1","name":"Tea","accounts":["A"]}}],[1,"inherited"],[1,{"assumed":{"fen":9}}]"#,
        r#"[1,{"replaced":{"fen":9}}],[1,{"deposited":{"fen":8,"date":"2027-01-20","reference":"R"}}]"#,
        &format!(
            r#"[1,{{"carried_in":{{"fen":1,"from":"{build}"}}}}],[1,{{"reserved":{{"fen":9}}}}],[1,{{"spent":{{"fen":2}}}}]"#
        ),
        r#"[1,{"taken_back":{"fen":1,"reference":"M"}}],[1,{"transferred":{"fen":3,"reference":"T"}}]"#,
        r#"[1,{"reversed":{"fen":3,"reference":"T"}}],[1,{"confirmed":{"fen":6,"reference":"M"}}]"#,
    ];
    let sample = format!(
        r#"{{"format":1,"booked_ms":7,"build":"{build}","event":"e","lines":[{}]}}"#,
        lines.join(",")
    );
    let entry: Entry = decode("an entry", sample.as_bytes()).expect("an entry");
    assert_eq!(encode(&entry), sample.as_bytes());
}
