//! Segments that are shipped: read on another thread, and stored with the other work on files.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_shard::types::{Event, SegmentChunk, ShipOrder, SideMessage};
use raftline_storage::ship::{Staging, manifest};
use raftline_storage::{AdoptError, Disk};

use super::deferring::ReadOrder;
use super::serving::send_side;
use super::{Executor, Outside};
use crate::engine::payload::Payload;
use crate::limits;

/// What has been shipped to this shard.
pub(super) struct Arrivals<D: Disk> {
    pub(super) jobs: Vec<StagingJob<D>>,
    /// Logs that have shipped segments beside them.
    pub(super) staged: BTreeSet<GroupId>,
    /// Less than this is not shipped from here.
    bytes_min: u64,
}

/// For another thread.
pub(super) struct StagingJob<D: Disk> {
    group: GroupId,
    staging: Staging<D>,
    /// What is to be stored, and who sent it; `None`: all is to be removed.
    chunk: Option<(NodeId, SegmentChunk, Bytes)>,
}

/// What became of a chunk.
pub(super) struct StagingJobDone {
    group: GroupId,
    from: NodeId,
    chunk: SegmentChunk,
    stored: Result<u64, AdoptError>,
}

impl<D: Disk> Arrivals<D> {
    pub(super) const fn new() -> Self {
        Self { jobs: Vec::new(), staged: BTreeSet::new(), bytes_min: limits::SHIPPED_BYTES_MIN }
    }

    /// The group's directory goes, with all in it.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.staged.remove(&group);
        self.jobs.retain(|job| job.group != group);
    }
}

impl<D: Disk> StagingJob<D> {
    pub(super) fn run(self) -> Option<StagingJobDone> {
        let Some((from, chunk, bytes)) = self.chunk else {
            self.staging.discard(Index(u64::MAX));
            return None;
        };
        if chunk.at == 0 {
            // Retention may have taken the beginning of an earlier shipment.
            self.staging.discard(chunk.previous);
        }
        Some(StagingJobDone {
            group: self.group,
            from,
            chunk,
            stored: self.staging.store(chunk.segment, chunk.at, &bytes),
        })
    }
}

impl<D: Disk> Executor<D> {
    /// Sealed segments are shipped from this size of all together on: for worlds whose segments are tiny.
    #[must_use]
    pub fn shipping_from(mut self, bytes: u64) -> Self {
        self.arrivals.bytes_min = bytes;
        self
    }

    pub(super) fn ship(
        &mut self,
        (group, peer): (GroupId, NodeId),
        order: ShipOrder<Payload>,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let bytes_min = self.arrivals.bytes_min;
        let Some(open) = self.logs.touch(group) else { return };
        match order {
            ShipOrder::List { committed } => {
                let found = open.log.sealed_segments(committed).filter(|(_, segments)| {
                    segments.len() <= limits::SHIPPED_SEGMENTS_MAX
                        && segments.iter().map(|segment| segment.bytes).sum::<u64>() >= bytes_min
                });
                answers.push(Event::Sealed { group, peer, found });
            }
            ShipOrder::Send { chunk, bytes_max } => {
                self.defer(group, ReadOrder::Chunk { peer, chunk, bytes_max }, outside, answers);
            }
            ShipOrder::Conclude { term, range, segments } => send_side(
                group,
                peer,
                SideMessage::Install { term, range },
                vec![manifest(&segments)],
                outside,
            ),
            // As if it was lost: it comes again.
            ShipOrder::Store { .. } if self.arrivals.jobs.len() >= limits::CHUNKS_WAITING_MAX => {}
            ShipOrder::Store { chunk, bytes } => {
                self.arrivals.staged.insert(group);
                self.queue_staging(group, Some((peer, chunk, bytes.bytes().clone())));
            }
        }
    }

    /// The log takes entries: segments that lie beside it will never be installed.
    pub(super) fn discard_staged(&mut self, group: GroupId) {
        if self.arrivals.staged.remove(&group) {
            self.queue_staging(group, None);
        }
    }

    fn queue_staging(&mut self, group: GroupId, chunk: Option<(NodeId, SegmentChunk, Bytes)>) {
        let staging = Staging::new(self.disk.clone(), self.group_dir(group), group);
        self.arrivals.jobs.push(StagingJob { group, staging, chunk });
    }

    pub(super) fn chunk_stored(&mut self, done: StagingJobDone, outside: &mut impl Outside<D>) {
        let StagingJobDone { group, from, chunk, stored } = done;
        let bytes = match stored {
            _ if self.rounds.has_failed() => return,
            Ok(bytes) => bytes,
            Err(AdoptError::SyncFailed { source, .. }) => {
                return self.rounds.fail(&source, outside);
            }
            Err(error) => {
                tracing::warn!(partition = self.logs.name_of(group), %error, "a shipped segment cannot be stored now");
                0
            }
        };
        self.logs.bytes_appended += bytes.saturating_sub(chunk.at);
        send_side(group, from, SideMessage::Stored { chunk, bytes }, Vec::new(), outside);
    }
}
