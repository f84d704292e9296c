//! The retried requests of the gRPC services that report errors as statuses.

use super::Reply;
use raftline_proto::api;
use tonic::{Response, Status};

/// A response or an error that ends the retries.
pub(super) struct Answer<R, E, const CHANGES: bool>(pub(super) Result<R, E>);

impl<R, E, const CHANGES: bool> Answer<R, E, CHANGES> {
    /// Wraps a call's result. `classify` returns the service's own errors, and passes the other statuses on.
    pub(super) fn of(
        result: Result<Response<R>, Status>,
        classify: fn(Status) -> Result<E, Status>,
    ) -> Result<Response<Self>, Status> {
        match result {
            Ok(response) => Ok(response.map(|message| Self(Ok(message)))),
            Err(status) => classify(status).map(|error| Response::new(Self(Err(error)))),
        }
    }
}

impl<R: Send + 'static, E: Send + 'static, const CHANGES: bool> Reply for Answer<R, E, CHANGES> {
    const CHANGES_STATE: bool = CHANGES;

    fn error(&mut self) -> Option<api::Error> {
        None
    }
}

/// Defines the methods of a wrapper around `Admin`. Each line gives a method's messages in the caller's module `pb`, its
/// description, whether it changes state, and the time that it may take beyond the request timeout.
macro_rules! calls {
    (
        $calls:ident: $client:ident, $classify:ident -> $error:ident;
        $($method:ident($request:ident) -> $response:ident: $question:literal, $changes:literal, $extra:expr;)+
    ) => {
        impl $calls {$(
            #[doc = concat!("Sends the request to ", $question, ".")]
            pub async fn $method(&self, request: &pb::$request) -> Result<pb::$response, $error> {
                use raftline_proto::limits::MESSAGE_BYTES_MAX;
                use $crate::admin::{Recipient, calls::Answer};

                let timeout = self.0.cluster.config.request_timeout.saturating_add($extra);
                let call = |session: $crate::session::Session| async move {
                    let result = $client::new(session)
                        .max_decoding_message_size(MESSAGE_BYTES_MAX)
                        .max_encoding_message_size(MESSAGE_BYTES_MAX)
                        .$method(pb::$request::clone(request))
                        .await;
                    Answer::<_, _, $changes>::of(result, $classify)
                };

                self.0.request_on_session(timeout, $question, Recipient::AnyBroker, call).await?.0
            }
        )+}
    };
}

pub(super) use calls;
