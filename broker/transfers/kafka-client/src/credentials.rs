//! Reads the security settings of a Kafka `client.properties` file, with Java's or librdkafka's keys.
//!
//! Errors name keys and never quote values, because a stray backslash joins the next line's password to any value.

mod aws;
mod directory;
mod jaas;
mod login;
mod oauth;
mod properties;
pub(crate) mod tls;

pub(crate) use login::{Account, Login};

use crate::error::ClientError;
use directory::SecretsDirectory;
use properties::Properties;
use raftline_common::untrusted::excerpt;
use raftline_security::Secret;
use raftline_security::rustls::ClientConfig;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// The TLS settings and logins for a source and its schema registry. The default is plaintext without a login.
///
/// Two values are equal if they were read from files with the same contents. Clones share their OAuth token.
#[derive(Clone, Default)]
pub struct Credentials {
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) login: Option<Login>,
    /// `USER:PASSWORD`.
    pub(crate) registry_login: Option<Secret>,
    /// An error here affects only a link that has an HTTPS registry.
    registry_tls: Option<Result<Arc<ClientConfig>, ClientError>>,
    registry_url: Option<String>,
    has_known_key: bool,
    fingerprint: [u8; 32],
}

impl Credentials {
    /// Reads the file `name` and the PEM files that it names, which must all lie inside `secrets_dir`. Blocks on disk I/O.
    pub fn load(secrets_dir: Option<&Path>, name: &str) -> Result<Self, ClientError> {
        Self::read(secrets_dir, name).map_err(|cause| unusable(name, &cause))
    }

    /// Returns whether the file has any setting that a link uses. A file without one is probably the wrong file.
    #[must_use]
    pub const fn has_known_key(&self) -> bool {
        self.has_known_key
    }

    /// Returns the first URL of `schema.registry.url`, unless that setting contains a login.
    #[must_use]
    pub fn registry_url(&self) -> Option<&str> {
        self.registry_url.as_deref()
    }

    pub(crate) fn registry_tls(&self) -> Result<Arc<ClientConfig>, ClientError> {
        self.registry_tls
            .clone()
            .unwrap_or_else(|| Ok(tls::system_config()))
    }

    fn read(secrets_dir: Option<&Path>, name: &str) -> Result<Self, String> {
        let secrets_dir = secrets_dir.ok_or(
            "this broker has no --link-secrets-dir. Set it on every broker, and put the file there",
        )?;
        let (mut directory, bytes) = SecretsDirectory::open(secrets_dir, name)?;
        let properties = Properties::parse(&bytes)?;
        if properties.get("config.providers").is_some() {
            return Err("config.providers is not supported. Write the values into the file".into());
        }

        let protocol = properties
            .get("security.protocol")
            .map(str::to_ascii_uppercase);
        let (has_tls, has_login) = match protocol.as_deref() {
            None if properties.has_prefix("ssl.") || properties.has_prefix("sasl.") => {
                return Err(
                    "security.protocol is missing. Set it to SSL, SASL_SSL or SASL_PLAINTEXT"
                        .into(),
                );
            }
            None | Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_PLAINTEXT") => (false, true),
            Some("SASL_SSL") => (true, true),
            Some(_) => {
                return Err("security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, without quotes or a comment".into());
            }
        };

        let login = has_login
            .then(|| Login::read(&properties, &mut directory))
            .transpose()?;
        let tls = has_tls
            .then(|| tls::config(&properties, "ssl.", &mut directory))
            .transpose()?;

        let registry_tls = properties.has_prefix(REGISTRY_TLS).then(|| {
            tls::config(&properties, REGISTRY_TLS, &mut directory)
                .map_err(|cause| unusable(name, &cause))
        });
        let registry_urls = properties
            .get("schema.registry.url")
            .filter(|urls| !urls.contains(['@', '=']));
        let registry_url = registry_urls
            .and_then(|urls| urls.split([',', ' ']).next())
            .map(str::to_owned);
        let registry_login = registry_login(&properties, login.as_ref())?;
        let has_known_key = protocol.is_some()
            || registry_url.is_some()
            || registry_login.is_some()
            || registry_tls.is_some();

        Ok(Self {
            tls,
            login,
            registry_login,
            registry_tls,
            registry_url,
            has_known_key,
            fingerprint: directory.fingerprint,
        })
    }
}

impl PartialEq for Credentials {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Eq for Credentials {}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Credentials")
            .finish_non_exhaustive()
    }
}

fn unusable(name: &str, cause: &str) -> ClientError {
    ClientError::Config(format!(
        "cannot use the credentials file `{}`: {cause}",
        excerpt(name)
    ))
}

fn registry_login(
    properties: &Properties,
    login: Option<&Login>,
) -> Result<Option<Secret>, String> {
    let get = |key| {
        properties
            .get(&format!("schema.registry.{key}"))
            .or(properties.get(key))
    };

    if get("basic.auth.credentials.source")
        .is_some_and(|source| source.eq_ignore_ascii_case("SASL_INHERIT"))
    {
        let account = login.and_then(Login::account).ok_or(
            "basic.auth.credentials.source is SASL_INHERIT, but the file has no SASL login with a password",
        )?;
        return Ok(Some(Secret::new(format!(
            "{}:{}",
            account.user,
            account.password.expose()
        ))));
    }

    match get("basic.auth.user.info") {
        Some(info) if !info.contains(':') => {
            Err("basic.auth.user.info must be USER:PASSWORD".into())
        }
        info => Ok(info.map(Secret::new)),
    }
}

const REGISTRY_TLS: &str = "schema.registry.ssl.";
