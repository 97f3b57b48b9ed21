//! Records every packet that a node issues, even if the answer is lost.
//!
//! Invariant: the evidence comes from the production code that seals a record, not from a node's later
//! reports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use access::ISSUED;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;
use world::NodeId;

use crate::history::access::{Issue, RecordPlace};
use crate::run_state::RunState;

thread_local! {
    static RUN: RefCell<Option<Arc<RunState>>> = const { RefCell::new(None) };
}

/// Records the packets issued on this thread from now on as evidence of this run.
pub(crate) fn record_to(shared: &Arc<RunState>) {
    RUN.set(Some(Arc::clone(shared)));
}

/// Layer of a run's tracing subscriber.
pub struct IssueRecorder;

impl IssueRecorder {
    pub fn filter() -> Targets {
        Targets::new().with_target(ISSUED, tracing::Level::DEBUG)
    }
}

impl<S: Subscriber> Layer<S> for IssueRecorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let Some(shared) = RUN.with_borrow(Clone::clone) else { return };
        let slot = fields.number("slot");
        let file = fields.number("file");
        let index = fields.number("index");
        let issue = Issue {
            at: shared.moment(),
            place: RecordPlace { slot, file, index },
            node: NodeId::from_u16(fields.number("node")).expect("a node sealed it"),
            boot: fields.number("boot_epoch"),
            counter: fields.number("counter"),
            user: fields.number("user"),
        };
        shared.evidence().issues.push(issue);
    }
}

#[derive(Debug, Default)]
struct Fields(BTreeMap<&'static str, u64>);

impl Visit for Fields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name(), value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        unreachable!("{field} is a number and not {value:?}");
    }
}

impl Fields {
    fn number<T: TryFrom<u64>>(&self, name: &str) -> T {
        let number = self.0.get(name).and_then(|number| T::try_from(*number).ok());
        number.unwrap_or_else(|| panic!("the event of a sealed record has no valid {name}: {self:?}"))
    }
}
