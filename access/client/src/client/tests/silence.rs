//! The client against nodes that are silent, slow or restored, on a clock that moves only while all tasks wait.

use std::sync::Mutex;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::*;

const PACKET: &str = "0a1b2c3d-12-00000000002a";
const TICKET: Sealed = [7; SEALED_LEN];
const PATIENCE: Duration = Duration::from_secs(20);
const ROUND_TRIP: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Default, PartialEq)]
enum Fault {
    #[default]
    None,
    Silent,
    Refusing,
    /// Only the connections that exist are silent, as behind a name that has lost one of its nodes.
    SilentConnection,
}

/// The shared name, which is node 0, and one node in each zone.
#[derive(Default)]
struct Cluster {
    faults: [Fault; 4],
    /// Opens wait for an election until then.
    elected_at: Option<Instant>,
    line_delay: Duration,
    level: u16,
    /// The packet as a list shows it.
    listed: Option<Value>,
    /// The node and the last word of the path of each request.
    asked: Vec<String>,
}

struct Phone {
    cluster: Arc<Mutex<Cluster>>,
    is_new_connection: bool,
}

impl Phone {
    fn cluster(&self) -> std::sync::MutexGuard<'_, Cluster> {
        self.cluster.lock().expect("no test panics with the lock")
    }

    fn take_asked(&self) -> String {
        std::mem::take(&mut self.cluster().asked).join(" ")
    }
}

fn listed(paid_fen: Option<u64>) -> Value {
    let opened_at = "2027-02-05T12:00:00Z";
    json!({ "packet_id": PACKET, "amount_fen": 1, "sponsor": "", "state": "credited", "paid_fen": paid_fen, "opened_at": opened_at })
}

#[async_trait]
impl Transport for Phone {
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError> {
        let word = if request.path == CONNECT { "probe" } else { &request.path["/v1/".len()..] };
        self.cluster().asked.push(format!("{}{word}", request.node));
        let Cluster { faults, elected_at, line_delay, level, .. } = *self.cluster();
        let address = String::new();
        let reason = String::new();
        sleep(ROUND_TRIP + line_delay).await;
        match faults[request.node] {
            Fault::Refusing => return Err(HttpError::Unreachable { address, reason }),
            Fault::SilentConnection if self.is_new_connection => {}
            Fault::Silent | Fault::SilentConnection => {
                sleep(crate::transport::ANSWER_WITHIN).await;
                return Err(HttpError::NoAnswer { address, reason });
            }
            Fault::None => {}
        }
        let body = match word {
            "shake" => json!({ "outcome": "nothing" }),
            "open" => {
                // The nodes with the higher numbers hear of the new leader first.
                let lag = ROUND_TRIP * (faults.len() - request.node) as u32;
                tokio::time::sleep_until(elected_at.map_or_else(Instant::now, |at| at + lag)).await;
                self.cluster().listed = Some(listed(None));
                json!({ "status": "opened", "packet_id": PACKET, "amount_fen": 1 })
            }
            _ => json!({ "packets": self.cluster().listed.as_slice(), "more": false }),
        };
        let headers = HeaderMap::from_iter([(crate::wire::LEVEL, level.into())]);
        Ok(Answer { status: StatusCode::OK, headers, body: body.to_string().into() })
    }

    fn add(&mut self, address: &str) -> Option<usize> {
        address.strip_suffix(".example:443")?.parse().ok()
    }

    fn spare(&mut self) -> Option<Phone> {
        Some(Phone { cluster: Arc::clone(&self.cluster), is_new_connection: true })
    }

    fn adopt(&mut self, spare: Phone, _: usize) {
        *self = spare;
    }
}

/// Returns a client that knows only the shared name.
fn with_one_name() -> (Client<Phone>, Session) {
    let phone = Phone { cluster: Arc::default(), is_new_connection: false };
    (Client::over(phone, 1, Arc::new(ManualClock::default())), Session::new(String::new()))
}

/// Returns a client that knows the addresses, and a user whose round is 1, 2, 3, 0.
fn with_addresses() -> (Client<Phone>, Session) {
    let (mut client, mut session) = with_one_name();
    let address = |(zone, node): (&str, u8)| PublicAddress {
        url: format!("https://{node}.example"),
        zone: zone.parse().ok(),
    };
    client.learn(&["a", "b", "c"].into_iter().zip(1..).map(address).collect::<Vec<_>>());
    let has_that_round = |near: &usize| client.nodes.round(*near, None, 0, Duration::ZERO) == [1, 2, 3, 0];
    session.near = (0..).find(has_that_round).expect("some user has it");
    (client, session)
}

/// Opens and then shakes. Returns the open's wait in milliseconds, and all requests.
async fn open_and_shake(client: &mut Client<Phone>, session: &mut Session) -> (u128, String) {
    let began = Instant::now();
    client.open(session, &TICKET, PATIENCE).await.expect("it opens");
    let waited_ms = began.elapsed().as_millis();
    client.shake(session).await.expect("it shakes");
    (waited_ms, client.transport.take_asked())
}

#[tokio::test(start_paused = true)]
async fn an_open_leaves_a_lost_node_within_half_a_second_and_the_user_stays_away() {
    for (faults, expected_ms, expected) in [
        ([Fault::Silent, Fault::None], 420, "1open 2open 2shake"),
        ([Fault::Refusing, Fault::None], 40, "1open 2open 2shake"),
        ([Fault::Silent, Fault::Refusing], 440, "1open 2open 3open 3shake"),
    ] {
        let (mut client, mut session) = with_addresses();
        client.transport.cluster().faults[1..3].copy_from_slice(&faults);
        assert_eq!(open_and_shake(&mut client, &mut session).await, (expected_ms, expected.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_returns_to_the_own_node_only_by_connecting() {
    let (client, mut session) = with_addresses();
    let clock = Arc::new(ManualClock::default());
    let mut client = Client { clock: Arc::clone(&clock) as Arc<dyn Clock>, ..client };
    client.transport.cluster().faults[1] = Fault::Refusing;
    client.shake(&mut session).await.expect("it shakes");
    client.transport.cluster().faults[1] = Fault::None;
    clock.advance(PATIENCE);
    client.shake(&mut session).await.expect("it shakes");
    client.connect(&mut session).await.expect("it connects");
    assert_eq!(client.transport.take_asked(), "1shake 2shake 2shake 1probe");
}

#[tokio::test(start_paused = true)]
async fn an_election_costs_one_more_request_and_moves_nobody() {
    let (mut client, mut session) = with_addresses();
    client.transport.cluster().elected_at = Some(Instant::now() + Duration::from_millis(800));
    assert_eq!(open_and_shake(&mut client, &mut session).await.1, "1open 2open 1shake");
}

#[tokio::test(start_paused = true)]
async fn an_open_is_not_repeated_while_nodes_signal_overload() {
    let (mut client, mut session) = with_addresses();
    client.transport.cluster().level = 1;
    client.shake(&mut session).await.expect("it shakes");
    client.transport.cluster().elected_at = Some(Instant::now() + Duration::from_secs(2));
    assert_eq!(open_and_shake(&mut client, &mut session).await.1, "1shake 1open 1shake");
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_its_busy_node() {
    let (mut client, mut session) = with_addresses();
    client.transport.cluster().level = Class::Shake.priorities().start;
    client.shake(&mut session).await.expect("it shakes");
    assert!(matches!(client.packets(&mut session, None).await, Err(CallError::Busy { .. })));
    assert_eq!(client.transport.take_asked(), "1shake");
}

#[tokio::test(start_paused = true)]
async fn a_shake_leaves_a_silent_node_but_not_a_slow_line() {
    for (fault, line_ms, expected_ms, expected) in
        [(Fault::Silent, 0, 1_140, "1shake 2probe 2shake"), (Fault::None, 2_500, 2_520, "1shake 2probe")]
    {
        let (mut client, mut session) = with_addresses();
        client.transport.cluster().faults[1] = fault;
        client.transport.cluster().line_delay = Duration::from_millis(line_ms);
        let began = Instant::now();
        assert_eq!(client.shake(&mut session).await, Ok(Shaken::Nothing));
        assert_eq!(began.elapsed().as_millis(), expected_ms);
        assert_eq!(client.transport.take_asked(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn with_one_name_an_open_is_repeated_over_a_new_connection_that_then_stays() {
    let (mut client, mut session) = with_one_name();
    client.transport.cluster().faults[0] = Fault::SilentConnection;
    assert_eq!(open_and_shake(&mut client, &mut session).await, (420, "0open 0open 0shake".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_round_ends_when_all_nodes_refuse() {
    for ((mut client, mut session), expected) in
        [(with_addresses(), "1open 2open 3open 0open"), (with_one_name(), "0open 0open")]
    {
        client.transport.cluster().faults = [Fault::Refusing; 4];
        let opened = client.open(&mut session, &TICKET, Duration::ZERO).await;
        assert!(matches!(opened, Err(CallError::Busy { .. })), "{opened:?}");
        assert_eq!(client.transport.take_asked(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_reopens_what_a_restore_has_lost_until_the_packet_is_released() {
    let (mut client, mut session) = with_one_name();
    client.open(&mut session, &TICKET, PATIENCE).await.expect("it opens");
    client.transport.take_asked();
    for (books, shown, expected) in [
        (Some(listed(None)), 1, "0packets"),
        (None, 1, "0packets 0open 0packets"),
        (Some(listed(Some(0))), 1, "0packets"),
        (None, 0, "0packets"),
    ] {
        client.transport.cluster().listed = books;
        let list = client.packets(&mut session, None).await.expect("it lists");
        assert_eq!(list.packets.len(), shown);
        assert_eq!(client.transport.take_asked(), expected);
    }
}
