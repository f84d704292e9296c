//! Copies sealed segment files from a leader to another replica, which is called segment shipping. The sender reads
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
    thresholds: ShippingThresholds,
}

/// Decides whether a leader sends its sealed segments as files, or entry by entry.
#[derive(Clone, Copy, Debug)]
pub struct ShippingThresholds {
    /// Files are sent only if Raft would send at least this many bytes.
    pub bytes_min: u64,
    /// The maximum ratio of the files' size to the size of the entry headers that a follower lacks. It applies only if
    /// the follower already has part of the log.
    pub ratio_max: u64,
}

impl ShippingThresholds {
    /// Returns whether to send `segments` to a follower that lacks the entries from the index `from`.
    fn favour_files(self, range: EntryRange, segments: &[SealedSegment], from: Index) -> bool {
        let file_bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();

        // Raft sends a header for each entry that compaction removed, so a small file can cost gigabytes.
        let missing_entries = range.last.index.next().since(from);
        let header_bytes = missing_entries.saturating_mul(HEADER_BYTES as u64);

        if from <= range.previous.index.next() {
            return file_bytes.max(header_bytes) >= self.bytes_min;
        }

        header_bytes >= self.bytes_min && header_bytes.saturating_mul(self.ratio_max) >= file_bytes
    }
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
            thresholds: ShippingThresholds {
                bytes_min: limits::SHIPPED_BYTES_MIN,
                ratio_max: 1,
            },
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
    /// Replaces the thresholds, for simulations with tiny segments.
    #[must_use]
    pub fn with_shipping(mut self, thresholds: ShippingThresholds) -> Self {
        self.shipments.thresholds = thresholds;
        self
    }

    pub(crate) fn ship(
        &mut self,
        (group, peer): (GroupId, NodeId),
        order: ShipOrder<Payload>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let thresholds = self.shipments.thresholds;
        let Some(open) = self.logs.touch(group) else {
            return;
        };

        match order {
            ShipOrder::List { committed, from } => {
                let found = open
                    .log
                    .sealed_segments(committed)
                    .filter(|(range, segments)| {
                        segments.len() <= limits::SHIPPED_SEGMENTS_MAX
                            && thresholds.favour_files(*range, segments, from)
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
