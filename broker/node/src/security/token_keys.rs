//! The keys of whoever issues bearer tokens, from a file or a URL. Those that were read last stay for as long as none can be.

use super::{OAuthConfig, ReloadTrouble};
use crate::limits::security::{
    FILES_READ_EVERY, JWKS_BYTES_MAX, JWKS_FETCH_EVERY, JWKS_FETCH_PAUSE, JWKS_FETCH_TIMEOUT,
};
use anyhow::{Context, ensure};
use axum::body::Body;
use hyper::{Request, Uri, header};
use hyper_util::rt::TokioIo;
use raftline_security::files::{self, FileError};
use raftline_security::tls;
use raftline_security::tokens::KeySet;
use std::path::Path;
use std::sync::Arc;
use tokio::signal::unix::Signal;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

pub(crate) struct TokenKeys {
    pub(crate) config: OAuthConfig,
    /// `None` until they have been read once.
    keys: watch::Sender<Option<Arc<KeySet>>>,
    /// Rung for a token of an unknown key, which may be a new one.
    wanted: Notify,
    pub(super) trouble: ReloadTrouble,
}

impl TokenKeys {
    pub(super) fn load(config: OAuthConfig) -> Result<Self, FileError> {
        config.jwks_authorities.as_deref().map(files::read_authorities).transpose()?;
        let keys = (!is_url(&config)).then(|| read(config.jwks.as_ref())).transpose()?.map(Arc::new);
        Ok(Self {
            config,
            keys: watch::Sender::new(keys),
            wanted: Notify::new(),
            trouble: ReloadTrouble::default(),
        })
    }

    pub(crate) fn current(&self) -> Option<Arc<KeySet>> {
        self.keys.borrow().clone()
    }

    /// Has them read again, and waits a moment for that.
    pub(crate) async fn refresh(&self) {
        let mut keys = self.keys.subscribe();
        self.wanted.notify_one();
        drop(timeout(JWKS_FETCH_PAUSE * 2, keys.changed()).await);
    }

    pub(super) async fn keep_current(self: Arc<Self>, mut hangup: Signal) {
        loop {
            let found = self.find().await.map(|keys| self.keys.send_replace(Some(Arc::new(keys))));
            let every =
                if found.is_ok() && is_url(&self.config) { JWKS_FETCH_EVERY } else { FILES_READ_EVERY };
            self.trouble.set(
                found
                    .err()
                    .map(|error| format!("the keys for tokens (oauth-jwks) cannot be read: {error:#}")),
            );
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
            return timeout(JWKS_FETCH_TIMEOUT, fetch(config)).await.context("no answer in time")?;
        }
        Ok(spawn_blocking(move || read(config.jwks.as_ref())).await??)
    }
}

fn is_url(config: &OAuthConfig) -> bool {
    config.jwks.contains("://")
}

fn read(path: &Path) -> Result<KeySet, FileError> {
    KeySet::parse(&files::read(path)?).map_err(|why| FileError::new(path, why))
}

/// Redirections are not followed.
async fn fetch(OAuthConfig { jwks, jwks_authorities, .. }: OAuthConfig) -> anyhow::Result<KeySet> {
    let url: Uri = jwks.parse()?;
    let server = url.authority().context("the URL has no host")?;
    let (port, tls) = match url.scheme_str() {
        Some("http") => (80, None),
        _ => (
            443,
            Some(
                spawn_blocking(move || tls::client_config(jwks_authorities.as_deref(), None)).await??.into(),
            ),
        ),
    };
    let stream =
        tls::connect(&format!("{}:{}", server.host(), server.port_u16().unwrap_or(port)), tls).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, server.as_str())
        .header(header::USER_AGENT, "raftlined")
        .body(Body::empty())?;
    let asking = async move {
        let answer = sender.send_request(request).await?;
        ensure!(answer.status().is_success(), "{server} answers {}", answer.status());
        let json = axum::body::to_bytes(Body::new(answer.into_body()), JWKS_BYTES_MAX).await?;
        KeySet::parse(&json).map_err(anyhow::Error::msg)
    };
    tokio::join!(asking, connection).0
}
