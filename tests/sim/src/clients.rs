//! Simulated clients, which follow the rules of a real client library and learn about the cluster from its responses.

pub mod admin;
pub mod consumer;
pub mod eraser;
pub mod inquirer;
pub mod meddler;
pub mod member;
pub mod mover;
pub mod producer;
pub mod registrar;
pub mod replacer;

use std::time::Duration;

use bytes::Bytes;
use raftline_executor::payload::OutReply;
use raftline_machines::consumer_groups::types::{Answer, GroupRequest};
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::time::Monotonic;
use raftline_shard::image::Schemas;
use raftline_shard::types::{CoordinatorCommand, DeleteUpTo, Durability, OffsetQuery};

use super::random::Random;

/// The body of a client's request.
#[derive(Clone, Debug)]
pub enum Ask {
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
        /// The amount of data that completes the fetch early.
        bytes_min: u64,
        /// The size limit of the response.
        bytes_max: u64,
        /// The longest wait for `bytes_min`.
        wait: Duration,
    },
    /// Look up an offset of a partition.
    Offset { group: GroupId, query: OffsetQuery },
    /// Send a command to the controller.
    Coordinate(CoordinatorCommand),
    /// Delete the oldest records of a partition.
    Delete { group: GroupId, up_to: DeleteUpTo },
    /// Transfer the leadership of a group.
    Transfer(GroupId),
    /// Send a request to a consumer group's coordinator.
    Group(Box<GroupRequest>),
}

/// A request with its destination and correlation tag.
#[derive(Clone, Debug)]
pub struct Call {
    /// A number chosen by the client and echoed with the response.
    pub tag: u64,
    pub to: NodeId,
    pub ask: Ask,
}

/// A node's reply to a client.
#[derive(Clone, Debug)]
pub enum Response {
    /// A reply from a shard.
    Shard(OutReply),
    /// A reply from a group coordinator.
    Group(Answer),
}

/// The actions that a client requests after a wake-up or a response.
#[derive(Debug, Default)]
pub struct Wishes {
    /// The requests to send now, in order.
    pub calls: Vec<Call>,
    pub wake: Option<Monotonic>,
    /// A description of a response that no correct cluster would send. It fails the run.
    pub outrage: Option<String>,
}

impl Wishes {
    /// Requests a wake-up at `at`, unless an earlier one is already requested.
    pub fn wake_at(&mut self, at: Monotonic) {
        self.wake = Some(self.wake.map_or(at, |known| known.min(at)));
    }
}

/// The inputs that all clients share, such as the time, the random generator and the node list.
#[derive(Debug)]
pub struct Around<'a> {
    /// The current virtual time.
    pub now: Monotonic,
    /// The random generator shared by all clients.
    pub rng: &'a mut Random,
    /// All nodes of the cluster.
    pub nodes: &'a [NodeId],
    /// The timeout of a request.
    pub patience: Duration,
    /// True once the faults have stopped, so that clients finish their work.
    pub calm: bool,
    /// The latest schemas that any node has published.
    pub schemas: Schemas,
}

impl Around<'_> {
    /// Picks a random node.
    pub fn any_node(&mut self) -> NodeId {
        *self.rng.pick(self.nodes).expect("a cluster has nodes")
    }

    /// Returns `named`, or a random node if it is `None`.
    pub fn node_or_any(&mut self, named: Option<NodeId>) -> NodeId {
        named.unwrap_or_else(|| self.any_node())
    }

    /// Returns the time of the next retry, after a short random delay.
    pub fn backoff(&mut self) -> Monotonic {
        self.now + self.rng.span(Duration::from_millis(5), Duration::from_millis(40))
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
    Eraser(eraser::Eraser),
    /// Queries the offsets of one partition.
    Inquirer(inquirer::Inquirer),
    /// Creates, alters and deletes topics.
    Meddler(meddler::Meddler),
    /// Reassigns partitions.
    Mover(mover::Mover),
    /// Registers schemas.
    Registrar(registrar::Registrar),
    /// Sends the commands that replace disks and recover partitions.
    Replacer(replacer::Replacer),
    /// Takes part in a consumer group.
    Member(Box<member::Member>),
}

impl Client {
    /// Runs the client when its timer fires.
    pub fn wake(&mut self, around: &mut Around<'_>, wishes: &mut Wishes) {
        match self {
            Self::Producer(producer) => producer.wake(around, wishes),
            Self::Consumer(consumer) => consumer.wake(around, wishes),
            Self::Admin(admin) => admin.wake(around, wishes),
            Self::Eraser(eraser) => eraser.wake(around, wishes),
            Self::Inquirer(inquirer) => inquirer.wake(around, wishes),
            Self::Meddler(meddler) => meddler.wake(around, wishes),
            Self::Mover(mover) => mover.wake(around, wishes),
            Self::Registrar(registrar) => registrar.wake(around, wishes),
            Self::Replacer(replacer) => replacer.wake(around, wishes),
            Self::Member(member) => member.wake(around, wishes),
        }
    }

    /// Delivers a response, or `None` if the connection broke.
    pub fn answered(
        &mut self,
        tag: u64,
        response: Option<Response>,
        around: &mut Around<'_>,
        wishes: &mut Wishes,
    ) {
        let (reply, answer) = match response {
            Some(Response::Shard(reply)) => (Some(reply), None),
            Some(Response::Group(answer)) => (None, Some(answer)),
            None => (None, None),
        };
        match self {
            Self::Member(member) => member.answered(tag, answer, around, wishes),
            Self::Producer(producer) => producer.answered(tag, reply, around, wishes),
            Self::Consumer(consumer) => consumer.answered(tag, reply, around, wishes),
            Self::Admin(admin) => admin.answered(tag, reply, around, wishes),
            Self::Eraser(eraser) => eraser.answered(reply),
            Self::Inquirer(inquirer) => inquirer.answered(reply),
            Self::Meddler(meddler) => meddler.answered(tag, reply, around, wishes),
            Self::Mover(mover) => mover.answered(reply, around, wishes),
            Self::Registrar(registrar) => registrar.answered(tag, reply, around, wishes),
            Self::Replacer(replacer) => replacer.answered(tag, reply, around, wishes),
        }
    }
}
