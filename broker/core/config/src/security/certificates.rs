//! This broker's certificates and trusted CAs, which are reloaded when their files change. Open connections are not
//! affected.

use super::peer_tls::{PeerCredentials, PeerProtocol};
use super::{CertifiedPeer, LastReloadError, PeerName, PeerTls, SecurityConfig, TlsFiles};
use crate::limits::{CERTIFICATE_WARNING_DAYS, FILES_READ_EVERY};
use crate::process_role::Hangups;
use arc_swap::ArcSwap;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use raftline_security::certificate::{Holder, node_uri};
use raftline_security::digest::sha256;
use raftline_security::files::{self, FileError};
use raftline_security::rustls::pki_types::UnixTime;
use raftline_security::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use raftline_security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use raftline_security::rustls::{CertificateError, Error, ServerConfig};
use raftline_security::tls::provider;
use raftline_security::trust::{self, ClientAuth, TrustStore};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The broker's TLS certificates and trusted authorities, reloaded when their files change.
#[derive(Debug)]
pub struct Certificates {
    files: TlsFiles,
    pub(super) peers: PeerTls,
    pub(super) peer_name: Option<PeerName>,
    pub(super) cluster: String,
    node: NodeId,
    pub(super) loaded: ArcSwap<LoadedFiles>,
    reload_error: LastReloadError,
}

/// Whether a listener requests a certificate from its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificate {
    NotAsked,
    Asked,
    Required,
}

#[derive(Debug)]
pub(super) struct LoadedFiles {
    /// The hash of the files' contents just before they were loaded.
    digest: [u8; 32],
    /// The TLS configurations for client connections: one per [`ClientCertificate`] variant, in the enum's order.
    for_clients: [ServerConfig; 3],
    for_peers: Option<ServerConfig>,
    pub(super) to_peers: Option<PeerCredentials>,
    /// For each certificate file: its purpose, its path, and the earliest expiry time of its certificates.
    expiries: Vec<(&'static str, PathBuf, Timestamp)>,
}

impl Certificates {
    pub(super) fn load(
        files: TlsFiles,
        config: &SecurityConfig,
        cluster: &str,
        node: NodeId,
    ) -> Result<Self, FileError> {
        let peers = config.peers;
        let peer_name = config.peer_name.clone();
        let loaded = ArcSwap::from_pointee(LoadedFiles::read(
            &files,
            peers,
            peer_name.as_ref(),
            cluster,
            node,
        )?);

        Ok(Self {
            files,
            peers,
            peer_name,
            cluster: cluster.to_owned(),
            node,
            loaded,
            reload_error: LastReloadError::default(),
        })
    }

    /// Returns the TLS configuration for a client connection, with an optional ALPN protocol.
    pub fn for_client(
        &self,
        wanted: ClientCertificate,
        protocol: Option<&[u8]>,
    ) -> Arc<ServerConfig> {
        let mut config = self.loaded.load().for_clients[wanted as usize].clone();
        config.alpn_protocols.extend(protocol.map(<[u8]>::to_vec));
        Arc::new(config)
    }

    /// Returns the TLS configuration for a connection from another broker, or `None` if brokers use plaintext. A caller
    /// without a certificate may complete the TLS handshake, so that the broker handshake that follows can reject it
    /// with a clear message.
    pub fn for_peer(&self, protocol: PeerProtocol) -> Option<Arc<ServerConfig>> {
        let mut config = self.loaded.load().for_peers.clone()?;
        config.alpn_protocols.push(protocol.name().to_vec());
        Some(Arc::new(config))
    }

    /// Returns the purpose and the earliest expiry time of each certificate file.
    pub fn expiries(&self) -> Vec<(&'static str, Timestamp)> {
        self.loaded
            .load()
            .expiries
            .iter()
            .map(|(role, _, at)| (*role, *at))
            .collect()
    }

    pub(super) fn warnings(&self, now: Timestamp) -> Vec<String> {
        let loaded = self.loaded.load();
        let expiring = loaded.expiries.iter().filter_map(|(_, path, at)| {
            let when = match (at.0 - now.0).div_euclid(86_400_000) {
                ..0 => "has expired".to_owned(),
                0 => "expires within a day".to_owned(),
                days @ ..CERTIFICATE_WARNING_DAYS => format!("expires within {} days", days + 1),
                _ => return None,
            };

            Some(format!(
                "a certificate in {} {when}: replace the file; the broker reloads it without a restart",
                path.display()
            ))
        });
        let mut warnings: Vec<_> = expiring.chain(self.reload_error.get()).collect();
        warnings.extend(self.untrusted_chain());

        warnings.dedup();
        warnings
    }

    /// Explains why this broker's own CA file rejects its certificate. Brokers share their CAs, so the others then reject
    /// it too, but only once their open connections have ended.
    pub fn untrusted_chain(&self) -> Option<String> {
        self.loaded.load().untrusted_chain(&self.files)
    }

    /// Reloads the files on SIGHUP and when they change. Comparing contents also detects a replaced symlink, which is
    /// how Kubernetes renews secrets.
    pub(super) async fn keep_current(self: Arc<Self>, mut hangup: Hangups) {
        loop {
            let is_asked = tokio::time::timeout(FILES_READ_EVERY, hangup.recv())
                .await
                .is_ok();
            let own = Arc::clone(&self);
            let look = move || {
                let is_due = is_asked
                    || own.reload_error.get().is_some()
                    || digest(&own.files) != own.loaded.load().digest;
                is_due.then(|| own.reload())
            };

            if tokio::task::spawn_blocking(look).await.is_err() {
                return;
            }
        }
    }

    fn reload(&self) {
        let name = self.peer_name.as_ref();
        let read = LoadedFiles::read(&self.files, self.peers, name, &self.cluster, self.node).map(
            |loaded| {
                self.loaded.store(Arc::new(loaded));
                tracing::info!(
                    event_type = "certificates_reloaded",
                    "certificates reloaded"
                );
            },
        );
        self.reload_error.set(read.err().map(|error| {
            format!("failed to reload the certificates, so the former ones stay in use: {error}")
        }));
    }
}

impl LoadedFiles {
    fn read(
        files: &TlsFiles,
        peers: PeerTls,
        name: Option<&PeerName>,
        cluster: &str,
        node: NodeId,
    ) -> Result<Self, FileError> {
        use ClientCertificate::{Asked, NotAsked, Required};

        let digest = digest(files);
        let own = Arc::new(files::read_key_pair(&files.server.0, &files.server.1)?);
        if trust::is_version_1(&own.cert[0]) {
            tracing::warn!(
                "{} is an X.509 version 1 certificate. The `raftline` CLI cannot verify such a certificate \
                 against a CA. Fill in HOST, ADDRESS and your file names below, and {}",
                files.server.0.display(),
                trust::REISSUE_SERVER
            );
        }

        let for_clients = |wanted| server_config(&own, files.client_authorities.as_deref(), wanted);
        let for_clients = [
            for_clients(NotAsked)?,
            for_clients(Asked)?,
            for_clients(Required)?,
        ];

        let mut loaded = Self {
            digest,
            for_clients,
            for_peers: None,
            to_peers: None,
            expiries: Vec::new(),
        };

        if let Some(authorities) = files
            .authorities
            .as_deref()
            .filter(|_| peers != PeerTls::Plaintext)
        {
            let own = Arc::new(files::read_key_pair(&files.peer.0, &files.peer.1)?);
            let certified = Holder::of(&own.cert[0])
                .and_then(|holder| CertifiedPeer::of(&holder, cluster, name));
            if !certified.is_some_and(|certified| certified.may_be(node)) {
                return Err(FileError::new(
                    &files.peer.0,
                    unidentified_reason(name, cluster, node),
                ));
            }

            loaded.for_peers = Some(server_config(&own, Some(authorities), Asked)?);
            loaded.to_peers = Some(PeerCredentials {
                own,
                trusted: Arc::new(TrustStore::read(authorities)?),
            });
        }

        for (role, path) in certificate_files(files) {
            let first = files::read_certificates(path)?
                .iter()
                .filter_map(|der| Some(Holder::of(der)?.not_after))
                .min();
            loaded
                .expiries
                .extend(first.map(|at| (role, path.clone(), at)));
        }

        // The files are used anyway. Keeping the former ones would keep trusting a CA that was removed.
        if let Some(problem) = loaded.untrusted_chain(files) {
            tracing::warn!("{problem}");
        }

        Ok(loaded)
    }

    fn untrusted_chain(&self, files: &TlsFiles) -> Option<String> {
        let PeerCredentials { own, trusted } = self.to_peers.as_ref()?;
        let (certificate, chain) = own.cert.split_first()?;

        let verified = trusted.verify_server_chain(certificate, chain, UnixTime::now());
        let cause = match verified.err()? {
            // Expiry has its own warning.
            Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            ) => return None,
            cause => cause,
        };

        Some(format!(
            "new connections between brokers will fail, because the CAs in {} do not accept this broker's \
             certificate {} ({cause}). Replace the certificate, or add its CA to --tls-ca on every broker",
            files.authorities.as_ref()?.display(),
            files.peer.0.display()
        ))
    }
}

/// Explains why this broker's own certificate does not identify it.
fn unidentified_reason(name: Option<&PeerName>, cluster: &str, node: NodeId) -> String {
    let cause = match name {
        Some(name) => format!(
            "its subject alternative names must include DNS:{} and must not name any other broker. Reissue \
             the certificate, or correct --peer-tls-name. If all brokers share one certificate, leave \
             {{id}} out of --peer-tls-name",
            name.of_node(node)
        ),
        None => format!(
            "it lacks the subject alternative name URI:{uri}. If your certificates identify brokers by DNS \
             name, set --peer-tls-name. Otherwise fill in HOST and your file names below, and reissue it \
             with: openssl x509 -req -in node.csr -CA ca.pem -CAkey ca.key -days 365 -extfile <(echo \
             subjectAltName=DNS:HOST,URI:{uri}) -out node.pem",
            uri = node_uri(cluster, node)
        ),
    };

    format!("other brokers would not accept this certificate as broker {node}, because {cause}")
}

fn server_config(
    own: &Arc<CertifiedKey>,
    authorities: Option<&Path>,
    wanted: ClientCertificate,
) -> Result<ServerConfig, FileError> {
    let verifier = match authorities.filter(|_| wanted != ClientCertificate::NotAsked) {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(path) => {
            let auth = if wanted == ClientCertificate::Asked {
                ClientAuth::Optional
            } else {
                ClientAuth::Required
            };
            TrustStore::read(path)?.into_client_verifier(auth)
        }
    };

    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has both versions")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(own))));
    config.ignore_client_order = true;

    // Disable session resumption: a resumed session could outlive its certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn certificate_files(files: &TlsFiles) -> impl Iterator<Item = (&'static str, &PathBuf)> {
    let TlsFiles {
        server,
        peer,
        authorities,
        client_authorities,
    } = files;
    let all = [
        ("server", Some(&server.0)),
        ("peer", Some(&peer.0)),
        ("ca", authorities.as_ref()),
        ("client-ca", client_authorities.as_ref()),
    ];

    all.into_iter()
        .filter_map(|(role, path)| Some((role, path?)))
}

fn digest(files: &TlsFiles) -> [u8; 32] {
    let paths = certificate_files(files)
        .map(|(_, path)| path)
        .chain([&files.server.1, &files.peer.1]);
    sha256(paths.map(|path| files::read(path).unwrap_or_default()))
}
