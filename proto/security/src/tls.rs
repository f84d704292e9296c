//! TLS 1.2 and 1.3 by rustls, with AWS-LC: what both ends share, and the end that dials.

use crate::files::{self, FileError};
use crate::resolver::Resolver;
use crate::trust::TrustStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{CipherSuite, ClientConfig, ConfigBuilder, WantsVerifier};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A connection, with TLS or without.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for S {}

/// The algorithms. They are named everywhere, so the program around this crate may have another default.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    // As strong as the key exchange is, in ten rounds for fourteen.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// For beneath TLS: rustls asks for 4 KiB at a time, which would be a system call each.
pub fn read_ahead<S: AsyncRead>(socket: S) -> BufReader<S> {
    BufReader::with_capacity(64 << 10, socket)
}

/// How every configuration for dialling begins.
#[must_use]
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has both versions")
}

/// Trusts the CAs and certificates in that file, or else those of the system; shows this certificate and key if it is asked.
///
/// # Errors
/// Which file cannot be used, and why.
pub fn client_config(
    authorities: Option<&Path>,
    own: Option<(&Path, &Path)>,
) -> Result<ClientConfig, FileError> {
    let trusted = authorities.map(TrustStore::read).transpose()?.unwrap_or_else(TrustStore::system);
    let builder = client_builder().dangerous().with_custom_certificate_verifier(Arc::new(trusted));
    let Some((certificate, key)) = own else { return Ok(builder.with_no_client_auth()) };
    Ok(builder
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(files::read_key_pair(certificate, key)?))))
}

/// Dials `HOST:PORT`, with TLS if there is a configuration for it. The caller bounds the time.
///
/// # Errors
/// Of the kind `InvalidData` where TLS has failed, and not the network.
pub async fn connect(address: &str, tls: Option<Arc<ClientConfig>>) -> io::Result<Box<dyn Duplex>> {
    let socket = TcpStream::connect(&*Resolver::system().resolve(address).await?).await?;
    socket.set_nodelay(true)?;
    match tls {
        Some(tls) => handshake(socket, address, tls).await,
        None => Ok(Box::new(socket)),
    }
}

/// Starts TLS with the server at `HOST:PORT` over an open connection, such as a tunnel through a proxy.
///
/// # Errors
/// As [`connect`].
pub async fn handshake(
    socket: impl Duplex + 'static,
    address: &str,
    tls: Arc<ClientConfig>,
) -> io::Result<Box<dyn Duplex>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = Box::pin(TlsConnector::from(tls).connect(name, read_ahead(socket))).await;
    Ok(Box::new(stream.map_err(without_prefix)?))
}

/// Removes the words "other error", which rustls puts before the explanations of [`TrustStore`].
#[must_use]
pub fn without_prefix(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::Other(explanation)) => io::Error::new(error.kind(), explanation.to_string()),
        _ => error,
    }
}

/// Whether [`connect`] has failed as it does at a listener without TLS, which closes the connection or answers in its own protocol.
#[must_use]
pub fn is_unspoken(error: &io::Error) -> bool {
    let of_tls = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(of_tls, Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)))
        || matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}
