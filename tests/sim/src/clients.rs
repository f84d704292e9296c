//! Simulated clients, which follow the rules of a real client library and learn about the cluster from its responses.

pub mod aborted_filter;
pub mod admin;
pub mod consumer;
pub mod counter_user;
pub mod group_member;
pub mod offset_prober;
pub mod operator;
pub mod producer;
pub mod reassigner;
pub mod record_deleter;
mod redis_commands;
mod redis_feed;
pub mod redis_user;
pub mod schema_registrar;
pub mod share_consumer;
pub mod table_user;
pub mod topic_admin;
pub mod transactional_app;
mod transactional_producer;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftline_applications::messages;
use raftline_coordinators::consumer_groups::types::{Answer, GroupRequest};
use raftline_coordinators::shares::queue::AcquiredRange;
use raftline_coordinators::transactions::types::TransactionAnswer;
use raftline_executor::payload::OutReply;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_shard::image::{Schemas, TopicImage};
use raftline_shard::types::{ControllerCommand, DeleteUpTo, Durability, OffsetQuery};
use raftline_tables::redis::RegionAnswer;
use raftline_tables::tables::{Operation, TableAnswer};

use super::facts::transactions::TransactionFact;
use super::random::Random;

/// The body of a client's request.
#[derive(Clone, Debug)]
pub enum Request {
    /// Append a batch to a partition.
    Produce {
        group: GroupId,
        batch: Bytes,
        info: BatchInfo,
        /// The durability required before the acknowledgement.
        durability: Durability,
    },
    Fetch {
        group: GroupId,
        /// The first offset to return.
        from: Offset,
        /// The latest leader epoch that the client knows.
        known_term: Option<Term>,
        /// The number of bytes at which the broker answers the fetch without waiting longer.
        bytes_min: u64,
        /// The size limit of the response.
        bytes_max: u64,
        /// The longest wait for `bytes_min`.
        wait: Duration,
        isolation: Isolation,
    },
    /// Look up an offset of a partition.
    Offset { group: GroupId, query: OffsetQuery },
    /// Send a command to the controller.
    Controller(ControllerCommand),
    /// Delete the oldest records of a partition.
    Delete { group: GroupId, up_to: DeleteUpTo },
    /// Transfer the leadership of a Raft group.
    Transfer(GroupId),
    /// Send a request to a consumer group's coordinator.
    Group(Box<GroupRequest>),
    /// Send a request to a table's replica.
    Table(Box<Operation>),
    /// Send a request to a replica of the counter.
    Counter(Box<messages::Request>),
    /// Send a request to a replica of a Redis table's region.
    Region(Box<redis_user::RegionCall>),
    /// Acknowledge and fetch records of the share group.
    Share(Box<share_consumer::ShareCall>),
    /// Send a transactional producer's request to its coordinator or to a partition.
    Transactional(Box<transactional_app::TransactionalRequest>),
}

/// A request with its destination and correlation tag.
#[derive(Clone, Debug)]
pub struct Call {
    /// A number chosen by the client and echoed with the response.
    pub tag: u64,
    pub to: NodeId,
    pub ask: Request,
}

/// A node's reply to a client.
#[derive(Clone, Debug)]
pub enum Response {
    /// A reply to a request about a partition or the cluster's metadata.
    Shard(OutReply),
    /// A reply from a group coordinator.
    Group(Answer),
    /// A reply from a table's replica.
    Table(TableAnswer),
    /// A reply from a replica of the counter.
    Counter(messages::Answer),
    /// A reply from a replica of a Redis table's region.
    Region(RegionAnswer),
    /// The records that a share group's consumer has acquired.
    Share(Vec<AcquiredRange>),
    /// A reply from a transaction coordinator, or its refusal to verify a write.
    Transaction(TransactionAnswer),
}

/// The actions that a client requests after a wake-up or a response.
#[derive(Debug, Default)]
pub struct ClientOutput {
    /// The requests to send now, in order.
    pub calls: Vec<Call>,
    pub wake: Option<Monotonic>,
    /// A description of a response that no correct cluster would send. It fails the run.
    pub violation: Option<String>,
    /// The steps that transactions took, each with its transaction's number.
    pub facts: Vec<(u64, TransactionFact)>,
}

impl ClientOutput {
    /// Requests a wake-up at `at`, unless an earlier one is already requested.
    pub fn wake_at(&mut self, at: Monotonic) {
        self.wake = Some(self.wake.map_or(at, |known| known.min(at)));
    }
}

/// The inputs that all simulated clients share, such as the time, the random generator and the node list.
#[derive(Debug)]
pub struct ClientEnv<'a> {
    /// The current virtual time.
    pub now: Monotonic,
    /// The random generator shared by all clients.
    pub rng: &'a mut Random,
    /// All nodes of the cluster.
    pub nodes: &'a [NodeId],
    /// The timeout of a request.
    pub timeout: Duration,
    /// True once the faults have stopped, so that clients finish their work.
    pub faults_ended: bool,
    /// The newest contents of the schema registry that any node has seen.
    pub schemas: Schemas,
    /// The newest metadata of the Redis table, if there is one.
    pub redis_table: Option<Arc<TopicImage>>,
    /// In a run with unsafe recoveries, the committed end of each partition that consumer groups read. A recovery rightly
    /// moves back any offset beyond that end.
    pub group_ends: Option<Vec<i64>>,
}

impl ClientEnv<'_> {
    /// Picks a random node.
    pub fn any_node(&mut self) -> NodeId {
        *self.rng.pick(self.nodes).expect("a cluster has nodes")
    }

    /// Returns the node in `named`, such as a leader named in a response, or a random node if it is `None`.
    pub fn node_or_any(&mut self, named: Option<NodeId>) -> NodeId {
        named.unwrap_or_else(|| self.any_node())
    }

    /// Returns the time of the next retry, after a short random delay.
    pub fn backoff(&mut self) -> Monotonic {
        self.now
            + self
                .rng
                .span(Duration::from_millis(5), Duration::from_millis(40))
    }
}

/// A simulated application or operator.
#[derive(Debug)]
pub enum Client {
    /// Writes to one partition.
    Producer(producer::Producer),
    /// Reads one partition.
    Consumer(consumer::Consumer),
    /// Creates topics and registers brokers.
    Admin(admin::Admin),
    /// Deletes the oldest records of one partition.
    RecordDeleter(record_deleter::RecordDeleter),
    /// Queries the offsets of one partition.
    OffsetProber(offset_prober::OffsetProber),
    /// Creates, alters and deletes topics.
    TopicAdmin(topic_admin::TopicAdmin),
    /// Reassigns partitions.
    Reassigner(reassigner::Reassigner),
    /// Registers schemas.
    Registrar(schema_registrar::Registrar),
    /// Sends the commands that replace disks and recover partitions.
    Operator(operator::Operator),
    /// Takes part in a consumer group.
    Member(Box<group_member::Member>),
    /// Reads, writes or watches a table.
    TableUser(table_user::TableUser),
    /// Increments and reads the counter.
    CounterUser(counter_user::CounterUser),
    /// Reads, writes or splits a Redis table.
    RedisUser(Box<redis_user::RedisUser>),
    /// Takes part in a share group.
    ShareConsumer(share_consumer::ShareConsumer),
    /// Writes to several partitions in transactions.
    TransactionalApp(Box<transactional_app::TransactionalApp>),
}

impl Client {
    /// Lets the client act because its timer has fired. The client adds its requests to `output`.
    pub fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        match self {
            Self::Producer(producer) => producer.wake(around, output),
            Self::Consumer(consumer) => consumer.wake(around, output),
            Self::Admin(admin) => admin.wake(around, output),
            Self::RecordDeleter(eraser) => eraser.wake(around, output),
            Self::OffsetProber(inquirer) => inquirer.wake(around, output),
            Self::TopicAdmin(meddler) => meddler.wake(around, output),
            Self::Reassigner(mover) => mover.wake(around, output),
            Self::Registrar(registrar) => registrar.wake(around, output),
            Self::Operator(replacer) => replacer.wake(around, output),
            Self::Member(member) => member.wake(around, output),
            Self::TableUser(user) => user.wake(around, output),
            Self::CounterUser(user) => user.wake(around, output),
            Self::RedisUser(user) => user.wake(around, output),
            Self::ShareConsumer(consumer) => consumer.wake(around, output),
            Self::TransactionalApp(app) => app.wake(around, output),
        }
    }

    /// Passes a response to the client. `None` stands for a broken connection.
    pub fn on_response(
        &mut self,
        tag: u64,
        response: Option<Response>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if let Self::TransactionalApp(app) = self {
            return app.on_response(tag, response.as_ref(), around, output);
        }
        if let Self::CounterUser(user) = self {
            return user.on_response(tag, response, around, output);
        }
        if let Self::RedisUser(user) = self {
            return user.on_response(tag, response, around, output);
        }
        if let Self::ShareConsumer(consumer) = self {
            return consumer.on_response(tag, response, around, output);
        }

        let (reply, answer, of_table) = match response {
            Some(Response::Shard(reply)) => (Some(reply), None, None),
            Some(Response::Group(answer)) => (None, Some(answer), None),
            Some(Response::Table(answer)) => (None, None, Some(answer)),
            Some(
                Response::Transaction(_)
                | Response::Region(_)
                | Response::Share(_)
                | Response::Counter(_),
            )
            | None => (None, None, None),
        };

        match self {
            Self::TransactionalApp(_)
            | Self::RedisUser(_)
            | Self::ShareConsumer(_)
            | Self::CounterUser(_) => {}
            Self::TableUser(user) => user.on_response(tag, of_table, around, output),
            Self::Member(member) => member.on_response(tag, answer, around, output),
            Self::Producer(producer) => producer.on_response(tag, reply, around, output),
            Self::Consumer(consumer) => consumer.on_response(tag, reply, around, output),
            Self::Admin(admin) => admin.on_response(tag, reply, around, output),
            Self::RecordDeleter(eraser) => eraser.on_response(reply),
            Self::OffsetProber(inquirer) => inquirer.on_response(reply),
            Self::TopicAdmin(meddler) => meddler.on_response(tag, reply, around, output),
            Self::Reassigner(mover) => mover.on_response(reply, around, output),
            Self::Registrar(registrar) => registrar.on_response(tag, reply, around, output),
            Self::Operator(replacer) => replacer.on_response(tag, reply, around, output),
        }
    }
}
