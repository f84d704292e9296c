//! The public keys of the token issuer, from a file or a URL. If a reload fails, the previous keys stay in use. If the
//! issuer publishes an empty key set, every token is rejected.

use super::{LastReloadError, OAuthConfig, jwks_client};
use crate::limits::{FILES_READ_EVERY, JWKS_FETCH_EVERY, JWKS_FETCH_PAUSE, JWKS_FETCH_TIMEOUT};
use crate::process_role::Hangups;
use anyhow::Context;
use raftline_security::files::{self, FileError};
use raftline_security::tls;
use raftline_security::tokens::KeySet;
use raftline_security::trust::TrustStore;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// The public keys that verify OAuth tokens, read from a JWKS file or URL and refreshed periodically.
pub struct TokenKeys {
    pub config: OAuthConfig,
    /// The current keys; `None` until the first successful read.
    keys: watch::Sender<Option<Arc<KeySet>>>,
    /// Notified when a token names an unknown key, which the issuer may have just added.
    wanted: Notify,
    pub(super) reload_error: LastReloadError,
}

impl TokenKeys {
    pub(super) fn load(config: OAuthConfig) -> Result<Self, FileError> {
        config
            .jwks_authorities
            .as_deref()
            .map(TrustStore::read)
            .transpose()?;

        let keys = (!is_url(&config))
            .then(|| read(config.jwks.as_ref()))
            .transpose()?
            .map(Arc::new);
        if keys.as_ref().is_some_and(|keys| keys.is_empty()) {
            return Err(FileError::new(config.jwks.as_ref(), NO_KEYS));
        }

        Ok(Self {
            config,
            keys: watch::Sender::new(keys),
            wanted: Notify::new(),
            reload_error: LastReloadError::default(),
        })
    }

    pub fn current(&self) -> Option<Arc<KeySet>> {
        self.keys.borrow().clone()
    }

    /// Triggers a reload of the keys, and waits briefly for it.
    pub async fn refresh(&self) {
        let mut keys = self.keys.subscribe();
        self.wanted.notify_one();
        drop(timeout(JWKS_FETCH_PAUSE * 2, keys.changed()).await);
    }

    pub(super) async fn keep_current(self: Arc<Self>, mut hangup: Hangups) {
        loop {
            let trouble = match self.find().await {
                Ok(keys) => {
                    let trouble = keys.is_empty().then(|| {
                        format!(
                            "all bearer tokens are rejected, because {NO_KEYS}: check --oauth-jwks"
                        )
                    });
                    self.keys.send_replace(Some(Arc::new(keys)));
                    trouble
                }
                Err(error) => {
                    let effect = match self.current() {
                        Some(_) => "The previous keys stay in use",
                        None => "All OAuth logins fail",
                    };
                    Some(format!(
                        "the token issuer's public keys (--oauth-jwks) cannot be read. {effect} until a \
                         retry succeeds. Cause: {error:#}"
                    ))
                }
            };

            let every = if trouble.is_none() && is_url(&self.config) {
                JWKS_FETCH_EVERY
            } else {
                FILES_READ_EVERY
            };

            self.reload_error.set(trouble);
            sleep(JWKS_FETCH_PAUSE).await;
            tokio::select! {
                () = sleep(every) => {}
                () = self.wanted.notified() => {}
                _ = hangup.recv() => {}
            }
        }
    }

    async fn find(&self) -> anyhow::Result<KeySet> {
        let config = self.config.clone();
        if is_url(&config) {
            return timeout(JWKS_FETCH_TIMEOUT, Box::pin(fetch(config)))
                .await
                .ok()
                .with_context(|| {
                    format!(
                        "the download timed out after {} s",
                        JWKS_FETCH_TIMEOUT.as_secs()
                    )
                })?;
        }

        Ok(spawn_blocking(move || read(config.jwks.as_ref())).await??)
    }
}

fn is_url(config: &OAuthConfig) -> bool {
    config.jwks.contains("://")
}

/// Reads the token keys from a file. An empty file counts as an empty key set, so that an operator can revoke all keys
/// by truncating the file.
fn read(path: &Path) -> Result<KeySet, FileError> {
    let json = files::read(path)?;
    if json.trim_ascii().is_empty() {
        return Ok(KeySet::default());
    }
    KeySet::parse(&json).map_err(|why| FileError::new(path, why))
}

async fn fetch(
    OAuthConfig {
        jwks,
        jwks_authorities,
        ..
    }: OAuthConfig,
) -> anyhow::Result<KeySet> {
    let tls =
        spawn_blocking(move || tls::client_config(jwks_authorities.as_deref(), None)).await??;
    let json = jwks_client::download(&jwks, &tls).await?;
    Ok(KeySet::parse(&json)?)
}

const NO_KEYS: &str = "the JWKS has no public key for signatures (RSA, EC or Ed25519)";
