//! Limits on the memory that the requests and responses of all connections may hold together.

use super::fair_budget::FairBudget;
use crate::limits::{self, requests};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;

/// The memory that all clients share.
pub struct Budgets {
    /// KiB of batches that wait for a quorum.
    pub produce: Arc<Semaphore>,
    /// Bytes of large Kafka requests that are arriving or being served.
    pub(crate) kafka_frames: FairBudget,
    /// The same for gRPC messages.
    pub(crate) grpc_messages: FairBudget,
    /// The same for HTTP bodies.
    pub(crate) http_bodies: FairBudget,
    /// Data that gRPC connections buffer for their handlers, in steps of [`requests::READ_AHEAD_STEP_BYTES`].
    pub(crate) read_ahead: Arc<Semaphore>,
    /// How many subscriptions there are.
    subscriptions: AtomicU64,
}

impl Default for Budgets {
    fn default() -> Self {
        Self {
            produce: Arc::new(Semaphore::new(limits::PRODUCE_KIBIBYTES_MAX)),
            kafka_frames: FairBudget::new(
                limits::KAFKA_FRAME_KIBIBYTES_MAX << 10,
                requests::KAFKA_FRAMES_SHARE_BYTES,
            ),
            grpc_messages: FairBudget::new(
                requests::GRPC_MESSAGES_BYTES,
                requests::GRPC_MESSAGES_SHARE_BYTES,
            ),
            http_bodies: FairBudget::new(requests::HTTP_BODIES_BYTES, requests::HTTP_BODIES_SHARE_BYTES),
            read_ahead: Arc::new(Semaphore::new(
                requests::READ_AHEAD_BYTES / requests::READ_AHEAD_STEP_BYTES,
            )),
            subscriptions: AtomicU64::new(0),
        }
    }
}

impl Budgets {
    /// Counts a subscription until the result is dropped.
    pub(crate) fn subscribe(&self) -> SubscriptionShare<'_> {
        self.subscriptions.fetch_add(1, Ordering::Relaxed);
        SubscriptionShare(&self.subscriptions)
    }
}

/// One subscription's part of [`limits::SUBSCRIBED_BYTES`]. A reply stays with its stream until the client reads it, and with permits one
/// client that does not would stop all. So replies are the smaller, the more streams there are.
pub(crate) struct SubscriptionShare<'a>(&'a AtomicU64);

impl SubscriptionShare<'_> {
    /// What its next reply may hold.
    pub(crate) fn bytes(&self) -> u64 {
        (limits::SUBSCRIBED_BYTES / self.0.load(Ordering::Relaxed)).max(limits::SUBSCRIPTION_BYTES_MIN)
    }
}

impl Drop for SubscriptionShare<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
