//! The program is told of a rebalance, and has its time for it.

use super::{Acknowledger, Positions};
use crate::clock;
use crate::config::GroupConsumerConfig;
use crate::hooks::{Rebalance, RebalanceKind};
use crate::record::TopicPartition;
use std::collections::BTreeSet;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// Kept by the consumer and not by a call of it, so that a call that is dropped neither skips the hook nor runs it twice.
#[derive(Debug)]
pub(super) struct Announcement {
    pub(super) kind: RebalanceKind,
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// What the hook has set.
    pub(super) positions: watch::Sender<Positions>,
    deadline: Instant,
    /// One task or none; dropped, it is aborted.
    hook: JoinSet<()>,
}

impl Announcement {
    pub(super) fn begin(
        config: &GroupConsumerConfig,
        kind: RebalanceKind,
        partitions: BTreeSet<TopicPartition>,
    ) -> Self {
        let patience =
            config.revoke_timeout.min(config.rebalance_timeout / 2).min(crate::limits::REVOKE_TIMEOUT_MAX);
        let (deadline, mut hook) = (clock::monotonic() + patience, JoinSet::new());
        let positions = watch::Sender::default();
        if let Some(listener) = &config.on_rebalance {
            hook.spawn(listener.0(Rebalance {
                kind,
                partitions: partitions.clone(),
                deadline: deadline.into_std(),
                positions: positions.clone(),
            }));
        }
        Self { kind, partitions, positions, deadline, hook }
    }

    /// Waits for the hook and for what is unacknowledged in the partitions, until the deadline.
    pub(super) async fn wait(&mut self, acknowledger: &Acknowledger) {
        let done = async {
            self.hook.join_next().await;
            for partition in &self.partitions {
                acknowledger.none_open(partition).await;
            }
        };
        if timeout_at(self.deadline, done).await.is_err() {
            tracing::warn!(kind = ?self.kind, "a rebalance goes on without its hook or the last acknowledgements");
            self.hook.abort_all();
        }
    }
}
