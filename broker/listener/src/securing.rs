//! The steps between accepting a socket and speaking its protocol: connection limits, TLS, and limits on clients that
//! have not authenticated yet.

use super::incoming::Connection;
use super::read_ahead::ReadAhead;
use super::visitor::Visitor;
use crate::limits::UNPROVEN_BYTES_MAX;
use raftline_config::security::{ClientCertificate, ListenerSecurity, PeerProtocol, TlsMode};
use raftline_peer::{FIRST_BYTE, PeerProof};
use raftline_security::certificate::Holder;
use raftline_security::rustls::server::Acceptor;
use raftline_security::tls::{Duplex, read_ahead, without_prefix};
use raftline_security::tokio_rustls::LazyConfigAcceptor;
use raftline_services::admission::connections::{ConnectionPermit, Counting};
use raftline_services::broker::Broker;
use raftline_services::request::{GRPC, HTTP, RequestContext};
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
    pub visitor: Arc<Visitor>,
    stream: Box<dyn Duplex>,
    permit: Option<ConnectionPermit>,
    /// Present if the connection speaks gRPC.
    read_ahead: Option<Arc<ReadAhead>>,
}

/// The state of a gRPC connection that each of its requests can reach.
#[derive(Clone)]
pub struct ConnectionInfo {
    pub visitor: Arc<Visitor>,
    pub read_ahead: Option<Arc<ReadAhead>>,
}

/// The limits on an unauthenticated connection: a deadline, and a number of bytes that may be read.
pub(crate) struct Probation {
    trusted: Pin<Box<Timeout<WaitForCancellationFutureOwned>>>,
    pub(crate) bytes_left: usize,
    _permit: ConnectionPermit,
}

impl Probation {
    /// Returns `Ready` when more may be read, and an error at the deadline. Ends the probation once the client has
    /// authenticated.
    pub(crate) fn poll(probation: &mut Option<Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(Self { trusted, bytes_left, .. }) = probation else { return Poll::Ready(Ok(())) };
        match trusted.as_mut().poll(context) {
            Poll::Pending if *bytes_left > 0 => {}
            trusted => {
                ready!(trusted)
                    .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "the client's login timed out"))?;
                *probation = None;
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Applies the connection limits and performs the TLS handshake. Returns `None` if the connection must be closed; any
/// reason that matters to the operator has been logged.
pub async fn secure(
    broker: &Broker,
    listener: Arc<str>,
    policy: ListenerSecurity,
    mut connection: Connection,
) -> Option<SecuredConnection> {
    Reception::begin(broker, listener, policy, &mut connection).await?.finish(connection).await
}

/// [`secure`] in two steps, for a listener that inspects the first bytes in between.
pub struct Reception<'a> {
    broker: &'a Broker,
    visitor: Visitor,
    permit: Option<ConnectionPermit>,
}

impl<'a> Reception<'a> {
    /// Applies the limits that can be checked without reading from the connection.
    pub async fn begin(
        broker: &'a Broker,
        listener: Arc<str>,
        policy: ListenerSecurity,
        connection: &mut Connection,
    ) -> Option<Self> {
        let visitor = Visitor::new(RequestContext::of_stranger(listener, connection.peer()), policy);
        let mut reception = Self { broker, visitor, permit: None };
        let is_counted_late = reception.has_peers() && broker.security.config.connections != <_>::default();
        if needs_proof(policy) || is_counted_late {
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
        let opened = broker.stop.run_until_cancelled(Box::pin(self.open(connection))).await?;
        if let Err(error) = &opened
            && error.kind() == io::ErrorKind::InvalidData
        {
            broker.admission.turn_away(&self.visitor.client, &format!("TLS: {error}"));
        }
        let stream = opened.ok()?;
        self.visitor.settle(&broker.security.config);
        let is_grpc = self.has_peers() && self.visitor.peer_protocol.is_none();
        let read_ahead = is_grpc.then(|| ReadAhead::new(Arc::clone(&broker.budgets.read_ahead)));
        Some(SecuredConnection { visitor: Arc::new(self.visitor), stream, permit: self.permit, read_ahead })
    }

    fn has_peers(&self) -> bool {
        &*self.visitor.client.listener == GRPC
    }

    async fn open(&mut self, mut connection: Connection) -> io::Result<Box<dyn Duplex>> {
        let (policy, has_peers) = (self.visitor.policy, self.has_peers());
        let may_be_tls =
            policy.tls != TlsMode::Off || (has_peers && self.broker.security.certificates.is_some());
        if may_be_tls && connection.begins_with(TLS_HANDSHAKE).await? {
            self.put_on_probation(&mut connection)?;
            return timeout(self.broker.security.config.login_timeout, self.shake_hands(connection)).await?;
        }
        if has_peers && connection.begins_with(FIRST_BYTE).await? {
            self.visitor.peer_protocol = Some(PeerProtocol::Frames);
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
                .admit_unproven(&self.visitor.client)
                .ok_or(io::ErrorKind::QuotaExceeded)?;
            let trusted = timeout(
                self.broker.security.config.login_timeout,
                self.visitor.trusted.clone().cancelled_owned(),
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
            let counting = if needs_proof(self.visitor.policy) { Counting::Deferred } else { Counting::Now };
            self.permit = Some(
                self.broker
                    .admission
                    .admit_connection(&self.visitor.client, counting)
                    .await
                    .ok_or(io::ErrorKind::QuotaExceeded)?,
            );
        }
        Ok(())
    }

    async fn shake_hands(&mut self, connection: Connection) -> io::Result<Box<dyn Duplex>> {
        let unserved = |what| io::Error::new(io::ErrorKind::InvalidData, what);
        let certificates = self
            .broker
            .security
            .certificates
            .as_ref()
            .ok_or_else(|| unserved("this broker has no tls-cert"))?;
        let begun = LazyConfigAcceptor::new(Acceptor::default(), read_ahead(connection)).await?;
        let (policy, listener) = (self.visitor.policy, Arc::clone(&self.visitor.client.listener));
        let named = begun.client_hello().alpn().and_then(|mut names| names.find_map(PeerProtocol::named));
        self.visitor.peer_protocol = named.filter(|_| self.has_peers());
        let config = match self.visitor.peer_protocol {
            Some(protocol) => certificates
                .for_peer(protocol)
                .ok_or_else(|| unserved("a broker requested TLS, but peer-tls is plaintext here"))?,
            None if policy.tls == TlsMode::Off => {
                return Err(unserved(
                    "a client requested TLS, but the grpc address has no scheme such as tls://",
                ));
            }
            None => {
                self.count().await?;
                certificates.for_client(wanted(policy, &listener), (&*listener == GRPC).then_some(b"h2"))
            }
        };
        let stream = begun.into_stream(config).await.map_err(without_prefix)?;
        self.visitor.has_tls = true;
        if let Some([shown, ..]) = stream.get_ref().1.peer_certificates() {
            self.believe(
                &Holder::of(shown).ok_or_else(|| unserved("the certificate's names cannot be read"))?,
            );
        }
        Ok(Box::new(stream))
    }

    /// Takes the identity from a verified certificate. A node identity is accepted only in a peer handshake, which uses
    /// the peers' own certificate authorities.
    fn believe(&mut self, holder: &Holder) {
        if self.visitor.peer_protocol.is_some() {
            self.visitor.peer =
                holder.node(&self.broker.identity.cluster_name()).map_or(PeerProof::Missing, PeerProof::Node);
            return;
        }
        let rules = self.broker.security.config.principal_rules.as_ref();
        self.visitor
            .certify(rules.map_or_else(|| Some(holder.subject.clone()), |rules| rules.user(&holder.subject)));
    }
}

/// Returns whether a listener's connections are unauthenticated until they complete a TLS handshake or a login.
pub(crate) fn needs_proof(policy: ListenerSecurity) -> bool {
    policy.authenticates() || policy.needs_tls()
}

fn wanted(policy: ListenerSecurity, listener: &str) -> ClientCertificate {
    match policy.tls {
        TlsMode::Mutual if !policy.is_optional => ClientCertificate::Required,
        TlsMode::Mutual => ClientCertificate::Asked,
        // A broker has only one gRPC and one HTTP listener, so these accept a certificate instead of a login.
        _ if policy.sasl && [GRPC, HTTP].contains(&listener) => ClientCertificate::Asked,
        _ => ClientCertificate::NotAsked,
    }
}

impl Connected for SecuredConnection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        ConnectionInfo { visitor: Arc::clone(&self.visitor), read_ahead: self.read_ahead.clone() }
    }
}

impl AsyncRead for SecuredConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { visitor, stream, permit, read_ahead } = &mut *self;
        if let Some(permit) = permit
            && permit.is_deferred()
            && visitor.trusted.is_cancelled()
        {
            permit.count_deferred()?;
        }
        if let Some(read_ahead) = read_ahead {
            ready!(read_ahead.poll_room(context));
        }
        let before = into.filled().len();
        let read = ready!(Pin::new(stream).poll_read(context, into));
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
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The first byte of a TLS handshake. As the start of a Kafka request size, it would mean 352 MiB or more.
const TLS_HANDSHAKE: u8 = 0x16;
