//! The task that runs one queue: it loads the progress, and performs the queue's reads, writes and timers.

use super::queues::{Phase, QueueHandle};
use super::{ShareGroups, not_leader, unavailable, unexpected};
use crate::limits::{SHARE_IDLE_TIME, SHARE_READ_WAIT, SHARE_REQUEST_TIMEOUT, SHARE_RETRY_PAUSE};
use crate::partitions::{Fetch, FetchedBatches, FoundOffset};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use raftline_coordinators::shares::Queue;
use raftline_coordinators::shares::queue::{DeadLetter, QueueRead, ReadResult, ReadTarget, Task};
use raftline_executor::share_batches;
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::shares::reply::Response;
use raftline_proto::shares::request::Operation;
use raftline_proto::shares::{Code, Failure, Open, Progress, Write};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::Isolation;
use raftline_shard::controller::group_configs::{ShareSettings, StartPosition};
use raftline_shard::types::{FetchError, OffsetQuery, ServedBy};
use raftline_storage::pages_lost;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The result of a [`Task`].
enum Completion {
    Read(QueueRead, ReadResult),
    Write(Result<(), Failure>),
    DeadLetters(Vec<DeadLetter>),
}

impl ShareGroups {
    /// Runs a queue until it stops.
    pub(super) async fn drive(self: Arc<Self>, handle: Arc<QueueHandle>) {
        let failure = match Box::pin(self.open(&handle)).await {
            Ok(()) => self.run(&handle).await,
            Err(failure) => failure,
        };
        self.queues.close(&handle, failure);
    }

    async fn open(self: &Arc<Self>, handle: &QueueHandle) -> Result<(), Failure> {
        let began = Instant::now();
        let progress = loop {
            match self.take_over(handle).await {
                Ok(progress) => break progress,
                Err(failure) if !failure.is_retriable() => {
                    return Err(Failure::new(Code::UnknownTopicOrPartition, failure.message));
                }
                Err(failure) if began.elapsed() >= SHARE_REQUEST_TIMEOUT => {
                    self.warn(&handle.group, &failure.message)
                }
                Err(_) => {}
            }

            handle.failure().map_or(Ok(()), Err)?;
            sleep(SHARE_RETRY_PAUSE).await;
        };

        let mut state = handle.state.lock();
        handle.failure().map_or(Ok(()), Err)?;
        let now = self.links.clock.now();
        let settings = Arc::new(self.settings(handle));
        let Some(mut queue) = Queue::open(
            now,
            handle.partition,
            &progress,
            settings,
            Arc::clone(&self.counts),
        ) else {
            let why = "the share group's stored progress in a partition is corrupt: reset the group's offsets \
                 with `raftline share reset`";
            self.warn(&handle.group, why);
            return Err(Failure::new(Code::UnknownTopicOrPartition, why));
        };

        queue.tick(now);
        handle.phase.send_replace(Phase::Open(queue.committed()));
        state.queue = Some(queue);
        state.wake_waiters();
        Ok(())
    }

    /// Makes one attempt to become the owner of the progress.
    async fn take_over(self: &Arc<Self>, handle: &QueueHandle) -> Result<Progress, Failure> {
        let image = self.links.view.image();
        let topic = image.topics.get(handle.partition.topic());
        let record = topic.and_then(|topic| {
            topic
                .partitions
                .get(usize::try_from(handle.partition.index).ok()?)
        });

        // The coordinator can rewind the progress only after the recovery has recorded the end of the kept log.
        let record = record
            .filter(|record| !record.is_recovering())
            .ok_or_else(unavailable)?;
        let setback_stamp = record.setbacks().last().map(|setback| setback.stamp.0);

        let mut start = None;
        loop {
            let open = Open {
                partition: Some(handle.partition),
                owner: rand::random_range(1..=u64::MAX),
                start,
                setback_stamp,
            };

            match self.ask_once(&handle.group, Operation::Open(open)).await? {
                Response::Progress(progress) => return Ok(progress),
                Response::NeedsStart(_) if start.is_none() => {
                    start = Some(self.start_offset(handle).await?)
                }
                _ => return Err(unexpected()),
            }
        }
    }

    async fn start_offset(&self, handle: &QueueHandle) -> Result<u64, Failure> {
        let query = match self.settings(handle).start {
            StartPosition::Earliest => OffsetQuery::Earliest,
            StartPosition::Latest => OffsetQuery::Latest,
            StartPosition::Ago(age) => {
                let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                OffsetQuery::AtOrAfter(Timestamp(
                    self.links.clock.now().wall.0.saturating_sub(age).max(0),
                ))
            }
        };

        let (FoundOffset::End(offset)
        | FoundOffset::Record(offset, _)
        | FoundOffset::None { next: offset }) = self
            .partitions
            .settled_offset(handle.raft_group, query)
            .await
            .map_err(|_| unavailable())?;
        Ok(offset.0)
    }

    /// Performs the queue's tasks, and returns the reason why it must stop.
    async fn run(self: &Arc<Self>, handle: &Arc<QueueHandle>) -> Failure {
        let mut tasks = FuturesUnordered::new();
        let mut completion = None;
        let mut busy_at = Instant::now();
        let mut timer = Box::pin(sleep(SHARE_IDLE_TIME));

        loop {
            let read_bytes = self.queues.read_bytes();
            let scheduled_max = self.queues.scheduled_max();
            let wait = {
                let mut state = handle.state.lock();
                let now = self.links.clock.now();
                let Some(queue) = &mut state.queue else {
                    return not_leader();
                };

                match completion.take() {
                    Some(Completion::Read(read, result)) => queue.read_finished(&read, result),
                    Some(Completion::Write(Err(failure))) => return failure,
                    Some(Completion::Write(Ok(()))) => {
                        queue.write_committed();
                        handle.phase.send_replace(Phase::Open(queue.committed()));
                    }
                    Some(Completion::DeadLetters(written)) => queue.dead_letters_written(&written),
                    None => {}
                }

                queue.limit_scheduled(scheduled_max);
                queue.tick(now);
                while let Some(task) = queue.next_task(now, read_bytes) {
                    tasks.push(self.perform(
                        handle,
                        task,
                        Arc::clone(queue.settings()),
                        read_bytes,
                    ));
                }

                if !queue.is_idle() {
                    busy_at = Instant::now();
                } else if busy_at.elapsed() >= SHARE_IDLE_TIME {
                    return not_leader();
                }

                let wait = queue
                    .next_deadline(now)
                    .map_or(SHARE_IDLE_TIME, |at| at.since(now.monotonic));
                if queue.is_ready() {
                    state.wake_waiters();
                }

                wait
            };

            // A timer that fires too early costs less than moving it after every request.
            let due = Instant::now() + wait;
            if timer.is_elapsed() || due < timer.deadline() {
                timer.as_mut().reset(due);
            }

            tokio::select! {
                Some(done) = tasks.next() => completion = Some(done),
                () = handle.changed.notified() => {}
                () = &mut timer => {}
            }
        }
    }

    async fn perform(
        self: &Arc<Self>,
        handle: &QueueHandle,
        task: Task,
        settings: Arc<ShareSettings>,
        read_bytes: usize,
    ) -> Completion {
        match task {
            Task::Read(read) => {
                let result = self.read(handle, &read, &settings, read_bytes).await;
                Completion::Read(read, result)
            }
            Task::Write(write) => Completion::Write(self.write(handle, write).await),
            Task::DeadLetters(letters) => {
                Completion::DeadLetters(Box::pin(self.write_dead_letters(handle, letters)).await)
            }
        }
    }

    async fn read(
        &self,
        handle: &QueueHandle,
        read: &QueueRead,
        settings: &ShareSettings,
        bytes_max: usize,
    ) -> ReadResult {
        let wait = if read.target == ReadTarget::Ahead {
            SHARE_READ_WAIT
        } else {
            Duration::ZERO
        };
        let began = Instant::now();
        let lost_before = pages_lost();

        let mut batches = match self
            .fetch(
                handle.raft_group,
                read.from,
                settings.isolation,
                (bytes_max, wait),
            )
            .await
        {
            Ok(found) => {
                self.partitions
                    .traffic
                    .shared(handle.raft_group, &found.batches);
                share_batches::scan(found.batches, read, settings)
            }
            Err(FetchError::OffsetOutOfRange {
                start_offset,
                high_watermark,
                ..
            }) => {
                return ReadResult::OutOfRange {
                    start: start_offset.0,
                    end: high_watermark.0,
                };
            }
            Err(_) => Vec::new(),
        };

        if pages_lost() != lost_before {
            // A mapped page became unreadable, so zeros may have been copied.
            batches.clear();
        }

        if batches.is_empty() {
            tokio::time::sleep_until(began + SHARE_RETRY_PAUSE).await;
        }
        ReadResult::Batches(batches)
    }

    /// Reads from a partition that this broker leads, and waits up to `wait` if there are no records.
    pub(super) async fn fetch(
        &self,
        group: GroupId,
        from: u64,
        isolation: Isolation,
        (bytes_max, wait): (usize, Duration),
    ) -> Result<FetchedBatches, FetchError> {
        let fetch = Fetch {
            group,
            from: Offset(from),
            bytes_min: 1,
            bytes_max: bytes_max as u64,
            deadline: self.links.clock.after(wait),
            served_by: ServedBy::Leader,
            isolation,
            known_term: None,
        };

        self.partitions.peek(fetch).await
    }

    /// Repeats a write until it has committed. Fails if the queue is fenced.
    async fn write(self: &Arc<Self>, handle: &QueueHandle, write: Write) -> Result<(), Failure> {
        loop {
            match self
                .ask(&handle.group, Operation::Write(write.clone()), false)
                .await
            {
                Ok(_) => return Ok(()),
                Err(failure) if failure.is_retriable() => {
                    self.warn(&handle.group, &failure.message)
                }
                // Clients react to this code by fetching again, which starts a new queue.
                Err(failure) => {
                    return Err(Failure::new(Code::NotLeaderOrFollower, failure.message));
                }
            }

            sleep(SHARE_RETRY_PAUSE).await;
        }
    }
}
