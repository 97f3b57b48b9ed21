//! `hongbao bench win`: each of many users wins one packet of a dev cluster's event, and opens it.
//!
//! This fills the books with winners, so that exports and reconcile can be measured at size.
//!
//! Invariant: a user counts only after a node has acknowledged the open.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use access_client::wire::Shaken;
use access_client::{Client, Session};
use admin::error::{Context, ErrorKind, OpError, Result};
use clap::Args;
use parking_lot::Mutex;
use shell::options::DIR_VARIABLE;
use shell::output::{Format, print};
use ticket::seal::Sealed;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use world::Clock;
use world::clock::SystemClock;

use super::check_use_up;
use super::load::{Measured, Tally, run_id};
use super::users::Users;
use crate::dev::layout::DevDir;

/// Time that one user spends on winning, and again on opening, before the run fails.
const PATIENCE: Duration = Duration::from_secs(30);
const SHAKE_AGAIN_AFTER: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Args)]
pub struct WinArgs {
    /// Directory of the dev cluster
    #[arg(long, env = DIR_VARIABLE)]
    dir: PathBuf,
    /// Id of the cluster's event, to confirm that its packets may be used up
    #[arg(long, value_name = "EVENT")]
    use_up: Option<String>,
    /// Users, each of whom wins and opens one packet
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    users: u64,
    /// Users who are active at the same time
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=768))]
    connections: u32,
    /// Give users names like openids instead of numbers
    #[arg(long)]
    named: bool,
}

/// Fails with exit code 6 when a user wins or opens nothing in time, 7 when the event is not named.
pub async fn run(args: WinArgs, format: Format) -> Result<()> {
    let cluster = DevDir::load(&args.dir)?.cluster()?;
    check_use_up(&args.dir, args.use_up.as_deref()).await?;
    let users = Arc::new(Users::of_dev(&args.dir, args.named).await?);
    let net = cluster.net()?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let tally = Arc::new(Mutex::new(Tally::default()));
    let first = run_id()?;
    let began = Instant::now();
    let mut workers = JoinSet::new();
    for (worker, node) in (0..args.connections).zip(cluster.nodes.iter().cycle()) {
        let mut client = Client::new(Arc::clone(&net), Arc::clone(&clock), std::slice::from_ref(&node.edge));
        let numbers = (u64::from(worker)..args.users).step_by(args.connections as usize);
        let users = Arc::clone(&users);
        let tally = Arc::clone(&tally);
        workers.spawn(async move {
            for number in numbers {
                let session = Session::new(users.token(first.wrapping_add(number)));
                let took = win_and_open(&mut client, session).await?;
                tally.lock().note(Ok::<_, OpError>(took));
            }
            Ok::<_, OpError>(())
        });
    }
    // The first failure stops the other workers.
    while let Some(finished) = workers.join_next().await {
        finished.expect("a worker does not panic")?;
    }
    let tally = std::mem::take(&mut *tally.lock());
    print(format, &tally.measured("win and open", args.connections, began.elapsed()), Measured::line)
}

/// Shakes until the user wins, and opens the packet. Returns the time that both took.
async fn win_and_open(client: &mut Client, mut session: Session) -> Result<Duration> {
    let began = Instant::now();
    let ticket = win(client, &mut session).await?;
    open(client, &mut session, &ticket).await?;
    Ok(began.elapsed())
}

/// Shakes until the user wins.
pub(super) async fn win(client: &mut Client, session: &mut Session) -> Result<Sealed> {
    let began = Instant::now();
    loop {
        let answer = match client.shake(session).await {
            Ok(Shaken::Packet(won)) => return Ok(won.ticket),
            Ok(other) => other.outcome().to_owned(),
            Err(error) => error.to_string(),
        };
        ErrorKind::Unavailable.unless(began.elapsed() < PATIENCE, || {
            format!("a user won no packet (last answer: {answer}); check `hongbao slot list`")
        })?;
        sleep(client.rest(session).max(SHAKE_AGAIN_AFTER)).await;
    }
}

pub(super) async fn open(client: &mut Client, session: &mut Session, ticket: &Sealed) -> Result<()> {
    client.open(session, ticket, PATIENCE).await.map(drop).context(ErrorKind::Unavailable, "opening a packet")
}
