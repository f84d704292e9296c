//! Reports one group's lag with its verdict, and lists the groups that need an operator.

use super::trend::{self, verdict};
use super::{Lag, LagGap, LogBounds, Membership, blockers};
use crate::Admin;
use crate::api_errors::{self, groups::check_name};
use crate::findings::wording::{counted, printable};
use crate::table::Call;
use futures_util::{StreamExt, stream};
use raftline_collections::Order;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::Error;
use raftline_proto::management::{
    DescribeLagReply, DescribeLagRequest, LagSample, PartitionLag, Tone, Verdict,
};
use raftline_proto::shares::Partition;
use raftline_services::broker::Broker;
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::documents::{GroupHistory, GroupSample};
use raftline_services::limits::SHARE_LOOKUP_WAIT;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A consumer group that is stuck, is falling behind, or has a growing lag and no members.
pub struct TroubledGroup {
    pub group: String,
    pub lag: u64,
    pub verdict: Verdict,
}

/// The number of partitions whose next record is read at a time.
const READS_AT_ONCE: usize = 32;

pub(crate) async fn describe(
    call: Call<'_>,
    request: DescribeLagRequest,
) -> Result<DescribeLagReply, Error> {
    let Call {
        broker, context, ..
    } = call;
    let group = &request.group;
    broker
        .admission
        .require(context, Operation::Describe, Resource::group(group))
        .map_err(api_errors::not_authorized)?;
    check_name(group)?;

    let membership = super::membership(broker, group).await?;
    let mut partitions = super::partitions(broker, group, &membership.members).await?;

    let count = partitions.len();
    partitions.retain(|partition| broker.admission.may_see_topic(context, &partition.topic));
    let is_whole = partitions.len() == count;

    super::measure(
        broker,
        std::slice::from_mut(&mut partitions),
        &mut LogBounds::new(),
    )
    .await;

    let mut total = if is_whole {
        Lag::default()
    } else {
        Lag::unknown(LagGap::Hidden)
    };
    for partition in &partitions {
        total.include(Lag::of(partition));
    }

    let mut reply = DescribeLagReply {
        lag: total.records,
        lag_gap: total.gap.map(|gap| gap.name().to_owned()),
        uncommitted_records: partitions
            .iter()
            .map(|partition| partition.uncommitted_records)
            .sum(),
        deleted_records: partitions
            .iter()
            .map(|partition| partition.deleted_records)
            .sum(),
        partitions,
        ..DescribeLagReply::default()
    };

    if request.with_verdict {
        Box::pin(add_causes(call, &mut reply)).await;

        // The samples sum all topics.
        if is_whole {
            let history = histories(broker, Some(group.clone()))
                .await
                .into_values()
                .next();
            add_verdict(
                &mut reply,
                &membership,
                history.unwrap_or_default(),
                broker.clock.now().wall.0 / 1000,
            );
        } else {
            let detail = "The group also reads topics that you may not describe, so the lag is only a lower bound.";
            reply.verdict = deletion_verdict(&reply)
                .or_else(|| Some(verdict(Tone::Info, "Partly hidden.", detail)));
        }
    }

    Ok(reply)
}

/// Adds the lag in time, and the blockers.
async fn add_causes(call: Call<'_>, reply: &mut DescribeLagReply) {
    let broker = call.broker;
    let image = broker.view.image();
    let deadline = tokio::time::Instant::now() + SHARE_LOOKUP_WAIT;

    let mut lagging: Vec<&PartitionLag> = reply
        .partitions
        .iter()
        .filter(|it| waiting(it) > 0)
        .collect();
    lagging.order_by_key(|partition| Reverse(waiting(partition)));

    let mut reads = Vec::new();
    for partition in lagging.iter().filter(|partition| partition.lag.is_some()) {
        if let Some(topic) = image.topics.named(&partition.topic) {
            let place = Partition::new(topic.id, partition.partition.cast_signed());
            reads.push(
                broker
                    .shares
                    .inspect_log(place, partition.committed_offset(), deadline),
            );
        }
    }

    let reads = stream::iter(reads)
        .buffer_unordered(READS_AT_ONCE)
        .collect::<Vec<_>>();
    let (logs, blockers) = tokio::join!(reads, blockers::find(call, &lagging));

    let oldest = logs
        .iter()
        .flatten()
        .filter_map(|log| log.timestamp)
        .filter(|time| *time >= 0)
        .min();
    reply.lag_ms = oldest.map(|time| {
        broker
            .clock
            .now()
            .wall
            .0
            .saturating_sub(time)
            .max(0)
            .unsigned_abs()
    });
    reply.is_lag_ms_partial = logs.contains(&None);
    reply.blockers = blockers;
}

fn add_verdict(
    reply: &mut DescribeLagReply,
    membership: &Membership,
    mut history: GroupHistory,
    now: i64,
) {
    for sample in &history.samples {
        reply.samples.push(LagSample {
            time: sample.time,
            lag: sample.lag,
            uncommitted_records: sample.uncommitted,
        });
    }

    if reply.partitions.is_empty() {
        return;
    }

    if let Some(silent) = reply
        .partitions
        .iter()
        .find(|partition| partition.end_offset.is_none())
    {
        let detail = format!(
            "The leader of {} did not answer, so the lag is only a lower bound.",
            place(silent)
        );
        reply.verdict = Some(verdict(Tone::Warn, "Not fully measured.", detail));
        return;
    }

    let commits = reply
        .partitions
        .iter()
        .filter_map(|partition| partition.committed_offset);
    history.members = membership.members.len().try_into().unwrap_or(u32::MAX);
    history.partitions = commits.clone().count();
    history.samples.retain(|sample| sample.time < now);
    history.samples.push(GroupSample {
        time: now,
        lag: reply.lag(),
        committed: commits.fold(0, u64::saturating_add),
        uncommitted: reply.uncommitted_records,
    });

    let trend = trend::of(&history);
    (reply.produced_rate, reply.committed_rate) = trend.rates.unzip();
    reply.verdict = Some(with_causes(reply, membership, trend.verdict));
}

fn deletion_verdict(reply: &DescribeLagReply) -> Option<Verdict> {
    let records = counted(reply.deleted_records, "record");
    let detail = format!(
        "The group never read {records} that the topics no longer have. The lag does not count them."
    );
    (reply.deleted_records > 0).then(|| verdict(Tone::Warn, "Unread records were deleted.", detail))
}

/// Combines a trend with the causes that the group's present state shows.
fn with_causes(reply: &DescribeLagReply, membership: &Membership, mut trend: Verdict) -> Verdict {
    let partitions = &reply.partitions;
    let has_members = !membership.members.is_empty();

    if let Some(beyond) = partitions
        .iter()
        .find(|it| it.committed_offset > it.end_offset)
    {
        let detail = format!(
            "The committed offset of {} is beyond the partition's end. Reset the offsets.",
            place(beyond)
        );
        return verdict(Tone::Warn, "Invalid offset.", detail);
    }

    if let Some(deletion) = deletion_verdict(reply) {
        return deletion;
    }

    if partitions.iter().all(|partition| waiting(partition) == 0) {
        return verdict(
            Tone::Good,
            "Caught up.",
            "The group has committed every record.",
        );
    }

    if has_members && let Some(blocker) = reply.blockers.iter().find(|blocker| blocker.is_waiting) {
        let tone = if trend.tone() == Tone::Warn {
            Tone::Warn
        } else {
            Tone::Info
        };
        return verdict(
            tone,
            "Blocked by a transaction.",
            format!("The cause: {}.", blocker.message),
        );
    }

    if trend.tone() == Tone::Warn && has_members && membership.state != "Stable" {
        trend.detail += " It is rebalancing: look for a member that hangs or restarts.";
    } else if trend.tone() == Tone::Warn
        && has_members
        && let Some(worst) = partitions.iter().max_by_key(|partition| waiting(partition))
    {
        let reader = printable(worst.member_id.as_deref().unwrap_or("no member"));
        trend.detail += &format!(
            " The largest lag is in {}, which {reader} reads.",
            place(worst)
        );
    }

    if reply.uncommitted_records > 0 {
        let records = counted(reply.uncommitted_records, "record");
        let detail = format!(
            "Partitions without a committed offset have {records}, which the lag does not count."
        );

        if trend.tone() == Tone::Good || reply.lag() == 0 && trend.tone() == Tone::Info {
            return verdict(Tone::Info, "Some partitions have no commit.", detail);
        }

        trend.detail += &format!(" {detail}");
    }

    trend
}

fn waiting(partition: &PartitionLag) -> u64 {
    partition.lag() + partition.uncommitted_records
}

fn place(partition: &PartitionLag) -> String {
    format!("{}/{}", partition.topic, partition.partition)
}

/// Asks all brokers for the last hour of one group, or for the last two minutes of all that lag. Just after its
/// coordinator has moved, a group has two histories, of which the newer one is kept.
async fn histories(broker: &Broker, group: Option<String>) -> BTreeMap<String, GroupHistory> {
    let nodes: Vec<_> = broker.view.image().brokers.keys().copied().collect();
    let answers = broker
        .forwarder
        .inquire_all::<Vec<GroupHistory>>(nodes, &Inquiry::GroupHistories(group))
        .await;

    let end = |history: &GroupHistory| history.samples.last().map(|sample| sample.time);
    let mut newest = BTreeMap::new();

    for history in answers.into_values().flatten().flatten() {
        if newest
            .get(&history.group)
            .is_none_or(|known| end(known) < end(&history))
        {
            newest.insert(history.group.clone(), history);
        }
    }

    newest
}

impl Admin {
    /// Lists the groups in trouble, starting with the largest lag. The caller checks the client's permissions.
    pub async fn troubled_groups(&self) -> Vec<TroubledGroup> {
        let mut groups = Vec::new();

        for (group, history) in histories(&self.broker, None).await {
            let verdict = trend::of(&history).verdict;
            if verdict.tone() == Tone::Warn {
                let lag = history.samples.last().map_or(0, |sample| sample.lag);
                groups.push(TroubledGroup {
                    group,
                    lag,
                    verdict,
                });
            }
        }

        groups.order_by_key(|troubled| Reverse(troubled.lag));
        groups
    }
}
