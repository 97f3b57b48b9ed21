//! Adds up the processor time that an event takes, and finds the nodes that have it. Pure.
//!
//! Invariant: a refusal names first the limit that is exceeded most.

use super::{
    BUSY_PERCENT_MAX, Costs, Crowd, GROUPS_MAX, SECOND_NS, SlotLoad, ZONES, ZONES_LEFT, narrow, serial,
};

/// Maximum number of nodes in a zone: node numbers are 8 bits wide.
const NODES_PER_ZONE_MAX: u128 = u8::MAX as u128;

/// The processor time that the event takes in a second, and that a node in each of two zones has.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub shakes_per_s: u128,
    pub opens_per_s: u128,
    /// Time for one open with its looks, and with its settlement unless that waits.
    pub open_ns: u128,
    pub packet_ns: u128,
    pub crowd_ns: u128,
    /// Time that only access nodes spend on looks.
    pub looking_ns: u128,
    pub steady_ns: u128,
    pub settles_later: bool,
    pub processors_ns: u128,
    pub busy_ns: u128,
}

impl Demand {
    pub fn of(paid_partitions: u64, slots: &[SlotLoad], crowd: Crowd, costs: &Costs) -> Demand {
        let opens_per_s = slots.iter().map(SlotLoad::opens_per_s).max().unwrap_or(0);
        let open_ns = costs.open_ns_at(narrow(opens_per_s), paid_partitions).saturating_add(costs.looks_ns());
        let [shake_ns, open_ns, settle_ns] =
            [costs.shake_ns, open_ns, costs.settle_ns].map(|ns| u128::from(ns.max(1)));
        let processors_ns = ZONES_LEFT * u128::from(costs.processors.max(1)) * SECOND_NS;
        let busy_ns = processors_ns * BUSY_PERCENT_MAX / 100;
        let most_storage_ns = u128::from(GROUPS_MAX) * busy_ns;
        // Lists give way to opens, so they never get all of the storage.
        let steady_ns = costs.steady_ns(slots, crowd).min(most_storage_ns / 2);
        let shakes_per_s = (u128::from(crowd.users) * 1_000).div_ceil(u128::from(crowd.interval_ms.max(1)));
        let settles_later = most_storage_ns < steady_ns + opens_per_s * (open_ns + settle_ns)
            || serial::settled_per_s_max(costs, GROUPS_MAX) < opens_per_s;
        let packet_ns = if settles_later { open_ns } else { open_ns + settle_ns };
        let crowd_ns = shakes_per_s * shake_ns;
        Demand {
            shakes_per_s,
            opens_per_s,
            open_ns,
            packet_ns,
            crowd_ns,
            looking_ns: opens_per_s * u128::from(costs.access_looks_ns()),
            steady_ns,
            settles_later,
            processors_ns,
            busy_ns,
        }
    }

    /// Returns the nodes that have the time. Fails if no cluster has that many.
    pub fn needs(self, slots: &[SlotLoad], crowd: Crowd, costs: &Costs) -> Result<Needs, String> {
        let Demand { opens_per_s, crowd_ns, looking_ns, steady_ns, busy_ns, .. } = self;
        let packets_ns = opens_per_s * self.packet_ns;
        let needs = Needs {
            shakes_per_s: self.shakes_per_s,
            for_processors: (crowd_ns + looking_ns + steady_ns + packets_ns).div_ceil(busy_ns).max(1),
            for_connections: u128::from(crowd.users)
                .div_ceil(ZONES_LEFT * u128::from(crowd.users_per_node.max(1))),
            storage: (steady_ns + packets_ns).div_ceil(busy_ns).max(1),
            is_mostly_shakes: packets_ns + looking_ns <= crowd_ns,
        };
        // A longer slot would have as many entries a second, so their time is set aside first.
        let bare_open_ns = u128::from(costs.open_ns.saturating_add(costs.looks_ns()).max(1));
        let set_aside_ns = steady_ns + opens_per_s * (self.open_ns - bare_open_ns);
        let for_opens_ns = (u128::from(GROUPS_MAX) * busy_ns).saturating_sub(set_aside_ns).max(1);
        check_limits(needs, check_speed(slots, bare_open_ns, for_opens_ns))
            .map_err(|limits| format!("{}\nthe first limit: {limits}", needs.describe(costs.processors)))?;
        Ok(needs)
    }
}

/// The nodes that each zone needs.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    shakes_per_s: u128,
    /// Access nodes that have enough processors, and that have enough connections.
    pub for_processors: u128,
    for_connections: u128,
    pub storage: u128,
    /// True if shakes take more of the processors than packets do.
    is_mostly_shakes: bool,
}

impl Needs {
    pub fn access(self) -> u128 {
        self.for_processors.max(self.for_connections)
    }

    pub fn all(self) -> u128 {
        self.access() + if self.storage == 1 { 0 } else { self.storage }
    }

    pub fn limited_by(self) -> &'static str {
        match self.for_processors < self.for_connections {
            true => "connections",
            false if self.is_mostly_shakes => "shakes",
            false => "opens",
        }
    }

    fn describe(self, processors: u32) -> String {
        let storage = match self.storage {
            1 => ", of which one also stores".to_owned(),
            several => format!(" and {several} for storage"),
        };
        format!(
            "the event needs {} machines of {processors} processors: in each zone {} for users{storage}, but \
             a zone has at most {NODES_PER_ZONE_MAX}, of which {GROUPS_MAX} store",
            ZONES * self.all(),
            self.access(),
        )
    }

    /// Checks that a zone can have that many nodes.
    fn check(self) -> Result<(), String> {
        if self.all() <= NODES_PER_ZONE_MAX {
            return Ok(());
        }
        let Needs { shakes_per_s, for_processors, for_connections, .. } = self;
        let faster = "or use nodes with more processors";
        Err(match self.limited_by() {
            "connections" => format!(
                "the users' connections need {for_connections} nodes per zone; give nodes more memory and open files, or put \
                 proxies in front that pool connections, and raise --users-per-node"
            ),
            "shakes" => format!(
                "{shakes_per_s} shakes a second need {for_processors} nodes per zone; let users shake less often (rule \
                 user_interval_ms, and --every here), {faster}"
            ),
            _ => format!("the opens need {for_processors} nodes per zone; lengthen the slots, {faster}"),
        })
    }
}

/// Joins the check of the zones' size with that of the storage's `speed`. The limit that is exceeded most comes first.
fn check_limits(needs: Needs, speed: Result<(), String>) -> Result<(), String> {
    let Err(speed) = speed else { return needs.check() };
    let is_access_worse = needs.storage * NODES_PER_ZONE_MAX < needs.access() * u128::from(GROUPS_MAX);
    Err(match needs.check() {
        Err(size) if is_access_worse => format!("{size}\nthe next limit: {speed}"),
        Err(size) => format!("{speed}\nthe next limit: {size}"),
        Ok(()) => speed,
    })
}

/// Checks that the most storage nodes, which are busy for `busy_ns`, can open what becomes due in each slot.
fn check_speed(slots: &[SlotLoad], open_ns: u128, busy_ns: u128) -> Result<(), String> {
    let too_fast = slots.iter().filter(|slot| busy_ns < slot.opens_per_s() * open_ns).map(|slot| {
        let id = &slot.id;
        let opens = slot.opens_per_s();
        let most = busy_ns / open_ns;
        let minutes = (slot.length_ms() * opens * open_ns).div_ceil(busy_ns * 60_000);
        let hint = format!("let it last {minutes} minutes, or use nodes with more processors");
        format!(
            "slot {id} releases {opens} packets a second, but two zones of {GROUPS_MAX} storage nodes can open only \
             {most}; {hint}"
        )
    });
    let too_fast: Vec<String> = too_fast.collect();
    if too_fast.is_empty() { Ok(()) } else { Err(too_fast.join("\n")) }
}
