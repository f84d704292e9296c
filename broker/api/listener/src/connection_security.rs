//! The steps between accepting a socket and speaking its protocol: connection limits, TLS, and limits on clients that
//! have not authenticated yet.

use super::acceptor::Connection;
use super::client_identity::ClientIdentity;
use super::read_ahead::ReadAhead;
use crate::limits::UNPROVEN_BYTES_MAX;
use futures_util::future::BoxFuture;
use raftline_config::security::{
    CertifiedPeer, ClientCertificate, ListenerSecurity, PeerProtocol, TlsMode,
};
use raftline_peer::{FIRST_BYTE, PeerProof};
use raftline_security::certificate::Holder;
use raftline_security::rustls::server::Acceptor;
use raftline_security::tls::{ACCEPTED_WRITE_BYTES_MAX, Duplex, read_ahead, without_prefix};
use raftline_security::tokio_rustls::LazyConfigAcceptor;
use raftline_services::admission::clients::ClientListing;
use raftline_services::admission::connections::{ConnectionPermit, CountFrom};
use raftline_services::broker::Broker;
use raftline_services::request::{ETCD, GRPC, HTTP, REDIS, RequestContext};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Timeout, timeout};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;

/// A connection whose TLS handshake, if any, is complete.
pub struct SecuredConnection {
    pub identity: Arc<ClientIdentity>,
    stream: Box<dyn Duplex>,
    permit: Option<ConnectionPermit>,
    /// The count of bytes that were read from the socket but that no request handler has consumed yet. Present only if
    /// the connection speaks gRPC.
    read_ahead: Option<Arc<ReadAhead>>,
    /// Absent for a connection between brokers.
    _listing: Option<ClientListing>,
}

/// The state of a gRPC connection that is shared with each request on that connection.
#[derive(Clone)]
pub struct ConnectionInfo {
    pub identity: Arc<ClientIdentity>,
    pub read_ahead: Option<Arc<ReadAhead>>,
}

/// The limits on an unauthenticated connection: a deadline, and a number of bytes that may be read.
pub(crate) struct Probation {
    trusted: Pin<Box<Timeout<WaitForCancellationFutureOwned>>>,
    pub(crate) bytes_left: usize,
    _permit: ConnectionPermit,
}

impl Probation {
    /// Returns `Ready` when more may be read from an unauthenticated connection, and an error at its login deadline.
    /// Sets `probation` to `None` once the client has authenticated.
    pub(crate) fn poll(
        probation: &mut Option<Self>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(Self {
            trusted,
            bytes_left,
            ..
        }) = probation
        else {
            return Poll::Ready(Ok(()));
        };

        match trusted.as_mut().poll(context) {
            Poll::Pending if *bytes_left > 0 => {}
            trusted => {
                ready!(trusted).map_err(|_| {
                    io::Error::new(io::ErrorKind::TimedOut, "the client's login timed out")
                })?;
                *probation = None;
            }
        }

        Poll::Ready(Ok(()))
    }
}

/// Applies the connection limits and performs the TLS handshake. Returns `None` if the connection must be closed; any
/// reason that matters to the operator has been logged.
pub fn secure(
    broker: &Broker,
    listener: Arc<str>,
    policy: ListenerSecurity,
    mut connection: Connection,
) -> BoxFuture<'_, Option<SecuredConnection>> {
    Box::pin(async move {
        ConnectionSetup::begin(broker, listener, policy, &mut connection)
            .await?
            .finish(connection)
            .await
    })
}

/// The setup of a new connection in two steps: first the connection limits, then the TLS handshake. Unlike [`secure`],
/// it lets a listener inspect the connection's first bytes in between.
pub struct ConnectionSetup<'a> {
    broker: &'a Broker,
    identity: ClientIdentity,
    permit: Option<ConnectionPermit>,
}

impl<'a> ConnectionSetup<'a> {
    /// Applies the limits that can be checked without reading from the connection.
    pub async fn begin(
        broker: &'a Broker,
        listener: Arc<str>,
        policy: ListenerSecurity,
        connection: &mut Connection,
    ) -> Option<Self> {
        let visitor = ClientIdentity::new(
            RequestContext::anonymous(listener, connection.peer()),
            policy,
            broker.budgets.responses.account(connection.peer()),
        );
        let mut reception = Self {
            broker,
            identity: visitor,
            permit: None,
        };
        let is_counted_late =
            reception.has_peers() && broker.security.config.connections != <_>::default();

        if starts_unauthenticated(policy) || is_counted_late {
            reception.put_on_probation(connection).ok()?;
        }

        // On the listener that peers also use, the first bytes determine whether the limits for clients apply.
        if !reception.has_peers() {
            reception.count().await.ok()?;
        }
        Some(reception)
    }

    pub async fn finish(mut self, connection: Connection) -> Option<SecuredConnection> {
        let broker = self.broker;
        let opened = broker
            .stop
            .run_until_cancelled(Box::pin(self.open(connection)))
            .await?;

        if let Err(error) = &opened
            && error.kind() == io::ErrorKind::InvalidData
        {
            broker
                .admission
                .reject_unauthenticated(&self.identity.client, &format!("TLS: {error}"));
        }

        let stream = opened.ok()?;
        self.identity.decide_trust(&broker.security.config);
        let is_grpc =
            speaks_grpc(&self.identity.client.listener) && self.identity.peer_protocol.is_none();
        let read_ahead = is_grpc.then(|| ReadAhead::new(Arc::clone(&broker.budgets.read_ahead)));
        let identity = Arc::new(self.identity);
        let list = || {
            broker
                .admission
                .list_client(&identity.client, identity.has_tls, &identity.activity)
        };
        let _listing = identity.peer_protocol.is_none().then(list);

        Some(SecuredConnection {
            identity,
            stream,
            permit: self.permit,
            read_ahead,
            _listing,
        })
    }

    fn has_peers(&self) -> bool {
        &*self.identity.client.listener == GRPC
    }

    async fn open(&mut self, mut connection: Connection) -> io::Result<Box<dyn Duplex>> {
        let policy = self.identity.policy;
        let has_peers = self.has_peers();
        let may_be_tls = policy.tls != TlsMode::Off
            || (has_peers && self.broker.security.certificates.is_some());
        if may_be_tls && connection.begins_with(TLS_HANDSHAKE).await? {
            self.put_on_probation(&mut connection)?;
            return timeout(
                self.broker.security.config.login_timeout,
                self.tls_handshake(connection),
            )
            .await?;
        }

        if has_peers && connection.begins_with(FIRST_BYTE).await? {
            self.identity.peer_protocol = Some(PeerProtocol::Frames);
        } else {
            self.count().await?;
        }
        Ok(Box::new(connection))
    }

    fn put_on_probation(&self, connection: &mut Connection) -> io::Result<()> {
        if connection.probation.is_none() {
            let permit = self
                .broker
                .admission
                .admit_unauthenticated(&self.identity.client, &connection.slot)
                .ok_or(io::ErrorKind::QuotaExceeded)?;
            let trusted = timeout(
                self.broker.security.config.login_timeout,
                self.identity.trusted.clone().cancelled_owned(),
            );

            connection.probation = Some(Probation {
                trusted: Box::pin(trusted),
                bytes_left: UNPROVEN_BYTES_MAX,
                _permit: permit,
            });
        }

        Ok(())
    }

    async fn count(&mut self) -> io::Result<()> {
        if self.permit.is_none() {
            let counting = if starts_unauthenticated(self.identity.policy) {
                CountFrom::Deferred
            } else {
                CountFrom::Now
            };

            self.permit = Some(
                self.broker
                    .admission
                    .admit_connection(&self.identity.client, counting)
                    .await
                    .ok_or(io::ErrorKind::QuotaExceeded)?,
            );
        }

        Ok(())
    }

    async fn tls_handshake(&mut self, connection: Connection) -> io::Result<Box<dyn Duplex>> {
        let unserved = |what| io::Error::new(io::ErrorKind::InvalidData, what);
        let certificates = self.broker.security.certificates.as_ref().ok_or_else(|| {
            unserved(
                "the client requested TLS, but this broker has no certificate. Connect without TLS, or \
                 start the broker with --tls-cert",
            )
        })?;

        let begun = LazyConfigAcceptor::new(Acceptor::default(), read_ahead(connection)).await?;
        let policy = self.identity.policy;
        let listener = Arc::clone(&self.identity.client.listener);
        let named = begun
            .client_hello()
            .alpn()
            .and_then(|mut names| names.find_map(PeerProtocol::named));
        self.identity.peer_protocol = named.filter(|_| self.has_peers());

        // The etcd listener also serves JSON, to clients that may speak only HTTP/1.1.
        let offers_http2 = begun
            .client_hello()
            .alpn()
            .is_some_and(|mut names| names.any(|name| name == b"h2"));
        let http_version: &[u8] = if &*listener == ETCD && !offers_http2 {
            b"http/1.1"
        } else {
            b"h2"
        };

        let config = match self.identity.peer_protocol {
            Some(protocol) => certificates.for_peer(protocol).ok_or_else(|| {
                unserved(
                    "the client is another broker and requested TLS, but this broker runs with --peer-tls \
                     plaintext. Use the same --peer-tls on all brokers",
                )
            })?,
            None if policy.tls == TlsMode::Off => {
                return Err(unserved(
                    "a client requested TLS, but the --grpc listener is plaintext. Connect without TLS, or \
                     start the broker with --grpc tls://HOST:PORT",
                ));
            }
            None => {
                self.count().await?;
                certificates.for_client(
                    client_certificate_policy(policy, &listener),
                    speaks_grpc(&listener).then_some(http_version),
                )
            }
        };
        let accepting = begun.into_stream_with(config, |connection| {
            connection.set_buffer_limit(Some(ACCEPTED_WRITE_BYTES_MAX));
        });
        let stream = accepting.await.map_err(without_prefix)?;

        self.identity.has_tls = true;
        if let Some([shown, ..]) = stream.get_ref().1.peer_certificates() {
            self.adopt_certificate(&Holder::of(shown).ok_or_else(|| {
                unserved(
                    "the subject and alternative names of the client's certificate cannot be parsed. Issue \
                     a new certificate for the client",
                )
            })?);
        }

        Ok(Box::new(stream))
    }

    /// Takes the caller's identity from a verified certificate. The certificate can identify a broker only if the
    /// handshake was one between brokers, because only such a handshake verifies it against the brokers' own CAs.
    fn adopt_certificate(&mut self, holder: &Holder) {
        if self.identity.peer_protocol.is_some() {
            let name = self.broker.security.config.peer_name.as_ref();
            self.identity.peer =
                match CertifiedPeer::of(holder, &self.broker.identity.cluster_name(), name) {
                    Some(CertifiedPeer::Node(node)) => PeerProof::Node(node),
                    Some(CertifiedPeer::AnyNode) => PeerProof::AnyNode,
                    None => PeerProof::Missing,
                };
            return;
        }

        let rules = self.broker.security.config.principal_rules.as_ref();
        self.identity.certify(rules.map_or_else(
            || Some(holder.subject.clone()),
            |rules| rules.user(&holder.subject),
        ));
    }
}

/// Returns whether a listener's connections are unauthenticated until they complete a TLS handshake or a login.
pub(crate) fn starts_unauthenticated(policy: ListenerSecurity) -> bool {
    policy.authenticates() || policy.needs_tls()
}

fn speaks_grpc(listener: &str) -> bool {
    [GRPC, ETCD].contains(&listener)
}

fn client_certificate_policy(policy: ListenerSecurity, listener: &str) -> ClientCertificate {
    match policy.tls {
        TlsMode::Mutual if !policy.is_optional => ClientCertificate::Required,
        TlsMode::Mutual => ClientCertificate::Asked,
        // A broker has only one listener for each API but Kafka's, so these accept a certificate instead of a login.
        _ if policy.sasl && [GRPC, HTTP, ETCD, REDIS].contains(&listener) => {
            ClientCertificate::Asked
        }
        _ => ClientCertificate::NotAsked,
    }
}

impl SecuredConnection {
    /// Counts the bytes of a finished write. Fails if the connection was evicted for not reading its responses.
    fn track_write(
        &self,
        written: Poll<io::Result<usize>>,
        context: &Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let responses = &self.identity.responses;
        match written {
            Poll::Ready(Ok(bytes)) => {
                self.identity.activity.count_sent(bytes);
                responses.count_sent(bytes);
                responses.check()?;
            }
            Poll::Ready(Err(_)) => {}
            Poll::Pending => responses.park_writer(context.waker())?,
        }

        written
    }
}

impl Connected for SecuredConnection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        ConnectionInfo {
            identity: Arc::clone(&self.identity),
            read_ahead: self.read_ahead.clone(),
        }
    }
}

impl AsyncRead for SecuredConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            identity: visitor,
            stream,
            permit,
            read_ahead,
            ..
        } = &mut *self;

        visitor.responses.park_reader(context.waker())?;

        if let Some(permit) = permit
            && permit.is_deferred()
            && visitor.trusted.is_cancelled()
        {
            permit.count_deferred()?;
        }

        if let Some(read_ahead) = read_ahead {
            ready!(read_ahead.poll_capacity(context));
        }

        let before = into.filled().len();
        let read = ready!(Pin::new(stream).poll_read(context, into));
        visitor
            .activity
            .count_received(into.filled().len() - before);

        if let Some(read_ahead) = read_ahead {
            read_ahead.received(into.filled().len() - before);
        }

        match read {
            // Few clients send TLS `close_notify`. Every protocol here is length-prefixed and detects truncation
            // itself.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read),
        }
    }
}

impl AsyncWrite for SecuredConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.track_write(written, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.track_write(written, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        if flushed.is_pending() {
            self.identity.responses.park_writer(context.waker())?;
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The first byte of a TLS handshake. No valid Kafka request starts with it, since its size would be 352 MiB or more.
const TLS_HANDSHAKE: u8 = 0x16;
