//! The nodes at which groups are found: a client's directory of them, and the groups that a server holds.
//!
//! Invariant: a directory only says whom to ask first. A node that does not hold a group names one that does, and
//! only a group's leader answers, so an outdated directory costs time but never gives a wrong answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use tonic::transport::Channel;

use super::grpc::{AddressError, channel};
use super::transport::Net;
use crate::NodeId;

/// The contents of a [`Directory`] at one moment. Members are listed with the nearest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The address of every node that may hold a group.
    pub addresses: BTreeMap<NodeId, String>,
    /// The members of the groups that are not in `placed`. There is at least one.
    pub usual: Vec<NodeId>,
    pub placed: BTreeMap<u32, Vec<NodeId>>,
}

impl Listing {
    /// Lists nodes that are asked for every group, in this order.
    pub fn of(endpoints: impl IntoIterator<Item = (NodeId, String)>) -> Listing {
        let endpoints: Vec<(NodeId, String)> = endpoints.into_iter().collect();
        let usual = endpoints.iter().map(|(node, _)| *node).collect();
        Listing { addresses: endpoints.into_iter().collect(), usual, placed: BTreeMap::new() }
    }

    pub fn members(&self, group: u32) -> &[NodeId] {
        self.placed.get(&group).unwrap_or(&self.usual)
    }

    pub fn knows(&self, node: NodeId) -> bool {
        self.addresses.contains_key(&node)
    }
}

/// The members of some groups, which may change while clients use them, and one gRPC channel to each node.
pub struct Directory {
    net: Arc<dyn Net>,
    listing: ArcSwap<Listing>,
    channels: Mutex<BTreeMap<NodeId, Channel>>,
}

impl Directory {
    pub fn new(net: Arc<dyn Net>, listing: Listing) -> Arc<Directory> {
        assert!(!listing.usual.is_empty(), "a group has at least one member");
        Arc::new(Directory { net, listing: ArcSwap::from_pointee(listing), channels: Mutex::default() })
    }

    pub fn listing(&self) -> Arc<Listing> {
        self.listing.load_full()
    }

    /// Replaces the listing, and drops the channels to nodes that have left it or have another address.
    pub fn update(&self, listing: Listing) {
        let mut channels = self.channels.lock();
        let before = self.listing();
        channels.retain(|node, _| listing.addresses.get(node) == before.addresses.get(node));
        self.listing.store(Arc::new(listing));
    }

    /// Returns the channel to a node, which connects on first use. `None` if the node is unknown or its address
    /// is invalid.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        let mut channels = self.channels.lock();
        if let Some(known) = channels.get(&node) {
            return Some(known.clone());
        }
        let made = channel(&self.net, self.listing().addresses.get(&node)?).ok()?;
        channels.insert(node, made.clone());
        Some(made)
    }

    /// Creates the channels to all nodes now, which checks their addresses.
    pub fn prepare(&self) -> Result<(), AddressError> {
        let mut channels = self.channels.lock();
        for (node, address) in &self.listing().addresses {
            if !channels.contains_key(node) {
                channels.insert(*node, channel(&self.net, address)?);
            }
        }
        Ok(())
    }
}

/// The reason why a server does not serve a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotHeld {
    /// The groups are numbered below `count`.
    NoSuchGroup { count: u32 },
    /// Another node holds it; this is the nearest, if known.
    Elsewhere(Option<NodeId>),
}

type FindHolder = Box<dyn Fn(u32) -> Option<NodeId> + Send + Sync>;

/// The groups of one kind that a server holds, by their numbers. They come and go while it runs.
pub struct Held<T: ?Sized> {
    count: u32,
    groups: RwLock<BTreeMap<u32, Arc<T>>>,
    find_holder: FindHolder,
}

impl<T: ?Sized> Held<T> {
    /// Creates the table of a server that holds none of `count` groups yet.
    pub fn new(
        count: u32,
        find_holder: impl Fn(u32) -> Option<NodeId> + Send + Sync + 'static,
    ) -> Arc<Held<T>> {
        Arc::new(Held { count, groups: RwLock::default(), find_holder: Box::new(find_holder) })
    }

    /// Creates the table of a server that holds all groups, in the order of their numbers.
    pub fn all_of(groups: Vec<Arc<T>>) -> Arc<Held<T>> {
        let count = u32::try_from(groups.len()).expect("groups have 32-bit numbers");
        let held = Held::new(count, |_| None);
        *held.groups.write() = (0..).zip(groups).collect();
        held
    }

    pub fn get(&self, number: u32) -> Result<Arc<T>, NotHeld> {
        if self.count <= number {
            return Err(NotHeld::NoSuchGroup { count: self.count });
        }
        let found = self.groups.read().get(&number).cloned();
        found.ok_or_else(|| NotHeld::Elsewhere((self.find_holder)(number)))
    }

    pub fn all(&self) -> Vec<Arc<T>> {
        self.groups.read().values().cloned().collect()
    }

    pub fn insert(&self, number: u32, group: Arc<T>) {
        self.groups.write().insert(number, group);
    }

    pub fn remove(&self, number: u32) {
        self.groups.write().remove(&number);
    }
}
