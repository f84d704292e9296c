//! The client for programs without `async`. One thread of its own sends, reads ahead and heartbeats between their calls.
//!
//! Each method does what that of the wrapped type does, and fails as it does. None may be called from within a tokio runtime: it panics.

use crate::{
    Admin, Client, ClientConfig, CommitError, ConnectError, ConsumeError, ConsumedRecord, Consumer,
    ConsumerConfig, Delivery, DeliveryError, GroupConsumeError, GroupConsumer, GroupConsumerConfig, Producer,
    ProducerConfig, Record, SendError, StartAt, Ticket,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A [`Client`], or something that was made from one. The thread ends with the last of them: close producers and members before.
#[derive(Clone, Debug)]
pub struct Blocking<T> {
    inner: T,
    runtime: Handle,
    keeps_running: Arc<oneshot::Sender<()>>,
}

/// See [`Client::connect`].
///
/// # Panics
/// If the system gives no thread.
pub fn connect(
    brokers: impl IntoIterator<Item = impl Into<String>>,
    config: ClientConfig,
) -> Result<Blocking<Client>, ConnectError> {
    let driven = Builder::new_current_thread().enable_all().build().expect("a runtime can be made");
    let (runtime, (keeps_running, dropped)) = (driven.handle().clone(), oneshot::channel());
    let thread = std::thread::Builder::new().name("raftline-client".to_owned());
    thread.spawn(move || driven.block_on(dropped)).expect("a thread can be started");
    let inner = runtime.block_on(Client::connect(brokers, config))?;
    Ok(Blocking { inner, runtime, keeps_running: Arc::new(keeps_running) })
}

impl<T> Blocking<T> {
    /// Calls any method of what is wrapped, and waits for it: `admin.call(async |admin| admin.list_topics().await)`.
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
    /// Threads may share it, or clones of it.
    #[must_use]
    pub fn producer(&self, config: ProducerConfig) -> Blocking<Producer> {
        self.wrap(|client| client.producer(config))
    }

    /// With nothing assigned yet.
    #[must_use]
    pub fn consumer(&self, config: ConsumerConfig) -> Blocking<Consumer> {
        self.wrap(|client| client.consumer(config))
    }

    /// Joins in the background.
    #[must_use]
    pub fn group_consumer(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = impl Into<String>>,
        config: GroupConsumerConfig,
    ) -> Blocking<GroupConsumer> {
        self.wrap(|client| client.group_consumer(group, topics, config))
    }

    /// To be asked through [`Blocking::call`].
    #[must_use]
    pub fn admin(&self) -> Blocking<Admin> {
        self.wrap(Client::admin)
    }
}

impl Blocking<Producer> {
    /// Hands a record over, and waits only while too much is in flight.
    pub fn send(&self, record: Record) -> Result<Blocking<Ticket>, SendError> {
        self.runtime.block_on(self.inner.send(record)).map(|ticket| self.wrap(|_| ticket))
    }

    /// Waits until everything handed over is settled.
    pub fn flush(&self) -> Result<(), DeliveryError> {
        self.runtime.block_on(self.inner.flush())
    }

    /// Takes no more records, and waits for the rest.
    pub fn close(self) -> Result<(), DeliveryError> {
        self.runtime.block_on(self.inner.close())
    }
}

impl Blocking<Ticket> {
    /// Until the record is acknowledged or given up.
    pub fn wait(self) -> Result<Delivery, DeliveryError> {
        self.runtime.block_on(self.inner)
    }
}

impl Blocking<Consumer> {
    /// Reads every partition, and tells how many there are.
    pub fn assign_topic(&mut self, topic: &str, start: StartAt) -> Result<u32, ConsumeError> {
        self.runtime.block_on(self.inner.assign_topic(topic, start))
    }

    /// Up to `records_max` as soon as there is one; none after `wait`.
    pub fn poll(&mut self, records_max: usize, wait: Duration) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        self.call(async |consumer| tokio::time::timeout(wait, consumer.next_batch(records_max)).await)
            .unwrap_or(Ok(Vec::new()))
    }
}

impl Blocking<GroupConsumer> {
    /// Up to `records_max` as soon as there is one; none after `wait`. Those of the last call count as read.
    pub fn poll(
        &mut self,
        records_max: usize,
        wait: Duration,
    ) -> Result<Vec<ConsumedRecord>, GroupConsumeError> {
        let first = self.runtime.block_on(self.inner.next_within(wait))?;
        Ok(first.map(|first| self.inner.batch_from(first, records_max)).unwrap_or_default())
    }

    /// Commits what is processed.
    pub fn commit(&mut self) -> Result<(), CommitError> {
        self.runtime.block_on(self.inner.commit())
    }

    /// Commits, and leaves the group.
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
