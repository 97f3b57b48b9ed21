//! Who may change purses, write the payers' lease, and credit under a grant.

use kvsvr::wire::native::Op as RawOp;
use payment::payout::command::Conclusion;
use payment::payout::id::PurseId;
use payment::payout::mandate::mandate_key;
use payment::payout::purse::hold::Review;
use payment::payout::purse::{Credit, Purse, Release};
use ticket::control::FORMAT;
use ticket::id::PacketId;
use ticket::money::Fen;

use super::*;
use crate::payouts::testing::{BUILD, finance};

const OTHER_BUILD: BuildId = BuildId([2; 16]);
const SCOPES: [Scope; 6] =
    [Scope::Close, Scope::CatchUp, Scope::Release, Scope::Export, Scope::Import, Scope::Lapse];

fn packet() -> PacketId {
    PacketId { build_tag: BUILD.tag(), ..PacketId::from_bytes([0; 12]) }
}

/// Returns one command of each kind about a purse of [`BUILD`].
fn commands() -> [(&'static str, PurseCommand); 11] {
    let login = "ada".parse().expect("a login");
    let purse = PurseId::of(BUILD, &login);
    let id = purse.order(0);
    let amount = Fen::new(5);
    let at = UnixMs(1);
    let credits = vec![Credit { packet: packet(), slot: SlotNo(0), amount }];
    let release = Release::sign(BUILD, login, credits, &finance());
    [
        ("release", PurseCommand::Release(release.clone())),
        ("order", PurseCommand::Order { id, amount, by_file: false, at }),
        ("file order", PurseCommand::Order { id, amount, by_file: true, at }),
        ("conclude", PurseCommand::Conclude { id, conclusion: Conclusion::Paid(amount), at }),
        ("note", PurseCommand::Note { purse, orders: 0, note: None }),
        ("reduce", PurseCommand::Reduce { id, amount }),
        (
            "correct",
            PurseCommand::Correct {
                id,
                concluded_ms: at,
                conclusion: Conclusion::Paid(amount),
                at,
                keeps_history: true,
            },
        ),
        (
            "return",
            PurseCommand::Correct {
                id,
                concluded_ms: at,
                conclusion: Conclusion::Refused(String::new()),
                at,
                keeps_history: true,
            },
        ),
        ("recover", PurseCommand::Recover(Box::new(Purse::new(release)))),
        ("request", PurseCommand::Request(id)),
        ("lapse", PurseCommand::Lapse { purse, total: amount }),
    ]
}

fn unit(command: Bytes) -> Unit {
    Unit { command, ops: Vec::new() }
}

fn send(caller: &Subject, grants: &[(BuildId, Scope)], units: Vec<Unit>) -> Result<(), String> {
    let mut request = Extensions::new();
    request.insert(PeerIdentity::known(caller.clone()));
    request.insert(Consent {
        credits: Credits::Of(Vec::new()),
        no_refund: None,
        loaded: Vec::new(),
        grants: grants.to_vec(),
    });
    check_commands(&request, &WriteRequest { units, ..WriteRequest::default() })
}

fn allowed(caller: &Subject, grants: &[(BuildId, Scope)]) -> Vec<&'static str> {
    let is_allowed = |command: &PurseCommand| send(caller, grants, vec![unit(command.encode())]).is_ok();
    commands().iter().filter(|(_, command)| is_allowed(command)).map(|(name, _)| *name).collect()
}

#[test]
fn payers_order_and_conclude_openers_ask_and_no_other_node_or_operator_touches_a_purse() {
    let grants = SCOPES.map(|scope| (BUILD, scope));
    assert_eq!(allowed(&node("a1", [Payer]), &grants), ["order", "conclude", "note"]);
    assert_eq!(allowed(&node("a1", [Opener]), &grants), ["request"]);
    for other in [node("a1", [Access, Settler, Voter, Control]), person(Operator)] {
        assert_eq!(allowed(&other, &grants), [""; 0], "{other}");
    }
}

#[test]
fn each_grant_allows_a_treasurer_the_commands_of_its_scope() {
    let with = |scope| allowed(&person(Treasurer), &[(BUILD, scope)]);
    assert_eq!(with(Scope::Release), ["release", "request"]);
    assert_eq!(with(Scope::Export), ["file order", "request"]);
    assert_eq!(with(Scope::Import), ["file order", "conclude", "correct", "return", "request"]);
    assert_eq!(with(Scope::LatePayment), ["correct", "request"]);
    assert_eq!(with(Scope::Close), ["reduce", "request"]);
    assert_eq!(with(Scope::CatchUp), ["recover", "request"]);
    assert_eq!(with(Scope::Lapse), ["request", "lapse"]);
}

#[test]
fn only_a_control_node_lifts_a_hold_in_the_books() {
    let purse = PurseId::of(BUILD, &"ada".parse().expect("a login"));
    let lift = PurseCommand::Review { purse, review: Review::Lifted(UnixMs(1)) };
    let grants = SCOPES.map(|scope| (BUILD, scope));
    let may = |caller: Subject| send(&caller, &grants, vec![unit(lift.encode())]).is_ok();
    let callers =
        [node("a1", [Control]), node("a1", [Access, Opener, Settler, Voter, Payer]), person(Treasurer)];
    assert_eq!(callers.map(may), [true, false, false]);
}

#[test]
fn grants_for_another_build_allow_nothing() {
    assert_eq!(allowed(&person(Treasurer), &SCOPES.map(|scope| (OTHER_BUILD, scope))), ["request"]);
}

#[test]
fn one_forbidden_command_spoils_a_whole_write() {
    let units = commands().map(|(_, command)| unit(command.encode()));
    let refusal = send(&node("a1", [Payer]), &[], units[1..].to_vec()).expect_err("a file order");
    assert!(refusal.contains("may not make an order for a file"), "{refusal}");
}

#[test]
fn a_grant_to_release_allows_credits_of_its_own_build_only() {
    // A pending row as `payment::row` draws it, with zeros except for the node.
    let issuer: NodeId = "a1".parse().expect("a node");
    let row = [&[1, 1, 0][..], &[0; 28], &issuer.as_u16().to_be_bytes(), &[0; 16]].concat();
    let finish: Bytes = [&[3, 0][..], &packet().to_bytes(), &row].concat().into();
    let may = |grant| send(&person(Treasurer), &[grant], vec![unit(finish.clone())]).is_ok();
    let grants = [(BUILD, Scope::Release), (OTHER_BUILD, Scope::Release), (BUILD, Scope::Import)];
    assert_eq!(grants.map(may), [true, false, false]);
}

#[test]
fn openers_and_payers_write_nothing_but_commands() {
    let [.., (_, request), _] = commands();
    let raw = Unit { command: Bytes::new(), ops: vec![RawOp::default()] };
    let disguised = Unit { command: request.encode(), ..raw.clone() };
    for unit in [Unit::default(), raw.clone(), disguised] {
        let refusal = send(&node("a1", [Opener, Payer]), &[], vec![unit]).expect_err("raw");
        assert!(refusal.contains("other than by a command"), "{refusal}");
    }
    assert_eq!(send(&node("a1", [Settler]), &[], vec![raw]), Ok(()));
}

#[test]
fn a_payer_writes_a_readable_lease_and_no_other_record() {
    let holder = "a1".parse().expect("a node");
    let lease = Lease {
        format: FORMAT,
        node: holder,
        until_ms: UnixMs(1),
        day: 0,
        reserved: Fen::ZERO,
        trouble: None,
        took_ms: None,
        shards: None,
    };
    let lease: Bytes = encode(&lease).into();
    let payer = node("a1", [Payer]);
    assert_eq!(check_records(&payer, &write(LEASE_KEY, lease.clone())), Ok(()));
    for txn in [
        write(LEASE_KEY, Bytes::from_static(b"{}")),
        write(&format!("{LEASE_KEY}s"), lease.clone()),
        delete(LEASE_KEY, ""),
    ] {
        assert!(check_records(&payer, &txn).is_err(), "{txn:?}");
    }
    assert!(check_records(&node("a1", all_roles()), &write(LEASE_KEY, lease)).is_err());
}

#[test]
fn only_control_nodes_write_mandates() {
    let may = |caller: Subject| check_records(&caller, &write(&mandate_key(BUILD), Bytes::new())).is_ok();
    let callers =
        [node("a1", [Control]), node("a1", [Access, Opener, Settler, Voter, Payer]), person(Treasurer)];
    assert_eq!(callers.map(may), [true, false, false]);
}

#[test]
fn an_access_node_writes_empty_endorsements_and_deletes_none() {
    let key = format!("{ENDORSEMENT_PREFIX}{BUILD}/5a");
    let txns = [write(&key, Bytes::new()), write(&key, Bytes::from_static(b"x")), delete(&key, "")];
    assert_eq!(txns.map(|txn| check_records(&node("a1", [Access]), &txn).is_ok()), [true, false, false]);
}

#[test]
fn openers_and_payers_read_purses_and_no_amounts_that_are_not_yet_won() {
    let may = |role, key: Bytes| {
        let mut request = Extensions::new();
        request.insert(PeerIdentity::known(node("a1", [role])));
        check_read(&request, &BatchGetRequest { group: 0, keys: vec![key] }).is_ok()
    };
    let [(_, release), ..] = commands();
    for role in [Opener, Payer] {
        assert!(may(role, release.purse().key().key), "{role}");
        assert!(!may(role, "instant/1".into()), "{role}");
    }
}
