//! Starts the tasks that a node runs beside its ports.

use std::sync::Arc;

use admin::cluster::nodes::NODES_KEY;
use admin::cluster::placement::PLACEMENT_KEY;
use admin::config::Node;
use admin::connection::Connected;
use kvsvr::server::KvServer;
use payment::deletion::{BOOKED_PREFIX, DELETED_PREFIX};
use payment::restored::RESTORED_PREFIX;
use ticket::control::REVOKED_KEY;
use tokio::sync::watch;
use world::background::persist;
use world::subject::NodeRole;

use super::environment::Environment;
use crate::authority::invitations;
use crate::cluster::{first_zone, members};
use crate::context::AdminContext;
use crate::deletion::janitor::Stores;
use crate::files::issue_journals;
use crate::files::slot_keys::Neighbours;
use crate::groups::level::LevelRaiser;
use crate::logins::key_sets::KeyLoader;
use crate::logins::name_key::FirstRecords;
use crate::payments::deposits;
use crate::payouts::payer::PayerRole;
use crate::peers::node_list::UserService;
use crate::peers::timekeeper::Timekeeper;
use crate::peers::{certificates, layout, permit};
use crate::tally;
use crate::tasks::Tasks;

/// The records that these tasks read from the node's mirror, beyond those of the access role.
pub(super) const FOLLOWED_RECORDS: [&str; 6] =
    [REVOKED_KEY, NODES_KEY, PLACEMENT_KEY, DELETED_PREFIX, BOOKED_PREFIX, RESTORED_PREFIX];

/// The tasks' inputs beyond the node's [`AdminContext`].
pub(super) struct Background {
    pub timekeeper: Timekeeper,
    pub first_records: FirstRecords,
    /// True if the disk or a voter has confirmed the layout of `cluster.toml`.
    pub is_confirmed: bool,
    pub is_drained: watch::Receiver<bool>,
    /// The signal that closes the users' ports.
    pub close_ports: watch::Sender<bool>,
}

impl Background {
    /// Starts every task. Their order is part of a simulated run, so changing it changes what a seed does.
    pub fn start(
        self,
        tasks: &mut Tasks,
        (context, server): (&AdminContext, Option<KvServer>),
        node: &Node,
        environment: &Environment,
    ) {
        let Background { timekeeper, first_records, is_confirmed, is_drained, close_ports } = self;
        let AdminContext { cluster, kv, mirror, host, access, payments, journals, .. } = context;
        let Environment { net, outside, disk, clock, tls, .. } = environment;
        let arguments = (Arc::clone(mirror), Arc::clone(kv), Arc::clone(clock));
        tasks.run(arguments, |(mirror, kv, clock)| mirror.follow(kv, clock));
        let connected = Connected::without_token(cluster.clone(), Arc::clone(net));
        let others = Arc::new(Neighbours { node: node.id, connected, nodes: Arc::clone(&context.nodes) });
        tasks.spawn(|stopped| {
            let arguments = (Arc::clone(payments), Arc::clone(&others), stopped.clone(), is_drained.clone());
            persist(stopped, arguments, |(own, others, stopped, drained)| own.run(others, stopped, drained))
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
        tasks.run((Arc::clone(host), is_drained), |(host, drained)| members::keep_drained(host, drained));
        if node.plays(NodeRole::Control) {
            tasks.run((Arc::clone(kv), node.id.zone(), clock.now()), first_zone::register);
            let arguments = (first_records, Arc::clone(kv), others, Arc::clone(clock));
            tasks.run(arguments, |(first, kv, others, clock)| {
                first.register(kv, others, move |name, code| invitations::first(name, code, clock.now()))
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
        if cluster.is_storage_node(node.id) {
            start_raising_levels(tasks, context, environment);
        }
    }
}

fn start_bookkeeping(tasks: &mut Tasks, context: &AdminContext) {
    let sources = (Arc::clone(&context.kv), Arc::clone(&context.store), Arc::clone(&context.access));
    tasks.run(sources.clone(), deposits::keep_booked);
    // Other control nodes read the claims when they are first asked.
    if context.cluster.is_voter(context.node) {
        tasks.run((Arc::clone(&context.tally), sources), |(tally, sources)| tally::keep_up(tally, sources));
    }
}

fn start_raising_levels(tasks: &mut Tasks, context: &AdminContext, environment: &Environment) {
    let raiser = LevelRaiser {
        kv: Arc::clone(&context.kv),
        partitions: Arc::clone(&context.partitions),
        clock: Arc::clone(&environment.clock),
        not_before: environment.tuning.batches_from,
    };
    tasks.run(raiser, LevelRaiser::run);
}
