//! People's writes to the data groups, in the journal of commands: they pass the peers port, and no guard.
//!
//! Treasurers preload, credit and refund from their own machines, and `hongbao` announces that at the admin port. Another
//! program need not.
//!
//! Invariant: a person's write is proposed only if the journal has an entry of this person and node that is less than a
//! minute old. Where money takes two treasurers, one credits only within the hour for which another has approved that.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use admin::error::Result;
use admin::journal::{Command, End, Note, Outcome};
use futures_util::future::{BoxFuture, Either};
use http::{Request, Response};
use kvsvr::api::Kv;
use kvsvr::outcome::CallError;
use tokio::sync::Mutex;
use tonic::body::Body;
use tonic::codegen::Service;
use world::net::{PeerIdentity, Source};
use world::subject::{PersonRole, Subject};
use world::{Clock, NodeId};

use crate::rights::{Checked, Consent, INSTANT_PREFIX};
use crate::{journal, people};

const WRITE: &str = "/hongbao.kvsvr.v1.DataKv/Write";
/// Time for which one entry stands: crediting an event takes thousands of writes.
const ENTRY_FOR: Duration = Duration::from_secs(60);
const WRITTEN_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct DirectWrites {
    node: NodeId,
    kv: Arc<dyn Kv>,
    clock: Arc<dyn Clock>,
    takes_two: bool,
    /// Uptime at each person's last entry.
    entered: Mutex<BTreeMap<String, Duration>>,
}

impl DirectWrites {
    pub fn new(node: NodeId, kv: Arc<dyn Kv>, clock: Arc<dyn Clock>, takes_two: bool) -> Arc<DirectWrites> {
        Arc::new(DirectWrites { node, kv, clock, takes_two, entered: Mutex::default() })
    }

    /// Lets a write in, and returns its limits.
    async fn admit(&self, by: String, from: Source) -> Result<Option<Consent>> {
        self.enter(by, from).await?;
        if !self.takes_two {
            return Ok(None);
        }
        // By the keys alone: a treasurer writes the values.
        let loaded = self.kv.range(INSTANT_PREFIX.as_bytes()).await?.pairs.into_iter();
        let loaded =
            loaded.filter_map(|pair| str::from_utf8(&pair.key[INSTANT_PREFIX.len()..]).ok()?.parse().ok());
        Ok(Some(Consent {
            credits: people::may_credit(&*self.kv, self.clock.now()).await?,
            loaded: loaded.collect(),
        }))
    }

    async fn enter(&self, by: String, from: Source) -> Result<()> {
        let (mut entered, now) = (self.entered.lock().await, self.clock.uptime());
        entered.retain(|_, at| now < *at + ENTRY_FOR);
        if entered.contains_key(&by) {
            return Ok(());
        }
        let command = Command {
            by: by.clone(),
            role: PersonRole::Treasurer,
            from: from.to_string(),
            call: "write to the books".to_owned(),
            request: String::new(),
            reason: String::new(),
            approved_by: None,
        };
        let write = |note| journal::write(&*self.kv, self.node, self.clock.now(), note);
        let of = write(Note::Begun(command)).await?;
        let message = format!("the holder of this certificate may try at {} for a minute", self.node);
        write(Note::Ended { of, end: End { outcome: Outcome::Unknown, message, changes: Vec::new() } })
            .await?;
        entered.insert(by, now);
        Ok(())
    }
}

/// Services of the peers port.
#[derive(Clone)]
pub(super) struct Journalled(pub Checked, pub Arc<DirectWrites>);

type Answer = Result<Response<Body>, Infallible>;

impl Service<Request<Body>> for Journalled {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<BoxFuture<'static, Answer>, <Checked as Service<Request<Body>>>::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let by = match request.extensions().get::<Arc<PeerIdentity>>().map(|caller| &caller.subject) {
            // No other person may write.
            Some(Subject::Person { name, role: PersonRole::Treasurer }) if request.uri().path() == WRITE => {
                name.clone()
            }
            _ => return Either::Right(self.0.call(request)),
        };
        let from: Source = request.extensions().get().copied().unwrap_or_default();
        let Journalled(mut checked, writes) = self.clone();
        Either::Left(Box::pin(async move {
            match tokio::time::timeout(WRITTEN_WITHIN, writes.admit(by, from)).await {
                Ok(Ok(consent)) => {
                    if let Some(consent) = consent {
                        request.extensions_mut().insert(consent);
                    }
                    checked.call(request).await
                }
                _ => {
                    tracing::warn!("a write to the books is refused: the journal of commands takes no entry");
                    Ok(CallError::Unavailable(String::new()).status().into_http())
                }
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use admin::journal::{HEAD_KEY, acts, check};
    use kvsvr::testing::LocalKv;
    use tonic::service::Routes;
    use tonic::{Code, Status};
    use world::UnixMs;
    use world::clock::ManualClock;

    use super::*;

    #[tokio::test]
    async fn a_persons_write_has_an_entry_of_that_minute_or_is_not_done() {
        let (kv, clock) = (Arc::new(LocalKv::new(1)), Arc::new(ManualClock::at(UnixMs(1))));
        let writes = DirectWrites::new("a1".parse().expect("a node"), kv.clone(), clock.clone(), true);
        let mut port = Journalled(Checked(world::rights::PortKind::Peers, Routes::default()), writes);
        let mut write = async |name: &str, role| {
            let caller = PeerIdentity::known(Subject::Person { name: name.to_owned(), role });
            let request = Request::builder().uri(WRITE).extension(caller).body(Body::empty());
            let Ok(answer) = port.call(request.expect("a request")).await;
            Status::from_header_map(answer.headers()).expect("a status").code()
        };
        for (name, later) in
            [("ada", ENTRY_FOR / 2), ("ada", ENTRY_FOR / 2), ("ada", Duration::ZERO), ("bob", ENTRY_FOR)]
        {
            // There is no service behind it.
            assert_eq!(write(name, PersonRole::Treasurer).await, Code::Unimplemented);
            clock.advance(later);
        }
        assert_eq!(write("eve", PersonRole::Operator).await, Code::PermissionDenied);
        let entries = check(&journal::page(&*kv, 0).await.expect("read").entries).expect("sound");
        assert_eq!(
            acts(entries).iter().map(|act| &*act.command.by).collect::<Vec<_>>(),
            ["ada", "ada", "bob"]
        );
        kv.put(HEAD_KEY.as_bytes(), b"rot").await.expect("damaged");
        assert_eq!(write("ada", PersonRole::Treasurer).await, Code::Unavailable);
    }
}
