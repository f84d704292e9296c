//! Repairs corrupt logs. Repairs run with the other file operations, once no other job uses the log.

use std::path::PathBuf;

use bytes::Bytes;
use raftline_collections::GroupMap;
use raftline_proto::ids::{EntryRange, GroupId, HardState, Index, NodeId, Position};
use raftline_shard::types::{Event, RepairOrder, RepairOutcome, SideMessage};
use raftline_storage::repair::{Patched, Repair, discard, salvage};
use raftline_storage::ship::Staging;
use raftline_storage::{Disk, EntriesRead, InstallError};

use super::background_reads::BackgroundRead;
use super::replica_reads::send_side;
use super::{Environment, Executor};
use crate::limits;
use crate::payload::Payload;

/// The damaged logs of a shard.
pub(crate) struct Repairs<D: Disk> {
    damaged: GroupMap<DamagedLog<D>>,
}

/// A log that is out of use because it lost data, or because segment files copied from the leader are replacing it.
pub(crate) struct DamagedLog<D: Disk> {
    /// The number of background jobs that are still preallocating disk space for the damaged log.
    allocations: usize,
    /// The file in which a read failed.
    pub(crate) suspect: Option<PathBuf>,
    repair: Option<Repair<D>>,
    /// The pending repair work: one request for this replica itself (key `None`), and one for each peer that asked for
    /// entries. Sorted by descending key, so the next one is last.
    orders: Vec<(Option<NodeId>, RepairOrder<Payload>)>,
}

impl<D: Disk> DamagedLog<D> {
    /// Adds an order, which replaces any earlier one for the same `peer`.
    fn set_order(&mut self, peer: Option<NodeId>, order: RepairOrder<Payload>) {
        self.orders.retain(|(other, _)| *other != peer);
        let at = self.orders.partition_point(|(other, _)| *other > peer);
        self.orders.insert(at, (peer, order));
    }
}

/// One step of a log repair, to run on another thread.
pub(crate) struct RepairJob<D: Disk> {
    disk: D,
    dir: PathBuf,
    group: GroupId,
    floor: Position,
    suspect: Option<PathBuf>,
    repair: Option<Repair<D>>,
    order: RepairOrder<Payload>,
}

/// The result of a [`RepairJob`].
pub(crate) struct RepairJobDone<D: Disk> {
    group: GroupId,
    repair: Option<Repair<D>>,
    result: Result<RepairResult, InstallError>,
}

enum RepairResult {
    Own(RepairOutcome),
    /// The result of replacing a follower's log with segment files copied from the leader: the position up to which the
    /// log is now fsynced, and its commit index. After an error, the log is unchanged.
    Installed(Result<(Position, Index), InstallError>),
    Salvaged {
        to: NodeId,
        range: EntryRange,
        entries: Option<Bytes>,
    },
}

impl<D: Disk> RepairJob<D> {
    pub(crate) fn run(self) -> RepairJobDone<D> {
        let Self {
            disk,
            dir,
            group,
            floor,
            suspect,
            mut repair,
            order,
        } = self;

        let outcome = match (order, &mut repair) {
            (RepairOrder::Locate, _) => {
                // A log that cannot be read is rebuilt instead of repaired.
                repair = Repair::locate(disk, &dir, group, floor, suspect.as_deref())
                    .ok()
                    .flatten();
                Ok(repair.as_ref().map_or(RepairOutcome::Failed, |repair| {
                    RepairOutcome::Lacks(repair.missing())
                }))
            }
            (RepairOrder::Patch(entries), Some(repair)) => {
                repair.patch(entries.bytes()).map(|patched| match patched {
                    Patched::Missing(range) => RepairOutcome::Lacks(range),
                    Patched::Complete => RepairOutcome::Done,
                })
            }
            (RepairOrder::Patch(_), None) => Ok(RepairOutcome::Failed),
            (RepairOrder::Discard, _) => {
                discard(&disk, &dir, group, floor).map(|()| RepairOutcome::Done)
            }
            (RepairOrder::Install { range, manifest }, _) => {
                let result =
                    match Staging::new(disk, dir, group).install(range, manifest.bytes(), floor) {
                        Err(error @ InstallError::SyncFailed { .. }) => Err(error),
                        installed => Ok(RepairResult::Installed(
                            installed.map(|floor| (floor, range.last.index)),
                        )),
                    };

                return RepairJobDone {
                    group,
                    repair,
                    result,
                };
            }
            (RepairOrder::Serve { to, range }, _) => {
                let entries = salvage(&disk, &dir, range, limits::REPAIR_BYTES_MAX)
                    .ok()
                    .flatten();
                return RepairJobDone {
                    group,
                    repair,
                    result: Ok(RepairResult::Salvaged { to, range, entries }),
                };
            }
        };

        RepairJobDone {
            group,
            repair,
            result: outcome.map(RepairResult::Own),
        }
    }
}

impl<D: Disk> Repairs<D> {
    pub(crate) fn new() -> Self {
        Self {
            damaged: GroupMap::default(),
        }
    }

    /// Notes that a background job has finished preallocating disk space for the group's damaged log.
    pub(crate) fn allocated(&mut self, group: GroupId) {
        if let Some(damaged) = self.damaged.get_mut(&group) {
            damaged.allocations = damaged.allocations.saturating_sub(1);
        }
    }

    /// Abandons the repair of a deleted replica's log. Returns the number of background jobs that are still
    /// preallocating disk space for that log.
    pub(crate) fn forget(&mut self, group: GroupId) -> usize {
        self.damaged
            .remove(&group)
            .map_or(0, |damaged| damaged.allocations)
    }
}

impl<D: Disk> Executor<D> {
    /// Closes a log and marks it for repair.
    pub(crate) fn set_damaged(&mut self, group: GroupId) -> &mut DamagedLog<D> {
        let allocations = self.logs.close(group);
        self.openings.stop_replay(group);
        self.repairs
            .damaged
            .get_or_insert_with(group, || DamagedLog {
                allocations,
                suspect: None,
                repair: None,
                orders: Vec::new(),
            })
    }

    pub(crate) fn repair(
        &mut self,
        group: GroupId,
        order: RepairOrder<Payload>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if matches!(order, RepairOrder::Discard) {
            // Move to a new term, so that all of this replica's acknowledgements belong to earlier terms. As a joining
            // replica, it helps to elect no later leader.
            let term = self.state.get(group).hard_state.term.next();
            self.state.set_hard_state(
                group,
                HardState {
                    term,
                    voted_for: None,
                    joining: true,
                },
            );

            self.set_damaged(group);
        }

        if matches!(order, RepairOrder::Install { .. }) {
            if !self.logs.groups.contains_key(&group) {
                // The log has just failed, and the shard will be notified.
                return;
            }
            self.set_damaged(group);
        }

        match (self.repairs.damaged.get_mut(&group), order) {
            (Some(damaged), order @ RepairOrder::Serve { to, .. }) => {
                damaged.set_order(Some(to), order)
            }
            (Some(damaged), order) => damaged.set_order(None, order),
            (None, RepairOrder::Serve { to, range }) => {
                self.defer(group, BackgroundRead::Range { to, range }, outside, answers)
            }
            // The shard closed the replica itself: the files are intact, but their last entries are missing.
            (None, _) => answers.push(Event::Repaired {
                group,
                outcome: RepairOutcome::Failed,
            }),
        }
    }

    pub(crate) fn serve_range(
        &mut self,
        group: GroupId,
        to: NodeId,
        range: EntryRange,
        found: Option<EntriesRead>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        // If the log is still being opened, the peer asks again later.
        let Some(open) = self.logs.touch(group) else {
            return;
        };

        let EntryRange { previous, last } = range;
        let is_held = open.log.holds(previous) && open.log.holds(last);
        let read = is_held.then(|| {
            let from = previous.index.next();
            let up_to = last.index.next();
            found.map_or_else(
                || open.log.read_entries(from, up_to, limits::REPAIR_BYTES_MAX),
                Ok,
            )
        });

        match read.transpose() {
            Ok(read) => send_side(
                group,
                to,
                SideMessage::Range(range),
                read.unwrap_or_default().parts.into_vec(),
                outside,
            ),
            Err(error) => self.read_failed(group, &error, outside, answers),
        }
    }

    /// Returns the next job that repairs a log. Run it only after the sync rounds that are running now. A log is skipped
    /// until its group's term and vote are fsynced, because Raft assumes that they are durable when the repaired log is
    /// reopened.
    pub(crate) fn next_repair(&mut self) -> Option<RepairJob<D>> {
        let ready = self.repairs.damaged.iter().filter(|(group, damaged)| {
            let is_quiet = damaged.allocations == 0 && !self.compactions.is_compacting(**group);
            !damaged.orders.is_empty() && is_quiet && !self.state.is_due_for(**group)
        });
        let ready: Vec<GroupId> = ready.map(|(group, _)| *group).collect();
        let group = ready
            .into_iter()
            .find(|group| self.journal.release(*group))?;
        let disk = self.disk.clone();
        let dir = self.group_dir(group);
        let floor = self.state.get(group).floor;
        let damaged = self.repairs.damaged.get_mut(&group)?;
        let (_, order) = damaged.orders.pop()?;

        Some(RepairJob {
            disk,
            dir,
            group,
            floor,
            suspect: damaged.suspect.clone(),
            repair: damaged.repair.take(),
            order,
        })
    }

    fn note_installed(
        &mut self,
        group: GroupId,
        installed: Result<(Position, Index), InstallError>,
        outside: &mut impl Environment<D>,
    ) {
        match installed {
            Ok((floor, through)) => {
                // Without the floor, opening the log would rewrite all of the installed data.
                self.state.note_floor(group, floor);
                self.state.note_commit(group, through);
                self.rounds.note_lazy();
                self.write_floors();
                outside.segments_installed(group, through);
            }
            Err(error) => {
                tracing::warn!(partition = self.logs.name_of(group), %error,
                    "failed to install the segment files that were copied from the leader, so this replica \
                     is still behind the leader. If this repeats, check the disk and its free space")
            }
        }
    }

    pub(crate) fn repair_done(
        &mut self,
        done: RepairJobDone<D>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let RepairJobDone {
            group,
            repair,
            result,
        } = done;
        if let Err(InstallError::SyncFailed { source, .. }) = &result {
            return self.rounds.fail(source, outside);
        }

        // The group may have been deleted meanwhile.
        let Some(damaged) = self.repairs.damaged.get_mut(&group) else {
            return;
        };

        damaged.repair = repair;
        let outcome = match result {
            Ok(RepairResult::Own(outcome)) => outcome,
            Ok(RepairResult::Installed(installed)) => {
                self.repairs.damaged.remove(&group);
                self.note_installed(group, installed, outside);
                return answers.push(Event::Repaired {
                    group,
                    outcome: RepairOutcome::Done,
                });
            }
            Ok(RepairResult::Salvaged { to, range, entries }) => {
                return send_side(
                    group,
                    to,
                    SideMessage::Range(range),
                    entries.into_iter().collect(),
                    outside,
                );
            }
            Err(error) => {
                tracing::warn!(partition = self.logs.name_of(group), %error,
                    "failed to repair the log, so this replica remains damaged. If this repeats, check the \
                     disk and its free space");
                RepairOutcome::Failed
            }
        };

        if outcome == RepairOutcome::Done {
            self.repairs.damaged.remove(&group);
            outside.group_repaired(group);
        }
        answers.push(Event::Repaired { group, outcome });
    }
}
