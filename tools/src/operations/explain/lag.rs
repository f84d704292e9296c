//! `raftline explain lag`: samples a consumer group twice, and compares how many records were produced in between with
//! how far its committed offsets advanced.

use super::explanation::Explanation;
use super::open_transaction::{self};
use super::{bucket, of_partition, unhealthy};
use crate::support::global_options::GlobalOptions;
use crate::support::output::count;
use crate::support::snapshot::take_snapshot;
use raftline_client::{Admin, AdminError, GroupDescription, GroupPartition, Offset};
use raftline_collections::Order;
use raftline_proto::management::Blocker;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The number of most-lagging partitions shown as evidence.
const PARTITIONS_SHOWN: usize = 10;

/// How far a committed offset may be below the last stable offset for the consumer to count as waiting there. Some
/// clients commit the offset after their last record, which leaves out the markers that follow it.
const MARKERS_SKIPPED_MAX: u64 = 10;

/// A partition's lag, and its progress between the two samples, in records.
struct PartitionPace<'a> {
    now: &'a GroupPartition,
    lag: u64,
    produced: u64,
    read: u64,
    /// The end offset at the first sample.
    first_end: Offset,
    /// True if, at the second sample, the consumer group has still not reached the end offset that the partition had at
    /// the first sample.
    is_behind: bool,
}

const NO_MEMBERS: &str = "the group has no members. Start its consumers";

pub(super) async fn explain(
    common: &GlobalOptions,
    admin: &Admin,
    name: &str,
    window: Duration,
) -> anyhow::Result<Explanation> {
    let (before, began) = match admin.describe_group(name).await {
        Err(error @ AdminError::TimedOut { .. }) => {
            let found = unhealthy(&take_snapshot(admin, Instant::now() + common.timeout()).await?);
            anyhow::ensure!(found.cause != "none", error);
            let sentence = format!(
                "Group {name} can neither commit nor rebalance, because its coordinator does not answer. \
                 The likely cause is this cluster problem: {}",
                found.sentence
            );

            return Ok(Explanation {
                cause: "no-coordinator",
                sentence,
                ..found
            });
        }
        described => (described?, Instant::now()),
    };

    let is_plain = before.members.is_empty() || before.partitions.iter().all(|it| lag(it) == 0);
    let after = if is_plain || unreadable(&before).is_some() {
        before.clone()
    } else {
        tokio::time::sleep(window).await;
        admin.describe_group(name).await?
    };

    if let Some(GroupPartition { partition, .. }) = unreadable(&after) {
        let found = of_partition(common, admin, &partition.topic, partition.partition.0).await?;
        return Ok(Explanation {
            sentence: format!(
                "Group {name} cannot read all its partitions. {}",
                found.sentence
            ),
            ..found
        });
    }

    let mut paces = paces(&before, &after);
    let seconds = began.elapsed().as_secs_f64();
    let has_only_markers = discount_markers(common, &mut paces).await;

    let evidence = paces
        .iter()
        .take(PARTITIONS_SHOWN)
        .filter(|it| it.lag > 0)
        .map(|it| {
            let lag = records(it.lag);
            let member =
                crate::support::output::printable(it.now.member_id.as_deref().unwrap_or("nobody"));
            let pace = if is_plain {
                String::new()
            } else {
                format!(
                    "; in {seconds:.0} s, {} records were produced and the group committed {}",
                    count(it.produced),
                    count(it.read)
                )
            };

            format!("{}: {lag} behind, read by {member}{pace}", it.now.partition)
        });
    let mut evidence: Vec<_> = evidence.collect();
    let report = Box::pin(admin.describe_lag(name, true)).await?;
    let (mut cause, mut why) = cause(&before, &after, &paces, seconds);

    if has_only_markers && cause == "none" {
        why =
            "the group is keeping up. That lag counts only transaction markers, which take up offsets but are \
             never delivered"
                .to_owned();
    }

    // The samples cover only the partitions with a committed offset.
    if cause == "none" && report.uncommitted_records > 0 {
        if after.members.is_empty() {
            (cause, why) = ("no-members", NO_MEMBERS.to_owned());
        } else {
            "the group is keeping up in its other partitions".clone_into(&mut why);
        }
    }

    for blocker in &report.blockers {
        let Blocker {
            message, next_step, ..
        } = blocker;
        let is_blocked = |pace: &PartitionPace<'_>| {
            let partition = &pace.now.partition;
            pace.is_behind
                && *partition.topic == blocker.topic
                && partition.partition.0 == blocker.partition
        };

        let Some(pace) = paces.iter().find(|pace| is_blocked(pace)) else {
            continue;
        };

        if blocker.is_waiting
            && pace.now.member_id.is_some()
            && matches!(cause, "stuck" | "too-slow" | "catching-up")
        {
            cause = "open-transaction";
            why = format!("{message}. {next_step}");
        } else if blocker.is_waiting && cause == "no-members" {
            why = format!(
                "the group has no members, so start its consumers. In addition, {message}. {next_step}"
            );
        }

        evidence.push(message.clone());
    }

    if report.deleted_records > 0 {
        evidence.push(format!(
            "the topics deleted {} before the group read them",
            records(report.deleted_records)
        ));
    }

    if cause == "stuck"
        && let Some(pace) = paces.iter().find(|pace| pace.is_behind && pace.read == 0)
        && let Some(failure) = Box::pin(bucket::read_failure(
            admin,
            &pace.now.partition,
            position(pace.now),
        ))
        .await
    {
        cause = bucket::FAILING;
        why = failure;
    }

    let state = if cause == "out-of-range" {
        "has an invalid offset".to_owned()
    } else if report.uncommitted_records > 0 {
        let (lag, uncommitted) = (records(report.lag()), records(report.uncommitted_records));
        format!("is {lag} behind, and has no committed offset in partitions with {uncommitted}")
    } else {
        format!("is {} behind", records(report.lag()))
    };

    Ok(Explanation {
        cause,
        sentence: format!("Group {name} {state}: {why}"),
        evidence,
    })
}

/// Returns a partition whose leader did not report its end, so that its lag is unknown.
fn unreadable(group: &GroupDescription) -> Option<&GroupPartition> {
    group.partitions.iter().find(|it| it.end.is_none())
}

/// Marks the partitions that lag only by transaction markers as not behind. Returns whether there are any.
async fn discount_markers(common: &GlobalOptions, paces: &mut [PartitionPace<'_>]) -> bool {
    let is_close = |it: &&PartitionPace<'_>| {
        it.is_behind && it.first_end.since(position(it.now)) <= MARKERS_SKIPPED_MAX
    };
    let ranges = paces
        .iter()
        .filter(is_close)
        .map(|it| (it.now.partition.clone(), position(it.now)..it.first_end));
    let ranges: Vec<_> = ranges.collect();
    if ranges.is_empty() {
        return false;
    }

    let Ok(client) = common.client().await else {
        return false;
    };

    let empty = open_transaction::without_records(&client, ranges).await;
    for pace in paces.iter_mut() {
        pace.is_behind &= !empty.contains(&pace.now.partition);
    }
    !empty.is_empty()
}

/// Returns the consumer group's committed offset in a partition. Without one, returns the log start offset, so that all
/// records count as lag.
fn position(of: &GroupPartition) -> Offset {
    of.committed.max(of.start).unwrap_or_default()
}

fn records(number: u64) -> String {
    format!(
        "{} record{}",
        count(number),
        if number == 1 { "" } else { "s" }
    )
}

fn lag(of: &GroupPartition) -> u64 {
    of.end.unwrap_or_default().since(position(of))
}

fn paces<'a>(before: &GroupDescription, after: &'a GroupDescription) -> Vec<PartitionPace<'a>> {
    let earlier: HashMap<_, _> = before
        .partitions
        .iter()
        .map(|it| (&it.partition, it))
        .collect();
    let paces = after.partitions.iter().map(|now| {
        let then = earlier.get(&now.partition).copied().unwrap_or(now);
        let end = then.end.unwrap_or_default();
        let read = now.committed.unwrap_or_default().since(position(then));
        PartitionPace {
            now,
            lag: lag(now),
            produced: now.end.unwrap_or_default().since(end),
            read,
            first_end: end,
            is_behind: position(now) < end,
        }
    });
    let mut paces: Vec<_> = paces.collect();

    paces.order_by_key(|pace| Reverse(pace.lag));
    paces
}

fn cause(
    before: &GroupDescription,
    after: &GroupDescription,
    paces: &[PartitionPace<'_>],
    seconds: f64,
) -> (&'static str, String) {
    if let Some(GroupPartition {
        partition,
        committed: Some(committed),
        end: Some(end),
        ..
    }) = after
        .partitions
        .iter()
        .find(|it| it.end.is_some() && it.committed > it.end)
    {
        return (
            "out-of-range",
            format!(
                "the group has committed offset {committed} of {partition}, but that partition ends at \
                 offset {end}, so the consumers will fail on it or skip records. Set a valid offset with \
                 `raftline group reset`"
            ),
        );
    }

    let behind: Vec<_> = paces.iter().filter(|it| it.is_behind).collect();
    let sum =
        |of: fn(&PartitionPace<'_>) -> u64| behind.iter().map(|it| of(it)).sum::<u64>() as f64;
    let came = sum(|it| it.produced) / seconds;
    let read = sum(|it| it.read) / seconds;
    let rates = format!(
        "the lagging partitions receive {came:.0} records per second, and the group commits {read:.0} per second"
    );

    match behind.iter().find(|it| it.read == 0).map(|it| (&it.now.partition, &it.now.member_id)) {
        _ if behind.is_empty() => (
            "none",
            "the group is keeping up. It has committed offsets for all records that existed when this \
                 command started"
                .to_owned(),
        ),
        _ if after.members.is_empty() => {
            ("no-members", NO_MEMBERS.to_owned())
        }
        Some(_) if before.group.state != "Stable" && after.group.state != "Stable" => (
            "rebalancing",
            format!(
                "the group is still rebalancing after {seconds:.0} s ({}). Look for a member that hangs or keeps \
                 restarting",
                after.group.state
            ),
        ),
        Some((partition, None)) => (
            "unassigned",
            format!(
                "no member reads {partition}, though the group has a committed offset for that partition. \
                 Check that the consumers still subscribe to its topic"
            ),
        ),
        Some((partition, Some(member))) => (
            "stuck",
            format!(
                "member {member} has {partition} assigned, but has committed no offset for it in {seconds:.0} s. \
                 The member hangs, is paused, or commits at a longer interval",
                member = crate::support::output::printable(member)
            ),
        ),
        None if read > came => (
            "catching-up",
            format!("the group will catch up in about {:.0} s; {rates}", sum(|it| it.lag) / (read - came)),
        ),
        None => {
            let members = after.members.len();
            let remedy = if members < paces.len() && behind.len() > 1 {
                "More members would help"
            } else {
                "More members would not help, because only one member can read each partition: speed up the \
                 consumers"
            };
            ("too-slow", format!("the group's members are too slow; {rates}. {remedy}"))
        }
    }
}
