//! `hongbao bench shake`: winning shakes over HTTP/1.1, one at a time on each connection.
//!
//! Each connection has a user, who shows the history of the last answer as apps do and so wins another packet with each
//! shake; only the first one of a round may bring the last packet again. Signatures of sessions are checked before
//! anything is measured. Another server receives the same requests, and answers with a history, too.
//!
//! Invariant: only answers that bring a packet count.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin::config::PERSON;
use admin::error::{Context, ErrorKind, Result};
use clap::Args;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use world::net::{Connection, Net, TcpNet, TlsNet};

use super::check_use_up;
use super::load::{LoadArgs, Measured, Sides, closed_loop, run_id, with_server_time};
use crate::cli::connection::DIR_VARIABLE;
use crate::cli::token::Login;
use crate::dev::layout::DevDir;
use crate::output::Format;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// Times that a user shakes for the first packet, while the slot begins.
const FIRST_SHAKES_MAX: u32 = 400;

#[derive(Clone, Debug, Args)]
pub struct ShakeArgs {
    /// Directory of the dev cluster; its first node is asked
    #[arg(long, env = DIR_VARIABLE)]
    dir: PathBuf,
    /// Id of the cluster's event, whose packets may be given away
    #[arg(long, value_name = "EVENT")]
    use_up: Option<String>,
    /// Connections, each with a user of its own
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Measured time
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    #[command(flatten)]
    sides: Sides,
}

struct User {
    stream: Connection,
    token: String,
    /// Body of the next request.
    body: String,
    answer: Vec<u8>,
}

impl User {
    async fn connect(net: &dyn Net, address: &str, token: String) -> Result<User> {
        let stream = net.connect(address).await;
        let stream = stream.context(ErrorKind::Unavailable, format_args!("connecting to {address}"))?;
        Ok(User { stream, token, body: "{}".to_owned(), answer: Vec::with_capacity(1_024) })
    }

    /// Shakes once; an answer without a packet is an error.
    async fn shake(&mut self) -> Result<(), String> {
        let User { stream, token, body, answer } = self;
        let request = format!(
            "POST /v1/shake HTTP/1.1\r\nhost: bench\r\nauthorization: Bearer {token}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let exchange = async {
            stream.write_all(request.as_bytes()).await?;
            stream.flush().await?;
            answer.clear();
            // An answer is one object in JSON, and its head has no braces.
            while !answer.ends_with(b"}") {
                if stream.read_buf(answer).await? == 0 {
                    return Err(std::io::ErrorKind::UnexpectedEof.into());
                }
            }
            Ok::<_, std::io::Error>(())
        };
        let exchanged = timeout(ANSWER_WITHIN, exchange).await.map_err(|_| "no answer in time".to_owned())?;
        exchanged.map_err(|error| error.to_string())?;
        let answer = String::from_utf8_lossy(answer);
        let renewed = answer.split_once("session-token: ").and_then(|(_, rest)| rest.split_once("\r\n"));
        if let Some((renewed, _)) = renewed {
            *token = renewed.to_owned();
        }
        let (_, history) = answer.rsplit_once(r#","history":"#).ok_or_else(|| answer.to_string())?;
        *body = format!(r#"{{"history":{history}"#);
        Ok(())
    }
}

/// Exit code 3 when the directory holds no dev cluster, 6 when its event gives no packets, 7 when that is not named.
pub async fn run(args: ShakeArgs, format: Format) -> Result<()> {
    let dev = DevDir::load(&args.dir)?;
    check_use_up(&args.dir, args.use_up.as_deref()).await?;
    let cluster = dev.cluster()?;
    // The other side may speak no TLS.
    let net = &*TlsNet::over(Arc::new(TcpNet), cluster.tls(PERSON, true)?);
    let node = cluster.nodes.into_iter().next();
    let edge = node.context(ErrorKind::NotFound, "the cluster has no node")?.edge;
    let (first, login, mut tokens) = (run_id()?, Login::of_dev(&args.dir)?, Vec::new());
    for number in 0..u64::from(args.connections) {
        let mut user = User::connect(net, &edge, login.token(first.wrapping_add(number), 1)).await?;
        let mut shakes = 1;
        while let Err(error) = user.shake().await {
            ErrorKind::Unavailable.unless(shakes < FIRST_SHAKES_MAX, || format!("no packet: {error}"))?;
            shakes += 1;
            sleep(LOOK_AGAIN_AFTER).await;
        }
        tokens.push(user.token);
    }
    args.sides
        .measure(&[edge], format, async |addresses, pids| args.measure(net, addresses, pids, &tokens).await)
        .await
}

impl ShakeArgs {
    async fn measure(
        &self,
        net: &dyn Net,
        addresses: &[String],
        pids: &[u32],
        tokens: &[String],
    ) -> Result<Measured> {
        let mut users = Vec::new();
        for (token, address) in tokens.iter().zip(addresses.iter().cycle()) {
            users.push(Arc::new(Mutex::new(User::connect(net, address, token.clone()).await?)));
        }
        let load = LoadArgs { clients: self.connections, seconds: self.seconds, size: 0 };
        let measured = closed_loop("winning shake", &load, |client| {
            let user = Arc::clone(&users[client as usize]);
            move |_| {
                let user = Arc::clone(&user);
                async move { user.lock().await.shake().await }
            }
        });
        with_server_time(pids, measured).await
    }
}
