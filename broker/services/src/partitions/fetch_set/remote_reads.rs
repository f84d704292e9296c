//! The part of a request that reads from the bucket. It starts after the local reads, and leaves no state in the set:
//! an unfinished download continues in the cache, where the next request finds it.

use super::{FetchSet, Progress, Slot};
use crate::limits::{REMOTE_COPY_BYTES_MAX, REMOTE_FETCH_WAIT_MIN};
use crate::partitions::fetches::{FetchLimits, ReadRoute};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use raftline_executor::payload::FetchedBatches;
use raftline_proto::ids::Offset;
use raftline_shard::types::{FetchError, ServedBy, Tiers};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{Instant, sleep_until};

/// The outcome of one slot's read from the bucket.
struct RemoteRead {
    number: usize,
    local_start: Offset,
    /// The batches, and the size of those that are copies.
    found: Result<(FetchedBatches, usize), FetchError>,
}

impl FetchSet {
    /// Returns whether the slot's consumer should move to a follower. It stays while its records are in the bucket.
    pub fn is_redirected(&self, number: usize) -> bool {
        self.slots[number].is_redirected()
    }

    /// Returns the size of the last response's records that were copied out of the cache of the bucket. Unlike all other
    /// records, only the response holds their memory, so the caller must charge it to the client.
    pub const fn copied_bytes(&self) -> usize {
        self.copied_bytes
    }

    const fn may_copy(&self) -> bool {
        self.copied_bytes < REMOTE_COPY_BYTES_MAX
    }

    /// Notes that a slot's next records are only in the bucket, and ends the request's wait for local records.
    #[cold]
    pub(super) fn defer_to_bucket(&mut self, number: usize, tiers: Tiers, progress: &mut Progress) {
        let slot = &mut self.slots[number];
        slot.offsets = Some(tiers.offsets);
        progress.is_complete = true;

        if slot.is_redirected()
            && let Some(fetch) = &mut slot.fetch
        {
            fetch.route = ReadRoute::Here(ServedBy::Leader);
        }
        if slot.result.bytes() == 0 {
            progress.remote.push((number, tiers));
        }
    }

    /// Adds the cached remote records. If the response is still too small, waits for downloads and local records.
    pub(super) async fn read_remote(&mut self, progress: &mut Progress, deadline: Instant) {
        let mut remote = std::mem::take(&mut progress.remote);
        remote.sort_unstable_by_key(|(number, _)| self.slots[*number].place);

        // A consumer repeats an empty or failed fetch at once, so such a response takes a minimum of time.
        let earliest = Instant::now() + REMOTE_FETCH_WAIT_MIN;
        let mut empty_deadline = if progress.limits.bytes_min == 0 {
            earliest
        } else {
            deadline.max(earliest)
        };
        self.resume_local_waits(&remote, progress);

        let partitions = Arc::clone(&self.partitions);
        let downloads = &partitions.downloads;
        let local_bytes = progress.bytes;
        let mut reads = FuturesUnordered::new();
        for (number, tiers) in remote {
            // Local bytes do not count, because `finish` may cut them in favour of an earlier remote partition.
            if progress.bytes - local_bytes >= progress.limits.bytes_max.max(1) || !self.may_copy()
            {
                break;
            }

            let Some(wanted) = self.slots[number].fetch else {
                continue;
            };
            let bytes_max = self.slots[number].bytes_max(progress.limits);
            let mut read = Box::pin(async move {
                let found = downloads
                    .fetch(
                        wanted.group,
                        &tiers,
                        wanted.from,
                        bytes_max,
                        wanted.isolation,
                    )
                    .await;
                RemoteRead {
                    number,
                    local_start: tiers.local_start,
                    found,
                }
            });

            // Once the task's cooperative budget is spent, Tokio would report even cached records as pending.
            match tokio::task::coop::unconstrained(read.as_mut()).now_or_never() {
                Some(read) => {
                    if read.found.is_err() {
                        empty_deadline = earliest;
                    }
                    self.add_remote(read, progress);
                }
                None => reads.push(read),
            }
        }

        while !progress.is_complete || progress.pending_reads > 0 {
            let until = if progress.bytes == 0 {
                empty_deadline
            } else {
                deadline.min(empty_deadline)
            };
            tokio::select! {
                reply = self.next_reply() => self.handle_reply(reply, progress),
                Some(read) = reads.next(), if self.may_copy() => {
                    if read.found.is_err() {
                        empty_deadline = earliest;
                    }
                    self.add_remote(read, progress);
                }
                () = sleep_until(until), if !progress.is_complete => progress.is_complete = true,
            }
        }
    }

    /// Lets new local records end the request, unless the local results already do.
    fn resume_local_waits(&mut self, remote: &[(usize, Tiers)], progress: &mut Progress) {
        let remote: BTreeSet<usize> = remote.iter().map(|(number, _)| *number).collect();
        let mut local = self.changed.clone();
        local.retain(|number| !remote.contains(number));

        progress.limits.bytes_min = progress.limits.bytes_min.max(1);
        progress.is_complete = progress.bytes >= progress.limits.bytes_min
            || local
                .iter()
                .any(|number| self.slots[*number].ends_request(progress.limits));

        if !progress.is_complete {
            for number in local {
                self.submit(number, progress);
            }
        }
    }

    fn add_remote(&mut self, read: RemoteRead, progress: &mut Progress) {
        let found = read.found.map(|(found, copied_bytes)| {
            self.copied_bytes += copied_bytes;
            found
        });

        let slot = &mut self.slots[read.number];
        match found {
            // There are only gaps up to the local start offset.
            Ok(found) if found.batches.is_empty() => {
                if let Some(fetch) = &mut slot.fetch {
                    fetch.from = read.local_start;
                }
                self.submit(read.number, progress);
            }
            found => {
                progress.is_complete |= !matches!(found, Err(FetchError::Storage(_)));
                slot.result.found = Some(found);
                progress.bytes += slot.result.bytes();
            }
        }
    }
}

impl Slot {
    fn is_redirected(&self) -> bool {
        self.fetch
            .is_some_and(|fetch| matches!(fetch.route, ReadRoute::Follower(_)))
    }

    /// Returns whether the partition has failed, is redirected, or has a result that waiting cannot extend.
    fn ends_request(&self, limits: FetchLimits) -> bool {
        let may_wait = self.is_at_end()
            && !self.is_redirected()
            && !self.result.is_full(self.bytes_max(limits));
        self.fetch.is_some() && !may_wait
    }
}
