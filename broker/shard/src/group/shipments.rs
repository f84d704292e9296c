//! Copies ("ships") sealed segments as whole files to a follower that holds none of the leader's log, or that lacks
//! many compacted entries (Raft §7; docs/decisions/0028).
//!
//! 1. The leader pauses normal replication to the follower, and sends chunks of several segments at once. Each response
//!    says where to continue.
//! 2. When all chunks are stored, the follower replaces its log with the segments, and restarts its replica.
//! 3. Normal replication sends the remaining entries, or all entries if the copying fails.
//!
//! Raft is unaware of the copying. That is safe because only committed entries are copied, and they replace a log that
//! lacks the last of them. The leader counts them only once the follower acknowledges them.

use super::{Group, Replayed, Stage, Turn};
use crate::limits::{SHIPPED_AT_ONCE, SHIPPING_FAILURES_MAX};
use crate::pacer::MESSAGE_BYTES_MAX;
use crate::types::{DiskSpace, Effect, RepairOrder, SegmentChunk, ShipOrder, SideMessage};
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::ids::{EntryRange, GroupId, Index, NodeId, SealedSegment, Term};
use raftline_proto::time::Monotonic;

/// The progress of copying sealed segment files to one follower. It is dropped when the follower no longer needs the
/// files, when the follower goes down, or when the term changes.
#[derive(Debug)]
pub(super) struct Shipment {
    to: NodeId,
    term: Term,
    previous: Index,
    /// The first entry that the follower lacks.
    from: Index,
    phase: ShipmentPhase,
    /// The segment files that the leader is copying to the follower, in log order, as they were last listed on disk.
    segments: Vec<SegmentProgress>,
    /// How often the leader's copying of segment files has failed, because the follower rejected a chunk or a segment
    /// changed.
    failures: u32,
    /// How often in a row the follower did not answer in time, while the leader was copying segment files to it.
    timeouts: u32,
    /// When the leader resends the messages about copied segment files that the follower has not answered.
    resend_at: Option<Monotonic>,
    /// When the leader next tries to send a chunk of a segment file, after its rate limit for lagging followers delayed
    /// one.
    paced_until: Option<Monotonic>,
}

#[derive(Debug)]
enum ShipmentPhase {
    Unlisted,
    Listing,
    Sending(EntryRange),
    /// Copying segment files was abandoned, and the follower receives entries through normal replication.
    GivenUp,
}

#[derive(Debug)]
struct SegmentProgress {
    segment: SealedSegment,
    stored: u64,
    is_in_flight: bool,
}

impl Shipment {
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        self.resend_at.into_iter().chain(self.paced_until).min()
    }

    /// Returns whether all listed files end before the entry `index`.
    fn ends_before(&self, index: Index) -> bool {
        matches!(self.phase, ShipmentPhase::Sending(range) if range.last.index < index)
    }

    /// Sends the follower the next chunks of segment files, or other messages of the copying that are due. Returns the
    /// number of chunk bytes sent.
    fn advance<P>(
        &mut self,
        (group, committed): (GroupId, Index),
        paced: &[NodeId],
        turn: &mut Turn<'_, P>,
    ) -> u64 {
        let now = turn.now.monotonic;
        let peer = self.to;
        let is_overdue = self.resend_at.take_if(|at| *at <= now).is_some();
        self.timeouts += u32::from(is_overdue);
        self.paced_until = None;

        if self.failures.max(self.timeouts) > SHIPPING_FAILURES_MAX {
            self.phase = ShipmentPhase::GivenUp;
            self.resend_at = None;
        }

        let mut give = |order| turn.effects.push(Effect::Ship { group, peer, order });
        if matches!(self.phase, ShipmentPhase::Unlisted) {
            self.phase = ShipmentPhase::Listing;
            give(ShipOrder::List {
                committed,
                from: self.from,
            });
        }

        let (ShipmentPhase::Sending(range), all) = (&self.phase, &mut self.segments) else {
            return 0;
        };

        let resend_at = now + turn.config.timings.election_max * (self.timeouts + 1);
        if self.resend_at.is_none() && all.iter().all(|it| it.stored == it.segment.bytes) {
            give(ShipOrder::Conclude {
                term: self.term,
                range: *range,
                segments: all.iter().map(|it| it.segment).collect(),
            });
            self.resend_at = Some(resend_at);
        }

        let mut sent = 0;
        for progress in all
            .iter_mut()
            .filter(|it| it.stored < it.segment.bytes)
            .take(SHIPPED_AT_ONCE)
        {
            progress.is_in_flight &= !is_overdue;
            if !progress.is_in_flight {
                let bytes_max = turn
                    .config
                    .in_flight_bytes_max
                    .clamp(CHUNK_BYTES_MIN, MESSAGE_BYTES_MAX)
                    .min(progress.segment.bytes - progress.stored);

                if paced.contains(&peer) {
                    if turn.pacer.grant(now).is_none() {
                        self.paced_until = Some(now + PACED_WAIT);
                        continue;
                    }
                    turn.pacer.spend(bytes_max);
                }

                give(ShipOrder::Send {
                    chunk: SegmentChunk {
                        previous: self.previous,
                        segment: progress.segment,
                        at: progress.stored,
                    },
                    bytes_max,
                });

                progress.is_in_flight = true;
                sent += bytes_max;
            }

            self.resend_at.get_or_insert(resend_at);
        }

        sent
    }
}

/// The leader's side of copying segment files to a follower.
impl Group {
    /// Returns whether the follower is sent whole segment files, instead of single entries starting at index `from`.
    /// Starts copying the files if the follower may qualify. The log is compacted through `compacted`.
    pub fn ships(&mut self, to: NodeId, from: Index, compacted: Index) -> bool {
        let Stage::Open(raft) = &self.stage else {
            return false;
        };

        let term = raft.term();
        let previous = raft.start().previous.index;
        if !may_need_files(from, previous, compacted)
            || raft.commit() <= from
            || self.is_witness(to)
        {
            return false;
        }

        if let Some(shipment) = self.shipment(to) {
            shipment.from = from;
            return !matches!(shipment.phase, ShipmentPhase::GivenUp)
                && !shipment.ends_before(from);
        }

        self.shipments.push(Shipment {
            to,
            term,
            previous,
            from,
            phase: ShipmentPhase::Unlisted,
            failures: 0,
            timeouts: 0,
            resend_at: None,
            paced_until: None,
            segments: Vec::new(),
        });

        true
    }

    /// Returns the followers to which segment files are being copied.
    pub fn shipment_targets(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.shipments.iter().map(|shipment| shipment.to)
    }

    /// Sends, on the leader, the next chunks of all segment files that it is copying to followers. Followers in `paced`
    /// are subject to the rate limit for lagging replicas. Returns the bytes sent to each follower.
    pub fn ship<P>(
        &mut self,
        paced: &[NodeId],
        compacted: Index,
        turn: &mut Turn<'_, P>,
    ) -> Vec<(NodeId, u64)> {
        let Stage::Open(raft) = &self.stage else {
            return Vec::new();
        };

        let previous = raft.start().previous.index;
        self.shipments.retain_mut(|shipment| {
            if core::mem::replace(&mut shipment.previous, previous) != previous
                && !matches!(shipment.phase, ShipmentPhase::GivenUp)
            {
                // Retention deleted the first segments, so list again. Progress on the remaining ones is kept.
                shipment.phase = ShipmentPhase::Unlisted;
            }

            let follower = raft
                .peers()
                .find(|peer| peer.node == shipment.to && peer.alive);
            let Some(from) = follower.map(|follower| follower.received.next()) else {
                return false;
            };

            shipment.term == raft.term()
                && may_need_files(from, previous, compacted)
                && !shipment.ends_before(from)
        });

        self.shipments.shrink_to_fit();
        let sent = self.shipments.iter_mut().map(|shipment| {
            (
                shipment.to,
                shipment.advance((self.id, raft.commit()), paced, turn),
            )
        });
        sent.filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// Handles the executor's list of the sealed segments to copy to a follower. `None` means that there are none to
    /// copy, or that they changed while being copied.
    pub fn on_sealed(&mut self, to: NodeId, found: Option<(EntryRange, Vec<SealedSegment>)>) {
        let Some(shipment) = self.shipment(to) else {
            return;
        };

        shipment.resend_at = None;
        shipment.phase = match (&shipment.phase, found) {
            (ShipmentPhase::Listing, Some((range, segments))) => {
                let before = core::mem::take(&mut shipment.segments);
                let progress = |segment: SealedSegment| {
                    let known = before
                        .get(before.partition_point(|it| it.segment.first < segment.first))
                        .filter(|it| it.segment == segment);
                    SegmentProgress {
                        segment,
                        stored: known.map_or(0, |it| it.stored),
                        is_in_flight: false,
                    }
                };

                shipment.segments = segments.into_iter().map(progress).collect();
                ShipmentPhase::Sending(range)
            }
            (ShipmentPhase::Listing | ShipmentPhase::GivenUp, _) => ShipmentPhase::GivenUp,
            (ShipmentPhase::Unlisted, _) => ShipmentPhase::Unlisted,
            (ShipmentPhase::Sending(..), _) => {
                shipment.failures += 1;
                ShipmentPhase::Unlisted
            }
        };
    }

    /// Handles a follower's response to a chunk of a segment file that is being copied to it.
    pub fn on_stored(&mut self, from: NodeId, chunk: SegmentChunk, bytes: u64) {
        let Some(shipment) = self
            .shipment(from)
            .filter(|shipment| shipment.previous == chunk.previous)
        else {
            return;
        };

        let Some(progress) = shipment
            .segments
            .iter_mut()
            .find(|it| (it.segment, it.stored) == (chunk.segment, chunk.at))
        else {
            return;
        };

        progress.stored = bytes.min(chunk.segment.bytes);
        progress.is_in_flight = false;
        shipment.failures += u32::from(bytes <= chunk.at);
        shipment.timeouts = 0;
        shipment.resend_at = None;
    }

    /// Returns how many bytes of copied segment files a follower has stored.
    pub(super) fn bytes_shipped(&self, to: NodeId) -> u64 {
        let under_way = self
            .shipments
            .iter()
            .filter(|it| it.to == to && !matches!(it.phase, ShipmentPhase::GivenUp));
        under_way
            .flat_map(|it| &it.segments)
            .map(|progress| progress.stored)
            .sum()
    }

    fn shipment(&mut self, to: NodeId) -> Option<&mut Shipment> {
        self.shipments.iter_mut().find(|shipment| shipment.to == to)
    }
}

/// The follower's side of copying segment files from the leader.
impl Group {
    /// Stores a chunk of a segment file from the leader. Rejects the chunk if disk space is low, or if it comes from a
    /// former leader.
    pub fn on_chunk<P>(
        &self,
        from: NodeId,
        chunk: SegmentChunk,
        bytes: Option<P>,
        turn: &mut Turn<'_, P>,
    ) {
        let (group, Stage::Open(raft)) = (self.id, &self.stage) else {
            return;
        };

        let is_wanted = raft.leader().is_none_or(|leader| leader == from)
            && turn.admission.disk == DiskSpace::Enough;
        turn.effects.push(match bytes.filter(|_| is_wanted) {
            Some(bytes) => Effect::Ship {
                group,
                peer: from,
                order: ShipOrder::Store { chunk, bytes },
            },
            None => Effect::SendSide {
                group,
                to: from,
                message: SideMessage::Stored { chunk, bytes: 0 },
            },
        });
    }

    /// Returns whether segment files copied from the leader may replace the log. A late or duplicate install message
    /// must not remove entries that were acknowledged in the meantime.
    pub fn may_install(&self, from: NodeId, term: Term, range: EntryRange) -> bool {
        let Stage::Open(raft) = &self.stage else {
            return false;
        };

        // The files end with a committed entry. A log without that entry holds no committed entry that they lack.
        let last = raft.last();
        let lacks_last = last.index < range.last.index || last.term < range.last.term;

        (raft.leader(), raft.term()) == (Some(from), term) && lacks_last
    }

    /// Replaces the log with the segment files copied from the leader. The replica takes no part in Raft until it has
    /// loaded the new log.
    pub fn install<P>(&mut self, range: EntryRange, manifest: P, turn: &mut Turn<'_, P>) {
        self.refuse_reads(turn);
        self.stage = Stage::Opening(Replayed::default());
        turn.effects.push(Effect::Repair {
            group: self.id,
            order: RepairOrder::Install { range, manifest },
        });
    }
}

/// Returns whether files may be cheaper than entries for a follower that lacks the entries from the index `from`. The
/// leader's log starts after `previous`.
fn may_need_files(from: Index, previous: Index, compacted: Index) -> bool {
    from <= previous.next() || from <= compacted
}

const CHUNK_BYTES_MIN: u64 = 1 << 10;
const PACED_WAIT: Duration = Duration::from_millis(10);
