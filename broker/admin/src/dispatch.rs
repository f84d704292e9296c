//! The one path of every operation, from gRPC, the console or another broker: permissions, audit, forwarding and the
//! filtering of the response.

use crate::table::{self, Call, Destination, Operation, Reply, Row, TypedOperation};
use crate::{Admin, OperationError, operations};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use raftline_proto::access::Resource;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_services::admission::permissions::RequiredPermission;
use raftline_services::audit::{self, Outcome, changes};
use raftline_services::inquiry::InquiryError;
use raftline_services::request::RequestContext;
use std::sync::Arc;
use tonic::Code;

impl Admin {
    /// Runs an operation for a client, and decodes the response.
    pub async fn call<O: TypedOperation>(
        &self,
        client: &Arc<RequestContext>,
        operation: O,
    ) -> Result<O::Response, OperationError> {
        let reply = self.dispatch(client, Box::new(operation)).await?;
        table::decode(reply.message)
    }

    /// Runs an operation for a client.
    pub fn dispatch<'a>(
        &'a self,
        client: &'a Arc<RequestContext>,
        operation: Box<dyn Operation>,
    ) -> BoxFuture<'a, Result<Reply, OperationError>> {
        Box::pin(async move {
            let call = self.call_of(client);
            let row = operation.row();
            self.require(client, row.permission)?;
            operation.check(call)?;

            let event = operation.audit();
            let filter = operation.filter();
            let work = match row.destination {
                Destination::AnyBroker | Destination::ThisBroker => operation.run(call),
                Destination::Controller => self.run_on_controller(client, row, operation.encode()),
            };

            let mut reply = match event {
                Some((action, (resource, details))) => {
                    let changes = || changes::one(action, resource, details);
                    audit::recorded(changes, work, outcome).await?
                }
                None => work.await?,
            };

            if let Some(filter) = filter {
                reply.message = filter(call, reply.message)?;
            }
            Ok(reply)
        })
    }

    /// Runs an operation that another broker has forwarded. That broker has checked the client's permissions.
    pub async fn run_forwarded(
        &self,
        sender: &Arc<RequestContext>,
        (service, method): (&str, &str),
        request: Bytes,
    ) -> Result<Bytes, OperationError> {
        let row = operations::rows()
            .find(|row| (row.service, row.method) == (service, method))
            .filter(|row| row.destination != Destination::AnyBroker);
        let Some(row) = row else {
            let node = self.broker.identity.node();
            return Err(OperationError::Disabled(format!(
                "this operation is not available, because broker {node} runs a different version of Raftline. \
                 Upgrade all brokers, then run `raftline cluster upgrade finalize`"
            )));
        };

        let reply = (row.decode)(request)?.run(self.call_of(sender)).await?;
        Ok(reply.message)
    }

    /// Runs an operation on the controller's broker, without a client's checks. Repeats it during an election.
    pub(crate) fn run_on_controller<'a>(
        &'a self,
        client: &'a Arc<RequestContext>,
        row: &'static Row,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Reply, OperationError>> {
        Box::pin(async move {
            let forwarder = &self.broker.forwarder;
            let attempt = || async {
                let node = forwarder.live_leader(GroupId::METADATA);
                let node = node.ok_or_else(OperationError::no_controller)?;
                self.run_on(node, client, row, request.clone()).await
            };

            forwarder
                .retry_briefly(attempt, OperationError::is_temporary)
                .await
        })
    }

    /// Runs an operation on any broker, without a client's checks. The error is [`OperationError::Disabled`] if that
    /// broker's release lacks the operation.
    pub(crate) fn run_on<'a>(
        &'a self,
        node: NodeId,
        client: &'a Arc<RequestContext>,
        row: &'static Row,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Reply, OperationError>> {
        Box::pin(async move {
            if node == self.broker.identity.node() {
                return (row.decode)(request)?.run(self.call_of(client)).await;
            }

            let forwarder = &self.broker.forwarder;
            let sent = forwarder.call(node, |other| {
                other.run_operation((row.service, row.method), request.clone())
            });

            let message = match sent.await.map_err(|error| no_answer(node, &error))? {
                Ok(reply) if reply.error_code == 0 => reply.response,
                Ok(reply) => {
                    let code = Code::from_i32(reply.error_code);
                    return Err(OperationError::with_code(code, reply.error_message));
                }
                Err(status) => return Err(no_answer(node, &status.into())),
            };

            Ok(Reply {
                message,
                is_refusal: false,
            })
        })
    }

    const fn call_of<'a>(&'a self, context: &'a Arc<RequestContext>) -> Call<'a> {
        Call {
            admin: self,
            broker: &self.broker,
            context,
        }
    }

    /// Enforces a row's permission on the cluster. A listener checks one before it reads the request, so with
    /// `--acls log` the denial has been logged already.
    fn require(
        &self,
        client: &RequestContext,
        permission: RequiredPermission,
    ) -> Result<(), OperationError> {
        let admission = &self.broker.admission;
        if let RequiredPermission::OnCluster(needed) = permission
            && !admission.may(client, needed, Resource::CLUSTER)
        {
            admission.require(client, needed, Resource::CLUSTER)?;
        }

        Ok(())
    }
}

fn outcome(result: &Result<Reply, OperationError>) -> Outcome {
    match result {
        Ok(reply) if !reply.is_refusal => Outcome::Done,
        Err(error) if error.is_temporary() => Outcome::Unknown,
        Ok(_) | Err(_) => Outcome::Failed,
    }
}

fn no_answer(node: NodeId, error: &InquiryError) -> OperationError {
    OperationError::Unavailable(format!("broker {node} did not answer: {error}. Try again"))
}
