//! The machine against a naive model: the same answers, whatever the commands, and wherever the
//! machine is thrown away and rebuilt from its key space.

use proptest::prelude::*;
use replica::testing::MemoryView;
use world::{NodeId, UnixMs};

use super::*;
use crate::api::Cap;
use crate::limits::{KEY_LEN_MAX, SCOPES_PER_ROUTE_MAX};
use crate::wire::pb::PurgeRequest;
use crate::wire::pb::{Acks, BeginBatches, Returns};

mod levels;

const BEGIN: Change = Change::BeginBatches(BeginBatches {});

fn node(number: u8) -> NodeId {
    NodeId::from_u16(u16::from(number)).expect("a node of the first zone")
}

fn at(index: u64, term: u64) -> At {
    At { index, term, leader: node(1), now: UnixMs(index * 10) }
}

fn lease(term: u64, number: u64) -> LeaseId {
    LeaseId::of(LeadershipEpoch { term, node: node(1) }, number)
}

fn id(number: u8) -> Bytes {
    Bytes::from(vec![b'i', number])
}

fn cap(scope: u8, limit: u32) -> Cap {
    Cap { scope: Bytes::from(vec![scope]), limit }
}

/// Of route and key `key`, without caps.
fn message(key: u8, dedup: u8, delay_ms: u64) -> NewMessage {
    let key = Bytes::from(vec![key]);
    let body = Bytes::from(vec![dedup; 3]);
    NewMessage { route: key.clone(), key, dedup_id: id(dedup), body, delay_ms, caps: Vec::new() }
}

fn receipt(seq: u64, dedup_id: Bytes, lease: LeaseId) -> Receipt {
    Receipt { partition: 0, seq, lease: Some(lease), dedup_id }
}

fn enqueue(messages: Vec<NewMessage>) -> Change {
    Change::Enqueue(EnqueueRequest { partition: 0, messages, partitions: 1, on_tick: false })
}

fn ack(receipts: Vec<Receipt>) -> Change {
    Change::Ack(Acks { receipts })
}

fn bytes_of(change: Change) -> Bytes {
    store(&Command { change: Some(change) })
}

fn reply_of(bytes: Bytes) -> Kind {
    Reply::decode(bytes).expect("a reply").kind.expect("of some kind")
}

fn accepted() -> Outcome {
    Outcome::Accepted(Accepted {})
}

#[derive(Clone, Debug, PartialEq)]
enum Place {
    Live { due_ms: u64, attempts: u32 },
    Dead,
    Acked { lease: LeaseId },
}

struct Offered {
    message: NewMessage,
    place: Place,
}

/// What the machine should be, as one list that is searched from the front.
#[derive(Default)]
struct Model {
    /// At position seq - 1.
    messages: Vec<Offered>,
    duplicates: u64,
}

impl Model {
    fn run(&mut self, at: At, change: &Change) -> Kind {
        match change {
            Change::Enqueue(request) => {
                let results = request.messages.iter().map(|message| self.enqueue(at, message).into());
                Kind::Enqueued(EnqueueReply { results: results.collect() })
            }
            Change::Ack(acks) => {
                let done = acks.receipts.iter().map(|receipt| self.ack(at, receipt)).collect();
                Kind::Settled(Settled { done })
            }
            Change::GiveBack(returns) => {
                let done = returns.returns.iter().map(|back| self.give_back(at, back)).collect();
                Kind::Settled(Settled { done })
            }
            Change::Redrive(request) => self.redrive(at, request),
            Change::Forget(_) => unreachable!("`forget` has its own tests"),
            Change::BeginBatches(_) => Kind::Settled(Settled::default()),
            Change::Purge(request) => {
                let mut seqs = request.seqs.clone();
                seqs.retain(|seq| {
                    let known =
                        self.messages.get_mut(*seq as usize - 1).filter(|known| known.place == Place::Dead);
                    known.map(|known| known.place = Place::Acked { lease: LeaseId::default() }).is_some()
                });
                Kind::Purged(PurgeReply { seqs })
            }
        }
    }

    fn enqueue(&mut self, at: At, message: &NewMessage) -> Outcome {
        let same = |known: &Offered| {
            known.message.route == message.route && known.message.dedup_id == message.dedup_id
        };
        if let Some(position) = self.messages.iter().position(same) {
            self.duplicates += 1;
            return Outcome::Duplicate(Duplicate { body: None, seq: position as u64 + 1 });
        }
        // Counted anew each time: how many came before with a cap of this scope?
        let before = |cap: &Cap| {
            let named = |known: &&Offered| {
                known.message.route == message.route
                    && known.message.caps.iter().any(|other| other.scope == cap.scope)
            };
            self.messages.iter().filter(named).count() as u64
        };
        if let Some(cap) = message.caps.iter().find(|cap| u64::from(cap.limit) <= before(cap)) {
            return Outcome::Capped(cap.clone());
        }
        let place = Place::Live { due_ms: at.now.0 + message.delay_ms, attempts: 0 };
        self.messages.push(Offered { message: message.clone(), place });
        accepted()
    }

    fn find(&mut self, receipt: &Receipt) -> Option<&mut Place> {
        let position = usize::try_from(receipt.seq).ok()?.checked_sub(1)?;
        let known = self.messages.get_mut(position)?;
        // Once it is acked the lease alone tells.
        let is_acked = matches!(known.place, Place::Acked { .. });
        (is_acked || known.message.dedup_id == receipt.dedup_id).then_some(&mut known.place)
    }

    fn ack(&mut self, at: At, receipt: &Receipt) -> bool {
        let own = receipt.lease_id();
        match self.find(receipt) {
            Some(Place::Acked { lease }) => *lease == own,
            Some(place @ Place::Live { .. }) if own.is_under(epoch_of(at)) => {
                *place = Place::Acked { lease: own };
                true
            }
            _ => false,
        }
    }

    fn give_back(&mut self, at: At, back: &Return) -> bool {
        let receipt = back.receipt.as_ref().expect("the strategy gives one");
        match self.find(receipt) {
            Some(place @ Place::Live { .. }) if receipt.lease_id().is_under(epoch_of(at)) => {
                let due_ms = at.now.0 + back.delay_ms;
                let live = Place::Live { due_ms, attempts: back.attempts };
                *place = if back.dead { Place::Dead } else { live };
                true
            }
            _ => false,
        }
    }

    fn redrive(&mut self, at: At, request: &RedriveRequest) -> Kind {
        let mut count = 0;
        let mut next = None;
        for (seq, known) in (1u64..).zip(&mut self.messages) {
            let inside = request.from <= seq && seq < request.to;
            if inside && known.place == Place::Dead && count < request.most {
                known.place = Place::Live { due_ms: at.now.0, attempts: 0 };
                count += 1;
                next = Some(seq + 1);
            }
        }
        Kind::Redriven(RedriveReply { count, next })
    }

    /// (seq, due, attempts) of live messages that nothing of their key stands before, by due time.
    fn heads(&self) -> Vec<(u64, u64, u32)> {
        let mut seen: Vec<&Bytes> = Vec::new();
        let mut heads = Vec::new();
        for (seq, known) in (1u64..).zip(&self.messages) {
            if let Place::Live { due_ms, attempts } = known.place
                && !seen.contains(&&known.message.key)
            {
                seen.push(&known.message.key);
                heads.push((due_ms, seq, attempts));
            }
        }
        heads.sort_unstable();
        heads
    }

    fn count(&self, place: impl Fn(&Place) -> bool) -> u64 {
        self.messages.iter().filter(|known| place(&known.place)).count() as u64
    }
}

fn check_equal(model: &Model, machine: &QueueMachine, view: &MemoryView) {
    let Tally { accepted, live, dead, acked, duplicates, .. } = *machine.tally();
    let live_expected = model.count(|place| matches!(place, Place::Live { .. }));
    let dead_expected = model.count(|place| *place == Place::Dead);
    assert_eq!([accepted, duplicates], [model.messages.len() as u64, model.duplicates]);
    assert_eq!([live, dead, acked], [live_expected, dead_expected, accepted - live_expected - dead_expected]);
    let heads = machine
        .backlog()
        .heads()
        .map(|(due_ms, seq)| (due_ms, seq, machine.backlog().get(seq).expect("a head is live").attempts));
    assert_eq!(heads.collect::<Vec<_>>(), model.heads());
    let mut cache = BatchCache::default();
    for (seq, Offered { message, place }) in (1u64..).zip(&model.messages) {
        let acked = if let Place::Acked { lease } = place { Some(*lease) } else { None };
        assert_eq!(QueueMachine::acked_under(view, seq), Ok(acked));
        let kept = machine.unsettled(view, seq, &mut cache).expect("healthy").map(|kept| kept.body);
        assert_eq!(kept, acked.is_none().then(|| message.body.clone()));
    }
    ROUTES.iter().for_each(|route| check_route(model, view, route));
}

/// Compares all that is remembered of a route.
fn check_route(model: &Model, view: &MemoryView, route: &[u8]) {
    let messages = (1u64..).zip(&model.messages).map(|(seq, known)| (seq, &known.message));
    let messages: Vec<_> = messages.filter(|(_, message)| message.route == route).collect();
    let stored = Route::read(view, route).expect("healthy");
    for scope in [[1_u8], [2], [3]] {
        let named = |message: &NewMessage| message.caps.iter().any(|cap| cap.scope == scope[..]);
        let expected = messages.iter().filter(|(_, message)| named(message)).count();
        let count =
            stored.counts.iter().find(|count| count.scope == scope[..]).map_or(0, |count| count.count);
        assert_eq!(count as usize, expected, "scope {scope:?}");
    }
    let known = messages.iter().map(|(seq, message)| Known { seq: *seq, dedup_id: message.dedup_id.clone() });
    let mut known: Vec<Known> = known.collect();
    known.sort_by(|one, other| one.dedup_id.cmp(&other.dedup_id));
    assert_eq!(stored.known_after(view, route, b""), Ok(known));
}

/// With [`run_together`], one route and its dedup id read like the other route and another id.
const ROUTES: [&[u8]; 2] = [b"r", b"ri"];

fn run_together(dedup: u8) -> Bytes {
    if dedup.is_multiple_of(2) { id(dedup) } else { [b"i", &id(dedup - 1)[..]].concat().into() }
}

fn messages() -> impl Strategy<Value = NewMessage> {
    let caps = prop::sample::subsequence(vec![1u8, 2, 3], 0..=2);
    (0u8..4, 0u8..12, 0u64..30, caps, 0u32..4).prop_map(|(key, dedup, delay_ms, scopes, limit)| {
        let caps = (0..).zip(scopes).map(|(more, scope)| cap(scope, limit + more)).collect();
        // Two keys share a route.
        let route = Bytes::from_static(ROUTES[usize::from(key / 2)]);
        NewMessage { route, dedup_id: run_together(dedup), caps, ..message(key, dedup, delay_ms) }
    })
}

fn receipts() -> impl Strategy<Value = Receipt> {
    (1u64..14, 0u8..12, 1u64..3, 1u64..3)
        .prop_map(|(seq, dedup, term, number)| receipt(seq, run_together(dedup), lease(term, number)))
}

fn returns() -> impl Strategy<Value = Return> {
    (receipts(), 1u32..5, 0u64..50, any::<bool>()).prop_map(|(receipt, attempts, delay_ms, dead)| Return {
        receipt: Some(receipt),
        attempts,
        delay_ms,
        dead,
        reason: "why".to_owned(),
    })
}

fn changes() -> impl Strategy<Value = Change> {
    let redrive = (0u64..10, 0u64..20, 1u32..4)
        .prop_map(|(from, to, most)| Change::Redrive(RedriveRequest { partition: 0, from, to, most }));
    prop_oneof![
        4 => prop::collection::vec(messages(), 1..4).prop_map(enqueue),
        4 => prop::collection::vec(receipts(), 1..4).prop_map(ack),
        4 => prop::collection::vec(returns(), 1..4).prop_map(|returns| Change::GiveBack(Returns { returns })),
        1 => redrive,
        1 => Just(BEGIN),
        1 => prop::collection::vec(1u64..10, 0..6).prop_map(|seqs| Change::Purge(PurgeRequest { partition: 0, seqs })),
    ]
}

/// Random receipts rarely name the right dedup id, so most are aimed at the message they number.
fn aim(model: &Model, mut change: Change) -> Change {
    let aimed = |receipt: &mut Receipt| {
        let position = usize::try_from(receipt.seq - 1).expect("small");
        // The last lease number is left alone, so that wrong ids stay in the mix.
        if receipt.lease_id().number == 1 && position < model.messages.len() {
            receipt.dedup_id = model.messages[position].message.dedup_id.clone();
        }
    };
    match &mut change {
        Change::Ack(acks) => acks.receipts.iter_mut().for_each(aimed),
        Change::GiveBack(returns) => {
            returns.returns.iter_mut().filter_map(|back| back.receipt.as_mut()).for_each(aimed);
        }
        _ => {}
    }
    change
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    #[test]
    fn the_machine_answers_as_the_model_does_wherever_it_is_restored(
        steps in prop::collection::vec((changes(), 1u64..3, any::<bool>()), 1..60)
    ) {
        let mut model = Model::default();
        let mut machine = QueueMachine::new();
        let mut view = MemoryView::default();
        for (index, (change, term, restore)) in (1u64..).zip(steps) {
            let change = aim(&model, change);
            let at = at(index, term);
            let reply = view.apply(&mut machine, at, &bytes_of(change.clone())).expect("apply");
            prop_assert_eq!(reply_of(reply), model.run(at, &change), "{:?}", change);
            check_equal(&model, &machine, &view);
            let mut rebuilt = QueueMachine::new();
            rebuilt.restore(&view).expect("restore");
            prop_assert_eq!(&rebuilt, &machine);
            if restore {
                machine = rebuilt;
            }
        }
    }

    /// Bytes that were changed on their way, or written by another version, still apply.
    #[test]
    fn no_command_bytes_panic(
        steps in prop::collection::vec((changes(), any::<prop::sample::Index>(), any::<u8>()), 1..20),
        noise in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        let mut machine = QueueMachine::new();
        let mut view = MemoryView::default();
        view.apply(&mut machine, at(1, 1), &noise.into()).expect("a bad command is a reply, not an error");
        for (index, (change, place, byte)) in (2u64..).zip(steps) {
            let mut bytes = bytes_of(change).to_vec();
            let place = place.index(bytes.len());
            bytes[place] = byte;
            view.apply(&mut machine, at(index, 1), &bytes.into()).expect("a bad command is a reply, not an error");
        }
    }
}

#[test]
fn a_refused_command_writes_nothing() {
    let mut machine = QueueMachine::new();
    let mut view = MemoryView::default();
    let huge = NewMessage { key: Bytes::from(vec![0; KEY_LEN_MAX + 1]), ..message(1, 1, 0) };
    let batch = bytes_of(enqueue(vec![message(1, 1, 0), huge]));
    // Format alone: a command of a kind that this version does not know reads like that.
    let unknown = store(&Command { change: None });
    for bytes in [batch, Bytes::from_static(b"\x01nonsense"), Bytes::from_static(b"\x02nonsense"), unknown] {
        let reply = view.apply(&mut machine, at(1, 1), &bytes).expect("apply");
        assert!(matches!(reply_of(reply), Kind::Refused(_)));
        assert_eq!(view, MemoryView::default());
        assert_eq!(machine, QueueMachine::new());
    }
}

#[test]
fn a_sender_that_counts_other_partitions_is_refused() {
    let mut machine = QueueMachine::new();
    let mut view = MemoryView::default();
    let route = message(1, 1, 0).route;
    let mut refused = |partition, partitions, dedup| {
        let messages = vec![message(1, dedup, 0)];
        let change = Change::Enqueue(EnqueueRequest { partition, messages, partitions, on_tick: false });
        let reply = view.apply(&mut machine, at(1, 1), &bytes_of(change)).expect("apply");
        matches!(reply_of(reply), Kind::Refused(_))
    };
    let own = partition_of(&route, 4);
    assert!(refused(own, 0, 1));
    assert!(refused((own + 1) % 4, 4, 1));
    assert!(!refused(own, 4, 1));
    assert!(refused(partition_of(&route, 5), 5, 2), "ids would be forgotten if partitions were added");
    assert!(!refused(own, 4, 2));
}

#[test]
fn a_route_counts_a_bounded_number_of_scopes() {
    let mut machine = QueueMachine::new();
    let mut view = MemoryView::default();
    let capped = |number: usize| {
        let name = Bytes::copy_from_slice(&number.to_be_bytes());
        let caps = vec![Cap { scope: name.clone(), limit: u32::MAX }];
        NewMessage { dedup_id: name, caps, ..message(1, 1, 0) }
    };
    let messages = (0..=SCOPES_PER_ROUTE_MAX).map(capped).collect();
    let reply = view.apply(&mut machine, at(1, 1), &bytes_of(enqueue(messages))).expect("apply");
    let Kind::Enqueued(reply) = reply_of(reply) else { panic!("it was not refused as a whole") };
    let outcomes: Vec<Outcome> = reply.results.into_iter().filter_map(|result| result.outcome).collect();
    assert!(outcomes[..SCOPES_PER_ROUTE_MAX].iter().all(|outcome| *outcome == accepted()));
    assert!(matches!(outcomes[SCOPES_PER_ROUTE_MAX], Outcome::Capped(_)));
}

#[test]
fn the_record_of_a_route_does_not_grow_with_its_messages() {
    let mut machine = QueueMachine::new();
    let mut view = MemoryView::default();
    let mut sizes = Vec::new();
    for dedup in 0..250 {
        let caps = vec![cap(1, u32::MAX), cap(2, u32::MAX)];
        let change = enqueue(vec![NewMessage { caps, ..message(1, dedup, 0) }]);
        view.apply(&mut machine, at(u64::from(dedup) + 1, 1), &bytes_of(change)).expect("apply");
        sizes.push(view.get(&table::route_key(&[1])).expect("healthy").expect("it is there").len());
    }
    assert_eq!(machine.tally().accepted, 250);
    // Each of the counts takes one byte more.
    assert!(sizes[249] <= sizes[9] + 2, "{sizes:?}");
}

#[test]
fn the_bytes_of_commands_are_frozen() {
    let check = |change, golden: &[u8]| assert_eq!(&bytes_of(change)[..], golden);
    let whole = NewMessage { delay_ms: 4, caps: vec![cap(b's', 3)], ..message(b'k', b'd', 0) };
    check(
        enqueue(vec![whole]),
        b"\x01\x0a\x1c\x12\x18\x0a\x01k\x12\x01k\x1a\x02id\x22\x03ddd\x28\x04\x32\x05\x0a\x01s\x10\x03\x18\x01",
    );
    let held = receipt(5, id(b'd'), lease(7, 9));
    check(ack(vec![held.clone()]), b"\x01\x12\x10\x0a\x0e\x10\x05\x1a\x06\x08\x07\x10\x01\x18\x09\x22\x02id");
    let back = Return { receipt: Some(held), attempts: 3, delay_ms: 6, dead: true, reason: "no".to_owned() };
    check(
        Change::GiveBack(Returns { returns: vec![back] }),
        b"\x01\x1a\x1c\x0a\x1a\x0a\x0e\x10\x05\x1a\x06\x08\x07\x10\x01\x18\x09\x22\x02id\x10\x03\x18\x06\x20\x01\x2a\x02no",
    );
    let redrive = RedriveRequest { partition: 0, from: 1, to: 2, most: 3 };
    check(Change::Redrive(redrive), b"\x01\x22\x06\x10\x01\x18\x02\x20\x03");
    check(Change::Purge(PurgeRequest { partition: 0, seqs: vec![1, 2] }), b"\x01\x2a\x04\x12\x02\x01\x02");
}

#[test]
fn the_key_space_after_a_life_is_frozen() {
    let mut machine = QueueMachine::new();
    let mut view = MemoryView::default();
    let with_cap = NewMessage { caps: vec![cap(b's', 3)], ..message(b'k', 2, 5) };
    let plain = (3..6).map(|dedup| message(b'k', dedup, 0));
    let all = [message(b'k', 1, 0), with_cap].into_iter().chain(plain).collect();
    view.apply(&mut machine, at(1, 1), &bytes_of(enqueue(all))).expect("apply");
    let first = ack(vec![receipt(1, id(1), lease(1, 1))]);
    view.apply(&mut machine, at(2, 1), &bytes_of(first)).expect("apply");
    let receipt = Some(receipt(2, id(2), lease(1, 2)));
    let back = Return { receipt, attempts: 3, delay_ms: 0, dead: true, reason: "no".to_owned() };
    let bury = Change::GiveBack(Returns { returns: vec![back] });
    view.apply(&mut machine, at(3, 1), &bytes_of(bury)).expect("apply");
    let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let text: String = view.iter().map(|(key, value)| format!("{} = {}\n", hex(key), hex(value))).collect();
    assert_eq!(text, include_str!("golden.txt"));
}

#[test]
fn a_key_space_of_an_earlier_format_is_refused_with_the_cure() {
    let mut view = MemoryView::default();
    let tally = store(&Tally { accepted: 1, acked: 1, ..Tally::default() });
    view.commit([(Bytes::from(table::tally_key()), Some(tally))].into());
    let refused =
        QueueMachine::new().restore(&view).expect_err("its dedup ids would be overlooked").to_string();
    let expected =
        "storage failed: the queue was written in format 1, but this version reads formats 2 and 3. Stop";
    assert!(refused.starts_with(expected), "{refused}");
}

#[test]
fn a_key_space_whose_counts_do_not_match_is_corrupt() {
    let mut machine = QueueMachine::new();
    let mut view = MemoryView::default();
    view.apply(&mut machine, at(1, 1), &bytes_of(enqueue(vec![message(1, 1, 0)]))).expect("apply");
    view.commit([(Bytes::from(table::live_key(1)), None)].into());
    assert!(matches!(QueueMachine::new().restore(&view), Err(EngineError::Corrupt(_))));
}
