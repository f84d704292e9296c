//! Keeps contacting the addresses of brokers whose data directory was given up with `raftline cluster replace`.
//!
//! Such a broker is no longer a peer, so nothing else dials it. If it is started empty and without `--join`, it founds a
//! second cluster. Only a handshake that names its lost directory reveals that mistake (see `second_cluster`).

use super::SharedPeers;
use super::known::KnownPeer;
use super::outbox::ConnectionClass;
use super::wire::{FrameReader, SendBuffer};
use crate::limits;
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_config::security::PeerProtocol;
use raftline_engine::view::NodeView;
use raftline_proto::ids::{Incarnation, NodeId};
use raftline_proto::peer::Hello;
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The brokers that were down when the cluster removed them, and that may return.
#[derive(Debug, Default)]
pub(crate) struct Vacancies(Mutex<HashMap<NodeId, Vacancy>>);

#[derive(Debug)]
struct Vacancy {
    address: String,
    since: Instant,
}

impl Vacancies {
    /// Remembers the address of a removed peer. Ignores a running peer, which was drained and has lost nothing.
    pub(crate) fn add(&self, node: NodeId, peer: &KnownPeer) {
        if peer.state.lock().connected {
            return;
        }

        let vacancy = Vacancy {
            address: peer.address(),
            since: Instant::now(),
        };
        self.0.lock().insert(node, vacancy);
    }

    /// Forgets a broker that has joined again.
    pub(crate) fn remove(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }

    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let vacancies = self.0.lock();
        vacancies
            .iter()
            .map(|(node, vacancy)| (*node, vacancy.address.clone()))
            .collect_map()
    }

    /// Forgets the brokers whose address another broker has taken, and the old vacancies that no partition waits for.
    fn expire(&self, image: &MetadataImage) {
        self.0.lock().retain(|node, vacancy| {
            let mut others = image.brokers.values().filter(|broker| broker.node != *node);
            let is_taken = others.any(|broker| broker.grpc_address == vacancy.address);
            let is_recent = vacancy.since.elapsed() < limits::VACANCY_AGE_MIN;

            !is_taken && (is_recent || is_awaited(image, *node))
        });
    }
}

impl SharedPeers {
    /// Sends handshakes to the vacant addresses at an interval. Never returns.
    pub(crate) async fn probe_vacancies(self: Arc<Self>, view: Arc<NodeView>) {
        // Probes overlap, so that one that hangs while its host boots does not delay the next. Their timeout bounds
        // their number.
        let mut probes = JoinSet::new();

        loop {
            sleep(limits::VACANCY_PROBE_INTERVAL).await;
            while probes.try_join_next().is_some() {}

            let image = view.image();
            self.vacancies.expire(&image);

            for (node, address) in self.vacancies.addresses() {
                let lost = image.removed.iter().find(|(removed, _)| *removed == node);
                if let Some(&lost) = lost {
                    let probe = Box::pin(Arc::clone(&self).probe(lost, address));
                    probes.spawn(timeout(limits::PEER_HANDSHAKE_TIMEOUT, probe));
                }
            }
        }
    }

    /// Returns whether a handshake names a data directory that this broker has properly replaced. Such a probe may
    /// arrive just after the broker has joined, and is no error.
    pub(crate) fn is_late_probe(&self, hello: &Hello) -> bool {
        let identity = &self.local.identity;

        identity.joined().is_some()
            && hello.to_node == identity.node().0
            && ![0, identity.incarnation().0].contains(&hello.to_incarnation)
    }

    /// Sends one handshake that names the lost directory. Returns `None` if no broker answers, which is the usual case.
    async fn probe(
        self: Arc<Self>,
        (node, lost): (NodeId, Incarnation),
        address: String,
    ) -> Option<()> {
        let connecting = self
            .connector
            .connect(&address, Some(node), PeerProtocol::Frames);
        let mut socket = connecting.await.ok()?;

        let hello = Hello {
            to_incarnation: lost.0,
            ..self.local.hello(node)
        };
        let mut buffer = SendBuffer::with_preface(ConnectionClass::Control);
        buffer.push_hello(hello);
        poll_fn(|context| buffer.poll_write(&mut socket, context))
            .await
            .ok()?;

        // Closing the socket earlier could reset the connection before the other side has read the handshake.
        let mut reader = FrameReader::new(socket);
        reader.preface().await.ok()?;
        reader.verdict().await.ok().map(drop)
    }
}

/// Returns whether any partition waits for the broker to return.
fn is_awaited(image: &MetadataImage, node: NodeId) -> bool {
    let mut partitions = image.topics.iter().flat_map(|topic| &topic.partitions);

    image.topics.replicas_on(node) > 0
        || partitions.any(|partition| partition.awaited().any(|awaited| awaited == node))
}
