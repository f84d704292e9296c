//! Keeps one task running for each restored partition that this broker leads, and one per restore on the controller.

use super::TopicRestores;
use super::limits::{COPIES_MAX, FAILURE_GRACE, POLL_INTERVAL, RETRY_PAUSE_MAX};
use futures_util::FutureExt as _;
use raftline_proto::ids::{GroupId, Index, Term, TopicId};
use raftline_proto::links::TopicRestore;
use raftline_services::tiering::restore_progress::RestoreStatus;
use raftline_shard::image::TopicImage;
use raftline_tiering::backup::TopicBackup;
use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The state that a topic's tasks share. It is replaced when the restore ends.
pub(super) struct Job {
    pub topic: Arc<TopicImage>,
    pub restore: Arc<TopicRestore>,
    pub source: OnceCell<TopicBackup>,
}

/// One partition's or the controller's part of a restore, during one term.
pub(super) struct Task {
    pub service: Arc<TopicRestores>,
    pub job: Arc<Job>,
    pub copy_slots: Arc<Semaphore>,
    pub key: TaskKey,
    pub status: RestoreStatus,
}

/// All that a task depends on. Any change restarts the task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TaskKey {
    topic: TopicId,
    partition: Option<u32>,
    pub group: GroupId,
    pub term: Term,
    pub is_restoring: bool,
}

impl TopicRestores {
    /// Follows the metadata and the leaderships until the broker stops.
    pub(crate) async fn supervise(self: Arc<Self>) {
        let copy_slots = Arc::new(Semaphore::new(COPIES_MAX));
        let mut changes = self.broker.view.changes();
        let mut applied = Index::ZERO;
        let mut jobs = HashMap::new();
        let mut tasks: HashMap<TaskKey, JoinSet<()>> = HashMap::new();

        loop {
            let current = self.broker.view.image().applied;
            if applied != current {
                applied = current;
                jobs = self.current_jobs(jobs);
            }

            let wanted = self.assignments(&jobs);
            for (key, mut task) in std::mem::take(&mut tasks) {
                if wanted.contains_key(&key) {
                    tasks.insert(key, task);
                } else {
                    task.shutdown().await;
                    let restores = &self.broker.tiering.restores;
                    restores.forget(key.topic, key.partition);
                }
            }

            for (key, job) in wanted {
                let running = tasks.entry(key).or_default();
                if running.is_empty() {
                    let status = RestoreStatus {
                        partition: key.partition,
                        term: key.term.0,
                        ..RestoreStatus::default()
                    };
                    let task = Task {
                        service: Arc::clone(&self),
                        job,
                        copy_slots: Arc::clone(&copy_slots),
                        key,
                        status,
                    };
                    running.spawn(task.run().boxed());
                }
            }

            sleep(POLL_INTERVAL).await;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Includes finished restores, because an unsafe recovery can lose the entries that closed a copy.
    fn current_jobs(&self, mut earlier: HashMap<TopicId, Arc<Job>>) -> HashMap<TopicId, Arc<Job>> {
        let mut jobs = HashMap::new();
        for topic in self.broker.view.image().topics.iter() {
            let Some(restore) = topic.link.as_ref().and_then(|link| link.restore.clone()) else {
                continue;
            };

            let job = match earlier.remove(&topic.id) {
                Some(job) if job.topic.is_linked() == topic.is_linked() => job,
                Some(_) | None => Arc::new(Job {
                    topic: Arc::clone(topic),
                    restore,
                    source: OnceCell::new(),
                }),
            };
            jobs.insert(topic.id, job);
        }
        jobs
    }

    fn assignments(&self, jobs: &HashMap<TopicId, Arc<Job>>) -> BTreeMap<TaskKey, Arc<Job>> {
        let mut assignments = BTreeMap::new();
        for job in jobs.values() {
            let is_restoring = job.topic.is_linked();
            let completion = is_restoring.then_some((None, GroupId::METADATA));
            let copies = (0..)
                .zip(&job.topic.partitions)
                .take(job.restore.offsets.len())
                .map(|(index, partition)| (Some(index), partition.group));

            for (partition, group) in copies.chain(completion) {
                if let Some(known) = self.broker.view.leader(group)
                    && known.leader == Some(self.node)
                {
                    let key = TaskKey {
                        topic: job.topic.id,
                        partition,
                        group,
                        term: known.term,
                        is_restoring,
                    };
                    assignments.insert(key, Arc::clone(job));
                }
            }
        }
        assignments
    }
}

impl Task {
    /// Retries every failure, because an operator may repair the bucket at any time.
    async fn run(mut self) {
        let mut failing_since = None;
        loop {
            let began_at = Instant::now();
            let outcome = match self.key.partition {
                Some(index) => Box::pin(self.copy_some(index)).await,
                None => Box::pin(self.try_to_complete()).await,
            };

            match outcome {
                Ok(flow) => {
                    failing_since = None;
                    self.publish(None);
                    if flow == ControlFlow::Break(()) {
                        return;
                    }
                }
                Err(error) => {
                    let duration = failing_since.get_or_insert(began_at).elapsed();
                    if duration >= FAILURE_GRACE {
                        let name = &self.job.topic.name;
                        let message = format!("the restore of {name} is stalled: {error}");
                        self.publish(Some(message));
                    }
                    sleep(duration.clamp(POLL_INTERVAL, RETRY_PAUSE_MAX)).await;
                }
            }
        }
    }

    pub(super) fn publish(&self, error: Option<String>) {
        if self.key.is_restoring {
            let status = RestoreStatus {
                error,
                ..self.status
            };
            self.service
                .broker
                .tiering
                .restores
                .publish(self.key.topic, status);
        }
    }
}
