//! A network whose links can be cut. Bytes stop without notice, as when a cable is pulled.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use world::net::{Connection, Incoming, Net};

type Wire = (String, String);

/// Links that are cut.
#[derive(Default)]
pub struct Cuts {
    cut: watch::Sender<BTreeSet<Wire>>,
    carried: Mutex<BTreeMap<Wire, Traffic>>,
}

#[derive(Default)]
struct Traffic {
    /// Bytes carried from the end that dialled to the end that answered.
    bytes: u64,
    /// The number of bytes after which the link is cut.
    budget: Option<u64>,
}

fn link(one: &str, other: &str) -> Wire {
    let (low, high) = if one < other { (one, other) } else { (other, one) };
    (low.to_owned(), high.to_owned())
}

impl Cuts {
    pub fn cut(&self, one: &str, other: &str) {
        self.cut.send_modify(|cut| {
            cut.insert(link(one, other));
        });
    }

    /// Cuts the link as soon as it has carried `bytes` in all.
    pub fn cut_after(&self, one: &str, other: &str, bytes: u64) {
        self.carried.lock().entry(link(one, other)).or_default().budget = Some(bytes);
    }

    /// Bytes the link has carried, from either end.
    pub fn carried(&self, one: &str, other: &str) -> u64 {
        self.carried.lock().get(&link(one, other)).map_or(0, |traffic| traffic.bytes)
    }

    pub fn is_cut(&self, one: &str, other: &str) -> bool {
        self.cut.borrow().contains(&link(one, other))
    }

    fn count(&self, wire: &Wire, bytes: usize) {
        let mut carried = self.carried.lock();
        let Traffic { bytes: carried, budget } = carried.entry(wire.clone()).or_default();
        *carried += bytes as u64;
        if budget.take_if(|budget| *carried >= *budget).is_some() {
            let (one, other) = wire;
            self.cut(one, other);
        }
    }

    pub fn heal(&self) {
        self.cut.send_modify(BTreeSet::clear);
    }
}

#[derive(Clone)]
pub struct CutNet {
    pub own: String,
    pub cuts: Arc<Cuts>,
    pub below: Arc<dyn Net>,
}

#[async_trait]
impl Net for CutNet {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        self.below.listen(address).await
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        if self.cuts.is_cut(&self.own, address) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let far = self.below.connect(address).await?;
        let (near, ours) = tokio::io::duplex(1 << 20);
        tokio::spawn(carry(ours, far, link(&self.own, address), Arc::clone(&self.cuts)));
        Ok(Connection::new(near, None))
    }
}

/// Carries bytes both ways. While the link is cut it carries none; once it is healed the connection ends.
async fn carry(near: tokio::io::DuplexStream, far: Connection, link: Wire, watched: Arc<Cuts>) {
    let mut cuts = watched.cut.subscribe();
    let (mut near_read, mut near_write) = tokio::io::split(near);
    let (mut far_read, mut far_write) = tokio::io::split(far);
    let there = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = near_read.read(&mut buffer).await {
            if far_write.write_all(&buffer[..count]).await.is_err() {
                return;
            }
            watched.count(&link, count);
        }
    };
    tokio::select! {
        () = there => {}
        _ = tokio::io::copy(&mut far_read, &mut near_write) => {}
        cut = cuts.wait_for(|cut| cut.contains(&link)) => if cut.is_err() { return },
    }
    if cuts.borrow().contains(&link) {
        let _ = cuts.wait_for(|cut| !cut.contains(&link)).await;
    }
}
