//! Rights of certificates: to calls between nodes, by the rows of [`world::rights`], and to the records and commands that
//! these hold.
//!
//! ```text
//!   ports raft and peers   ---> Checked ------> its service
//!                                                 |-- a transaction --> check_records: each record that it writes
//!                                                 |-- a command ------> check_owner: the node that it names
//!                                                 '-- a write --------> check_commands: each command of the books
//!   admin port, of a node  ---> guard.rs ---> its endpoint
//! ```
//! Invariants: a call without a row reaches no service. The system group's commands come from the node that they name.
//! Networks without certificates name nobody, and there everything is allowed.
//!
//! Not here: the member that a Raft call comes from (`replica`), commands of people (`guard.rs`), users of the etcd API
//! (`kvsvr`).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use access::ownership::{Command, Step};
use futures_util::future::Either;
use http::{Extensions, Request, Response};
use kvsvr::wire::etcdserverpb::request_op::Request as Op;
use kvsvr::wire::etcdserverpb::{PutRequest, TxnRequest};
use kvsvr::wire::native::{BatchGetRequest, Unit, WriteRequest};
use payment::books::{KINDS, preloads};
use payment::keyspace::{REJECTED, ROW};
use ticket::control::{ExposureRecord, decode};
use ticket::id::BuildId;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::service::Routes;
use world::net::PeerIdentity;
use world::rights::{PortKind, Right};
use world::subject::NodeRole::{Access, Control, Settler};
use world::subject::PersonRole::{Operator, Treasurer};
use world::subject::{NodeRole, PersonRole, Subject};

use crate::authority::journal::Append;

const WRITE: &str = "/records/Write";
const DELETE: &str = "/records/Delete";
const EXPOSURES_PREFIX: &str = "hongbao/exposures/";
pub(crate) const INSTANT_PREFIX: &str = "hongbao/instant/";

const RECORDS: &str = "records";
const BOOKS: &str = "books";

/// Books or records; what is done there; beginning of the records that this concerns, of which the longest counts; roles
/// of nodes; least role of people.
type Row = (&'static str, &'static [&'static str], &'static str, &'static [NodeRole], Option<PersonRole>);

const ROWS: &[Row] = &[
    (BOOKS, &["settle", "keep"], "", &[Settler], None),
    (BOOKS, &["fund", "purge"], "", &[Control], None),
    (BOOKS, &["preload", "finish", "reinstate", "refund"], "", &[], Some(Treasurer)),
    (RECORDS, &["Write", "Delete"], "", &[Control], None),
    (RECORDS, &["Write"], EXPOSURES_PREFIX, &[Access], None),
    (RECORDS, &["Write"], INSTANT_PREFIX, &[], Some(Treasurer)),
];

/// Refuses a command of the books, or a change of a record, to a caller who may not make it. The error is for people.
fn check(path: &str, record: &str, caller: &Subject) -> Result<(), String> {
    let (service, call) = path[1..].split_once('/').unwrap_or_default();
    let fits = |row: &&Row| row.0 == service && row.1.contains(&call) && record.starts_with(row.2);
    let Some((.., nodes, people)) = ROWS.iter().filter(fits).max_by_key(|row| row.2.len()) else {
        return Err(format!("{path} is no call that this version knows"));
    };
    permit((nodes, *people), caller, || {
        [&path[1..], if record.is_empty() { "" } else { " of " }, record].concat()
    })
}

/// Refuses a call at a port between nodes to a caller who may not make it.
fn check_call(port: PortKind, path: &str, caller: &Subject) -> Result<(), String> {
    let Some(Right::Certified(nodes, people)) = port.method_right(path) else {
        return Err(format!("{path} is no call that this version knows at this port"));
    };
    // A package says nothing to people.
    permit((nodes, people), caller, || path.rsplit('.').next().unwrap_or(path).to_owned())
}

/// Refuses `what` to a caller who has none of these roles. The error names them, and the cure.
pub(crate) fn permit(
    (nodes, people): (&[NodeRole], Option<PersonRole>),
    caller: &Subject,
    what: impl FnOnce() -> String,
) -> Result<(), String> {
    let may = match caller {
        Subject::Node { .. } => nodes.iter().any(|role| caller.plays(*role)),
        Subject::Person { role, .. } => people.is_some_and(|least| least <= *role),
    };
    if may {
        return Ok(());
    }
    let roles = nodes.iter().map(|role| format!("nodes with the role {role}"));
    let allowed: Vec<String> =
        roles.chain(people.map(|role| format!("people with the role {role}"))).collect();
    let cure = match caller {
        _ if allowed.is_empty() => "it stays as it is".to_owned(),
        Subject::Node { node, .. } if !nodes.is_empty() => {
            format!(
                "name the role in cluster.toml and run `hongbao tls issue {node}`, or have another node do it"
            )
        }
        _ if people.is_some() => "have somebody with that role do it".to_owned(),
        _ => "people do this by commands of `hongbao`, if at all".to_owned(),
    };
    let allowed = if allowed.is_empty() { "nobody".to_owned() } else { allowed.join(" and ") };
    Err(format!("{} is for {allowed}, and the certificate is that of {caller}: {cure}", what()))
}

/// Returns the caller of a request, if its connection names one.
pub(crate) fn caller(request: &Extensions) -> Option<&Subject> {
    request.get::<Arc<PeerIdentity>>().map(|identity| &identity.subject)
}

/// Services of a port between nodes, for those who may call them.
#[derive(Clone)]
pub(crate) struct Checked(pub PortKind, pub Routes);

impl Service<Request<Body>> for Checked {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future =
        Either<Ready<Result<Response<Body>, Infallible>>, <Routes as Service<Request<Body>>>::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.1, context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match caller(request.extensions())
            .map_or(Ok(()), |caller| check_call(self.0, request.uri().path(), caller))
        {
            Ok(()) => Either::Right(self.1.call(request)),
            Err(denied) => Either::Left(ready(Ok(Status::permission_denied(denied).into_http()))),
        }
    }
}

/// Refuses a transaction of the system group that writes a record which this caller may not write.
pub(crate) fn check_txn(request: &Extensions, txn: &TxnRequest) -> Result<(), String> {
    caller(request).map_or(Ok(()), |caller| check_records(caller, txn))
}

fn check_records(caller: &Subject, txn: &TxnRequest) -> Result<(), String> {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Op::RequestPut(put)) => check_put(caller, put)?,
            Some(Op::RequestDeleteRange(delete)) if delete.range_end.is_empty() => {
                check(DELETE, &String::from_utf8_lossy(&delete.key), caller)?;
            }
            Some(Op::RequestDeleteRange(_)) => return Err("records are deleted one by one".to_owned()),
            Some(Op::RequestTxn(inner)) => check_records(caller, inner)?,
            Some(Op::RequestRange(_)) | None => {}
        }
    }
    Ok(())
}

/// Refuses a read of other tables than those of users' packets to an opener: the books know the large amounts beforehand.
pub(crate) fn check_read(request: &Extensions, read: &BatchGetRequest) -> Result<(), String> {
    let is_of_packets = read.keys.iter().all(|key| key.starts_with(ROW) || key.starts_with(REJECTED));
    let Some(caller) = caller(request).filter(|_| !is_of_packets) else { return Ok(()) };
    permit((&[Settler, Control], Some(Operator)), caller, || "a read of this table".to_owned())
}

/// Limits of a treasurer's write that no data group can see.
#[derive(Clone)]
pub(crate) struct Consent {
    /// True if a second treasurer has agreed to credits, or none has to.
    pub credits: bool,
    /// Reason why nothing may be refunded now.
    pub no_refund: Option<String>,
    /// Builds whose instant amounts are loaded: further ones would be credited without that.
    pub loaded: Vec<BuildId>,
}

/// Refuses a write with a command of the books that its sender may not give.
pub(crate) fn check_commands(request: &Extensions, write: &WriteRequest) -> Result<(), String> {
    let Some(caller) = caller(request) else { return Ok(()) };
    let commands = || write.units.iter().map(|unit| &unit.command);
    let kind = |number: &u8| KINDS.iter().find(|kind| kind.0 == *number).map_or("unknown", |kind| kind.1);
    let kinds: BTreeSet<&str> = commands().filter_map(|command| command.first().map(kind)).collect();
    kinds.iter().try_for_each(|kind| check(&format!("/{BOOKS}/{kind}"), "", caller))?;
    let Some(Consent { credits, no_refund, loaded }) = request.get() else { return Ok(()) };
    if (kinds.contains("finish") || kinds.contains("reinstate")) && !credits {
        let cure = "`hongbao reconcile run --credit` asks for an approval";
        return Err(format!("to credit takes a second treasurer: {cure}"));
    }
    if let Some(why) = no_refund.as_ref().filter(|_| kinds.contains("refund")) {
        return Err(why.clone());
    }
    match loaded.iter().find(|build| commands().any(|command| preloads(command, **build))) {
        Some(build) => Err(format!("the instant amounts of build {build} are loaded, and stay as they are")),
        None => Ok(()),
    }
}

/// Refuses a command of the system group in another node's name, or from a node without the role for it.
pub(crate) fn check_owner(request: &Extensions, unit: &Unit) -> Result<(), String> {
    let (owner, roles, what) = match Append::decode(&unit.command) {
        // Each node writes down what people do there.
        Some(append) => {
            (append.map_err(|error| error.to_string())?.node, NodeRole::ALL, "an entry of the journal")
        }
        None => match Command::decode(&unit.command).map_err(|error| error.to_string())? {
            Command { node, step: Step::Event { .. }, .. } => (node, &[Control][..], "a change of the event"),
            Command { node, .. } => (node, &[Access][..], "a start, a claim or a return"),
        },
    };
    match caller(request) {
        None => Ok(()),
        Some(own @ Subject::Node { node, .. }) if *node == owner => {
            permit((roles, None), own, || what.to_owned())
        }
        Some(other) => Err(format!("only {owner} acts as {owner}, and the certificate is that of {other}")),
    }
}

fn check_put(caller: &Subject, put: &PutRequest) -> Result<(), String> {
    let key = String::from_utf8_lossy(&put.key);
    check(WRITE, &key, caller)?;
    // While this one cannot be read, nobody steers the event.
    if key.starts_with(EXPOSURES_PREFIX) {
        decode::<ExposureRecord>(&key, &put.value).map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
