//! A shop with three pots of tea and five customers: orders go through the queue, pots and
//! receipts are in the KV.
//!
//! ```sh
//! hongbao dev up --dir dev                 # three zones on this machine
//! cargo run -p tests --example shop dev    # a second run ends with the same receipts
//! hongbao dev down --dir dev
//! ```
//! ```text
//!   customer --order--> queue --lease--> worker --receipt and pot, in one unit--> KV
//!                         ^-----------ack---'
//! ```
//! Every order is carried out once, although each arrow may break: an order has an id under which
//! it is accepted once, and its receipt is inserted once, together with the name on the pot.
//!
//! Not here: several workers, although this code can run in several at once without change.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use bytes::Bytes;
use kvsvr::api::{DataKey, DataOp, Kv, KvError, Unit, UnitOutcome};
use queue::api::{NackCause, NewMessage, Queue};

const CUSTOMERS: [&str; 5] = ["ann", "bob", "cat", "dan", "eve"];
const STOCK: usize = 3;
/// Time after which an order that a worker neither acked nor gave back goes to another one.
const LEASE: Duration = Duration::from_secs(10);

/// Names a value of the shop. What changes in one unit has one partition.
fn at(name: &str) -> DataKey {
    DataKey { partition: "shop".into(), key: format!("shop/{name}").into() }
}

fn insert(name: &str, value: &str) -> DataOp {
    DataOp::InsertIfAbsent { key: at(name).key, value: value.to_owned().into() }
}

/// Sells a pot to a customer, or tells that there is none left.
async fn sell(kv: &dyn Kv, customer: &str) -> Result<(), KvError> {
    let receipt = |text| insert(&format!("receipt/{customer}"), text);
    let pots = (0..STOCK).map(|pot| vec![receipt("one pot of tea"), insert(&format!("pot/{pot}"), customer)]);
    for ops in pots.chain([vec![receipt("sold out")]]) {
        let unit = Unit { partition: at("").partition, ops };
        // In a conflict nothing was written. If the receipt is there, this order was carried out, and its ack got lost;
        // if the pot has a name on it, there may be another one.
        if kv.write(vec![unit]).await.remove(0)? != (UnitOutcome::Conflict { op: 1 }) {
            break;
        }
    }
    Ok(())
}

/// Carries out orders until none is left.
async fn work(kv: &dyn Kv, orders: &dyn Queue) -> Result<(), Box<dyn Error>> {
    loop {
        let deliveries = orders.lease(10, LEASE, Duration::from_secs(1)).await?;
        if deliveries.is_empty() {
            return Ok(());
        }
        for order in deliveries {
            match sell(kv, &String::from_utf8_lossy(&order.body)).await {
                Ok(()) => orders.ack(vec![order.receipt]).await.remove(0)?,
                // Also when nobody knows whether it was done: the order comes again, and the
                // receipt tells.
                Err(error) => {
                    orders.nack(order.receipt, Duration::ZERO, NackCause::Outage, &error.to_string()).await?;
                }
            }
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = PathBuf::from(std::env::args().nth(1).ok_or("name the directory of a dev cluster")?);
    let cluster = Cluster::load(&dir.join("cluster.toml"))?;
    // Only nodes may enqueue and write, so the shop borrows the certificate of one.
    let net = cluster.net_of("a1")?;
    // The clients find out who leads, and go on when a zone is lost.
    let orders = clients::queue(&cluster, &net, None)?;
    let kv = clients::kv(&cluster, &net, None);

    // Ann has no patience and orders twice.
    for customer in CUSTOMERS.into_iter().chain(["ann"]) {
        let id = Bytes::from(customer);
        let order = NewMessage {
            route: id.clone(),
            key: id.clone(),
            dedup_id: id.clone(),
            body: id,
            ..NewMessage::default()
        };
        println!("{customer} orders: {:?}", orders.enqueue(vec![order]).await.remove(0)?);
    }
    work(&kv, &orders).await?;

    let receipts = CUSTOMERS.map(|customer| at(&format!("receipt/{customer}")));
    let receipts = kv.read(receipts.into()).await?;
    for (customer, receipt) in CUSTOMERS.iter().zip(&receipts) {
        println!("{customer} has {:?}", receipt.as_ref().expect("every order was carried out"));
    }
    let sold = receipts.iter().flatten().filter(|receipt| receipt.starts_with(b"one pot")).count();
    assert_eq!(sold, STOCK, "no pot is sold twice, and none is left over");
    Ok(())
}
