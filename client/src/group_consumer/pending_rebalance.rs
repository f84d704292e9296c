//! A rebalance in progress: runs the application's hook, and waits for it and for outstanding acknowledgements.

use super::{Acknowledger, Positions};
use crate::clock;
use crate::config::GroupConsumerConfig;
use crate::hooks::{Rebalance, RebalanceKind};
use crate::record::TopicPartition;
use std::collections::BTreeSet;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// The state of one rebalance. The consumer stores it between calls, so that a cancelled call neither skips the hook
/// nor runs it twice.
#[derive(Debug)]
pub(super) struct PendingRebalance {
    pub(super) kind: RebalanceKind,
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// The offsets that the application's rebalance hook has set for its partitions.
    pub(super) positions: watch::Sender<Positions>,
    deadline: Instant,
    /// The task that runs the application's rebalance hook, if there is a hook. Dropping the `JoinSet` aborts the task.
    hook: JoinSet<()>,
}

impl PendingRebalance {
    pub(super) fn begin(
        config: &GroupConsumerConfig,
        kind: RebalanceKind,
        partitions: BTreeSet<TopicPartition>,
    ) -> Self {
        let patience = config
            .revoke_timeout
            .min(config.rebalance_timeout / 2)
            .min(crate::limits::REVOKE_TIMEOUT_MAX);
        let deadline = clock::monotonic() + patience;
        let mut hook = JoinSet::new();
        let positions = watch::Sender::default();

        if let Some(listener) = &config.on_rebalance {
            hook.spawn(listener.0(Rebalance {
                kind,
                partitions: partitions.clone(),
                deadline: deadline.into_std(),
                positions: positions.clone(),
            }));
        }

        Self {
            kind,
            partitions,
            positions,
            deadline,
            hook,
        }
    }

    /// Waits for the hook and for the partitions' outstanding acknowledgements, until the deadline.
    pub(super) async fn wait(&mut self, acknowledger: &Acknowledger) {
        let done = async {
            self.hook.join_next().await;
            for partition in &self.partitions {
                acknowledger.all_acknowledged(partition).await;
            }
        };

        if timeout_at(self.deadline, done).await.is_err() {
            let late = if self.hook.is_empty() {
                "record processing"
            } else {
                "`on_rebalance` hook"
            };
            tracing::warn!(
                kind = ?self.kind,
                "the application's {late} took too long, so the rebalance continued and records may be \
                 delivered again. Finish sooner, or raise `revoke_timeout` (capped at half of \
                 `rebalance_timeout`)."
            );

            self.hook.abort_all();
        }
    }
}
