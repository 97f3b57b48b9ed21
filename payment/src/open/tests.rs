//! What users of the opener rely on.

mod allowances;

use kvsvr::testing::{Fault, Injector, LocalKv};
use queue::api::Enqueued;
use ticket::control::EventState;
use ticket::id::BuildId;
use ticket::keys::KeyList;

use ticket::user_limits::{LimitKind, ReachedLimit, UserLimits};

use super::*;
use crate::row::{Reason, RowState};
use crate::testing::TestQueue;
use crate::testing::build::{KEY_COUNT, NOW, TestBuild};

const LEASE: Duration = Duration::from_secs(1);

struct Setting {
    test: TestBuild,
    kv: LocalKv,
    queue: TestQueue,
    keys: watch::Sender<Arc<OpenKeyring>>,
    event: watch::Sender<Option<Arc<EventView>>>,
    opener: PacketOpener,
}

/// Date and uptime of a process that has run since 1970.
fn at(now: UnixMs) -> (UnixMs, Duration) {
    (now, now.since(UnixMs(0)))
}

impl Setting {
    fn new() -> Setting {
        let test = TestBuild::new();
        let kv = LocalKv::new(3);
        let queue = TestQueue::default();
        let (keys, keys_seen) = watch::channel(test.all_keys());
        let (event, event_seen) = watch::channel(None);
        let watches = EventWatches { event: event_seen, keys: keys_seen };
        let behind = Arc::new(queue.clone());
        let books = Arc::new(kv.clone());
        let opener = PacketOpener::new(behind, books, test.unsealer(), watches);
        let setting = Setting { test, kv, queue, keys, event, opener };
        setting.see(setting.view(EventState::Open));
        setting
    }

    fn view(&self, state: EventState) -> EventView {
        let limits = Arc::new(Limits::of(&self.test.manifest));
        EventView {
            event: self.test.event(state),
            limits,
            confirmed: at(NOW).1,
            awaits_deposits: false,
            awaits_catch_up: false,
        }
    }

    fn see(&self, view: EventView) {
        self.event.send_replace(Some(Arc::new(view)));
    }

    /// Returns the refusal of a packet for a limit of so many packets.
    fn reached(&self, kind: LimitKind, packets: u32, packet: usize) -> Code {
        Code::LimitReached(ReachedLimit { kind, packets, slot: self.test.packets[packet].slot })
    }

    async fn check(&self, user: u64, ticket: &[u8], now: UnixMs, expect: Result<bool, Code>) {
        let outcome = self.opener.open(UserId(user), ticket, at(now)).await;
        assert_eq!(outcome.map(|opened| opened.again), expect);
    }
}

#[tokio::test]
async fn an_open_tells_packet_and_amount_and_is_enqueued_once() {
    let setting = Setting::new();
    let ticket = setting.test.ticket(1, 5);
    let opened = setting.opener.open(UserId(1), &ticket, at(NOW)).await.expect("opened");
    let planned = setting.test.packets[5];
    assert_eq!(opened, Opened { packet: planned.packet, amount: planned.amount, again: false });
    // Later, but the same answer; the first opening stands.
    setting.check(1, &ticket, UnixMs(NOW.0 + 9), Ok(true)).await;
    let deliveries = setting.queue.lease(9, LEASE, Duration::ZERO).await.expect("leased");
    assert_eq!(deliveries.len(), 1);
    assert_eq!(Opening::decode(&deliveries[0].body), Ok(setting.test.opening(1, 5)));
}

#[tokio::test]
async fn a_ticket_is_worth_nothing_to_another_user_or_altered() {
    let setting = Setting::new();
    let ticket = setting.test.ticket(1, 5);
    setting.check(2, &ticket, NOW, Err(Code::BadTicket)).await;
    for place in 0..ticket.len() {
        let mut altered = ticket.clone();
        altered[place] ^= 1;
        setting.check(1, &altered, NOW, Err(Code::BadTicket)).await;
    }
    setting.check(1, &ticket[1..], NOW, Err(Code::BadTicket)).await;
    setting.check(1, b"", NOW, Err(Code::BadTicket)).await;
    assert!(setting.queue.drained());
}

#[tokio::test]
async fn a_ticket_expires_after_its_slot_and_grace() {
    let setting = Setting::new();
    // Slot 0 ends at 2000 ms, the grace is 500 ms.
    setting.check(1, &setting.test.ticket(1, 0), UnixMs(2_500), Ok(false)).await;
    setting.check(1, &setting.test.ticket(1, 1), UnixMs(2_501), Err(Code::Expired)).await;
    // Slot 1 starts at 2000 ms; a clock that lags opens it nevertheless.
    setting.check(1, &setting.test.ticket(1, 20), UnixMs(1_990), Ok(false)).await;
}

#[tokio::test]
async fn revoked_and_unlisted_keys_are_refused_as_soon_as_the_list_changes() {
    let setting = Setting::new();
    let key = setting.test.packets[0].key;
    let mut revoked = KeyList::all(KEY_COUNT);
    let mut unlisted = KeyList::all(KEY_COUNT);
    revoked.blacklist.insert(key);
    unlisted.whitelist.remove(&key);
    let ticket = setting.test.ticket(1, 0);
    let locked = OpenKeyring::locked(setting.test.build, KEY_COUNT, KeyList::all(KEY_COUNT));
    setting.keys.send_replace(Arc::new(locked));
    setting.check(1, &ticket, NOW, Err(Code::Unavailable)).await;
    for (list, expected) in [
        (revoked, Err(Code::KeyRevoked)),
        (unlisted, Err(Code::KeyUnlisted)),
        (KeyList::none(), Err(Code::KeyUnlisted)),
        (KeyList::all(KEY_COUNT), Ok(false)),
    ] {
        setting.keys.send_replace(setting.test.keyring(list));
        setting.check(1, &ticket, NOW, expected).await;
    }
}

#[tokio::test]
async fn an_opener_without_the_data_key_takes_the_amount_from_a_settler() {
    let setting = Setting::new();
    let (late, mut asked) = mpsc::channel(1);
    let locked = OpenKeyring::locked(setting.test.build, KEY_COUNT, KeyList::all(KEY_COUNT));
    setting.keys.send_replace(Arc::new(locked));
    let setting = Setting { opener: setting.opener.asking(Some(late)), ..setting };
    let ticket = setting.test.ticket(1, 5);
    let opening = setting.test.opening(1, 5);
    for (told, expected) in [
        (None, Err(Code::Unavailable)),
        (Some(TrueAmount::Forged), Err(Code::BadTicket)),
        (Some(TrueAmount::Genuine(Fen::ZERO)), Err(Code::Unavailable)),
        (Some(TrueAmount::Genuine(Fen::new(AMOUNT_FEN_MAX + 1))), Err(Code::Unavailable)),
        (Some(TrueAmount::Genuine(opening.amount)), Ok(false)),
    ] {
        let settler = async {
            let open: LateOpen = asked.recv().await.expect("it asks");
            told.map(|amount| open.amount.send(amount))
        };
        tokio::join!(setting.check(1, &ticket, NOW, expected), settler);
    }
    let deliveries = setting.queue.lease(9, LEASE, Duration::ZERO).await.expect("leased");
    assert_eq!(deliveries.iter().map(|one| Opening::decode(&one.body)).collect::<Vec<_>>(), [Ok(opening)]);
}

#[tokio::test]
async fn a_closed_unknown_stale_or_other_event_opens_nothing() {
    let setting = Setting::new();
    let ticket = setting.test.ticket(1, 0);
    let closed = setting.view(EventState::Closed);
    let no_longer = EventRecord { opens_until_ms: Some(NOW), ..closed.event.clone() };
    let other = EventRecord { build: BuildId([1; 16]), ..setting.view(EventState::Open).event };
    let now = at(NOW);
    let later = at(UnixMs(NOW.0 + 1));
    let late = at(UnixMs(NOW.0 + STALE_MS_MAX + 1));
    for (view, time, code) in [
        (closed.clone(), now, Code::Closed),
        (EventView { event: no_longer, ..closed }, later, Code::Closed),
        (setting.view(EventState::Ended), now, Code::Closed),
        (setting.view(EventState::Open), late, Code::Unavailable),
        // A date that fell back does not make the view younger.
        (setting.view(EventState::Open), (NOW, late.1), Code::Unavailable),
        (EventView { event: other, ..setting.view(EventState::Open) }, now, Code::Unavailable),
        (EventView { awaits_catch_up: true, ..setting.view(EventState::Paused) }, now, Code::Unavailable),
    ] {
        setting.see(view);
        assert_eq!(setting.opener.open(UserId(1), &ticket, time).await, Err(code));
    }
    setting.event.send_replace(None);
    setting.check(1, &ticket, NOW, Err(Code::Unavailable)).await;
    assert!(setting.queue.drained());
}

#[tokio::test]
async fn beyond_a_limit_nothing_is_acknowledged_and_what_was_stays_so() {
    let setting = Setting::new();
    let ticket = |packet| setting.test.ticket(1, packet);
    for packet in [1, 2] {
        setting.check(1, &ticket(packet), NOW, Ok(false)).await;
    }
    setting.check(1, &ticket(3), NOW, Err(setting.reached(LimitKind::Event, 2, 3))).await;
    assert!(!setting.reached(LimitKind::Event, 2, 3).retryable());
    setting.check(1, &ticket(1), NOW, Ok(true)).await;
    setting.check(2, &setting.test.ticket(2, 3), NOW, Ok(false)).await;
    // Packets 5 and 7 are of one batch, which is its own sponsor here; packet 8 is of the other.
    let one_each =
        Limits { packets: UserLimits { sponsor: Some(1), ..UserLimits::default() }, ..Limits::default() };
    setting.see(EventView { limits: Arc::new(one_each), ..setting.view(EventState::Open) });
    setting.check(3, &setting.test.ticket(3, 5), NOW, Ok(false)).await;
    setting.check(3, &setting.test.ticket(3, 7), NOW, Err(setting.reached(LimitKind::Sponsor, 1, 7))).await;
    setting.check(3, &setting.test.ticket(3, 8), NOW, Ok(false)).await;
    assert_eq!(setting.queue.stats().await.expect("stats").accepted, 5);
}

#[tokio::test]
async fn a_limit_that_a_rule_lowers_counts_what_was_opened_before() {
    let planned = UserLimits { event: Some(9), sponsor: Some(9), slot: Some(9), day: Some(9) };
    for kind in LimitKind::ALL {
        let setting = Setting::new();
        let limits = Arc::new(Limits { packets: planned, ..Limits::default() });
        let view = EventView { limits, ..setting.view(EventState::Open) };
        // Packets 5 and 7 are of one batch and one slot.
        let first = setting.test.ticket(1, 5);
        let second = setting.test.ticket(1, 7);
        setting.see(view.clone());
        setting.check(1, &first, NOW, Ok(false)).await;

        let mut lowered = view.clone();
        lowered.event.steering.rules.first.set(kind.rule_key(), "1").unwrap();
        setting.see(lowered);
        setting.check(1, &second, NOW, Err(setting.reached(kind, 1, 7))).await;
        setting.check(1, &first, NOW, Ok(true)).await;

        setting.see(view);
        setting.check(1, &second, NOW, Ok(false)).await;
    }
}

#[tokio::test]
async fn two_names_with_one_number_do_not_share_a_packet() {
    let setting = Setting::new();
    let ticket = setting.test.ticket(1, 5);
    let named =
        |name: &str| User { id: UserId(1), name: ticket::user::UserName::from_bytes(name.as_bytes()) };
    let open =
        async |user: User| setting.opener.open(user, &ticket, at(NOW)).await.map(|opened| opened.again);
    assert_eq!(open(named("ada")).await, Ok(false));
    assert_eq!(open(named("bob")).await, Err(Code::AlreadyOpened));
    assert_eq!(open(UserId(1).into()).await, Err(Code::AlreadyOpened));
    assert_eq!(open(named("ada")).await, Ok(true));
}

#[test]
fn the_names_of_an_opening_in_the_queue_are_frozen() {
    let packet = PacketId { build_tag: [1, 2, 3, 4], batch: ticket::id::BatchId(5), serial: 6 };
    let NewMessage { route, key, dedup_id, .. } = envelope(UserId(7), packet, &[9; PROOF_LEN]);
    assert_eq!(&route[..], b"\x01\x02\x03\x04\x00\x00\x00\x00\x00\x00\x00\x07");
    assert_eq!(&key[..12], b"\x01\x02\x03\x04\x00\x05\x00\x00\x00\x00\x00\x06");
    assert_eq!((&key[12..], &key), (&[9; PROOF_LEN][..], &dedup_id));
    assert_eq!(named(&dedup_id), Some((packet, [9; PROOF_LEN])));
}

/// A stranger can enqueue, and knows who won what: all but the tickets.
#[tokio::test]
async fn junk_under_the_packets_of_winners_takes_nothing_from_them() {
    let setting = Setting::new();
    let junk = |packet: usize, forged: Opening, delay_ms: u64| {
        let winner = UserId(packet as u64);
        let packet = setting.test.packets[packet].packet;
        let body = Bytes::copy_from_slice(&forged.encode());
        NewMessage { body, delay_ms, ..envelope(winner, packet, &forged.proof) }
    };
    for packet in 1..8 {
        let forged = [setting.test.stolen(packet as u64, packet), setting.test.packets[packet]];
        let messages = forged.map(|forged| junk(packet, forged, 900_000));
        assert_eq!(setting.queue.enqueue(messages.into()).await, [Ok(Enqueued::New), Ok(Enqueued::New)]);
        setting.check(packet as u64, &setting.test.ticket(packet as u64, packet), NOW, Ok(false)).await;
    }
    let delivered = setting.queue.lease(99, LEASE, Duration::ZERO).await.expect("leased");
    assert_eq!(delivered.len(), 7, "junk that waits holds up what came after it");
}

#[tokio::test]
async fn an_open_that_waits_for_settlement_is_told_so_when_the_time_is_over() {
    let setting = Setting::new();
    let own = setting.test.ticket(1, 3);
    let unopened = setting.test.ticket(1, 4);
    setting.check(1, &own, NOW, Ok(false)).await;
    let late = UnixMs(2_501);
    setting.check(1, &own, late, Ok(true)).await;
    setting.check(1, &unopened, late, Err(Code::Expired)).await;
    setting.see(setting.view(EventState::Closed));
    setting.check(1, &own, NOW, Ok(true)).await;
    setting.check(1, &unopened, NOW, Err(Code::Closed)).await;
    let stats = setting.queue.stats().await.expect("it is there");
    assert_eq!(stats.accepted, 1, "a question was taken for an opening");
}

#[tokio::test]
async fn an_ended_event_promises_nothing_for_an_opening_that_may_have_missed_the_refund() {
    let setting = Setting::new();
    setting.see(setting.view(EventState::Ended));
    let ticket = setting.test.ticket(1, 3);
    setting.check(1, &ticket, NOW, Err(Code::Closed)).await;
    let delayed = message(&setting.test.opening(1, 3), &Limits::of(&setting.test.manifest));
    setting.queue.enqueue(vec![delayed]).await.remove(0).expect("accepted");
    setting.check(1, &ticket, NOW, Err(Code::Unknown)).await;
}

#[tokio::test]
async fn once_settled_the_books_answer_also_when_the_time_is_over() {
    let setting = Setting::new();
    let own = setting.test.ticket(1, 3);
    let other = setting.test.ticket(2, 3);
    setting.check(1, &own, NOW, Ok(false)).await;
    let delivery = setting.queue.lease(1, LEASE, Duration::ZERO).await.expect("leased").remove(0);
    assert!(setting.queue.ack(vec![delivery.receipt]).await[0].is_ok());
    // Acked without a row: nobody is told that it is theirs.
    setting.check(1, &own, NOW, Err(Code::AlreadyOpened)).await;
    let late = UnixMs(2_501);
    setting.check(1, &own, late, Err(Code::Expired)).await;
    for (state, answer) in [
        (RowState::Pending, Ok(true)),
        (RowState::Credited, Ok(true)),
        (RowState::Rejected(Reason::KeyRevoked), Err(Code::KeyRevoked)),
        (RowState::Rejected(Reason::NotInPlan), Err(Code::BadTicket)),
    ] {
        let row = Row::of(&setting.test.opening(1, 3), state);
        setting.kv.overwrite(keyspace::row(row.packet), row.encode());
        for event in [EventState::Open, EventState::Closed] {
            setting.see(setting.view(event));
            setting.check(1, &own, NOW, answer).await;
            setting.check(1, &own, late, answer).await;
        }
        setting.check(2, &other, late, Err(Code::AlreadyOpened)).await;
    }
}

#[tokio::test]
async fn an_answer_that_did_not_come_is_never_a_yes_or_a_no() {
    let mut setting = Setting::new();
    let ticket = setting.test.ticket(1, 3);
    for (fault, code) in [
        (Fault::Unavailable, Code::Unavailable),
        (Fault::UnknownLost, Code::Unknown),
        (Fault::UnknownDone, Code::Unknown),
    ] {
        setting.opener.queue = Arc::new(setting.queue.through(Injector::with([(0, fault)])));
        setting.check(1, &ticket, NOW, Err(code)).await;
        assert!(code.retryable());
    }
    // The third one did happen, and the user gets the same packet.
    setting.check(1, &ticket, NOW, Ok(true)).await;
}

#[tokio::test]
async fn an_opener_that_has_not_heard_of_an_amendment_asks_for_a_retry() {
    let setting = Setting::new();
    let ticket = setting.test.ticket(1, 0);
    setting.keys.send_replace(Arc::new(OpenKeyring::locked(setting.test.build, 0, KeyList::all(KEY_COUNT))));
    setting.check(1, &ticket, NOW, Err(Code::BadTicket)).await;
    let amended = ticket::control::encode(&setting.test.amended_event());
    setting.kv.put(ticket::control::EVENT_KEY.as_bytes(), &amended).await.expect("written");
    setting.check(1, &ticket, NOW, Err(Code::Unavailable)).await;
}
