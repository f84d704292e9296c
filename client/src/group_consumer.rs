//! The consumer group member. This file has the public type, and [`membership`] has the background task that keeps it
//! in the group.
//!
//! The brokers assign partitions (KIP-848). The task sends heartbeats and receives the assignment, and the consumer
//! applies it inside [`GroupConsumer::next`]. The consumer stops reading a revoked partition, commits its position, and
//! only then releases it, so the next owner resumes exactly there. No partition is released between calls of `next`, so
//! no other member owns a partition while one of its records is being processed.

mod acknowledger;
mod membership;
mod pending_rebalance;
mod topics;
mod transactional;

pub use acknowledger::Acknowledger;

use crate::admin::{Admin, TransactionOwner};
use crate::client::Client;
use crate::clock;
use crate::config::{AutoCommit, GroupConsumerConfig, Processed};
use crate::consumer::Consumer;
use crate::error::{AdminError, CommitError, ConsumeError, GroupConsumeError};
use crate::hooks::RebalanceKind;
use crate::limits::{HOLD_PAUSE, MEMBER_COMMANDS_MAX};
use crate::record::{ConsumedRecord, TopicPartition};
use crate::start_at::StartAt;
use futures_util::FutureExt as _;
use futures_util::{Stream, stream};
use membership::{MemberCommand, Membership, MembershipUpdate};
use pending_rebalance::PendingRebalance;
use raftline_proto::ids::{Offset, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The next offset to read in each partition.
type Positions = BTreeMap<TopicPartition, Offset>;

/// A member of a consumer group. Each partition is assigned to one member at a time, which resumes at the group's committed
/// offset. Delivery is at least once: after a crash, the records since the last commit are delivered again.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::GroupConsumerConfig;
///
/// let mut consumer = client.group_consumer("billing", ["orders"], GroupConsumerConfig::default());
/// for _ in 0..10 {
///     let record = consumer.next().await?;
///     println!("{}/{}: {:?}", record.partition, record.offset, record.value);
/// }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct GroupConsumer {
    group: String,
    config: GroupConsumerConfig,
    admin: Admin,
    consumer: Consumer,
    updates: watch::Receiver<MembershipUpdate>,
    commands: mpsc::Sender<MemberCommand>,
    membership: JoinHandle<()>,
    /// The sequence number of the last membership update that was applied.
    round: u64,
    /// True once the consumer has received its first assignment, even an empty one.
    has_joined: bool,
    /// The partitions that this member owns.
    reading: BTreeSet<TopicPartition>,
    /// For each record that the application's last read returned, the record's partition and the offset after it. These
    /// records count as processed when the application reads again.
    returned: Vec<(TopicPartition, Offset)>,
    /// The tracker of unacknowledged records, which keeps commits from passing one of them. It is empty unless
    /// `Processed::WhenAcknowledged` is set.
    acknowledger: Acknowledger,
    rebalance: Option<PendingRebalance>,
    /// The offset after the last processed record, for owned partitions only.
    read: Positions,
    committed: Positions,
    /// The background commit in progress, if any.
    committing: Option<(Positions, oneshot::Receiver<Result<(), CommitError>>)>,
    commit_at: Option<Instant>,
}

impl GroupConsumer {
    pub(crate) fn start(
        client: &Client,
        group: String,
        topics: BTreeSet<String>,
        config: GroupConsumerConfig,
    ) -> Self {
        let (sender, told) = watch::channel(MembershipUpdate::Nothing);
        let (commands, inbox) = mpsc::channel(MEMBER_COMMANDS_MAX);
        let admin = client.admin().with_isolation(config.consumer.isolation);
        let membership = Membership::new(admin.clone(), &group, topics, &config, sender, inbox);

        Self {
            group,
            admin,
            consumer: client.consumer(config.consumer.clone()).into_member(),
            updates: told,
            commands,
            membership: tokio::spawn(membership.run().boxed()),
            round: 0,
            has_joined: false,
            reading: BTreeSet::new(),
            returned: Vec::new(),
            acknowledger: Acknowledger::default(),
            rebalance: None,
            read: Positions::new(),
            committed: Positions::new(),
            committing: None,
            commit_at: next_commit(&config),
            config,
        }
    }

    /// Waits for the next record from an assigned partition, joining or rejoining the group as needed. The previous record
    /// now counts as processed. Cancel safe: dropping the future loses no records.
    ///
    /// # Errors
    /// A partition cannot be read, or the consumer cannot join the group.
    pub async fn next(&mut self) -> Result<ConsumedRecord, GroupConsumeError> {
        loop {
            if let Some(record) = self.next_before(None).await? {
                return Ok(record);
            }
        }
    }

    /// Waits for the next record as [`GroupConsumer::next`] does, but returns `None` if none arrives within `wait`.
    ///
    /// Prefer this to a timeout around `next`, which may cancel a change of assignment again and again. This method
    /// completes such a change even after `wait`. Only the wait for hooks and acknowledgements is cut short, and the
    /// next call resumes it.
    ///
    /// # Errors
    /// As [`GroupConsumer::next`].
    pub async fn next_within(
        &mut self,
        wait: Duration,
    ) -> Result<Option<ConsumedRecord>, GroupConsumeError> {
        self.next_before(clock::monotonic().checked_add(wait)).await
    }

    /// Waits for one record, and returns it with any prefetched records, up to `records_max` in total. They count as
    /// processed when the caller requests more.
    ///
    /// # Errors
    /// As [`GroupConsumer::next`]. Records that precede an error are returned first.
    pub async fn next_batch(
        &mut self,
        records_max: usize,
    ) -> Result<Vec<ConsumedRecord>, GroupConsumeError> {
        let first = self.next().await?;
        Ok(self.batch_from(first, records_max))
    }

    pub(crate) fn batch_from(
        &mut self,
        first: ConsumedRecord,
        records_max: usize,
    ) -> Vec<ConsumedRecord> {
        let more = records_max.saturating_sub(1).min(self.remaining_capacity());
        let records: Vec<_> = [first]
            .into_iter()
            .chain(self.consumer.read_ahead().take(more))
            .collect();
        records[1..]
            .iter()
            .for_each(|record| self.track_returned(record));
        records
    }

    /// Returns a stream that calls [`GroupConsumer::next`] repeatedly. By default, requesting a record marks the
    /// previous one as processed. Combinators that process records concurrently request them early, so use those only
    /// with [`Processed::WhenAcknowledged`].
    pub fn stream(
        &mut self,
    ) -> impl Stream<Item = Result<ConsumedRecord, GroupConsumeError>> + Send + Unpin {
        Box::pin(stream::unfold(self, |consumer| async {
            Some((consumer.next().await, consumer))
        }))
    }

    /// Returns the handle that acknowledges records under [`Processed::WhenAcknowledged`].
    #[must_use]
    pub fn acknowledger(&self) -> Acknowledger {
        self.acknowledger.clone()
    }

    /// Moves the position in an assigned partition, and returns the new offset. The next commit stores that position, even
    /// if earlier records are unacknowledged.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`], or [`GroupConsumeError::Offsets`] if the lookup fails or the offset is out of range.
    pub async fn seek(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        to: StartAt,
    ) -> Result<Offset, GroupConsumeError> {
        let sought = TopicPartition::new(topic, partition);
        let offset = match to {
            StartAt::Offset(asked) => self
                .admin
                .check_offset_in_range(std::slice::from_ref(&sought), asked)
                .await
                .map(|_| asked),
            _ => self.admin.offset(topic, partition, to).await,
        };

        let offset = offset.map_err(|error| GroupConsumeError::Offsets {
            group: self.group.clone(),
            error,
        })?;
        self.consumer
            .seek(topic, partition, StartAt::Offset(offset))?;
        self.reset_position(sought, offset);
        Ok(offset)
    }

    /// Sets a partition's position, and forgets the records returned from it so far.
    fn reset_position(&mut self, sought: TopicPartition, offset: Offset) {
        self.returned.retain(|(partition, _)| *partition != sought);
        self.acknowledger.forget(&sought);
        // The result of a pending commit would overwrite the new position in `committed`.
        self.committing = None;
        self.committed.remove(&sought);
        self.read.insert(sought, offset);
    }

    /// Pauses a partition until it is resumed or revoked. Keep calling [`GroupConsumer::next`], which handles rebalances.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn pause(&mut self, topic: &str, partition: PartitionIndex) -> Result<(), ConsumeError> {
        self.consumer.pause(topic, partition)
    }

    /// Resumes a paused partition.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn resume(&mut self, topic: &str, partition: PartitionIndex) -> Result<(), ConsumeError> {
        self.consumer.resume(topic, partition)
    }

    /// Returns how many more records may be returned before `unacknowledged_max` is reached.
    fn remaining_capacity(&self) -> usize {
        match self.config.processed {
            Processed::WhenNextIsAsked => usize::MAX,
            Processed::WhenAcknowledged => self
                .config
                .unacknowledged_max
                .max(1)
                .saturating_sub(self.acknowledger.count()),
        }
    }

    fn track_returned(&mut self, record: &ConsumedRecord) {
        if self.config.processed == Processed::WhenAcknowledged {
            self.acknowledger.track(record);
        }
        self.returned
            .push((record.topic_partition(), record.offset.next()));
    }

    async fn next_before(
        &mut self,
        deadline: Option<Instant>,
    ) -> Result<Option<ConsumedRecord>, GroupConsumeError> {
        self.count_as_read();
        loop {
            if !self.wait_for_application(deadline).await {
                return Ok(None);
            }

            if let Err(error) = self.finish_rebalance().await {
                tracing::warn!(
                    group = self.group,
                    error = %error.brief(),
                    "this consumer gave up partitions in a rebalance, but their offset commit was not \
                     confirmed. Their next owner may read some records again."
                );
            }

            self.apply_update().await?;
            if self.rebalance.is_some() {
                continue;
            }

            self.commit_if_due();
            let due = sleep_until(self.commit_at);
            let has_room = self.remaining_capacity() > 0;
            tokio::select! {
                // Check membership updates first, since a prefetched record may belong to a revoked partition.
                biased;
                changed = self.updates.changed() => {
                    changed.map_err(|_| GroupConsumeError::Stopped { group: self.group.clone() })?;
                }
                () = due => {}
                () = self.acknowledger.fewer_than(self.config.unacknowledged_max.max(1)), if !has_room => {}
                record = self.consumer.next(), if has_room => match record {
                    Ok(record) => {
                        self.track_returned(&record);
                        return Ok(Some(record));
                    }
                    Err(ConsumeError::TopicReplaced { topic, partition }) => self.start_over(&topic, partition),
                    Err(ConsumeError::SetBack { topic, partition, end }) => self.go_back(&topic, partition, end),
                    Err(error) => return Err(error.into()),
                },
                () = sleep_until(deadline) => return Ok(None),
            }
        }
    }

    /// Waits until a pending rebalance's hook and acknowledgements complete or time out. Returns false if `deadline`
    /// comes first.
    async fn wait_for_application(&mut self, deadline: Option<Instant>) -> bool {
        let Some(announcement) = &mut self.rebalance else {
            return true;
        };
        tokio::select! {
            biased;
            () = announcement.wait(&self.acknowledger) => true,
            () = sleep_until(deadline) => false,
        }
    }

    fn start_over(&mut self, topic: &str, partition: PartitionIndex) {
        tracing::warn!(group = self.group, topic, %partition, "the topic was deleted and recreated, so this \
             consumer reads the partition again from its start");
        self.restart(topic, partition, StartAt::Start);
    }

    fn go_back(&mut self, topic: &str, partition: PartitionIndex, end: Offset) {
        tracing::warn!(group = self.group, topic, %partition, %end, "a restore or a recovery lost records that this \
             consumer had read, so it continues with the first new record");
        self.restart(topic, partition, StartAt::Offset(end));
    }

    fn restart(&mut self, topic: &str, partition: PartitionIndex, start: StartAt) {
        let replaced = TopicPartition::new(topic, partition);
        self.forget(&std::iter::once(replaced.clone()).collect());
        self.committing = None;
        self.consumer.assign(topic, partition, start);
        self.reading.insert(replaced);
    }

    /// Commits the offsets of all records returned so far. With [`Processed::WhenAcknowledged`], commits each partition up
    /// to its first unacknowledged record.
    ///
    /// # Errors
    /// [`CommitError::NotAMember`] if the consumer was removed from the group. Other members may own its partitions.
    pub async fn commit(&mut self) -> Result<(), CommitError> {
        self.count_as_read();
        self.skip_offsets_without_records();
        self.commit_now(|_| true).await
    }

    /// Returns the assigned partitions, or `None` before the first assignment.
    #[must_use]
    pub fn assignment(&self) -> Option<&BTreeSet<TopicPartition>> {
        self.has_joined.then_some(&self.reading)
    }

    /// Returns the offset of the next record, or `None` if the partition is not assigned to this member.
    #[must_use]
    pub fn position(&self, topic: &str, partition: PartitionIndex) -> Option<Offset> {
        self.consumer.position(topic, partition)
    }

    /// Revokes all partitions, commits unless automatic commits are off, and leaves the group, so that other members take
    /// over immediately. Dropping a consumer also leaves the group, but does not commit.
    ///
    /// # Errors
    /// The final commit failed. The consumer still leaves the group.
    pub async fn close(mut self) -> Result<(), CommitError> {
        self.count_as_read();
        self.skip_offsets_without_records();
        self.leave().await
    }

    async fn leave(mut self) -> Result<(), CommitError> {
        self.wait_for_application(None).await;
        let earlier = self.finish_rebalance().await;
        self.start_rebalance(RebalanceKind::Revoking, self.reading.clone());
        self.wait_for_application(None).await;
        let committed = earlier.and(self.finish_rebalance().await);
        drop(self.commands);
        // The task leaves the group and ends. An error means that the runtime is shutting down.
        let _ = self.membership.await;
        committed
    }

    /// Leaves the group as [`GroupConsumer::close`] does, but does not count the most recently returned records as
    /// processed. The group therefore receives those records again.
    ///
    /// # Errors
    /// As [`GroupConsumer::close`].
    pub async fn close_without_last(mut self) -> Result<(), CommitError> {
        self.returned.clear();
        self.leave().await
    }

    fn count_as_read(&mut self) {
        self.read.extend(self.returned.drain(..));
    }

    /// Applies the latest assignment or error from the heartbeat task. Returns early if that starts a rebalance. The
    /// next call continues the work, even if this call was cancelled.
    async fn apply_update(&mut self) -> Result<(), GroupConsumeError> {
        let told = self.updates.borrow_and_update().clone();
        match told {
            MembershipUpdate::Nothing => {}
            MembershipUpdate::Refused(_) | MembershipUpdate::Lost { .. }
                if !self.reading.is_empty() =>
            {
                self.start_rebalance(RebalanceKind::Lost, self.reading.clone());
            }
            MembershipUpdate::Refused(refusal) => {
                // This error repeats on every call, so slow down a caller that only logs it.
                tokio::time::sleep(HOLD_PAUSE).await;
                return Err(GroupConsumeError::Refused {
                    group: self.group.clone(),
                    refusal,
                });
            }
            MembershipUpdate::NotJoined {
                round,
                waited,
                last_failure,
            } if round != self.round => {
                self.round = round;
                return Err(GroupConsumeError::NotJoined {
                    group: self.group.clone(),
                    waited,
                    last_failure,
                });
            }
            MembershipUpdate::Lost { round } if round != self.round => {
                self.report_owned(round).await
            }
            MembershipUpdate::Assigned { round, partitions } if round != self.round => {
                let revoked: BTreeSet<_> = self.reading.difference(&partitions).cloned().collect();
                if !revoked.is_empty() {
                    self.start_rebalance(RebalanceKind::Revoking, revoked);
                    return Ok(());
                }

                // Release the revoked partitions before the slow lookup of the new offsets.
                self.report_owned(self.round).await;
                let added = partitions.difference(&self.reading).cloned().collect();
                self.start_reading(added).await?;
                self.has_joined = true;
                self.report_owned(round).await;
            }
            MembershipUpdate::Lost { .. }
            | MembershipUpdate::Assigned { .. }
            | MembershipUpdate::NotJoined { .. } => {}
        }

        Ok(())
    }

    /// Stops reading revoked or lost partitions, and starts the application's rebalance hook.
    /// [`Self::finish_rebalance`] must be called afterwards.
    fn start_rebalance(&mut self, kind: RebalanceKind, partitions: BTreeSet<TopicPartition>) {
        if partitions.is_empty() {
            return;
        }

        if kind != RebalanceKind::Assigned {
            self.stop_reading(&partitions);
        }
        if kind == RebalanceKind::Lost {
            self.forget(&partitions);
        }

        crate::meters::rebalanced(&self.group, kind);
        self.rebalance = Some(PendingRebalance::begin(&self.config, kind, partitions));
    }

    /// Completes a rebalance after the application's hook has ended. Commits the offsets of revoked partitions before
    /// releasing them, so that their next owner resumes at those offsets.
    async fn finish_rebalance(&mut self) -> Result<(), CommitError> {
        let Some(announcement) = &self.rebalance else {
            return Ok(());
        };

        let kind = announcement.kind;
        let moved = announcement.partitions.clone();
        let set = announcement.positions.borrow().clone();
        for (partition, offset) in set
            .iter()
            .filter(|(partition, _)| moved.contains(partition))
        {
            if kind == RebalanceKind::Assigned {
                self.consumer.assign(
                    partition.topic.clone(),
                    partition.partition,
                    StartAt::Offset(*offset),
                );
            }
            self.reset_position(partition.clone(), *offset);
        }

        let mut committed = Ok(());
        if kind == RebalanceKind::Revoking {
            let commits_all = self.config.auto_commit != AutoCommit::Never;
            committed = self
                .commit_now(|it| moved.contains(it) && (commits_all || set.contains_key(it)))
                .await;
            self.forget(&moved);
        }

        self.rebalance = None;
        committed
    }

    /// Starts reading newly assigned partitions at their committed offsets. A partition without one starts at the
    /// configured position. The next commit includes that offset, even if no record arrives, so that a later owner of the
    /// partition does not look up `StartAt::End` again and skip records.
    async fn start_reading(
        &mut self,
        added: BTreeSet<TopicPartition>,
    ) -> Result<(), GroupConsumeError> {
        if added.is_empty() {
            return Ok(());
        }

        let added: Vec<TopicPartition> = added.into_iter().collect();
        let unknown = |error| GroupConsumeError::Offsets {
            group: self.group.clone(),
            error,
        };
        let found = self
            .admin
            .committed_offsets(&self.group, &added)
            .await
            .map_err(unknown)?;

        let mut known = Positions::new();
        let mut new = Vec::new();
        for (partition, found) in added.iter().cloned().zip(found) {
            match found.offset {
                Some(offset) => drop(known.insert(partition, Offset(offset))),
                None => new.push(partition),
            }
        }

        let starts = self.starts(&new).await.map_err(unknown)?;
        for partition in &new {
            self.committed.remove(partition);
        }
        self.committed.extend(known.clone());

        let starts: Positions = new.into_iter().zip(starts).collect();
        self.read.extend(starts.clone());
        for (partition, offset) in known.into_iter().chain(starts) {
            self.consumer.assign(
                partition.topic.clone(),
                partition.partition,
                StartAt::Offset(offset),
            );
            self.reading.insert(partition);
        }

        self.start_rebalance(RebalanceKind::Assigned, added.into_iter().collect());
        Ok(())
    }

    /// Returns the offset at which to start reading each of these partitions, which have no committed offset. A
    /// configured offset is clamped to each partition's range.
    async fn starts(&self, new: &[TopicPartition]) -> Result<Vec<Offset>, AdminError> {
        let StartAt::Offset(asked) = self.config.start else {
            return self.admin.list_offsets(new, self.config.start).await;
        };
        let firsts = self.admin.list_offsets(new, StartAt::Start).await?;
        let ends = self.admin.high_watermarks(new).await?;
        Ok(firsts
            .into_iter()
            .zip(ends)
            .map(|(first, end)| asked.clamp(first, end))
            .collect())
    }

    fn stop_reading(&mut self, partitions: &BTreeSet<TopicPartition>) {
        for partition in partitions {
            // Cannot fail for an owned partition. Pausing keeps its Raft group, which the final commit needs.
            let _ = self.consumer.pause(&partition.topic, partition.partition);
        }
    }

    fn forget(&mut self, partitions: &BTreeSet<TopicPartition>) {
        for partition in partitions {
            self.consumer
                .unassign(&partition.topic, partition.partition);
            self.reading.remove(partition);
            self.read.remove(partition);
            self.acknowledger.forget(partition);
            self.committed.remove(partition);
        }
    }

    /// Tells the membership task which partitions this consumer owns after applying the update numbered `round`.
    async fn report_owned(&mut self, round: u64) {
        let command = MemberCommand::ReportOwned {
            round,
            partitions: self.reading.clone(),
        };
        // If the task has ended, `next` reports that.
        let _ = self.commands.send(command).await;
        self.round = round;
    }

    /// Starts a background commit if the auto-commit interval has passed and an offset has changed.
    fn commit_if_due(&mut self) {
        if self.commit_at.is_none_or(|at| at > clock::monotonic()) {
            return;
        }

        self.commit_at = next_commit(&self.config);
        self.skip_offsets_without_records();
        if let Some((offsets, answer)) = &mut self.committing {
            match answer.try_recv() {
                // The previous commit is still pending. Newer offsets go with the next one.
                Err(oneshot::error::TryRecvError::Empty) => return,
                Ok(Ok(())) => self.committed.extend(std::mem::take(offsets)),
                // The task has logged the failure. The next commit retries these offsets.
                Ok(Err(_)) | Err(oneshot::error::TryRecvError::Closed) => {}
            }
        }

        self.committing = None;
        let offsets = self.uncommitted(|_| true);
        if offsets.is_empty() {
            return;
        }

        let (command, answer) = self.commit_command(&offsets, None);
        if self.commands.try_send(command).is_ok() {
            self.committing = Some((offsets, answer));
        }
    }

    async fn commit_now(
        &mut self,
        of: impl Fn(&TopicPartition) -> bool,
    ) -> Result<(), CommitError> {
        // A pending commit is ahead of this one in the task's queue, so its result is not needed.
        self.committing = None;
        let offsets = self.uncommitted(of);
        if offsets.is_empty() {
            return Ok(());
        }

        let stopped = || CommitError::Stopped {
            group: self.group.clone(),
        };
        let (command, answer) = self.commit_command(&offsets, None);
        self.commands.send(command).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())??;
        self.committed.extend(offsets);
        Ok(())
    }

    fn commit_command(
        &self,
        offsets: &Positions,
        transaction: Option<TransactionOwner>,
    ) -> (MemberCommand, oneshot::Receiver<Result<(), CommitError>>) {
        let (done, answer) = oneshot::channel();
        let raft_groups = offsets
            .keys()
            .filter_map(|it| Some((it.clone(), self.consumer.raft_group(it)?)))
            .collect();

        (
            MemberCommand::Commit {
                offsets: offsets.clone(),
                raft_groups,
                transaction,
                done,
            },
            answer,
        )
    }

    fn uncommitted(&self, of: impl Fn(&TopicPartition) -> bool) -> Positions {
        let processed =
            self.read
                .iter()
                .filter(|(partition, _)| of(partition))
                .map(|(partition, next)| {
                    let open = self.acknowledger.first_unacknowledged(partition);
                    (
                        partition.clone(),
                        open.map_or(*next, |open| open.min(*next)),
                    )
                });

        processed
            .filter(|(partition, next)| self.committed.get(partition) != Some(next))
            .collect()
    }
}

async fn sleep_until(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

fn next_commit(config: &GroupConsumerConfig) -> Option<Instant> {
    match config.auto_commit {
        AutoCommit::Every(interval) => clock::monotonic().checked_add(interval),
        AutoCommit::AtRelease | AutoCommit::Never => None,
    }
}
