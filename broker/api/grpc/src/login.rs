//! The `Authentication` service: a SCRAM exchange that issues a ticket, a signed token that replaces the password in
//! later requests.

use super::errors::login_status;
use super::middleware::context;
use super::{Broker, ReplyStream};
use futures_util::FutureExt as _;
use raftline_proto::api::authentication_server::Authentication;
use raftline_proto::api::{AuthenticateReply, AuthenticateRequest};
use raftline_security::sasl::Mechanism;
use raftline_services::admission::logins::{LoginError, SaslExchange};
use raftline_services::request::RequestContext;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The gRPC `Authentication` service. tonic clones it for every connection.
#[derive(Clone)]
pub struct LoginService(pub Arc<Broker>);

impl Authentication for LoginService {
    type AuthenticateStream = ReplyStream<AuthenticateReply>;

    async fn authenticate(
        &self,
        request: Request<Streaming<AuthenticateRequest>>,
    ) -> Result<Response<Self::AuthenticateStream>, Status> {
        let broker = Arc::clone(&self.0);
        let context = context(&request)?;
        if !broker.security.config.grpc.sasl {
            return Err(Status::unauthenticated(
                "SASL is not enabled on this listener: connect without a user name and password",
            ));
        }

        let (sender, replies) = mpsc::channel(2);
        tokio::spawn(async move {
            let exchanging = timeout(
                broker.security.config.login_timeout,
                exchange(&broker, &context, request.into_inner(), &sender),
            );
            tokio::select! {
                last = exchanging => drop(sender.try_send(last.unwrap_or(Err(login_status(LoginError::Unavailable))))),
                () = sender.closed() => {}
            }
        }.boxed());

        Ok(Response::new(Box::pin(ReceiverStream::new(replies))))
    }
}

/// Runs the SCRAM exchange: sends the challenge, and returns the final reply.
async fn exchange(
    broker: &Broker,
    context: &RequestContext,
    mut requests: Streaming<AuthenticateRequest>,
    replies: &mpsc::Sender<Result<AuthenticateReply, Status>>,
) -> Result<AuthenticateReply, Status> {
    let early = || {
        Status::unauthenticated(
            "the client ended the SCRAM login too early. Send the client-first message, read the challenge, \
         then send the client-final message on the same stream",
        )
    };
    let first = requests.message().await?.ok_or_else(early)?;
    let offered = first
        .mechanism
        .parse()
        .map(Mechanism::Scram)
        .ok()
        .filter(|it| broker.security.config.mechanisms.contains(it));

    let mut exchange = SaslExchange::Begun(offered.ok_or_else(|| {
        let scram = broker.security.config.mechanisms.iter().filter(|it| matches!(it, Mechanism::Scram(_)));
        let accepted: Vec<_> = scram.map(|it| it.name()).collect();
        Status::unauthenticated(format!(
            "this broker does not accept `{}` for a SCRAM login. The SCRAM mechanisms in its --sasl-mechanisms \
             are: {}",
            crate::errors::display_name(&first.mechanism),
            if accepted.is_empty() { "none".to_owned() } else { accepted.join(", ") }
        ))
    })?);

    let (challenge, _) = broker
        .admission
        .sasl_step(context, &mut exchange, &first.message)
        .await
        .map_err(login_status)?;
    drop(replies.try_send(Ok(AuthenticateReply {
        message: challenge.into(),
        ..AuthenticateReply::default()
    })));

    let second = requests.message().await?.ok_or_else(early)?;
    let (proof, login) = broker
        .admission
        .sasl_step(context, &mut exchange, &second.message)
        .await
        .map_err(login_status)?;
    let (ticket, lifetime) = login
        .and_then(|login| broker.admission.ticket(&login))
        .ok_or_else(early)?;

    Ok(AuthenticateReply {
        message: proof.into(),
        ticket: ticket.expose().to_owned(),
        lifetime_ms: lifetime.as_millis().try_into().unwrap_or(u64::MAX),
    })
}
