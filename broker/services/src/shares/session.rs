//! A consumer's session with this broker, through which it fetches and acknowledges records.

use super::queues::QueueHandle;
use super::workers::Worker;
use super::{Acknowledgement, AcquireLimits, Acquisition, ShareGroups, not_leader};
use crate::limits::{SHARE_COMMIT_WAIT, SHARE_RETRY_PAUSE};
use parking_lot::Mutex;
use raftline_coordinators::shares::queue::{Holder, WriteNumber};
use raftline_proto::shares::{Code, Failure, Partition};
use raftline_proto::time::Monotonic;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// The holder of one consumer's locks on this broker. Dropping it releases the locked records.
///
/// The caller checks permissions and charges quotas. Acknowledgements may be made while a fetch waits.
pub struct ShareSession {
    shares: Arc<ShareGroups>,
    group: String,
    holder: Holder,
    worker: Arc<Worker>,
    style: WorkStyle,
    /// Wakes the waiting fetch when one of its queues has records.
    ready: Arc<Notify>,
    state: Mutex<SessionState>,
}

#[derive(Default)]
struct SessionState {
    /// The queues that the session has fetched from.
    queues: HashMap<Partition, Arc<QueueHandle>>,
    /// The position of the partition that the next fetch tries first, so that none is starved.
    turn: usize,
    /// Whether the latest attempt to acquire records was held back for a suspect.
    is_held_back: bool,
}

/// The way in which a consumer processes its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkStyle {
    /// It acknowledges all records of one poll before the next, as Kafka's clients do.
    Batches,
    /// It acknowledges single records, and fetches more meanwhile.
    Stream,
}

/// The result of one attempt to acquire records.
#[derive(Default)]
struct Attempt {
    unsent: Vec<Unsent>,
    failures: Vec<FetchResult>,
    /// Whether another broker has paused the worker.
    is_paused: bool,
    /// Whether records may have been withheld for a suspect. No queue wakes the fetch then.
    is_held_back: bool,
}

/// The records or the error of one partition.
pub type FetchResult = (Partition, Result<Acquisition, Failure>);

/// Acknowledgements that are applied, but not durable yet.
#[must_use]
pub struct PendingAcknowledgement(Result<(Arc<QueueHandle>, WriteNumber, Instant), Failure>);

/// Locked records that were not sent to the consumer yet. Dropping them undoes the delivery.
struct Unsent {
    queue: Arc<QueueHandle>,
    holder: Holder,
    write: WriteNumber,
    acquisition: Acquisition,
}

impl ShareGroups {
    /// Starts a session for one consumer of a group. `member_id` is empty if the consumer has not sent it.
    pub fn open_session(
        self: &Arc<Self>,
        group: &str,
        member_id: &str,
        style: WorkStyle,
    ) -> ShareSession {
        let holder = Holder(self.sessions.fetch_add(1, Relaxed));
        let (ready, state) = Default::default();
        ShareSession {
            shares: Arc::clone(self),
            group: group.into(),
            holder,
            worker: self
                .workers
                .get(group, member_id, self.links.clock.monotonic()),
            style,
            ready,
            state,
        }
    }
}

impl ShareSession {
    /// Applies all of a partition's acknowledgements or none. They share their commit with a fetch that follows at once.
    pub fn acknowledge(
        &self,
        partition: Partition,
        acknowledgements: &[Acknowledgement],
    ) -> PendingAcknowledgement {
        let applied = self.queue(partition).and_then(|(handle, _)| {
            let mut state = handle.state.lock();
            let queue = state.queue.as_mut().ok_or_else(|| {
                let why = "the acknowledgement was rejected, because the consumer lost its record locks \
                     when the partition's leader changed. Unfinished records will be delivered again";
                Failure::new(Code::InvalidRecordState, why)
            })?;
            queue.acknowledge(self.shares.links.clock.now(), self.holder, acknowledgements)?;
            handle.changed.notify_one();
            Ok((Arc::clone(&handle), queue.pending_write(), Instant::now() + SHARE_COMMIT_WAIT))
        });

        if self.state.lock().is_held_back {
            self.ready.notify_one();
        }

        PendingAcknowledgement(applied)
    }

    /// Locks records from `partitions`, and waits up to `wait` until there are any. Returns the partitions that have
    /// records or an error, once the delivery is durable. It is safe to cancel.
    pub async fn fetch(
        &self,
        partitions: &[Partition],
        limits: AcquireLimits,
        wait: Duration,
    ) -> Vec<FetchResult> {
        let clock = self.shares.links.clock;
        let mut deadline = clock.after(wait);
        let (unsent, mut results) = loop {
            let attempt = self.acquire(partitions, limits, deadline);
            // A client that fetches from one broker at a time must move on to the broker that has paused it.
            let must_move_on = attempt.is_paused && self.style == WorkStyle::Batches;
            if must_move_on || !attempt.failures.is_empty() {
                // The short wait keeps the client from spinning.
                deadline = deadline.min(clock.after(SHARE_RETRY_PAUSE));
            }

            let time_left = deadline.since(clock.monotonic());
            if !attempt.unsent.is_empty() || time_left.is_zero() {
                break (attempt.unsent, attempt.failures);
            }

            if attempt.is_held_back {
                _ = timeout(time_left.min(SHARE_RETRY_PAUSE), self.ready.notified()).await;
            } else if timeout(time_left, self.ready.notified()).await.is_err() {
                break (attempt.unsent, attempt.failures);
            }
        };

        let deadline = Instant::now() + SHARE_COMMIT_WAIT;
        let mut durable = Vec::new();
        for records in unsent {
            if let Ok(Ok(())) = timeout_at(deadline, records.queue.committed(records.write)).await {
                durable.push(records);
            }
        }

        for mut records in durable {
            self.shares
                .partitions
                .traffic
                .sent(records.queue.raft_group, &records.acquisition.batches);
            results.push((
                records.queue.partition,
                Ok(std::mem::take(&mut records.acquisition)),
            ));
        }

        results
    }

    /// Releases all records that the session holds.
    pub fn release_all(&self) {
        let queues = std::mem::take(&mut self.state.lock().queues);
        for handle in queues.into_values() {
            let mut state = handle.state.lock();
            state.waiters.remove(&self.holder);
            if let Some(queue) = &mut state.queue {
                queue.release_all(self.shares.links.clock.now(), self.holder);
                handle.changed.notify_one();
            }
        }
    }

    /// Takes the records that are ready, and registers for a wake-up with the queues that have none.
    fn acquire(
        &self,
        partitions: &[Partition],
        mut limits: AcquireLimits,
        deadline: Monotonic,
    ) -> Attempt {
        let now = self.shares.links.clock.now();
        let first = self.state.lock().turn;
        let mut worker = self.worker.state.lock();
        let mut workload = self
            .shares
            .workload(&self.worker, &mut worker, now.monotonic);
        workload.works_in_batches = self.style == WorkStyle::Batches;

        let drain = worker.take_drain();
        let is_paused = worker.is_paused(now.monotonic);
        let mut attempt = Attempt {
            is_paused,
            is_held_back: is_paused || drain.is_some() || workload.is_full(),
            ..Attempt::default()
        };

        for position in
            (first..first + partitions.len()).map(|position| position % partitions.len())
        {
            let (handle, is_new) = match self.queue(partitions[position]) {
                Ok(found) => found,
                Err(failure) => {
                    attempt.failures.push((partitions[position], Err(failure)));
                    continue;
                }
            };

            let may_acquire =
                !is_paused && drain.is_none_or(|drain| drain.partition == handle.partition);
            let mut acquired = None;
            let mut state = handle.state.lock();
            if let Some(queue) = &mut state.queue {
                if is_new {
                    queue.check_owner();
                }

                if queue.want(now, deadline) || queue.is_ready() {
                    handle.changed.notify_one();
                }

                if may_acquire {
                    let acquisition = queue.acquire_with(now, self.holder, limits, &mut workload);
                    acquired =
                        (acquisition.records > 0).then(|| (acquisition, queue.pending_write()));
                }
            } else if handle.failure().is_some() {
                self.ready.notify_one();
            }

            // A queue that withholds records stays ready, and would wake the fetch without end.
            attempt.is_held_back |= workload.is_full();
            if acquired.is_none()
                && attempt.unsent.is_empty()
                && !attempt.is_held_back
                && limits.records_max > 0
            {
                state.waiters.insert(self.holder, Arc::clone(&self.ready));
            }
            drop(state);

            if let Some((acquisition, write)) = acquired {
                limits.records_max = limits.records_max.saturating_sub(acquisition.records);
                limits.bytes_max = limits.bytes_max.saturating_sub(acquisition.bytes);
                worker.add_source(&handle, self.holder);
                attempt.unsent.push(Unsent {
                    queue: Arc::clone(&handle),
                    holder: self.holder,
                    write,
                    acquisition,
                });
            }

            if workload.awaited.is_some() {
                let earlier = drain.filter(|_| attempt.unsent.is_empty());
                self.shares
                    .await_suspect((&self.worker, &mut worker), &handle, &workload, earlier);
                break;
            }

            if !attempt.unsent.is_empty()
                && (limits.records_max == 0 || limits.bytes_max == 0 || workload.is_full())
            {
                self.state.lock().turn = position + 1;
                break;
            }
        }

        self.state.lock().is_held_back = attempt.is_held_back;
        attempt
    }

    /// Returns a partition's queue, and whether the session uses it for the first time.
    fn queue(&self, partition: Partition) -> Result<(Arc<QueueHandle>, bool), Failure> {
        let queues = &mut self.state.lock().queues;
        if let Some(known) = queues.get(&partition) {
            let Some(failure) = known.failure() else {
                return Ok((Arc::clone(known), false));
            };
            queues.remove(&partition);
            // A queue that was fenced or idle can simply start again.
            if failure.code != not_leader().code {
                return Err(failure);
            }
        }

        let queue = self.shares.queue(&self.group, partition)?;
        queues.insert(partition, Arc::clone(&queue));
        Ok((queue, true))
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        self.release_all();
    }
}

impl PendingAcknowledgement {
    /// Returns the error if the acknowledgements were not applied, so that they have no effect.
    #[must_use]
    pub fn rejection(&self) -> Option<&Failure> {
        self.0.as_ref().err()
    }

    /// Waits until the acknowledgements are on a quorum's disks.
    ///
    /// # Errors
    /// After `INVALID_RECORD_STATE` or `INVALID_REQUEST`, they had no effect. After other errors, they may have.
    pub async fn durable(self) -> Result<(), Failure> {
        let (queue, write, deadline) = self.0?;
        timeout_at(deadline, queue.committed(write)).await.unwrap_or_else(|_| {
            let why = "the share coordinator did not confirm the acknowledgement in time, so the records may be \
                 delivered again";
            Err(Failure::new(Code::RequestTimedOut, why))
        })
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        if self.acquisition.records > 0
            && let Some(queue) = &mut self.queue.state.lock().queue
        {
            queue.give_back(self.holder, &self.acquisition.ranges);
            self.queue.changed.notify_one();
        }
    }
}
