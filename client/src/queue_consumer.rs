//! The consumer of a share group. This file has the public type and the inbox of prefetched records. [`membership`]
//! sends heartbeats and finds the partitions' leaders, and runs a [`broker_stream`] for each leader. A [`delivery`]
//! sends its acknowledgement to the stream that it came from, because that stream holds its lock.

mod broker_stream;
mod delivery;
mod error;
mod membership;

pub use delivery::{Confirmation, QueueDelivery};
pub use error::{AcknowledgeError, QueueError};

use crate::client::Client;
use crate::cluster::Cluster;
use crate::error::AdminError;
use futures_util::FutureExt as _;
use futures_util::Stream;
use membership::ShareMember;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;

/// A member of a share group. Any number of members read the same partitions, and each record is locked for one of
/// them until it is acknowledged. Delivery is at least once, and in no particular order.
///
/// The consumer is a [`Stream`] that never ends. It follows leader changes, and reconnects. Dropping it closes it in
/// the background, as [`QueueConsumer::close`] does.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::QueueConsumerConfig;
///
/// let mut jobs = client.queue_consumer("mailers", ["emails"], QueueConsumerConfig::default()).await?;
/// loop {
///     let job = jobs.next().await?;
///     match job.value.as_deref().map(std::str::from_utf8) {
///         Some(Ok(address)) => {
///             println!("mailing {address}");
///             job.ack();
///         }
///         _ => drop(job.reject()),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct QueueConsumer {
    shared: Arc<QueueContext>,
    /// Dropping this tells the membership task to close the streams and leave the group.
    open: oneshot::Sender<()>,
    membership: JoinHandle<Result<(), AcknowledgeError>>,
}

/// The settings of a [`QueueConsumer`]. Locks, retries and dead letters are configs of the group: see
/// [`Admin::alter_group_configs`](crate::Admin::alter_group_configs).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QueueConsumerConfig {
    /// The most unacknowledged records that the consumer takes from each broker, including prefetched ones. Other
    /// members cannot get these records, so use a low value for slow jobs. The default is 100, and 0 means 1.
    pub in_flight_max: usize,
}

impl Default for QueueConsumerConfig {
    fn default() -> Self {
        Self { in_flight_max: 100 }
    }
}

setters!(QueueConsumerConfig {
    in_flight_max: usize
});

/// The state that a consumer shares with its tasks.
#[derive(Debug)]
struct QueueContext {
    cluster: Arc<Cluster>,
    group: String,
    member_id: String,
    in_flight_max: usize,
    inbox: Mutex<Inbox>,
    /// Wakes the streams when the application needs records.
    demand: watch::Sender<()>,
    /// Wakes the membership task when a partition's leader may have changed.
    leaders_changed: Notify,
}

/// The results that wait for the application.
#[derive(Debug, Default)]
struct Inbox {
    deliveries: VecDeque<QueueDelivery>,
    errors: VecDeque<QueueError>,
    waker: Option<Waker>,
    /// Whether the application has asked for a record since prefetched records last grew too old. Otherwise, nothing is
    /// fetched, so that a stalled application does not keep records from the other members.
    is_wanted: bool,
    has_warned_of_due_time: bool,
}

impl Client {
    /// Joins a share group, which is created if necessary. By default, a new group receives the records that are
    /// produced after this call has returned. A topic that does not exist yet is read once it does.
    ///
    /// # Errors
    /// [`ErrorCode::GroupTypeMismatch`](crate::ErrorCode::GroupTypeMismatch) if a consumer group has this id. Also
    /// fails if a permission is missing, or no coordinator answered in time.
    pub async fn queue_consumer(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = impl Into<String>>,
        config: QueueConsumerConfig,
    ) -> Result<QueueConsumer, AdminError> {
        let shared = Arc::new(QueueContext {
            cluster: Arc::clone(&self.cluster),
            group: group.into(),
            member_id: format!("{:032x}", rand::random::<u128>()),
            in_flight_max: config.in_flight_max.max(1),
            inbox: Mutex::default(),
            demand: watch::Sender::new(()),
            leaders_changed: Notify::new(),
        });

        let topics = topics.into_iter().map(Into::into).collect();
        let membership = ShareMember::join(Arc::clone(&shared), topics).await?;
        let (open, closed) = oneshot::channel();
        Ok(QueueConsumer {
            shared,
            open,
            membership: tokio::spawn(membership.run(closed).boxed()),
        })
    }
}

impl QueueConsumer {
    /// Waits for the next record. Cancel safe.
    ///
    /// # Errors
    /// A permission is missing, or a batch is corrupt. The consumer keeps trying, so the call can be repeated.
    pub async fn next(&mut self) -> Result<QueueDelivery, QueueError> {
        poll_fn(|context| self.poll_delivery(context)).await
    }

    /// Returns the number of records that [`QueueConsumer::next`] can return without waiting.
    #[must_use]
    pub fn prefetched(&self) -> usize {
        self.shared.inbox.lock().deliveries.len()
    }

    /// Waits for the acknowledgements that were made so far, and leaves the group. Prefetched records go back to the
    /// group, and their delivery does not count. Deliveries that the application still holds are released.
    ///
    /// # Errors
    /// The first failure among the acknowledgements that were still unconfirmed.
    pub async fn close(self) -> Result<(), AcknowledgeError> {
        drop(self.open);
        self.membership
            .await
            .unwrap_or_else(|_| Err(AcknowledgeError::stopped()))
    }

    fn poll_delivery(&self, context: &Context<'_>) -> Poll<Result<QueueDelivery, QueueError>> {
        let mut inbox = self.shared.inbox.lock();
        let next = inbox
            .errors
            .pop_front()
            .map(Err)
            .or_else(|| inbox.deliveries.pop_front().map(Ok));
        if next.is_none() {
            inbox.waker = Some(context.waker().clone());
        }

        if !std::mem::replace(&mut inbox.is_wanted, true) || next.is_none() {
            self.shared.demand.send_replace(());
        }

        match next {
            Some(next) => Poll::Ready(next),
            None if self.open.is_closed() => Poll::Ready(Err(QueueError::Stopped {
                group: self.shared.group.clone(),
            })),
            None => Poll::Pending,
        }
    }
}

impl Stream for QueueConsumer {
    type Item = Result<QueueDelivery, QueueError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_delivery(context).map(Some)
    }
}

impl QueueContext {
    /// Passes an error to the application, unless the same one is still waiting.
    fn report(&self, error: QueueError) {
        let mut inbox = self.inbox.lock();
        if inbox.errors.len() < crate::limits::QUEUE_ERRORS_MAX && !inbox.errors.contains(&error) {
            inbox.errors.push_back(error);
            inbox.wake();
        }
    }
}

impl Inbox {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Gives the matching prefetched records back to the group, and returns their number.
    fn give_back(&mut self, is_returned: impl Fn(&QueueDelivery) -> bool) -> usize {
        let (returned, kept): (VecDeque<_>, _) = self.deliveries.drain(..).partition(is_returned);
        self.deliveries = kept;
        let count = returned.len();
        returned.into_iter().for_each(QueueDelivery::give_back);
        count
    }
}
