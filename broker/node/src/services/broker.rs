//! What all doors work with.

use super::access::AccessState;
use super::audit::AuditLog;
use super::batches::scanning::ValidationPool;
use super::cluster::Cluster;
use super::connection_slots::ConnectionSlots;
use super::fair_budget::FairBudget;
use super::forward::Forwarder;
use super::gate::Gatehouse;
use super::groups::GroupCoordinators;
use super::health::ProcessState;
use super::metrics::Metrics;
use super::outlook::Outlooks;
use super::partitions::Partitions;
use super::schemas::SchemaRegistry;
use crate::clock::Clock;
use crate::config::Values;
use crate::engine::handle::Shards;
use crate::engine::pulse::PulseLine;
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::limits::{self, requests};
use crate::peer::Peers;
use crate::security::Security;
use raftline_proto::time::Timestamp;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// A broker, as its doors see it.
pub struct Broker {
    /// The way to the shards.
    pub shards: Shards,
    /// What the shards publish.
    pub view: Arc<NodeView>,
    /// The process's clock.
    pub clock: Clock,
    /// This node.
    pub identity: Arc<Identity>,
    /// The connections to the peers.
    pub peers: Peers,
    /// The partitions with a replica here.
    pub(crate) partitions: Partitions,
    /// Who asks the coordinator.
    pub cluster: Arc<Cluster>,
    /// The way to the other brokers' doors.
    pub forwarder: Arc<Forwarder>,
    /// The coordinators of consumer groups on this node.
    pub groups: Arc<GroupCoordinators>,
    /// The schemas that the coordinator group holds.
    pub(crate) schemas: SchemaRegistry,
    /// Kept free on the disk, in bytes.
    pub reserve_bytes: u64,
    /// How the brokers look from here.
    pub(crate) outlooks: Outlooks,
    /// The way to the pulse.
    pub pulse: PulseLine,
    /// The places for connections: of gRPC, of Kafka's protocol and of HTTP.
    pub places: [Arc<ConnectionSlots>; 3],
    /// Who has a say in every request.
    pub gatehouse: Arc<Gatehouse>,
    pub(crate) security: Arc<Security>,
    pub(crate) access: AccessState,
    pub(crate) audit: Arc<AuditLog>,
    /// What the process itself knows of how it is.
    pub process: ProcessState,
    /// What requests count on their way.
    pub metrics: Arc<Metrics>,
    /// What may be on its way, all connections together.
    pub budgets: Budgets,
    /// What all who watch the console share.
    pub(crate) survey: super::inspection::survey::SurveyCache,
    /// The scrubs that leaders have requested before they delete other copies.
    pub(crate) scrubs: super::copy_checks::RequestedScrubs,
    /// Its configuration as it was given.
    pub(crate) settings: Values,
    /// Cancelled when the process stops.
    pub stop: CancellationToken,
}

impl Broker {
    /// Trusts the machine's wall clock again, which was doubted. Returns what it says.
    pub(crate) fn trust_clock(&self) -> Timestamp {
        tracing::info!("this broker's wall clock is trusted again at an operator's request");
        let now = self.clock.of_the_machine();
        self.pulse.trust_clock(now);
        now.wall
    }
}

/// The memory and threads that all clients share.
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
    /// The threads that decompress batches.
    pub(super) validation: ValidationPool,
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
            validation: ValidationPool::default(),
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
