//! Reads a key range in pages, all at the revision of the first page.

use super::keys::signed;
use super::{Consistency, KeyRange, KeyValue, Revision, Table, TableError};
use crate::error::ErrorCode;
use crate::limits::{SCAN_FIRST_PAGE_KEYS, SCAN_PAGE_BYTES, SCAN_PAGE_KEYS_MAX};
use raftline_proto::etcdserverpb::RangeRequest;
use raftline_proto::etcdserverpb::range_request::SortOrder;
use std::collections::VecDeque;

/// The keys of a range as they were at one revision, whatever is written during the scan.
#[derive(Debug)]
pub struct Scan {
    table: Table,
    /// The request for the next page. Its range shrinks with each page.
    request: RangeRequest,
    revision: Revision,
    /// The most keys that may still be fetched. Zero once the range is exhausted.
    remaining: u64,
    page_keys: u64,
    page: VecDeque<KeyValue>,
}

/// The order, limit and revision of a [`Scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScanOptions {
    pub direction: Direction,
    /// The most keys to return, or `None` for all.
    pub limit: Option<u64>,
    /// The revision to read at, or `None` for the latest.
    pub revision: Option<Revision>,
    pub consistency: Consistency,
    /// If true, all values are returned empty.
    pub keys_only: bool,
}

setters!(ScanOptions {
    direction: Direction,
    limit: impl Into<Option<u64>>,
    revision: impl Into<Option<Revision>>,
    consistency: Consistency,
    keys_only: bool
});

/// The order in which a scan returns keys, by their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    #[default]
    Ascending,
    Descending,
}

impl Table {
    /// Starts reading a range, and fetches its first page.
    ///
    /// # Errors
    /// [`TableError::Compacted`] if the requested revision is too old, or [`TableError::Refused`] if it is in the future.
    pub async fn scan(&self, range: KeyRange, options: ScanOptions) -> Result<Scan, TableError> {
        let order = match options.direction {
            Direction::Ascending => SortOrder::None,
            Direction::Descending => SortOrder::Descend,
        };
        let request = RangeRequest {
            sort_order: order.into(),
            revision: options.revision.map_or(0, Revision::to_wire),
            serializable: options.consistency == Consistency::Serializable,
            keys_only: options.keys_only,
            ..range.into_read()
        };

        let mut scan = Scan {
            table: self.clone(),
            request,
            revision: options.revision.unwrap_or(Revision(0)),
            remaining: options.limit.unwrap_or(u64::MAX),
            page_keys: SCAN_FIRST_PAGE_KEYS,
            page: VecDeque::new(),
        };
        scan.fetch_page().await?;
        Ok(scan)
    }
}

impl Scan {
    /// Returns the revision that the scan reads at. A watch from the next revision reports every later change.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the next key, or `None` at the end. Cancelling the call, or an error, skips no key.
    ///
    /// # Errors
    /// [`TableError::Compacted`] if the table has discarded the scan's revision in the meantime.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, TableError> {
        if self.page.is_empty() && self.remaining > 0 {
            self.fetch_page().await?;
        }
        Ok(self.page.pop_front())
    }

    /// Reads all remaining keys into memory.
    ///
    /// # Errors
    /// As [`Scan::next`].
    pub async fn collect(mut self) -> Result<Vec<KeyValue>, TableError> {
        let mut entries = Vec::new();
        while let Some(entry) = self.next().await? {
            entries.push(entry);
        }
        Ok(entries)
    }

    async fn fetch_page(&mut self) -> Result<(), TableError> {
        let reply = loop {
            // A limit of 0 would mean no limit on the wire.
            let limit = signed(self.page_keys.min(self.remaining));
            let count_only = self.remaining == 0;
            match self
                .table
                .read(RangeRequest {
                    limit,
                    count_only,
                    ..self.request.clone()
                })
                .await
            {
                Err(TableError::Refused { refusal, .. })
                    if refusal.code == ErrorCode::LimitExceeded
                        && self.page_keys > SCAN_FIRST_PAGE_KEYS =>
                {
                    // The values have become so much larger that the page exceeds the size limit of a response.
                    self.page_keys = SCAN_FIRST_PAGE_KEYS;
                }
                // A replica that lags behind the one that served the first page does not have the revision yet.
                Err(TableError::Refused { .. })
                    if self.request.serializable && self.request.revision != 0 =>
                {
                    self.request.serializable = false;
                }
                result => break result?,
            }
        };

        if self.request.revision == 0 {
            self.revision = Revision::of(reply.header.as_ref());
            self.request.revision = self.revision.to_wire();
        }
        self.page = reply.kvs.into_iter().map(KeyValue::from_wire).collect();

        let Some(last) = self.page.back().filter(|_| reply.more) else {
            self.remaining = 0;
            return Ok(());
        };

        if self.request.sort_order() == SortOrder::Descend {
            self.request.range_end = last.key.clone();
        } else {
            self.request.key = [&last.key[..], &[0]].concat().into();
        }

        let keys = self.page.len() as u64;
        let bytes: u64 = self
            .page
            .iter()
            .map(|entry| (entry.key.len() + entry.value.len()) as u64)
            .sum();

        self.remaining = self.remaining.saturating_sub(keys);
        self.page_keys = (SCAN_PAGE_BYTES * keys / bytes.max(1)).clamp(1, SCAN_PAGE_KEYS_MAX);
        Ok(())
    }
}
