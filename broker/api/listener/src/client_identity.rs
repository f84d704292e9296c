//! The identity of a connection's client. For gRPC and HTTP, each request is also identified separately, because a
//! proxy can carry the requests of many users.

use parking_lot::Mutex;
use raftline_config::security::{AclMode, ListenerSecurity, PeerProtocol, SecurityConfig, TlsMode};
use raftline_peer::PeerProof;
use raftline_proto::released_texts::LOGIN_REQUIRED;
use raftline_security::Secret;
use raftline_security::sasl::Evidence;
use raftline_services::admission::clients::ClientActivity;
use raftline_services::admission::logins::{Login, LoginError};
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::admission::response_memory::ResponseAccount;
use raftline_services::broker::Broker;
use raftline_services::request::{BROKERS, RequestContext};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The identity of one connection's client, and the authentication that its listener requires.
pub struct ClientIdentity {
    /// The initial context for each request on this connection: the listener, the client's address, and the principal
    /// from its certificate.
    pub client: RequestContext,
    pub policy: ListenerSecurity,
    pub has_tls: bool,
    /// The reason, if any, why no client request is allowed on this connection.
    pub refusal: Option<&'static str>,
    /// The peer protocol that the TLS handshake requested, if the other side claims to be a broker.
    pub peer_protocol: Option<PeerProtocol>,
    pub peer: PeerProof,
    /// A cancellation token used as a signal. It is cancelled once the client has authenticated as the listener
    /// requires.
    pub trusted: CancellationToken,
    /// The connection's entry in the broker's list of connected clients.
    pub activity: Arc<ClientActivity>,
    /// The account from which the connection's responses reserve memory. Its eviction makes the socket fail.
    pub responses: Arc<ResponseAccount>,
    is_certified: bool,
    /// The last accepted `Authorization` header, and the login that it produced.
    last: Mutex<Option<(Secret, Login)>>,
}

impl ClientIdentity {
    pub(crate) fn new(
        client: RequestContext,
        policy: ListenerSecurity,
        responses: Arc<ResponseAccount>,
    ) -> Self {
        let (trusted, last) = Default::default();
        Self {
            client,
            policy,
            has_tls: false,
            refusal: None,
            peer_protocol: None,
            peer: PeerProof::Missing,
            trusted,
            activity: Arc::default(),
            responses,
            is_certified: false,
            last,
        }
    }

    /// Returns whether a website could have opened this connection, by pointing its own name at the broker's address.
    /// TLS would have failed for that name, and the site has no login.
    #[must_use]
    pub fn needs_host_check(&self) -> bool {
        !self.has_tls && !self.policy.authenticates()
    }

    /// Records the user that a client certificate maps to. Rejects the connection if that is not a valid user.
    pub(crate) fn certify(&mut self, user: Option<String>) {
        match user.filter(|user| !user.is_empty() && !user.contains(char::is_control)) {
            Some(user) => {
                (self.client.principal, self.is_certified) = (format!("User:{user}").into(), true)
            }
            None => {
                self.refusal = Some(
                    "no user name can be derived from the client certificate's \
                     subject. Check the broker's --tls-principal-rules",
                )
            }
        }
    }

    /// Decides whether the connection is rejected, or already counts as authenticated. Called after the TLS handshake,
    /// or immediately if there is no TLS.
    pub(crate) fn decide_trust(&mut self, config: &SecurityConfig) {
        if self.peer == PeerProof::Missing && config.accepts_uncertified_peers() {
            self.peer = PeerProof::NotNeeded;
        }

        let is_trusted = if self.peer_protocol.is_some() {
            self.refusal = Some(
                "this connection cannot carry client requests, because it was opened as a connection \
                 between brokers. In the client's TLS settings, offer only h2 as the application protocol \
                 (ALPN)",
            );
            self.peer != PeerProof::Missing
        } else if self.policy.needs_tls() && !self.has_tls {
            self.refusal = Some("this listener needs TLS, but the client connected without it");
            false
        } else {
            self.refusal.is_none() && !self.needs_login()
        };

        if is_trusted {
            self.trusted.cancel();
        }
    }

    /// Returns true if the client must log in. With `sasl+mtls`, a certificate is required in addition to a login and
    /// does not replace it.
    pub fn needs_login(&self) -> bool {
        self.policy.sasl
            && !self.policy.is_optional
            && !(self.is_certified && self.policy.tls == TlsMode::Server)
    }

    /// Returns the initial context for a request from another broker. It is the counterpart of
    /// [`ClientIdentity::client`], which is for requests from clients.
    pub fn as_broker(&self) -> RequestContext {
        let stranger = RequestContext::anonymous(BROKERS.into(), self.client.address);
        match self.peer {
            PeerProof::Node(node) => RequestContext {
                principal: format!("Node:{node}").into(),
                ..stranger
            },
            PeerProof::AnyNode => RequestContext {
                principal: "Node:any".into(),
                ..stranger
            },
            PeerProof::NotNeeded | PeerProof::Missing => stranger,
        }
    }

    /// Sets the principal of a gRPC or HTTP request, from its `Authorization` header or else from the connection.
    /// Returns the login that the header produced.
    pub async fn identify(
        &self,
        broker: &Broker,
        request: &mut RequestContext,
        right: RequiredPermission,
        header: Option<&[u8]>,
    ) -> Result<Option<Login>, LoginError> {
        let header = header.filter(|_| self.policy.sasl);
        let is_of_brokers = &*request.listener == BROKERS;
        let lacks_login =
            header.is_none() && self.needs_login() && right != RequiredPermission::Public;
        let refusal = match is_of_brokers {
            true => (self.peer == PeerProof::Missing).then_some(PeerProof::MISSING),
            false => self.refusal.or(lacks_login.then_some(LOGIN_REQUIRED)),
        };

        if let Some(why) = refusal {
            broker.admission.reject_unauthenticated(request, why);
            return Err(LoginError::Refused(why.to_owned()));
        }

        let mut accepted = None;
        if is_of_brokers {
            self.trusted.cancel();
        } else if let Some(header) = header {
            let login = self.log_in(broker, request, header).await?;
            login.apply_to(request);
            accepted = Some(login);
        } else if broker.security.config.acls != AclMode::Off && right != RequiredPermission::Public
        {
            // Wait, so that the request is not checked against ACLs that changed while this broker was down.
            broker.view.current().await;
        }

        self.activity.note_request(request);
        Ok(accepted)
    }

    /// Returns the login of the last request that had an `Authorization` header.
    pub fn last_login(&self) -> Option<Login> {
        self.last.lock().as_ref().map(|(_, login)| login.clone())
    }

    async fn log_in(
        &self,
        broker: &Broker,
        request: &RequestContext,
        header: &[u8],
    ) -> Result<Login, LoginError> {
        {
            // Any other header clears the cached one. Otherwise, comparing with it would bypass the delay between
            // password guesses.
            let mut last = self.last.lock();
            last.take_if(|(known, login)| {
                !known.is(header) || !broker.admission.is_login_valid(login)
            });
            if let Some((_, login)) = &*last {
                return Ok(login.clone());
            }
        }

        let login = broker
            .admission
            .log_in(request, Evidence::of_header(header))
            .await?;
        *self.last.lock() = Some((Secret::new(String::from_utf8_lossy(header)), login.clone()));
        self.trusted.cancel();
        Ok(login)
    }
}
