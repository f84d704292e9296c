//! The test cluster: three nodes, the network between them, and a simulated clock.

use crate::conversations::log::{Payload, Stored, Text};
use crate::conversations::network_faults::NetworkFaults;
use crate::conversations::node::{Answer, Node, Outgoing};
use raftline_proto::entry::{BatchInfo, ProducerBatch};
use raftline_proto::ids::{BootId, GroupId, Incarnation, NodeId, Offset, ProducerId, TopicId};
use raftline_proto::metadata::BrokerRecord;
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_proto::transactions::BatchRole;
use raftline_proto::transactions::Isolation;
use raftline_raft::types::{Message, Role};
use raftline_shard::ShardConfig;
use raftline_shard::config::{Joined, Timings, TopicDefaults};
use raftline_shard::heartbeat::HeartbeatPayload;
use raftline_shard::types::Precondition;
use raftline_shard::types::{
    ControllerCommand, ControllerError, ControllerReply, Durability, Event, FetchError,
    FetchRequest, ProduceError, ProduceRequest, Produced, ReplicaDescription, Reply, RequestId,
    ServedBy, ShardAlarm, SideMessage,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of shards per node. With more than one, the paths between shards are tested too.
pub const SHARDS: u32 = 2;

/// A message between two nodes.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    Side {
        group: GroupId,
        message: SideMessage,
    },
    Heartbeat {
        boot: BootId,
        sign: HeartbeatPayload,
    },
    Raft {
        group: GroupId,
        message: Message,
        entries: Vec<Stored>,
    },
}

pub struct World {
    /// The limit on idempotent producers of the nodes that start from now on.
    pub producers_max: usize,
    pub nodes: BTreeMap<NodeId, Node>,
    pub now: Monotonic,
    /// The messages in flight, by delivery time and sequence number.
    wire: BTreeMap<(Monotonic, u64), (NodeId, NodeId, PeerMessage)>,
    sent: u64,
    /// The (from, to) pairs between which all messages are lost.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Groups whose messages are all lost.
    pub muted: BTreeSet<GroupId>,
    /// A replica whose Raft messages are lost in both directions, while its node stays reachable.
    pub cut_replica: Option<(GroupId, NodeId)>,
    /// If set, the network loses, duplicates and reorders messages.
    pub network_faults: Option<NetworkFaults>,
    pub answers: BTreeMap<RequestId, Answer>,
    pub alarms: Vec<(GroupId, ShardAlarm)>,
    /// The commands that shards sent to the controller. They are delivered once there is a controller.
    reports: Vec<ControllerCommand>,
    /// If true, the shards' commands to the controller are not delivered.
    pub holds_reports: bool,
    pub drained: usize,
    requests: u64,
    boots: u64,
    topics: u128,
    /// For each node that joined later, the metadata group's term and index at the time of its joining.
    pub joined: BTreeMap<NodeId, Joined>,
}

/// The way in which a node is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The process dies, and its disk keeps all writes. Peers see their connections refused.
    Killed,
    /// The machine loses power, and with it all unsynced writes. Peers are not notified.
    PowerCut,
}

pub const N1: NodeId = NodeId(1);
pub const N2: NodeId = NodeId(2);
pub const N3: NodeId = NodeId(3);

impl World {
    /// Starts three nodes.
    pub fn new() -> Self {
        let mut world = Self {
            nodes: [N1, N2, N3]
                .map(|id| (id, Node::new(id)))
                .into_iter()
                .collect(),
            now: Monotonic(1_000_000),
            wire: BTreeMap::new(),
            sent: 0,
            cut: BTreeSet::new(),
            muted: BTreeSet::new(),
            cut_replica: None,
            network_faults: None,
            answers: BTreeMap::new(),
            alarms: Vec::new(),
            reports: Vec::new(),
            holds_reports: false,
            producers_max: usize::MAX,
            drained: 0,
            requests: 0,
            boots: 0,
            topics: 0,
            joined: BTreeMap::new(),
        };

        for id in [N1, N2, N3] {
            world.start(id);
        }
        world
    }

    /// Starts another node, which the others do not know yet.
    pub fn add(&mut self, id: NodeId) {
        self.nodes.insert(id, Node::new(id));
        self.start(id);
    }

    /// Starts and registers three nodes.
    pub fn registered() -> Self {
        let mut world = Self::new();
        for node in [N1, N2, N3] {
            world
                .register(node, Incarnation(u64::from(node.get())))
                .expect("registers");
        }
        world
    }

    /// Starts a registered cluster with a one-partition topic, and returns that partition's group too.
    pub fn with_topic() -> (Self, GroupId) {
        let mut world = Self::registered();
        let group = world.create_topic("orders", 1);
        world.leader(group);
        (world, group)
    }

    fn clock(&self) -> Now {
        Now {
            monotonic: self.now,
            wall: Timestamp(
                1_700_000_000_000 + i64::try_from(self.now.0 / 1000).expect("not that long"),
            ),
        }
    }

    pub fn start(&mut self, id: NodeId) {
        self.boots += 1;
        let boot = BootId(self.boots);
        let now = self.clock();
        let joined = self.joined.get(&id).copied();
        let producers_max = self.producers_max;
        let config = |shard| ShardConfig {
            shard,
            shards: SHARDS,
            node: id,
            incarnation: Incarnation(u64::from(id.get())),
            boot,
            peers: vec![N1, N2, N3],
            joined,
            cluster_name: "test".to_owned(),
            cluster_id_seed: 0xc1,
            seed: u64::from(id.get()) * 1_000_003,
            timings: Timings::default(),
            in_flight_bytes_max: raftline_shard::limits::IN_FLIGHT_BYTES_MAX,
            producers_max,
            snapshot_after: 12,
            balances_new_cluster: false,
            confirms_metadata: false,
            topic_options: <_>::default(),
            defaults: TopicDefaults::default(),
        };

        self.node(id).start(config, now);
        self.connect(id);
    }

    fn connect(&mut self, id: NodeId) {
        for peer in self.running().into_iter().filter(|peer| *peer != id) {
            let now = self.now;
            self.node(peer)
                .with_heartbeats(|heartbeat, beats| heartbeat.connected(id, now, beats));
            self.node(id)
                .with_heartbeats(|heartbeat, beats| heartbeat.connected(peer, now, beats));
        }
    }

    pub fn end(&mut self, id: NodeId, how: End) {
        let node = self.node(id);
        assert!(node.process.take().is_some(), "does not run");
        if how == End::PowerCut {
            node.disk.power_cut();
            return;
        }
        for peer in self.running() {
            self.node(peer)
                .with_heartbeats(|heartbeat, beats| heartbeat.refused(id, beats));
        }
    }

    pub fn running(&self) -> Vec<NodeId> {
        self.nodes
            .values()
            .filter(|node| node.process.is_some())
            .map(|node| node.id)
            .collect()
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("one of three")
    }

    /// Drops all messages between `id` and the other nodes of the initial cluster, in both directions.
    pub fn isolate(&mut self, id: NodeId) {
        for peer in [N1, N2, N3].into_iter().filter(|peer| *peer != id) {
            self.cut.insert((id, peer));
            self.cut.insert((peer, id));
        }
    }

    pub fn heal(&mut self) {
        self.cut.clear();
    }

    pub fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        while self.advance(end) {}
        self.now = end;
    }

    /// Runs until `look` returns a value. Panics after ten simulated seconds.
    pub fn until<T>(&mut self, what: &str, mut look: impl FnMut(&mut Self) -> Option<T>) -> T {
        let end = self.now + Duration::from_secs(10);
        loop {
            if let Some(found) = look(self) {
                return found;
            }

            if !self.advance(end) {
                let describe =
                    |node: &Node| node.process.as_ref().map(|process| process.leaders.clone());
                let leaders: Vec<_> = self.nodes.values().map(describe).collect();
                panic!(
                    "{what}: not within ten seconds; leaders {leaders:?}, alarms {:?}",
                    self.alarms
                );
            }
        }
    }

    /// Advances to the next event. Returns false if there is none by `end`.
    fn advance(&mut self, end: Monotonic) -> bool {
        let wire = self.wire.first_key_value().map(|((at, _), _)| *at);
        let nodes = self
            .nodes
            .values()
            .filter_map(|node| node.deadline(self.now));
        let Some(next) = wire
            .into_iter()
            .chain(nodes)
            .min()
            .filter(|next| *next <= end)
        else {
            return false;
        };

        self.now = self.now.max(next);
        while let Some(entry) = self
            .wire
            .first_entry()
            .filter(|entry| entry.key().0 <= self.now)
        {
            let (from, to, message) = entry.remove();
            self.deliver(from, to, message);
        }

        let now = self.clock();
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            let mut out = Outgoing::default();
            if self
                .node(id)
                .deadline(now.monotonic)
                .is_some_and(|at| at <= now.monotonic)
            {
                self.node(id).turn(now, &mut out);
            }

            for (to, message) in out.messages {
                self.post(id, to, message);
            }

            for (request, answer) in out.answers {
                let before = self.answers.insert(request, answer);
                assert!(before.is_none(), "{request:?} was answered twice");
            }
            self.alarms.extend(out.alarms);
            self.reports.extend(out.reports);
            self.drained += out.drained;
        }

        self.report();
        true
    }

    fn report(&mut self) {
        if self.reports.is_empty() || self.holds_reports {
            return;
        }

        if let Some(leader) = self.find_leader(GroupId::METADATA) {
            let deadline = self.deadline(Duration::from_secs(5));
            for command in core::mem::take(&mut self.reports) {
                self.ask(leader, |request| Event::ControllerCommand {
                    request,
                    command: Box::new(command),
                    deadline,
                });
            }
        }
    }

    fn post(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        let delays = self
            .network_faults
            .as_mut()
            .map_or_else(|| vec![500], NetworkFaults::delays);
        for delay_us in delays {
            self.sent += 1;
            let at = self.now + Duration::from_micros(delay_us);
            self.wire
                .insert((at, self.sent), (from, to, message.clone()));
        }
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        let is_shunned = |group| {
            [from, to]
                .iter()
                .any(|node| self.cut_replica == Some((group, *node)))
        };
        let muted = matches!(message, PeerMessage::Raft { group, .. } if self.muted.contains(&group) || is_shunned(group));
        if muted || self.cut.contains(&(from, to)) || !self.nodes.contains_key(&to) {
            return;
        }

        let event = match message {
            PeerMessage::Heartbeat { boot, sign } => {
                let now = self.clock();
                let now = self.node(to).clocks(now);
                self.node(to).with_heartbeats(|heartbeat, beats| {
                    heartbeat.heard(from, boot, sign, now, beats)
                });
                return;
            }
            PeerMessage::Side { group, message } => Event::Side {
                from,
                group,
                message,
                payload: None,
            },
            PeerMessage::Raft {
                group,
                message,
                entries,
            } => Event::Peer {
                from,
                group,
                message,
                payload: (!entries.is_empty()).then(|| Payload::Entries(entries.clone())),
                entries: entries
                    .into_iter()
                    .map(|stored| stored.info)
                    .collect::<Vec<_>>()
                    .into(),
            },
        };

        self.node(to).submit(event);
    }

    pub fn request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    pub fn ask(
        &mut self,
        node: NodeId,
        make: impl FnOnce(RequestId) -> Event<Payload>,
    ) -> RequestId {
        let request = self.request();
        self.node(node).submit(make(request));
        request
    }

    pub fn answer(&mut self, request: RequestId) -> Answer {
        self.until("an answer", |world| world.answers.remove(&request))
    }

    pub fn shard_answer(&mut self, request: RequestId) -> Reply {
        match self.answer(request) {
            Answer::Shard(reply) => *reply,
            other => panic!("not the shard's answer: {other:?}"),
        }
    }

    pub fn deadline(&self, span: Duration) -> Monotonic {
        self.now + span
    }

    /// Waits for a leader that another node also recognises, if another node is running.
    pub fn leader(&mut self, group: GroupId) -> NodeId {
        self.until("a leader", |world| world.find_leader(group))
    }

    fn find_leader(&self, group: GroupId) -> Option<NodeId> {
        let views = |node: &Node| node.process.as_ref()?.leaders.get(&group).copied();
        let leads = |node: &&Node| views(node).is_some_and(|(role, _)| role == Role::Leader);
        let leader = self
            .nodes
            .values()
            .filter(leads)
            .map(|node| node.id)
            .find(|leader| {
                let follows =
                    |node: &&Node| views(node).is_some_and(|(_, known)| known == Some(*leader));
                self.nodes.values().filter(follows).count() >= self.running().len().min(2)
            })?;

        Some(leader)
    }

    pub fn command_on(
        &mut self,
        node: NodeId,
        command: ControllerCommand,
    ) -> Result<ControllerReply, ControllerError> {
        let deadline = self.deadline(Duration::from_secs(5));
        let request = self.ask(node, |request| Event::ControllerCommand {
            request,
            command: Box::new(command),
            deadline,
        });
        match self.shard_answer(request) {
            Reply::Controller(outcome) => outcome,
            other => panic!("not the controller's answer: {other:?}"),
        }
    }

    /// Sends a command to the current controller, and waits for the reply.
    pub fn command(
        &mut self,
        command: ControllerCommand,
    ) -> Result<ControllerReply, ControllerError> {
        let leader = self.leader(GroupId::METADATA);
        self.command_on(leader, command)
    }

    pub fn register(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Result<ControllerReply, ControllerError> {
        let grpc_address = format!("host-{node}:9000");
        let broker = BrokerRecord {
            node,
            incarnation,
            grpc_address,
            rack: None,
            machines: [].into(),
            kafka: [].into(),
        };
        self.command(ControllerCommand::RegisterBroker(broker))
    }

    /// Creates a topic with three replicas, and returns its first group once all running nodes know it.
    pub fn create_topic(&mut self, name: &str, partitions: u32) -> GroupId {
        let command = self.topic(name, Some(partitions), &[]);
        self.command(command).expect("creates the topic");
        self.group(name, 0)
    }

    pub fn topic(
        &mut self,
        name: &str,
        partitions: Option<u32>,
        configs: &[(&str, &str)],
    ) -> ControllerCommand {
        self.topics += 1;
        ControllerCommand::CreateTopic {
            id: TopicId(self.topics),
            name: name.to_owned(),
            partitions,
            replication: None,
            configs: configs
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            assignment: Vec::new(),
        }
    }

    /// Changes a topic's config.
    pub fn configure(&mut self, topic: &str, config: &str, value: &str) {
        let configs = [(config.to_owned(), Some(value.to_owned()))].into();
        let command = ControllerCommand::AlterTopic {
            name: topic.to_owned(),
            configs,
        };
        assert_eq!(self.command(command), Ok(ControllerReply::Done));
    }

    /// Returns a partition's group, once all running nodes know it.
    pub fn group(&mut self, name: &str, partition: usize) -> GroupId {
        self.until("the topic on every node", |world| {
            let mut found = None;
            for process in world
                .nodes
                .values()
                .filter_map(|node| node.process.as_ref())
            {
                for shard in &process.shards {
                    let image = shard.image();
                    let topic = image.topics.named(name)?;
                    found = Some(topic.partitions.get(partition)?.group);
                }
            }

            found
        })
    }

    pub fn produce_event(
        &mut self,
        group: GroupId,
        text: &str,
        sequence: Option<(u64, u16, u32)>,
        durability: Durability,
        wait: Duration,
    ) -> impl FnOnce(RequestId) -> Event<Payload> + use<> {
        let deadline = self.deadline(wait);
        let now = self.clock().wall;
        let batch = BatchInfo {
            batch_bytes: 61 + u32::try_from(text.len()).expect("short"),
            record_count: 1 + u32::try_from(text.matches(' ').count()).expect("short"),
            base_timestamp: now,
            max_timestamp: now,
            producer: sequence.map(|(id, epoch, base_sequence)| ProducerBatch {
                id: ProducerId(id),
                epoch,
                base_sequence,
            }),
            role: BatchRole::Plain,
        };

        let payload = Payload::Batch(text.to_owned());
        move |request| {
            let produce = ProduceRequest {
                request,
                group,
                in_term: None,
                batch,
                durability,
                deadline,
                precondition: Precondition::None,
            };
            Event::Produce { produce, payload }
        }
    }

    /// Sends a node a batch with one record per word of `text`, without waiting for the reply.
    pub fn send(&mut self, node: NodeId, group: GroupId, text: &str) -> RequestId {
        let make = self.produce_event(
            group,
            text,
            None,
            Durability::Quorum,
            Duration::from_secs(5),
        );
        self.ask(node, make)
    }

    pub fn send_with(
        &mut self,
        node: NodeId,
        group: GroupId,
        text: &str,
        sequence: (u64, u16, u32),
    ) -> RequestId {
        let make = self.produce_event(
            group,
            text,
            Some(sequence),
            Durability::Quorum,
            Duration::from_secs(5),
        );
        self.ask(node, make)
    }

    pub fn produced(&mut self, request: RequestId) -> Result<Produced, ProduceError> {
        match self.shard_answer(request) {
            Reply::Produced(outcome) => outcome,
            other => panic!("not a produce's answer: {other:?}"),
        }
    }

    /// Produces to the current leader, and waits for the reply.
    pub fn produce(&mut self, group: GroupId, text: &str) -> Result<Produced, ProduceError> {
        let leader = self.leader(group);
        let request = self.send(leader, group, text);
        self.produced(request)
    }

    pub fn produce_with(
        &mut self,
        group: GroupId,
        text: &str,
        sequence: (u64, u16, u32),
    ) -> Result<Produced, ProduceError> {
        let leader = self.leader(group);
        let request = self.send_with(leader, group, text, sequence);
        self.produced(request)
    }

    pub fn fetch_from(
        &mut self,
        node: NodeId,
        group: GroupId,
        from: u64,
        bytes_min: u64,
        wait: Duration,
    ) -> RequestId {
        let deadline = self.deadline(wait);
        let from = Offset(from);
        let bytes_max = 1 << 20;
        self.ask(node, |request| {
            Event::Fetch(FetchRequest {
                request,
                group,
                from,
                bytes_min,
                bytes_max,
                deadline,
                served_by: ServedBy::Leader,
                known_term: None,
                known_offsets: None,
                isolation: Isolation::ReadUncommitted,
            })
        })
    }

    /// Waits for a fetch's reply, and returns its batches and high watermark.
    pub fn fetched(&mut self, request: RequestId) -> Result<(Vec<Text>, Offset), FetchError> {
        match self.answer(request) {
            Answer::Records {
                texts,
                high_watermark,
                ..
            } => Ok((
                texts.into_iter().map(|(_, text)| text).collect(),
                high_watermark,
            )),
            Answer::Shard(reply) => match *reply {
                Reply::Fetched(Ok(empty)) => Ok((Vec::new(), empty.high_watermark)),
                Reply::Fetched(Err(error)) => Err(error),
                other => panic!("not a fetch's answer: {other:?}"),
            },
            answer @ (Answer::Offset(_) | Answer::Snapshot(_)) => {
                panic!("not a fetch's answer: {answer:?}")
            }
        }
    }

    /// Fetches all committed batches from the current leader.
    pub fn read_all(&mut self, group: GroupId) -> Vec<Text> {
        let leader = self.leader(group);
        let request = self.fetch_from(leader, group, 0, 0, Duration::ZERO);
        self.fetched(request).expect("the leader serves").0
    }

    pub fn describe(&mut self, node: NodeId, group: GroupId) -> Option<ReplicaDescription> {
        let request = self.ask(node, |request| Event::Describe { request, group });
        match self.shard_answer(request) {
            Reply::Described(described) => described.map(|described| *described),
            other => panic!("not a description: {other:?}"),
        }
    }

    /// Waits until all running replicas hold the same log, and returns its batches.
    pub fn converged(&mut self, group: GroupId) -> Vec<(Offset, Text)> {
        self.until("equal logs", |world| {
            let logs = world.nodes.values().filter(|node| node.process.is_some());
            let mut logs = logs.map(|node| {
                node.disk
                    .live
                    .get(&group)
                    .map(|files| files.log.entries.clone())
            });
            let first = logs.next()??;
            logs.all(|log| log.as_ref() == Some(&first)).then_some(())
        });

        let node = self.running()[0];
        self.node(node).disk.live[&group].log.texts()
    }

    /// Asserts that no shard reported a broken invariant.
    pub fn assert_no_alarms(&self) {
        assert_eq!(self.alarms, []);
    }
}
