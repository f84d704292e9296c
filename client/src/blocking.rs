//! A synchronous client. A background thread sends records, prefetches and sends heartbeats between calls.
//!
//! Each method has the same behaviour and errors as its async counterpart. Calling one inside a tokio runtime panics.

use crate::{
    Admin, Client, ClientConfig, CommitError, ConnectError, ConsumeError, ConsumedRecord, Consumer,
    ConsumerConfig, Delivery, DeliveryError, GroupConsumeError, GroupConsumer, GroupConsumerConfig,
    Producer, ProducerConfig, Record, SendError, StartAt, Table, Ticket,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A blocking wrapper around a [`Client`], or around a producer, consumer or admin client created from it. All wrappers
/// share a background thread, which stops when the last wrapper is dropped. Close producers and group consumers before
/// that.
#[derive(Clone, Debug)]
pub struct Blocking<T> {
    inner: T,
    runtime: Handle,
    keeps_running: Arc<oneshot::Sender<()>>,
}

/// Connects to a cluster through its bootstrap brokers, and blocks until one responds. See [`Client::connect`].
///
/// # Panics
/// If the background thread cannot be started.
pub fn connect(
    brokers: impl IntoIterator<Item = impl Into<String>>,
    config: ClientConfig,
) -> Result<Blocking<Client>, ConnectError> {
    let driven = Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime can be created");
    let runtime = driven.handle().clone();
    let (keeps_running, dropped) = oneshot::channel();
    let thread = std::thread::Builder::new().name("raftline-client".to_owned());
    thread
        .spawn(move || driven.block_on(dropped))
        .expect("a thread can be started");

    let inner = runtime.block_on(Client::connect(brokers, config))?;
    Ok(Blocking {
        inner,
        runtime,
        keeps_running: Arc::new(keeps_running),
    })
}

impl<T> Blocking<T> {
    /// Runs any async method of the wrapped value to completion: `admin.call(async |admin| admin.list_topics().await)`.
    pub fn call<R>(&mut self, call: impl AsyncFnOnce(&mut T) -> R) -> R {
        self.runtime.block_on(async { call(&mut self.inner).await })
    }

    fn wrap<U>(&self, make: impl FnOnce(&T) -> U) -> Blocking<U> {
        let _entered = self.runtime.enter();
        Blocking {
            inner: make(&self.inner),
            runtime: self.runtime.clone(),
            keeps_running: Arc::clone(&self.keeps_running),
        }
    }
}

impl Blocking<Client> {
    /// Creates a producer, which threads can share or clone.
    #[must_use]
    pub fn producer(&self, config: ProducerConfig) -> Blocking<Producer> {
        self.wrap(|client| client.producer(config))
    }

    /// Creates a consumer with no assigned partitions.
    #[must_use]
    pub fn consumer(&self, config: ConsumerConfig) -> Blocking<Consumer> {
        self.wrap(|client| client.consumer(config))
    }

    /// Creates a group consumer, which joins its group in the background.
    #[must_use]
    pub fn group_consumer(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = impl Into<String>>,
        config: GroupConsumerConfig,
    ) -> Blocking<GroupConsumer> {
        self.wrap(|client| client.group_consumer(group, topics, config))
    }

    /// Returns a handle to a table. Call its methods through [`Blocking::call`].
    #[must_use]
    pub fn table(&self, name: impl Into<String>) -> Blocking<Table> {
        self.wrap(|client| client.table(name))
    }

    /// Creates an admin client. Call its methods through [`Blocking::call`].
    #[must_use]
    pub fn admin(&self) -> Blocking<Admin> {
        self.wrap(Client::admin)
    }
}

impl Blocking<Producer> {
    /// Queues a record. Blocks while the producer is at its in-flight limit.
    pub fn send(&self, record: Record) -> Result<Blocking<Ticket>, SendError> {
        self.runtime
            .block_on(self.inner.send(record))
            .map(|ticket| self.wrap(|_| ticket))
    }

    /// Waits until every queued record is acknowledged or has failed.
    pub fn flush(&self) -> Result<(), DeliveryError> {
        self.runtime.block_on(self.inner.flush())
    }

    /// Stops accepting records and waits for the queued ones.
    pub fn close(self) -> Result<(), DeliveryError> {
        self.runtime.block_on(self.inner.close())
    }
}

impl Blocking<Ticket> {
    /// Waits until the record is acknowledged or has failed.
    pub fn wait(self) -> Result<Delivery, DeliveryError> {
        self.runtime.block_on(self.inner)
    }
}

impl Blocking<Consumer> {
    /// Assigns every partition of a topic, and returns the partition count.
    pub fn assign_topic(&mut self, topic: &str, start: StartAt) -> Result<u32, ConsumeError> {
        self.runtime.block_on(self.inner.assign_topic(topic, start))
    }

    /// Returns up to `records_max` records as soon as one is available, or none after `wait`.
    pub fn poll(
        &mut self,
        records_max: usize,
        wait: Duration,
    ) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        self.call(async |consumer| {
            tokio::time::timeout(wait, consumer.next_batch(records_max)).await
        })
        .unwrap_or(Ok(Vec::new()))
    }
}

impl Blocking<GroupConsumer> {
    /// Returns up to `records_max` records as soon as one is available, or none after `wait`. The records from the previous
    /// call now count as processed.
    pub fn poll(
        &mut self,
        records_max: usize,
        wait: Duration,
    ) -> Result<Vec<ConsumedRecord>, GroupConsumeError> {
        let first = self.runtime.block_on(self.inner.next_within(wait))?;
        Ok(first
            .map(|first| self.inner.batch_from(first, records_max))
            .unwrap_or_default())
    }

    /// Commits the offsets of the processed records.
    pub fn commit(&mut self) -> Result<(), CommitError> {
        self.runtime.block_on(self.inner.commit())
    }

    /// Commits the offsets of the processed records, and leaves the consumer group.
    pub fn close(self) -> Result<(), CommitError> {
        self.runtime.block_on(self.inner.close())
    }
}

impl Iterator for Blocking<Consumer> {
    type Item = Result<ConsumedRecord, ConsumeError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.runtime.block_on(self.inner.next()))
    }
}

impl Iterator for Blocking<GroupConsumer> {
    type Item = Result<ConsumedRecord, GroupConsumeError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.runtime.block_on(self.inner.next()))
    }
}
