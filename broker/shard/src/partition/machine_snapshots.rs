//! Tracks the snapshots that a state machine, such as the group coordinator, writes into its partition's log. The shard
//! remembers where the parts of the last complete snapshot are, and does not parse them. Snapshots only save time:
//! replaying the log before them gives the same state.

use super::Partition;
use super::produce::{Receipt, not_proposed, refuse};
use crate::group::context::Context;
use crate::types::{DiskSpace, Effect, ProduceError, Reply, RequestId, SnapshotWrite};
use alloc::vec::Vec;
use raftline_proto::command::Command;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{EntryId, Index};
use raftline_proto::time::Timestamp;

/// The positions of the committed snapshot parts.
#[derive(Debug, Default)]
pub(crate) struct MachineSnapshots {
    /// The indexes of the log entries that hold the parts of the state machine's last complete snapshot.
    last: Vec<Index>,
    /// The entries that hold the parts committed so far of a snapshot that is not complete yet.
    reading: Vec<EntryId>,
}

impl MachineSnapshots {
    /// Records a committed snapshot part.
    pub fn committed(&mut self, id: EntryId, part: u32, is_last: bool) {
        // Parts from different terms never combine: a new leader starts its own snapshot.
        if part == 0
            || self
                .reading
                .last()
                .is_some_and(|before| before.term != id.term)
        {
            self.reading.clear();
        }

        if part as usize == self.reading.len() {
            self.reading.push(id);
            if is_last {
                self.last = self.reading.drain(..).map(|id| id.index).collect();
            }
        }
    }

    /// Forgets the snapshots that start at or below the index `through`, because compaction removes their entries from
    /// the log.
    pub fn compacted(&mut self, through: Index) {
        let goes = |first: Option<Index>| first.is_some_and(|first| first <= through);
        if goes(self.last.first().copied()) {
            self.last.clear();
        }
        if goes(self.reading.first().map(|id| id.index)) {
            self.reading.clear();
        }
    }

    /// Forgets all snapshots, because the log was discarded.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// Returns the number of remembered parts, for leak checks.
    pub fn footprint(&self) -> usize {
        self.last.len() + self.reading.len()
    }
}

impl Partition {
    /// Appends one part of the snapshot of the partition's state machine, such as the group coordinator. The reply has
    /// the same form as for a produce request.
    pub fn write_snapshot<P>(&mut self, write: SnapshotWrite, context: &mut Context<'_, '_, P>) {
        let SnapshotWrite {
            request,
            in_term,
            part,
            is_last,
            state,
            deadline,
            ..
        } = write;

        let admission = context.admission();
        let refused = match context.status() {
            Some(status) if status.leads() && status.term() == in_term => {
                // Snapshots may not use the part of the disk reserve that is kept for offset commits.
                match admission.disk {
                    _ if admission.draining => Some(ProduceError::Stopping),
                    DiskSpace::Low {
                        free_bytes,
                        reserve_bytes,
                    } => Some(ProduceError::DiskFull {
                        free_bytes,
                        reserve_bytes,
                    }),
                    DiskSpace::Enough => None,
                }
            }
            Some(status) => Some(status.not_leader_produce()),
            None => Some(ProduceError::NotLeader {
                leader: None,
                term: in_term,
            }),
        };

        if let Some(why) = refused {
            context.effect(refuse(request, why));
            return;
        }

        let base_offset = context.tail().end_offset();
        let start_offset = context.tail().start_offset();
        let command = Command::MachineSnapshot {
            part,
            is_last,
            state,
        };

        match context.propose(EntryBody::Command(command), None) {
            Ok(entry) => {
                let receipt = Receipt {
                    base_offset,
                    start_offset,
                    max_timestamp: Timestamp(0),
                    duplicate: false,
                };
                self.quorum.park(request, entry, deadline, receipt);
            }
            Err(error) => context.effect(refuse(request, not_proposed(error, context.term()))),
        }
    }

    /// Reads one part of the last complete snapshot, so that the partition's state machine can load its state after
    /// this replica became the leader.
    pub fn read_snapshot<P>(
        &self,
        request: RequestId,
        part: u32,
        context: &mut Context<'_, '_, P>,
    ) {
        let start = context.tail().start().previous.index;
        let parts = &self.machine_snapshots.last;
        let is_there = parts.first().is_some_and(|first| *first > start);
        context.effect(match parts.get(part as usize).filter(|_| is_there) {
            Some(index) => Effect::ReadSnapshot {
                request,
                group: context.id(),
                index: *index,
            },
            None => Effect::Reply {
                request,
                reply: Reply::NoSnapshot,
            },
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::Term;

    #[test]
    fn a_snapshot_is_available_from_its_last_part_until_it_is_compacted() {
        let mut snapshots = MachineSnapshots::default();
        let mut commit = |parts: &[(u64, u64, u32, bool)]| {
            for &(term, index, part, is_last) in parts {
                snapshots.committed(EntryId::new(Term(term), Index(index)), part, is_last);
            }
            snapshots.last.clone()
        };
        assert!(commit(&[(1, 5, 0, false), (1, 9, 1, false)]).is_empty());
        assert!(commit(&[(2, 11, 2, true)]).is_empty(), "of another leader");
        assert_eq!(
            commit(&[(2, 12, 0, false), (2, 20, 1, true)]),
            [Index(12), Index(20)]
        );
        assert_eq!(
            commit(&[(2, 30, 0, false), (2, 31, 2, true)]),
            [Index(12), Index(20)],
            "one is missing"
        );
        assert_eq!(commit(&[(2, 32, 1, true)]), [Index(30), Index(32)]);

        snapshots.compacted(Index(29));
        assert_eq!(snapshots.footprint(), 2);
        snapshots.compacted(Index(30));
        assert_eq!(
            snapshots.footprint(),
            0,
            "compaction removes the first part"
        );
    }
}
