//! Applies `--timeout`, which limits a whole command rather than each request.
//!
//! Short commands end within it. Long-running ones (`produce`, `consume`, `bench`) end once the cluster has been
//! unreachable for that long.

use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::snapshot::take_snapshot;

use futures_util::FutureExt;
use raftline_client::{Admin, AdminError, StartAt, TopicPartition};
use std::future::Future;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Runs a command that must finish by the deadline.
///
/// # Errors
/// The command fails or times out.
pub async fn bounded<T>(
    common: &GlobalOptions,
    command: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    match tokio::time::timeout_at(common.deadline(), command).await {
        Ok(result) => result,
        Err(_) => Err(timed_out(common)),
    }
}

fn timed_out(common: &GlobalOptions) -> anyhow::Error {
    failure!(
        Code::TimedOut,
        "the command was not done within --timeout {} s: check `raftline cluster health`, or increase --timeout",
        common.timeout
    )
}

/// Runs a future until the deadline, and returns `None` if it times out.
pub async fn within<T>(common: &GlobalOptions, command: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout_at(common.deadline(), command)
        .await
        .ok()
}

/// The minimum time allowed for a reachability probe, however little of the timeout remains.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// The brokers that a command depends on while it waits for records.
pub enum Source {
    /// The leaders of these partitions, when waiting for future records.
    Partitions(Vec<TopicPartition>),
    /// The leaders of these partitions, when reading records that already exist.
    Existing(Vec<TopicPartition>),
    /// This group's coordinator, and the leaders of the partitions assigned to this member.
    Group(String, Vec<TopicPartition>),
}

impl Source {
    /// Checks that every broker that the command depends on is reachable. A broker that rejects the request counts as
    /// reachable, because the consumer reports that error itself.
    async fn probe(self, admin: Admin) -> Result<(), String> {
        let mut asked = JoinSet::new();
        let partitions = match self {
            Self::Group(group, partitions) => {
                let admin = admin.clone();
                asked.spawn(
                    async move {
                        (
                            format!("group `{group}`"),
                            admin.group_members(&group).await.map(drop),
                        )
                    }
                    .boxed(),
                );
                partitions
            }
            Self::Partitions(partitions) | Self::Existing(partitions) => partitions,
        };

        for TopicPartition { topic, partition } in partitions {
            let admin = admin.clone();
            asked.spawn(
                async move {
                    let end = admin.offset(&topic, partition, StartAt::End).await;
                    (format!("{topic}/{partition}"), end.map(drop))
                }
                .boxed(),
            );
        }

        while let Some(answer) = asked.join_next().await {
            match answer {
                Ok((_, Ok(()) | Err(AdminError::Refused(_)))) => {}
                Ok((whom, Err(error))) => return Err(format!("{whom}: {error}")),
                Err(error) => return Err(error.to_string()),
            }
        }

        Ok(())
    }
}

/// Describes the first broker that does not answer, with the address that it advertises.
async fn silence(admin: &Admin) -> String {
    let until = Instant::now() + SILENCE_WAIT;
    let snapshot = tokio::time::timeout_at(until + SILENCE_WAIT, take_snapshot(admin, until)).await;

    if let Ok(Ok(snapshot)) = snapshot {
        for broker in &snapshot.metadata.brokers {
            if snapshot.nodes.get(&broker.node).is_some_and(Result::is_err) {
                return format!(
                    "no answer from broker {} at {}",
                    broker.node, broker.grpc_address
                );
            }
        }
    }

    "no answer from the brokers".to_owned()
}

/// The time for which a command that has timed out still looks for the broker to blame.
const SILENCE_WAIT: Duration = Duration::from_millis(400);

/// Waits while no record arrives, and returns an error if the brokers in `source` stay unreachable for `--timeout`,
/// counted from `since`. It starts probing them after half of that time. The caller drops this future when a record
/// arrives, and creates a new one.
pub async fn wait_until_unreachable(
    common: &GlobalOptions,
    admin: &Admin,
    mut since: Instant,
    source: impl Fn() -> Source,
) -> anyhow::Error {
    let timeout = common.timeout();
    let mut answered = false;
    loop {
        tokio::time::sleep_until(since + timeout / 2).await;
        if let (true, Source::Existing(partitions)) = (answered, source()) {
            let places: Vec<String> = partitions.iter().map(ToString::to_string).collect();
            return failure!(
                Code::TimedOut,
                "no record arrived within --timeout {} s, although {} should have more records: check `raftline \
                 cluster health`",
                common.timeout,
                places.join(", ")
            );
        }

        let until = (since + timeout).max(Instant::now() + PROBE_TIMEOUT_MIN);
        let failure = match tokio::time::timeout_at(until, source().probe(admin.clone())).await {
            Ok(Ok(())) => {
                answered = true;
                since = Instant::now();
                continue;
            }
            Ok(Err(failure)) => failure,
            Err(_) => Box::pin(silence(admin)).await,
        };

        return failure!(
            Code::TimedOut,
            "could not read any record within --timeout {} s (see `raftline cluster health`). Cause: {failure}",
            common.timeout
        );
    }
}
