//! The crate's entry point: a connection to a cluster, which creates producers, consumers and admin clients.

use crate::admin::Admin;
use crate::attempt::AttemptKind;
use crate::clock::{self, format_duration};
use crate::cluster::{Backoff, Cluster, time_left};
use crate::config::{
    ClientConfig, ConsumerConfig, GroupConsumerConfig, MissingTopic, ProducerConfig,
};
use crate::consumer::Consumer;
use crate::error::{Attempt, Attempts, ConnectError};
use crate::group_consumer::GroupConsumer;
use crate::producer::Producer;
use crate::table::{RedisTable, Table};
use crate::transactions::{Pipeline, TransactionConfig, TransactionError, TransactionalProducer};
use std::sync::Arc;

/// A connection to a cluster. Cheap to clone; all clones share connections and metadata.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::{Client, ClientConfig, ProducerConfig, Record};
///
/// let client = Client::connect(["127.0.0.1:9192"], ClientConfig::default()).await?;
/// let producer = client.producer(ProducerConfig::default());
/// let ticket = producer.send(Record::to("orders").value("first")).await?;
/// println!("stored at offset {}", ticket.await?.offset);
/// producer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) cluster: Arc<Cluster>,
}

impl Client {
    /// Connects through bootstrap brokers (the `host:port` of their gRPC listeners). One reachable broker is enough to
    /// discover the others. Retries for [`ClientConfig::connect_timeout`].
    ///
    /// # Errors
    /// No broker responded, an address is invalid, all addresses are Kafka listeners, or authentication failed.
    pub async fn connect(
        brokers: impl IntoIterator<Item = impl Into<String>>,
        config: ClientConfig,
    ) -> Result<Self, ConnectError> {
        let waited = config.connect_timeout;
        let deadline = clock::monotonic() + waited;
        let mut backoff = Backoff::new(&config);
        let cluster = Arc::new(Cluster::new(
            brokers.into_iter().map(Into::into).collect(),
            config,
        )?);

        let silent = |address: &String| Attempt {
            address: address.clone(),
            kind: AttemptKind::Other,
            reason: format!("no answer within {}", format_duration(waited)),
        };

        let mut tried = Attempts(cluster.bootstrap.iter().map(silent).collect());
        while let Some(time) = time_left(deadline) {
            match tokio::time::timeout(time, cluster.refresh(0, MissingTopic::Refuse)).await {
                Ok(Ok(_)) => return Ok(Self { cluster }),
                Ok(Err(attempts)) => {
                    tried = attempts;
                    if tried.all(AttemptKind::is_wrong_port) {
                        return Err(ConnectError::WrongPort { tried });
                    }

                    if tried.all(AttemptKind::is_not_authenticated) {
                        return Err(ConnectError::NotAuthenticated { tried });
                    }

                    tokio::time::sleep(
                        backoff
                            .next_delay()
                            .min(time_left(deadline).unwrap_or_default()),
                    )
                    .await;
                }
                Err(_) => break,
            }
        }

        Err(ConnectError::Unreachable { tried })
    }

    /// Creates a producer. Must be called within a tokio runtime, because it spawns a task.
    #[must_use]
    pub fn producer(&self, config: ProducerConfig) -> Producer {
        Producer::start(self.cluster.clone(), config, None)
    }

    /// Creates a producer that writes atomically to several partitions. It takes over the transactional id: earlier
    /// producers with that id are fenced, and their open transaction is aborted.
    ///
    /// # Errors
    /// [`TransactionError::Request`] if the id or the timeout is invalid, the client lacks the `Write` permission on
    /// the id, or no coordinator answered in time.
    pub async fn transactional_producer(
        &self,
        transactional_id: impl Into<String>,
        config: TransactionConfig,
    ) -> Result<TransactionalProducer, TransactionError> {
        TransactionalProducer::start(self, transactional_id.into(), config).await
    }

    /// Creates a consume-transform-produce loop, which joins `group` and commits its offsets in the transactions of
    /// `producer`. It reads committed records only, and ignores the `auto_commit` and `processed` settings. Must be
    /// called within a tokio runtime, because it spawns a task.
    #[must_use]
    pub fn pipeline(
        &self,
        producer: TransactionalProducer,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = impl Into<String>>,
        config: GroupConsumerConfig,
    ) -> Pipeline {
        Pipeline::new(
            producer,
            self.group_consumer(group, topics, Pipeline::consumer_config(config)),
        )
    }

    /// Creates a consumer with no assigned partitions.
    #[must_use]
    pub fn consumer(&self, config: ConsumerConfig) -> Consumer {
        Consumer::new(self.cluster.clone(), config)
    }

    /// Creates a consumer that shares these topics with the other members of its group. It joins in the background, and
    /// [`GroupConsumer::next`] reports any failure. Must be called within a tokio runtime, because it spawns a task.
    #[must_use]
    pub fn group_consumer(
        &self,
        group: impl Into<String>,
        topics: impl IntoIterator<Item = impl Into<String>>,
        config: GroupConsumerConfig,
    ) -> GroupConsumer {
        let topics = topics.into_iter().map(Into::into).collect();
        GroupConsumer::start(self, group.into(), topics, config)
    }

    /// Creates a group consumer for all current and future topics whose full name matches a regular expression.
    #[must_use]
    pub fn group_consumer_matching(
        &self,
        group: impl Into<String>,
        pattern: impl Into<String>,
        config: GroupConsumerConfig,
    ) -> GroupConsumer {
        self.group_consumer(group, None::<String>, config.pattern(pattern))
    }

    /// Returns a handle to a table, without checking that it exists. Keep or clone the handle, because it caches the
    /// address of the table's leader.
    #[must_use]
    pub fn table(&self, name: impl Into<String>) -> Table {
        Table::new(self.cluster.clone(), name.into())
    }

    /// Returns a handle to a Redis table, without checking that it exists.
    #[must_use]
    pub fn redis_table(&self, name: impl Into<String>) -> RedisTable {
        RedisTable::new(self.table(name))
    }

    /// Creates an admin client.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.cluster.clone())
    }
}
