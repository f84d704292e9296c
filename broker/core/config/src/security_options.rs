//! The configuration options for TLS, authentication, ACLs and connection limits. No option holds a secret; secrets are
//! kept in files.

use super::{ConfigError, KafkaListener, Reader, TablesConfig, host_port, ranged};
use crate::security::{
    AclMode, AllowedHosts, ConnectionLimits, ListenerSecurity, OAuthConfig, PeerName, PeerTls,
    SecurityConfig, TlsFiles, TlsMode,
};
use raftline_collections::CollectOrdered;
use raftline_http_client::is_loopback;
use raftline_security::mapping::RuleSyntaxError;
use raftline_security::sasl::Mechanism;
use raftline_security::tokens::TokenRules;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(crate) const SCHEMES: &str = "tls, mtls, sasl, sasl+tls or sasl+mtls";

impl Reader<'_> {
    /// Returns the error for a well-formed value that conflicts with another setting.
    pub(crate) fn unusable(&self, key: &'static str, why: &str) -> ConfigError {
        let value = self.values.get(key);
        ConfigError::Unusable {
            key,
            value: value
                .map(|value| redacted(key, &value.texts))
                .unwrap_or_default(),
            origin: value.map_or(crate::Origin::Default, |value| value.origin.clone()),
            why: why.to_owned(),
        }
    }

    /// Reads the `[SCHEME://]HOST:PORT` of the gRPC, HTTP, etcd or Redis listener.
    pub(crate) fn listener(
        &self,
        key: &'static str,
    ) -> Result<Option<(ListenerSecurity, String)>, ConfigError> {
        let port = match key {
            "http" => 9292,
            "etcd" => 2379,
            "redis" => 6379,
            _ => 9192,
        };

        self.optional(
            key,
            &format!("HOST:PORT, such as 127.0.0.1:{port}, or SCHEME://HOST:PORT where SCHEME is {SCHEMES}"),
            |text| {
                let (scheme, address) = text.split_once("://").unwrap_or(("plaintext", text));
                ListenerSecurity::of_scheme(scheme).zip(host_port(address))
            },
        )
    }

    pub(crate) fn security(
        &self,
        kafka: &[KafkaListener],
        tables: &TablesConfig,
        has_peers: bool,
    ) -> Result<SecurityConfig, ConfigError> {
        let grpc = self.listener("grpc")?.unwrap_or_default().0;
        let http = self.listener("http")?.unwrap_or_default().0;
        let listeners: Vec<_> = kafka
            .iter()
            .map(|listener| listener.security)
            .chain([grpc, http])
            .chain(tables.listeners().map(|(_, it)| it.security))
            .collect();

        let peers = self.choice(
            "peer-tls",
            [
                ("plaintext", PeerTls::Plaintext),
                ("optional", PeerTls::Optional),
                ("required", PeerTls::Required),
            ],
        )?;

        let peers = peers
            .or((grpc.needs_tls() && self.values.get("tls-ca").is_some())
                .then_some(PeerTls::Required))
            .unwrap_or_default();

        let acls = self
            .choice(
                "acls",
                [
                    ("off", AclMode::Off),
                    ("log", AclMode::Log),
                    ("enforce", AclMode::Enforce),
                ],
            )?
            .unwrap_or_default();

        let tells_users_apart = acls != AclMode::Off
            || listeners
                .iter()
                .any(|listener| listener.sasl || listener.tls == TlsMode::Mutual);
        let rules = self
            .text("tls-principal-rules")?
            .map(|rules| rules.parse())
            .transpose();
        let config = SecurityConfig {
            grpc,
            http,
            peers,
            peer_name: self.optional(
                "peer-tls-name",
                "a DNS name with at most one {id}, such as kafka-{id}.example.com",
                PeerName::parse,
            )?,
            tls: self.tls_files(&listeners, peers)?,
            principal_rules: rules.map_err(|error: RuleSyntaxError| {
                self.invalid("tls-principal-rules", &error.expected)
            })?,
            mechanisms: self.mechanisms()?,
            oauth: self.oauth()?,
            session_max: Some(self.duration("sasl-session-max-ms", 0, 7 * 86_400_000)?)
                .filter(|max| !max.is_zero()),
            login_timeout: self.duration("login-timeout-ms", 100, 600_000)?,
            acls,
            super_users: self.super_users()?,
            allows_without_acl: self
                .switch("allow-everyone-if-no-acl-found")?
                .unwrap_or_default(),
            identifies_users: tells_users_apart,
            audits: self.switch("audit")?.unwrap_or(tells_users_apart),
            connections: ConnectionLimits {
                count: self.by_listener("max-connections", kafka)?,
                count_per_address: self.by_listener("max-connections-per-address", kafka)?,
                rate: self.by_listener("max-connection-rate", kafka)?,
            },
            insecure_listen: self.switch("insecure-listen")?.unwrap_or_default(),
            hosts: AllowedHosts {
                listed: self.http_allowed_hosts()?,
                own: self.own_hosts()?,
            },
        };

        if has_peers && peers != PeerTls::Required && !config.accepts_uncertified_peers() {
            let key = if acls == AclMode::Enforce {
                "acls"
            } else {
                "grpc"
            };

            return Err(self.unusable(
                key,
                "it also needs `--peer-tls required`. Otherwise anyone could bypass authentication by \
                 posing as a broker",
            ));
        }

        Ok(config)
    }

    fn tls_files(
        &self,
        listeners: &[ListenerSecurity],
        peers: PeerTls,
    ) -> Result<Option<TlsFiles>, ConfigError> {
        let server = self.key_pair("tls-cert", "tls-key")?;
        if peers == PeerTls::Plaintext
            && listeners
                .iter()
                .all(|listener| listener.tls == TlsMode::Off)
        {
            let unused = |_| {
                Err(self.unusable(
                    "tls-cert",
                    "no listener has TLS enabled, so nothing would be encrypted. Give a listener a scheme \
                     such as tls://, or set --peer-tls",
                ))
            };
            return server.map_or(Ok(None), unused);
        }

        let server = server.ok_or(ConfigError::Needed {
            key: "tls-cert",
            by: "TLS (`raftline cert dev` creates certificates for testing)",
        })?;
        let authorities = self.path("tls-ca")?;
        let client_authorities = self.path("tls-client-ca")?.or_else(|| authorities.clone());

        if peers != PeerTls::Plaintext && authorities.is_none() {
            return Err(ConfigError::Needed {
                key: "tls-ca",
                by: "peer-tls",
            });
        }

        if client_authorities.is_none()
            && listeners
                .iter()
                .any(|listener| listener.tls == TlsMode::Mutual)
        {
            return Err(ConfigError::Needed {
                key: "tls-client-ca",
                by: "a listener that uses mutual TLS (mtls)",
            });
        }

        let peer = self
            .key_pair("peer-tls-cert", "peer-tls-key")?
            .unwrap_or_else(|| server.clone());
        Ok(Some(TlsFiles {
            server,
            peer,
            authorities,
            client_authorities,
        }))
    }

    fn key_pair(
        &self,
        certificate: &'static str,
        key: &'static str,
    ) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
        match (self.path(certificate)?, self.path(key)?) {
            (Some(_), None) => Err(ConfigError::Needed {
                key,
                by: certificate,
            }),
            (None, Some(_)) => Err(ConfigError::Needed {
                key: certificate,
                by: key,
            }),
            (certificate, key) => Ok(certificate.zip(key)),
        }
    }

    fn mechanisms(&self) -> Result<Vec<Mechanism>, ConfigError> {
        let is_possible = |mechanism: &Mechanism| {
            *mechanism != Mechanism::OAuthBearer || self.values.get("oauth-jwks").is_some()
        };
        let expected = "a comma-separated list of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER; \
             OAUTHBEARER requires --oauth-jwks";
        let named = self.optional("sasl-mechanisms", expected, |text| {
            text.split(',')
                .map(|name| Mechanism::named(name.trim()).filter(is_possible))
                .collect()
        })?;

        Ok(named.unwrap_or_else(|| Mechanism::ALL.into_iter().filter(is_possible).collect()))
    }

    fn oauth(&self) -> Result<Option<OAuthConfig>, ConfigError> {
        let expected = "a file path, or an https:// URL that contains no password \
             (http:// is allowed only for loopback addresses)";
        let groups_claim = self.text("oauth-groups-claim")?;
        let Some(jwks) = self.optional("oauth-jwks", expected, jwks_source)? else {
            if groups_claim.is_some() {
                return Err(ConfigError::Needed {
                    key: "oauth-jwks",
                    by: "oauth-groups-claim",
                });
            }
            return Ok(None);
        };

        // Without both the issuer and the audience, a token for another service would be accepted.
        let needed = |key| {
            self.text(key)?.ok_or(ConfigError::Needed {
                key,
                by: "oauth-jwks",
            })
        };
        let rules = TokenRules {
            issuer: needed("oauth-issuer")?,
            audiences: needed("oauth-audience")?
                .split(',')
                .map(|audience| audience.trim().to_owned())
                .collect(),
            audience_claim: needed("oauth-audience-claim")?,
            clock_skew: self.duration("oauth-clock-skew-ms", 0, 3_600_000)?,
            user_claim: needed("oauth-user-claim")?,
            groups_claim,
        };

        Ok(Some(OAuthConfig {
            jwks,
            jwks_authorities: self.path("oauth-jwks-ca")?,
            rules,
        }))
    }

    fn http_allowed_hosts(&self) -> Result<Vec<String>, ConfigError> {
        let host = |text: &str| {
            let name = text.strip_prefix("*.").unwrap_or(text);
            let is_name = !name.is_empty()
                && name
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
            is_name.then(|| text.trim_end_matches('.').to_ascii_lowercase())
        };

        let hosts = self.optional(
            "http-allowed-hosts",
            "host names without a scheme or port, such as console.example.com,*.example.org",
            |text| text.split(',').map(str::trim).map(host).collect(),
        )?;
        Ok(hosts.unwrap_or_default())
    }

    /// Returns the machine's name, and the host of each `[NAME=][SCHEME://]HOST:PORT` among the options.
    fn own_hosts(&self) -> Result<Vec<String>, ConfigError> {
        let mut hosts = Vec::from_iter(self.text("hostname")?.or_else(raftline_platform::hostname));

        for listener in ["grpc", "kafka", "http", "etcd", "redis"] {
            let advertised = format!("advertise-{listener}");
            for address in self.texts(listener).chain(self.texts(&advertised)) {
                hosts.extend(host_of(address));
            }
        }
        hosts.extend(self.texts("peer").filter_map(host_of));

        let normal = |host: &String| host.trim_end_matches('.').to_ascii_lowercase();
        Ok(hosts.iter().map(normal).collect())
    }

    /// Reads `--super-users`. The separator is a semicolon, because certificate subjects contain commas.
    fn super_users(&self) -> Result<Vec<String>, ConfigError> {
        let is_principal = |text: &&str| {
            text.strip_prefix("User:")
                .is_some_and(|name| !["", "*"].contains(&name) && !name.contains(",User:"))
        };
        let named = self.optional(
            "super-users",
            "principals separated by semicolons, such as User:admin;User:CN=ops",
            |text| {
                text.split(';')
                    .map(|one| Some(one.trim()).filter(is_principal).map(str::to_owned))
                    .collect()
            },
        );

        Ok(named?.unwrap_or_default())
    }

    fn by_listener(
        &self,
        key: &'static str,
        kafka: &[KafkaListener],
    ) -> Result<BTreeMap<String, u32>, ConfigError> {
        let one = |text: &str| {
            let (name, number) = text.split_once('=').unwrap_or(("", text));
            let name = name.to_ascii_uppercase();
            let is_known = ["", "GRPC", "HTTP", "ETCD-V3", "REDIS-RESP"].contains(&&*name)
                || kafka.iter().any(|listener| listener.name == name);
            is_known
                .then_some(name)
                .zip(ranged(number, 1, u32::MAX.into()))
        };

        let expected = "a positive number, or LISTENER=NUMBER where LISTENER is GRPC, HTTP, ETCD-V3, REDIS-RESP or \
             the name of a --kafka listener (PLAINTEXT if it has no name)";
        self.texts(key)
            .map(one)
            .collect::<Option<Vec<_>>>()
            .map(|limits| limits.into_iter().collect_map())
            .ok_or_else(|| self.invalid(key, expected))
    }

    /// Returns a key's values, whether they were given separately or joined with commas.
    pub(crate) fn texts(&self, key: &str) -> impl Iterator<Item = &str> {
        self.values
            .get(key)
            .into_iter()
            .flat_map(|value| &value.texts)
            .flat_map(|text| text.split(','))
            .map(str::trim)
    }

    fn choice<T: Copy>(
        &self,
        key: &'static str,
        choices: [(&str, T); 3],
    ) -> Result<Option<T>, ConfigError> {
        let expected = format!("{}, {} or {}", choices[0].0, choices[1].0, choices[2].0);
        self.optional(key, &expected, |text| {
            choices
                .iter()
                .find(|(name, _)| *name == text)
                .map(|(_, choice)| *choice)
        })
    }

    fn switch(&self, key: &'static str) -> Result<Option<bool>, ConfigError> {
        self.optional(key, "true or false", |text| text.parse().ok())
    }

    fn text(&self, key: &'static str) -> Result<Option<String>, ConfigError> {
        self.optional(key, "a non-empty string", |text| {
            (!text.is_empty()).then(|| text.to_owned())
        })
    }

    fn path(&self, key: &'static str) -> Result<Option<PathBuf>, ConfigError> {
        self.optional(key, "the path of a file", |text| {
            (!text.is_empty() && !text.contains(PEM)).then(|| text.into())
        })
    }
}

fn host_of(address: &str) -> Option<String> {
    let (start, _) = address.rsplit_once(':')?;
    start.rsplit(['=', '/']).next().map(str::to_owned)
}

/// Validates `--oauth-jwks`. Plain HTTP is allowed only on loopback, because an attacker who can alter the keys in
/// transit can log in as any user.
fn jwks_source(text: &str) -> Option<String> {
    let text = text.strip_prefix("file://").unwrap_or(text);
    if !text.contains("://") {
        return Some(text.to_owned());
    }

    let url: hyper::Uri = text.parse().ok()?;
    url.authority()
        .filter(|server| !server.as_str().contains('@'))?;
    matches!(
        (url.scheme_str()?, url.host().is_some_and(is_loopback)),
        ("https", _) | ("http", true)
    )
    .then(|| text.to_owned())
}

/// Returns a value for display. Hides PEM data given in place of a path, and URLs that may contain secrets.
pub(crate) fn redacted(key: &str, texts: &[String]) -> String {
    let value = texts.join(",");
    match value.split_once("://") {
        _ if value.contains(PEM) => "(hidden)".to_owned(),
        Some((scheme, rest)) if rest.contains(['@', '?']) => format!("{scheme}://(hidden)"),
        _ if crate::bucket_options::may_hold_secret(key, value.trim()) => "(hidden)".to_owned(),
        _ => value,
    }
}

const PEM: &str = "-----BEGIN";
