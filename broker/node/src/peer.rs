//! The transport between brokers: frames on TCP or TLS.
//!
//! Every node dials every other, twice (bulk and control), and sends only on what it dialled; the answering
//! direction carries the verdict of the handshake and nothing else. Both ends know each other's cluster, node id
//! and disk before the first message counts, and every batch names the disks again.
//!
//! In reading order: this file, `known` (who the others are), `handshake` (who may talk), `outbox` (what waits to leave), `wire` (frames), `outflow` (who writes them), `dial` (the outgoing
//! connections), `accept` (the incoming ones), `convert` and `coordinate` (messages and questions to protobuf and
//! back), `forwarding` and `group_requests` (what else brokers ask each other).

mod accept;
mod convert;
pub(crate) mod coordinate;
mod dial;
pub(crate) mod forwarding;
pub(crate) mod group_requests;
mod handshake;
mod inflow_queue;
mod known;
mod outbox;
mod outflow;
mod second_cluster;
#[cfg(test)]
mod tests;
mod wire;

use crate::clock::Clock;
use crate::engine::handle::Shards;
use crate::engine::pulse::{PulseEvent, PulseLine};
use crate::engine::view::NodeView;
use crate::identity::{Identity, IdentityError};
use crate::limits;
use crate::security::PeerConnector;
use dial::Dialler;
use forwarding::OtherBroker;
use handshake::{Local, removed_disk};
use known::KnownPeers;
use raftline_proto::ids::{BootId, NodeId};
use raftline_shard::coordinator::snapshots;
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(crate) use accept::PeerProof;
pub use accept::PeerService;
pub(crate) use dial::chain;
pub use outbox::Outbox;
pub(crate) use wire::FIRST_BYTE;

/// All peers of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Peers {
    shared: Arc<SharedPeers>,
}

#[derive(Debug)]
struct SharedPeers {
    local: Local,
    connector: PeerConnector,
    known: Arc<KnownPeers>,
    /// Whether any peer has let this node in since its start.
    let_in: AtomicBool,
    /// Why the last peer refused this node for what it is.
    refused: watch::Sender<Option<Unwanted>>,
    /// Rung when a node calls that is not known here: it may have joined since this one has read the metadata.
    stranger: Notify,
    /// Rung when a peer is known by other means than the metadata.
    met: Notify,
}

/// A peer refused this node for what it is.
#[derive(Clone, Debug)]
struct Unwanted {
    message: String,
    /// Whether the directory is an old copy: then nobody may let this node in, though one that has not met it since would.
    is_old_copy: bool,
}

/// How the connection to a peer stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerState {
    /// Whether it was welcomed and lives.
    pub connected: bool,
    /// Why it last was not, or broke; empty if nothing ever went wrong.
    pub last_error: String,
    /// Whether its host says that no such process runs. Stays so until it is connected again.
    pub process_gone: bool,
}

impl Peers {
    /// Peers at these addresses, and later those that join; this node's own is skipped. Nothing is dialled yet.
    #[must_use]
    pub fn new(identity: Arc<Identity>, boot: BootId, addresses: &BTreeMap<NodeId, String>) -> Self {
        Self::with_connector(identity, boot, addresses, PeerConnector::default())
    }

    /// The same, perhaps over TLS.
    pub(crate) fn with_connector(
        identity: Arc<Identity>,
        boot: BootId,
        addresses: &BTreeMap<NodeId, String>,
        connector: PeerConnector,
    ) -> Self {
        let known = KnownPeers::new(identity.node(), addresses);
        for (node, address) in identity.addresses() {
            known.add(node, &address);
        }
        for node in known.all().keys().filter(|node| identity.is_gone(**node)) {
            known.remove(*node);
        }
        let local = Local { identity, boot, members: Arc::clone(&known) };
        let shared = SharedPeers {
            local,
            known,
            connector,
            let_in: AtomicBool::new(false),
            refused: watch::Sender::new(None),
            stranger: Notify::new(),
            met: Notify::new(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// To whichever broker of the cluster is at this address, for questions.
    pub(crate) async fn connect(&self, address: &str) -> Result<OtherBroker, tonic::transport::Error> {
        self.shared.connect(address).await
    }

    /// There is a broker at this address, which nobody has configured here.
    pub(crate) fn meet(&self, node: NodeId, address: &str) {
        if !self.shared.local.identity.is_gone(node) && self.shared.known.add(node, address) {
            self.shared.met.notify_one();
        }
    }

    /// A shard thread's way out.
    #[must_use]
    pub fn outbox(&self) -> Outbox {
        Outbox::new(Arc::clone(&self.shared.known))
    }

    /// Keeps a connection to every peer until `stop`, on tasks of `tasks`: to those that are known, and to each that `view` says has
    /// joined.
    pub fn dial(
        &self,
        pulse: &PulseLine,
        view: &Arc<NodeView>,
        clock: Clock,
        stop: &CancellationToken,
        tasks: &mut JoinSet<()>,
    ) {
        let following = Box::pin(Arc::clone(&self.shared).follow(pulse.clone(), Arc::clone(view), clock));
        let until = stop.clone();
        tasks.spawn(async move {
            until.run_until_cancelled_owned(following).await;
        });
        let (shared, stop) = (Arc::clone(&self.shared), stop.clone());
        tasks.spawn(async move {
            let mut due = tokio::time::interval(limits::PEER_KEEP_HEARD);
            while stop.run_until_cancelled(due.tick()).await.is_some() {
                shared.keep_heard().await;
            }
        });
    }

    /// The service that peers dial.
    #[must_use]
    pub fn service(
        &self,
        shards: Shards,
        pulse: PulseLine,
        view: Arc<NodeView>,
        clock: Clock,
        stop: CancellationToken,
    ) -> PeerService {
        PeerService::new(Arc::clone(&self.shared), shards, pulse, view, clock, stop)
    }

    /// Every peer's address and state.
    #[must_use]
    pub fn states(&self) -> BTreeMap<NodeId, (String, PeerState)> {
        let known = self.shared.known.all();
        known.iter().map(|(node, peer)| (*node, (peer.address(), peer.state.lock().clone()))).collect()
    }

    /// How much waits for each peer, in bytes.
    pub(crate) fn queued_bytes(&self) -> Vec<(NodeId, u64)> {
        self.shared.known.all().iter().map(|(node, peer)| (*node, peer.queues.bytes())).collect()
    }

    /// What this process is known to its peers by.
    #[must_use]
    pub fn boot(&self) -> BootId {
        self.shared.local.boot
    }

    /// How many messages to peers found no room in their queues.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.shared.known.all().values().map(|peer| peer.queues.dropped()).sum()
    }

    /// The peers whose hosts say that no such process runs: they lead nothing, whoever else is out of reach.
    #[must_use]
    pub fn gone(&self) -> BTreeSet<NodeId> {
        let known = self.shared.known.all();
        known.iter().filter(|(_, peer)| peer.state.lock().process_gone).map(|(node, _)| *node).collect()
    }

    /// Waits until it is clear that this node is not wanted: a peer knows its directory for an old copy, or refused it for
    /// what it is, and nobody has let it in since its start nor within a grace. Returns that peer's words.
    pub async fn unwanted(&self) -> String {
        let mut refused = self.shared.refused.subscribe();
        let is_old_copy = |refused: &Option<Unwanted>| refused.as_ref().is_some_and(|one| one.is_old_copy);
        loop {
            let unwanted = refused.wait_for(Option::is_some).await.map(|unwanted| unwanted.clone());
            // The sender is in `self`.
            let Ok(Some(unwanted)) = unwanted else { continue };
            let knows_better =
                tokio::time::timeout(limits::PEER_REFUSED_GRACE, refused.wait_for(is_old_copy));
            if let Ok(Ok(known)) = knows_better.await
                && let Some(Unwanted { message, .. }) = &*known
            {
                return message.clone();
            }
            if !self.shared.let_in.load(Ordering::Acquire) {
                return unwanted.message;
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
    async fn connect(&self, address: &str) -> Result<OtherBroker, tonic::transport::Error> {
        OtherBroker::connect(&self.connector, address, self.local.identity.cluster_name()).await
    }

    /// Keeps a connection to each peer. Returns only when the engine is gone.
    async fn follow(self: Arc<Self>, pulse: PulseLine, view: Arc<NodeView>, clock: Clock) {
        let mut dialling = JoinSet::new();
        let mut dialled = Arc::new(BTreeMap::new());
        let mut dial_new = |dialling: &mut JoinSet<()>| {
            let before = std::mem::replace(&mut dialled, self.known.all());
            for (&peer, known) in dialled.iter() {
                if before.get(&peer).is_none_or(|before| !Arc::ptr_eq(before, known)) {
                    pulse.tell(PulseEvent::Joined { peer });
                    dialling.spawn(
                        Dialler::new(Arc::clone(&self), peer, pulse.clone(), clock).run(Arc::clone(known)),
                    );
                }
            }
        };
        dial_new(&mut dialling);
        let mut changes = view.changes();
        let (mut followed, mut told) = (None::<Arc<MetadataImage>>, None);
        let mut asked = clock.monotonic();
        loop {
            changes.borrow_and_update();
            let image = told.take().unwrap_or_else(|| view.image());
            let is_news = |known: &Arc<MetadataImage>| {
                !Arc::ptr_eq(&known.brokers, &image.brokers) || !Arc::ptr_eq(&known.removed, &image.removed)
            };
            let is_older = followed.as_ref().is_some_and(|known| image.applied < known.applied);
            if !is_older && followed.as_ref().is_none_or(is_news) && self.follow_disks(&image).await {
                // A start may know older metadata than the last process did.
                for broker in image.brokers.values().filter(|it| !self.local.identity.is_gone(it.node)) {
                    if self.known.add(broker.node, &broker.grpc_address) {
                        tracing::info!(peer = %broker.node, address = broker.grpc_address, "another broker of the cluster");
                    }
                }
                followed = Some(image);
            }
            dial_new(&mut dialling);
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.met.notified() => {}
                Some(Err(ended)) = dialling.join_next() => std::panic::resume_unwind(ended.into_panic()),
                () = self.stranger.notified() => if clock.monotonic() >= asked + limits::PEER_ASK_INTERVAL {
                    told = self.ask_who_there_is(&view.image()).await;
                    asked = clock.monotonic();
                },
            }
        }
    }

    /// The metadata as the first other broker tells them that knows later ones. Whoever leads may be unknown here, and so be refused: then
    /// this node's own copy never hears of it.
    async fn ask_who_there_is(&self, known: &Arc<MetadataImage>) -> Option<Arc<MetadataImage>> {
        for peer in self.known.all().values() {
            let asked = async {
                let broker = self.connect(&peer.address()).await.ok()?;
                let (applied, parts) = broker.read_metadata().await.ok()?;
                let told = snapshots::restored(known, &parts).ok()?;
                (applied > known.applied).then(|| Arc::new(MetadataImage { applied, ..told }))
            };
            if let Ok(Some(told)) = tokio::time::timeout(limits::PEER_ASK_INTERVAL, asked).await {
                return Some(told);
            }
        }
        None
    }

    /// Knows the brokers by the disks that they have now: on stable storage before any of these counts. Says whether that is done.
    async fn follow_disks(self: &Arc<Self>, image: &Arc<MetadataImage>) -> bool {
        let own = (self.local.identity.node(), self.local.identity.incarnation());
        self.known.set_removed(&image.removed);
        if image.removed.contains(&own) {
            self.refuse_directory(removed_disk(own.0, own.1));
        }
        let disks = image.brokers.values().map(|broker| (broker.node, Some(broker.incarnation)));
        let gone =
            image.removed.iter().map(|(node, _)| *node).filter(|node| !image.brokers.contains_key(node));
        for (node, disk) in disks.chain(gone.map(|node| (node, None))).filter(|(node, _)| *node != own.0) {
            let shared = Arc::clone(self);
            let through = image.applied;
            let noted =
                tokio::task::spawn_blocking(move || shared.local.identity.replace_peer(node, disk, through));
            match noted.await {
                Ok(Ok(true)) => self.known.remove(node),
                Ok(Ok(false)) => {}
                // The process stops.
                Ok(Err(IdentityError::Released)) | Err(_) => return false,
                Ok(Err(error)) => {
                    tracing::warn!(%error, peer = %node, "failed to record the node's new disk: retrying");
                    return false;
                }
            }
        }
        let others = image.brokers.values().filter(|broker| broker.node != own.0);
        let addresses =
            others.filter(|broker| !self.known.is_configured_at(broker.node, &broker.grpc_address));
        let addresses = addresses.map(|broker| (broker.node, broker.grpc_address.clone())).collect();
        let shared = Arc::clone(self);
        let kept = tokio::task::spawn_blocking(move || shared.local.identity.keep_addresses(addresses)).await;
        matches!(kept, Ok(Ok(())))
    }

    /// No process starts on this node's directory any more, and this one ends.
    fn refuse_directory(self: &Arc<Self>, message: String) {
        let shared = Arc::clone(self);
        // On the disk: not for this thread. The process ends only once it is noted.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = shared.local.identity.note_refused(&message) {
                tracing::error!(%error, "failed to mark the data directory as rejected");
            }
            shared.refused.send_replace(Some(Unwanted { message, is_old_copy: true }));
        });
    }

    /// Notes on the disk what was heard of the peers' directories.
    async fn keep_heard(self: &Arc<Self>) {
        let shared = Arc::clone(self);
        match tokio::task::spawn_blocking(move || shared.local.identity.keep_heard()).await {
            // Where the process stops, that is done last of all.
            Ok(Ok(()) | Err(IdentityError::Released)) | Err(_) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to save the state that peers have recorded for this broker")
            }
        }
    }

    fn update(&self, peer: NodeId, change: impl FnOnce(&mut PeerState)) {
        self.known.lend(peer, |peer| change(&mut peer.state.lock()));
    }
}
