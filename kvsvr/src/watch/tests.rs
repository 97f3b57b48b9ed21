//! Tests a stream's session against a plain list of events. Each watch must receive exactly the events that
//! it asked for, once and in order, whichever pages arrive and whichever watch falls behind.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use replica::engine::EngineError;

use super::*;
use crate::wire::etcdserverpb::{WatchCreateRequest, WatchResponse};

#[derive(Clone, Debug)]
enum Step {
    /// One revision that writes or deletes these keys.
    Write(Vec<(u8, bool)>),
    Create(WatchCreateRequest),
    Cancel(usize),
    /// The live watches get pages up to now, each of this many revisions.
    Live(i64),
    /// What the live watches have not seen is lost to them.
    Lose,
    /// Those behind get a page of this many revisions.
    Behind(i64),
    AskProgress,
    Tick,
}

fn step() -> impl Strategy<Value = Step> {
    let ends = prop_oneof![Just(Bytes::new()), Just(Bytes::from_static(b"\0")), (0u8..5).prop_map(key)];
    let create =
        ((0u8..5).prop_map(key), ends, 0i64..12, prop::collection::vec(0i32..2, 0..2), any::<bool>());
    let create = create.prop_map(|(key, range_end, start_revision, filters, progress_notify)| {
        let rest = WatchCreateRequest::default();
        WatchCreateRequest { key, range_end, start_revision, filters, progress_notify, ..rest }
    });
    prop_oneof![
        6 => prop::collection::vec((0u8..5, any::<bool>()), 1..4).prop_map(Step::Write),
        3 => create.prop_map(Step::Create),
        1 => (0usize..6).prop_map(Step::Cancel),
        4 => (1i64..4).prop_map(Step::Live),
        1 => Just(Step::Lose),
        4 => (1i64..4).prop_map(Step::Behind),
        1 => Just(Step::AskProgress),
        1 => Just(Step::Tick),
    ]
}

fn key(number: u8) -> Bytes {
    Bytes::copy_from_slice(&[b'a' + number])
}

/// What a watch asked for, and what it was told.
struct Wanted {
    span: Span,
    start: i64,
    /// The least revision of which progress may tell.
    begins: i64,
    filters: Vec<i32>,
    told: Vec<(i64, Bytes, bool)>,
    /// It was told that it had everything through here.
    progress: i64,
    cancelled_at: Option<i64>,
}

struct World {
    session: Session,
    history: Vec<Arc<Change>>,
    newest: i64,
    watches: BTreeMap<i64, Wanted>,
    /// The newest revisions when progress was first and last asked for without an answer.
    asked: Option<(i64, i64)>,
}

impl World {
    fn page(&self, from: i64, revisions: i64) -> Page {
        let through = (from + revisions - 1).min(self.newest);
        let within = |change: &&Arc<Change>| (from..=through).contains(&change.revision());
        Page { changes: self.history.iter().filter(within).cloned().collect(), through }
    }

    fn hear(&mut self, responses: Vec<WatchResponse>) {
        for response in responses {
            let through = response.header.expect("a header").revision;
            if response.events.is_empty() {
                self.hear_progress(response.watch_id, through);
                continue;
            }
            let watch = self.watches.get_mut(&response.watch_id).expect("a watch that was created");
            assert!(watch.cancelled_at.is_none(), "told after its end");
            for event in response.events {
                let pair = event.kv.expect("a pair");
                assert!(pair.mod_revision > watch.progress, "progress overtook an event");
                assert!(pair.mod_revision <= through, "the header is behind the events");
                watch.told.push((pair.mod_revision, pair.key, event.r#type == 1));
            }
        }
    }

    fn hear_progress(&mut self, id: i64, revision: i64) {
        let everybody = id == -1;
        if everybody {
            let (first, last) = self.asked.expect("told without being asked");
            assert!(first <= revision, "{revision} is no answer at {first}");
            self.asked = (revision < last).then_some((last, last));
        }
        for (other, watch) in &mut self.watches {
            if watch.cancelled_at.is_none() && (everybody || *other == id) {
                assert!(revision >= watch.begins, "told of a time before its beginning");
                watch.progress = watch.progress.max(revision);
                let expected = expected(&self.history, watch, revision);
                assert_eq!(watch.told, expected, "progress at {revision} overtook an event");
            }
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Write(keys) => {
                self.newest += 1;
                let keys: BTreeMap<u8, bool> = keys.into_iter().collect();
                for (number, tombstone) in keys {
                    let pair =
                        KeyValue { key: key(number), mod_revision: self.newest, ..KeyValue::default() };
                    self.history.push(Change::new(Event { pair, tombstone }));
                }
            }
            Step::Create(request) => self.create(request),
            Step::Cancel(place) => {
                if let Some(id) = self.watches.keys().nth(place).copied() {
                    let ended = self.session.cancel(id, self.newest).is_some();
                    let watch = self.watches.get_mut(&id).expect("just named");
                    assert_eq!(ended, watch.cancelled_at.is_none(), "a watch ends once");
                    watch.cancelled_at.get_or_insert(self.newest);
                }
            }
            Step::Live(revisions) => {
                while self.session.seen < self.newest {
                    let page = self.page(self.session.seen + 1, revisions);
                    let told = self.session.deliver(&page, &mut |_| Ok(None)).expect("told");
                    self.hear(told);
                }
            }
            Step::Lose => self.session.fall_behind(self.session.seen + 1, self.newest),
            Step::Behind(revisions) => {
                if let Some(from) = self.session.behind_from() {
                    let page = self.page(from, revisions);
                    let told = self.session.deliver_behind(&page, &mut |_| Ok(None)).expect("told");
                    self.hear(told);
                }
            }
            Step::AskProgress => {
                self.session.ask_progress(self.newest);
                self.asked = Some((self.asked.map_or(self.newest, |(first, _)| first), self.newest));
            }
            Step::Tick => {
                let told = self.session.tick();
                self.hear(told);
            }
        }
        while let Some(told) = self.session.progress() {
            self.hear(vec![told]);
        }
    }

    fn create(&mut self, request: WatchCreateRequest) {
        let created = create(&mut self.session, &request, self.newest);
        let span = Span::of_watch(&request.key, &request.range_end);
        assert_eq!(created.is_ok(), span.is_some());
        let (Some(span), Ok(response)) = (span, created) else { return };
        let start = if request.start_revision == 0 { self.newest + 1 } else { request.start_revision };
        let begins = if start > self.newest + 1 { start } else { start - 1 };
        let filters = request.filters;
        let told = Vec::new();
        let wanted = Wanted { span, start, begins, filters, told, progress: 0, cancelled_at: None };
        let replaced = self.watches.insert(response.watch_id, wanted);
        assert!(replaced.is_none(), "an id was given twice");
    }
}

fn expected(history: &[Arc<Change>], watch: &Wanted, through: i64) -> Vec<(i64, Bytes, bool)> {
    let wanted = |change: &&Arc<Change>| {
        let deleted = change.event.tombstone;
        (watch.start..=through).contains(&change.revision())
            && watch.span.contains(&change.event.pair.key)
            && !watch.filters.contains(&i32::from(deleted))
    };
    let told =
        |change: &Arc<Change>| (change.revision(), change.event.pair.key.clone(), change.event.tombstone);
    history.iter().filter(wanted).map(told).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn every_watch_is_told_what_it_asked_for_once_and_in_order(steps in prop::collection::vec(step(), 1..60)) {
        let mut world = World {
            session: Session::new(1, usize::MAX),
            history: Vec::new(),
            newest: 1,
            watches: BTreeMap::new(),
            asked: None,
        };
        for step in steps {
            world.take(step);
        }
        world.take(Step::Live(2));
        for _ in 0..1_000 {
            world.take(Step::Behind(2));
        }
        prop_assert!(world.session.behind_from().is_none(), "somebody never catches up");
        let begun = world.watches.values().all(|watch| watch.cancelled_at.is_some() || watch.begins <= world.newest);
        prop_assert!(world.asked.is_none() || !begun, "not answered: {:?}", world.asked);
        // The task of a stream waits for exactly that.
        let due = world.session.progress_due();
        prop_assert_eq!(due.is_some(), world.asked.is_some());
        prop_assert!(due.is_none_or(|due| due > world.session.seen), "it would never wait");
        for watch in world.watches.values() {
            let all = expected(&world.history, watch, world.newest);
            match watch.cancelled_at {
                None => prop_assert_eq!(&watch.told, &all),
                Some(_) => prop_assert!(all.starts_with(&watch.told), "{:?} of {:?}", watch.told, all),
            }
        }
    }
}

fn create(
    session: &mut Session,
    request: &WatchCreateRequest,
    newest: i64,
) -> Result<WatchResponse, WatchResponse> {
    session.create(request, Span::of_watch(&request.key, &request.range_end), newest)
}

fn everything() -> WatchCreateRequest {
    WatchCreateRequest { range_end: Bytes::from_static(b"\0"), ..WatchCreateRequest::default() }
}

#[test]
fn progress_is_told_however_often_it_is_asked_for_while_others_write() {
    let mut session = Session::new(1, 1 << 20);
    assert!(create(&mut session, &everything(), 1).is_ok());
    let mut told = Vec::new();
    for seen in 2..=6 {
        // The store is ahead of the stream at every question.
        session.ask_progress(seen + 1);
        session.skip_to(seen);
        told.extend(session.progress().map(|told| told.header.expect("a header").revision));
    }
    assert_eq!(told, [3, 4, 5, 6]);
}

#[test]
fn a_large_response_comes_in_parts_where_that_was_allowed() {
    let pair = |number: i64| KeyValue {
        key: format!("k{number}").into(),
        value: Bytes::from(vec![7; 100]),
        mod_revision: 2,
        ..KeyValue::default()
    };
    let events = (0..10).map(|number| Event { pair: pair(number), tombstone: false }).collect();
    let page = Page::new(events, 2);
    let check = |fragment: bool, bytes_max: usize, expected: &[usize]| {
        let mut session = Session::new(1, bytes_max);
        assert!(create(&mut session, &WatchCreateRequest { fragment, ..everything() }, 1).is_ok());
        let told = session.deliver(&page, &mut |_| Ok(None)).expect("told");
        let sizes: Vec<usize> = told.iter().map(|part| part.events.len()).collect();
        assert_eq!(sizes, expected);
        let keys: Vec<Bytes> =
            told.iter().flat_map(|part| &part.events).map(|e| e.kv.clone().expect("a pair").key).collect();
        assert_eq!(keys.len(), 10);
        assert!(keys.is_sorted(), "the parts are in order");
        let (last, others) = told.split_last().expect("something was told");
        assert!(!last.fragment, "only the last part is the last");
        assert!(others.iter().all(|part| part.fragment), "only the last part is the last");
        let fits =
            |part: &WatchResponse| prost::Message::encoded_len(part) < bytes_max || part.events.len() == 1;
        assert!(!fragment || told.iter().all(fits), "a part is too large");
    };
    check(false, 300, &[10]);
    check(true, 300, &[2, 2, 2, 2, 2]);
    check(true, 1, &[1; 10]);
    check(true, 1 << 20, &[10]);
}

/// Found by seed 83585: the pair was on a rotten block, and the event said that there had been none.
#[test]
fn a_pair_before_that_cannot_be_read_is_an_error_and_not_left_out() {
    let check = |start_revision: i64, seen: i64| {
        let mut session = Session::new(seen, 1 << 20);
        let request = WatchCreateRequest { start_revision, prev_kv: true, ..everything() };
        assert!(create(&mut session, &request, seen).is_ok());
        let pair = KeyValue { key: "k".into(), mod_revision: 5, ..KeyValue::default() };
        let page = Page::new(vec![Event { pair, tombstone: true }], 5);
        let rotten = &mut |_: &Change| Err(EngineError::Corrupt("a block".to_owned()));
        match session.behind_from() {
            Some(from) => {
                assert_eq!(from, start_revision);
                session.deliver_behind(&page, rotten)
            }
            None => session.deliver(&page, rotten),
        }
    };
    assert!(check(5, 6).is_err(), "a watch that is behind");
    assert!(check(0, 4).is_err(), "a live watch");
}
