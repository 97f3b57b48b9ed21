//! Loads RabbitMQ or NATS as `hongbao bench queue` loads our queue, and prints the messages a second.
//!
//! Each client sends one message, waits for its acknowledgement, and sends the next. The queue is new, and has three
//! replicas.
//!
//! Invariant: a message that is not acknowledged ends the run without a figure.

use std::error::Error;
use std::time::Duration;

use async_nats::jetstream;
use clap::{Parser, ValueEnum};
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};
use tokio::task::JoinSet;
use tokio::time::Instant;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const QUEUE: &str = "bench";
const REPLICAS: usize = 3;
const CONNECTIONS: usize = 8;
const MESSAGE: &[u8] = &[b'x'; 128];
/// AMQP's delivery mode for messages that are written to disk.
const PERSISTENT: u8 = 2;

#[derive(Clone, Copy, ValueEnum)]
enum Peer {
    Rabbitmq,
    Nats,
}

#[derive(Parser)]
struct Args {
    peer: Peer,
    /// The servers' URLs
    #[arg(required = true)]
    servers: Vec<String>,
    /// Messages in flight at any time
    #[arg(long)]
    clients: usize,
    #[arg(long)]
    seconds: u64,
}

enum Sender {
    Rabbitmq(Channel),
    Nats(jetstream::Context),
}

impl Sender {
    async fn send(&self) -> Result<()> {
        match self {
            Sender::Rabbitmq(channel) => {
                let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
                let options = BasicPublishOptions::default();
                let sent =
                    channel.basic_publish("".into(), QUEUE.into(), options, MESSAGE, properties).await?;
                if !sent.await?.is_ack() {
                    return Err("RabbitMQ did not confirm a message".into());
                }
            }
            Sender::Nats(context) => drop(context.publish(QUEUE, MESSAGE.into()).await?.await?),
        }
        Ok(())
    }

    async fn send_until(self, end: Instant) -> Result<u32> {
        let mut sent = 0;
        while Instant::now() < end {
            self.send().await?;
            sent += 1;
        }
        Ok(sent)
    }
}

/// Makes a new quorum queue, and sends to the server that leads it, as our client does.
async fn load_rabbitmq(args: &Args) -> Result<f64> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(Connection::connect(&args.servers[0], ConnectionProperties::default()).await?);
    }
    let setup = connections[0].create_channel().await?;
    let mut settings = FieldTable::default();
    settings.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
    setup.queue_declare(QUEUE.into(), QueueDeclareOptions::durable(), settings).await?;
    let mut senders = Vec::new();
    for connection in connections.iter().cycle().take(args.clients) {
        let channel = connection.create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        senders.push(Sender::Rabbitmq(channel));
    }
    let rate = measure(senders, args.seconds).await?;
    setup.queue_delete(QUEUE.into(), QueueDeleteOptions::default()).await?;
    Ok(rate)
}

/// Makes a new stream, and sends to the server that leads it. Each server is named after its URL's port.
async fn load_nats(args: &Args) -> Result<f64> {
    let setup = jetstream::new(async_nats::connect(&args.servers[0]).await?);
    let config =
        jetstream::stream::Config { name: QUEUE.into(), num_replicas: REPLICAS, ..Default::default() };
    let stream = setup.create_stream(config).await?;
    let cluster = stream.cached_info().cluster.as_ref();
    let leader = cluster.and_then(|cluster| cluster.leader.as_deref()).ok_or("the stream has no leader")?;
    let server = args.servers.iter().find(|url| url.ends_with(leader)).ok_or("no URL names the leader")?;
    let mut contexts = Vec::new();
    for _ in 0..CONNECTIONS {
        contexts.push(jetstream::new(async_nats::connect(server).await?));
    }
    let senders = contexts.iter().cycle().take(args.clients).cloned().map(Sender::Nats).collect();
    let rate = measure(senders, args.seconds).await?;
    setup.delete_stream(QUEUE).await?;
    Ok(rate)
}

async fn measure(senders: Vec<Sender>, seconds: u64) -> Result<f64> {
    let began = Instant::now();
    let end = began + Duration::from_secs(seconds);
    let clients: JoinSet<Result<u32>> = senders.into_iter().map(|sender| sender.send_until(end)).collect();
    let sent: u32 = clients.join_all().await.into_iter().sum::<Result<u32>>()?;
    Ok(f64::from(sent) / began.elapsed().as_secs_f64())
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    let rate = match args.peer {
        Peer::Rabbitmq => load_rabbitmq(&args).await?,
        Peer::Nats => load_nats(&args).await?,
    };
    println!("{rate:.0}");
    Ok(())
}
