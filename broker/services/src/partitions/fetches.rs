//! The parts of a fetch of several partitions: the parameters, each partition's result, and the response's size limit.

use bytes::Bytes;
use raftline_executor::payload::FetchedBatches;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{FetchError, ServedBy};
use std::time::Duration;

/// One partition of a fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFetch {
    pub group: GroupId,
    pub from: Offset,
    pub bytes_max: u64,
    pub route: ReadRoute,
    pub isolation: Isolation,
    /// The leader epoch that the client sent.
    pub known_term: Option<Term>,
}

/// The replica from which a consumer should read a partition (KIP-392).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadRoute {
    Here(ServedBy),
    /// The consumer is redirected to this follower in its rack. The leader still checks the offset, but returns no
    /// records.
    Follower(NodeId),
}

/// The limits of a fetch request, over all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub bytes_min: u64,
    /// The size limit of the response. Only a first batch may exceed it.
    pub bytes_max: u64,
    /// How long to wait for `bytes_min`.
    pub wait: Duration,
}

/// One partition's result in the current request.
#[derive(Default)]
pub(super) struct PartialResult {
    /// The result so far, or `None` before the first reply.
    pub(super) found: Option<Result<FetchedBatches, FetchError>>,
}

impl PartialResult {
    pub(super) fn bytes(&self) -> u64 {
        match &self.found {
            Some(Ok(found)) => found.bytes(),
            Some(Err(_)) | None => 0,
        }
    }

    /// Returns the offset after the last fetched batch, or `None` if there is no batch.
    pub(super) fn found_up_to(&self) -> Option<Offset> {
        let last = self.found.as_ref()?.as_ref().ok()?.batches.last()?;
        Some(BatchHeader::decode(last).ok()?.next_offset())
    }

    /// Adds the result of a further read that started at [`Self::found_up_to`].
    pub(super) fn extend(&mut self, mut more: Result<FetchedBatches, FetchError>, bytes_max: u64) {
        if let (Some(up_to), Some(Ok(before))) = (self.found_up_to(), &mut self.found) {
            // Return the batches that were already read. The next request reports the error.
            let Ok(more) = &mut more else { return };

            // Compaction may have rewritten the batches in between, so the new ones could overlap.
            let follows =
                |first: &Bytes| BatchHeader::decode(first).is_ok_and(|it| it.base_offset >= up_to);

            // It may also have removed the marker of an aborted transaction that the first read has returned.
            if more.batches.first().is_some_and(follows)
                && before.aborted.is_empty()
                && before.bytes() + more.bytes() <= bytes_max
            {
                before.batches.append(&mut more.batches);
                before.aborted.append(&mut more.aborted);
            }

            more.batches = std::mem::take(&mut before.batches);
            more.aborted = std::mem::take(&mut before.aborted);
        }

        self.found = Some(more);
    }

    /// Returns whether the result has reached its size limit, or lists aborted transactions. Neither is extended.
    pub(super) fn is_full(&self, bytes_max: u64) -> bool {
        self.bytes() >= bytes_max
            || self
                .found
                .iter()
                .flatten()
                .any(|found| !found.aborted.is_empty())
    }
}

/// The bytes that a fetch response may still hold. Partitions use them up in request order.
pub(super) struct AnswerBytes {
    left: u64,
    /// True until the first batch is added to the response. That batch is returned even if it exceeds the size limit,
    /// or the consumer could never get past it.
    first: bool,
}

impl AnswerBytes {
    pub(super) const fn new(bytes_max: u64) -> Self {
        Self {
            left: bytes_max,
            first: true,
        }
    }

    pub(super) fn truncate(&mut self, batches: &mut Vec<Bytes>) {
        let mut keep = 0;
        for batch in &*batches {
            let bytes = batch.len() as u64;
            if bytes > self.left && !self.first {
                self.left = 0;
                break;
            }
            self.first = false;
            self.left = self.left.saturating_sub(bytes);
            keep += 1;
        }

        batches.truncate(keep);
    }
}
