//! Where `raftline produce` queues its records: a plain producer, or one transaction.

use crate::support::failure::{Code, failure};
use crate::support::output::note;
use anyhow::Context as _;
use raftline_client::{Producer, Record, Ticket, Transaction, TransactionError};

pub(super) enum Destination<'a> {
    Plain(Producer),
    Transaction(Transaction<'a>),
}

impl Destination<'_> {
    pub(super) async fn send(&self, record: Record) -> anyhow::Result<Ticket> {
        Ok(match self {
            Self::Plain(producer) => producer.send(record).await?,
            Self::Transaction(transaction) => {
                transaction.send(record).await.map_err(with_advice)?
            }
        })
    }

    /// Commits the transaction, if there is one, or aborts it if `outcome` is an error.
    pub(super) async fn finish(self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        let Self::Transaction(transaction) = self else {
            return outcome;
        };
        if outcome.is_ok() {
            return transaction.commit().await.map_err(with_advice);
        }

        if let Err(error) = transaction.abort().await {
            note(&format!(
                "warning: the transaction may stay open until its timeout.\nCause: {error}"
            ));
        }
        outcome.context("the transaction was not committed")
    }
}

/// Names the flag for the timeout, where the client's message names a Rust field.
fn with_advice(error: impl Into<anyhow::Error>) -> anyhow::Error {
    let error = error.into();

    match error.downcast_ref() {
        Some(TransactionError::TimedOut { timeout }) => failure!(
            Code::of(error.as_ref()),
            "the transaction was aborted. If it was open for longer than {} s, raise --transaction-timeout. \
             Otherwise an operator aborted it",
            timeout.as_secs()
        ),
        _ => error,
    }
}
