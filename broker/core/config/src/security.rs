//! A broker's security configuration, with the certificates and keys that it names, which are reloaded when they
//! change.
//!
//! In reading order: `policy` (the listeners' requirements), `allowed_hosts`, `certificates`, `peer_names` and
//! `peer_tls` (authentication between brokers), `token_keys`, `jwks_client`. Authorisation is in `services/admission`.

mod allowed_hosts;
mod certificates;
mod jwks_client;
mod peer_names;
mod peer_tls;
mod policy;
mod token_keys;

pub use allowed_hosts::AllowedHosts;
pub use certificates::{Certificates, ClientCertificate};
pub use peer_names::{CertifiedPeer, PeerName};
pub use peer_tls::{NoTlsAnswer, PeerConnector, PeerProtocol};
pub use policy::{
    AclMode, ConnectionLimits, ListenerSecurity, OAuthConfig, PeerTls, SecurityConfig, TlsFiles,
    TlsMode,
};
pub use token_keys::TokenKeys;

use crate::ProcessRole;
use futures_util::FutureExt as _;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use raftline_security::files::FileError;
use std::sync::Arc;
use tokio::task::JoinSet;

/// The security configuration together with its loaded certificates and keys.
#[derive(Default)]
pub struct Security {
    pub config: SecurityConfig,
    pub certificates: Option<Arc<Certificates>>,
    pub token_keys: Option<Arc<TokenKeys>>,
}

impl Security {
    /// Loads the configured certificate and key files. Token keys at a URL are fetched later, so that a broker can
    /// start while the token issuer is down.
    pub fn load(config: SecurityConfig, cluster: &str, node: NodeId) -> Result<Self, FileError> {
        let certificates = config
            .tls
            .clone()
            .map(|files| Certificates::load(files, &config, cluster, node));
        let token_keys = config
            .oauth
            .clone()
            .map(TokenKeys::load)
            .transpose()?
            .map(Arc::new);

        Ok(Self {
            certificates: certificates.transpose()?.map(Arc::new),
            token_keys,
            config,
        })
    }

    /// Spawns tasks that reload the certificates and keys periodically, and on SIGHUP unless the broker is a guest.
    /// Dropping the result stops them.
    pub fn keep_current(&self, role: ProcessRole) -> std::io::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        if let Some(certificates) = self.certificates.clone() {
            tasks.spawn(certificates.keep_current(role.hangups()?).boxed());
        }
        if let Some(keys) = self.token_keys.clone() {
            tasks.spawn(keys.keep_current(role.hangups()?).boxed());
        }
        Ok(tasks)
    }

    pub fn peer_connector(&self) -> PeerConnector {
        PeerConnector(
            self.certificates
                .clone()
                .filter(|_| self.config.peers != PeerTls::Plaintext),
        )
    }

    /// Returns the problems that will lock out clients or brokers unless an operator fixes them.
    pub fn warnings(&self, now: Timestamp) -> Vec<String> {
        let certificates = self
            .certificates
            .iter()
            .flat_map(|certificates| certificates.warnings(now));

        certificates
            .chain(
                self.token_keys
                    .as_ref()
                    .and_then(|keys| keys.reload_error.get()),
            )
            .collect()
    }
}

/// The error of the latest reload, if it failed.
#[derive(Debug, Default)]
struct LastReloadError(parking_lot::Mutex<Option<String>>);

impl LastReloadError {
    /// Stores the result of a reload, and logs an error that differs from the previous one.
    fn set(&self, now: Option<String>) {
        let before = std::mem::replace(&mut *self.0.lock(), now.clone());
        if let Some(news) = now.filter(|now| before.as_ref() != Some(now)) {
            tracing::warn!("{news}");
        }
    }

    fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}
