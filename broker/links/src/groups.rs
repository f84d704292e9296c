//! Copies the offsets of consumer groups and share groups.
//!
//! A copy reads this cluster's offsets, then the source's, and commits the differences once its barrier is passed. The
//! coordinator accepts them only if its offsets have not changed, so a slow copy never replaces a newer one.

mod consumers;
mod histories;
mod shares;

use crate::context::concurrently;
use crate::limits::{COMMITTED_OFFSETS_MAX, NAMES_AT_ONCE, OFFSET_BYTES, OFFSETS_BYTES_MAX};
use crate::problems::{Problem, Problems, WAIT, error, unreadable, warning};
use crate::settings::Job;
use crate::statuses::Statuses;
use crate::topics;
use histories::Candidate;
use raftline_collections::CollectOrdered;
use raftline_kafka_client::{
    ClientError, CommittedOffset, ErrorCode, GroupListing, OffsetKind, Outcomes, Stability,
    TopicPartition,
};
use raftline_machines::links::offsets::Barrier;
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::links::CopyPhase;
use raftline_shard::image::TopicImage;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The source's offsets that differ from this cluster's.
pub(crate) struct OffsetSnapshot {
    /// The groups that have offsets in the copied topics.
    pub(crate) groups: Vec<GroupChanges>,
    pub(crate) read_at_ms: i64,
}

/// One group's part of an [`OffsetSnapshot`].
pub(crate) struct GroupChanges {
    pub(crate) listing: GroupListing,
    changes: Vec<Change>,
}

struct Change {
    topic: Arc<TopicImage>,
    index: i32,
    raft_group: GroupId,
    new: Position,
    previous: Option<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Position {
    offset: Offset,
    metadata: String,
}

type Positions = BTreeMap<TopicPartition, Position>;

/// The reason why a coordinator of this cluster did not serve a request.
enum Refusal {
    HasMembers,
    /// The group's offsets changed after they were read.
    Outdated,
    Other(String),
}

/// Lists the source's groups that the link selects.
pub(crate) async fn list(job: Job<'_>) -> Result<Vec<GroupListing>, Problem> {
    let mut groups = job
        .source
        .list_groups()
        .await
        .map_err(|cause| unreadable("the groups", "", &cause))?;
    groups.retain(|group| job.selection.has_group(&group.name));
    Ok(groups)
}

/// Returns whether this cluster is known to have a consumer group's offsets, or a share group of that name.
pub(crate) async fn has_local_offsets(job: Job<'_>, group: &str) -> bool {
    let offsets = consumers::read(job, group).await.unwrap_or_default();
    !offsets.is_empty() || job.context.broker.shares.exists(group).await
}

/// Reads the offsets of some groups from the source.
///
/// `stability` applies to groups without members. An active group's transactions may concern only other topics.
pub(crate) async fn source_offsets(
    job: Job<'_>,
    groups: &[GroupListing],
    stability: Stability,
) -> Outcomes<String, Vec<CommittedOffset>> {
    let mut shared = Vec::new();
    let mut active = Vec::new();
    let mut idle = Vec::new();
    for group in groups {
        let names = match group.has_members() {
            _ if group.is_share() => &mut shared,
            Some(true) => &mut active,
            Some(false) | None => &mut idle,
        };
        names.push(group.name.clone());
    }

    let mut outcomes = Outcomes::new();
    for (names, stability) in [(active, Stability::Any), (idle, stability)] {
        if !names.is_empty() {
            let answer = job.source.committed_offsets(&names, stability).await;
            outcomes.extend(per_group(names, answer));
        }
    }

    if !shared.is_empty() {
        let answer = job.source.share_offsets(&shared).await;
        for (name, starts) in per_group(shared, answer) {
            let committed = |(partition, offset)| CommittedOffset {
                partition,
                offset,
                metadata: String::new(),
            };
            outcomes.insert(
                name,
                starts.map(|starts| starts.into_iter().map(committed).collect()),
            );
        }
    }

    outcomes
}

/// Reads the source's high watermarks for all partitions of `topics`.
pub(crate) async fn barrier(job: Job<'_>, topics: &[Arc<TopicImage>]) -> Result<Barrier, Problem> {
    let watermarks = source_ends(job, topics, OffsetKind::HighWatermark).await?;
    Ok(Barrier { watermarks })
}

/// Reads an offset of each source partition, by the Raft group of its copy. It is `None` if the partition failed.
pub(crate) async fn source_ends(
    job: Job<'_>,
    topics: &[Arc<TopicImage>],
    kind: OffsetKind,
) -> Result<BTreeMap<GroupId, Option<Offset>>, Problem> {
    let partitions = topics::source_partitions(topics);
    let mut ends = job
        .source
        .list_offsets(&partitions, kind)
        .await
        .map_err(|cause| unreadable("the source's end offsets", "", &cause))?;

    let copies = topics.iter().flat_map(|topic| &topic.partitions);
    Ok(copies
        .zip(&partitions)
        .map(|(copy, partition)| (copy.group, ends.remove(partition).and_then(Result::ok)))
        .collect_map())
}

impl OffsetSnapshot {
    /// Reads the selected groups' offsets in `topics`, which are sorted by name.
    pub(crate) async fn read(
        job: Job<'_>,
        topics: &[Arc<TopicImage>],
        stability: Stability,
        problems: &mut Problems,
    ) -> Result<Self, Problem> {
        let mut snapshot = Self {
            groups: Vec::new(),
            read_at_ms: job.context.now_ms(),
        };
        if topics.is_empty() {
            return Ok(snapshot);
        }

        let listings = list(job).await?;
        let mut bytes = 0;
        for chunk in listings.chunks(NAMES_AT_ONCE) {
            let reading = concurrently(chunk.to_vec(), move |group: GroupListing| async move {
                if group.is_share() {
                    shares::read(job, &group.name).await
                } else {
                    consumers::read(job, &group.name).await
                }
            });
            let locals = reading.await;
            let mut remotes = source_offsets(job, chunk, stability).await;

            for (listing, local) in chunk.iter().zip(locals) {
                let remote = remotes.remove(&listing.name).unwrap_or(Ok(Vec::new()));
                if let Some(group) = problems
                    .note(compare(listing, topics, local, remote))
                    .flatten()
                {
                    bytes += group.changes.iter().map(Change::bytes).sum::<usize>();
                    snapshot.groups.push(group);
                }
            }

            if bytes > OFFSETS_BYTES_MAX {
                problems.add(error(
                    "too_many_offsets",
                    "",
                    "some groups wait for a later copy, because too many offsets have changed",
                    "If this lasts, select fewer groups",
                ));
                break;
            }
        }

        Ok(snapshot)
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.groups.iter().any(|group| !group.changes.is_empty())
    }

    /// Stores the offsets, and the configs of share groups. `statuses` must have passed the barrier.
    pub(crate) async fn commit(
        mut self,
        job: Job<'_>,
        statuses: &Statuses,
        problems: &mut Problems,
    ) {
        let outcome = Box::pin(histories::confirm(job, self.candidates(statuses), problems)).await;
        let confirmed = problems.note(outcome).unwrap_or_default();
        for group in &mut self.groups {
            group
                .changes
                .retain(|change| confirmed.contains(&change.raft_group));
        }

        let shared: Vec<_> = self
            .groups
            .iter()
            .filter(|group| group.listing.is_share())
            .map(|group| group.listing.name.clone())
            .collect();

        let committing = concurrently(self.groups, move |group: GroupChanges| {
            group.commit(job, statuses)
        });
        for outcome in committing.await {
            problems.note(outcome);
        }

        for names in shared.chunks(NAMES_AT_ONCE) {
            shares::copy_configs(job, names, problems).await;
        }
    }

    fn candidates(&self, statuses: &Statuses) -> BTreeMap<GroupId, Candidate> {
        self.groups
            .iter()
            .flat_map(|group| &group.changes)
            .filter_map(|change| Some((change.raft_group, Candidate::of(change, statuses)?)))
            .collect_map()
    }
}

impl GroupChanges {
    async fn commit(mut self, job: Job<'_>, statuses: &Statuses) -> Result<(), Problem> {
        let name = &self.listing.name;
        let image = job.context.broker.view.image();
        self.changes.retain_mut(|change| {
            let Some(position) = statuses.position(change.raft_group) else {
                return false;
            };
            let phase = image
                .topics
                .get(change.topic.id)
                .and_then(|topic| topics::phase(topic));

            change.new.offset = position.limit(change.new.offset);
            phase == Some(CopyPhase::Copying) && change.previous.as_ref() != Some(&change.new)
        });

        for chunk in self.changes.chunks(COMMITTED_OFFSETS_MAX) {
            let outcome = if self.listing.is_share() {
                shares::write(job, name, chunk).await
            } else {
                consumers::write(job, name, chunk).await
            };
            outcome.map_err(|refusal| refusal.into_problem(name, &self.changes))?;
        }

        Ok(())
    }
}

impl Change {
    fn bytes(&self) -> usize {
        OFFSET_BYTES
            + self.new.metadata.len()
            + self
                .previous
                .as_ref()
                .map_or(0, |previous| previous.metadata.len())
    }

    fn moves_forward(&self) -> bool {
        self.previous
            .as_ref()
            .is_none_or(|previous| previous.offset < self.new.offset)
    }
}

impl Refusal {
    fn into_problem(self, group: &str, changes: &[Change]) -> Problem {
        match self {
            Self::HasMembers => {
                let message =
                    "the offsets are not copied, because the group has members on this cluster";
                let next_step = "Stop those members, or remove the group from the link's patterns";

                // Consumers that moved early and have overtaken the source lose nothing.
                if changes.iter().any(Change::moves_forward) {
                    error("group_has_members", group, message, next_step)
                } else {
                    warning("group_has_members", group, message, next_step)
                }
            }
            Self::Outdated => error(
                "group_changed",
                group,
                "the group's offsets changed on this cluster during the copy",
                "If this lasts, stop the group's clients on this cluster",
            ),
            Self::Other(cause) => error(
                "group_refused",
                group,
                format!("the offsets are not copied: {cause}"),
                WAIT,
            ),
        }
    }
}

/// Returns a group's differences, or `None` if it has no offsets in `topics` on the source.
fn compare(
    listing: &GroupListing,
    topics: &[Arc<TopicImage>],
    local: Result<Positions, Refusal>,
    remote: Result<Vec<CommittedOffset>, ClientError>,
) -> Result<Option<GroupChanges>, Problem> {
    let name = &listing.name;
    let remote = match remote {
        Err(cause) if cause.code() == Some(ErrorCode::GroupIdNotFound) => return Ok(None),
        Err(cause) if cause.code() == Some(ErrorCode::UnstableOffsetCommit) => {
            return Err(error(
                "open_transaction",
                name,
                "an open transaction holds offsets of the group",
                "Wait until it commits or times out",
            ));
        }
        answer => answer.map_err(|cause| unreadable("the group's offsets", name, &cause))?,
    };
    let mut local = local.map_err(|refusal| refusal.into_problem(name, &[]))?;

    let mut changes = Vec::new();
    for CommittedOffset {
        partition,
        offset,
        metadata,
    } in remote
    {
        if let Ok(at) = topics.binary_search_by(|topic| topic.name.as_str().cmp(&*partition.topic))
            && let Some(copy) = topics[at].partitions.get(partition.index as usize)
        {
            changes.push(Change {
                topic: Arc::clone(&topics[at]),
                index: partition.index.cast_signed(),
                raft_group: copy.group,
                new: Position { offset, metadata },
                previous: local.remove(&partition),
            });
        }
    }
    if changes.is_empty() {
        return Ok(None);
    }

    changes.retain(|change| change.previous.as_ref() != Some(&change.new));
    changes.shrink_to_fit();
    Ok(Some(GroupChanges {
        listing: listing.clone(),
        changes,
    }))
}

/// Turns the failure of a whole request into a failure of each group.
fn per_group<T>(
    names: Vec<String>,
    answer: Result<Outcomes<String, T>, ClientError>,
) -> Outcomes<String, T> {
    answer.unwrap_or_else(|cause| {
        names
            .into_iter()
            .map(|name| (name, Err(cause.clone())))
            .collect_map()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::Severity;
    use raftline_proto::ids::TopicId;
    use raftline_proto::metadata::PartitionRecord;

    /// Compares one offset of the source with offset 5 in the only partition of the copied topic `orders`.
    fn changes(topic: &str, index: u32, offset: u64) -> Option<Vec<Change>> {
        let partition = PartitionRecord {
            group: GroupId(9),
            replicas: Vec::new(),
            changes: None,
        };
        let orders = TopicImage::new(
            TopicId(1),
            "orders".into(),
            vec![partition],
            BTreeMap::new(),
        );
        let local = [(
            TopicPartition::new("orders", 0),
            Position {
                offset: Offset(5),
                metadata: String::new(),
            },
        )];
        let remote = CommittedOffset {
            partition: TopicPartition::new(topic, index),
            offset: Offset(offset),
            metadata: String::new(),
        };

        let group = compare(
            &GroupListing::default(),
            &[Arc::new(orders)],
            Ok(local.into()),
            Ok(vec![remote]),
        );
        group.unwrap().map(|group| group.changes)
    }

    #[test]
    fn only_changed_offsets_of_copied_partitions_are_written() {
        assert!(changes("other", 0, 7).is_none());
        assert!(changes("orders", 1, 7).is_none());
        assert!(changes("orders", 0, 5).unwrap().is_empty());
        assert_eq!(changes("orders", 0, 2).unwrap()[0].new.offset, Offset(2));
    }

    #[test]
    fn local_members_are_an_error_only_while_they_are_behind_the_source() {
        for (offset, severity) in [(7, Severity::Error), (2, Severity::Warning)] {
            let problem =
                Refusal::HasMembers.into_problem("billing", &changes("orders", 0, offset).unwrap());
            assert_eq!(problem.severity, severity);
        }
    }
}
