//! The member count and lag of consumer groups.

use super::Metrics;
use super::collector::{OTHERS, SampleSet};
use crate::lag::{self, LogBounds};
use raftline_coordinators::consumer_groups::types::{GroupListing, GroupResponse, ListGroups};
use raftline_machines::machine::Freshness;
use raftline_proto::ids::GroupId;
use raftline_proto::management::PartitionLag;
use raftline_services::broker::Broker;
use raftline_services::limits;
use std::collections::HashSet;

/// A consumer group's progress, summed over the partitions in which it has committed an offset.
pub(crate) struct GroupLag<'g> {
    pub(crate) group: &'g str,
    pub(crate) lag: u64,
    pub(crate) committed: u64,
    /// The size of the other partitions of its topics.
    pub(crate) uncommitted: u64,
    /// The records that were deleted before the group read them.
    pub(crate) deleted: u64,
    pub(crate) partitions: usize,
}

impl Metrics {
    pub(super) async fn gather_groups(&self, found: &mut SampleSet) {
        let (here, _) = self
            .broker
            .groups
            .list(&ListGroups {
                states: Vec::new(),
                types: Vec::new(),
            })
            .await;
        found.count("raftline_groups", here.groups.len());

        let (busiest, others) =
            self.broker
                .groups
                .commits
                .busiest(here.groups, self.series_max, OTHERS);
        for group in &busiest {
            found.by("raftline_group_members", &group.group, group.members.into());
        }

        let members = others.iter().map(|group| u64::from(group.members)).sum();
        found.by("raftline_group_members", OTHERS, members);
        for lag in lags(&self.broker, &busiest).await {
            add_lags(found, lag.group, std::slice::from_ref(&lag));
        }

        if others.len() <= crate::limits::OTHER_LAGS_MAX {
            add_lags(found, OTHERS, &lags(&self.broker, &others).await);
        }
    }
}

/// Returns the lag of each group that this broker coordinates, if it has committed offsets and the leaders of all its
/// partitions answer.
pub(crate) async fn lags<'g>(broker: &Broker, groups: &'g [GroupListing]) -> Vec<GroupLag<'g>> {
    let image = broker.view.image();
    let mut names = Vec::new();
    let mut measured = Vec::new();
    let mut asked = HashSet::new();

    for group in groups {
        let request = lag::offsets_request(&group.group);
        let Ok(GroupResponse::Offsets(offsets)) =
            broker.groups.ask_with(Freshness::Local, request).await
        else {
            continue;
        };

        let mut partitions = lag::partitions_of(&image, lag::commits_of(offsets), &[]);
        let raft_groups = |partitions: &[PartitionLag]| -> Vec<GroupId> {
            let records = partitions
                .iter()
                .filter_map(|partition| lag::record_of(&image, partition));
            records
                .map(|record| record.group)
                .filter(|group| !asked.contains(group))
                .collect()
        };

        // Near the limit, the partitions with a commit matter most.
        if asked.len() + raft_groups(&partitions).len() > limits::ENDS_MAX {
            partitions.retain(|partition| partition.committed_offset.is_some());
        }

        let more = raft_groups(&partitions);
        if !partitions.is_empty() && asked.len() + more.len() <= limits::ENDS_MAX {
            asked.extend(more);
            names.push(&*group.group);
            measured.push(partitions);
        }
    }

    lag::measure(broker, &mut measured, &mut LogBounds::new()).await;

    let mut lags = Vec::new();
    for (group, partitions) in names.into_iter().zip(measured) {
        if partitions
            .iter()
            .any(|partition| partition.end_offset.is_none())
        {
            continue;
        }

        let sum =
            |of: fn(&PartitionLag) -> u64| partitions.iter().map(of).fold(0, u64::saturating_add);
        lags.push(GroupLag {
            group,
            lag: sum(PartitionLag::lag),
            committed: sum(PartitionLag::committed_offset),
            uncommitted: sum(|partition| partition.uncommitted_records),
            deleted: sum(|partition| partition.deleted_records),
            partitions: partitions
                .iter()
                .filter(|partition| partition.committed_offset.is_some())
                .count(),
        });
    }

    lags
}

/// Adds the series of one group, or the shared ones of several.
fn add_lags(found: &mut SampleSet, label: &str, lags: &[GroupLag<'_>]) {
    let sum = |of: fn(&GroupLag<'_>) -> u64| lags.iter().map(of).sum();

    found.by("raftline_group_lag_records", label, sum(|it| it.lag));
    found.by(
        "raftline_group_uncommitted_records",
        label,
        sum(|it| it.uncommitted),
    );
    found.by(
        "raftline_group_deleted_unread_records",
        label,
        sum(|it| it.deleted),
    );
}
