//! Reduces fetched batches to digests of their committed records.

use super::limits::{PAGE_BYTES, PAGE_RECORDS_MAX};
use bytes::Bytes;
use raftline_admin::links::LinkError;
use raftline_collections::Order;
use raftline_kafka_client::AbortedTransaction;
use raftline_proto::batch::{self, Record, foreign};
use raftline_proto::limits::BATCH_DECOMPRESSED_BYTES_MAX;
use raftline_proto::transactions::{BatchRole, Outcome};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Side {
    Source,
    Target,
}

/// The response to a `read_committed` fetch.
#[derive(Default)]
pub(super) struct Fetched {
    /// From the requested offset, or a later log start, to the last stable offset.
    pub(super) offsets: Range<u64>,
    /// Buffers of consecutive batches.
    pub(super) buffers: Vec<Bytes>,
    pub(super) aborted: Vec<AbortedTransaction>,
}

/// All committed records that one side has in a range of offsets.
#[derive(Default)]
pub(super) struct Page {
    pub(super) offsets: Range<u64>,
    pub(super) last_stable: u64,
    pub(super) records: VecDeque<RecordDigest>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecordDigest {
    pub(super) offset: u64,
    pub(super) timestamp: i64,
    pub(super) key: Option<u64>,
    pub(super) value: Option<u64>,
    pub(super) headers: u64,
    pub(super) is_transactional: bool,
}

impl Fetched {
    pub(super) fn into_page(self, side: Side, salt: u64) -> Result<Page, LinkError> {
        let mut page = Page {
            offsets: self.offsets.start..self.offsets.start,
            last_stable: self.offsets.end,
            records: VecDeque::new(),
        };
        let Err(cause) = self.fill(&mut page, salt) else {
            return Ok(page);
        };

        // The invalid batch may lie after the compared offsets. Otherwise the next page starts with it, and fails.
        let offset = page.offsets.end;
        page.records.retain(|record| record.offset < offset);
        match side {
            _ if !page.offsets.is_empty() => Ok(page),
            Side::Source => Err(LinkError::Source(format!(
                "cannot read the source at offset {offset}: {cause}"
            ))),
            Side::Target => Err(LinkError::Invalid(format!(
                "cannot read the copy at offset {offset}: {cause}"
            ))),
        }
    }

    fn fill(mut self, page: &mut Page, salt: u64) -> Result<(), String> {
        self.aborted
            .order_by_key(|aborted| Reverse(aborted.first_offset));
        let has_buffers = !self.buffers.is_empty();
        let mut aborting = BTreeSet::new();
        let mut decompressed_bytes = 0;

        'buffers: for mut buffer in self.buffers {
            while let Some(bytes) =
                foreign::split(&mut buffer).map_err(|error| error.to_string())?
            {
                let converted = foreign::convert(&bytes).map_err(|error| error.to_string())?;
                let next_offset = converted.next_offset();
                while let Some(begun) = self
                    .aborted
                    .pop_if(|aborted| aborted.first_offset < next_offset)
                {
                    aborting.insert(begun.producer_id.cast_unsigned());
                }

                let producer = converted.info.producer.map(|producer| producer.id.0);
                let is_visible = match converted.info.role {
                    BatchRole::Plain => true,
                    BatchRole::Transactional => producer.is_none_or(|id| !aborting.contains(&id)),
                    BatchRole::Marker(marker) => {
                        if let (Outcome::Abort, Some(id)) = (marker.outcome, producer) {
                            aborting.remove(&id);
                        }
                        false
                    }
                };

                let omitted = if is_visible {
                    page.add(&converted.bytes, salt)?
                } else {
                    None
                };
                page.offsets.end = page.offsets.end.max(omitted.unwrap_or(next_offset.0));

                decompressed_bytes += converted.decompressed_bytes;
                if omitted.is_some() || decompressed_bytes >= PAGE_BYTES {
                    break 'buffers;
                }
            }
        }

        if has_buffers && page.offsets.is_empty() {
            return Err("the response has no whole batch at or after that offset".to_owned());
        }
        Ok(())
    }
}

impl Page {
    /// Adds a batch's records after the page's end. Returns the offset of the first record that did not fit.
    fn add(&mut self, bytes: &[u8], salt: u64) -> Result<Option<u64>, String> {
        if batch::record_count(bytes) == 0 {
            return Ok(None);
        }

        let mut omitted = None;
        let scanned = batch::scan(bytes, BATCH_DECOMPRESSED_BYTES_MAX, &mut |_, record| {
            if self.records.len() == PAGE_RECORDS_MAX {
                omitted = omitted.or(Some(record.offset.0));
            } else if record.offset.0 >= self.offsets.end {
                self.records
                    .push_back(RecordDigest::of(record, bytes, salt));
            }
            Ok(())
        });

        scanned
            .result
            .map(|()| omitted)
            .map_err(|error| error.to_string())
    }
}

impl RecordDigest {
    fn of(record: &Record<'_>, batch_bytes: &[u8], salt: u64) -> Self {
        Self {
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: record.key.map(|key| digest(salt, key)),
            value: record.value.map(|value| digest(salt, value)),
            headers: record.headers.fold(salt, |earlier, header| {
                digest(earlier, (header.name, header.value))
            }),
            is_transactional: batch::is_transactional(batch_bytes),
        }
    }
}

pub(super) fn digest(salt: u64, value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (salt, value).hash(&mut hasher);
    hasher.finish()
}
