//! Tables: one state machine for each local replica of a topic that is a table. Any broker accepts a request. It serves
//! a read from its own replica if it can, and forwards everything else to the leader.
//!
//! `replicas` delivers requests. [`reservations`] and [`shared_responses`] bound the memory of their answers.
//! [`pipeline`], `keyspace` and `splits` add what Redis tables and their regions need. [`feeds`] and [`mailbox`]
//! serve their blocked clients and subscribers, and [`tracking`] the clients that cache values. [`users`] and
//! `time_ledger` give each of their users a share.

pub mod feeds;
mod keyspace;
mod limits;
mod linked;
pub mod mailbox;
pub mod pages;
pub mod pipeline;
mod replicas;
pub mod reservations;
pub mod shared_responses;
mod splits;
mod time_ledger;
pub mod tracking;
pub mod users;

pub use linked::LinkedTableError;

use super::cluster::{Cluster, Reason, Refused, TopicError};
use super::local_node::LocalNode;
use super::machines::registry::MachineRegistry;
use super::machines::router::MachineRouter;
use super::machines::threads::Pool;
use super::machines::{MachineFactory, MachineKind};
use crate::budget_sizes::default_table_bytes;
use crate::limits::{FORWARDED_ANSWERS_BYTES, TABLE_REQUEST_TIMEOUT};
use futures_util::FutureExt as _;

use futures_util::future::BoxFuture;
use raftline_collections::Order;
use raftline_engine::telemetry::counters::Count;
use raftline_machines::machine::RuntimeConfig;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::table::{Usage, UsageRequest};
use raftline_proto::time::Monotonic;
use raftline_shard::image::TopicImage;
use raftline_shard::image::links::WriteFence;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_tables::redis::{self, Region, TimeShares};
use raftline_tables::tables::limits::{APPEND_TIMEOUT, is_nearly_full};
use raftline_tables::tables::{MemoryBudget, Operation, Outcome, Table};
use replicas::{TableMachine, TableReplicas};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use time_ledger::TimeLedger;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The broker options that concern tables.
#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    /// The memory that all table replicas may use together. `None` means half of the machine's memory.
    pub memory_bytes: Option<u64>,
    /// The name of the table that the etcd listener serves.
    pub etcd_table: String,
    /// The URL at which clients reach this broker's etcd listener, if it has one.
    pub etcd_url: Option<String>,
    /// The name of the table that the Redis listener serves.
    pub redis_table: String,
    /// The address at which clients reach this broker's Redis listener, if it has one.
    pub redis_address: Option<String>,
}

/// The service that runs this broker's table replicas, and routes requests to any table.
pub struct Tables {
    pub options: TableOptions,
    /// The names of the etcd and the Redis table of users without a binding.
    shared_tables: [Arc<str>; 2],
    pub memory: Arc<MemoryBudget>,
    /// The Redis commands and transactions that this broker has passed to regions.
    pub redis_steps: Count,
    /// Each blocked Redis client holds a clone, which counts them.
    pub redis_blocked: Arc<()>,
    /// Each Redis connection with subscriptions holds a clone.
    pub redis_subscribers: Arc<()>,
    /// The splits that this broker has completed.
    pub splits: Count,
    etcd: Arc<TableReplicas<Table>>,
    regions: Arc<TableReplicas<Region>>,
    feeds: Arc<feeds::FeedSet>,
    pub(crate) users: users::Users,
    /// Each poll of a watch holds a clone, which counts the polls.
    polls: Arc<()>,
    cluster: Arc<Cluster>,
    stop: CancellationToken,
    /// A lock that lets only one request at a time create a listener's table.
    creation: tokio::sync::Mutex<()>,
}

/// The reason why a table cannot be used.
#[derive(Debug)]
pub enum OpenError {
    /// The topic exists, but is not a table for this API.
    NotATable,
    /// The table is linked or read-only, so it serves no requests.
    ReadOnly(WriteFence),
    /// The topic does not exist, or could not be created.
    Topic(TopicError),
}

impl Tables {
    pub(crate) fn new(
        node: &LocalNode,
        options: TableOptions,
        registry: &mut MachineRegistry,
        router: &Arc<MachineRouter>,
        cluster: &Arc<Cluster>,
    ) -> Self {
        let memory = Arc::new(MemoryBudget::new(
            options.memory_bytes.unwrap_or_else(default_table_bytes),
        ));
        let for_etcd = Arc::clone(&memory);
        let for_redis = Arc::clone(&memory);
        let ledger = Arc::new(TimeLedger::new(node.clock));
        let time_shares: Arc<dyn TimeShares> = Arc::<TimeLedger>::clone(&ledger);
        let tracked_bytes = Arc::new(AtomicUsize::new(0));

        let etcd = replicas(
            (node, registry, router),
            &ledger,
            Pool::Etcd,
            |topic| TableKind::of(&topic.configs) == Some(TableKind::Etcd),
            Box::new(move |image, _, _| {
                Table::new(
                    image.cluster.as_ref().map_or(0, |(id, _)| id.0),
                    Arc::clone(&for_etcd),
                )
            }),
        );

        let regions = replicas(
            (node, registry, router),
            &ledger,
            Pool::Redis,
            |topic| TableKind::of(&topic.configs).is_some_and(TableKind::is_redis),
            Box::new(move |_, _, partition| {
                let region = Region::new(partition, Arc::clone(&for_redis))
                    .with_time_shares(Arc::clone(&time_shares))
                    .with_tracked_bytes(Arc::clone(&tracked_bytes));
                #[cfg(feature = "lua")]
                let region = region.with_engine(Box::<raftline_lua::LuaEngine>::default());
                region
            }),
        );
        let cluster = Arc::clone(cluster);
        let stop = node.stop.clone();
        let (redis_steps, splits, creation) = Default::default();

        Self {
            shared_tables: [&options.etcd_table, &options.redis_table]
                .map(|name| name.as_str().into()),
            options,
            memory,
            redis_steps,
            splits,
            etcd,
            regions,
            feeds: Arc::default(),
            users: users::Users::default(),
            polls: Arc::default(),
            redis_blocked: Arc::default(),
            redis_subscribers: Arc::default(),
            cluster,
            stop,
            creation,
        }
    }

    /// Returns the number of this broker's Redis clients that wait in a blocking command.
    pub fn blocked_clients(&self) -> u64 {
        Arc::strong_count(&self.redis_blocked) as u64 - 1
    }

    /// Returns the number of this broker's Redis connections that have subscriptions.
    pub fn subscribers(&self) -> u64 {
        Arc::strong_count(&self.redis_subscribers) as u64 - 1
    }

    /// Starts the task that splits this broker's regions, until the process stops.
    pub(crate) fn spawn_tasks(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        tasks.spawn(Arc::clone(self).run_splits().boxed());
    }

    /// Returns the Raft group of the named etcd table.
    ///
    /// # Errors
    /// Fails if there is no such table.
    pub fn find(&self, name: &str) -> Result<GroupId, OpenError> {
        let topic = self.topic(name, TableKind::Etcd)?;
        topic
            .partitions
            .first()
            .map(|partition| partition.group)
            .ok_or(OpenError::NotATable)
    }

    /// Returns the name of the table that a listener serves to a principal: the bound table, even if it was deleted, or
    /// else the listener's. After a start, wait for `NodeView::current` first.
    pub fn table_of(&self, principal: &str, kind: TableKind) -> Arc<str> {
        self.etcd.view.with_image(|image| {
            let bound = image.access.bound_table(principal, kind.api());
            Arc::clone(bound.unwrap_or_else(|| self.shared_table(kind)))
        })
    }

    fn shared_table(&self, kind: TableKind) -> &Arc<str> {
        let [etcd, redis] = &self.shared_tables;
        if kind.is_redis() { redis } else { etcd }
    }

    /// Creates a listener's table, unless a topic with that name exists. Any other table is only looked up, so a user
    /// cannot recreate a bound table that was deleted.
    ///
    /// # Errors
    /// Fails if the controller rejects the table or cannot be reached.
    pub fn create_if_missing<'a>(
        &'a self,
        name: &'a str,
        kind: TableKind,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, Result<(), OpenError>> {
        Box::pin(async move {
            if name != &**self.shared_table(kind) {
                return self.topic(name, kind).map(drop);
            }

            let deadline = Some(
                self.etcd
                    .clock
                    .no_later_than(deadline, TABLE_REQUEST_TIMEOUT),
            );
            let _alone = self.creation.lock().await;

            if self.cluster.topic(name).is_some() {
                return Ok(());
            }

            let command = self.cluster.create_topic_command(
                name.to_owned(),
                (1, 0),
                kind.configs(),
                Vec::new(),
            );
            let created = match self.cluster.execute(command, deadline).await {
                // Another broker has just created the table, or this broker's metadata is behind.
                Err(exists) if exists.reason == Reason::TopicExists => {
                    self.cluster.confirmed_image(deadline).await.map(drop)
                }
                created => created.map(drop),
            };

            created.map_err(|refused: Refused| OpenError::Topic(TopicError::Refused(refused)))
        })
    }

    /// Returns the leader of a table or region, as far as this broker knows.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.etcd.leader(group)
    }

    /// Returns the name and size of each table that serves requests on this broker, largest first. A sharded table is
    /// described by its largest local region, which is the first to reach the quota, and by the keys of all.
    pub async fn usages(&self) -> Vec<(String, Usage)> {
        let mut usages = BTreeMap::<String, Usage>::new();
        for (name, outcome) in self
            .etcd
            .ask_all(
                Operation::Usage(UsageRequest {
                    linearizable: false,
                })
                .into(),
            )
            .await
        {
            if let Outcome::Usage(usage) = outcome {
                usages.insert(name, usage);
            }
        }

        for (name, outcome) in self
            .regions
            .ask_all(redis::Operation::Usage(<_>::default()))
            .await
        {
            if let redis::Outcome::Usage(region) = outcome {
                let usage = usages.entry(name).or_default();
                usage.bytes = usage.bytes.max(region.bytes);
                usage.quota_bytes = region.quota_bytes;
                usage.keys += region.keys;
            }
        }

        let mut usages: Vec<_> = usages.into_iter().collect();
        usages.order_by_key(|(_, usage)| std::cmp::Reverse(usage.bytes));
        usages
    }

    /// Returns health warnings about the local replicas that will soon reject writes.
    pub fn warnings(&self) -> BTreeSet<String> {
        let mut warnings = BTreeSet::new();
        for (name, status) in self
            .etcd
            .machines
            .statuses()
            .into_iter()
            .chain(self.regions.machines.statuses())
        {
            if status.is_nearly_full {
                warnings.insert(format!(
                    "the table `{name}` has used over 90 % of its quota. A full table rejects new keys, \
                     leases and locks. Delete keys, or raise the topic config raftline.table.quota.bytes"
                ));
            }
        }

        if is_nearly_full(
            self.memory.content_bytes(),
            self.memory.growth_limit_bytes(),
        ) {
            let text = "the tables on this broker have used over 90 % of the memory available for their keys. \
                 Writes are rejected when that memory is full: delete keys, or raise --table-memory";
            warnings.insert(text.to_owned());
        }

        warnings
    }

    /// Looks up a table that serves the same API as `kind`.
    fn topic(&self, name: &str, kind: TableKind) -> Result<Arc<TopicImage>, OpenError> {
        let topic = self.cluster.find(name).map_err(OpenError::Topic)?;
        let is_usable =
            TableKind::of(&topic.configs).is_some_and(|found| found.is_redis() == kind.is_redis());
        if !is_usable {
            return Err(OpenError::NotATable);
        }

        match topic.write_fence() {
            Some(fence) => Err(OpenError::ReadOnly(fence)),
            None => Ok(topic),
        }
    }
}

fn replicas<M: TableMachine>(
    (node, registry, router): (&LocalNode, &mut MachineRegistry, &Arc<MachineRouter>),
    ledger: &Arc<TimeLedger>,
    pool: Pool,
    is_bound_to: fn(&TopicImage) -> bool,
    make: MachineFactory<M>,
) -> Arc<TableReplicas<M>> {
    let pace = RuntimeConfig {
        append_timeout: APPEND_TIMEOUT,
        snapshot_after: u64::MAX,
    };
    let kind = MachineKind {
        name: "key-value table",
        pool,
        is_bound_to,
        follows_topics: false,
        caller: None,
        pace,
        make,
    };

    let replicas = TableReplicas {
        machines: registry.register(kind),
        router: Arc::clone(router),
        view: Arc::clone(&node.view),
        clock: node.clock,
        own: node.identity.node(),
        stop: node.stop.clone(),
        ledger: Arc::clone(ledger),
        forwarded_memory: Arc::new(Semaphore::new(FORWARDED_ANSWERS_BYTES as usize)),
    };

    registry.route(M::CALL, replicas, |replicas, group, request| {
        replicas.answer_forwarded(group, request)
    })
}
