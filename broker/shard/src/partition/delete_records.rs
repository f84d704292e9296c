//! Deletes records on request (Kafka's DeleteRecords). A command in the log advances the start offset on every replica,
//! and whole segments below that offset are removed from disk.

use super::Partition;
use crate::group::context::Context;
use crate::group::parked_requests::Parked;
use crate::group::tail::Tail;
use crate::limits::{PARKED_DELETIONS_MAX, PENDING_ENTRIES_MAX};
use crate::types::{DeleteError, DeleteUpTo, Effect, RemovalReason, Reply, RequestId, Trim};
use alloc::vec::Vec;
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{EntryId, Index, NodeId, Offset, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::types::ProposeError;

impl Partition {
    /// Handles a client's request to delete the records below an offset.
    pub fn delete_records<P>(
        &mut self,
        request: RequestId,
        up_to: DeleteUpTo,
        deadline: Monotonic,
        context: &mut Context<'_, '_, P>,
    ) {
        let start_offset = context.tail().start_offset();
        let offset = match self.check_deletion(up_to, context) {
            // A committed command or retention has already deleted these records.
            Ok(offset) if offset <= start_offset => {
                context.effect(answer(request, Ok(start_offset)));
                return;
            }
            Ok(offset) => offset,
            Err(why) => {
                context.effect(answer(request, Err(why)));
                return;
            }
        };

        let trim = EntryBody::Command(Command::TrimTo {
            offset,
            reason: TrimReason::Asked,
        });
        let proposed = self
            .producer_snapshot_above_offset(offset, context)
            .and_then(|()| context.propose(trim, None));

        match proposed {
            Ok(entry) => self.deletions.park(request, entry, deadline, ()),
            Err(ProposeError::NotLeader { leader }) => {
                let why = DeleteError::NotLeader {
                    leader,
                    term: context.term(),
                };
                context.effect(answer(request, Err(why)));
            }
            Err(
                ProposeError::Transferring { to: _ }
                | ProposeError::Busy
                | ProposeError::ChangeUnderWay,
            ) => {
                context.effect(answer(request, Err(DeleteError::Busy)));
            }
        }
    }

    /// Validates a deletion, and returns the offset below which to delete.
    fn check_deletion<P>(
        &self,
        up_to: DeleteUpTo,
        context: &Context<'_, '_, P>,
    ) -> Result<Offset, DeleteError> {
        let snapshot_term = match up_to {
            DeleteUpTo::Snapshot { in_term, .. } => Some(in_term),
            DeleteUpTo::Offset(_) | DeleteUpTo::HighWatermark => None,
        };

        match context.status() {
            Some(status)
                if status.leads() && snapshot_term.is_none_or(|term| term == status.term()) => {}
            Some(status) => {
                return Err(DeleteError::NotLeader {
                    leader: status.leader(),
                    term: status.term(),
                });
            }
            None => {
                return Err(DeleteError::NotLeader {
                    leader: None,
                    term: Term::ZERO,
                });
            }
        }

        let bypasses_machine = self.settings.is_machine_log && snapshot_term.is_none();
        if !self.settings.cleanup.deletes() || bypasses_machine {
            return Err(DeleteError::CompactedOnly);
        }

        let high_watermark = context.tail().high_watermark();
        let offset = match up_to {
            DeleteUpTo::Offset(offset) | DeleteUpTo::Snapshot { below: offset, .. } => offset,
            DeleteUpTo::HighWatermark => high_watermark,
        };
        if offset > high_watermark {
            return Err(DeleteError::OffsetOutOfRange {
                asked: offset,
                high_watermark,
            });
        }

        if context.admission().draining {
            return Err(DeleteError::Stopping);
        }
        if context.admission().has_stale_metadata {
            return Err(DeleteError::StaleMetadata);
        }

        // A restarted leader takes its first segment for the log's start until it has applied its manifest.
        let may_lack_start = self.uploads.last().is_some() && !context.has_applied_commit();
        if may_lack_start || self.uploads.holds_records(offset, context) {
            return Err(DeleteError::Busy);
        }

        if self.deletions.len() >= PARKED_DELETIONS_MAX
            || context.tail().pending().len() >= PENDING_ENTRIES_MAX
        {
            return Err(DeleteError::Busy);
        }

        Ok(offset)
    }

    /// Applies the committed log entry at `index`, which orders the deletion of the records below `offset`.
    pub fn trim<P>(
        &mut self,
        (offset, reason): (Offset, TrimReason),
        index: Index,
        context: &mut Context<'_, '_, P>,
    ) {
        context.trim_to(offset);
        self.retention.reason = reason;
        if context.is_open() {
            self.trim_files(index, context);
            self.schedule_recheck(context);
        }
    }

    /// Asks the executor to remove the segments that hold only deleted records and lie below the committed index
    /// `up_to`.
    pub fn trim_files<P>(&self, up_to: Index, context: &mut Context<'_, '_, P>) {
        if let Some(below) = deleted_below(context.tail()) {
            let group = context.id();
            let reason = if context.tail().has_remote_records() {
                RemovalReason::Uploaded
            } else {
                RemovalReason::Deleted(self.retention.reason)
            };
            let kept_from = self.kept_from(context.tail());
            context.effect(Effect::Trim {
                group,
                trim: Trim {
                    below,
                    reason,
                    up_to,
                    kept_from,
                },
            });
        }
    }

    /// Asks the executor to remove the segments whose entries are all applied and whose records are all deleted.
    pub fn trim_applied<P>(&self, context: &mut Context<'_, '_, P>) {
        self.trim_files(context.tail().applied().next(), context);
    }

    /// Answers the deletions that waited for `entry`, which has been applied.
    pub fn acknowledge_deletions<P>(
        &mut self,
        entry: EntryId,
        (start_offset, leader): (Offset, Option<NodeId>),
        effects: &mut Vec<Effect<P>>,
    ) {
        while let Some(Parked {
            request,
            entry: awaited,
            ..
        }) = self.deletions.take_through(entry.index)
        {
            effects.push(match awaited == entry {
                true => answer(request, Ok(start_offset)),
                // A different entry was committed at the awaited index.
                false => answer(request, Err(DeleteError::LeadershipLost { leader })),
            });
        }
    }

    /// Fails the DeleteRecords requests that wait for the log entry at index `from` or a later one to commit.
    pub fn refuse_deletions_from<P>(
        &mut self,
        from: Index,
        why: &DeleteError,
        effects: &mut Vec<Effect<P>>,
    ) {
        for parked in self.deletions.take_from(from) {
            effects.push(answer(parked.request, Err(why.clone())));
        }
    }

    /// Fails the deletions whose deadline has passed.
    pub fn time_out_deletions<P>(&mut self, now: Monotonic, effects: &mut Vec<Effect<P>>) {
        for request in self.deletions.take_overdue(now) {
            effects.push(answer(request, Err(DeleteError::TimedOut)));
        }
    }
}

/// Returns the local start offset, if the log on disk still holds records below it.
pub(crate) fn deleted_below(tail: &Tail) -> Option<Offset> {
    let local_start = tail.local_start();
    (local_start > tail.start().offset).then_some(local_start)
}

/// Returns the effect that replies to a deletion.
pub(crate) fn answer<P>(request: RequestId, outcome: Result<Offset, DeleteError>) -> Effect<P> {
    Effect::Reply {
        request,
        reply: Reply::RecordsDeleted(outcome),
    }
}
