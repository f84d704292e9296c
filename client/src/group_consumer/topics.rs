//! Changes a group member's subscription while it runs.

use super::GroupConsumer;
use super::membership::MemberCommand;
use crate::error::GroupConsumeError;
use std::collections::BTreeSet;

impl GroupConsumer {
    /// Replaces the topics that this member subscribes to by name. The new assignment takes effect inside a later call
    /// of [`GroupConsumer::next`], like any other rebalance. That call also reports a rejected subscription.
    ///
    /// # Errors
    /// [`GroupConsumeError::Stopped`] if the runtime is shutting down.
    pub async fn subscribe(
        &mut self,
        topics: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<(), GroupConsumeError> {
        let topics: BTreeSet<String> = topics.into_iter().map(Into::into).collect();
        let sent = self.commands.send(MemberCommand::Subscribe(topics)).await;
        sent.map_err(|_| GroupConsumeError::Stopped {
            group: self.group.clone(),
        })
    }
}
