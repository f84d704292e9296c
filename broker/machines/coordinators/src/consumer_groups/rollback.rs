//! Rolls back the group coordinator's uncommitted state after the log rejects an append, for example on a full disk, so
//! that consumer groups keep working.

use super::Groups;
use super::leader::{LeaderContext, ProtocolState};
use super::limits::ROLLBACK_RETRY_DELAY;
use super::pending_log::{CommitAction, DiscardedRecords};
use super::types::{GroupError, GroupOutput, GroupResponse};
use alloc::vec::Vec;
use raftline_machines::machine::Abort;
use raftline_proto::time::Now;

impl Groups {
    /// Discards all uncommitted records, and reverts the affected groups to their committed state. Members of classic
    /// groups exist only in memory and remain. Requests that depend on a discarded record fail with a retriable error,
    /// and the other waiting requests succeed.
    ///
    /// Heartbeats and offset fetches therefore keep working, and a member whose commits fail stays in its group.
    pub(super) fn discard_uncommitted(
        &mut self,
        now: Now,
        abort: Abort,
        outputs: &mut Vec<GroupOutput>,
    ) {
        let Some(mut leading) = self.leader_context(now, outputs) else {
            return;
        };
        let refused = leading.turn.log.refuse(leading.store);
        leading.turn.log.is_uncertain |= abort == Abort::Unknown && refused.has_transactional;
        for id in &refused.groups {
            leading.revert_group(id);
        }
        leading.answer_withheld(refused);
    }
}

impl LeaderContext<'_> {
    fn revert_group(&mut self, id: &str) {
        let now = self.turn.now.monotonic;
        let committed = ProtocolState::load(id, self.store, self.turn.config, now);
        let live = self.groups.take(id);
        let body = match (live, committed) {
            (Some(ProtocolState::Consumer(live)), Some(ProtocolState::Consumer(committed))) => {
                Some(ProtocolState::Consumer(
                    live.reverted_to(committed, now + ROLLBACK_RETRY_DELAY),
                ))
            }
            // The record holds only the last generation. Members that joined since then exist only in memory.
            (Some(ProtocolState::Classic(live)), Some(ProtocolState::Classic(_)) | None) => {
                Some(ProtocolState::Classic(live))
            }
            // The rejected append would have created, converted or deleted the group.
            (live, committed) => {
                let waiting = live.map(|mut body| body.take_waiting()).unwrap_or_default();
                for request in waiting {
                    self.turn
                        .refuse(request, GroupError::CoordinatorLoadInProgress);
                }
                committed
            }
        };

        if let Some(body) = body {
            self.groups.insert(id.into(), body);
        }
    }

    fn answer_withheld(&mut self, refused: DiscardedRecords) {
        for after in refused.withheld {
            match after {
                CommitAction::Respond {
                    request,
                    group,
                    response,
                } => {
                    let records = refused.groups.contains(&group);
                    let offsets = refused.has_transactional || refused.offsets.contains(&group);
                    if depends_on_discarded(&response, records, offsets) {
                        self.turn
                            .refuse(request, GroupError::CoordinatorLoadInProgress);
                    } else {
                        self.turn.respond(request, Ok(response));
                    }
                }
                CommitAction::Synced { group, generation } => {
                    if let Some(classic) = self.groups.classic(&group) {
                        classic.sync_failed(generation, &mut self.turn);
                    }
                    self.groups.rearm(&group);
                }
            }
        }
    }
}

/// Returns whether a response depends on discarded records. `offsets` says whether its group's offset records were
/// discarded, and `records` whether any of the group's other records were.
const fn depends_on_discarded(response: &GroupResponse, records: bool, offsets: bool) -> bool {
    match response {
        GroupResponse::Partitions(_) => offsets,
        GroupResponse::Done => records || offsets,
        GroupResponse::Joined(_)
        | GroupResponse::Synced(_)
        | GroupResponse::Left(_)
        | GroupResponse::Offsets(_)
        | GroupResponse::Described(_)
        | GroupResponse::Listed(_)
        | GroupResponse::PendingProducers(_)
        | GroupResponse::ConsumerHeartbeat(_)
        | GroupResponse::ConsumerDescribed(_) => records,
    }
}
