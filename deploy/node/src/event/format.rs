//! Chooses the format of an event's record. Format 2 adds the event's name and the amendments' reasons.
//!
//! Invariant: format 2 is written only once every node reads it. A voter of version 0.2.0 would reject the
//! record, and diverge from the others.

use admin::error::Result;
use kvsvr::api::Kv;
use ticket::control::{EventRecord, FORMAT};
use ticket::limits::EVENT_FORMAT;
use ticket::manifest::MANIFEST_FORMAT_CAMPAIGN;

use crate::peers::upgraded::CAMPAIGNS;

/// The newest format of an event's record that every node reads.
#[derive(Clone, Copy)]
pub(super) struct RecordFormat(u32);

impl RecordFormat {
    /// Finds it out. The caller has checked that every node reads manifests of `manifest_format`.
    pub async fn read(kv: &dyn Kv, manifest_format: u32) -> Result<RecordFormat> {
        let is_upgraded = manifest_format >= MANIFEST_FORMAT_CAMPAIGN || CAMPAIGNS.is_recorded(kv).await?;
        Ok(RecordFormat(if is_upgraded { EVENT_FORMAT } else { FORMAT }))
    }

    /// Drops what this format cannot hold, and gives the record the oldest format that holds the rest.
    pub fn fit(self, mut record: EventRecord) -> EventRecord {
        if self.0 < EVENT_FORMAT {
            record.name.clear();
            for amendment in &mut record.steering.amendments {
                amendment.reason.clear();
            }
        }
        let has_reason = record.steering.amendments.iter().any(|amendment| !amendment.reason.is_empty());
        record.format = if has_reason || !record.name.is_empty() { EVENT_FORMAT } else { FORMAT };
        record
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;
    use ticket::control::{EVENT_KEY, decode, encode, past_key};

    use super::*;

    const SAMPLE: &[u8] = include_bytes!("format/sample-2.json");
    const PLAIN_MANIFEST: u32 = 1;

    fn sample() -> EventRecord {
        decode(EVENT_KEY, SAMPLE).expect("a record")
    }

    #[test]
    fn format_2_is_read_as_an_active_and_as_a_past_event() {
        let record = sample();
        assert_eq!(record.name, "元宵灯会");
        assert_eq!(record.steering.amendments[0].reason, "a sponsor has left");
        assert_eq!(decode::<EventRecord>(&past_key(record.build), SAMPLE), Ok(record));
    }

    #[tokio::test]
    async fn names_and_reasons_are_stored_only_once_every_node_reads_them() {
        let kv = LocalKv::new(1);
        let fitted =
            async |manifest: u32| RecordFormat::read(&kv, manifest).await.expect("read").fit(sample());
        let text = String::from_utf8(encode(&fitted(PLAIN_MANIFEST).await)).expect("JSON is text");
        assert!(text.starts_with(r#"{"format":1,"event":"lanterns","build""#), "{text}");
        assert!(!text.contains("a sponsor has left"), "{text}");
        assert_eq!(fitted(MANIFEST_FORMAT_CAMPAIGN).await, sample());

        kv.txn(Vec::new(), vec![CAMPAIGNS.put()]).await.expect("written");
        assert_eq!(fitted(PLAIN_MANIFEST).await, sample());
    }

    #[test]
    fn a_record_has_the_oldest_format_that_holds_it() {
        let format_of = |record: &EventRecord| RecordFormat(EVENT_FORMAT).fit(record.clone()).format;
        let mut record = EventRecord { format: FORMAT, name: String::new(), ..sample() };
        assert_eq!(format_of(&record), EVENT_FORMAT);
        record.steering.amendments.clear();
        assert_eq!(format_of(&record), FORMAT);
        record.name = sample().name;
        assert_eq!(format_of(&record), EVENT_FORMAT);
    }
}
