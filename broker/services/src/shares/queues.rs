//! The queues that run on this broker. A queue starts with the first request for it. It stops when the broker loses the
//! partition's leadership, when the coordinator fences it, or when it has been idle for a while.

use super::{ShareGroups, not_leader};
use crate::limits::{
    SHARE_CACHE_BYTES, SHARE_QUEUES_MAX, SHARE_READ_BYTES, SHARE_SCHEDULED_RECORDS,
    SHARE_SUPERVISION_PAUSE,
};
use futures_util::FutureExt as _;
use parking_lot::{Mutex, RwLock};
use raftline_coordinators::shares::Queue;
use raftline_coordinators::shares::queue::{Holder, WriteNumber};
use raftline_proto::ids::{GroupId, Term};
use raftline_proto::shares::{Code, Failure, Partition};
use raftline_raft::types::Role;
use raftline_shard::controller::group_configs::ShareSettings;
use raftline_shard::image::Topics;
use raftline_shard::topic_configs::Settings;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// The running queues, by group and partition.
#[derive(Default)]
pub(super) struct Queues(RwLock<HashMap<(String, Partition), Arc<QueueHandle>>>);

/// One queue, shared by its driver and the sessions that use it.
pub(super) struct QueueHandle {
    pub group: String,
    pub topic: String,
    pub partition: Partition,
    pub raft_group: GroupId,
    /// The term in which this broker leads the partition.
    term: Term,
    pub state: Mutex<QueueState>,
    /// Wakes the driver after a session has changed the queue.
    pub changed: Notify,
    pub phase: watch::Sender<Phase>,
}

#[derive(Default)]
pub(super) struct QueueState {
    /// `Some` while the phase is [`Phase::Open`].
    pub queue: Option<Queue>,
    /// The sessions that wait for records.
    pub waiters: HashMap<Holder, Arc<Notify>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Phase {
    /// The progress is being loaded from the coordinator.
    Opening,
    /// The queue runs, and this write was the last to commit.
    Open(WriteNumber),
    /// The queue has stopped for this reason. The write was the last to commit.
    Closed(Failure, WriteNumber),
}

impl QueueState {
    pub fn wake_waiters(&mut self) {
        for (_, waiter) in self.waiters.drain() {
            waiter.notify_one();
        }
    }
}

impl QueueHandle {
    /// Waits until the progress is loaded.
    pub async fn opened(&self) -> Result<(), Failure> {
        self.committed(WriteNumber(0))
            .await
            .and_then(|()| self.failure().map_or(Ok(()), Err))
    }

    /// Waits until a write has committed. Fails if the queue stops first, in which case the write may still commit.
    pub async fn committed(&self, write: WriteNumber) -> Result<(), Failure> {
        let mut phases = self.phase.subscribe();
        let is_decided = |phase: &Phase| match phase {
            Phase::Opening => false,
            Phase::Open(committed) => *committed >= write,
            Phase::Closed(..) => true,
        };

        match phases.wait_for(is_decided).await.as_deref() {
            Ok(Phase::Closed(failure, committed)) if *committed < write => Err(failure.clone()),
            Ok(_) => Ok(()),
            Err(_) => Err(not_leader()),
        }
    }

    /// Returns the reason why the queue has stopped, if it has.
    pub fn failure(&self) -> Option<Failure> {
        if let Phase::Closed(failure, _) = &*self.phase.borrow() {
            Some(failure.clone())
        } else {
            None
        }
    }
}

impl Queues {
    /// Returns the size of one read. It shrinks as the number of queues grows, which bounds their caches.
    pub fn read_bytes(&self) -> usize {
        (SHARE_CACHE_BYTES / self.0.read().len().max(1)).min(SHARE_READ_BYTES)
    }

    /// Returns each queue's share of the records that may wait for their first due time.
    pub fn scheduled_max(&self) -> usize {
        SHARE_SCHEDULED_RECORDS / self.0.read().len().max(1)
    }

    /// Stops a queue, and fails the requests that wait for it.
    pub fn close(&self, handle: &Arc<QueueHandle>, failure: Failure) {
        let key = (handle.group.clone(), handle.partition);
        let mut queues = self.0.write();
        if queues
            .get(&key)
            .is_none_or(|running| !Arc::ptr_eq(running, handle))
        {
            return;
        }

        queues.remove(&key);
        drop(queues);
        let mut state = handle.state.lock();
        let committed = state
            .queue
            .take()
            .map(|queue| queue.committed())
            .unwrap_or_default();
        handle.phase.send_replace(Phase::Closed(failure, committed));
        state.wake_waiters();
        handle.changed.notify_one();
    }
}

impl ShareGroups {
    /// Returns a group's queue for a partition that this broker leads, and starts it if necessary.
    pub(super) fn queue(
        self: &Arc<Self>,
        group: &str,
        partition: Partition,
    ) -> Result<Arc<QueueHandle>, Failure> {
        let key = (group.to_owned(), partition);
        if let Some(running) = self.queues.0.read().get(&key) {
            return Ok(Arc::clone(running));
        }

        let (topic, raft_group) = self.locate(partition)?;
        let mut queues = self.queues.0.write();

        // This is checked under the lock, so that the supervisor sees the queue after any later change.
        let term = self.leads_in(raft_group).ok_or_else(not_leader)?;
        if queues.len() >= SHARE_QUEUES_MAX {
            let why = format!(
                "this broker has reached its limit of {SHARE_QUEUES_MAX} share-partitions (one for each \
                 partition that each share group reads). The limit is fixed: delete unused share groups, \
                 or spread the partitions over more brokers"
            );
            drop(queues);
            self.warn(group, &why);
            return Err(Failure::new(Code::NotLeaderOrFollower, why));
        }

        let handle = queues.entry(key).or_insert_with(|| {
            let handle = Arc::new(QueueHandle {
                group: group.into(),
                topic: topic.name.clone(),
                partition,
                raft_group,
                term,
                state: Mutex::default(),
                changed: Notify::new(),
                phase: watch::Sender::new(Phase::Opening),
            });

            tokio::spawn(Arc::clone(self).drive(Arc::clone(&handle)).boxed());
            handle
        });

        Ok(Arc::clone(handle))
    }

    /// Stops the queues of partitions that this broker no longer leads, and passes changed configs to the others.
    pub(super) async fn supervise_queues(self: Arc<Self>) {
        let mut changes = self.links.view.changes();
        let mut configs = Arc::default();
        let mut topics = Topics::default();
        while let Some(Ok(())) = self.stop.run_until_cancelled(changes.changed()).await {
            let image = self.links.view.image();
            let is_reconfigured = !Arc::ptr_eq(&configs, &image.group_configs);
            configs = Arc::clone(&image.group_configs);
            let changed_topics = image.topics.changed_since(&topics);
            topics.clone_from(&image.topics);

            let running: Vec<_> = self.queues.0.read().values().cloned().collect();
            for handle in &running {
                if image.topics.get(handle.partition.topic()).is_none()
                    || self.leads_in(handle.raft_group) != Some(handle.term)
                {
                    self.queues.close(handle, not_leader());
                } else if (is_reconfigured || changed_topics.contains(&handle.partition.topic()))
                    && let Some(queue) = &mut handle.state.lock().queue
                {
                    queue.configure(self.settings(handle));
                    handle.changed.notify_one();
                }
            }

            tokio::time::sleep(SHARE_SUPERVISION_PAUSE).await;
        }

        let running: Vec<_> = self.queues.0.read().values().cloned().collect();
        for handle in running.iter() {
            self.queues.close(handle, not_leader());
        }
    }

    /// Returns a queue's settings. A record of the group's own dead-letter topic gets no dead letter, because it
    /// already is one, and the group would read its copies forever.
    pub(super) fn settings(&self, handle: &QueueHandle) -> ShareSettings {
        let mut settings = self.group_settings(&handle.group);
        settings
            .dead_letter_topic
            .take_if(|topic| *topic == handle.topic);

        settings.retention_ms = self.links.view.with_image(|image| {
            Settings::of_topic(image.topics.get(handle.partition.topic())?).retention_ms
        });
        settings
    }

    /// Returns a health warning for each group and topic in which waiting records keep newer ones from being read.
    pub fn blocked_groups(&self) -> BTreeSet<String> {
        let running: Vec<_> = self.queues.0.read().values().cloned().collect();

        let mut warnings = BTreeSet::new();
        for handle in running {
            if handle
                .state
                .lock()
                .queue
                .as_ref()
                .is_some_and(Queue::is_blocked)
            {
                warnings.insert(format!(
                    "the share group `{}` reads no new records of topic {}, because too many of its records are \
                     delayed or wait for a dead letter. Run `raftline share describe`. Then fix the failing jobs, \
                     add partitions, or raise the group's share.partition.max.record.locks",
                    handle.group.escape_debug(),
                    handle.topic
                ));
            }
        }

        warnings
    }

    /// Logs a problem of a group, at most once in each interval.
    pub(super) fn warn(&self, group: &str, why: &str) {
        if self.warnings.admit(group, self.links.clock.monotonic()) {
            tracing::warn!(group, why, "a share group cannot make progress");
        }
    }

    fn leads_in(&self, raft_group: GroupId) -> Option<Term> {
        let known = self
            .links
            .view
            .leader(raft_group)
            .filter(|_| !self.stop.is_cancelled());
        known
            .filter(|known| known.role == Role::Leader)
            .map(|known| known.term)
    }
}
