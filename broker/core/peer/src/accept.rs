//! Incoming peer connections: performs the handshake, and then reads frames until the connection ends.

use super::SharedPeers;
use super::controller_requests;
use super::delivery::Delivery;
use super::handshake::Remote;
use super::inbound_queue::InboundQueue;
use super::outbox::ConnectionClass;
use super::wire::{FrameReader, SendBuffer};
use crate::limits;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_common::log_limit::KeyedLogLimit;
use raftline_engine::threads::controller::{LocalController, Reason, Refused};
use raftline_engine::threads::handle::Shards;
use raftline_engine::threads::heartbeat::HeartbeatSender;
use raftline_engine::threads::inbox_lock::with_batched_wakes;
use raftline_engine::view::NodeView;
use raftline_proto::ids::NodeId;
use raftline_proto::peer::peer_server::Peer;
use raftline_proto::peer::peer_verdict::Verdict;
use raftline_proto::peer::{
    CoordinateReply, CoordinateRequest, Hello, PeerVerdict, Refusal, RefusalReason,
};
use raftline_proto::time::Monotonic;
use raftline_shard::types::{ControllerCommand, ControllerReply};
use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Request, Response, Status};

/// The server side of peer connections, and of the `Peer` service in `peer.proto`.
#[derive(Clone)]
pub struct PeerService {
    pub(crate) shared: Arc<SharedPeers>,
    pub(crate) shards: Shards,
    pub(crate) heartbeat: HeartbeatSender,
    pub(crate) view: Arc<NodeView>,
    pub(crate) clock: Clock,
    controller: LocalController,
    stop: CancellationToken,
    /// Each peer's current connections. A peer can hold only one of each class, which bounds their number.
    streams: Arc<Mutex<HashMap<(NodeId, ConnectionClass), ConnectionHandle>>>,
    /// The rate limit for logging refusals.
    refused: Arc<KeyedLogLimit>,
}

/// An incoming connection's caller, and the means to stop the connection.
struct ConnectionHandle {
    remote: Remote,
    cancel: CancellationToken,
    /// Cancelled once the connection delivers no more messages.
    stopped: CancellationToken,
}

/// The evidence that a connection gives of the calling broker's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerProof {
    /// The caller presented this node's certificate.
    Node(NodeId),
    /// The caller presented the certificate that all brokers share.
    AnyNode,
    /// There is no certificate, and the configuration requires none.
    NotNeeded,
    Missing,
}

impl PeerProof {
    pub const MISSING: &str = "the connecting side presented no certificate that identifies it as a broker \
        of this cluster. Start both brokers with --peer-tls required";

    /// Returns the reason why the caller cannot be the node `claimed`, if there is one.
    fn rejection_reason(self, claimed: NodeId) -> Option<String> {
        match self {
            Self::Node(certified) if certified != claimed => Some(format!(
                "broker {claimed} presented the certificate of broker {certified}. Give broker {claimed} its \
                 own certificate, or correct its --node-id"
            )),
            Self::Missing => Some(Self::MISSING.to_owned()),
            Self::Node(_) | Self::AnyNode | Self::NotNeeded => None,
        }
    }
}

impl PeerService {
    pub(crate) fn new(
        shared: Arc<SharedPeers>,
        shards: Shards,
        heartbeat: HeartbeatSender,
        view: Arc<NodeView>,
        clock: Clock,
        stop: CancellationToken,
    ) -> Self {
        let brokers_max = shared.known.members().len();
        let coordinator =
            LocalController::new(shards.clone(), Arc::clone(&view), clock, brokers_max);
        let streams = <_>::default();
        let refused = Arc::new(KeyedLogLimit::new(limits::PEER_LOG_INTERVAL));

        Self {
            shared,
            shards,
            heartbeat,
            view,
            clock,
            controller: coordinator,
            stop,
            streams,
            refused,
        }
    }

    /// Serves another broker's Raft connection until it ends. `is_allowed` authorises the connection, given the name of
    /// its kind (bulk or control).
    ///
    /// # Errors
    /// Returns the reason why the connection ended, unless this side closed it.
    pub async fn serve_frames(
        &self,
        socket: impl AsyncRead + AsyncWrite + Send + 'static,
        caller: (Option<SocketAddr>, PeerProof),
        is_allowed: impl FnOnce(&'static str) -> bool,
    ) -> io::Result<()> {
        let (from, mut to) = tokio::io::split(socket);
        let mut reader = FrameReader::new(from);
        let class = timeout(limits::PEER_HANDSHAKE_TIMEOUT, reader.preface()).await??;

        // A caller that receives no preface sends a gRPC request to learn the reason.
        if !is_allowed(class.method()) {
            return Ok(());
        }

        let mut watch = reader.keep_alive_timer(class);
        let mut outgoing = SendBuffer::with_preface(class);
        let mut verdicts = self.serve(class, caller, reader).await?;
        loop {
            tokio::select! {
                biased;
                verdict = verdicts.recv() => match verdict {
                    Some(verdict) => outgoing.push_verdict(&verdict),
                    None => return Ok(()),
                },
                due = watch.tick() => due.map(|()| outgoing.push_keep_alive())?,
            }

            timeout(
                class.ping_timeout(),
                poll_fn(|context| outgoing.poll_write(&mut to, context)),
            )
            .await??;
        }
    }

    /// Checks the caller's handshake message (hello). If it is accepted, spawns a task that reads the connection until
    /// the returned receiver is dropped.
    async fn serve(
        &self,
        class: ConnectionClass,
        (address, proof): (Option<SocketAddr>, PeerProof),
        mut frames: FrameReader,
    ) -> io::Result<mpsc::Receiver<PeerVerdict>> {
        let first = timeout(limits::PEER_HANDSHAKE_TIMEOUT, frames.hello()).await??;
        let is_late_probe = first
            .as_ref()
            .is_some_and(|hello| self.shared.is_late_probe(hello));
        let judged = match first {
            Some(hello) => self.check_hello(hello, proof).await?,
            None => Err(Refusal {
                reason: RefusalReason::Malformed.into(),
                is_removal: false,
                message:
                    "the connecting side did not identify itself. If it is a broker, run the same version \
                    of Raftline on all brokers"
                        .to_owned(),
            }),
        };

        let (sender, verdicts) = mpsc::channel(2);
        match judged {
            Ok(remote) => {
                let welcome = Verdict::Welcome(self.shared.local.welcome());
                drop(sender.try_send(PeerVerdict {
                    verdict: Some(welcome),
                }));

                let (ends, delivering) = self.replace(remote, class).await;
                self.shared
                    .known
                    .with_peer(remote.node, |peer| peer.reconnect.notify_one());

                let stream = InboundConnection {
                    service: self.clone(),
                    remote,
                    class,
                    frames,
                    verdicts: sender,
                };
                tokio::spawn(with_batched_wakes(stream.run(ends, delivering)));
            }
            Err(refusal) => {
                if refusal.reason() == RefusalReason::UnknownNode {
                    self.shared.unknown_caller.notify_one();
                }
                if !is_late_probe {
                    self.log_refusal(address, &refusal);
                }

                drop(sender.try_send(PeerVerdict {
                    verdict: Some(Verdict::Refusal(refusal)),
                }));
            }
        }

        Ok(verdicts)
    }

    /// Logs a refusal with a rate limit, because a refused peer reconnects twice a second indefinitely.
    fn log_refusal(&self, address: Option<SocketAddr>, refusal: &Refusal) {
        if !self.refused.admit(&refusal.message, self.clock.monotonic()) {
            return;
        }

        let address = address
            .map(|address| address.to_string())
            .unwrap_or_default();
        if refusal.reason() == RefusalReason::UnknownNode {
            // Only a warning, since every joining broker is briefly unknown.
            tracing::warn!(%address, reason = %refusal.message, "an incoming broker handshake failed");
        } else {
            tracing::error!(%address, reason = %refusal.message, "an incoming broker handshake failed");
        }
    }

    async fn check_hello(
        &self,
        hello: Hello,
        proof: PeerProof,
    ) -> io::Result<Result<Remote, Refusal>> {
        if let Some(why) = proof.rejection_reason(NodeId(hello.from_node)) {
            let message = format!(
                "broker {} refuses connections from broker {}: {why}",
                self.shared.local.identity.node(),
                hello.from_node
            );
            return Ok(Err(Refusal {
                reason: RefusalReason::Certificate.into(),
                is_removal: false,
                message,
            }));
        }

        if self.is_original_connected(&hello) {
            return Ok(Err(self.shared.local.duplicate_refusal(&hello)));
        }

        let shared = Arc::clone(&self.shared);
        let uptime = self.clock.monotonic().since(Monotonic::ZERO);
        let judge = move || {
            shared
                .local
                .check_hello(&hello)
                .inspect_err(|_| shared.stop_if_second_cluster(&hello, uptime))
        };

        // The first handshake with a disk writes the identity file.
        Ok(tokio::task::spawn_blocking(judge).await?)
    }

    /// Returns whether another process with the caller's data directory id is still connected. The caller then runs on
    /// a copy of that directory, and must not displace the original.
    fn is_original_connected(&self, hello: &Hello) -> bool {
        let streams = self.streams.lock();
        let Some(current) = streams.get(&(NodeId(hello.from_node), ConnectionClass::Control))
        else {
            return false;
        };

        !current.stopped.is_cancelled()
            && current.remote.incarnation.0 == hello.from_incarnation
            && current.remote.boot.0 != hello.from_boot
    }

    /// Registers a new connection, and stops the connections that the peer has abandoned for it. Returns the token that
    /// cancels the new connection, and a guard to drop once it delivers no more messages.
    async fn replace(
        &self,
        remote: Remote,
        class: ConnectionClass,
    ) -> (CancellationToken, DropGuard) {
        let node = remote.node;
        let cancel = self.stop.child_token();
        let stopped = CancellationToken::new();
        let delivering = stopped.clone().drop_guard();
        let handle = ConnectionHandle {
            remote,
            cancel: cancel.clone(),
            stopped,
        };

        let mut abandoned: Vec<ConnectionHandle> = Vec::new();
        {
            let mut streams = self.streams.lock();
            abandoned.extend(streams.insert((node, class), handle));

            // A peer opens its further bulk connections only after the first was welcomed, so these are older.
            if class == ConnectionClass::FIRST_BULK {
                for number in 1..limits::PEER_BULK_CONNECTIONS_MAX {
                    abandoned.extend(streams.remove(&(node, ConnectionClass::Bulk(number))));
                }
            }
        }

        for old in &abandoned {
            old.cancel.cancel();
        }

        // The welcome is written only after this wait, so no old message can follow a message of the new connections.
        for old in &abandoned {
            old.stopped.cancelled().await;
        }

        (cancel, delivering)
    }

    async fn execute(&self, request: CoordinateRequest) -> Result<ControllerReply, Refused> {
        let refused = |text| Refused {
            reason: Reason::InvalidRequest,
            text,
            leader: None,
        };
        self.shared
            .local
            .identity
            .check_cluster(&request.cluster_name)
            .map_err(|error| refused(error.to_string()))?;

        let command = controller_requests::decode_command(request).ok_or_else(|| {
            refused(
                "nothing was changed, because the controller does not understand the request that another \
                 broker forwarded to it. Run the same version of Raftline on all brokers"
                    .to_owned(),
            )
        })?;

        // Use a known broker's new address immediately. Without that broker, there may be no majority to commit its
        // registration.
        if let ControllerCommand::RegisterBroker(broker) = &command
            && self.shared.local.identity.peer(broker.node) == Some(broker.incarnation)
            && self.shared.known.get(broker.node).is_some()
        {
            self.shared.known.add(broker.node, &broker.grpc_address);
        }

        self.controller.execute(command).await
    }
}

impl Peer for PeerService {
    async fn coordinate(
        &self,
        request: Request<CoordinateRequest>,
    ) -> Result<Response<CoordinateReply>, Status> {
        Ok(Response::new(controller_requests::encode_reply(
            self.execute(request.into_inner()).await,
        )))
    }
}

/// An accepted incoming connection.
struct InboundConnection {
    service: PeerService,
    remote: Remote,
    class: ConnectionClass,
    frames: FrameReader,
    verdicts: mpsc::Sender<PeerVerdict>,
}

impl InboundConnection {
    async fn run(mut self, ends: CancellationToken, delivering: DropGuard) {
        let peer = self.remote.node;
        // The peer may have been removed since the handshake.
        let gone = self
            .service
            .shared
            .known
            .get(peer)
            .map(|peer| peer.gone.clone());

        let (queue, handing_over) = InboundQueue::new(&self.service.shards, self.class);
        let receiving = receive(&self.service, self.remote, &mut self.frames, queue);
        let outcome = tokio::select! {
            biased;
            () = ends.cancelled() => Ok(()),
            () = ended(gone) => Ok(()),
            () = self.verdicts.closed() => Ok(()),
            (outcome, ()) = async { tokio::join!(receiving, handing_over) } => outcome,
        };
        drop(delivering);

        if self.class == ConnectionClass::Control {
            self.service.shared.save_peer_counts().await;
        }

        if let Err(why) = outcome {
            let local = &self.service.shared.local;
            let summary = format!(
                "broker {} closed its connection with broker {peer}, which sent invalid data. They \
                 reconnect automatically. If this repeats, check that both run the same version of Raftline",
                local.identity.node()
            );

            let class = match self.class {
                ConnectionClass::Bulk(_) => "replication",
                ConnectionClass::Control => "votes and heartbeats",
            };
            tracing::error!(%peer, class, reason = %why, "{summary}");

            let message = format!("{summary}. Detail: {why}");
            let refusal = Refusal {
                reason: RefusalReason::Malformed.into(),
                is_removal: false,
                message,
            };
            drop(self.verdicts.try_send(PeerVerdict {
                verdict: Some(Verdict::Refusal(refusal)),
            }));
        }
    }
}

/// Waits until the peer is removed.
async fn ended(gone: Option<CancellationToken>) {
    if let Some(gone) = gone {
        gone.cancelled().await;
    }
}

/// Reads batches until the connection ends. Fails if the peer violates the protocol.
async fn receive(
    service: &PeerService,
    remote: Remote,
    frames: &mut FrameReader,
    queue: InboundQueue<'_>,
) -> Result<(), String> {
    let mut delivery = Delivery::new(service, remote);
    loop {
        match frames.next().await {
            Ok(frame) => delivery.decode(frame)?,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(error.to_string());
            }
            Err(_) => return Ok(()),
        }

        while let Some(frame) = delivery.take_shard_frame() {
            if queue.submit(frame).await.is_err() {
                return Ok(());
            }
        }
    }
}
