//! Copies records. This module keeps one task running for each linked partition that this broker leads.
//!
//! Each such task (`partition_copy`) asks its link's `reader` for batches. The reader has one `fetcher` per source
//! broker, which combines the partitions' requests.

mod advice;
mod fetcher;
mod limits;
mod partition_copy;
mod reader;
mod throttle;

use crate::LinkContext;
use futures_util::FutureExt as _;
use limits::{BROKER_MEMORY_BYTES, RECONCILE_INTERVAL};
use partition_copy::Assignment;
use raftline_executor::link_copy::CopyPolicy;
use raftline_kafka_client::TopicPartition;
use raftline_proto::ids::{GroupId, Index};
use raftline_proto::links::{CopyPhase, LinkPhase, LinkRecord, TopicLink};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::Settings;
use reader::SourceReader;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The copies that run on this broker.
struct Supervisor {
    context: Arc<LinkContext>,
    memory: Arc<Semaphore>,
    /// The topics that are or were linked, as of the metadata entry `applied`.
    topics: Vec<Arc<TopicImage>>,
    applied: Index,
    readers: HashMap<String, Arc<SourceReader>>,
    copies: BTreeMap<GroupId, RunningCopy>,
}

struct RunningCopy {
    assignment: Assignment,
    /// A set of one task, which ends when the set is dropped.
    task: JoinSet<()>,
}

/// Follows the metadata and the leaderships until the broker stops.
pub(crate) async fn run(context: Arc<LinkContext>) {
    let mut changes = context.broker.view.changes();
    let mut supervisor = Supervisor {
        context,
        memory: Arc::new(Semaphore::new(BROKER_MEMORY_BYTES)),
        topics: Vec::new(),
        applied: Index::ZERO,
        readers: HashMap::new(),
        copies: BTreeMap::new(),
    };

    loop {
        supervisor.reconcile().await;

        tokio::time::sleep(RECONCILE_INTERVAL).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

impl Supervisor {
    async fn reconcile(&mut self) {
        let image = self.context.broker.view.image();
        if self.applied != image.applied {
            self.applied = image.applied;
            self.topics = image
                .topics
                .iter()
                .filter(|topic| {
                    topic
                        .link
                        .as_ref()
                        .is_some_and(|link| link.restore.is_none())
                })
                .cloned()
                .collect();
            self.context
                .links
                .progress
                .retain_links(|name| image.links.get(name).is_some());
        }

        let wanted = self.assignments(&image);
        for (group, mut copy) in std::mem::take(&mut self.copies) {
            if wanted.get(&group) == Some(&copy.assignment) {
                self.copies.insert(group, copy);
                continue;
            }

            // The task must have ended, or it could publish its status again.
            copy.task.shutdown().await;
            if !wanted.contains_key(&group) {
                self.context.links.progress.forget_partition(group.0);
            }
        }

        self.update_readers(&wanted);
        for (group, assignment) in wanted {
            self.copies.entry(group).or_insert_with(|| {
                let reader = assignment
                    .source
                    .as_ref()
                    .and_then(|link| self.readers.get(&link.name));
                let mut task = JoinSet::new();
                task.spawn(
                    partition_copy::run(
                        Arc::clone(&self.context),
                        assignment.clone(),
                        reader.cloned(),
                    )
                    .boxed(),
                );
                RunningCopy { assignment, task }
            });
        }
    }

    /// Returns the linked partitions that this broker leads.
    fn assignments(&self, image: &MetadataImage) -> BTreeMap<GroupId, Assignment> {
        let broker = &self.context.broker;
        let own = broker.identity.node();
        let mut assignments = BTreeMap::new();

        for topic in &self.topics {
            let Some(link) = &topic.link else { continue };
            let source = image.links.get(&link.link).filter(|record| {
                record.phase == LinkPhase::Active && link.phase == CopyPhase::Copying
            });
            let name: Arc<str> = topic.name.as_str().into();
            let policy = policy_of(topic, link, source.map(Arc::as_ref));

            for (partition, index) in topic.partitions.iter().zip(0..) {
                let leader = broker.view.leader(partition.group);
                let Some(leader) = leader.filter(|known| known.leader == Some(own)) else {
                    continue;
                };

                let gap = link.accepted_gaps.binary_search_by_key(&index, |gap| gap.0);
                let accepted_gap = gap.ok().map(|at| link.accepted_gaps[at].1);
                let assignment = Assignment {
                    link: Arc::clone(link),
                    source: source.cloned(),
                    topic: topic.id,
                    partition: TopicPartition::new(Arc::clone(&name), index),
                    group: partition.group,
                    term: leader.term,
                    policy: CopyPolicy {
                        accepted_gap,
                        ..policy
                    },
                };
                assignments.insert(partition.group, assignment);
            }
        }

        assignments
    }

    /// Keeps one reader for each link that has partitions to copy here.
    fn update_readers(&mut self, wanted: &BTreeMap<GroupId, Assignment>) {
        let mut by_link = BTreeMap::new();
        for assignment in wanted.values() {
            if let Some(link) = &assignment.source {
                let (_, partitions) = by_link.entry(&link.name).or_insert((link, Vec::new()));
                partitions.push(&assignment.partition);
            }
        }

        let mut earlier = std::mem::take(&mut self.readers);
        for (name, (link, partitions)) in by_link {
            let reader = match earlier.remove(name) {
                Some(reader) if reader.link() == link => reader,
                Some(_) | None => Arc::new(SourceReader::new(&self.context, link, &self.memory)),
            };

            let is_copied =
                |link: &Arc<TopicLink>| link.link == *name && link.phase == CopyPhase::Copying;
            let topics = self
                .topics
                .iter()
                .filter(|topic| topic.link.as_ref().is_some_and(is_copied));
            reader.assign(
                &partitions,
                topics.map(|topic| topic.partitions.len()).sum(),
            );
            self.readers.insert(name.clone(), reader);
        }
    }
}

fn policy_of(topic: &TopicImage, link: &TopicLink, source: Option<&LinkRecord>) -> CopyPolicy {
    let settings = Settings::of(&topic.configs);

    CopyPolicy {
        generation: link.generation,
        phase: link.phase,
        follows_deletions: source.is_some_and(|source| source.follows_deletions),
        // Kafka Streams gives these topics no retention, and deletes each record soon after it has processed it.
        is_purged_by_reader: topic.name.ends_with("-repartition")
            && settings.retention_ms.is_none(),
        accepted_gap: None,
        tombstone_retention_ms: settings
            .cleanup
            .compacts()
            .then_some(settings.delete_retention_ms),
        adopted_synced_at: link.adopted_synced_at,
    }
}
