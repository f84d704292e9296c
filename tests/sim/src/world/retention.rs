//! Reports retention to the checkers: the deletions of old entries that leaders propose, and each log's start before
//! and after a deletion.

use std::time::Duration;

use raftline_executor::payload::Payload;
use raftline_proto::batch::BatchHeader;
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::{EntryBody, EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::BatchRole;
use raftline_shard::types::Effect;
use raftline_storage::segment::{HEAD_BYTES_MAX, SEGMENT_HEADER_BYTES};
use raftline_storage::{Log, SimDisk};

use super::World;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::WALL_START;
use crate::trace::Place;

/// The start of a log: the id of the entry that precedes its first entry, and its start offset.
type Start = (EntryId, Offset);

/// A leader's proposal to delete the oldest entries of its log because of retention.
pub(super) struct TrimProposal {
    group: GroupId,
    below: Offset,
    reason: TrimReason,
}

impl TrimProposal {
    /// Returns the proposal to delete old entries if `effect` appends one to a log because of retention.
    pub(super) fn of(effect: &Effect<Payload>) -> Option<Self> {
        match effect {
            Effect::Append { entry, .. } => match entry.body {
                EntryBody::Command(Command::TrimTo { offset, reason })
                    if reason != TrimReason::Asked =>
                {
                    Some(Self {
                        group: entry.header.group,
                        below: offset,
                        reason,
                    })
                }
                _ => None,
            },
            _ => None,
        }
    }
}

impl World {
    /// Reports a proposed deletion of old entries to the checkers, with the log size that would remain and the age of
    /// the newest deleted record.
    pub(super) fn report_trim_proposal(
        &mut self,
        life: Life,
        shard: usize,
        decision: &TrimProposal,
    ) {
        let TrimProposal {
            group,
            below,
            reason,
        } = *decision;
        let tiered = self.tiered_batches(life, shard, group);
        let millis = i64::try_from(self.heap.now().0 / 1000).expect("virtual time is short");

        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let Some(log) = unit.executor.log(group) else {
            return;
        };
        let Some(held) = held(log) else { return };

        let left = held
            .iter()
            .filter(|entry| entry.header.base_offset >= below);
        let mut left_bytes =
            header_bytes(log) + left.map(|entry| entry.header.entry_bytes()).sum::<u64>();
        let gone = held.iter().filter(|entry| entry.header.base_offset < below);
        let mut newest = gone.filter_map(|entry| entry.newest).max();

        if let Some(batches) = tiered {
            let (gone, left) =
                batches.split_at(batches.partition_point(|entry| entry.header.base_offset < below));
            if gone.is_empty() {
                return;
            }

            let remote = left
                .iter()
                .filter(|entry| entry.header.base_offset < log.start().1);
            left_bytes += remote.map(|entry| entry.header.entry_bytes()).sum::<u64>();
            newest = gone.iter().filter_map(|entry| entry.newest).max();
        }

        let newest_age_ms = newest.map(|newest| WALL_START + millis - newest.get());

        self.trace(Place::at(life.node, group), "decides", below.0, || {
            format!("to let go of what is below {below}, by {reason}; {left_bytes} bytes are left")
        });

        self.judge.fact(&Fact::TrimProposed {
            life,
            group,
            below,
            reason,
            left_bytes,
            newest_age_ms,
        });

        self.mark(if reason == TrimReason::Age {
            Mark::Outlived
        } else {
            Mark::Retained
        });
    }

    /// Returns the committed batches from a replica's log start offset on, if its partition is tiered.
    fn tiered_batches(
        &mut self,
        life: Life,
        shard: usize,
        group: GroupId,
    ) -> Option<Vec<HeldEntry>> {
        self.judge.checks.ledger().tiers(group)?;
        let start = self.describe(life, shard, group)?.start_offset;

        let entries = self
            .judge
            .checks
            .ledger()
            .entries(group)
            .iter()
            .map(|entry| entry.digest);
        let batches = entries
            .filter(|entry| entry.is_data() && entry.header.next_offset() > start)
            .map(|entry| HeldEntry {
                header: entry.header,
                newest: entry.newest,
                is_marker: matches!(entry.role, BatchRole::Marker(_)),
            });
        Some(batches.collect())
    }

    /// Returns the current start of each of these Raft groups' logs.
    pub(super) fn starts(
        &mut self,
        life: Life,
        shard: usize,
        groups: &[GroupId],
    ) -> Vec<(GroupId, Start)> {
        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return Vec::new();
        };
        let start = |group: &GroupId| Some((*group, unit.executor.log(*group)?.start()));
        groups.iter().filter_map(start).collect()
    }

    /// Reports a deletion of old entries to the checkers if the log's start has advanced past `before`.
    pub(super) fn report_trim(
        &mut self,
        life: Life,
        shard: usize,
        (group, before): (GroupId, Start),
    ) {
        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let Some(log) = unit.executor.log(group) else {
            return;
        };

        let (start, start_offset) = log.start();
        if start.index <= before.0.index || self.users.is_deleted(group) {
            return;
        }

        self.trace(
            Place::at(life.node, group),
            "lets go",
            start.index.0,
            || format!("up to offset {start_offset}, entry {start}"),
        );

        self.judge.fact(&Fact::Trimmed {
            life,
            group,
            start,
            start_offset,
        });
    }

    /// Reports the start of a reopened log to the checkers. The start may have advanced unobserved: the previous
    /// process may have died after deleting old segments, but before that deletion was reported.
    pub(super) fn report_log_start(&mut self, life: Life, shard: usize, group: GroupId) {
        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let Some(log) = unit.executor.log(group) else {
            return;
        };

        let (start, start_offset) = log.start();
        self.judge.fact(&Fact::OpenedAt {
            life,
            group,
            start,
            start_offset,
        });
    }

    /// Reports a log's size and remaining offsets at the end of the run.
    pub(super) fn report_final_size(&mut self, life: Life, shard: usize, group: GroupId) {
        let tiered = self.tiered_batches(life, shard, group).unwrap_or_default();

        // Retention deletes whole segments, and a follower's segment boundaries differ from the leader's.
        let unsettled_bytes_max = self.plan.segment_bytes * 3;
        let kept = Duration::from_millis(self.plan.upkeep.retention_ms_max().unwrap_or(0))
            + self.plan.timings.retention_interval * 2;
        let expired_ms = i64::try_from(self.elapsed().saturating_sub(kept).as_millis())
            .expect("virtual time is short");

        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let Some(log) = unit.executor.log(group) else {
            return;
        };

        let bytes = log.bytes();
        let first = tiered
            .first()
            .map_or(log.next_offset(), |entry| entry.header.base_offset);
        let left = log.next_offset().since(first.min(log.start().1));

        // A marker carries the time of the broker that wrote it. If that clock was ahead, the marker is not old yet, and
        // it keeps its segment and all later ones.
        let is_young = |entry: &HeldEntry| {
            entry.is_marker && entry.newest > Some(Timestamp(WALL_START + expired_ms))
        };
        let has_young_marker =
            self.plan.has_markers() && held(log).iter().flatten().chain(&tiered).any(is_young);

        self.judge.fact(&Fact::FinalBytes {
            life,
            group,
            bytes,
            unsettled_bytes_max,
        });

        // A single broker never trusts its clock again after a jump.
        if self.plan.nodes > 1 && !has_young_marker {
            self.judge.fact(&Fact::FinalAge { life, group, left });
        }
    }
}

/// Returns an upper bound for the total size of a log's segment headers. It allows for the list of voters that a header
/// includes after a membership change.
fn header_bytes(log: &Log<SimDisk>) -> u64 {
    let is_another = |held: HeldEntry| {
        held.header.kind == EntryKind::Membership && held.header.id.index > Index(1)
    };
    let says_more =
        log.start_membership().is_some() || held(log).into_iter().flatten().any(is_another);

    log.segment_count() as u64
        * if says_more {
            HEAD_BYTES_MAX
        } else {
            SEGMENT_HEADER_BYTES
        }
}

/// An entry's header, and the timestamp of its newest record.
struct HeldEntry {
    header: EntryHeader,
    newest: Option<Timestamp>,
    is_marker: bool,
}

/// Reads all entries of a log. Returns `None` if an entry is unreadable, a failure that other checks report.
fn held(log: &Log<SimDisk>) -> Option<Vec<HeldEntry>> {
    let mut from = log.start().0.index.next();
    let up_to = log.last().index.next();
    let mut held = Vec::new();
    while from < up_to {
        let read = log.read_entries(from, up_to, u64::MAX).ok()?;
        for part in &read.parts {
            let mut rest = &part[..];
            while let Ok(header) = EntryHeader::decode(rest) {
                let size = usize::try_from(header.entry_bytes()).expect("entries are small");
                let (entry, after) = rest.split_at_checked(size)?;
                let batch = (header.kind == EntryKind::Data)
                    .then(|| BatchHeader::decode(&entry[HEADER_BYTES..]));
                let batch = batch.and_then(Result::ok);
                let is_marker = batch.is_some_and(|batch| batch.attributes.is_control());
                held.push(HeldEntry {
                    header,
                    newest: batch
                        .filter(|batch| batch.record_count > 0)
                        .map(|batch| batch.max_timestamp),
                    is_marker,
                });

                rest = after;
            }
        }

        from = read.up_to;
    }

    Some(held)
}
