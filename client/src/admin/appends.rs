//! The requests of a conditional append, which are routed and retried like admin requests.

use super::{Admin, Recipient};
use crate::connection::final_refusal;
use crate::error::AdminError;
use crate::record::TopicPartition;
use parking_lot::Mutex;
use raftline_proto::api::{self, ErrorCode};
use std::error::Error;
use std::time::Duration;

/// The facts that the attempts of one conditional append have revealed.
#[derive(Debug, Default)]
pub(crate) struct AppendAttempts {
    /// The number of attempts that may have stored the batch.
    pub undecided: usize,
    /// The partition's next offset, if the last attempt failed its condition.
    pub next_offset: Option<u64>,
}

impl Admin {
    pub(crate) async fn init_producer(&self) -> Result<api::InitProducerReply, AdminError> {
        self.request(
            "get a producer id",
            Recipient::AnyBroker,
            |mut stub| async move {
                stub.init_producer(api::InitProducerRequest::default())
                    .await
            },
        )
        .await
    }

    /// Sends a conditional append to the partition's leader, retrying for at most `patience`.
    pub(crate) async fn produce_at(
        &self,
        patience: Duration,
        TopicPartition { topic, partition }: &TopicPartition,
        request: &api::ProduceAtRequest,
        attempts: &Mutex<AppendAttempts>,
    ) -> Result<api::ProduceAtReply, AdminError> {
        let question = format!("append to topic `{topic}` partition {partition}");
        let leader = Recipient::Leader {
            topic,
            partition: *partition,
        };

        self.request_within(patience, &question, leader, |mut stub| async move {
            // An attempt that is cancelled stays undecided.
            attempts.lock().undecided += 1;
            let answer = stub.produce_at(request.clone()).await;
            let error = answer
                .as_ref()
                .ok()
                .and_then(|reply| reply.get_ref().error.as_ref());
            let is_decided = match &answer {
                Ok(_) => !error.is_some_and(|error| {
                    matches!(
                        error.code(),
                        ErrorCode::TimedOut | ErrorCode::LeadershipLost | ErrorCode::StorageError
                    )
                }),
                Err(status) => final_refusal(status).is_some() || failed_to_connect(status),
            };

            let mut attempts = attempts.lock();
            attempts.undecided -= usize::from(is_decided);
            attempts.next_offset = error.and_then(|error| error.next_offset);
            answer
        })
        .await
    }
}

/// Returns true if a call failed before its connection was open, so that the broker has not received it.
fn failed_to_connect(status: &tonic::Status) -> bool {
    std::iter::successors(status.source(), |error| (*error).source())
        .any(|error| error.is::<tonic::ConnectError>())
}
