//! Submits the balancer's actions to the local controller, and audits, logs and counts them.

use super::descriptions::ids;
use super::limits::ACTIONS_AT_ONCE;
use super::{BalancerService, texts};
use futures_util::future::join_all;
use raftline_balancer::Action;
use raftline_balancer::plan::Move;
use raftline_common::log_fields::comma_separated;
use raftline_proto::balancer::MoveReason;
use raftline_services::audit::{self, AuditedChange, changes};
use raftline_services::request::{BROKERS, RequestContext};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The actions that this broker's controller has accepted since the process started.
#[derive(Debug, Default)]
pub(crate) struct ActionCounts {
    pub(crate) moves: BTreeMap<MoveReason, u64>,
    /// The bytes that the started moves had to copy.
    pub(crate) bytes: u64,
    pub(crate) cancellations: u64,
    pub(crate) splits: u64,
}

impl BalancerService {
    /// Returns once the controller has answered every action.
    pub(super) async fn submit_all(&self, actions: &[Action]) {
        let author = Arc::new(RequestContext {
            principal: format!("Node:{}", self.node).into(),
            client_id: "balancer".into(),
            api: "Balancer",
            ..RequestContext::anonymous(BROKERS.into(), None)
        });

        for batch in actions.chunks(ACTIONS_AT_ONCE) {
            let mut submissions = Vec::new();
            for action in batch {
                submissions.push(self.broker.audit.on_behalf(&author, self.submit(action)));
            }

            join_all(submissions).await;
        }
    }

    async fn submit(&self, action: &Action) {
        let command = action.command(self.broker.clock.now());
        let work = Box::pin(self.broker.cluster.execute_locally(command));

        match audit::recorded(|| audited_changes(action), work, changes::command_outcome).await {
            Ok(_) => self.note_accepted(action),
            Err(refused) => tracing::info!(
                event_type = "balancer_action_rejected",
                why = refused.text,
                "the controller did not accept one of the balancer's changes. The balancer plans again automatically"
            ),
        }
    }

    fn note_accepted(&self, action: &Action) {
        let mut counts = self.counts.lock();

        match action {
            Action::Start(change) => {
                *counts.moves.entry(change.reason).or_default() += 1;
                counts.bytes += change.copied_bytes();
                tracing::info!(
                    event_type = "balancer_move_started",
                    partition = %change.partition,
                    from = comma_separated(&change.from),
                    to = comma_separated(&change.to),
                    reason = change.reason.name(),
                    bytes = change.copied_bytes(),
                    "the balancer is moving a partition, because {}",
                    texts::reason(change)
                );
            }
            Action::Cancel(change) => {
                counts.cancellations += 1;
                tracing::info!(
                    event_type = "balancer_move_cancelled",
                    partition = %change.partition,
                    to = comma_separated(&change.to),
                    "the balancer cancelled a move, so the partition keeps its replicas"
                );
            }
            Action::Split { partition, slot } => {
                counts.splits += 1;
                tracing::info!(
                    event_type = "balancer_split_started",
                    %partition,
                    slot,
                    "the balancer is splitting a busy partition with Redis keys"
                );
            }
            Action::Finish(..) => tracing::info!(
                event_type = "rebalance_finished",
                "the requested rebalance has ended"
            ),
        }
    }
}

fn audited_changes(action: &Action) -> Vec<AuditedChange> {
    match action {
        Action::Start(change) => audited_move("move-partition", change),
        Action::Cancel(change) => audited_move("cancel-move", change),
        Action::Split { partition, slot } => {
            let details = json!({ "partition": partition.index.0, "slot": slot });
            changes::one(
                "split-region",
                format!("topic:{}", partition.topic),
                details,
            )
        }
        Action::Finish(..) => changes::one("finish-rebalance", "cluster", json!({})),
    }
}

fn audited_move(action: &'static str, change: &Move) -> Vec<AuditedChange> {
    let details = json!({
        "partition": change.partition.index.0,
        "from": ids(&change.from),
        "replicas": ids(&change.to),
        "witnesses": ids(&change.witness),
        "reason": change.reason.name(),
        "bytes": change.copied_bytes(),
    });

    changes::one(action, format!("topic:{}", change.partition.topic), details)
}
