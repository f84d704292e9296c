//! The lag of consumer groups. Metrics, the console and the CLI all get their figures from this module.
//!
//! `report` answers `DescribeLag`, with `trend` and `blockers`.

mod blockers;
pub(crate) mod report;
mod trend;

pub use report::TroubledGroup;

use crate::api_errors::{groups as group_errors, rejection};
use crate::offsets;
use raftline_coordinators::consumer_groups::assignment_of;
use raftline_coordinators::consumer_groups::record::Assignment;
use raftline_coordinators::consumer_groups::types::{
    Answer, FetchedOffset, GroupError, GroupRequest, GroupResponse, OffsetFetch,
};
use raftline_proto::api::Error;
use raftline_proto::ids::GroupId;
use raftline_proto::management::PartitionLag;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::Isolation;
use raftline_services::broker::Broker;
use raftline_services::limits::{ENDS_WAIT, INQUIRY_WAIT};
use raftline_shard::image::MetadataImage;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

/// A topic's name and a partition's number.
pub(crate) type Place = (String, u32);

/// The offsets of the logs that were looked up, with `None` for one whose leader did not answer.
pub type LogBounds = HashMap<GroupId, Option<Range<u64>>>;

/// A committed offset.
pub(crate) struct Commit {
    pub offset: u64,
    pub metadata: String,
}

/// A consumer group's state and members.
#[derive(Default)]
pub struct Membership {
    pub state: String,
    pub members: Vec<Member>,
}

/// A member of a consumer group.
pub struct Member {
    pub id: String,
    pub client_id: String,
    pub host: String,
    pub assignment: Assignment,
}

/// A sum over partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// `None` if no partition's lag is known.
    pub records: Option<u64>,
    pub gap: Option<LagGap>,
}

/// The reason why a lag omits some partitions. If several apply, the last one is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LagGap {
    /// A partition has records, but no committed offset.
    Uncommitted,
    /// A broker did not answer, or a limit was reached.
    Unmeasured,
    /// The client may not describe the group, or one of its topics.
    Hidden,
}

impl Lag {
    pub fn measured(records: Option<u64>) -> Self {
        match records {
            Some(_) => Self { records, gap: None },
            None => Self::unknown(LagGap::Unmeasured),
        }
    }

    pub const fn unknown(gap: LagGap) -> Self {
        Self {
            records: None,
            gap: Some(gap),
        }
    }

    pub fn of(partition: &PartitionLag) -> Self {
        if partition.uncommitted_records > 0 {
            Self::unknown(LagGap::Uncommitted)
        } else if partition.end_offset.is_some() && partition.lag.is_none() {
            Self::default()
        } else {
            Self::measured(partition.lag)
        }
    }

    pub fn include(&mut self, other: Self) {
        self.records = self
            .records
            .into_iter()
            .chain(other.records)
            .reduce(u64::saturating_add);
        self.gap = self.gap.max(other.gap);
    }
}

impl LagGap {
    /// Returns the name that the APIs use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uncommitted => "uncommitted",
            Self::Unmeasured => "unmeasured",
            Self::Hidden => "hidden",
        }
    }
}

/// Describes a group's members, whichever protocol they use.
pub async fn membership(broker: &Broker, group: &str) -> Result<Membership, Error> {
    let mut answer = ask(
        broker,
        GroupRequest::ConsumerDescribe {
            group: group.to_owned(),
        },
    )
    .await?;
    if answer == Err(GroupError::GroupIdNotFound) {
        answer = ask(
            broker,
            GroupRequest::Describe {
                group: group.to_owned(),
            },
        )
        .await?;
    }

    let mut members = Vec::new();
    let mut add = |id, client_id, host, assignment| {
        members.push(Member {
            id,
            client_id,
            host,
            assignment,
        })
    };

    let state = match answer {
        Ok(GroupResponse::ConsumerDescribed(found)) => {
            for it in found.members {
                add(it.member_id, it.client_id, it.client_host, it.assignment);
            }
            found.state
        }
        Ok(GroupResponse::Described(found)) => {
            for it in found.members {
                let assignment = assignment_of(&it.assignment).unwrap_or_default();
                add(it.member_id, it.client_id, it.client_host, assignment);
            }
            found.state
        }
        Ok(_) | Err(GroupError::InvalidGroupId) => return Err(group_errors::not_found(group)),
        Err(error) => return Err(group_errors::refusal(group, &error)),
    };

    Ok(Membership { state, members })
}

/// Reads a group's offsets in all topics, including those that the client may not describe.
pub(crate) async fn commits(
    broker: &Broker,
    group: &str,
) -> Result<BTreeMap<Place, Commit>, Error> {
    match ask(broker, offsets_request(group)).await? {
        Ok(GroupResponse::Offsets(offsets)) => Ok(commits_of(offsets)),
        Ok(other) => Err(crate::api_errors::unexpected(&other)),
        Err(error) => Err(group_errors::refusal(group, &error)),
    }
}

pub(crate) fn offsets_request(group: &str) -> GroupRequest {
    GroupRequest::OffsetFetch(OffsetFetch {
        group: group.to_owned(),
        member_id: None,
        member_epoch: -1,
        partitions: None,
        require_stable: false,
    })
}

pub(crate) fn commits_of(offsets: Vec<FetchedOffset>) -> BTreeMap<Place, Commit> {
    let mut commits = BTreeMap::new();

    for fetched in offsets {
        if let Ok(offset) = u64::try_from(fetched.offset) {
            let partition = fetched.topic_partition;
            let commit = Commit {
                offset,
                metadata: fetched.metadata,
            };
            commits.insert(
                (partition.topic, partition.partition.cast_unsigned()),
                commit,
            );
        }
    }

    commits
}

async fn ask(broker: &Broker, request: GroupRequest) -> Result<Answer, Error> {
    let deadline = broker.clock.after(INQUIRY_WAIT);
    let asked = broker
        .group_router
        .ask_group_coordinator(request, Some(deadline))
        .await;
    Ok(asked.map_err(rejection)?.answer)
}

/// Lists the partitions that a group reads, for [`measure`].
pub async fn partitions(
    broker: &Broker,
    group: &str,
    members: &[Member],
) -> Result<Vec<PartitionLag>, Error> {
    let commits = commits(broker, group).await?;
    Ok(partitions_of(&broker.view.image(), commits, members))
}

/// Lists every partition of the topics in which a group has an offset or an assignment.
pub(crate) fn partitions_of(
    image: &MetadataImage,
    mut commits: BTreeMap<Place, Commit>,
    members: &[Member],
) -> Vec<PartitionLag> {
    let mut readers = BTreeMap::new();
    for member in members {
        for (topic, indexes) in &member.assignment {
            for index in indexes {
                readers.insert((topic.clone(), index.cast_unsigned()), &member.id);
            }
        }
    }

    let mut names = BTreeSet::new();
    for (topic, _) in commits.keys().chain(readers.keys()) {
        if !names.contains(topic) {
            names.insert(topic.clone());
        }
    }

    let mut partitions = Vec::new();
    for topic in names.iter().filter_map(|name| image.topics.named(name)) {
        for partition in (0..).take(topic.partitions.len()) {
            let place = (topic.name.clone(), partition);
            let commit = commits.remove(&place);

            partitions.push(PartitionLag {
                member_id: readers.get(&place).map(|id| (*id).clone()),
                topic: place.0,
                partition,
                committed_offset: commit.as_ref().map(|commit| commit.offset),
                metadata: commit.map(|commit| commit.metadata).unwrap_or_default(),
                ..PartitionLag::default()
            });
        }
    }

    partitions
}

/// Fills in the offsets and lags of some groups' partitions. Asks the leaders for the logs that `known` lacks.
pub async fn measure(broker: &Broker, groups: &mut [Vec<PartitionLag>], known: &mut LogBounds) {
    let image = broker.view.image();
    let mut missing = Vec::new();

    for record in groups
        .iter()
        .flatten()
        .filter_map(|partition| record_of(&image, partition))
    {
        if let Entry::Vacant(entry) = known.entry(record.group) {
            entry.insert(None);
            missing.push(record);
        }
    }

    let found = offsets::bounds(broker, &missing, Isolation::ReadUncommitted, ENDS_WAIT).await;
    for (record, log) in missing.into_iter().zip(found) {
        known.insert(record.group, log);
    }

    for partition in groups.iter_mut().flatten() {
        if let Some(Some(log)) =
            record_of(&image, partition).and_then(|record| known.get(&record.group))
        {
            set_lag(partition, log);
        }
    }
}

pub(crate) fn record_of<'a>(
    image: &'a MetadataImage,
    partition: &PartitionLag,
) -> Option<&'a PartitionRecord> {
    image
        .topics
        .named(&partition.topic)?
        .partitions
        .get(partition.partition as usize)
}

fn set_lag(partition: &mut PartitionLag, log: &Range<u64>) {
    partition.start_offset = Some(log.start);
    partition.end_offset = Some(log.end);

    match partition.committed_offset {
        Some(committed) => {
            partition.lag = Some(log.end.saturating_sub(committed.max(log.start)));
            partition.deleted_records = log.start.saturating_sub(committed);
        }
        None => partition.uncommitted_records = log.end.saturating_sub(log.start),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(committed_offset: Option<u64>, log: Option<Range<u64>>) -> PartitionLag {
        let mut partition = PartitionLag {
            committed_offset,
            ..PartitionLag::default()
        };
        if let Some(log) = log {
            set_lag(&mut partition, &log);
        }
        partition
    }

    #[test]
    fn deleted_records_are_counted_apart_from_the_lag() {
        let behind_retention = partition(Some(3), Some(5..10));
        assert_eq!(
            (behind_retention.lag, behind_retention.deleted_records),
            (Some(5), 2)
        );
        assert_eq!(partition(Some(12), Some(0..10)).lag, Some(0));
    }

    #[test]
    fn a_sum_names_the_partitions_that_it_omits() {
        for (other, gap) in [
            (partition(None, Some(4..4)), None),
            (partition(None, Some(0..4)), Some(LagGap::Uncommitted)),
            (partition(Some(1), None), Some(LagGap::Unmeasured)),
            (partition(None, None), Some(LagGap::Unmeasured)),
        ] {
            let mut lag = Lag::of(&partition(Some(3), Some(0..10)));
            lag.include(Lag::of(&other));
            assert_eq!(
                lag,
                Lag {
                    records: Some(7),
                    gap
                }
            );
        }
    }
}
