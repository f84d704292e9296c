//! Reserves the memory of a table's answer before the answer is built. Every client request for a table passes here.
//!
//! A request carries the size that is reserved for it, also when it is forwarded. If the answer would be larger, the
//! state machine changes nothing, and returns only the size. The request then waits for that memory, and runs again.

use super::Tables;
use super::replicas::{TableMachine, TableReplicas};
use crate::admission::response_memory::{ResponseAccount, ResponseMemory};
use crate::limits::{
    POLLED_EVENTS_BYTES, TABLE_LARGE_GUESS_BYTES, TABLE_MEMORY_WAIT, TABLE_SMALL_GUESS_BYTES,
    TABLE_UNRESERVED_BYTES,
};
use raftline_proto::ids::GroupId;
use raftline_proto::table::WatchEvents;
use raftline_proto::time::Monotonic;
use raftline_tables::tables::{BoundedOperation, Operation, Outcome, TableError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The answer of an etcd table.
pub struct ReservedOutcome {
    /// Never `NeededBytes` or `Amplified`.
    pub outcome: Outcome,
    /// The answer's memory. Keep it until the encoded response is counted.
    pub memory: ResponseMemory,
    /// The size of the logged keys and values if much of it came from the table instead of the request. Otherwise 0.
    pub written_bytes: usize,
}

impl Tables {
    /// Executes a request of an etcd table. Retries until the deadline while that is safe. A poll without
    /// `is_announced` gets little memory, and only announces larger events. A very large answer is `Paged`; read it
    /// with [`Tables::pages`].
    ///
    /// # Errors
    /// Returns the table's error. `Unavailable` means that the request had no effect.
    pub async fn ask(
        &self,
        group: GroupId,
        operation: Operation,
        deadline: Option<Monotonic>,
        account: &Arc<ResponseAccount>,
    ) -> Result<ReservedOutcome, TableError> {
        match self
            .ask_whole(group, operation.clone(), deadline, account)
            .await
        {
            Err(TableError::ResponseTooLarge) => {
                Box::pin(self.ask_paged(group, operation, deadline, account)).await
            }
            answer => answer,
        }
    }

    /// Executes a range, put, delete or transaction, and asks for a `Paged` answer of any size.
    ///
    /// # Errors
    /// Fails like [`Tables::ask`].
    pub async fn ask_paged(
        &self,
        group: GroupId,
        operation: Operation,
        deadline: Option<Monotonic>,
        account: &Arc<ResponseAccount>,
    ) -> Result<ReservedOutcome, TableError> {
        let request = BoundedOperation {
            operation,
            reserved_bytes: None,
            is_paged: true,
        };
        let (outcome, memory) = self
            .etcd
            .ask_reserved(group, request, deadline, (account, 0))
            .await?;
        self.unpack(group, outcome, memory)
    }

    /// Executes a request for a caller that cannot read pages.
    ///
    /// # Errors
    /// Fails like [`Tables::ask`], and with `ResponseTooLarge` instead of paging.
    pub async fn ask_whole(
        &self,
        group: GroupId,
        operation: Operation,
        deadline: Option<Monotonic>,
        account: &Arc<ResponseAccount>,
    ) -> Result<ReservedOutcome, TableError> {
        let (outcome, memory) = match &operation {
            Operation::Poll(poll) if !poll.is_announced => {
                let wait = Duration::from_millis(poll.wait_ms.into());
                let polls = Arc::clone(&self.polls);
                let share = (POLLED_EVENTS_BYTES / Arc::strong_count(&polls))
                    .clamp(TABLE_UNRESERVED_BYTES, TABLE_SMALL_GUESS_BYTES);
                let request = BoundedOperation {
                    operation,
                    reserved_bytes: Some(share as u64),
                    is_paged: false,
                };
                (
                    self.etcd.ask(group, request, deadline, wait).await?,
                    account.empty(),
                )
            }
            _ => {
                let guess = guessed_bytes(&operation);
                self.etcd
                    .ask_reserved(group, operation.into(), deadline, (account, guess))
                    .await?
            }
        };

        self.unpack(group, outcome, memory)
    }

    /// Unwraps an amplified write, and notes where a paged answer can be read after a change of leader.
    fn unpack(
        &self,
        group: GroupId,
        outcome: Outcome,
        memory: ResponseMemory,
    ) -> Result<ReservedOutcome, TableError> {
        let (outcome, written_bytes) = match outcome {
            Outcome::Amplified(write) => (
                write.reply.and_then(|reply| reply.outcome),
                write.written_bytes,
            ),
            outcome => (Some(outcome), 0),
        };
        let mut outcome = outcome.ok_or(TableError::OutcomeUnknown)?;

        if let Outcome::Paged(answer)
        | Outcome::Poll(WatchEvents {
            paged: Some(answer),
            ..
        }) = &mut outcome
        {
            answer.leader = self.leader(group).map(|leader| leader.0);
        }

        Ok(ReservedOutcome {
            outcome,
            memory,
            written_bytes: usize::try_from(written_bytes).unwrap_or(usize::MAX),
        })
    }
}

impl<M: TableMachine> TableReplicas<M> {
    /// Executes a request with as much memory as its answer needs, starting with a guess of that size.
    pub async fn ask_reserved(
        &self,
        group: GroupId,
        request: M::Request,
        deadline: Option<Monotonic>,
        (account, guess): (&Arc<ResponseAccount>, usize),
    ) -> Result<(M::Outcome, ResponseMemory), TableError> {
        let mut memory = reserve_guess(account, guess);
        loop {
            let bounded = with_memory::<M>(request.clone(), &memory);
            let outcome = self.ask(group, bounded, deadline, Duration::ZERO).await?;
            let Some(needed) = M::needed_bytes(&outcome) else {
                return Ok((outcome, memory));
            };

            // The data can grow before the next attempt. With this margin, the attempts end at the size limit.
            let bytes = usize::try_from(needed + needed / 8).unwrap_or(usize::MAX);
            drop(memory);
            memory = Box::pin(self.reserve(account, bytes, deadline))
                .await
                .ok_or(TableError::ResponseMemoryFull)?;
        }
    }

    /// Executes a request once, without waiting for memory. The answer may only report the size that it needs.
    pub async fn ask_with_guess(
        &self,
        group: GroupId,
        request: M::Request,
        (account, guess): (&Arc<ResponseAccount>, usize),
    ) -> Result<(M::Outcome, ResponseMemory), TableError> {
        let memory = reserve_guess(account, guess);
        let bounded = with_memory::<M>(request, &memory);
        Ok((
            self.ask(group, bounded, None, Duration::ZERO).await?,
            memory,
        ))
    }

    async fn reserve(
        &self,
        account: &Arc<ResponseAccount>,
        bytes: usize,
        deadline: Option<Monotonic>,
    ) -> Option<ResponseMemory> {
        let wait = self
            .clock
            .no_later_than(deadline, TABLE_MEMORY_WAIT)
            .since(self.clock.monotonic());
        let reserving = timeout(wait, account.reserve(bytes));
        self.stop.run_until_cancelled(reserving).await?.ok()?.ok()
    }
}

fn with_memory<M: TableMachine>(request: M::Request, memory: &ResponseMemory) -> M::Request {
    M::with_reserved_bytes(request, memory.bytes().max(TABLE_UNRESERVED_BYTES) as u64)
}

fn reserve_guess(account: &Arc<ResponseAccount>, bytes: usize) -> ResponseMemory {
    account
        .try_reserve_spare(bytes)
        .or_else(|| account.try_reserve_spare(bytes.min(TABLE_SMALL_GUESS_BYTES)))
        .unwrap_or_else(|| account.empty())
}

fn guessed_bytes(operation: &Operation) -> usize {
    match operation {
        Operation::Range(range) if !range.range_end.is_empty() && range.limit != 1 => {
            TABLE_LARGE_GUESS_BYTES
        }
        Operation::Poll(_) | Operation::Page(_) => TABLE_LARGE_GUESS_BYTES,
        Operation::Put(put) if !put.prev_kv => 0,
        Operation::Range(_)
        | Operation::Put(_)
        | Operation::DeleteRange(_)
        | Operation::Txn(_)
        | Operation::TimeToLive(_)
        | Operation::Leases(_) => TABLE_SMALL_GUESS_BYTES,
        Operation::Compact(_)
        | Operation::Grant(_)
        | Operation::Revoke(_)
        | Operation::KeepAlive(_)
        | Operation::Snapshot(_)
        | Operation::Import(_)
        | Operation::Usage(_) => 0,
    }
}
