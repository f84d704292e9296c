//! The channel to one broker, which adds the client id and credentials to each call.

use crate::config::ClientConfig;
use raftline_proto::CLIENT_ID_HEADER;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, StdError};
use tonic::transport::Endpoint;
use tower::Service;

/// A channel that connects and logs in on demand. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    #[cfg(feature = "security")]
    channel: std::sync::Arc<crate::security::Login>,
    #[cfg(not(feature = "security"))]
    channel: tonic::transport::Channel,
    client_id: Option<HeaderValue>,
}

impl Session {
    pub(crate) fn new(endpoint: &Endpoint, config: &ClientConfig) -> Self {
        #[cfg(feature = "security")]
        let channel = {
            let channel = match &config.tls {
                Some(tls) => tls.channel(endpoint),
                None => crate::security::plaintext_channel(endpoint),
            };
            crate::security::Login::new(channel, config.credentials.clone()).into()
        };
        #[cfg(not(feature = "security"))]
        let channel = endpoint.connect_lazy();
        let client_id = config
            .client_id
            .as_ref()
            .and_then(|id| id.escape_default().to_string().parse().ok());

        Self { channel, client_id }
    }
}

impl Service<Request<Body>> for Session {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Response<Body>, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(client_id) = &self.client_id {
            request
                .headers_mut()
                .insert(CLIENT_ID_HEADER, client_id.clone());
        }

        let channel = self.channel.clone();
        #[cfg(feature = "security")]
        let response = async move { channel.call(request).await };
        #[cfg(not(feature = "security"))]
        let response = async move { Ok(tower::ServiceExt::oneshot(channel, request).await?) };
        Box::pin(response)
    }
}
