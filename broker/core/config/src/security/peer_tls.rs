//! Connects to other brokers, over mutual TLS if configured. A broker is identified by the node id in its certificate,
//! because its address may change.

use super::{Certificates, CertifiedPeer, PeerName, PeerTls};
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use raftline_proto::ids::NodeId;
use raftline_security::certificate::Holder;
use raftline_security::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use raftline_security::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use raftline_security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use raftline_security::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use raftline_security::tls::{self, Duplex};
use raftline_security::trust::TrustStore;
use std::io;
use std::sync::Arc;
use tonic::transport::{Channel, Endpoint, Uri};

/// Opens connections to other brokers. Without certificates, they are plaintext.
#[derive(Clone, Debug, Default)]
pub struct PeerConnector(pub Option<Arc<Certificates>>);

/// The protocol that a connecting broker requests through TLS ALPN. The request lets the listener tell brokers from
/// clients on the same port, before any certificate is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerProtocol {
    Frames,
    Grpc,
}

#[derive(Clone, Debug)]
pub(super) struct PeerCredentials {
    pub(super) own: Arc<CertifiedKey>,
    pub(super) trusted: Arc<TrustStore>,
}

impl PeerProtocol {
    pub fn named(name: &[u8]) -> Option<Self> {
        [Self::Frames, Self::Grpc]
            .into_iter()
            .find(|protocol| protocol.name() == name)
    }

    pub(super) const fn name(self) -> &'static [u8] {
        match self {
            Self::Frames => b"raftline-frames",
            Self::Grpc => b"raftline-brokers",
        }
    }
}

impl PeerConnector {
    /// Connects to `node`, or with `None` to any node of the cluster. The caller must apply a timeout.
    pub fn connect<'a>(
        &'a self,
        address: &'a str,
        node: Option<NodeId>,
        protocol: PeerProtocol,
    ) -> BoxFuture<'a, io::Result<Box<dyn Duplex>>> {
        Box::pin(async move {
            let Some(certificates) = &self.0 else {
                return tls::connect(address, None).await;
            };

            let secured =
                tls::connect(address, Some(client_config(certificates, node, protocol))).await;

            // Fall back to plaintext only if the peer does not speak TLS, never after a rejected certificate.
            match (
                secured.as_ref().is_err_and(tls::is_plaintext_listener),
                certificates.peers,
            ) {
                (false, _) => secured,
                (true, PeerTls::Optional) => tls::connect(address, None).await,
                (true, _) => Err(io::Error::new(io::ErrorKind::ConnectionReset, NoTlsAnswer)),
            }
        })
    }

    /// Opens a gRPC channel to another broker, over mutual TLS if configured. The channel reconnects automatically.
    pub fn channel(
        &self,
        endpoint: Endpoint,
        node: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Channel, tonic::transport::Error>> {
        Box::pin(async move {
            let connector = self.clone();
            let dial = tower::service_fn(move |uri: Uri| {
                let connector = connector.clone();
                let address = uri.authority().map(ToString::to_string).unwrap_or_default();
                async move {
                    connector
                        .connect(&address, node, PeerProtocol::Grpc)
                        .await
                        .map(TokioIo::new)
                }
            });

            endpoint.connect_with_connector(dial).await
        })
    }
}

/// The cause inside the I/O error for a peer that does not speak TLS.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the other broker did not answer the TLS handshake: it has stopped, or runs without --peer-tls"
)]
pub struct NoTlsAnswer;

fn client_config(
    certificates: &Certificates,
    node: Option<NodeId>,
    protocol: PeerProtocol,
) -> Arc<ClientConfig> {
    let credentials = certificates.loaded.load().to_peers.clone();
    let PeerCredentials { own, trusted } =
        credentials.expect("peer-tls is not taken without tls-ca");
    let cluster = certificates.cluster.clone();
    let name = certificates.peer_name.clone();
    let verifier = NodeVerifier {
        trusted,
        cluster,
        name,
        node,
    };

    let builder = tls::client_builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.alpn_protocols.push(protocol.name().to_vec());
    Arc::new(config)
}

/// A verifier that works like rustls's own, but checks the node id instead of the host name.
#[derive(Debug)]
struct NodeVerifier {
    trusted: Arc<TrustStore>,
    cluster: String,
    name: Option<PeerName>,
    node: Option<NodeId>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trusted.verify_server_chain(shown, chain, now)?;
        let identify = |holder| CertifiedPeer::of(&holder, &self.cluster, self.name.as_ref());
        match (Holder::of(shown).and_then(identify), self.node) {
            (None, _) => Err(Error::General(format!(
                "the other broker's certificate does not identify a broker of cluster `{}`. It needs a DNS \
                 name that matches --peer-tls-name, or the URI raftline://CLUSTER/node/ID",
                self.cluster
            ))),
            (Some(CertifiedPeer::Node(named)), Some(wanted)) if named != wanted => {
                Err(Error::General(format!(
                    "the other broker's certificate belongs to broker {named}, not to broker {wanted}. \
                    Check the address in --peer, and that broker's certificate file"
                )))
            }
            (Some(_), _) => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trusted.verify_tls12_signature(message, shown, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trusted.verify_tls13_signature(message, shown, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trusted.supported_verify_schemes()
    }
}
