//! Copies sealed segment files from a leader to an empty replica, which is called segment shipping. The sender reads
//! the files in chunks on a reader thread. The receiver writes the chunks as part of its background file operations.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftline_proto::entry::HEADER_BYTES;
use raftline_proto::ids::{EntryRange, GroupId, Index, NodeId, SealedSegment};
use raftline_shard::types::{Event, SegmentChunk, ShipOrder, SideMessage};
use raftline_storage::ship::{Staging, manifest};
use raftline_storage::{Disk, InstallError};

use super::background_reads::BackgroundRead;
use super::replica_reads::send_side;
use super::{Environment, Executor};
use crate::limits;
use crate::payload::Payload;

/// The segment files that this shard's replicas are receiving from their leaders.
pub(crate) struct Shipments<D: Disk> {
    pub(crate) jobs: Vec<StagingJob<D>>,
    /// The logs of followers that have received segment files from their leader, but have not added those files to the
    /// log yet.
    pub(crate) staged: BTreeSet<GroupId>,
    /// The smallest [`replication_bytes`] of sealed segments that a leader on this shard sends to an empty follower as
    /// whole files, instead of entry by entry.
    bytes_min: u64,
}

/// A follower's job that stores a chunk of a segment file from its leader, or discards the files received so far. It
/// runs on another thread.
pub(crate) struct StagingJob<D: Disk> {
    group: GroupId,
    staging: Staging<D>,
    /// The sender, description and data of the chunk to store. `None` discards all segment files received so far.
    chunk: Option<(NodeId, SegmentChunk, Bytes)>,
}

/// The result of storing, on a follower, a chunk of a segment file that its leader is copying to it.
pub(crate) struct StagingJobDone {
    group: GroupId,
    from: NodeId,
    chunk: SegmentChunk,
    stored: Result<u64, InstallError>,
}

impl<D: Disk> Shipments<D> {
    pub(crate) const fn new() -> Self {
        Self {
            jobs: Vec::new(),
            staged: BTreeSet::new(),
            bytes_min: limits::SHIPPED_BYTES_MIN,
        }
    }

    /// Drops the pending work of a group whose directory is being deleted.
    pub(crate) fn forget(&mut self, group: GroupId) {
        self.staged.remove(&group);
        self.jobs.retain(|job| job.group != group);
    }
}

impl<D: Disk> StagingJob<D> {
    pub(crate) fn run(self) -> Option<StagingJobDone> {
        let Some((from, chunk, bytes)) = self.chunk else {
            self.staging.discard(Index(u64::MAX));
            return None;
        };

        if chunk.at == 0 {
            // Retention on the sender may have removed the first segments of an earlier shipment.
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
    /// Sets the smallest total size of sealed segments that is copied to a replica as files, for simulations with tiny
    /// segments.
    #[must_use]
    pub fn with_shipping_from(mut self, bytes: u64) -> Self {
        self.shipments.bytes_min = bytes;
        self
    }

    pub(crate) fn ship(
        &mut self,
        (group, peer): (GroupId, NodeId),
        order: ShipOrder<Payload>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let bytes_min = self.shipments.bytes_min;
        let Some(open) = self.logs.touch(group) else {
            return;
        };

        match order {
            ShipOrder::List { committed } => {
                let found = open
                    .log
                    .sealed_segments(committed)
                    .filter(|(range, segments)| {
                        segments.len() <= limits::SHIPPED_SEGMENTS_MAX
                            && replication_bytes(*range, segments) >= bytes_min
                    });
                answers.push(Event::Sealed { group, peer, found });
            }
            ShipOrder::Send { chunk, bytes_max } => {
                self.defer(
                    group,
                    BackgroundRead::Chunk {
                        peer,
                        chunk,
                        bytes_max,
                    },
                    outside,
                    answers,
                );
            }
            ShipOrder::Conclude {
                term,
                range,
                segments,
            } => send_side(
                group,
                peer,
                SideMessage::Install { term, range },
                vec![manifest(&segments)],
                outside,
            ),
            // Drop the chunk as if it were lost. The sender repeats it.
            ShipOrder::Store { .. } if self.shipments.jobs.len() >= limits::CHUNKS_WAITING_MAX => {}
            ShipOrder::Store { chunk, bytes } => {
                self.shipments.staged.insert(group);
                self.queue_staging(group, Some((peer, chunk, bytes.bytes().clone())));
            }
        }
    }

    /// Discards the segment files that a replica received from its leader but has not added to its log. They become
    /// useless once the log accepts entries through ordinary Raft replication.
    pub(crate) fn discard_staged(&mut self, group: GroupId) {
        if self.shipments.staged.remove(&group) {
            self.queue_staging(group, None);
        }
    }

    fn queue_staging(&mut self, group: GroupId, chunk: Option<(NodeId, SegmentChunk, Bytes)>) {
        let staging = Staging::new(self.disk.clone(), self.group_dir(group), group);
        self.shipments.jobs.push(StagingJob {
            group,
            staging,
            chunk,
        });
    }

    pub(crate) fn chunk_stored(&mut self, done: StagingJobDone, outside: &mut impl Environment<D>) {
        let StagingJobDone {
            group,
            from,
            chunk,
            stored,
        } = done;
        let bytes = match stored {
            _ if self.rounds.has_failed() => return,
            Ok(bytes) => bytes,
            Err(InstallError::SyncFailed { source, .. }) => {
                return self.rounds.fail(&source, outside);
            }
            Err(error) => {
                tracing::warn!(partition = self.logs.name_of(group), %error,
                    "failed to store a segment file that is being copied from the leader, so this replica \
                     is still behind the leader. If this repeats, check the disk and its free space");
                0
            }
        };

        self.logs.bytes_appended += bytes.saturating_sub(chunk.at);
        send_side(
            group,
            from,
            SideMessage::Stored { chunk, bytes },
            Vec::new(),
            outside,
        );
    }
}

/// Returns the least number of bytes that Raft would send for `segments`. It sends a header for each entry that
/// compaction removed, so a small file can cost gigabytes.
fn replication_bytes(range: EntryRange, segments: &[SealedSegment]) -> u64 {
    let file_bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
    let entries = range.last.index.since(range.previous.index);

    file_bytes.max(entries.saturating_mul(HEADER_BYTES as u64))
}
