//! The task that obtains a producer id for an idempotent producer.

use super::batch::ProducerIdentity;
use super::sender::Event;
use crate::cluster::{Backoff, Cluster};
use crate::connection::{Purpose, describe_status, final_refusal};
use crate::discovery::first_response;
use raftline_proto::api;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Requests a producer id until a broker grants or denies it, or the sender task ends. If several brokers are asked and
/// each grants an id, the unused ids do no harm.
pub(super) async fn fetch_producer_id(
    cluster: Arc<Cluster>,
    answers: mpsc::UnboundedSender<Event>,
) {
    let mut backoff = Backoff::new(&cluster.config);
    while !answers.is_closed() {
        let identity = first_response(cluster.candidates(None), |address| {
            let cluster = cluster.clone();
            async move {
                let mut stub = cluster
                    .connections
                    .stub(Purpose::Requests, &address)
                    .map_err(|error| error.to_string())?;

                // A frozen broker must not block the next round, in which the others may succeed.
                tokio::select! {
                    answer = stub.init_producer(api::InitProducerRequest::default()) => match answer {
                        Ok(reply) => ProducerIdentity::of(&reply.into_inner()).map(Event::Identified),
                        Err(status) if status.code() == tonic::Code::PermissionDenied => {
                            final_refusal(&status).map(Event::IdentityDenied).ok_or_else(String::new)
                        }
                        Err(status) => Err(describe_status(&status)),
                    },
                    () = cluster.wait_until_unresponsive(&address) => Err("no answer".to_owned()),
                }
            }
        });

        if let Ok((answer, _)) = identity.await {
            // The sender task may have ended already.
            let _ = answers.send(answer);
            return;
        }

        tokio::time::sleep(backoff.next_delay()).await;
    }
}
