//! The member count and lag of consumer groups.

use super::Metrics;
use super::collector::{OTHERS, SampleSet};
use raftline_coordinators::consumer_groups::types::{
    GroupListing, GroupRequest, GroupResponse, ListGroups, OffsetFetch,
};
use raftline_engine::view::NodeView;
use raftline_machines::machine::Freshness;
use raftline_proto::ids::GroupId;
use raftline_services::groups::GroupCoordinators;
use raftline_services::limits;
use raftline_services::replicas::ReplicaQueries;
use std::collections::HashSet;

/// A consumer group's progress, summed over the partitions in which it has committed an offset.
pub(crate) struct GroupLag<'g> {
    pub(crate) group: &'g str,
    pub(crate) lag: u64,
    pub(crate) committed: u64,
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
        for GroupLag { group, lag, .. } in self.lags(&busiest).await {
            found.by("raftline_group_lag_records", group, lag);
        }

        if others.len() <= crate::limits::OTHER_LAGS_MAX {
            let lags = self.lags(&others).await;
            found.by(
                "raftline_group_lag_records",
                OTHERS,
                lags.iter().map(|it| it.lag).sum(),
            );
        }
    }

    async fn lags<'g>(&self, groups: &'g [GroupListing]) -> Vec<GroupLag<'g>> {
        lags(
            &self.broker.view,
            &self.broker.groups,
            &self.broker.replicas,
            groups,
        )
        .await
    }
}

/// Returns the lag of each consumer group that has committed offsets, if the end offsets of all its partitions are
/// known.
pub(crate) async fn lags<'g>(
    view: &NodeView,
    coordinators: &GroupCoordinators,
    replicas: &ReplicaQueries,
    groups: &'g [GroupListing],
) -> Vec<GroupLag<'g>> {
    let image = view.image();
    let mut committed = Vec::new();
    let mut asked = HashSet::new();
    for group in groups {
        let fetch = OffsetFetch {
            group: group.group.clone(),
            member_id: None,
            member_epoch: -1,
            partitions: None,
            require_stable: false,
        };
        let answer = coordinators
            .ask_with(Freshness::Local, GroupRequest::OffsetFetch(fetch))
            .await;

        let Ok(GroupResponse::Offsets(offsets)) = answer else {
            continue;
        };

        let offsets = offsets.into_iter().filter_map(|offset| {
            // Skip the offsets of deleted topics.
            let topic = image.topics.named(&offset.topic_partition.topic)?;
            let record = topic
                .partitions
                .get(usize::try_from(offset.topic_partition.partition).ok()?)?;
            Some((record.group, u64::try_from(offset.offset).ok()?))
        });
        let offsets: Vec<(GroupId, u64)> = offsets.collect();
        let more = offsets
            .iter()
            .filter(|(partition, _)| !asked.contains(partition))
            .count();

        if !offsets.is_empty() && asked.len() + more <= limits::ENDS_MAX {
            asked.extend(offsets.iter().map(|(partition, _)| *partition));
            committed.push((&*group.group, offsets));
        }
    }

    let ends = replicas.ends(asked).await;
    let lag = |offsets: &[(GroupId, u64)]| -> Option<u64> {
        let behind = offsets.iter().map(|(partition, offset)| {
            ends.get(partition).map(|end| end.0.saturating_sub(*offset))
        });
        behind.sum()
    };

    let mut lags = Vec::new();
    for (group, offsets) in committed {
        if let Some(lag) = lag(&offsets) {
            lags.push(GroupLag {
                group,
                lag,
                committed: offsets.iter().map(|it| it.1).fold(0, u64::saturating_add),
                partitions: offsets.len(),
            });
        }
    }

    lags
}
