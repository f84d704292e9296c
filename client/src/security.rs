//! TLS connections, and the authentication of each call with SCRAM or a token.

use crate::attempt::{AttemptError, AttemptKind};
use crate::clock;
use crate::connection::NOT_AUTHENTICATED;
use crate::task::in_own_task;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use raftline_proto::access::ScramMechanism;
use raftline_proto::api::AuthenticateRequest;
use raftline_proto::api::authentication_client::AuthenticationClient;
use raftline_security::files::FileError;
use raftline_security::resolver::UnresolvedHost;
use raftline_security::sasl::SaslError;
use raftline_security::scram::{self, ScramClient};
use raftline_security::{Secret, rustls, tls};
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::codegen::http::{HeaderValue, Request, Response, header};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tower::ServiceExt;

/// The trusted CAs and the optional client certificate. Any rustls client configuration converts into this type.
#[derive(Clone, Debug)]
pub struct TlsConfig(pub(crate) Arc<rustls::ClientConfig>);

impl TlsConfig {
    /// Loads the TLS settings. `authorities` is a PEM file of trusted CAs; without it, the system's CAs are trusted.
    /// `own` holds the paths of the client's certificate and private key.
    ///
    /// # Errors
    /// A file is unreadable or invalid, or other users can read the key file.
    pub fn from_files(
        authorities: Option<&Path>,
        own: Option<(&Path, &Path)>,
    ) -> Result<Self, FileError> {
        tls::client_config(authorities, own).map(Self::from)
    }

    pub(crate) fn channel(&self, endpoint: &Endpoint) -> Channel {
        let config = Arc::clone(&self.0);
        let address = endpoint
            .uri()
            .authority()
            .map(ToString::to_string)
            .unwrap_or_default();

        endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let config = Arc::clone(&config);
            let address = address.clone();
            async move { connect(&address, config).await.map(TokioIo::new) }
        }))
    }
}

/// Returns a channel without TLS. Tonic's own connector would wait for a silent address before it tries the next one.
pub(crate) fn plaintext_channel(endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(
        |uri: tonic::transport::Uri| async move {
            let address = uri.authority().map(ToString::to_string).unwrap_or_default();
            tls::connect(&address, None).await.map(TokioIo::new)
        },
    ))
}

impl From<rustls::ClientConfig> for TlsConfig {
    fn from(mut config: rustls::ClientConfig) -> Self {
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self(Arc::new(config))
    }
}

/// Credentials for a listener that requires SASL.
#[derive(Clone)]
#[non_exhaustive]
pub enum Credentials {
    /// SCRAM credentials. The password never leaves this process, and each broker must prove that it holds the user's
    /// credentials.
    Scram {
        user: String,
        password: Secret,
        mechanism: ScramMechanism,
    },
    /// A callback that returns a valid JWT or an error message. It runs before each request, so it must be fast.
    Token(Arc<dyn Fn() -> Result<Secret, String> + Send + Sync>),
}

impl Credentials {
    /// Creates SCRAM-SHA-256 credentials.
    #[must_use]
    pub fn password(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::Scram {
            user: user.into(),
            password: Secret::new(password.into()),
            mechanism: ScramMechanism::Sha256,
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scram {
                user, mechanism, ..
            } => write!(formatter, "{user} by {mechanism}"),
            Self::Token(_) => formatter.write_str("a token"),
        }
    }
}

/// A channel to one broker that adds the client's credentials to each call.
#[derive(Debug)]
pub(crate) struct Login {
    channel: Channel,
    credentials: Option<Credentials>,
    /// The authorization header from the last SCRAM exchange, and the time at which to renew it.
    ticket: Mutex<Option<(HeaderValue, Instant)>>,
    /// Held during a SCRAM exchange, so that concurrent calls share its result.
    exchanging: tokio::sync::Mutex<()>,
}

impl Login {
    pub(crate) fn new(channel: Channel, credentials: Option<Credentials>) -> Self {
        Self {
            channel,
            credentials,
            ticket: Mutex::default(),
            exchanging: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) async fn call(
        self: &Arc<Self>,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, StdError> {
        let shown = self.authorization().await?;
        request
            .headers_mut()
            .extend(shown.clone().map(|shown| (header::AUTHORIZATION, shown)));

        let response = self.channel.clone().oneshot(request).await?;
        if matches!(self.credentials, Some(Credentials::Scram { .. }))
            && Status::from_header_map(response.headers())
                .is_some_and(|status| status.code() == Code::Unauthenticated)
        {
            // Usually the broker has restarted. If the password has changed, the next exchange reports that.
            self.ticket
                .lock()
                .take_if(|(ticket, _)| Some(&*ticket) == shown.as_ref());
            let expired = AttemptError::new(AttemptKind::LoginExpired, LOGIN_EXPIRED);
            return Err(Status::from(expired).into());
        }

        Ok(response)
    }

    async fn authorization(self: &Arc<Self>) -> Result<Option<HeaderValue>, Status> {
        match &self.credentials {
            None => Ok(None),
            Some(Credentials::Token(token)) => {
                sensitive("Bearer", token().map_err(Status::unauthenticated)?.expose()).map(Some)
            }
            Some(Credentials::Scram {
                user,
                password,
                mechanism,
            }) => {
                if let Some(header) = self.valid_ticket() {
                    return Ok(Some(header));
                }
                let renewal =
                    Arc::clone(self).renew_ticket(*mechanism, user.clone(), password.clone());
                in_own_task(Box::pin(renewal)).await.map(Some)
            }
        }
    }

    fn valid_ticket(&self) -> Option<HeaderValue> {
        let ticket = self.ticket.lock();
        ticket
            .as_ref()
            .filter(|(_, due)| clock::monotonic() < *due)
            .map(|(header, _)| header.clone())
    }

    async fn renew_ticket(
        self: Arc<Self>,
        mechanism: ScramMechanism,
        user: String,
        password: Secret,
    ) -> Result<HeaderValue, Status> {
        let _exchanging = self.exchanging.lock().await;
        if let Some(header) = self.valid_ticket() {
            return Ok(header);
        }
        let began = clock::monotonic();
        let (header, lifetime) = self.exchange(mechanism, &user, password).await?;
        *self.ticket.lock() = Some((header.clone(), began + lifetime.mul_f64(0.8)));
        Ok(header)
    }

    async fn exchange(
        &self,
        mechanism: ScramMechanism,
        user: &str,
        password: Secret,
    ) -> Result<(HeaderValue, Duration), Status> {
        let (sender, requests) = mpsc::channel(2);
        let send = |message: String| {
            drop(sender.try_send(AuthenticateRequest {
                mechanism: mechanism.to_string(),
                message: message.into(),
            }))
        };

        let ended = || {
            Status::from(AttemptError::new(
                AttemptKind::LoginInterrupted,
                LOGIN_INTERRUPTED,
            ))
        };
        let failed = |error: SaslError| Status::unauthenticated(error.to_string());
        let (client, first) = ScramClient::begin(mechanism, user, scram::nonce());
        send(first);

        let mut replies = AuthenticationClient::new(self.channel.clone())
            .authenticate(ReceiverStream::new(requests))
            .await?
            .into_inner();
        let challenge = replies.message().await?.ok_or_else(ended)?.message;
        let proved = tokio::task::spawn_blocking(move || client.prove(&challenge, &password)).await;
        let (proof, expected) = proved.map_err(|_| ended())?.map_err(failed)?;
        send(proof);

        let last = replies.message().await?.ok_or_else(ended)?;
        if !expected.is(&last.message) {
            return Err(failed(SaslError::WrongServer));
        }

        Ok((
            sensitive("Ticket", &last.ticket)?,
            Duration::from_millis(last.lifetime_ms),
        ))
    }
}

/// Connects over TLS, and waits briefly for the broker's first HTTP/2 frame. In TLS 1.3, the alert for a rejected
/// client certificate arrives only after the handshake. Reading here exposes that alert, which tonic would report only
/// as "connection closed".
async fn connect(
    address: &str,
    config: Arc<rustls::ClientConfig>,
) -> Result<BufReader<Box<dyn tls::Duplex>>, AttemptError> {
    /// The longest wait for the broker's first HTTP/2 frame. A broker sends it at once, so the limit is reached only
    /// behind a proxy that waits for the client to send first.
    const FIRST_FRAME_WAIT: Duration = Duration::from_millis(200);

    let stream = tls::connect(address, Some(config))
        .await
        .map_err(classify_tls_error)?;

    // Later reads are larger than this buffer, and bypass it.
    let mut stream = BufReader::with_capacity(1, stream);
    if let Ok(Err(error)) = tokio::time::timeout(FIRST_FRAME_WAIT, stream.fill_buf()).await
        && error.kind() == io::ErrorKind::InvalidData
    {
        let detail = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired)) => {
                ", but received none".to_owned()
            }
            _ => format!(" ({error}). The broker's log says why it rejected this connection"),
        };
        let message = format!(
            "{NOT_AUTHENTICATED}TLS: the broker requires a valid client certificate{detail}"
        );
        return Err(AttemptError::new(
            AttemptKind::ClientCertificateRequired,
            message,
        ));
    }

    Ok(stream)
}

fn sensitive(scheme: &str, secret: &str) -> Result<HeaderValue, Status> {
    let mut value = HeaderValue::try_from(format!("{scheme} {secret}"))
        .map_err(|_| Status::unauthenticated("a token must be one line of ASCII"))?;
    value.set_sensitive(true);
    Ok(value)
}

fn classify_tls_error(error: io::Error) -> AttemptError {
    if tls::is_plaintext_listener(&error) {
        return AttemptError::new(
            AttemptKind::PlaintextListener,
            "the broker does not answer in TLS, so its listener is probably plaintext. Connect without TLS. \
             If the listener does use TLS, check the broker's log for refused connections",
        );
    }

    let cause = error.get_ref();
    if cause.is_some_and(|cause| cause.is::<UnresolvedHost>()) {
        return AttemptError::new(AttemptKind::UnresolvedHost, error.to_string());
    }
    if error.kind() != io::ErrorKind::InvalidData {
        return AttemptError::new(AttemptKind::Other, error.to_string());
    }

    let kind = match cause.and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            AttemptKind::UnknownIssuer
        }
        _ => AttemptKind::NotAuthenticated,
    };
    AttemptError::new(kind, format!("{NOT_AUTHENTICATED}TLS: {error}"))
}

/// The message for a call that a broker rejected unexecuted, because it no longer accepts the SCRAM ticket.
const LOGIN_EXPIRED: &str = "this client's login was no longer valid, usually after a broker \
    restart. The client logs in again by itself, so try again";

/// The message for a call that was never sent, because the SCRAM exchange before it did not finish.
const LOGIN_INTERRUPTED: &str = "the broker ended the SCRAM login before it was complete. Try \
    again, and check that the broker is running";

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn tls_errors_are_classified_by_type() {
        let resolver = raftline_security::resolver::Resolver::new(|_| Ok(Vec::new()));
        let unresolved = resolver.resolve("broker:1").await.expect_err("no address");
        let invalid = |cause| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                rustls::Error::InvalidCertificate(cause),
            )
        };

        for (error, kind) in [
            (unresolved, AttemptKind::UnresolvedHost),
            (
                invalid(rustls::CertificateError::UnknownIssuer),
                AttemptKind::UnknownIssuer,
            ),
            (
                invalid(rustls::CertificateError::Expired),
                AttemptKind::NotAuthenticated,
            ),
            (
                io::ErrorKind::UnexpectedEof.into(),
                AttemptKind::PlaintextListener,
            ),
            (io::Error::other("cannot resolve"), AttemptKind::Other),
        ] {
            assert_eq!(classify_tls_error(error).kind, kind);
        }
    }

    #[tokio::test]
    async fn suspended_login_does_not_block_the_next() {
        // A bound socket that does not listen refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket
            .bind(([127, 0, 0, 1], 0).into())
            .expect("a free port");

        let url = format!("http://{}", socket.local_addr().expect("bound"));
        let channel = Endpoint::from_shared(url).expect("a URL").connect_lazy();
        let login = Arc::new(Login::new(
            channel,
            Some(Credentials::password("ann", "secret")),
        ));
        let mut suspended = Box::pin(login.authorization());
        assert!((&mut suspended).now_or_never().is_none());

        let second = tokio::time::timeout(Duration::from_secs(60), login.authorization()).await;
        assert_eq!(
            second.expect("not blocked").expect_err("refused").code(),
            Code::Unavailable
        );
    }
}
