//! Validation of produced batches. Every API runs it after admitting a request and before appending to a partition.

mod delays;
mod invalid_records;
pub mod scan;
mod schema_ids;

use super::admission::Admission;
use super::local_node::LocalNode;
use super::partitions::Writable;
use super::schemas::SchemaRegistry;
use bytes::Bytes;
use delays::LongestDelay;
use raftline_common::clock::Clock;
use raftline_engine::view::NodeView;
use raftline_proto::batch::corrections::with_create_time;
use raftline_proto::batch::{self, BatchError, BatchHeader, Record, RecordError, RecordPart};
use raftline_proto::entry::BatchInfo;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::group_configs::DEFAULT_DUE_HEADER;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::{
    Cleanup, schema_validation, timestamp_type, valid_timestamp_range, validates_compressed,
};
use scan::{RecordVisitor, ScanBudget, ValidationPool};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The reason why a batch is not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchRefusal {
    Invalid(BatchError),
    /// The broker cannot find out at the moment whether the batch's schemas are registered.
    Undecided,
    /// The batch was not decompressed, because the broker limits how many bytes it decompresses for one produce
    /// request, and earlier batches used up that limit. A retry can succeed.
    OverBudget,
}

/// The message for [`BatchRefusal::Undecided`].
pub const SCHEMAS_UNDECIDED: &str = if raftline_schemas::HAS_PARSERS {
    "nothing was appended, because the topic requires schema validation, and this broker cannot reach the \
     controller to look up the schemas. Try again"
} else {
    "nothing was appended, because the topic requires schema validation. Either this broker cannot reach the \
     controller, or the topic's subjects are named after records, which needs the Cargo feature `schema-registry`"
};

/// The message for [`BatchRefusal::OverBudget`].
pub const OVER_BUDGET: &str = "this batch was not appended, because earlier batches in the same request used \
    up the broker's limit on decompressed bytes per request. Send this batch again in a new request";

/// The service that validates produced batches before they are appended.
pub struct BatchValidator {
    view: Arc<NodeView>,
    clock: Clock,
    admission: Arc<Admission>,
    schemas: Arc<SchemaRegistry>,
    pool: ValidationPool,
}

impl BatchValidator {
    pub(crate) fn new(
        node: &LocalNode,
        admission: &Arc<Admission>,
        schemas: &Arc<SchemaRegistry>,
    ) -> Self {
        Self {
            view: Arc::clone(&node.view),
            clock: node.clock,
            admission: Arc::clone(admission),
            schemas: Arc::clone(schemas),
            pool: ValidationPool::default(),
        }
    }

    /// Validates a batch for a topic, and returns the bytes to append. As in Kafka, these have the right timestamp
    /// type, max timestamp and, if compressed, offset deltas, whatever the producer sent.
    ///
    /// # Errors
    /// The first problem that was found.
    pub async fn check(
        &self,
        topic: Writable<'_>,
        bytes: &Bytes,
        budget: &mut ScanBudget<'_>,
    ) -> Result<(Bytes, BatchInfo), BatchRefusal> {
        let topic = topic.topic();
        let mut bytes = if batch::is_log_append_time(bytes) {
            let header = batch::check_crc(bytes)?;
            with_create_time(bytes, header, header.max_timestamp)
        } else {
            bytes.clone()
        };

        let (mut info, has_due_time) =
            batch::validate_and_find_header(&bytes, Some(DEFAULT_DUE_HEADER.as_bytes()))?;
        let is_compressed = batch::is_compressed(&bytes);
        if is_compressed {
            budget.admit(&bytes)?;
        }

        let now = self.clock.now().wall;
        let mut rules = RecordRules::of(&topic.configs, now);
        // After a jump of the system's clock, the producers may have jumped too.
        if let Some((_, last)) = &mut rules.timestamps {
            let jump = self.clock.system_now().wall.get().saturating_sub(now.get());
            *last = Timestamp(last.get().saturating_add(jump.max(0)));
        }

        let may_be_invalid =
            has_due_time || (is_compressed && validates_compressed(&topic.configs));

        // These futures are boxed to keep the future of the common case small.
        if rules.restrict(info.max_timestamp) || may_be_invalid {
            (bytes, info) = Box::pin(self.check_records(topic, budget, bytes, info, rules)).await?;
        } else if is_compressed && info.max_timestamp < info.base_timestamp {
            // The header is plainly wrong. The topic trusts its producers, so unreadable records are no error.
            if let (rules, Ok(())) = Box::pin(self.scan(budget, &bytes, rules)).await? {
                info.max_timestamp = rules.max_timestamp;
            }
        }

        for part in [RecordPart::Key, RecordPart::Value] {
            if let Some(strategy) = schema_validation(&topic.configs, part) {
                Box::pin(self.check_schemas(topic, (part, strategy), &bytes, budget)).await?;
            }
        }

        if !batch::has_max_timestamp(&bytes, info.max_timestamp) {
            bytes = with_create_time(&bytes, BatchHeader::decode(&bytes)?, info.max_timestamp);
        }
        Ok((bytes, info))
    }

    /// Checks every record, and renumbers the records if necessary. The result has their real max timestamp.
    async fn check_records(
        &self,
        topic: &TopicImage,
        budget: &mut ScanBudget<'_>,
        mut bytes: Bytes,
        mut info: BatchInfo,
        rules: RecordRules,
    ) -> Result<(Bytes, BatchInfo), BatchRefusal> {
        let (mut visited, mut result) = self.scan(budget, &bytes, rules).await?;

        if let Err(BatchError::Record {
            reason: RecordError::OffsetDelta { .. },
            ..
        }) = result
            && let Some(renumbered) = self.renumber(budget, &bytes).await?
        {
            bytes = renumbered;
            info = batch::validate(&bytes)?;
            (visited, result) = self.scan(budget, &bytes, rules).await?;
        }

        result?;
        visited.delay.check(topic)?;
        info.max_timestamp = visited.max_timestamp;
        Ok((bytes, info))
    }
}

impl From<BatchError> for BatchRefusal {
    fn from(error: BatchError) -> Self {
        Self::Invalid(error)
    }
}

/// The requirements that a topic's configs place on each record.
#[derive(Clone, Copy)]
struct RecordRules {
    needs_keys: bool,
    /// The earliest and the latest timestamp that is accepted.
    timestamps: Option<(Timestamp, Timestamp)>,
    /// The greatest timestamp of the records visited so far.
    max_timestamp: Timestamp,
    delay: LongestDelay,
}

impl RecordRules {
    fn of(configs: &BTreeMap<String, String>, now: Timestamp) -> Self {
        Self {
            needs_keys: Cleanup::of(configs).compacts(),
            timestamps: valid_timestamp_range(configs, now),
            max_timestamp: Timestamp(i64::MIN),
            delay: LongestDelay::new(now, timestamp_type(configs)),
        }
    }

    /// Returns whether a well-formed batch with this max timestamp can break these rules.
    fn restrict(self, max_timestamp: Timestamp) -> bool {
        let can_exceed =
            |(first, last): (Timestamp, Timestamp)| first.get() > i64::MIN || max_timestamp > last;
        self.needs_keys || self.timestamps.is_some_and(can_exceed)
    }
}

impl RecordVisitor for RecordRules {
    fn visit(&mut self, at: u32, record: &Record<'_>) -> Result<(), RecordError> {
        self.delay.visit(at, record);
        self.max_timestamp = self.max_timestamp.max(record.timestamp);
        if self.needs_keys && record.key.is_none() {
            return Err(RecordError::NoKey);
        }

        // As in Kafka, the limits do not apply to a record without a timestamp.
        if record.timestamp == Timestamp(-1) {
            return Ok(());
        }

        match self.timestamps {
            Some((first, last)) if !(first..=last).contains(&record.timestamp) => {
                Err(RecordError::TimestampRefused {
                    found: record.timestamp,
                    first,
                    last,
                })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns the record's key or value, or `None` if that is null.
const fn part_of<'a>(record: &Record<'a>, part: RecordPart) -> Option<&'a [u8]> {
    match part {
        RecordPart::Key => record.key,
        RecordPart::Value => record.value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::batch::{Builder, Codec};

    const NOW: Timestamp = Timestamp(1);

    fn validate(
        configs: &BTreeMap<String, String>,
        now: Timestamp,
        bytes: &Bytes,
    ) -> Result<(), BatchError> {
        let mut rules = RecordRules::of(configs, now);
        batch::scan(bytes, usize::MAX, &mut |at, record| rules.visit(at, record)).result
    }

    #[test]
    fn records_outside_the_topics_timestamp_range_are_rejected() {
        let bound = |name: &str| {
            (
                format!("message.timestamp.{name}.max.ms"),
                "1000".to_owned(),
            )
        };
        let configs = BTreeMap::from([bound("before"), bound("after")]);

        for codec in [Codec::None, Codec::Lz4] {
            let check = |times: &[i64]| {
                let mut builder = Builder::new(codec);
                for time in times {
                    builder
                        .push(Timestamp(*time), None, Some(b"value"), &[])
                        .unwrap();
                }

                let batch = builder.build();
                assert!(validate(&BTreeMap::new(), Timestamp(5000), &batch).is_ok());

                match validate(&configs, Timestamp(5000), &batch) {
                    Err(BatchError::Record {
                        at,
                        reason: RecordError::TimestampRefused { found, .. },
                    }) => Some((at, found.get())),
                    taken => taken.map(|()| None).unwrap(),
                }
            };

            assert_eq!(check(&[4000, 6000, 5000]), None, "{codec}");
            assert_eq!(check(&[-1, 5000]), None, "{codec}");
            assert_eq!(check(&[5000, 3999, 5000]), Some((1, 3999)), "{codec}");
            assert_eq!(check(&[5000, 5000, 6001]), Some((2, 6001)), "{codec}");
        }
    }

    #[test]
    fn compacted_topics_reject_records_without_keys() {
        let configs =
            |policy: &str| BTreeMap::from([("cleanup.policy".to_owned(), policy.to_owned())]);
        for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
            let batch = |keys: &[Option<&[u8]>]| {
                let mut builder = Builder::new(codec);
                for key in keys {
                    builder
                        .push(Timestamp(1), *key, Some(b"value"), &[])
                        .unwrap();
                }
                builder.build()
            };
            let keyed = batch(&[Some(b"a"), Some(b"")]);
            let keyless = batch(&[Some(b"a"), None]);

            for policy in ["compact", "compact,delete"] {
                assert!(validate(&configs(policy), NOW, &keyed).is_ok());
                let refused = Err(BatchError::Record {
                    at: 1,
                    reason: RecordError::NoKey,
                });
                assert_eq!(
                    validate(&configs(policy), NOW, &keyless),
                    refused,
                    "{policy}, {codec}"
                );
            }

            assert!(validate(&configs("delete"), NOW, &keyless).is_ok());
            assert!(validate(&BTreeMap::new(), NOW, &keyless).is_ok());
        }
    }
}
