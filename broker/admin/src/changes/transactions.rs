//! Plans the abort of a transaction.

use super::execution::Work;
use super::refusal::Refusal;
use super::{Planner, Step};
use crate::api_errors::{self, display_name};
use crate::findings::wording::counted;
use raftline_coordinators::transactions::record::TransactionState;
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::management::change::Kind;
use raftline_proto::time::Timestamp;
use raftline_services::transactions::Reach;

impl Planner<'_> {
    pub(super) async fn abort_transaction(&self, id: String) -> Result<Step, Refusal> {
        let found = self
            .call
            .broker
            .transactions
            .describe(&id, Reach::Anywhere)
            .await;
        let found = found.map_err(|error| api_errors::transaction(&id, error))?;
        if found.state != TransactionState::Ongoing {
            return Err(not_ongoing(&id).into());
        }

        // Before version 2 of Kafka's protocol, a producer keeps its epoch, so only the start tells transactions apart.
        let state = (
            found.producer.id.0,
            found.producer.epoch,
            found.started.map(Timestamp::get),
        );
        let object = format!("the transaction of {id}");
        let loss = format!(
            "Consumers that read committed records will never see what {object} has written to {}.",
            counted(found.participants.len(), "partition")
        );

        let work = Work::Abort {
            id: id.clone(),
            started: found.started,
        };
        let mut step = Step::new(
            Kind::AbortTransaction(id),
            ["Aborts", "Aborted"],
            &object,
            work,
        );
        step.plan.losses.push(loss);
        Ok(step.seeing(&state))
    }
}

pub(super) fn not_ongoing(id: &str) -> Error {
    let text = format!(
        "nothing was aborted, because transactional id `{}` has no ongoing transaction",
        display_name(id)
    );
    api_errors::error(ErrorCode::InvalidTransactionState, text)
}
