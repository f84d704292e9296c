//! Delivers to the controller the commands that this broker's partitions issue, for example to report progress in
//! rebuilding a replica.

use super::cluster::Cluster;
use crate::limits;
use futures_util::FutureExt as _;
use raftline_shard::types::{ControllerCommand, RebuildStep, ReplicaFate};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Sends each command from a partition, and retries until the controller accepts or permanently rejects it.
pub(crate) async fn deliver_all(cluster: Arc<Cluster>) {
    let mut under_way = JoinSet::new();
    loop {
        for report in cluster.view.reports.take().await {
            if under_way.len() >= AT_ONCE {
                under_way.join_next().await;
            }
            under_way.spawn(deliver(Arc::clone(&cluster), report).boxed());
        }
    }
}

async fn deliver(cluster: Arc<Cluster>, report: ControllerCommand) {
    if let ControllerCommand::ReportReplica(RebuildStep {
        id,
        index,
        fate: ReplicaFate::Gone,
        ..
    }) = report
        && let Some(topic) = cluster.view.image().topics.get(id)
    {
        tracing::info!(
            event_type = "replica_rebuilding",
            partition = format!("{}/{index}", topic.name),
            "rebuilding the replica from the other replicas, because this broker's copy was corrupt or \
             outdated. No action is needed"
        );
    }

    let (partition, change) = describe(&cluster, &report);
    loop {
        match cluster
            .attempt(report.clone(), limits::FORWARD_LEADER_WAIT)
            .await
        {
            Ok(_) => return,
            Err(refused) if refused.is_retriable() => {
                tracing::debug!(
                    partition,
                    why = refused.text,
                    report = change,
                    "the controller has not accepted a request about a partition's replicas yet. This broker \
                     retries automatically"
                );
                tokio::time::sleep(RETRY_WAIT).await;
            }
            Err(refused) => {
                tracing::warn!(
                    partition,
                    why = refused.text,
                    report = change,
                    "the controller rejected a request about a partition's replicas, and this broker does not \
                     retry. Check with `raftline partition describe` that all replicas are in sync"
                );
                return;
            }
        }
    }
}

/// Returns the partition that a command concerns, if it is known, and the requested change in words.
fn describe(cluster: &Cluster, report: &ControllerCommand) -> (Option<String>, &'static str) {
    let (id, index, change) = match report {
        ControllerCommand::ReportReplica(RebuildStep {
            id, index, fate, ..
        }) => {
            let change = match fate {
                ReplicaFate::Damaged => "replace a corrupt replica",
                ReplicaFate::Outdated => "replace a replica whose log is too old to catch up",
                ReplicaFate::Gone => "rebuild a replica",
            };
            (*id, *index, change)
        }
        ControllerCommand::SettlePartition { id, index, .. } => {
            (*id, *index, "finish a change of replicas")
        }
        _ => return (None, "update a partition"),
    };

    (
        cluster
            .view
            .image()
            .topics
            .get(id)
            .map(|topic| format!("{}/{index}", topic.name)),
        change,
    )
}

const AT_ONCE: usize = 16;

const RETRY_WAIT: Duration = Duration::from_millis(300);
