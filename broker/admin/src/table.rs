//! The rows of a table of operations, and the macro that declares them.

pub use bytes::Bytes;
pub use futures_util::future::BoxFuture;

use crate::api_errors::ErrorReply;
use crate::{Admin, OperationError};
use prost::Message;
use raftline_proto::api;
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::broker::Broker;
use raftline_services::request::{RequestContext, Work};
use serde_json::Value;
use std::sync::Arc;

/// The fixed properties of one operation.
pub struct Row {
    /// The full name of the gRPC service.
    pub service: &'static str,
    pub method: &'static str,
    /// The request's category. A request of [`Work::Describe`] may be run twice.
    pub work: Work,
    pub permission: RequiredPermission,
    pub destination: Destination,
    pub decode: fn(Bytes) -> Result<Box<dyn Operation>, OperationError>,
}

/// The broker that runs an operation's function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The broker that receives the request. The result does not depend on the broker.
    AnyBroker,
    /// The broker that receives the request, which concerns only that broker. Other brokers may send it too.
    ThisBroker,
    /// The controller's broker. Permissions, audit and filtering stay with the broker that knows the client.
    Controller,
}

/// The services and the client of a running operation.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub admin: &'a Admin,
    pub broker: &'a Arc<Broker>,
    /// The client, or the broker that has forwarded the request.
    pub context: &'a Arc<RequestContext>,
}

/// An encoded response.
pub struct Reply {
    pub message: Bytes,
    /// Whether the message has its `error` field set.
    pub is_refusal: bool,
}

/// The resource, as `TYPE:NAME`, and the details of an audit event. `None` if this request needs no event.
pub type AuditSubject = Option<(String, Value)>;

/// A decoded request. [`operations!`](crate::operations!) implements this for each row.
pub trait Operation: Send + Sync {
    fn row(&self) -> &'static Row;
    fn encode(&self) -> Bytes;

    /// Checks the permissions on the resources that the request names.
    fn check(&self, call: Call<'_>) -> Result<(), OperationError>;

    /// Returns the action and the subject of the audit event. Commands to the controller are audited when they are
    /// executed, and need none here.
    fn audit(&self) -> Option<(&'static str, (String, Value))> {
        None
    }

    fn run(self: Box<Self>, call: Call<'_>) -> BoxFuture<'_, Result<Reply, OperationError>>;

    /// Returns a function that removes the names that the client may not describe from a response.
    fn filter(&self) -> Option<ResponseFilter> {
        None
    }
}

/// A function that rewrites an encoded response for a client.
pub type ResponseFilter = fn(Call<'_>, Bytes) -> Result<Bytes, OperationError>;

/// An operation with the type of its response.
pub trait TypedOperation: Operation + 'static {
    type Response: Message + Default;
}

/// The result of an operation's function.
pub trait IntoReply<Response> {
    fn into_reply(self) -> Result<Reply, OperationError>;
}

impl<R: Message> IntoReply<R> for Result<R, OperationError> {
    fn into_reply(self) -> Result<Reply, OperationError> {
        Ok(Reply {
            message: encode(&self?),
            is_refusal: false,
        })
    }
}

impl<R: Message + ErrorReply> IntoReply<R> for Result<R, api::Error> {
    fn into_reply(self) -> Result<Reply, OperationError> {
        IntoReply::<R>::into_reply(self.unwrap_or_else(R::refused))
    }
}

impl<R: Message + ErrorReply> IntoReply<R> for R {
    fn into_reply(self) -> Result<Reply, OperationError> {
        Ok(Reply {
            message: encode(&self),
            is_refusal: self.is_refusal(),
        })
    }
}

/// Encodes a message.
pub fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a message.
pub fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, OperationError> {
    M::decode(bytes).map_err(|error| OperationError::Malformed(error.to_string()))
}

/// Calls a row's function. The bound lets the compiler infer the parameters of a closure.
pub fn apply<'a, R, T>(function: impl FnOnce(Call<'a>, R) -> T, call: Call<'a>, request: R) -> T {
    function(call, request)
}

/// Calls a row's function that describes its audit event.
pub fn audit_subject<R>(function: impl FnOnce(&R) -> AuditSubject, request: &R) -> AuditSubject {
    function(request)
}

/// Declares the operations of one gRPC service, as one struct for each and the list `ROWS`. The messages must be in
/// the module `pb`.
///
/// A row names the method and its messages, its [`Work`], its permission, its [`Destination`] and its function. The
/// permission is one of these:
///
/// - `OnCluster(OPERATION)`.
/// - `ByName`: the request's implementation of [`RequiresPermissions`](crate::permissions::RequiresPermissions).
/// - `InFunction`: the function itself checks or filters every resource.
///
/// Three clauses may follow, in this order: `check` is a further check before the function runs, `audit` the name and
/// the subject of an audit event, and `filter` changes the response for the client.
#[macro_export]
macro_rules! operations {
    (
        service $service:expr;
        $(
            $method:ident($request:ident) -> $response:ident:
                $work:ident, $permission:ident $(($needed:ident))?, $destination:ident, $function:expr
                $(, check $check:expr)?
                $(, audit $action:literal $subject:expr)?
                $(, filter $filter:expr)?;
        )+
    ) => {
        /// The operations of this table.
        pub const ROWS: &[&$crate::table::Row] = &[$(&$method::ROW),+];

        $(
            #[doc = concat!("The operation `", stringify!($method), "`, with its request.")]
            pub struct $method(pub pb::$request);

            const _: () = {
                use raftline_services::request::Work;
                use $crate::OperationError;
                use $crate::table::{self, BoxFuture, Bytes, Call, IntoReply, Reply, Row};

                impl $method {
                    const ROW: Row = Row {
                        service: $service,
                        method: stringify!($method),
                        work: Work::$work,
                        permission: $crate::operations!(@permission $permission $($needed)?),
                        destination: table::Destination::$destination,
                        decode: |bytes| Ok(Box::new(Self(table::decode(bytes)?))),
                    };
                }

                impl table::TypedOperation for $method {
                    type Response = pb::$response;
                }

                impl table::Operation for $method {
                    fn row(&self) -> &'static Row {
                        &Self::ROW
                    }

                    fn encode(&self) -> Bytes {
                        table::encode(&self.0)
                    }

                    fn check(&self, call: Call<'_>) -> Result<(), OperationError> {
                        $crate::operations!(@check $permission call self);
                        $(table::apply($check, call, &self.0)?;)?
                        Ok(())
                    }

                    $(fn audit(&self) -> Option<(&'static str, (String, serde_json::Value))> {
                        Some(($action, table::audit_subject($subject, &self.0)?))
                    })?

                    fn run(self: Box<Self>, call: Call<'_>) -> BoxFuture<'_, Result<Reply, OperationError>> {
                        Box::pin(async move {
                            let result = table::apply($function, call, self.0).await;
                            IntoReply::<pb::$response>::into_reply(result)
                        })
                    }

                    $(fn filter(&self) -> Option<table::ResponseFilter> {
                        Some(|call, message| {
                            let mut response: pb::$response = table::decode(message)?;
                            ($filter)(call, &mut response);
                            Ok(table::encode(&response))
                        })
                    })?
                }
            };
        )+
    };

    (@permission OnCluster $needed:ident) => {
        raftline_services::admission::permissions::RequiredPermission::OnCluster(
            raftline_proto::access::Operation::$needed,
        )
    };
    (@permission ByName) => { raftline_services::admission::permissions::RequiredPermission::ByName };
    (@permission InFunction) => { $crate::operations!(@permission ByName) };

    (@check ByName $call:ident $self:ident) => {
        $crate::permissions::RequiresPermissions::check_permissions(&$self.0, $call.broker, $call.context)?
    };
    (@check $other:ident $call:ident $self:ident) => { let _ = $call; };
}
