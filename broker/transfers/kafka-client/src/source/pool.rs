//! The shared connections to a source. A request takes a connection out of the pool, and returns it when it is done.

use crate::connection::{Connection, Settings};
use crate::error::ClientError;
use crate::limits::{BROKERS_AT_ONCE, CALL_BYTES_MAX, CONNECT_STAGGER, IDLE_CONNECTIONS_MAX};
use crate::messages::partitions::GetMetadata;
use crate::messages::{Call, Request, TypedCall, single};
use crate::types::Metadata;
use crate::wire::{Budget, Result};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use raftline_kafka::error::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

pub(super) struct Pool {
    pub(super) settings: Arc<Settings>,
    bootstrap: Vec<String>,
    /// Further addresses from the latest metadata, for the time when the bootstrap brokers are down.
    discovered: Mutex<Vec<String>>,
    /// The least recently used connection is first.
    idle: Mutex<VecDeque<Connection>>,
}

impl Pool {
    pub(super) fn new(bootstrap: Vec<String>, settings: Settings) -> Self {
        Self {
            settings: Arc::new(settings),
            bootstrap,
            discovered: Mutex::default(),
            idle: Mutex::default(),
        }
    }

    pub(super) async fn metadata(&self, topics: Option<&[String]>) -> Result<Metadata> {
        let metadata = single(self.ask_any(&GetMetadata(topics), &[()]).await?)?;

        // A broker that has just started knows no brokers and no topics. Its topics must not count as deleted.
        if metadata.brokers.is_empty() {
            self.idle.lock().clear();
            return Err(ErrorCode::LeaderNotAvailable.into());
        }

        let others = metadata
            .brokers
            .values()
            .filter(|address| !self.bootstrap.contains(address));
        *self.discovered.lock() = others.take(BROKERS_AT_ONCE).cloned().collect();
        Ok(metadata)
    }

    /// Sends a request that every broker can answer. The connected brokers take turns, so that one with stale metadata
    /// does not answer every retry.
    pub(super) async fn ask_any<R: Request>(
        &self,
        request: &R,
        items: &[R::Item],
    ) -> Result<Vec<R::Answer>> {
        if items.is_empty() {
            return Ok(Vec::new());
        }

        let mut call = TypedCall::new(request, items);
        self.call_any(&mut call).await?;
        Ok(call.answers)
    }

    async fn call_any(&self, call: &mut dyn Call) -> Result<()> {
        let budget = Budget::new(CALL_BYTES_MAX);
        let idle = self.idle.lock().pop_front();
        if let Some(connection) = idle {
            match self.call(connection, call, &budget).await {
                Err(ClientError::Unreachable { .. } | ClientError::Timeout { .. }) => {}
                outcome => return outcome,
            }
        }

        let connection = self.open_any().await?;
        self.call(connection, call, &budget).await
    }

    pub(super) async fn ask<R: Request>(
        &self,
        address: &str,
        request: &R,
        items: &[R::Item],
        budget: &Budget,
    ) -> Result<Vec<R::Answer>> {
        let mut call = TypedCall::new(request, items);
        self.call_at(address, &mut call, budget).await?;
        Ok(call.answers)
    }

    pub(super) async fn call_at(
        &self,
        address: &str,
        call: &mut dyn Call,
        budget: &Budget,
    ) -> Result<()> {
        if let Some(connection) = self.take(address) {
            match self.call(connection, call, budget).await {
                // Brokers close idle connections.
                Err(ClientError::Unreachable { .. }) => {}
                outcome => return outcome,
            }
        }

        let connection = Connection::open(address, &self.settings).await?;
        self.call(connection, call, budget).await
    }

    fn take(&self, address: &str) -> Option<Connection> {
        let mut idle = self.idle.lock();
        let position = idle
            .iter()
            .rposition(|connection| connection.address == address)?;
        idle.remove(position)
    }

    async fn call(
        &self,
        mut connection: Connection,
        call: &mut dyn Call,
        budget: &Budget,
    ) -> Result<()> {
        let outcome = connection.perform(call, budget).await;

        let mut idle = self.idle.lock();
        if let Err(ClientError::Unreachable { .. } | ClientError::Timeout { .. }) = outcome {
            // Each other connection to a dead broker would cost another timeout.
            idle.retain(|other| other.address != connection.address);
        } else if connection.is_idle() {
            idle.push_back(connection);
        }

        if idle.len() > IDLE_CONNECTIONS_MAX {
            idle.pop_front();
        }
        outcome
    }

    /// Connects to the first broker that answers. If all fail, prefers an error that needs an operator's help.
    async fn open_any(&self) -> Result<Connection> {
        let addresses = [self.bootstrap.clone(), self.discovered.lock().clone()].concat();
        let mut untried = addresses.iter();
        let mut attempts = FuturesUnordered::new();
        let mut failures = Vec::new();

        loop {
            if let Some(address) = untried.next() {
                attempts.push(Connection::open(address, &self.settings));
            }

            match tokio::time::timeout(CONNECT_STAGGER, attempts.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error))) => failures.push(error),
                Ok(None) => break,
                Err(_) => {}
            }
        }

        let failure = failures.into_iter().min_by_key(ClientError::is_retriable);
        Err(failure.unwrap_or_else(|| {
            ClientError::Config("the source has no address: give one as HOST:PORT".to_owned())
        }))
    }
}
