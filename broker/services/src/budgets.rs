//! Limits on the memory that the requests and responses of all connections may hold together.

use super::admission::response_memory::ResponseBudget;
use super::budget_sizes::BudgetSizes;
use super::fair_budget::FairBudget;
use super::tables::shared_responses::SharedResponses;
use crate::limits;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;

/// The memory that all clients share.
pub struct Budgets {
    /// The memory budget for produced batches that wait for a majority, with one permit per KiB.
    pub produce: Arc<Semaphore>,
    /// The memory budget, in bytes, for large Kafka requests that are arriving or being served.
    pub kafka_frames: FairBudget,
    /// The memory budget, in bytes, for large gRPC messages that are arriving or being served.
    pub grpc_messages: FairBudget,
    /// The memory budget, in bytes, for large HTTP bodies that are arriving or being served.
    pub http_bodies: FairBudget,
    /// The memory budget, in bytes, for large Redis commands that are arriving or being served.
    pub redis_commands: FairBudget,
    /// The memory budget, in bytes, that Redis connections use without waiting, before `redis_commands`.
    pub redis_buffers: FairBudget,
    /// The memory budget for replies that Redis clients have not read yet.
    pub redis_replies: Arc<SharedResponses>,
    /// The memory budget for large responses that etcd's clients have not read yet.
    pub etcd_responses: Arc<SharedResponses>,
    /// The budget for etcd watches, with one permit for each.
    pub watches: FairBudget,
    /// The memory budget, in bytes, for the long keys of etcd watches.
    pub watch_keys: FairBudget,
    /// The budget for data that gRPC connections buffer for their handlers, with one permit per
    /// [`limits::READ_AHEAD_STEP_BYTES`].
    pub read_ahead: Arc<Semaphore>,
    /// The memory budget, in bytes, for the decoded lists of requests and their results.
    pub lists: FairBudget,
    /// Like `lists`, for unusually long ones.
    pub long_lists: FairBudget,
    /// Like `lists`, for fetches, which hold theirs while they wait for records.
    pub fetch_lists: FairBudget,
    /// The memory budget for responses that are being built, or that their clients have not read yet.
    pub responses: Arc<ResponseBudget>,
    pub sizes: BudgetSizes,
    /// The number of open subscription streams.
    subscriptions: AtomicU64,
}

impl Budgets {
    pub(crate) fn new(sizes: BudgetSizes) -> Self {
        // One principal's share is a quarter of the budget, but fits the largest request.
        let by_quarters = |bytes: usize, request_bytes_max: usize| {
            FairBudget::new(bytes, (bytes / 4).max(request_bytes_max))
        };

        Self {
            produce: Arc::new(Semaphore::new(sizes.produce >> 10)),
            kafka_frames: by_quarters(sizes.kafka_frames, limits::KAFKA_FRAMES_SHARE_BYTES),
            grpc_messages: by_quarters(sizes.grpc_messages, MESSAGE_BYTES_MAX),
            http_bodies: by_quarters(sizes.http_bodies, limits::HTTP_BODY_BYTES_MAX),
            redis_commands: by_quarters(sizes.redis_commands, limits::REDIS_INPUT_BYTES_MAX),
            redis_buffers: FairBudget::new(sizes.redis_buffers, sizes.redis_buffers / 4),
            redis_replies: SharedResponses::new(sizes.redis_replies >> 10),
            etcd_responses: SharedResponses::new(sizes.etcd_responses >> 10),
            watches: FairBudget::new(limits::WATCHES_MAX, limits::WATCHES_SHARE),
            watch_keys: FairBudget::new(sizes.watch_keys, sizes.watch_keys / 2),
            read_ahead: Arc::new(Semaphore::new(
                sizes.read_ahead / limits::READ_AHEAD_STEP_BYTES,
            )),
            lists: FairBudget::new(sizes.lists, sizes.lists / 2),
            fetch_lists: by_quarters(sizes.fetch_lists, limits::LISTS_BYTES_MAX),
            long_lists: by_quarters(sizes.long_lists, limits::LISTS_BYTES_MAX),
            responses: ResponseBudget::new(sizes.responses, limits::RESPONSES_SHARE_BYTES),
            sizes,
            subscriptions: AtomicU64::new(0),
        }
    }

    /// Counts a subscription until the result is dropped.
    pub fn subscribe(&self) -> SubscriptionShare<'_> {
        self.subscriptions.fetch_add(1, Ordering::Relaxed);
        SubscriptionShare(&self.subscriptions)
    }
}

/// One subscription's share of the memory in [`limits::SUBSCRIBED_BYTES`]. Each share shrinks as the number of
/// subscriptions grows. A shared semaphore would let one stalled client block all others, because a reply occupies
/// memory until its client reads it.
pub struct SubscriptionShare<'a>(&'a AtomicU64);

impl SubscriptionShare<'_> {
    /// Returns the size limit of the subscription's next reply.
    pub fn bytes(&self) -> u64 {
        (limits::SUBSCRIBED_BYTES / self.0.load(Ordering::Relaxed))
            .max(limits::SUBSCRIPTION_BYTES_MIN)
    }
}

impl Drop for SubscriptionShare<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
