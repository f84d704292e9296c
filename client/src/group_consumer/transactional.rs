//! The parts of the group consumer that concern transactions: committing offsets within one, rewinding after an abort,
//! and committing past markers.

use super::{GroupConsumer, Positions};
use crate::admin::TransactionOwner;
use crate::error::{CommitError, GroupConsumeError};
use crate::record::TopicPartition;
use raftline_proto::ids::Offset;

impl GroupConsumer {
    /// Commits offsets within a transaction, under this member's id and current epoch.
    pub(crate) async fn commit_in_transaction(
        &self,
        owner: TransactionOwner,
        offsets: &Positions,
    ) -> Result<(), CommitError> {
        let stopped = || CommitError::Stopped {
            group: self.group.clone(),
        };
        let (command, answer) = self.commit_command(offsets, Some(owner));
        self.commands.send(command).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }

    /// Moves each partition in `firsts` back to the group's committed offset, or to the given offset if it has none.
    /// The lookup waits for open transactions, so the result is right even after a commit with an unknown outcome.
    pub(crate) async fn rewind(&mut self, firsts: &Positions) -> Result<(), GroupConsumeError> {
        let owned: Vec<TopicPartition> = firsts
            .keys()
            .filter(|it| self.reading.contains(it))
            .cloned()
            .collect();
        if owned.is_empty() {
            return Ok(());
        }

        let found = self.admin.committed_offsets(&self.group, &owned).await;
        let found = found.map_err(|error| GroupConsumeError::Offsets {
            group: self.group.clone(),
            error,
        })?;

        for (partition, found) in owned.into_iter().zip(found) {
            let offset = found.offset.map_or(firsts[&partition], Offset);
            self.consumer.rewind(&partition, offset);
            self.reset_position(partition, offset);
        }
        Ok(())
    }

    /// Counts the markers and aborted records after the last returned record as processed. A group that has read
    /// everything would otherwise keep a lag. Every returned record must already count as read.
    pub(super) fn skip_offsets_without_records(&mut self) {
        for partition in &self.reading {
            if let Some(position) = self
                .consumer
                .position(&partition.topic, partition.partition)
            {
                let read = self.read.entry(partition.clone()).or_insert(position);
                *read = position.max(*read);
            }
        }
    }
}
