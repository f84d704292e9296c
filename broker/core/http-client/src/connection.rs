//! One connection to a server, the response that arrives on it, and their errors.

use bytes::{BufMut, Bytes};
use http_body_util::{BodyExt, combinators::BoxBody};
use hyper::Request;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::http::response::Parts;
use hyper_util::rt::TokioIo;
use raftline_security::tls::Duplex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::{sync::Notify, task::JoinSet, time::timeout};
use tokio_util::io::{InspectReader, InspectWriter};

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) server: Server,
    pub(crate) sender: SendRequest<BoxBody<Bytes, io::Error>>,
    /// Notified by every read and write, so that a request times out on silence and not on speed.
    progress: Arc<Notify>,
    /// Dropping this closes the socket, which frees the body of a stalled upload.
    _driver: JoinSet<hyper::Result<()>>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Server {
    pub(crate) address: String,
    pub(crate) is_plain: bool,
}

/// A response with an unread body. Dropping it closes the connection; [`crate::Client::release`] keeps it open.
pub struct Response {
    pub head: Parts,
    body: Incoming,
    pub(crate) connection: Connection,
    silence_max: Duration,
}

/// The reason why a request failed. An `address` is the server's `HOST:PORT`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the URL has no host, or an unsupported scheme")]
    Url,
    #[error("{address}: {cause}")]
    Network { address: String, cause: io::Error },
    #[error("{address}: {cause}")]
    Tls { address: String, cause: io::Error },
    #[error("{address}: {step} timed out")]
    Timeout { address: String, step: &'static str },
    #[error("the response exceeds the limit of {bytes_max} bytes")]
    Oversized { bytes: usize, bytes_max: usize },
}

impl Connection {
    pub(crate) async fn start(server: Server, stream: Box<dyn Duplex>) -> Result<Self, Error> {
        let progress = Arc::new(Notify::new());
        let notifier = Arc::clone(&progress);
        let notify = move |_: &[u8]| notifier.notify_one();
        let stream = InspectReader::new(InspectWriter::new(stream, notify.clone()), notify);

        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| server.broken(&error))?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);

        Ok(Self {
            server,
            sender,
            progress,
            _driver: driver,
        })
    }

    pub(crate) async fn send(
        mut self,
        request: Request<BoxBody<Bytes, io::Error>>,
        silence_max: Duration,
    ) -> Result<Response, Error> {
        let sending = async {
            self.sender.ready().await?;
            self.sender.send_request(request).await
        };
        let response = tokio::select! {
            response = sending => response.map_err(|error| self.server.broken(&error))?,
            () = silence(&self.progress, silence_max) => return Err(self.server.timeout("the request")),
        };

        let (head, body) = response.into_parts();
        Ok(Response {
            head,
            body,
            connection: self,
            silence_max,
        })
    }
}

impl Response {
    /// Returns the server's `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.connection.server.address
    }

    /// Reads the whole body. Fails with [`Error::Oversized`] beyond `bytes_max`.
    pub async fn read(&mut self, bytes_max: usize) -> Result<Bytes, Error> {
        let mut body = Vec::new().limit(bytes_max);
        self.read_into(&mut body).await?;

        Ok(body.into_inner().into())
    }

    /// Appends the whole body to `buffer`. Fails with [`Error::Oversized`] if the buffer is too small.
    pub async fn read_into(&mut self, buffer: &mut impl BufMut) -> Result<(), Error> {
        let server = &self.connection.server;
        let bytes_max = buffer.remaining_mut();
        let mut bytes = 0;

        while let Some(frame) = tokio::select! {
            frame = self.body.frame() => frame,
            () = silence(&self.connection.progress, self.silence_max) => return Err(server.timeout("the request")),
        } {
            let frame = frame.map_err(|error| server.broken(&error))?;
            let data = frame.into_data().unwrap_or_default();
            bytes += data.len();
            if bytes > bytes_max {
                return Err(Error::Oversized { bytes, bytes_max });
            }
            buffer.put_slice(&data);
        }

        Ok(())
    }
}

impl Server {
    pub(crate) fn timeout(&self, step: &'static str) -> Error {
        let address = self.address.clone();
        Error::Timeout { address, step }
    }

    pub(crate) fn unreachable(&self, cause: io::Error) -> Error {
        let address = self.address.clone();
        match cause.kind() {
            io::ErrorKind::InvalidData => Error::Tls { address, cause },
            _ => Error::Network { address, cause },
        }
    }

    fn broken(&self, error: &hyper::Error) -> Error {
        self.unreachable(io::Error::other(match std::error::Error::source(error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        }))
    }
}

/// Returns once there has been no progress for `duration`.
async fn silence(progress: &Notify, duration: Duration) {
    while timeout(duration, progress.notified()).await.is_ok() {}
}
