//! The security requirements for incoming connections. `docs/security.md` describes them for operators.

use super::{AllowedHosts, PeerName};
use raftline_security::mapping::PrincipalRules;
use raftline_security::sasl::Mechanism;
use raftline_security::tokens::TokenRules;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// A broker's security settings. The default requires neither TLS nor authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityConfig {
    pub grpc: ListenerSecurity,
    pub http: ListenerSecurity,
    pub peers: PeerTls,
    /// The DNS name that identifies a broker's certificate. With `None`, only a URI does.
    pub peer_name: Option<PeerName>,
    /// The TLS files. Set if any listener or the peers use TLS.
    pub tls: Option<TlsFiles>,
    /// The rules that map a certificate's subject to a user. With `None`, the subject is the user name.
    pub principal_rules: Option<PrincipalRules>,
    /// The mechanisms that SASL listeners offer.
    pub mechanisms: Vec<Mechanism>,
    pub oauth: Option<OAuthConfig>,
    /// The time after which a client must reauthenticate (KIP-368). With `None`, only an expiring token requires that.
    pub session_max: Option<Duration>,
    /// The timeout for the TLS handshake and authentication together.
    pub login_timeout: Duration,
    pub acls: AclMode,
    /// The principals that bypass all ACLs.
    pub super_users: Vec<String>,
    /// Whether every user may access a resource that has no ACL, like Kafka's `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// Whether ACLs are on, or any listener uses SASL or client certificates.
    pub identifies_users: bool,
    /// Whether administrative changes and denied requests are written to the `__audit` topic.
    pub audits: bool,
    pub connections: ConnectionLimits,
    /// Whether a listener without authentication may bind an address other than loopback.
    pub insecure_listen: bool,
    pub hosts: AllowedHosts,
}

/// A listener's TLS and SASL requirements, as selected by the scheme of its address, such as `sasl+tls://`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerSecurity {
    pub tls: TlsMode,
    /// Whether clients authenticate with SASL.
    pub sasl: bool,
    /// Whether the listener also accepts clients that use neither TLS nor SASL. This is meant for the time in which
    /// clients migrate to them.
    pub is_optional: bool,
}

/// Which sides of a connection present a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsMode {
    #[default]
    Off,
    Server,
    Mutual,
}

/// Whether connections between brokers use TLS. Two brokers can connect if they have the same variant, or variants that
/// are next to each other in this enum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerTls {
    #[default]
    Plaintext,
    /// Mutual TLS with brokers that support it, and plaintext with the others.
    Optional,
    Required,
}

/// The handling of a request that no ACL allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AclMode {
    /// ACLs are not checked.
    #[default]
    Off,
    /// The request is served, but also logged, counted and audited.
    Log,
    Enforce,
}

/// The paths of the TLS files, all in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate presented to clients, and its key.
    pub server: (PathBuf, PathBuf),
    /// The certificate presented to other brokers, and its key.
    pub peer: (PathBuf, PathBuf),
    /// The CAs that sign brokers' certificates.
    pub authorities: Option<PathBuf>,
    /// The CAs that sign clients' certificates.
    pub client_authorities: Option<PathBuf>,
}

/// The settings for validating bearer tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthConfig {
    /// The path or URL of the issuer's public keys.
    pub jwks: String,
    /// The CAs that verify the HTTPS server from which the token issuer's keys are downloaded. `None` means the
    /// system's CAs.
    pub jwks_authorities: Option<PathBuf>,
    pub rules: TokenRules,
}

/// Connection limits by listener name. The empty name applies to every listener without its own limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum open connections.
    pub count: BTreeMap<String, u32>,
    /// The maximum open connections from one address.
    pub count_per_address: BTreeMap<String, u32>,
    /// The maximum new connections per second.
    pub rate: BTreeMap<String, u32>,
}

impl SecurityConfig {
    /// Returns whether a caller that knows the cluster's name is accepted as a broker without a broker certificate.
    /// This is never allowed if the gRPC port requires authentication or enforces ACLs. Brokers have all permissions,
    /// so a client could otherwise bypass those checks by posing as a broker.
    #[must_use]
    pub fn accepts_uncertified_peers(&self) -> bool {
        self.peers != PeerTls::Required
            && self.acls != AclMode::Enforce
            && !self.grpc.authenticates()
    }
}

impl ListenerSecurity {
    /// Parses `[optional+][sasl+]tls|mtls`, `[optional+]sasl`, `plaintext`, or one of Kafka's security protocols.
    #[must_use]
    pub fn of_scheme(scheme: &str) -> Option<Self> {
        let scheme = scheme.to_ascii_lowercase();
        let optional = scheme.strip_prefix("optional+");
        let (tls, sasl) = match optional.unwrap_or(&scheme) {
            "plaintext" if optional.is_none() => (TlsMode::Off, false),
            "tls" | "ssl" => (TlsMode::Server, false),
            "mtls" => (TlsMode::Mutual, false),
            "sasl" | "sasl_plaintext" => (TlsMode::Off, true),
            "sasl+tls" | "sasl_ssl" => (TlsMode::Server, true),
            "sasl+mtls" => (TlsMode::Mutual, true),
            _ => return None,
        };

        Some(Self {
            tls,
            sasl,
            is_optional: optional.is_some(),
        })
    }

    /// Returns whether every client must authenticate.
    #[must_use]
    pub fn authenticates(self) -> bool {
        !self.is_optional && (self.sasl || self.tls == TlsMode::Mutual)
    }

    /// Returns whether plaintext connections are rejected.
    #[must_use]
    pub fn needs_tls(self) -> bool {
        !self.is_optional && self.tls != TlsMode::Off
    }
}

impl fmt::Display for ListenerSecurity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            (self.is_optional, "optional"),
            (self.sasl, "sasl"),
            (self.tls == TlsMode::Server, "tls"),
            (self.tls == TlsMode::Mutual, "mtls"),
        ];
        let scheme = parts
            .into_iter()
            .filter_map(|(has, part)| has.then_some(part))
            .collect::<Vec<_>>()
            .join("+");

        formatter.write_str(if scheme.is_empty() {
            "plaintext"
        } else {
            &scheme
        })
    }
}
