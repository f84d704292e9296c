//! Takes a backup's cut, and has each partition store its part.
//!
//! While commits are paused, each transaction has all its commit markers or none, so any cuts from that time agree.
//! The groups are cut first, so their inputs and outputs are at least as new. The metadata comes last, so it has every
//! schema and producer id that a record uses. Cuts are committed offsets, which any later leader can upload.

mod obstacles;
mod paused_topics;
mod storing;
#[cfg(test)]
mod tests;

use super::{Backup, BackupId, PartitionBackup, TopicBackup, catalog};
use crate::bucket::{Bucket, BucketError};
use crate::folder::Folder;
use crate::limits::{BACKUP_POLL_PAUSE, CAUSES_MAX, CUT_ATTEMPTS, CUT_RETRY_PAUSE, OBSTACLE_WAIT};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{ClusterId, GroupId, Offset, PartitionIndex, TopicId};
use raftline_proto::time::Now;
use raftline_shard::controller::internal_topics::{GROUPS, SHARES, TRANSACTIONS};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::tiers::{Exclusion, TopicUploads, topic_uploads};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// The cluster, as its controller sees it in one term.
pub trait BackupHost: Sync {
    /// Returns the metadata as for a linearizable read, or `None` unless this controller is confirmed in its term.
    fn confirmed_image(&self) -> impl Future<Output = Option<Arc<MetadataImage>>> + Send;

    /// Sends a step to the partitions' leaders, with one request per broker. Omits the partitions without an answer.
    fn ask(
        &self,
        attempt: u64,
        step: Step,
        parts: Parts,
    ) -> impl Future<Output = BTreeMap<GroupId, Answer>> + Send;

    /// Asks a partition's leader for the offset after its last uploaded record.
    fn uploaded_up_to(&self, group: GroupId) -> impl Future<Output = Option<Offset>> + Send;

    /// Returns whether the partition has a leader that is up.
    fn has_leader(&self, group: GroupId) -> bool;

    /// Returns a number that no other attempt of any controller has.
    fn new_attempt(&self) -> u64;

    /// Reads the clocks.
    fn now(&self) -> Now;

    /// Waits for this time.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;
}

/// Partitions with their parts of a backup.
pub type Parts = BTreeMap<GroupId, PartitionBackup>;

/// A request to a partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A transaction coordinator delays commits, and finishes the decided ones.
    PauseCommits,
    /// A transaction coordinator confirms that it has led, and decided no commit, since the pause.
    ResumeCommits,
    /// Returns the committed offsets after a read barrier.
    Measure,
    /// The same, and holds the records.
    Cut,
    /// Uploads the given cut and ends the hold. The given manifest is that of the previous backup.
    Store,
    /// Ends the hold, and abandons the upload.
    Release,
}

/// A leader's answer to a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Done(PartitionBackup),
    /// The upload continues, and the step must be repeated.
    Pending,
    /// The step cannot succeed in this attempt, for this reason.
    Failed(String),
    /// The bucket has failed, with this error.
    BucketFailed(String),
}

/// The inputs of one backup.
pub struct BackupOrder<'a> {
    pub bucket: &'a Arc<dyn Bucket>,
    pub cluster: ClusterId,
    pub id: BackupId,
    /// The last backup of a fresh listing. The clean-up may delete the objects of any other.
    pub previous: Option<&'a Backup>,
    /// Whether to share unchanged manifests and metadata with `previous`.
    pub reuses_objects: bool,
    pub backup_all_topics: bool,
    /// The time without progress after which a topic is left out during its first upload.
    pub join_wait: Duration,
}

/// The reason why a backup or a clean-up did not finish.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the controller changed, or cannot reach a majority")]
    Deposed,
    #[error("a topic restore has begun to read an expired backup")]
    Restoring,
}

/// One attempt at a backup.
struct Attempt<'a, H> {
    host: &'a H,
    order: &'a BackupOrder<'a>,
    number: u64,
    /// Whether the attempt continues despite faults, without delaying commits.
    is_fallback: bool,
    backup: Backup,
    parts: Parts,
    /// The partitions that may have a hold.
    held: Parts,
    /// The partitions without a usable cut, with the reasons.
    faults: HashMap<GroupId, String>,
    /// The number of offsets that each topic with paused uploads lacks, if it lacks any.
    missing_offsets: HashMap<TopicId, u64>,
}

/// Stores everything but the description, which the caller passes to [`catalog::store`].
///
/// # Errors
/// A failure of the bucket ends the backup without a retry.
pub async fn take<H: BackupHost>(
    host: &H,
    order: &BackupOrder<'_>,
) -> Result<Backup, Interruption> {
    let mut causes = Vec::new();
    let mut commit_delay = Duration::ZERO;
    let mut failures = 0;

    loop {
        if failures < CUT_ATTEMPTS
            && let Some(obstacle) = lasting_obstacle(host, order).await?
        {
            causes = vec![obstacle];
            failures = CUT_ATTEMPTS;
        }

        let mut attempt = Attempt {
            host,
            order,
            number: host.new_attempt(),
            is_fallback: failures == CUT_ATTEMPTS,
            backup: Backup {
                cluster: order.cluster,
                id: order.id,
                commit_delay,
                ..Backup::default()
            },
            parts: Parts::new(),
            held: Parts::new(),
            faults: HashMap::new(),
            missing_offsets: HashMap::new(),
        };
        let outcome = attempt.run().await;
        host.ask(attempt.number, Step::Release, attempt.held).await;

        let image = outcome?;
        let mut backup = attempt.backup;
        if backup.is_consistent() || attempt.is_fallback {
            if !backup.is_consistent() {
                backup.inconsistencies = merged(causes, backup.inconsistencies);
            }

            let previous = order
                .previous
                .filter(|_| order.reuses_objects)
                .map(|previous| previous.metadata);
            backup.metadata =
                catalog::store_metadata(order.bucket, order.cluster, order.id, &image, previous)
                    .await?;
            return Ok(backup);
        }

        causes = backup.inconsistencies;
        commit_delay = backup.commit_delay;
        failures += 1;
        host.sleep(CUT_RETRY_PAUSE).await;
    }
}

impl BackupOrder<'_> {
    fn selection(&self, topic: &TopicImage) -> TopicUploads {
        topic_uploads(&topic.name, &topic.configs, self.backup_all_topics)
    }

    fn uploads(&self, topic: &TopicImage) -> bool {
        self.selection(topic).is_backed_up()
    }

    fn previous_part(&self, topic: &TopicImage, index: u32) -> Option<&PartitionBackup> {
        self.previous?.partition(Folder {
            topic: topic.id,
            partition: PartitionIndex(index),
        })
    }
}

impl<H: BackupHost> Attempt<'_, H> {
    /// Fills the backup, or stops at its first inconsistencies. Returns its metadata.
    async fn run(&mut self) -> Result<Arc<MetadataImage>, Interruption> {
        let first = confirmed(self.host).await?;
        let middle = self.cut_between_commits(&first).await?;
        if self.has_failed() {
            return Ok(middle);
        }

        // These offsets only have to be newer than the groups', so commits need not wait for them.
        let others = parts_of(&middle, |topic| !self.order.uploads(topic));
        self.collect(Step::Measure, others).await;

        let image = confirmed(self.host).await?;
        self.backup.time = self.host.now().wall;
        self.check_overlaps(&first, &middle, &image);

        // A topic that was deleted meanwhile is no part of the backup.
        let existing = parts_of(&image, |_| true);
        self.faults.retain(|group, _| existing.contains_key(group));

        self.limit_paused_topics(&image).await;
        let unfinished = self.store(&image).await?;
        let last = confirmed(self.host).await?;
        self.check_recoveries(&first, &last);

        for topic in image.topics.iter() {
            self.describe(topic, &unfinished);
        }

        Ok(image)
    }

    /// Cuts the uploaded partitions while no transaction commits. Returns the metadata that lists them.
    async fn cut_between_commits(
        &mut self,
        first: &Arc<MetadataImage>,
    ) -> Result<Arc<MetadataImage>, Interruption> {
        let coordinators = parts_of(first, |topic| {
            topic.name == TRANSACTIONS.name && TRANSACTIONS.has_configs(&topic.configs)
        });
        if coordinators.is_empty() {
            return self.cut_uploaded(first).await;
        }
        if self.is_fallback {
            self.add_cause("commits continued during the cut, so a transaction may be split");
            return self.cut_uploaded(first).await;
        }

        let began = self.host.now().monotonic;
        let is_paused = self.all_succeed(Step::PauseCommits, &coordinators).await;
        let middle = if is_paused {
            self.cut_uploaded(first).await
        } else {
            Ok(Arc::clone(first))
        };
        let is_confirmed = self.all_succeed(Step::ResumeCommits, &coordinators).await;

        let delay = self.host.now().monotonic.since(began);
        self.backup.commit_delay = self.backup.commit_delay.max(delay);

        if !is_paused {
            self.add_cause(
                "a transaction coordinator was unavailable, or did not finish its commits in time",
            );
        } else if !is_confirmed {
            self.add_cause(
                "a transaction coordinator changed, or resumed commits before the cut was complete",
            );
        }

        middle
    }

    async fn cut_uploaded(
        &mut self,
        first: &MetadataImage,
    ) -> Result<Arc<MetadataImage>, Interruption> {
        let groups = parts_of(first, |topic| {
            has_groups(topic) && self.order.uploads(topic)
        });
        self.collect(Step::Cut, groups).await;

        // No group in the cut, and no committed transaction, has used a partition that is newer than this metadata.
        // The backup may therefore have such a partition as empty.
        let middle = confirmed(self.host).await?;
        let others = parts_of(&middle, |topic| {
            !has_groups(topic) && self.order.uploads(topic)
        });
        self.collect(Step::Cut, others).await;

        Ok(middle)
    }

    async fn all_succeed(&self, step: Step, parts: &Parts) -> bool {
        let answers = self.host.ask(self.number, step, parts.clone()).await;
        parts
            .keys()
            .all(|group| matches!(answers.get(group), Some(Answer::Done(_))))
    }

    async fn collect(&mut self, step: Step, parts: Parts) {
        if step == Step::Cut {
            self.held.extend(parts.clone());
        }

        let mut answers = self.host.ask(self.number, step, parts.clone()).await;
        for group in parts.into_keys() {
            if let Some(Answer::Done(part)) = answers.remove(&group) {
                self.parts.insert(group, part);
            } else if step == Step::Cut {
                self.faults.insert(group, NO_LEADER.to_owned());
            }
        }
    }

    /// Adds a topic to the backup. A partition with a fault keeps its part of the previous backup.
    fn describe(&mut self, topic: &TopicImage, unfinished: &Parts) {
        let is_behind = topic
            .partitions
            .iter()
            .any(|partition| unfinished.contains_key(&partition.group));
        let left_out = match self.order.selection(topic).exclusion {
            None | Some(Exclusion::CopyDisabled) => {
                is_behind.then(|| "the topic's first upload has not finished".to_owned())
            }
            Some(exclusion) => Some(exclusion.to_string()),
        };

        let mut partitions = Vec::new();
        for (index, partition) in (0..).zip(&topic.partitions) {
            // The end of a partition that is left out need not be current: a restore lowers its groups' offsets.
            let earlier_end = || {
                let earlier = self.order.previous_part(topic, index).cloned();
                earlier.filter(|_| left_out.is_some())
            };
            let mut part = self
                .parts
                .remove(&partition.group)
                .or_else(earlier_end)
                .unwrap_or_default();

            if let Some(fault) = self.faults.remove(&partition.group) {
                self.add_cause(format!("partition {}-{index}: {fault}", topic.name));
                part = self
                    .order
                    .previous_part(topic, index)
                    .cloned()
                    .unwrap_or(without_records(part));
            }

            partitions.push(if left_out.is_some() {
                without_records(part)
            } else {
                part
            });
        }

        let missing_end = self.missing_offsets.get(&topic.id).map(|count| {
            let cause = Exclusion::CopyDisabled;
            format!("the last {count} offsets are missing, because {cause}")
        });
        self.backup.topics.insert(
            topic.id,
            TopicBackup {
                name: topic.name.clone(),
                left_out: left_out.or(missing_end),
                partitions,
            },
        );
    }

    fn add_cause(&mut self, cause: impl Into<String>) {
        self.backup.inconsistencies.push(cause.into());
    }

    const fn has_failed(&self) -> bool {
        !self.is_fallback && !self.backup.is_consistent()
    }
}

/// Waits until a cut can succeed, so that no commit is delayed in vain. Returns the obstacle if it remains.
async fn lasting_obstacle(
    host: &impl BackupHost,
    order: &BackupOrder<'_>,
) -> Result<Option<String>, Interruption> {
    let deadline = host.now().monotonic + OBSTACLE_WAIT;

    loop {
        let image = confirmed(host).await?;
        let obstacle = obstacles::find(host, order, &image);
        if obstacle.is_none() || host.now().monotonic >= deadline {
            return Ok(obstacle);
        }

        host.sleep(BACKUP_POLL_PAUSE).await;
    }
}

async fn confirmed(host: &impl BackupHost) -> Result<Arc<MetadataImage>, Interruption> {
    host.confirmed_image().await.ok_or(Interruption::Deposed)
}

fn parts_of(image: &MetadataImage, is_selected: impl Fn(&TopicImage) -> bool) -> Parts {
    image
        .topics
        .iter()
        .filter(|topic| is_selected(topic))
        .flat_map(|topic| &topic.partitions)
        .map(|partition| (partition.group, PartitionBackup::default()))
        .collect_map()
}

fn has_groups(topic: &TopicImage) -> bool {
    topic.name == GROUPS.name || topic.name == SHARES.name
}

const fn without_records(part: PartitionBackup) -> PartitionBackup {
    PartitionBackup {
        cut: part.cut.end..part.cut.end,
        manifest: None,
        ..part
    }
}

/// Returns a backup's own inconsistencies, after the first reason why the last consistent attempt failed.
fn merged(earlier: Vec<String>, mut causes: Vec<String>) -> Vec<String> {
    if let Some(first) = earlier
        .into_iter()
        .next()
        .filter(|cause| !causes.contains(cause))
    {
        causes.insert(0, first);
    }

    if causes.len() > CAUSES_MAX {
        let omitted = causes.split_off(CAUSES_MAX).len();
        causes.push(format!("and {omitted} more"));
    }

    causes
}

const NO_LEADER: &str = "its leader was unavailable";
