//! A locked record, and the commands that it sends to the stream that holds its lock.

use super::AcknowledgeError;
use crate::clock;
use crate::record::ConsumedRecord;
use parking_lot::Mutex;
use raftline_proto::queues::AcknowledgementType;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// A record that is locked for this consumer. It dereferences to its [`ConsumedRecord`], and can move to another task.
///
/// Dropping it releases the record, as [`QueueDelivery::nack`] without a delay does. A job that panics or is cancelled
/// is therefore retried.
#[derive(Debug)]
#[must_use = "a delivery that is dropped without `ack` is delivered again"]
pub struct QueueDelivery {
    record: ConsumedRecord,
    delivery_count: u32,
    pub(super) lock: RecordLock,
    /// The time at which the lock was granted or last renewed, and its duration.
    locked: Mutex<(Instant, Duration)>,
    pub(super) stream: mpsc::UnboundedSender<Command>,
    is_settled: bool,
}

/// A future that resolves once an acknowledgement is on a quorum's disks. The acknowledgement is sent even if this is
/// dropped. Awaiting each one before the next record costs a commit per record.
#[derive(Debug)]
pub struct Confirmation(oneshot::Receiver<Result<(), AcknowledgeError>>);

/// A topic's id and a partition's number.
pub(super) type PartitionId = (Arc<str>, u32);

/// The identity of one delivery of a record on one stream.
#[derive(Clone, Debug)]
pub(super) struct RecordLock {
    pub partition: PartitionId,
    pub offset: u64,
    /// The number of the fetch that delivered the record. It distinguishes a redelivery from an expired lock.
    pub fetch: u64,
}

/// A decision about one record.
#[derive(Debug)]
pub(super) struct Command {
    pub lock: RecordLock,
    pub kind: AcknowledgementType,
    pub delay: Option<Duration>,
    /// `None` if the application has not made the decision.
    pub confirmation: Option<oneshot::Sender<Result<(), AcknowledgeError>>>,
}

impl QueueDelivery {
    pub(super) fn new(
        (record, delivery_count): (ConsumedRecord, u32),
        lock: RecordLock,
        locked: (Instant, Duration),
        stream: mpsc::UnboundedSender<Command>,
    ) -> Self {
        Self {
            record,
            delivery_count,
            lock,
            locked: Mutex::new(locked),
            stream,
            is_settled: false,
        }
    }

    #[must_use]
    pub const fn record(&self) -> &ConsumedRecord {
        &self.record
    }

    /// Returns the number of this delivery, from 1.
    #[must_use]
    pub const fn delivery_count(&self) -> u32 {
        self.delivery_count
    }

    /// Returns an estimate of the time until the lock expires. A leader change ends the lock earlier.
    #[must_use]
    pub fn lock_time_left(&self) -> Duration {
        let (since, duration) = *self.locked.lock();
        (since + duration).saturating_duration_since(clock::monotonic())
    }

    /// Marks the record as processed. Once that is confirmed, the group never delivers it again.
    pub fn ack(mut self) -> Confirmation {
        self.is_settled = true;
        self.request(AcknowledgementType::Accept, None)
    }

    /// Releases the record for another attempt, after `delay` (at most 365 days) or else after the group's back-off. At
    /// the group's delivery limit, this has the effect of [`QueueDelivery::reject`].
    pub fn nack(mut self, delay: Option<Duration>) -> Confirmation {
        self.is_settled = true;
        self.request(AcknowledgementType::Release, delay)
    }

    /// Gives up on the record. It gets a dead letter if the group has a dead-letter topic, and is skipped otherwise.
    pub fn reject(mut self) -> Confirmation {
        self.is_settled = true;
        self.request(AcknowledgementType::Reject, None)
    }

    /// Restarts the lock, for a job that takes longer than the group's `share.record.lock.duration.ms`.
    ///
    /// # Errors
    /// The lock has already ended, or the group does not allow renewals.
    pub async fn extend(&self) -> Result<(), AcknowledgeError> {
        let sent = clock::monotonic();
        self.request(AcknowledgementType::Renew, None).await?;
        self.locked.lock().0 = sent;
        Ok(())
    }

    /// Undoes the delivery of a record that the application has not seen.
    pub(super) fn give_back(mut self) {
        self.is_settled = true;
        self.send(AcknowledgementType::Return, None, None);
    }

    /// Returns the time at which half of the lock's duration has passed.
    pub(super) fn stale_at(&self) -> Instant {
        let (since, duration) = *self.locked.lock();
        since + duration / 2
    }

    fn request(&self, kind: AcknowledgementType, delay: Option<Duration>) -> Confirmation {
        let (sender, receiver) = oneshot::channel();
        self.send(kind, delay, Some(sender));
        Confirmation(receiver)
    }

    fn send(
        &self,
        kind: AcknowledgementType,
        delay: Option<Duration>,
        confirmation: Option<oneshot::Sender<Result<(), AcknowledgeError>>>,
    ) {
        if let Err(unsent) = self.stream.send(Command {
            lock: self.lock.clone(),
            kind,
            delay,
            confirmation,
        }) {
            unsent
                .0
                .confirm(Err(AcknowledgeError::lock_lost(STREAM_ENDED)));
        }
    }
}

impl Deref for QueueDelivery {
    type Target = ConsumedRecord;

    fn deref(&self) -> &ConsumedRecord {
        &self.record
    }
}

impl Drop for QueueDelivery {
    fn drop(&mut self) {
        if !self.is_settled {
            self.send(AcknowledgementType::Release, None, None);
        }
    }
}

impl Future for Confirmation {
    type Output = Result<(), AcknowledgeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|sent| sent.unwrap_or_else(|_| Err(AcknowledgeError::stopped())))
    }
}

impl Command {
    pub fn confirm(self, result: Result<(), AcknowledgeError>) {
        if let Some(confirmation) = self.confirmation
            && let Err(Err(error)) = confirmation.send(result)
        {
            tracing::debug!(%error, offset = self.lock.offset, "a record's acknowledgement failed");
        }
    }
}

/// The cause of a lost lock whose stream has ended.
pub(super) const STREAM_ENDED: &str = "the consumer's connection to the broker has ended";
