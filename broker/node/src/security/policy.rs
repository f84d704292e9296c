//! What is demanded of those who connect. `docs/security.md` says it for operators.

use raftline_security::mapping::PrincipalRules;
use raftline_security::sasl::Mechanism;
use raftline_security::tokens::TokenRules;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// By default nothing is demanded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityConfig {
    pub grpc: ListenerSecurity,
    pub http: ListenerSecurity,
    pub peers: PeerTls,
    /// There if a listener or the peers have TLS.
    pub tls: Option<TlsFiles>,
    /// `None`: a user is called as the subject of its certificate.
    pub principal_rules: Option<PrincipalRules>,
    /// Those that listeners with SASL offer.
    pub mechanisms: Vec<Mechanism>,
    pub oauth: Option<OAuthConfig>,
    /// After so long a client logs in again (KIP-368); `None`: only when its token expires.
    pub session_max: Option<Duration>,
    /// For the TLS handshake and the login together.
    pub login_timeout: Duration,
    pub acls: AclMode,
    /// Principals that no ACL binds.
    pub super_users: Vec<String>,
    /// Kafka's `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// Whether there are ACLs, or a listener takes logins or the certificates of clients.
    pub tells_users_apart: bool,
    /// Whether changes and refusals are written to `__audit`.
    pub audits: bool,
    pub connections: ConnectionLimits,
    /// Whether a listener that lets strangers in may be bound beyond loopback.
    pub insecure_listen: bool,
}

/// What the scheme of a listener's address says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerSecurity {
    pub tls: TlsMode,
    /// Whether clients log in.
    pub sasl: bool,
    /// Whether clients may do without all that: for while they are moved over.
    pub is_optional: bool,
}

/// Who shows a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsMode {
    #[default]
    Off,
    Server,
    Mutual,
}

/// How brokers connect to each other. Brokers at neighbouring steps work together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerTls {
    #[default]
    Plaintext,
    /// Mutual TLS with those that speak it.
    Optional,
    Required,
}

/// What becomes of a request that no rule allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AclMode {
    /// Nobody looks.
    #[default]
    Off,
    /// It is logged, counted and audited, and served.
    Log,
    Enforce,
}

/// All in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate and the key that clients are shown.
    pub server: (PathBuf, PathBuf),
    /// Those that other brokers are shown.
    pub peer: (PathBuf, PathBuf),
    /// Who signs the certificates of brokers.
    pub authorities: Option<PathBuf>,
    /// Who signs those of clients.
    pub client_authorities: Option<PathBuf>,
}

/// Which bearer tokens are taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthConfig {
    /// A path or a URL.
    pub jwks: String,
    /// Who signs the certificate at that URL; `None`: one that the system trusts.
    pub jwks_authorities: Option<PathBuf>,
    pub rules: TokenRules,
}

/// By the listener's name; the empty name stands for each listener without a number of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// At a time.
    pub count: BTreeMap<String, u32>,
    /// At a time, from one address.
    pub count_per_address: BTreeMap<String, u32>,
    /// New ones a second.
    pub rate: BTreeMap<String, u32>,
}

impl SecurityConfig {
    /// Whether anybody who names the cluster is taken for a broker. Brokers may do everything: never where clients of the same port may not.
    #[must_use]
    pub fn takes_uncertified_peers(&self) -> bool {
        self.peers != PeerTls::Required && self.acls != AclMode::Enforce && !self.grpc.authenticates()
    }
}

impl ListenerSecurity {
    /// `[optional+][sasl+]tls|mtls`, `[optional+]sasl`, `plaintext`, or one of Kafka's security protocols.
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
        Some(Self { tls, sasl, is_optional: optional.is_some() })
    }

    /// Whether nobody comes in without proving who they are.
    #[must_use]
    pub fn authenticates(self) -> bool {
        !self.is_optional && (self.sasl || self.tls == TlsMode::Mutual)
    }

    /// Whether plain text is refused.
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
        let scheme =
            parts.into_iter().filter_map(|(has, part)| has.then_some(part)).collect::<Vec<_>>().join("+");
        formatter.write_str(if scheme.is_empty() { "plaintext" } else { &scheme })
    }
}
