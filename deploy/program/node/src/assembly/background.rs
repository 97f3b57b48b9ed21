//! Starts the tasks that a node runs beside its ports.

use std::sync::Arc;

use admin::cluster::nodes::NODES_KEY;
use admin::cluster::placement::PLACEMENT_KEY;
use admin::config::Node;
use admin::connection::Connected;
use admin::watch::STANDING_KEY;
use kvsvr::server::KvServer;
use payment::deletion::{BOOKED_PREFIX, DELETED_PREFIX};
use payment::restored::RESTORED_PREFIX;
use ticket::control::{REVOKED_KEY, ZONE_PREFIX};
use ticket::user::NameKey;
use tokio::sync::watch;
use world::Clock;
use world::background::persist;
use world::net::Net;
use world::subject::NodeRole;

use super::environment::Environment;
use crate::authority::invitations;
use crate::cluster::{first_zone, members, reserve};
use crate::context::AdminContext;
use crate::deletion::janitor::Stores;
use crate::files::issue_journals;
use crate::files::slot_keys::Neighbours;
use crate::logins::key_sets::KeyLoader;
use crate::logins::name_key::FirstRecords;
use crate::payments::deposits;
use crate::payouts::payer::PayerRole;
use crate::peers::node_list::UserService;
use crate::peers::standing::StandingWatch;
use crate::peers::timekeeper::Timekeeper;
use crate::peers::{certificates, layout, permit, reach, salts, site};
use crate::tally;
use crate::tasks::Tasks;
use crate::upgrade::Upgrader;
use crate::upgrade::batches::LevelRaiser;

/// The records that these tasks read from the node's mirror, beyond those of the access role.
pub(super) const FOLLOWED_RECORDS: [&str; 8] = [
    ZONE_PREFIX,
    REVOKED_KEY,
    NODES_KEY,
    PLACEMENT_KEY,
    DELETED_PREFIX,
    BOOKED_PREFIX,
    RESTORED_PREFIX,
    STANDING_KEY,
];

/// The tasks' inputs beyond the node's [`AdminContext`].
pub(super) struct Background {
    pub timekeeper: Timekeeper,
    pub first_records: FirstRecords,
    /// True if the disk or a voter has confirmed the layout of `cluster.toml`.
    pub is_confirmed: bool,
    /// The signal that closes the users' ports.
    pub close_ports: watch::Sender<bool>,
}

impl Background {
    /// Starts every task. Their order is part of a simulated run, so changing it changes what a seed does.
    pub fn start(
        self,
        tasks: &mut Tasks,
        (context, server): (&Arc<AdminContext>, Option<KvServer>),
        node: &Node,
        environment: &Environment,
    ) {
        let Background { timekeeper, first_records, is_confirmed, close_ports } = self;
        let AdminContext { cluster, kv, mirror, host, access, payments, journals, .. } = &**context;
        let Environment { net, outside, disk, clock, tls, .. } = environment;
        // Before the mirror, without which the access role issues nothing.
        start_standing_watch(tasks, context, node);
        let arguments = (Arc::clone(mirror), Arc::clone(kv), Arc::clone(clock));
        tasks.run(arguments, |(mirror, kv, clock)| mirror.follow(kv, clock));
        let rests = start_zone_watch(tasks, context, node, outside);
        let connected = Connected::without_token(cluster.clone(), Arc::clone(net));
        let others = Arc::new(Neighbours { node: node.id, connected, nodes: Arc::clone(&context.nodes) });
        tasks.spawn(|stopped| {
            let arguments = (Arc::clone(payments), others, stopped.clone(), rests.clone());
            persist(stopped, arguments, |(own, others, stopped, rests)| own.run(others, stopped, rests))
        });
        if !is_confirmed {
            layout::confirm_later(tasks, cluster, node.id, net);
        }
        tasks.run(timekeeper, Timekeeper::run);
        KeyLoader::new(outside, Arc::clone(disk), Arc::clone(clock), &node.data_dir)
            .start(tasks, node, access);
        tasks.run((Arc::clone(mirror), tls.clone()), |(mirror, tls)| {
            certificates::follow_revoked(mirror, tls)
        });
        if let Some(tls) = tls {
            let parts = (Arc::clone(tls), Arc::clone(mirror), Arc::clone(access), Arc::clone(clock));
            tasks.run(parts, permit::renew);
        }
        issue_journals::start_shipping(tasks, &context.nodes, node.id, net, (journals, access));
        tasks.run((Arc::clone(host), rests), |(host, rests)| members::keep_following(host, rests));
        let name_key = node.plays(NodeRole::Control).then_some(first_records.name_key);
        if node.plays(NodeRole::Control) {
            tasks.run((Arc::clone(kv), node.id.zone(), clock.now()), first_zone::register);
            tasks.run((first_records, Arc::clone(kv), Arc::clone(clock)), |(first, kv, clock)| {
                first.register(kv, move |name, code| invitations::first(name, code, clock.now()))
            });
        }
        if let Some(payer) = &context.payer {
            tasks.run(Arc::clone(payer), PayerRole::run);
        }
        let service = UserService { node: node.id, access: Arc::clone(access), close_ports };
        let arguments = (Arc::clone(&context.nodes), Arc::clone(mirror), service);
        tasks.run(arguments, |(nodes, mirror, service)| nodes.follow(mirror, service));
        tasks.run((Arc::clone(&context.placement), Arc::clone(mirror)), |(view, mirror)| view.follow(mirror));
        let queue = Arc::clone(&payments.queue);
        let files = Arc::clone(&context.store);
        let stores = Stores {
            kv: Arc::clone(kv),
            mirror: Arc::clone(mirror),
            queue,
            files,
            host: Arc::clone(host),
            server,
        };
        tasks.run((Arc::clone(&context.janitor), stores), |(janitor, stores)| janitor.run(stores));
        if node.plays(NodeRole::Control) {
            start_bookkeeping(tasks, context);
        }
        start_upgrading(tasks, context, environment, name_key);
        start_salting(tasks, context, node);
    }
}

fn start_salting(tasks: &mut Tasks, context: &AdminContext, node: &Node) {
    // Without the recovery key's public half, no restore could learn a salt.
    let has_recipient = context.cluster.backup.as_ref().is_some_and(|backup| backup.recovery_key().is_some());
    if has_recipient && node.plays(NodeRole::Control) {
        tasks.run((Arc::clone(&context.mirror), Arc::clone(&context.kv)), |(mirror, kv)| {
            salts::keep_renewing(mirror, kv)
        });
    }
}

fn start_standing_watch(tasks: &mut Tasks, context: &AdminContext, node: &Node) {
    // Nobody can restore a cluster without a store, or give it a word.
    if context.cluster.backup.is_none() {
        return;
    }
    let payer = context.payer.clone();
    let hold_payments = move |is_held| payer.iter().for_each(|payer| payer.set_held(is_held));
    context.access.set_held(true);
    hold_payments(true);
    let watch = StandingWatch {
        cluster: context.cluster.disk_mark().to_owned(),
        mirror: Arc::clone(&context.mirror),
        access: Arc::clone(&context.access),
        hold_payments: Arc::new(hold_payments),
        clock: context.clock.clone(),
        kv: node.plays(NodeRole::Control).then(|| Arc::clone(&context.kv)),
    };
    tasks.run(watch, StandingWatch::run);
}

/// Starts the tasks that follow the state of this node's zone. Returns a flag that is true while the node must
/// neither lead nor settle.
fn start_zone_watch(
    tasks: &mut Tasks,
    context: &Arc<AdminContext>,
    node: &Node,
    outside: &Arc<dyn Net>,
) -> watch::Receiver<bool> {
    let AdminContext { nodes, mirror, access, own_zone, drained, .. } = &**context;
    let arguments = (Arc::clone(own_zone), Arc::clone(mirror), node.id.zone());
    tasks.run(arguments, |(own_zone, mirror, zone)| own_zone.follow(mirror, zone));
    if let Some(ports) = context.user_ports.clone() {
        let is_isolated = own_zone.is_isolated.clone();
        tasks.run((node.id, Arc::clone(nodes), Arc::clone(outside), is_isolated), reach::watch_isolation);
        tasks.run((Arc::clone(nodes), Arc::clone(access), ports), |(nodes, access, ports)| {
            site::announce(nodes, access, move || ports.is_blocked())
        });
    }
    if node.plays(NodeRole::Control) {
        tasks.run(Arc::downgrade(context), reserve::keep_reserve);
    }
    if context.cluster.is_voter(node.id) {
        // Its heartbeats would keep it the leader of groups that no other zone can write to.
        let arguments = (Arc::clone(&context.host), context.links.is_unreachable.subscribe());
        tasks.run(arguments, |(host, is_unreachable)| members::keep_following(host, is_unreachable));
    }
    let (rest, rests) = watch::channel(false);
    tasks.run((drained.subscribe(), own_zone.is_out(), rest), members::note_rest);
    rests
}

fn start_bookkeeping(tasks: &mut Tasks, context: &AdminContext) {
    let sources = (Arc::clone(&context.kv), Arc::clone(&context.store), Arc::clone(&context.access));
    let clock: Arc<dyn Clock> = context.clock.clone();
    tasks.run((clock, sources.clone()), |(clock, sources)| deposits::keep_booked(clock, sources));
    // Other control nodes read the claims when they are first asked.
    if context.cluster.is_voter(context.node) {
        tasks.run((Arc::clone(&context.tally), sources), |(tally, sources)| tally::keep_up(tally, sources));
    }
}

fn start_upgrading(
    tasks: &mut Tasks,
    context: &AdminContext,
    environment: &Environment,
    name_key: Option<NameKey>,
) {
    let upgrader = Upgrader {
        kv: Arc::clone(&context.kv),
        of_file: Arc::new(Connected::without_token(context.cluster.clone(), Arc::clone(&context.net))),
        nodes: Arc::clone(&context.nodes),
        name_key,
        known: Arc::clone(&context.level),
        failures: tasks.failures(),
    };
    tasks.run(upgrader, Upgrader::run);
    if !context.cluster.is_storage_node(context.node) {
        return;
    }
    let raiser = LevelRaiser {
        kv: Arc::clone(&context.kv),
        partitions: Arc::clone(&context.partitions),
        clock: Arc::clone(&environment.clock),
        not_before: environment.tuning.batches_from,
    };
    tasks.run(raiser, LevelRaiser::run);
}
