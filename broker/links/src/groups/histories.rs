//! Finds the partitions in which the source's offsets still refer to the copied records.
//!
//! A recreated topic or a diverged log has other records at the same offsets. Its partition stops, but possibly later
//! than the group offsets are read. The source is therefore asked here, after that read.

use super::Change;
use crate::problems::{Problem, Problems, WAIT, error, unreachable_source, unreadable};
use crate::settings::Job;
use crate::statuses::Statuses;
use raftline_admin::links::status::CopyState;
use raftline_kafka_client::{EpochEnd, EpochQuery, TopicMetadata, TopicPartition};
use raftline_proto::ids::{GroupId, Offset};
use raftline_shard::image::TopicImage;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// A running copy in which an offset has changed.
pub(super) struct Candidate {
    topic: Arc<TopicImage>,
    partition: TopicPartition,
    copied_end: Offset,
    source_epoch: Option<i32>,
}

impl Candidate {
    /// Returns `None` if the partition has stopped, or its leader has not reported.
    pub(super) fn of(change: &Change, statuses: &Statuses) -> Option<Self> {
        let status = statuses.get(change.raft_group)?;
        if matches!(status.state, CopyState::Stopped(_)) {
            return None;
        }

        Some(Self {
            topic: Arc::clone(&change.topic),
            partition: TopicPartition::new(change.topic.name.as_str(), status.partition),
            copied_end: Offset(status.copied_end),
            source_epoch: status.source_epoch.map(u32::cast_signed),
        })
    }

    /// Returns whether the source's log has all copied records. `end` is its answer for the last copied epoch.
    fn is_continued_by(&self, topic: Option<&TopicMetadata>, end: Option<EpochEnd>) -> bool {
        let Some(topic) = topic.filter(|topic| topic.error.is_none()) else {
            return false;
        };

        let linked_id = self.topic.link.as_ref().and_then(|link| link.source_id);
        if linked_id
            .zip(topic.id)
            .is_some_and(|(linked, current)| linked != current)
        {
            return false;
        }

        match self.source_epoch {
            Some(epoch) => {
                end.is_some_and(|end| end.epoch >= epoch && end.end_offset >= self.copied_end)
            }
            None => true,
        }
    }
}

/// Returns the candidates whose logs the source continues, and reports the others.
pub(super) async fn confirm(
    job: Job<'_>,
    candidates: BTreeMap<GroupId, Candidate>,
    problems: &mut Problems,
) -> Result<BTreeSet<GroupId>, Problem> {
    let mut confirmed = BTreeSet::new();
    if candidates.is_empty() {
        return Ok(confirmed);
    }

    let mut names = BTreeSet::new();
    let mut queries = Vec::new();
    for candidate in candidates.values() {
        names.insert(candidate.topic.name.clone());
        if let Some(epoch) = candidate.source_epoch {
            queries.push(EpochQuery {
                partition: candidate.partition.clone(),
                epoch,
                current_leader_epoch: None,
            });
        }
    }

    let names = Vec::from_iter(names);
    let metadata = job
        .source
        .metadata(Some(&names))
        .await
        .map_err(unreachable_source)?;
    let mut ends = job
        .source
        .epoch_ends(&queries)
        .await
        .map_err(|cause| unreadable("the source's leader epochs", "", &cause))?;

    let topics: HashMap<&str, &TopicMetadata> = metadata
        .topics
        .iter()
        .map(|topic| (topic.name.as_str(), topic))
        .collect();
    for (group, candidate) in candidates {
        let name = candidate.topic.name.as_str();
        let end = ends.remove(&candidate.partition).and_then(Result::ok);

        if candidate.is_continued_by(topics.get(name).copied(), end.flatten()) {
            confirmed.insert(group);
        } else {
            problems.add(error(
                "offsets_unconfirmed",
                &format!("{name}/{}", candidate.partition.index),
                "group offsets are not copied, because the source does not confirm that it has the copied records",
                WAIT,
            ));
        }
    }

    Ok(confirmed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::TopicId;
    use raftline_proto::links::TopicLink;

    #[test]
    fn offsets_count_only_in_the_same_topic_and_the_same_history() {
        let mut topic = TopicImage::new(TopicId(1), "orders".into(), Vec::new(), BTreeMap::new());
        topic.link = Some(Arc::new(TopicLink {
            source_id: Some(TopicId(7)),
            ..TopicLink::default()
        }));
        let candidate = Candidate {
            topic: Arc::new(topic),
            partition: TopicPartition::new("orders", 0),
            copied_end: Offset(400),
            source_epoch: Some(3),
        };

        for (id, end, expected) in [
            (Some(7), Some((3, 400)), true),
            (None, Some((3, 500)), true),
            (Some(8), Some((3, 500)), false),
            (Some(7), Some((3, 399)), false),
            (Some(7), Some((2, 500)), false),
            (Some(7), None, false),
        ] {
            let source = TopicMetadata {
                id: id.map(TopicId),
                ..TopicMetadata::default()
            };
            let end = end.map(|(epoch, offset)| EpochEnd {
                epoch,
                end_offset: Offset(offset),
            });

            assert_eq!(candidate.is_continued_by(Some(&source), end), expected);
            assert!(!candidate.is_continued_by(None, end));
        }
    }
}
