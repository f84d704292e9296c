//! The transport between brokers: frames over TCP or TLS.
//!
//! Every node opens two kinds of connection to every other node: one or more bulk connections for log entries, and one
//! control connection for votes, replies and heartbeats. It sends messages only on the connections that it opened. The
//! reverse direction carries only the handshake's reply and keep-alives. Both ends verify each other's cluster, node id
//! and disk id before the first message, and every batch names both disk ids again.
//!
//! In reading order: this file, `known` (the set of peers), `handshake` (identity checks), `outbox` (send queues),
//! `bulk_routing` (each group's connection), `wire` (framing), `frame_writer` (writing frames), `dial` (outgoing
//! connections), `accept` (incoming connections), `convert` and `controller_requests` (protobuf conversion of messages
//! and controller commands), `forwarding` and `group_requests` (other requests between brokers).

mod accept;
mod bulk_routing;
pub mod controller_requests;
mod convert;
mod delivery;
mod dial;
mod fixed_layout;
pub mod forwarding;
mod frame_writer;
pub mod group_requests;
mod handshake;
mod inbound_queue;
mod known;
pub mod limits;
pub mod machine_stream;
mod outbox;
mod second_cluster;
#[cfg(test)]
mod tests;
pub mod transaction_calls;
mod vacancies;
mod wire;

use dial::Dialler;
use forwarding::RemoteBroker;
use futures_util::FutureExt as _;
use handshake::{Local, removed_disk};
use known::KnownPeers;
use raftline_collections::CollectOrdered;
use raftline_common::clock::Clock;
use raftline_config::security::PeerConnector;
use raftline_engine::threads::handle::Shards;
use raftline_engine::threads::heartbeat::{HeartbeatEvent, HeartbeatSender};
use raftline_engine::view::NodeView;
use raftline_engine::{Engine, EngineError, EngineOptions};
use raftline_identity::{Identity, IdentityError};
use raftline_proto::ids::{BootId, NodeId};
use raftline_shard::controller::snapshots;
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use vacancies::Vacancies;

pub use accept::PeerProof;
pub use accept::PeerService;
pub use dial::error_chain;
#[doc(hidden)]
pub use fixed_layout::check_round_trip;
pub use outbox::Outbox;
pub use wire::FIRST_BYTE;

/// The connections to all peers of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Peers {
    shared: Arc<SharedPeers>,
}

#[derive(Debug)]
struct SharedPeers {
    local: Local,
    connector: PeerConnector,
    known: Arc<KnownPeers>,
    vacancies: Vacancies,
    /// The number of this node's shards; 1 until [`Peers::service`] is called.
    shard_count: AtomicUsize,
    /// Whether any peer has accepted this node since it started.
    was_accepted: AtomicBool,
    /// The latest rejection of this node's identity by a peer.
    refused: watch::Sender<Option<Rejection>>,
    /// Notified when an unknown node connects. It may have joined after this node last read the metadata.
    unknown_caller: Notify,
    /// Notified when a peer is added from another source than the metadata.
    peer_added: Notify,
}

/// A peer's rejection of this node's identity.
#[derive(Clone, Debug)]
pub struct Rejection {
    pub message: String,
    /// Whether this broker was removed from the cluster.
    pub is_removal: bool,
    /// Whether the peer found this broker's data directory to be an outdated copy. Such a rejection is final, even if
    /// another peer with less recent records accepts this broker.
    is_old_copy: bool,
}

/// The state of the connection to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerState {
    /// Whether the handshake succeeded and the connection is still open.
    pub connected: bool,
    /// The last connection error; empty if there has been none.
    pub last_error: String,
    /// Whether the peer's host refused the connection, so that no broker runs there. Stays set until the next
    /// connection.
    pub process_gone: bool,
}

impl Peers {
    /// Creates the transport for the peers at `addresses`, skipping this node. Brokers that join are added later. Does
    /// not connect yet.
    #[must_use]
    pub fn new(
        identity: Arc<Identity>,
        boot: BootId,
        addresses: &BTreeMap<NodeId, String>,
    ) -> Self {
        Self::with_connector(identity, boot, addresses, PeerConnector::default())
    }

    /// Like `new`, with a connector that may use TLS.
    pub fn with_connector(
        identity: Arc<Identity>,
        boot: BootId,
        addresses: &BTreeMap<NodeId, String>,
        connector: PeerConnector,
    ) -> Self {
        let known = KnownPeers::new(identity.node(), addresses);
        for (node, address) in identity.addresses() {
            known.add(node, &address);
        }

        let vacancies = Vacancies::default();
        let saved = identity.addresses();
        for (node, peer) in known
            .all()
            .iter()
            .filter(|(node, _)| identity.is_removed(**node))
        {
            if saved.contains_key(node) {
                vacancies.add(*node, peer);
            }
            known.remove(*node);
        }

        let local = Local {
            identity,
            boot,
            members: Arc::clone(&known),
        };
        let shared = SharedPeers {
            local,
            known,
            vacancies,
            connector,
            shard_count: AtomicUsize::new(1),
            was_accepted: AtomicBool::new(false),
            refused: watch::Sender::new(None),
            unknown_caller: Notify::new(),
            peer_added: Notify::new(),
        };

        Self {
            shared: Arc::new(shared),
        }
    }

    /// Opens a gRPC connection for requests to the broker at `address`.
    pub async fn connect(&self, address: &str) -> Result<RemoteBroker, tonic::transport::Error> {
        self.shared.connect(address).await
    }

    /// Adds a broker that is not in this node's configuration, unless it was removed from the cluster.
    pub fn add_peer(&self, node: NodeId, address: &str) {
        if !self.shared.local.identity.is_removed(node) && self.shared.known.add(node, address) {
            self.shared.peer_added.notify_one();
        }
    }

    /// Creates the handle through which one shard thread sends to peers.
    #[must_use]
    pub fn outbox(&self) -> Outbox {
        Outbox::new(Arc::clone(&self.shared.known))
    }

    /// Starts an engine that sends to these peers. It is neither generic nor inlined, so that the data path is compiled
    /// at this crate's optimisation level and not at the caller's.
    ///
    /// # Errors
    /// Fails if a shard's state cannot be read or a thread cannot be started.
    #[inline(never)]
    pub fn start_engine(&self, options: EngineOptions) -> Result<Engine, EngineError> {
        Engine::start(options, |_| self.outbox())
    }

    /// Spawns tasks on `tasks` that keep connections to all peers until `stop`, including brokers that later appear in
    /// `view`.
    pub fn dial(
        &self,
        heartbeat: &HeartbeatSender,
        view: &Arc<NodeView>,
        clock: Clock,
        stop: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) {
        let following = Box::pin(Arc::clone(&self.shared).maintain_connections(
            heartbeat.clone(),
            Arc::clone(view),
            clock,
        ));
        let until = stop.clone();
        tasks.spawn(
            async move {
                until.run_until_cancelled_owned(following).await;
            }
            .boxed(),
        );

        let probing = Arc::clone(&self.shared).probe_vacancies(Arc::clone(view));
        let until = stop.clone();
        tasks.spawn(
            async move {
                until.run_until_cancelled_owned(probing).await;
            }
            .boxed(),
        );

        let shared = Arc::clone(&self.shared);
        let stop = stop.clone();
        tasks.spawn(
            async move {
                let mut due = tokio::time::interval(limits::PEER_COUNTS_SAVE_INTERVAL);
                while stop.run_until_cancelled(due.tick()).await.is_some() {
                    shared.save_peer_counts().await;
                }
            }
            .boxed(),
        );
    }

    /// Creates the service that handles peers' incoming connections. Call it before [`Peers::dial`], which divides the
    /// bulk connections among `shards`.
    #[must_use]
    pub fn service(
        &self,
        shards: Shards,
        heartbeat: HeartbeatSender,
        view: Arc<NodeView>,
        clock: Clock,
        stop: CancellationToken,
    ) -> PeerService {
        self.shared
            .shard_count
            .store(shards.count(), Ordering::Release);
        PeerService::new(
            Arc::clone(&self.shared),
            shards,
            heartbeat,
            view,
            clock,
            stop,
        )
    }

    /// Returns every peer's address and connection state.
    #[must_use]
    pub fn states(&self) -> BTreeMap<NodeId, (String, PeerState)> {
        let known = self.shared.known.all();
        known
            .iter()
            .map(|(node, peer)| (*node, (peer.address(), peer.state.lock().clone())))
            .collect_map()
    }

    /// Returns the bytes queued for each peer.
    pub fn queued_bytes(&self) -> Vec<(NodeId, u64)> {
        self.shared
            .known
            .all()
            .iter()
            .map(|(node, peer)| (*node, peer.queues.bytes()))
            .collect()
    }

    /// Returns the id that identifies this process to its peers.
    #[must_use]
    pub fn boot(&self) -> BootId {
        self.shared.local.boot
    }

    /// Returns the number of messages that were dropped because a peer's queue was full.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.shared
            .known
            .all()
            .values()
            .map(|peer| peer.queues.dropped())
            .sum()
    }

    /// Returns the peers whose hosts refuse connections, which shows that their process has stopped. Such a peer
    /// certainly leads no partition, whereas a peer that is merely unreachable still might.
    #[must_use]
    pub fn stopped_peers(&self) -> BTreeSet<NodeId> {
        let known = self.shared.known.all();
        known
            .iter()
            .filter(|(_, peer)| peer.state.lock().process_gone)
            .map(|(node, _)| *node)
            .collect_set()
    }

    /// Returns whether any peer has accepted this node's handshake since the process started.
    #[must_use]
    pub fn was_accepted(&self) -> bool {
        self.shared.was_accepted.load(Ordering::Acquire)
    }

    /// Waits until the cluster has rejected this node.
    ///
    /// That is the case if a peer identifies the directory as an old copy. It is also the case if a peer rejects the
    /// node's identity and no peer has accepted it by the end of a grace period.
    pub async fn wait_for_rejection(&self) -> Rejection {
        let mut refused = self.shared.refused.subscribe();
        let is_old_copy =
            |refused: &Option<Rejection>| refused.as_ref().is_some_and(|one| one.is_old_copy);
        loop {
            let unwanted = refused
                .wait_for(Option::is_some)
                .await
                .map(|unwanted| unwanted.clone());

            // The channel cannot close, because `self` owns the sender.
            let Ok(Some(unwanted)) = unwanted else {
                continue;
            };

            let knows_better =
                tokio::time::timeout(limits::PEER_REFUSED_GRACE, refused.wait_for(is_old_copy));
            if let Ok(Ok(known)) = knows_better.await
                && let Some(rejection) = &*known
            {
                return rejection.clone();
            }

            if !self.shared.was_accepted.load(Ordering::Acquire) {
                return unwanted;
            }

            self.shared.refused.send_if_modified(|refused| {
                let passes = !is_old_copy(refused);
                if passes {
                    *refused = None;
                }
                passes
            });
        }
    }
}

impl SharedPeers {
    async fn connect(&self, address: &str) -> Result<RemoteBroker, tonic::transport::Error> {
        RemoteBroker::connect(&self.connector, address, self.local.identity.cluster_name()).await
    }

    /// Keeps a connection to each peer, following changes of the metadata. Returns only when the engine has stopped.
    async fn maintain_connections(
        self: Arc<Self>,
        heartbeat: HeartbeatSender,
        view: Arc<NodeView>,
        clock: Clock,
    ) {
        let mut dialling = JoinSet::new();
        let mut dialled = Arc::new(BTreeMap::new());
        let mut dial_new = |dialling: &mut JoinSet<()>| {
            let before = std::mem::replace(&mut dialled, self.known.all());
            for (&peer, known) in dialled.iter() {
                if before
                    .get(&peer)
                    .is_none_or(|before| !Arc::ptr_eq(before, known))
                {
                    heartbeat.send(HeartbeatEvent::Joined { peer });
                    dialling.spawn(
                        Dialler::new(Arc::clone(&self), peer, heartbeat.clone(), clock)
                            .run(Arc::clone(known)),
                    );
                }
            }
        };

        dial_new(&mut dialling);
        let mut changes = view.changes();
        let mut followed = None::<Arc<MetadataImage>>;
        let mut told = None;
        let mut asked = clock.monotonic();

        loop {
            changes.borrow_and_update();
            let image = told.take().unwrap_or_else(|| view.image());
            let is_news = |known: &Arc<MetadataImage>| {
                !Arc::ptr_eq(&known.brokers, &image.brokers)
                    || !Arc::ptr_eq(&known.removed, &image.removed)
            };

            let is_older = followed
                .as_ref()
                .is_some_and(|known| image.applied < known.applied);
            if !is_older
                && followed.as_ref().is_none_or(is_news)
                && self.save_broker_disks(&image).await
            {
                // Skip removed brokers: after a restart, the metadata may be older than the identity file.
                for broker in image
                    .brokers
                    .values()
                    .filter(|it| !self.local.identity.is_removed(it.node))
                {
                    if self.known.add(broker.node, &broker.grpc_address) {
                        tracing::info!(peer = %broker.node, address = broker.grpc_address,
                            "discovered a broker of the cluster");
                    }
                }

                followed = Some(image);
            }

            dial_new(&mut dialling);
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.peer_added.notified() => {}
                Some(Err(ended)) = dialling.join_next() => std::panic::resume_unwind(ended.into_panic()),
                () = self.unknown_caller.notified() => if clock.monotonic() >= asked + limits::PEER_METADATA_INTERVAL {
                    told = self.fetch_newer_metadata(&view.image()).await;
                    asked = clock.monotonic();
                },
            }
        }
    }

    /// Fetches the metadata from the first peer that has a newer version. This is the only way to learn of a controller
    /// that joined while this node was down: connections from unknown brokers are rejected, so the controller cannot
    /// replicate to this node.
    async fn fetch_newer_metadata(&self, known: &Arc<MetadataImage>) -> Option<Arc<MetadataImage>> {
        for peer in self.known.all().values() {
            let asked = async {
                let broker = self.connect(&peer.address()).await.ok()?;
                let (applied, parts) = broker.read_metadata().await.ok()?;
                let told = snapshots::restored(known, &parts).ok()?;
                (applied > known.applied).then(|| Arc::new(MetadataImage { applied, ..told }))
            };
            if let Ok(Some(told)) =
                tokio::time::timeout(limits::PEER_METADATA_INTERVAL, asked).await
            {
                return Some(told);
            }
        }

        None
    }

    /// Durably records each broker's current data directory id and address from the metadata. Messages from a broker
    /// with a replaced disk are accepted only after that. Returns whether the write succeeded.
    async fn save_broker_disks(self: &Arc<Self>, image: &Arc<MetadataImage>) -> bool {
        let own = (
            self.local.identity.node(),
            self.local.identity.incarnation(),
        );
        self.known.set_removed(&image.removed);

        if image.removed.contains(&own) {
            self.refuse_directory(Rejection {
                message: removed_disk(own.0, own.1),
                is_removal: true,
                is_old_copy: true,
            });
        }

        let disks = image
            .brokers
            .values()
            .map(|broker| (broker.node, Some(broker.incarnation)));
        let gone = image
            .removed
            .iter()
            .map(|(node, _)| *node)
            .filter(|node| !image.brokers.contains_key(node));

        for (node, disk) in disks
            .chain(gone.map(|node| (node, None)))
            .filter(|(node, _)| *node != own.0)
        {
            // Do this before the slow write below, during which a drained broker exits and would then look lost.
            if disk.is_none() {
                self.known
                    .with_peer(node, |peer| self.vacancies.add(node, peer));
            }

            let shared = Arc::clone(self);
            let through = image.applied;
            let noted = tokio::task::spawn_blocking(move || {
                shared.local.identity.replace_peer(node, disk, through)
            });

            match noted.await {
                Ok(Ok(true)) => self.known.remove(node),
                Ok(Ok(false)) => {}
                // The process is stopping.
                Ok(Err(IdentityError::Released)) | Err(_) => return false,
                Ok(Err(error)) => {
                    tracing::warn!(%error, peer = %node, "failed to save the id of broker {node}'s new \
                        data directory: retrying. If this repeats, check this broker's disk");
                    return false;
                }
            }

            if !self.local.identity.is_removed(node) {
                self.vacancies.remove(node);
            }
        }

        let others = image.brokers.values().filter(|broker| broker.node != own.0);
        let addresses = others.filter(|broker| {
            !self
                .known
                .is_configured_at(broker.node, &broker.grpc_address)
        });
        let addresses = addresses
            .map(|broker| (broker.node, broker.grpc_address.clone()))
            .chain(self.vacancies.addresses())
            .collect_map();
        let shared = Arc::clone(self);
        let kept =
            tokio::task::spawn_blocking(move || shared.local.identity.save_addresses(addresses))
                .await;

        matches!(kept, Ok(Ok(())))
    }

    /// Marks this node's directory as permanently rejected, and stops the process.
    fn refuse_directory(self: &Arc<Self>, rejection: Rejection) {
        let shared = Arc::clone(self);
        // The write blocks, so it runs on another thread. The process stops only after the mark is written.
        tokio::task::spawn_blocking(move || {
            let identity = &shared.local.identity;
            let marked = if rejection.is_removal {
                identity.mark_removed(&rejection.message)
            } else {
                identity.mark_refused(&rejection.message)
            };
            if let Err(error) = marked {
                tracing::error!(%error, "do not restart this broker on its current data directory: \
                    acknowledged records could be lost. The cluster rejected the directory, and the broker \
                    failed to save the marker that blocks a restart. The next error gives the reason for the \
                    rejection");
            }

            shared.refused.send_replace(Some(rejection));
        });
    }

    /// Saves how many Raft state records each peer has reported. A lower count later reveals that the peer's disk was
    /// rolled back.
    async fn save_peer_counts(self: &Arc<Self>) {
        let shared = Arc::clone(self);
        match tokio::task::spawn_blocking(move || shared.local.identity.save_peer_counts()).await {
            // Shutdown saves the counts itself, as its last step.
            Ok(Ok(()) | Err(IdentityError::Released)) | Err(_) => {}
            Ok(Err(error)) => {
                tracing::warn!(
                    %error,
                    "failed to update the `identity` file. No records are affected, but after a restart this \
                     broker may fail to detect that another broker was started from an outdated copy of its \
                     data directory"
                )
            }
        }
    }

    fn update(&self, peer: NodeId, change: impl FnOnce(&mut PeerState)) {
        self.known
            .with_peer(peer, |peer| change(&mut peer.state.lock()));
    }
}
