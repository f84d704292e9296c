//! How long a command waits for the cluster: `--timeout`, for all of it and not for each question.
//!
//! Commands that ask and answer end within it. Those that go on for as long as there is something to do (`produce`,
//! `consume`, `bench`) end once the cluster has been out of reach for so long.

use crate::global_options::Common;
use anyhow::{anyhow, bail};

use raftline_client::{Admin, AdminError, StartAt, TopicPartition};
use std::future::Future;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Runs a command that asks and answers.
///
/// # Errors
/// Its own, or that it took too long.
pub async fn bounded<T>(
    common: &Common,
    command: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    match within(common, command).await {
        Some(result) => result,
        None => bail!(
            "not done within --timeout {} s: check `raftline cluster health`, or increase --timeout",
            common.timeout
        ),
    }
}

/// The same; `None` if it took too long.
pub async fn within<T>(common: &Common, command: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout_at(common.deadline(), command).await.ok()
}

/// A look at who can be reached takes no less, however little time is left.
const LOOK_MIN: Duration = Duration::from_millis(100);

/// Whom a command that waits for records depends on.
pub enum Source {
    /// The leaders of these partitions, for records that are yet to come.
    Partitions(Vec<TopicPartition>),
    /// The same, for records that are there.
    Rest(Vec<TopicPartition>),
    /// The coordinator of this consumer group, and the leaders of the partitions that its member here reads.
    Group(String, Vec<TopicPartition>),
}

impl Source {
    /// Asks all of them. A refusal is an answer, too: whoever waits hears of it by itself.
    async fn ask(self, admin: Admin) -> Result<(), String> {
        let mut asked = JoinSet::new();
        let partitions = match self {
            Self::Group(group, partitions) => {
                let admin = admin.clone();
                asked.spawn(async move {
                    (format!("group `{group}`"), admin.group_members(&group).await.map(drop))
                });
                partitions
            }
            Self::Partitions(partitions) | Self::Rest(partitions) => partitions,
        };
        for TopicPartition { topic, partition } in partitions {
            let admin = admin.clone();
            asked.spawn(async move {
                let end = admin.offset(&topic, partition, StartAt::End).await;
                (format!("{topic}/{partition}"), end.map(drop))
            });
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

/// Returns once nobody has answered for `--timeout`, counted from `since`. Looks when half of it has passed: to be dropped,
/// and called anew, at each record.
pub async fn out_of_reach(
    common: &Common,
    admin: &Admin,
    mut since: Instant,
    source: impl Fn() -> Source,
) -> anyhow::Error {
    let timeout = common.timeout();
    let mut answered = false;
    loop {
        tokio::time::sleep_until(since + timeout / 2).await;
        if let (true, Source::Rest(partitions)) = (answered, source()) {
            let places: Vec<String> = partitions.iter().map(ToString::to_string).collect();
            return anyhow!(
                "no record arrived within --timeout {} s, although {} should have more: \
                    check `raftline cluster health`",
                common.timeout,
                places.join(", ")
            );
        }
        let until = (since + timeout).max(Instant::now() + LOOK_MIN);
        let failure = match tokio::time::timeout_at(until, source().ask(admin.clone())).await {
            Ok(Ok(())) => {
                (answered, since) = (true, Instant::now());
                continue;
            }
            Ok(Err(failure)) => failure,
            Err(_) => "no answer".to_owned(),
        };
        return anyhow!(
            "could not read for --timeout {} s ({failure}): check `raftline cluster health`",
            common.timeout
        );
    }
}
