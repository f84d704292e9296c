//! Repairs a corrupt replica (docs/decisions/0024). The replica is offline meanwhile, so it does not vote, lead or
//! serve clients.
//!
//! The replica requests the damaged range of entries from each other replica in turn, which needs no majority. If none
//! can help, a partition's replica asks the controller for a full rebuild (`Group::take_corruption_report`). A rebuild
//! needs a majority, so the replica also keeps requesting the range, with backoff.
//!
//! A replica of the metadata group is not rebuilt that way. Its log is small, so it discards the log once a leader has
//! shown that the other replicas form a majority.

use super::{Group, Stage, Turn};
use crate::types::{Effect, RepairOrder, RepairOutcome, SideMessage};
use alloc::vec::Vec;
use raftline_proto::ids::{EntryRange, GroupId, NodeId};
use raftline_proto::time::Monotonic;

/// The progress of a corrupt replica's repair.
#[derive(Debug)]
pub(super) struct RepairProgress {
    /// The range of entries that is corrupt in this replica's log, and that it requests from the other replicas.
    range: Option<EntryRange>,
    /// The id of the ReadIndex requests that a corrupt metadata replica sends. An answer proves that the other replicas
    /// form a majority, so that this replica may discard its log.
    ticket: u64,
    /// How often this replica has asked another replica for the entries that are corrupt in its own log.
    asked: u32,
    /// True if a leader confirmed that the other replicas form a majority without this corrupt one, while a step of the
    /// repair was still running on disk.
    has_majority: bool,
    /// When this corrupt replica next asks another replica for help. `None` while a repair step is running on disk, or
    /// if there is nothing to request.
    pub(super) due: Option<Monotonic>,
}

impl RepairProgress {
    pub(super) fn begin<P>(group: GroupId, turn: &mut Turn<'_, P>) -> Self {
        turn.effects.push(Effect::Repair {
            group,
            order: RepairOrder::Locate,
        });

        // The tickets of reads count up from the boot id, so count down to avoid them.
        let ticket = turn.config.boot.0.wrapping_sub(turn.now.monotonic.0);
        Self {
            range: None,
            ticket,
            asked: 0,
            has_majority: false,
            due: None,
        }
    }

    /// Returns whether this replica has failed so often to fetch its corrupt entries from other replicas that the whole
    /// replica should be rebuilt.
    pub(super) const fn is_exhausted(&self) -> bool {
        self.asked > RANGE_REQUESTS_MAX
    }
}

impl Group {
    fn repair_progress(&mut self) -> Option<&mut RepairProgress> {
        self.stage.closed_mut()?.repair.as_deref_mut()
    }

    /// Handles the result of a repair step after which the log still cannot be reopened.
    pub fn on_repair_outcome(
        &mut self,
        outcome: RepairOutcome,
        now: Monotonic,
        wait: core::time::Duration,
    ) {
        let may_discard = self.id == GroupId::METADATA;
        let Some(healing) = self.repair_progress() else {
            return;
        };

        match outcome {
            RepairOutcome::Lacks(range) if healing.range != Some(range) => {
                *healing = RepairProgress {
                    range: Some(range),
                    asked: 0,
                    has_majority: false,
                    due: Some(now),
                    ..*healing
                };
            }
            RepairOutcome::Lacks(_) => {
                healing.due = Some(
                    now + wait
                        * healing
                            .asked
                            .saturating_sub(RANGE_REQUESTS_MAX)
                            .min(WAITS_MAX),
                )
            }
            RepairOutcome::Failed => {
                (healing.asked, healing.due) = (
                    RANGE_REQUESTS_MAX + 1,
                    (may_discard || healing.range.is_some()).then_some(now + wait),
                )
            }
            RepairOutcome::Done => {}
        }
    }

    /// Handles, on a corrupt replica, another replica's response to its request for intact copies of the corrupt
    /// entries.
    pub fn on_range<P>(&mut self, range: EntryRange, entries: Option<P>, turn: &mut Turn<'_, P>) {
        if self.awaits(|healing| healing.range == Some(range)) {
            match entries {
                Some(entries) => turn.effects.push(Effect::Repair {
                    group: self.id,
                    order: RepairOrder::Patch(entries),
                }),
                None => self.on_repair_outcome(
                    RepairOutcome::Lacks(range),
                    turn.now.monotonic,
                    turn.config.timings.election_max,
                ),
            }
        }
    }

    /// Handles a ReadIndex response during a repair. If this corrupt metadata replica sent the request, the response
    /// proves that the other replicas form a majority, so its log can be discarded.
    pub fn on_majority_confirmed<P>(&mut self, ticket: u64, turn: &mut Turn<'_, P>) {
        let group = self.id;
        let Some(healing) = self
            .repair_progress()
            .filter(|it| group == GroupId::METADATA && it.ticket == ticket)
        else {
            return;
        };

        healing.has_majority = healing.due.take().is_none();
        if !healing.has_majority {
            turn.effects.push(Effect::Repair {
                group,
                order: RepairOrder::Discard,
            });
        }
    }

    /// Returns whether this corrupt replica's repair is waiting for the response that `has_asked` describes, and ends
    /// the wait if so.
    fn awaits(&mut self, has_asked: impl Fn(&RepairProgress) -> bool) -> bool {
        self.repair_progress()
            .is_some_and(|healing| has_asked(healing) && healing.due.take().is_some())
    }

    /// Sends a corrupt replica's requests to the other replicas when they are due. After a completed repair, tells the
    /// other replicas that this replica is back online.
    pub fn tick_repair<P>(&mut self, turn: &mut Turn<'_, P>) {
        let now = turn.now.monotonic;
        let wait = turn.config.timings.election_max;
        if let Stage::Open(raft) = &self.stage
            && self.reopened.take_if(|due| *due <= now).is_some()
            && raft.leader().is_none()
        {
            self.reopened = Some(now + wait);
            send(self.id, &self.others_up(turn), SideMessage::Reopened, turn);
        }

        if self
            .repair_progress()
            .and_then(|healing| healing.due)
            .is_none_or(|due| now < due)
        {
            return;
        }

        let group = self.id;
        let others = self.others_up(turn);
        let Some(healing) = self.repair_progress() else {
            return;
        };
        if healing.has_majority {
            let ticket = healing.ticket;
            return self.on_majority_confirmed(ticket, turn);
        }

        if group == GroupId::METADATA && healing.is_exhausted() {
            send(
                group,
                &others,
                SideMessage::ReadIndex {
                    ticket: healing.ticket,
                },
                turn,
            );
        }

        if let Some(range) = healing.range.filter(|_| !others.is_empty()) {
            send(
                group,
                &[others[healing.asked as usize % others.len()]],
                SideMessage::FetchRange(range),
                turn,
            );
            healing.asked += 1;
        }

        healing.due = Some(
            now + wait
                * healing
                    .asked
                    .saturating_sub(RANGE_REQUESTS_MAX)
                    .clamp(1, WAITS_MAX),
        );
    }

    /// Returns the other live brokers that have a replica of this group.
    fn others_up<P>(&self, turn: &Turn<'_, P>) -> Vec<NodeId> {
        let has_replica =
            |node: &NodeId| self.id == GroupId::METADATA || self.replicas.contains(node);
        turn.peers
            .alive()
            .iter()
            .copied()
            .filter(|node| *node != self.node && has_replica(node))
            .collect()
    }
}

fn send<P>(group: GroupId, nodes: &[NodeId], message: SideMessage, turn: &mut Turn<'_, P>) {
    turn.effects.extend(nodes.iter().map(|to| Effect::SendSide {
        group,
        to: *to,
        message,
    }));
}

/// The number of requests for a damaged range of entries before the whole replica is rebuilt. With three replicas, each
/// of the other two is asked twice.
const RANGE_REQUESTS_MAX: u32 = 4;
/// The longest pause, in election timeouts, between two requests in which a corrupt replica asks other replicas for
/// intact entries.
const WAITS_MAX: u32 = 10;
