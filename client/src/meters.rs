//! Reports the client's metrics to the `metrics` crate, once per batch. docs/client.md lists them.
#![cfg_attr(not(feature = "metrics"), allow(unused_variables))]

use crate::hooks::RebalanceKind;
use crate::record::TopicPartition;
#[cfg(feature = "metrics")]
use metrics::{counter, gauge, histogram};
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn produced<T, E>(
    topic: &Arc<str>,
    records: u32,
    took: Duration,
    result: &Result<T, E>,
) {
    #[cfg(feature = "metrics")]
    {
        counter!("raftline_client_produced_records_total", "topic" => topic.clone(), "outcome" => outcome(result))
            .increment(records.into());
        histogram!("raftline_client_delivery_seconds", "topic" => topic.clone()).record(took);
    }
}

pub(crate) fn consumed(of: &TopicPartition, records: usize, bytes: u32, lag: u64) {
    #[cfg(feature = "metrics")]
    {
        counter!("raftline_client_consumed_records_total", "topic" => of.topic.clone())
            .increment(records as u64);
        counter!("raftline_client_consumed_bytes_total", "topic" => of.topic.clone())
            .increment(bytes.into());
        let partition = of.partition.to_string();
        gauge!("raftline_client_lag_records", "topic" => of.topic.clone(), "partition" => partition)
            .set(lag as f64);
    }
}

pub(crate) fn committed<E>(group: &str, result: &Result<(), E>) {
    #[cfg(feature = "metrics")]
    counter!("raftline_client_commits_total", "group" => group.to_owned(), "outcome" => outcome(result))
        .increment(1);
}

pub(crate) fn rebalanced(group: &str, kind: RebalanceKind) {
    #[cfg(feature = "metrics")]
    {
        let kind = match kind {
            RebalanceKind::Assigned => "assigned",
            RebalanceKind::Revoking => "revoking",
            RebalanceKind::Lost => "lost",
        };
        counter!("raftline_client_rebalances_total", "group" => group.to_owned(), "kind" => kind)
            .increment(1);
    }
}

#[cfg(feature = "metrics")]
const fn outcome<T, E>(result: &Result<T, E>) -> &'static str {
    if result.is_ok() { "ok" } else { "failed" }
}
