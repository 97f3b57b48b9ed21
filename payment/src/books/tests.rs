//! A client that is wrong or hostile, with every right to call the KV: it cannot make the books wrong.

use std::cell::RefCell;
use std::collections::BTreeMap;

use kvsvr::api::{DataOp, Kv, KvError, Unit};
use kvsvr::procedure::Balance;
use kvsvr::testing::LocalKv;
use proptest::prelude::*;
use proptest::sample::Index;

use super::*;
use crate::bulk;
use crate::ledger::LedgerError;
use crate::testing::build::TestBuild;
use crate::testing::{Scene, block_on, check_ledger, refused_as};

#[tokio::test(start_paused = true)]
async fn without_a_command_nothing_writes_a_table_of_the_books() {
    let (scene, _) = Scene::settled(&[(1, 0), (1, 1)]).await;
    let before = scene.kv.all(b"");
    let mut written: Vec<Bytes> = before.iter().map(|(key, _)| key.clone()).collect();
    written.extend(BOOKS.tables.iter().map(|table| Bytes::from([*table, b"new"].concat())));
    for key in written {
        let value = keyspace::fen_value(1);
        let insert = DataOp::InsertIfAbsent { key: key.clone(), value: value.clone() };
        for op in [insert, DataOp::Put { key: key.clone(), value }] {
            let unit = Unit { partition: "p".into(), ops: vec![op] };
            let outcome = scene.kv.write(vec![unit]).await.remove(0);
            assert!(matches!(outcome, Err(KvError::Refused(_))), "{key:?}: {outcome:?}");
        }
    }
    assert_eq!(scene.kv.all(b""), before);
}

#[tokio::test(start_paused = true)]
async fn commands_that_break_a_rule_are_refused_and_change_nothing() {
    let (scene, openings) = Scene::settled(&[(1, 0), (1, 1)]).await;
    let credited = openings[0].packet;
    let pending = openings[1].packet;
    let before = scene.kv.all(b"");
    let check = async |command: Command, refusal: Refusal| {
        let outcome = bulk::execute(&scene.kv, &[command], Some(EVENT_KEY)).await;
        assert_eq!(outcome, Err(refused_as(&refusal)));
        assert_eq!(scene.kv.all(b""), before, "{refusal}");
    };
    let tag = credited.build_tag;
    let more = Fen::new(7);
    check(
        Command::Finish(Row::of(&openings[0], RowState::Pending), Some(Reason::Refused)),
        Refusal::RowFinished {
            packet: credited,
            state: RowState::Credited,
            asked: RowState::Rejected(Reason::Refused),
        },
    )
    .await;
    let unopened = Row::of(&scene.test.packets[9], RowState::Pending);
    let packet = unopened.packet;
    check(Command::Finish(unopened, None), Refusal::NoRow { packet }).await;
    check(Command::Preload(credited, more), Refusal::PreloadDiffers { packet: credited, amount: more }).await;
    let batch = pending.batch;
    check(Command::Fund(tag, batch, more), Refusal::DepositDiffers { batch, amount: more }).await;
    check(Command::Fund(tag, BatchId(9), Fen::ZERO), LedgerError::Zero(BatchId(9)).into()).await;
    check(Command::Refund(tag, batch), Refusal::NoEvent).await;

    let misled = |command: Command| command.calls(3).next().map(|(home, bytes)| ((home + 1) % 3, bytes));
    let mut calls: Vec<(u32, Bytes)> =
        [Command::Settle(scene.test.opening(2, 2), None), Command::Fund(tag, BatchId(9), more)]
            .into_iter()
            .filter_map(misled)
            .collect();
    calls.extend([b"".as_slice(), b"\x00", b"\x01\x00"].map(|bytes| (0, Bytes::from_static(bytes))));
    let answers = scene.kv.execute(calls, None).await;
    assert!(answers.iter().all(|answer| matches!(answer, Err(KvError::Refused(_)))), "{answers:?}");
    assert_eq!(scene.kv.all(b""), before);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_refunded_before_the_event_has_ended_nor_while_a_packet_is_pending() {
    let (scene, openings) = Scene::settled(&[(1, 1)]).await;
    let packet = openings[0].packet;
    let refund = [Command::Refund(packet.build_tag, packet.batch)];
    let fen = i64::try_from(openings[0].amount.get()).expect("a packet's amount");
    for (state, refusal) in [
        (EventState::Closed, Refusal::EventNotEnded { state: EventState::Closed }),
        (EventState::Ended, Refusal::MoneyPending { batch: packet.batch, fen }),
    ] {
        scene.set_event(&scene.test.event(state)).await;
        assert_eq!(bulk::execute(&scene.kv, &refund, Some(EVENT_KEY)).await, Err(refused_as(&refusal)));
    }
    // A caller who does not name the record does not get round it.
    assert_eq!(bulk::execute(&scene.kv, &refund, None).await, Err(refused_as(&Refusal::NoEvent)));
    scene.credit_all().await;
    for _ in 0..2 {
        bulk::execute(&scene.kv, &refund, Some(EVENT_KEY)).await.expect("it is over");
        check_ledger(&scene.kv, &rows(&scene.kv));
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_key_pays_nothing_whatever_list_a_settler_knows_or_names() {
    let scene = Scene::new().await;
    let opening = scene.test.opening(1, 0);
    let mut keys = scene.keys();
    let of_another = ticket::control::key_list_key(BuildId([0xee; 16]));
    scene.kv.put(of_another.as_bytes(), &ticket::control::encode(&keys)).await.expect("written");
    keys.blacklist.insert(opening.key);
    scene.set_keys(&keys).await;
    for witness in [None, Some(of_another.as_str())] {
        let error = bulk::execute(&scene.kv, &[Command::Settle(opening, None)], witness).await;
        assert_eq!(error, Err(refused_as(&Refusal::NoKeyList)));
    }
    // Settlers of the scene believe that all keys may be used.
    scene.enqueue(&[opening]).await;
    scene.drain().await;
    assert_eq!(rows(&scene.kv)[&opening.packet].state, RowState::Rejected(Reason::KeyRevoked));
}

#[tokio::test(start_paused = true)]
async fn a_settler_turns_nobody_down_for_a_reason_that_reconcile_takes_for_harmless() {
    let scene = Scene::new().await;
    for (reason, _) in Reason::NAMES.into_iter().filter(|(reason, _)| !reason.is_suspicious()) {
        scene
            .settle(&[Command::Settle(scene.test.opening(1, 1), Some(reason))])
            .await
            .expect_err(reason.code());
    }
    assert_eq!(rows(&scene.kv).len(), 0);
}

fn rows(kv: &LocalKv) -> BTreeMap<PacketId, Row> {
    let row = |(key, value): (Bytes, Bytes)| {
        let packet = keyspace::parse_packet(keyspace::ROW, &key).expect("a row's key");
        (packet, Row::decode(packet, &value).expect("a row"))
    };
    kv.all(keyspace::ROW).into_iter().map(row).collect()
}

fn command(test: &TestBuild, (kind, packet, number): (u8, usize, u64)) -> Command {
    let PacketId { build_tag, batch, .. } = test.packets[packet].packet;
    let amount = Fen::new(100 + number);
    let reason = [None, Some(Reason::KeyRevoked), Some(Reason::Forged)][number as usize];
    match kind {
        0..=3 => Command::Settle(test.opening(number, packet), reason),
        4 | 5 => Command::Finish(Row::of(&test.opening(number % 2, packet), RowState::Pending), reason),
        6 => Command::Preload(test.packets[packet].packet, test.packets[packet].amount),
        7 => Command::Fund(build_tag, batch, amount),
        8 => Command::Keep(Bytes::copy_from_slice(&number.to_be_bytes())),
        9 | 10 => Command::Reinstate(test.opening(number, packet)),
        _ => Command::Refund(build_tag, batch),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn whatever_commands_arrive_once_or_twice_the_accounts_are_what_the_rows_say(
        sent in prop::collection::vec(
            ((0u8..12, 0usize..12, 0u64..3), prop::option::weighted(0.2, (any::<Index>(), any::<u8>()))), 0..80,
        )
    ) {
        block_on(async {
            let test = TestBuild::new();
            let kv = LocalKv::with(BOOKS, 3);
            let ended = ticket::control::encode(&test.event(EventState::Ended));
            kv.put(EVENT_KEY.as_bytes(), &ended).await.expect("written");
            let keys = ticket::control::key_list_key(test.build);
            kv.put(keys.as_bytes(), &ticket::control::encode(&KeyList::all(2))).await.expect("written");
            for (drawn, change) in sent {
                let witness = Some(if drawn.0 <= 3 { keys.as_str() } else { EVENT_KEY });
                let calls = command(&test, drawn).calls(3).map(|(group, bytes)| {
                    let mut bytes = bytes.to_vec();
                    if let Some((place, byte)) = &change {
                        let place = place.index(bytes.len());
                        bytes[place] = *byte;
                    }
                    (group, Bytes::from(bytes))
                });
                let calls: Vec<_> = calls.collect();
                kv.execute(calls.clone(), witness).await;
                check_ledger(&kv, &rows(&kv));
                let once = kv.all(b"");
                kv.execute(calls, witness).await;
                assert_eq!(kv.all(b""), once, "{drawn:?} does more when it arrives again");
            }
        });
    }

    #[test]
    fn commands_that_share_an_entry_are_answered_and_stored_as_if_each_came_alone(
        sent in prop::collection::vec((0u8..12, 0usize..12, 0u64..3), 0..60)
    ) {
        block_on(check_shared_entries(&sent));
    }
}

async fn check_shared_entries(sent: &[(u8, usize, u64)]) {
    let test = TestBuild::new();
    let together = LocalKv::with(BOOKS, 1);
    let alone = LocalKv::with(BOOKS, 1);
    let keys = ticket::control::key_list_key(test.build);
    for kv in [&together, &alone] {
        kv.put(EVENT_KEY.as_bytes(), &ticket::control::encode(&test.event(EventState::Ended))).await.unwrap();
        kv.put(keys.as_bytes(), &ticket::control::encode(&KeyList::all(2))).await.unwrap();
    }
    let commands: Vec<Command> = sent.iter().map(|drawn| command(&test, *drawn)).collect();
    let is_refund = |command: &Command| matches!(command, Command::Refund(..));
    for entry in commands.chunk_by(|one, next| is_refund(one) == is_refund(next)) {
        let witness = Some(if is_refund(&entry[0]) { EVENT_KEY } else { keys.as_str() });
        let calls: Vec<_> = entry.iter().flat_map(|command| command.calls(1)).collect();
        let mut answers = Vec::new();
        for call in &calls {
            answers.extend(alone.execute(vec![call.clone()], witness).await);
        }
        assert_eq!(together.execute(calls, witness).await, answers);
        assert_eq!(together.all(b""), alone.all(b""));
    }
}

/// Empty books that note the keys which a command reads for itself alone.
struct NotedReads {
    witness: Witness,
    uncached: RefCell<Vec<Bytes>>,
}

impl State for NotedReads {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        panic!("{} would be cached", key.escape_ascii())
    }

    fn get_uncached(&self, key: &[u8]) -> Option<Bytes> {
        self.uncached.borrow_mut().push(Bytes::copy_from_slice(key));
        None
    }

    fn balance(&self, _key: &[u8]) -> Balance {
        Ok(None)
    }

    fn holds(&self, _partition: &[u8]) -> bool {
        true
    }

    fn witness(&self) -> Option<&Witness> {
        Some(&self.witness)
    }
}

#[test]
fn beside_its_entrys_accounts_a_packet_costs_two_uncached_reads_and_one_write() {
    let test = TestBuild::new();
    let opening = test.opening(1, 1);
    let keys = ticket::control::encode(&KeyList::all(test.manifest.key_count));
    let witness = Witness::new(ticket::control::key_list_key(test.build).into(), keys.into());
    let state = NotedReads { witness, uncached: RefCell::default() };
    let decision = decide(&state, &Command::Settle(opening, None).encode()).unwrap();
    let row = keyspace::row(opening.packet).key;
    assert_eq!(state.uncached.take(), [row.clone(), keyspace::instant(opening.packet).key]);
    assert_eq!(decision.writes, [(row, Row::of(&opening, RowState::Pending).encode())]);
}

#[tokio::test(start_paused = true)]
async fn a_deposit_follows_the_newest_switch_in_whatever_order_the_commands_arrive() {
    let scene = Scene::new().await;
    let tag = scene.test.build.tag();
    let batch = BatchId(9);
    for (switch, fen, expected) in [(1, 500, 500), (1, 500, 500), (3, 800, 800), (2, 0, 800), (4, 0, 0)] {
        scene.settle(&[Command::Adjust(tag, batch, Deposit { fen, switch })]).await.expect("adjusted");
        let (accounts, _) = crate::refund::accounts(&scene.kv, tag).await.expect("read");
        let balance = |kind| accounts.balance(Account { tag, batch, kind });
        assert_eq!([balance(AccountKind::Escrow), balance(AccountKind::Sponsor)], [expected, -expected]);
    }
    scene.clean_report("after a deposit was taken back").await;
}
