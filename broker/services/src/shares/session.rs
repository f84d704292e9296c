//! A consumer's session with this broker, through which it fetches and acknowledges records.

use super::queues::QueueHandle;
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
    /// Starts a session for one consumer of a group.
    pub fn open_session(self: &Arc<Self>, group: &str) -> ShareSession {
        let holder = Holder(self.sessions.fetch_add(1, Relaxed));
        let (ready, state) = Default::default();
        ShareSession {
            shares: Arc::clone(self),
            group: group.into(),
            holder,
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
            let (unsent, failures) = self.acquire(partitions, limits, deadline);
            if !failures.is_empty() {
                // The short wait keeps a client that ignores the error from spinning.
                deadline = deadline.min(clock.after(SHARE_RETRY_PAUSE));
            }

            let time_left = deadline.since(clock.monotonic());
            if !unsent.is_empty()
                || time_left.is_zero()
                || timeout(time_left, self.ready.notified()).await.is_err()
            {
                break (unsent, failures);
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
    ) -> (Vec<Unsent>, Vec<FetchResult>) {
        let mut unsent = Vec::new();
        let mut failures = Vec::new();
        let now = self.shares.links.clock.now();
        let first = self.state.lock().turn;

        for position in
            (first..first + partitions.len()).map(|position| position % partitions.len())
        {
            let (handle, is_new) = match self.queue(partitions[position]) {
                Ok(found) => found,
                Err(failure) => {
                    failures.push((partitions[position], Err(failure)));
                    continue;
                }
            };

            let mut state = handle.state.lock();
            if let Some(queue) = &mut state.queue {
                if is_new {
                    queue.check_owner();
                }

                let had_records = queue.is_ready();
                let needs_driver = queue.want(now, deadline);
                let acquisition = queue.acquire(now, self.holder, limits);
                if needs_driver || had_records {
                    handle.changed.notify_one();
                }

                if acquisition.records > 0 {
                    limits.records_max = limits.records_max.saturating_sub(acquisition.records);
                    limits.bytes_max = limits.bytes_max.saturating_sub(acquisition.bytes);
                    let write = queue.pending_write();
                    unsent.push(Unsent {
                        queue: Arc::clone(&handle),
                        holder: self.holder,
                        write,
                        acquisition,
                    });
                }
            } else if handle.failure().is_some() {
                self.ready.notify_one();
            }

            if unsent.is_empty() && limits.records_max > 0 {
                state.waiters.insert(self.holder, Arc::clone(&self.ready));
            }
            drop(state);

            if !unsent.is_empty() && (limits.records_max == 0 || limits.bytes_max == 0) {
                self.state.lock().turn = position + 1;
                break;
            }
        }

        (unsent, failures)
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
