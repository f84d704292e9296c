//! The outgoing connections to one peer: opens them, reconnects when they break, and reports their state to the
//! heartbeat thread.

mod connection;

pub use connection::error_chain;

use super::bulk_routing::{self, BulkRouting};
use super::handshake::Remote;
use super::known::KnownPeer;
use super::outbox::{ConnectionClass, PeerQueue};
use super::{Rejection, SharedPeers};
use crate::fixed_layout::{self, Endpoints};
use crate::limits;
use crate::wire::SendBuffer;
use connection::OutboundConnection;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use raftline_common::clock::Clock;
use raftline_common::log_limit::KeyedLogLimit;
use raftline_engine::threads::heartbeat::{HeartbeatEvent, HeartbeatSender};
use raftline_executor::payload::PeerMessage;
use raftline_proto::ids::NodeId;
use raftline_proto::peer::peer_verdict::Verdict;
use raftline_proto::peer::{Hello, PeerVerdict, Refusal, RefusalReason};
use raftline_proto::time::Monotonic;
use raftline_security::tls::Duplex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The task that maintains the connections to one peer.
pub(crate) struct Dialler {
    shared: Arc<SharedPeers>,
    peer: NodeId,
    /// The address of the latest attempt.
    address: String,
    heartbeat: HeartbeatSender,
    clock: Clock,
    /// The connection state that was last reported to the heartbeat thread.
    reported: ReportedLink,
    /// The errors logged since the last successful connection.
    logged: KeyedLogLimit,
    reach: Reach,
    began: Monotonic,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReportedLink {
    Nothing,
    Connected,
    Broken,
    ProcessGone,
}

/// Whether the peer has ever been reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    /// The peer has not been reached so far, and is not yet logged as unreachable.
    Never,
    /// The peer has never been reached, and was logged as unreachable.
    Missed,
    /// The peer was reached at least once.
    Reached,
}

/// The reason why a connection attempt failed or a connection ended.
#[derive(Debug)]
enum LinkFailure {
    /// No peer answered.
    NotReached { error: String, found: AddressState },
    /// The peer rejected this node.
    Refused(Refusal),
    /// This node rejected the peer.
    PeerRejected(String),
    /// An established connection broke.
    Broke(String),
}

/// What a failed connection attempt revealed about the peer's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressState {
    /// No host answers.
    Nothing,
    /// The host refused the connection.
    ClosedPort,
    /// A process accepts connections, but sends no valid reply.
    Listener,
    /// The process at the address closed the connection, or replied in a protocol other than the one between brokers.
    NoFrames,
    /// The TLS handshake failed, usually because this broker rejected the other's certificate.
    TlsFailure,
    /// The process rejected this broker's certificate, which TLS 1.3 reports after the handshake.
    CertificateRejected,
    /// The process did not answer the TLS handshake.
    NoTls,
    /// The process did not answer the brokers' handshake in time.
    Silent,
    /// A broker sent a kind of reply that this version does not know.
    UnknownReply,
}

impl LinkFailure {
    fn text(&self) -> &str {
        match self {
            Self::NotReached { error, .. } | Self::PeerRejected(error) | Self::Broke(error) => {
                error
            }
            Self::Refused(refusal) => &refusal.message,
        }
    }

    /// Returns whether the peer is not at this address, so that its other address should be tried.
    fn is_wrong_address(&self) -> bool {
        match self {
            Self::NotReached { found, .. } => {
                matches!(
                    found,
                    AddressState::Nothing | AddressState::ClosedPort | AddressState::TlsFailure
                )
            }
            Self::Refused(refusal) => refusal.reason() == RefusalReason::NotTheReceiver,
            Self::PeerRejected(_) | Self::Broke(_) => false,
        }
    }
}

impl Dialler {
    pub(crate) fn new(
        shared: Arc<SharedPeers>,
        peer: NodeId,
        heartbeat: HeartbeatSender,
        clock: Clock,
    ) -> Self {
        let logged = KeyedLogLimit::new(limits::PEER_LOG_INTERVAL);
        let began = clock.monotonic();
        Self {
            shared,
            peer,
            address: String::new(),
            heartbeat,
            clock,
            reported: ReportedLink::Nothing,
            logged,
            reach: Reach::Never,
            began,
        }
    }

    /// Maintains the connections until the peer is removed.
    pub(crate) async fn run(mut self, known: Arc<KnownPeer>) {
        if known
            .gone
            .run_until_cancelled(Box::pin(self.keep_connected(&known)))
            .await
            .is_none()
        {
            self.notify_heartbeat(ReportedLink::ProcessGone);
        }
    }

    async fn keep_connected(&mut self, known: &KnownPeer) {
        let mut backoff = Duration::ZERO;
        loop {
            tokio::select! {
                () = tokio::time::sleep(backoff) => {}
                () = known.reconnect.notified() => {}
            }

            let began = self.clock.monotonic();
            let ended = self.session_with_fallback(known).await;
            let lived = self.clock.monotonic().since(began);
            self.report(&ended);

            // Retry immediately after a long-lived connection breaks. The result shows whether the peer's process has
            // exited.
            backoff = match ended {
                LinkFailure::Broke(_) if lived > limits::PEER_BACKOFF_MAX => Duration::ZERO,
                _ => (backoff * 2).clamp(limits::PEER_BACKOFF_MIN, limits::PEER_BACKOFF_MAX),
            };
        }
    }

    /// Connects to the peer at the address that last worked, falling back to its other address (configured or
    /// registered). Returns when the connections end.
    async fn session_with_fallback(&mut self, known: &KnownPeer) -> LinkFailure {
        self.address = known.address();
        let first = self.session(known).await;
        if !first.is_wrong_address() || !known.switch_address() {
            return first;
        }

        if self.reach == Reach::Reached {
            // Report the loss now. An attempt at the other address may take until its timeout.
            self.report(&first);
        }

        let before = std::mem::replace(&mut self.address, known.address());
        let second = self.session(known).await;
        if !second.is_wrong_address() {
            return second;
        }

        known.switch_address();
        self.address = before;
        first
    }

    /// Opens the control and bulk connections, performs the handshakes, and closes all when one of them ends.
    async fn session(&mut self, known: &KnownPeer) -> LinkFailure {
        let (mut control, mut bulk) = match self.links().await {
            Ok(links) => links,
            Err(
                ended @ LinkFailure::NotReached {
                    found: AddressState::NoFrames,
                    ..
                },
            ) => {
                let diagnosis =
                    connection::diagnose(&self.shared.connector, self.peer, &self.address);
                return Box::pin(diagnosis).await.unwrap_or(ended);
            }
            Err(ended) => return ended,
        };

        if control.remote != bulk.remote {
            return LinkFailure::Broke(RESTARTED.to_owned());
        }

        let further = match self.further_links(bulk.remote).await {
            Ok(links) => links,
            Err(failure) => {
                tracing::warn!(peer = %self.peer, address = %self.address, error = failure.text(),
                    "replication to broker {} uses only one connection until the next reconnect, because \
                     further connections failed. If this repeats, check that broker's connection limit", self.peer);
                Vec::new()
            }
        };
        let routing = BulkRouting {
            connections: u8::try_from(1 + further.len()).expect("the limit is small"),
            shards: self.shared.shard_count.load(Ordering::Acquire),
        };
        known.queues.set_routing(routing);

        // Each further connection has its own task, so that several threads can encrypt at once.
        let mut tasks = JoinSet::new();
        for mut link in further {
            link.open(link.remote);
            tasks.spawn(async move { link.run_until_closed().await }.boxed());
        }

        control.open(control.remote);
        bulk.open(bulk.remote);
        self.shared.was_accepted.store(true, Ordering::Release);
        self.shared.update(self.peer, |state| {
            state.connected = true;
            state.process_gone = false;
        });
        self.notify_heartbeat(ReportedLink::Connected);
        self.logged = KeyedLogLimit::new(limits::PEER_LOG_INTERVAL);
        self.reach = Reach::Reached;
        tracing::info!(
            peer = %self.peer, address = %self.address, incarnation = %control.remote.incarnation, boot = %control.remote.boot,
            transport = %"Frames", bulk_connections = routing.connections,
            "connected to broker {}", self.peer
        );

        let ended = tokio::select! {
            ended = control.run_until_closed() => ended,
            ended = bulk.run_until_closed() => ended,
            Some(joined) = tasks.join_next() => match joined {
                Ok(ended) => ended,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(error) => LinkFailure::Broke(error.to_string()),
            },
        };

        // Every queue must be closed before the next session changes the routing.
        tasks.shutdown().await;
        ended
    }

    /// Opens the control connection and the first bulk connection, and completes both handshakes.
    async fn links(&self) -> Result<(Link, Link), LinkFailure> {
        let connect = || connection::connect(&self.shared.connector, self.peer, &self.address);
        let (bulk, control) = tokio::try_join!(connect(), connect())?;
        tokio::try_join!(
            self.handshake(ConnectionClass::Control, control),
            self.handshake(ConnectionClass::FIRST_BULK, bulk)
        )
    }

    /// Opens the bulk connections after the first, whose handshake identified the peer as `remote`.
    async fn further_links(&self, remote: Remote) -> Result<Vec<Link>, LinkFailure> {
        let threads = Handle::current().metrics().num_workers();
        let count = bulk_routing::connection_count(threads, self.shared.known.all().len());
        let mut opening = Vec::new();
        for number in 1..count {
            opening.push(self.further_link(number, remote));
        }

        // One timeout covers all steps, because the control connection sends no keep-alives meanwhile.
        match timeout(limits::PEER_HANDSHAKE_TIMEOUT, try_join_all(opening)).await {
            Ok(links) => links,
            Err(_) => Err(LinkFailure::NotReached {
                error: "the handshake timed out".to_owned(),
                found: AddressState::Silent,
            }),
        }
    }

    async fn further_link(&self, number: u8, remote: Remote) -> Result<Link, LinkFailure> {
        let socket = connection::connect(&self.shared.connector, self.peer, &self.address).await?;
        let link = self
            .handshake(ConnectionClass::Bulk(number), socket)
            .await?;
        if link.remote != remote {
            return Err(LinkFailure::Broke(RESTARTED.to_owned()));
        }

        Ok(link)
    }

    /// Sends the handshake request (hello) on a new connection, and checks whether the peer accepts it.
    async fn handshake(
        &self,
        class: ConnectionClass,
        socket: Box<dyn Duplex>,
    ) -> Result<Link, LinkFailure> {
        let queue = self
            .shared
            .known
            .with_peer(self.peer, |peer| Arc::clone(peer.queues.queue(class)));
        let queue = queue.ok_or_else(|| {
            LinkFailure::PeerRejected(
                "the other broker is no longer a member of this cluster. If it was just removed, no action \
                 is needed. Otherwise check the members with `raftline cluster nodes`"
                    .to_owned(),
            )
        })?;

        let guard = QueueGuard {
            connection: queue.attach(),
            queue: Arc::clone(&queue),
        };
        let remote = Arc::new(std::sync::OnceLock::new());
        let frames = Frames {
            hello: Some(self.shared.local.hello(self.peer)),
            shared: Arc::clone(&self.shared),
            queue,
            connection: guard.connection,
            remote: Arc::clone(&remote),
            batch: VecDeque::new(),
        };

        let Ok(called) = timeout(
            limits::PEER_HANDSHAKE_TIMEOUT,
            OutboundConnection::handshake(socket, class, frames),
        )
        .await
        else {
            return Err(LinkFailure::NotReached {
                error: "the handshake timed out".to_owned(),
                found: AddressState::Silent,
            });
        };

        let (line, verdict) = called?;
        let welcome = match verdict.verdict {
            Some(Verdict::Welcome(welcome)) => welcome,
            Some(Verdict::Refusal(refusal)) => return Err(LinkFailure::Refused(refusal)),
            None => {
                return Err(LinkFailure::NotReached {
                    error: "the other broker sent an unknown kind of reply to the handshake"
                        .to_owned(),
                    found: AddressState::UnknownReply,
                });
            }
        };

        let shared = Arc::clone(&self.shared);
        let peer = self.peer;

        // The first handshake with a disk writes the identity file.
        let judged =
            tokio::task::spawn_blocking(move || shared.local.check_welcome(peer, &welcome)).await;
        let judged = judged.unwrap_or_else(|error| Err(error.to_string()));
        let met = judged.map_err(LinkFailure::PeerRejected)?;

        Ok(Link {
            guard,
            line,
            remote: met,
            frames_remote: remote,
        })
    }

    /// Reports a failed connection to the heartbeat thread, logs it, and stores it in the peer's status. If the peer
    /// rejected this broker's identity, also records that rejection.
    fn report(&mut self, ended: &LinkFailure) {
        let text = ended.text().to_owned();
        let told = match ended {
            LinkFailure::NotReached {
                found: AddressState::ClosedPort,
                ..
            } => ReportedLink::ProcessGone,
            LinkFailure::NotReached { .. }
            | LinkFailure::Refused(_)
            | LinkFailure::PeerRejected(_)
            | LinkFailure::Broke(_) => ReportedLink::Broken,
        };

        self.shared.update(self.peer, |state| {
            state.connected = false;
            state.last_error.clone_from(&text);
            // A timeout says nothing about the process, so it does not clear the flag.
            state.process_gone |= told == ReportedLink::ProcessGone;
        });
        self.notify_heartbeat(told);
        self.log(ended, text);

        if let LinkFailure::Refused(refusal) = ended {
            let identity = &self.shared.local.identity;
            let own_fault = match refusal.reason() {
                RefusalReason::OtherCluster | RefusalReason::SenderIncarnation => true,
                // A peer may not know a broker that joined later, either not yet or not since its own restart.
                RefusalReason::UnknownNode => identity.members().contains(&identity.node()),
                _ => false,
            };

            let rejection = Rejection {
                message: refusal.message.clone(),
                is_removal: refusal.is_removal,
                is_old_copy: refusal.reason() == RefusalReason::OldCopy,
            };
            if rejection.is_old_copy {
                self.shared.refuse_directory(rejection);
            } else if own_fault && !self.shared.was_accepted.load(Ordering::Acquire) {
                self.shared.refused.send_replace(Some(rejection));
            }
        }
    }

    /// Logs a failure, with a rate limit for identical messages.
    fn log(&mut self, ended: &LinkFailure, text: String) {
        let own = self.shared.local.identity.node();
        let peer = self.peer;
        let address = &self.address;
        let now = self.clock.monotonic();
        let is_starting = now.since(self.began) < limits::PEER_START_GRACE;
        if matches!(ended, LinkFailure::NotReached { .. })
            && self.reach == Reach::Never
            && is_starting
        {
            tracing::debug!(%peer, %address, error = %text, "broker {peer} is not reachable yet");
            return;
        }

        if !self.logged.admit(&text, now) {
            return;
        }

        match ended {
            // Warn once per outage, whatever the errors. The heartbeat thread reports a peer that was reachable before.
            LinkFailure::NotReached { found, .. } if self.reach == Reach::Never => {
                let check = match found {
                    AddressState::TlsFailure | AddressState::CertificateRejected => {
                        "both brokers' TLS certificates"
                    }
                    AddressState::Nothing => "its address and the network",
                    AddressState::ClosedPort => "that it is running",
                    AddressState::NoTls => {
                        "that it is running, with the same --peer-tls as this broker"
                    }
                    AddressState::Silent => {
                        "that it is not overloaded, and that the address is its gRPC listener"
                    }
                    AddressState::UnknownReply => {
                        "that both brokers run the same version of Raftline"
                    }
                    AddressState::Listener | AddressState::NoFrames => {
                        "that the address is its gRPC listener, and that both brokers have the same version and \
                         --peer-tls setting"
                    }
                };

                tracing::warn!(
                    event_type = "peer_unreachable",
                    %peer,
                    %address,
                    error = %text,
                    "broker {peer} cannot be reached: retrying. \
                     If this persists, check {check}"
                );
                self.reach = Reach::Missed;
            }
            LinkFailure::NotReached { .. } => {
                tracing::debug!(
                    event_type = "peer_unreachable",
                    %peer,
                    %address,
                    error = %text,
                    "broker {peer} cannot be reached"
                );
            }
            // If the rejection persists, this broker stops and logs the reason.
            LinkFailure::Refused(refusal) if refusal.reason() == RefusalReason::UnknownNode => {
                tracing::warn!(%peer, %address, reason = %text,
                    "this broker (broker {own}) cannot connect to broker {peer}")
            }
            LinkFailure::Refused(_) => {
                tracing::error!(%peer, %address, reason = %text,
                    "this broker (broker {own}) cannot connect to broker {peer}")
            }
            LinkFailure::PeerRejected(_) => {
                tracing::error!(%peer, %address, reason = %text, "this broker refuses to connect to broker {peer}")
            }
            LinkFailure::Broke(_) => {
                tracing::info!(%peer, %address, error = %text, "lost the connection to broker {peer}: \
                    reconnecting")
            }
        }
    }

    fn notify_heartbeat(&mut self, told: ReportedLink) {
        // A peer whose process has exited keeps that state until it reconnects. Later timeouts are not reported.
        let news = match (self.reported, told) {
            (_, ReportedLink::Connected) => true,
            (ReportedLink::Connected, _) | (_, ReportedLink::ProcessGone) => self.reported != told,
            (_, ReportedLink::Nothing | ReportedLink::Broken) => false,
        };
        if !news {
            return;
        }

        self.reported = told;
        let peer = self.peer;
        let at = self.clock.monotonic();
        self.heartbeat.send(match told {
            ReportedLink::Connected => HeartbeatEvent::Connected { peer, at },
            ReportedLink::Nothing | ReportedLink::Broken => {
                HeartbeatEvent::Disconnected { peer, at }
            }
            ReportedLink::ProcessGone => HeartbeatEvent::Refused { peer },
        });
    }
}

/// A connection whose handshake succeeded.
struct Link {
    guard: QueueGuard,
    line: OutboundConnection,
    remote: Remote,
    frames_remote: Arc<std::sync::OnceLock<Remote>>,
}

impl Link {
    /// Lets the send queue accept messages, now that the handshake has identified the peer and its data directory.
    fn open(&self, remote: Remote) {
        let _ = self.frames_remote.set(remote);
        self.guard.queue.open(self.guard.connection);
    }

    /// Drives the connection until it ends.
    async fn run_until_closed(&mut self) -> LinkFailure {
        match self.line.verdict().await {
            Ok(PeerVerdict {
                verdict: Some(Verdict::Refusal(refusal)),
            }) => LinkFailure::Refused(refusal),
            Ok(_) => LinkFailure::Broke(
                "the other broker sent an unexpected message. If this repeats, \
                check that both run the same version of Raftline"
                    .to_owned(),
            ),
            Err(why) => LinkFailure::Broke(why),
        }
    }
}

/// A guard that closes the send queue however the connection ends.
struct QueueGuard {
    queue: Arc<PeerQueue>,
    connection: u64,
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        self.queue.close(self.connection);
    }
}

/// The stream of frames that a connection sends: the handshake request, followed by batches of messages from its send
/// queue.
pub(crate) struct Frames {
    hello: Option<Hello>,
    shared: Arc<SharedPeers>,
    queue: Arc<PeerQueue>,
    connection: u64,
    /// The peer's identity, which is set before the queue opens.
    remote: Arc<std::sync::OnceLock<Remote>>,
    /// A reusable buffer for the messages of one frame.
    batch: VecDeque<PeerMessage>,
}

impl Frames {
    /// Encodes the next frame into `outgoing`. Returns false once another connection has taken over.
    pub(crate) fn poll_encode(
        &mut self,
        outgoing: &mut SendBuffer,
        context: &mut Context<'_>,
    ) -> Poll<bool> {
        if let Some(hello) = self.hello.take() {
            outgoing.push_hello(hello);
            return Poll::Ready(true);
        }

        let is_current = ready!(
            self.queue
                .poll_batch(self.connection, context, &mut self.batch)
        );
        let Some(remote) = self.remote.get().filter(|_| is_current) else {
            return Poll::Ready(false);
        };

        let local = &self.shared.local;
        let endpoints = Endpoints {
            from: local.identity.incarnation(),
            to: remote.incarnation,
        };
        fixed_layout::encode(
            self.batch.make_contiguous(),
            endpoints,
            local.boot,
            outgoing,
        );
        self.batch.clear();

        Poll::Ready(true)
    }
}

/// The error for connections whose handshakes were answered by different processes.
const RESTARTED: &str = "the other broker restarted while this broker was connecting to it";
