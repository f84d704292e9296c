//! TLS 1.2 and 1.3 with rustls and AWS-LC: the parts that both ends share, and the client side.

use crate::files::{self, FileError};
pub use crate::read_buffer::BufferedSocket;
use crate::resolver::Resolver;
use crate::trust::TrustStore;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{CipherSuite, ClientConfig, ConfigBuilder, WantsVerifier};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A byte stream in both directions, with or without TLS.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for S {}

/// Returns the rustls crypto provider. Every TLS configuration here names it explicitly, so a program that embeds the
/// client may install a different default provider.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    #[cfg(all(feature = "ring", target_arch = "x86_64"))]
    if crate::ring_ciphers::are_faster() {
        crate::ring_ciphers::install(&mut provider);
    }

    // Prefer AES-128, which is as strong as the key exchange and needs ten rounds instead of fourteen.
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// Buffers a socket beneath TLS.
pub const fn read_ahead<S: AsyncRead>(socket: S) -> BufferedSocket<S> {
    BufferedSocket::new(socket)
}

/// Returns the builder from which every client configuration starts.
#[must_use]
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has both versions")
}

/// Builds a client configuration that trusts the certificates in `authorities`, or the system's CAs. It presents the
/// certificate and key in `own` on request.
///
/// # Errors
/// Names the file that cannot be used, and the reason.
pub fn client_config(
    authorities: Option<&Path>,
    own: Option<(&Path, &Path)>,
) -> Result<ClientConfig, FileError> {
    let trusted = authorities
        .map(TrustStore::read)
        .transpose()?
        .unwrap_or_else(TrustStore::system);
    let builder = client_builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trusted));
    let Some((certificate, key)) = own else {
        return Ok(builder.with_no_client_auth());
    };

    Ok(
        builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(files::read_key_pair(
            certificate,
            key,
        )?))),
    )
}

/// Connects to `HOST:PORT`, with TLS if `tls` is set. The caller must apply a timeout.
///
/// # Errors
/// The kind `InvalidData` means that TLS failed, not the network.
pub fn connect(
    address: &str,
    tls: Option<Arc<ClientConfig>>,
) -> BoxFuture<'_, io::Result<Box<dyn Duplex>>> {
    Box::pin(async move {
        let targets = Resolver::system().resolve(address).await?;
        connect_to_any(&targets, address, tls).await
    })
}

/// Works like [`connect`], with the IP addresses of the host. It tries them in order, and starts the next attempt once
/// the previous one has failed or has lasted 250 ms (RFC 8305). An attempt includes the TLS handshake, because the
/// kernel still accepts connections for a frozen process.
///
/// # Errors
/// As [`connect`].
pub async fn connect_to_any(
    targets: &[SocketAddr],
    address: &str,
    tls: Option<Arc<ClientConfig>>,
) -> io::Result<Box<dyn Duplex>> {
    // The outer error is that of TCP. A server that answers ends the search, even if its handshake fails.
    let attempt = |target: SocketAddr| {
        let tls = tls.clone();
        async move {
            let socket = TcpStream::connect(target).await?;
            socket.set_nodelay(true)?;
            io::Result::Ok(match tls {
                Some(tls) => handshake(socket, address, tls).await,
                None => Ok(Box::new(socket) as Box<dyn Duplex>),
            })
        }
    };

    let mut untried = targets.iter().copied();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some(target) = untried.next() {
            attempts.push(attempt(target));
        }

        tokio::select! {
            finished = attempts.next() => match finished {
                Some(Ok(outcome)) => return outcome,
                Some(Err(error)) => last_error = error,
                None => return Err(last_error),
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if untried.len() > 0 => {}
        }
    }
}

const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Starts TLS with the server at `HOST:PORT` over an open connection, such as a tunnel through a proxy.
///
/// # Errors
/// As [`connect`].
pub async fn handshake(
    socket: impl Duplex + 'static,
    address: &str,
    tls: Arc<ClientConfig>,
) -> io::Result<Box<dyn Duplex>> {
    let host = address
        .rsplit_once(':')
        .map_or(address, |(host, _)| host)
        .trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let connector = TlsConnector::from(tls);
    let connecting = connector.connect_with(name, read_ahead(socket), |connection| {
        connection.set_buffer_limit(Some(WRITE_BYTES_MAX));
    });
    Ok(Box::new(
        Box::pin(connecting).await.map_err(without_prefix)?,
    ))
}

/// The most bytes that an accepted connection encrypts for one write. With the TLS records' overhead, they fit one
/// packet of the kernel, which has at most 64 KiB. rustls's default would add a tiny second packet to every write.
pub const ACCEPTED_WRITE_BYTES_MAX: usize = 63 << 10;

/// The most bytes that an outgoing connection encrypts for one write. There are far fewer of those connections.
const WRITE_BYTES_MAX: usize = 4 * ACCEPTED_WRITE_BYTES_MAX;

/// Removes the words "other error", which rustls puts before the explanations of [`TrustStore`].
#[must_use]
pub fn without_prefix(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::Other(explanation)) => {
            io::Error::new(error.kind(), explanation.to_string())
        }
        _ => error,
    }
}

/// Returns whether the other side ended the connection with a TLS alert. At the first read, that means
/// that it rejected this side's certificate.
#[must_use]
pub fn is_alert(error: &io::Error) -> bool {
    let of_tls = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(of_tls, Some(rustls::Error::AlertReceived(_)))
}

/// Returns whether [`connect`] failed as it does at a listener without TLS, which closes the connection or replies in
/// its own protocol.
#[must_use]
pub fn is_plaintext_listener(error: &io::Error) -> bool {
    let of_tls = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(
        of_tls,
        Some(rustls::Error::InvalidMessage(
            rustls::InvalidMessage::InvalidContentType
        ))
    ) || matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
    )
}
