//! Decides how a restore or an unsafe recovery affects a transactional id (docs/internals/setbacks.md).

use super::record::{Transaction, TransactionState};
use raftline_machines::history::{LogFate, LogHistory};
use raftline_proto::metadata::HistoryStamp;

impl Transaction {
    /// Returns whether the producer id was issued before a setback of the coordinator's log, and must be replaced.
    ///
    /// The lost records may have issued any later epoch and serial of that producer id. If one were issued again, a
    /// partition would acknowledge the new batches and markers as duplicates, without appending them.
    pub(super) fn is_retired(&self, history: &LogHistory) -> bool {
        history
            .own_setback()
            .is_some_and(|setback| self.stamp < Some(setback.stamp))
    }

    /// Returns whether the transaction is ongoing but must not commit, because a part of it may have been lost.
    pub(super) fn is_interrupted(&self, history: &LogHistory) -> bool {
        if self.state != TransactionState::Ongoing || self.stamp >= history.stamp() {
            return false;
        }

        self.is_retired(history)
            || self.participants.iter().any(|participant| {
                // A partition may be created after the transaction has begun.
                let created = HistoryStamp(participant.group.0 + 1);
                let since = self.stamp.max(Some(created));
                let fate = history
                    .named(&participant.topic)
                    .fate(participant.partition, since);
                matches!(fate, LogFate::SetBack { .. })
            })
    }
}
