//! Where `raftline produce` queues its records: a plain producer, or one transaction.

use crate::output::note;
use anyhow::Context as _;
use raftline_client::{Producer, Record, Ticket, Transaction};

pub(super) enum Destination<'a> {
    Plain(Producer),
    Transaction(Transaction<'a>),
}

impl Destination<'_> {
    pub(super) async fn send(&self, record: Record) -> anyhow::Result<Ticket> {
        Ok(match self {
            Self::Plain(producer) => producer.send(record).await?,
            Self::Transaction(transaction) => transaction.send(record).await?,
        })
    }

    /// Commits the transaction, if there is one, or aborts it if `outcome` is an error.
    pub(super) async fn finish(self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        let Self::Transaction(transaction) = self else {
            return outcome;
        };
        if outcome.is_ok() {
            return Ok(transaction.commit().await?);
        }

        if let Err(error) = transaction.abort().await {
            note(&format!(
                "warning: the transaction may stay open until its timeout.\nCause: {error}"
            ));
        }
        outcome.context("the transaction was not committed")
    }
}
