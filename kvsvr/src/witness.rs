//! Reads the witnesses of data commands on a node that does not hold the system group.
//!
//! The node keeps the last version of each record, and asks the system group's leader only whether that is still
//! current. Writes that arrive during one such call share the next.
//!
//! Invariant: a write gets the result of a call that began after the write arrived, so it sees every acknowledged
//! change of its witness.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::Mutex;

use crate::api::{Compare, KeyValue, Kv, KvError};

/// Records that are kept. Callers choose the keys, and use a few for each running event.
const KEPT_MAX: usize = 32;

struct Kept {
    record: Option<KeyValue>,
    /// The number of the call that confirmed it.
    call: u64,
}

pub(crate) struct RemoteWitnesses {
    kv: Arc<dyn Kv>,
    calls_begun: AtomicU64,
    kept: Mutex<BTreeMap<Bytes, Kept>>,
}

impl RemoteWitnesses {
    pub fn new(kv: Arc<dyn Kv>) -> RemoteWitnesses {
        RemoteWitnesses { kv, calls_begun: AtomicU64::new(0), kept: Mutex::default() }
    }

    pub async fn read(&self, key: &[u8]) -> Result<Option<KeyValue>, KvError> {
        let begun_before = self.calls_begun.load(Ordering::SeqCst);
        let mut kept = self.kept.lock().await;
        if let Some(known) = kept.get(key).filter(|known| begun_before < known.call) {
            return Ok(known.record.clone());
        }
        let known = kept.get(key).and_then(|known| known.record.clone());
        let key = Bytes::copy_from_slice(key);
        let unchanged = match &known {
            Some(record) => Compare::ModRevision(key.clone(), record.mod_revision),
            None => Compare::Absent(key.clone()),
        };
        let call = self.calls_begun.fetch_add(1, Ordering::SeqCst) + 1;
        let mut outcome = self.kv.txn(vec![unchanged], Vec::new()).await?;
        let record = if outcome.succeeded { known } else { outcome.found.pop().flatten() };
        if KEPT_MAX <= kept.len() {
            kept.clear();
        }
        kept.insert(key, Kept { record: record.clone(), call });
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ControlOp;
    use crate::testing::LocalKv;

    #[tokio::test]
    async fn every_read_sees_the_last_change_of_its_record() {
        let kv = Arc::new(LocalKv::new(1));
        let witnesses = RemoteWitnesses::new(kv.clone());
        let value = async || witnesses.read(b"keys").await.expect("read").map(|record| record.value);
        assert_eq!(value().await, None);
        for written in ["one", "two"] {
            kv.put(b"keys", written.as_bytes()).await.expect("put");
            assert_eq!(value().await, Some(written.into()));
            assert_eq!(value().await, Some(written.into()), "it is unchanged");
        }
        kv.txn(Vec::new(), vec![ControlOp::Delete("keys".into())]).await.expect("deleted");
        assert_eq!(value().await, None);
    }
}
