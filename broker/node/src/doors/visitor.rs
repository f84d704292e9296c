//! Who is at the other end of a connection, and for gRPC and HTTP who sends a request by it: a proxy may carry those of many users.

use crate::peer::PeerProof;
use crate::security::{AclMode, ListenerSecurity, PeerProtocol, SecurityConfig, TlsMode};
use crate::services::admission::logins::{Login, LoginError};
use crate::services::admission::rights::Right;
use crate::services::broker::Broker;
use crate::services::request::{BROKERS, RequestContext};
use parking_lot::Mutex;
use raftline_security::Secret;
use raftline_security::sasl::Evidence;
use tokio_util::sync::CancellationToken;

pub(crate) struct Visitor {
    /// How the context of each request begins: listener, address, and the principal of a certificate.
    pub(super) client: RequestContext,
    pub(super) policy: ListenerSecurity,
    pub(super) has_tls: bool,
    /// Why no client may use the connection, whatever it sends.
    pub(super) refusal: Option<&'static str>,
    /// There if it says that it is a broker.
    pub(super) peer_protocol: Option<PeerProtocol>,
    pub(super) peer: PeerProof,
    /// Cancelled once it has proved what the listener demands.
    pub(super) trusted: CancellationToken,
    is_certified: bool,
    /// The header `Authorization` of the last request, if that was taken.
    last: Mutex<Option<(Secret, Login)>>,
}

impl Visitor {
    pub(super) fn new(client: RequestContext, policy: ListenerSecurity) -> Self {
        let (trusted, last) = Default::default();
        Self {
            client,
            policy,
            has_tls: false,
            refusal: None,
            peer_protocol: None,
            peer: PeerProof::Missing,
            trusted,
            is_certified: false,
            last,
        }
    }

    /// It has shown a client's certificate, which is that of this user.
    pub(super) fn certify(&mut self, user: Option<String>) {
        match user.filter(|user| !user.is_empty() && !user.contains(char::is_control)) {
            Some(user) => (self.client.principal, self.is_certified) = (format!("User:{user}").into(), true),
            None => self.refusal = Some("the certificate's subject maps to no user: see tls-principal-rules"),
        }
    }

    /// Says what follows, once the handshake is over or there is none.
    pub(super) fn settle(&mut self, config: &SecurityConfig) {
        if self.peer == PeerProof::Missing && config.takes_uncertified_peers() {
            self.peer = PeerProof::NotNeeded;
        }
        let is_trusted = if self.peer_protocol.is_some() {
            self.refusal = Some("this connection is one between brokers");
            self.peer != PeerProof::Missing
        } else if self.policy.needs_tls() && !self.has_tls {
            self.refusal = Some("this listener needs TLS");
            false
        } else {
            self.refusal.is_none() && !self.needs_login()
        };
        if is_trusted {
            self.trusted.cancel();
        }
    }

    /// With `sasl+mtls` a certificate is needed beside a login, and does not stand for one.
    pub(super) fn needs_login(&self) -> bool {
        self.policy.sasl
            && !self.policy.is_optional
            && !(self.is_certified && self.policy.tls == TlsMode::Server)
    }

    /// As [`Visitor::client`], for what brokers ask each other.
    pub(super) fn as_broker(&self) -> RequestContext {
        let stranger = RequestContext::of_stranger(BROKERS.into(), self.client.address);
        match self.peer {
            PeerProof::Node(node) => RequestContext { principal: format!("Node:{node}").into(), ..stranger },
            PeerProof::NotNeeded | PeerProof::Missing => stranger,
        }
    }

    /// Puts the principal into a request of gRPC or HTTP, by its header `Authorization` or by the connection.
    pub(super) async fn identify(
        &self,
        broker: &Broker,
        request: &mut RequestContext,
        right: Right,
        header: Option<&[u8]>,
    ) -> Result<(), LoginError> {
        let (header, is_of_brokers) = (header.filter(|_| self.policy.sasl), &*request.listener == BROKERS);
        let lacks_login = header.is_none() && self.needs_login() && right != Right::Public;
        let refusal = match is_of_brokers {
            true => (self.peer == PeerProof::Missing).then_some(PeerProof::MISSING),
            false => self.refusal.or(lacks_login.then_some("this listener needs a login")),
        };
        if let Some(why) = refusal {
            broker.admission.turn_away(request, why);
            return Err(LoginError::Refused(why.to_owned()));
        }
        if is_of_brokers {
            self.trusted.cancel();
        } else if let Some(header) = header {
            let login = self.log_in(broker, request, header).await?;
            (request.principal, request.expires) = (login.principal, login.expires);
        } else if broker.security.config.acls != AclMode::Off && right != Right::Public {
            // Not by ACLs that were changed while this broker was away.
            broker.view.current().await;
        }
        Ok(())
    }

    /// By the header of the last request that had one.
    pub(super) fn last_login(&self) -> Option<Login> {
        self.last.lock().as_ref().map(|(_, login)| login.clone())
    }

    async fn log_in(
        &self,
        broker: &Broker,
        request: &RequestContext,
        header: &[u8],
    ) -> Result<Login, LoginError> {
        {
            // Forgotten at any other header: to compare with it is no way round the pause between guesses.
            let mut last = self.last.lock();
            last.take_if(|(known, login)| !known.is(header) || !broker.admission.still_holds(login));
            if let Some((_, login)) = &*last {
                return Ok(login.clone());
            }
        }
        let login = Box::pin(broker.admission.log_in(request, Evidence::of_header(header))).await?;
        *self.last.lock() = Some((Secret::new(String::from_utf8_lossy(header)), login.clone()));
        self.trusted.cancel();
        Ok(login)
    }
}
