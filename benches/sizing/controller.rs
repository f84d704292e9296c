//! A real controller shard whose disk completes every write at once, and one shard of another broker that follows its
//! metadata. The controller is the only metadata voter, and its queues to other brokers are always full.

use raftline_proto::ids::{BootId, EntryId, HardState, Incarnation, NodeId, Term};
use raftline_proto::metadata::BrokerRecord;
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_raft::types::{LogStart, ReplicateOutcome, Replicated};
use raftline_shard::config::{Timings, TopicDefaults};
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::{IN_FLIGHT_BYTES_MAX, SNAPSHOT_AFTER};
use raftline_shard::types::{
    ControllerCommand, Effect, Event, LivenessChange, OpenedGroup, Reply, RequestId,
};
use raftline_shard::{Shard, ShardConfig};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct Controller {
    shard: Shard,
    follower: Shard,
    requests: u64,
    term: Term,
    pub image: Arc<MetadataImage>,
    pub now: Now,
    pub alive: BTreeSet<NodeId>,
    pub turns: Stopwatch,
    pub follower_turns: Stopwatch,
}

/// The real time that a series of calls took.
#[derive(Default)]
pub struct Stopwatch {
    pub total: Duration,
    pub longest: Duration,
}

impl Stopwatch {
    pub fn time<T>(&mut self, work: impl FnOnce() -> T) -> T {
        #[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
        let start = Instant::now();
        let result = work();
        let elapsed = start.elapsed();

        self.total += elapsed;
        self.longest = self.longest.max(elapsed);
        result
    }
}

impl Controller {
    pub fn new(brokers: u32) -> Self {
        let mut controller = Self {
            // With this many shards, no partition belongs to the controller's.
            shard: Shard::new(config(NodeId(1), 0, u32::MAX)),
            follower: Shard::new(config(NodeId(2), 1, 3)),
            requests: 0,
            term: Term::ZERO,
            image: Arc::default(),
            now: Now {
                monotonic: Monotonic::ZERO,
                wall: Timestamp(1_800_000_000_000),
            },
            alive: BTreeSet::new(),
            turns: Stopwatch::default(),
            follower_turns: Stopwatch::default(),
        };

        let mut effects = Vec::new();
        controller.shard.start(&mut effects);
        let events = controller.perform(effects);
        controller.run(events);
        while controller.image.cluster.is_none() {
            controller.advance(Duration::from_secs(1));
        }

        controller.join(NodeId(1));
        controller.command(ControllerCommand::SetVoterCount { wanted: 1 });
        for node in 2..=brokers {
            controller.join(NodeId(node));
        }
        controller
    }

    pub fn join(&mut self, node: NodeId) {
        self.alive.insert(node);
        self.run(vec![Event::Liveness {
            peer: node,
            change: LivenessChange::Up,
        }]);

        self.command(ControllerCommand::RegisterBroker(BrokerRecord {
            node,
            incarnation: Incarnation(1),
            grpc_address: "127.0.0.1:9192".into(),
            kafka: [].into(),
            rack: Some(format!("rack-{}", node.0 % RACKS)),
            machines: [].into(),
        }));
    }

    pub fn lose(&mut self, node: NodeId) {
        self.alive.remove(&node);
        self.run(vec![Event::Liveness {
            peer: node,
            change: LivenessChange::Down,
        }]);
    }

    /// Commits a command in its own entry and image, which is the costliest case.
    pub fn command(&mut self, command: ControllerCommand) {
        self.requests += 1;
        self.run(vec![Event::ControllerCommand {
            request: RequestId(self.requests),
            command: Box::new(command),
            deadline: Monotonic(u64::MAX),
        }]);
    }

    /// Advances the simulated time, and runs the controller's periodic tasks.
    pub fn advance(&mut self, span: Duration) {
        self.now.monotonic = self.now.monotonic + span;
        self.now.wall.0 += i64::try_from(span.as_millis()).expect("a short span");
        self.run(Vec::new());
    }

    fn run(&mut self, mut events: Vec<Event<()>>) {
        loop {
            let mut effects = Vec::new();
            self.turns
                .time(|| self.shard.turn(self.now, [], events, &mut effects));

            events = self.perform(effects);
            if events.is_empty() {
                return;
            }
        }
    }

    fn perform(&mut self, effects: Vec<Effect<()>>) -> Vec<Event<()>> {
        let mut events = Vec::new();

        for effect in effects {
            match effect {
                Effect::Open { group, .. } => events.push(Event::Opened {
                    group,
                    recovered: Box::new(empty_log()),
                }),
                Effect::SaveHardState { group, hard_state } => {
                    self.term = hard_state.term;
                    events.push(Event::HardStateDurable { group, hard_state });
                }
                Effect::Append { entry, .. } => events.push(Event::LogDurable {
                    group: entry.header.group,
                    last: entry.header.id,
                }),
                Effect::Replicate {
                    group, to, from, ..
                } => {
                    let replicated = Replicated {
                        to,
                        term: self.term,
                        from,
                        up_to: from,
                        bytes: 0,
                        outcome: ReplicateOutcome::Busy,
                    };
                    events.push(Event::Replicated { group, replicated });
                }
                Effect::PublishImage(image) => {
                    self.image = Arc::clone(&image);
                    let mut ignored = Vec::<Effect<()>>::new();
                    self.follower_turns.time(|| {
                        self.follower
                            .turn(self.now, [], [Event::Image(image)], &mut ignored)
                    });
                }
                Effect::Reply {
                    reply: Reply::Controller(Err(error)),
                    ..
                } => panic!("the controller rejected a command: {error}"),
                _ => {}
            }
        }

        events
    }
}

fn empty_log() -> OpenedGroup {
    OpenedGroup {
        start_membership: None,
        hard_state: HardState::default(),
        commit_hint: EntryId::ZERO.index,
        start: LogStart::default(),
        last: EntryId::ZERO,
        torn: false,
        term_starts: Vec::new(),
    }
}

fn config(node: NodeId, shard: u32, shards: u32) -> ShardConfig {
    ShardConfig {
        shard,
        shards,
        node,
        incarnation: Incarnation(1),
        boot: BootId(1),
        peers: vec![NodeId(1)],
        joined: None,
        cluster_name: "bench".into(),
        cluster_id_seed: 1,
        seed: 1,
        timings: Timings::default(),
        in_flight_bytes_max: IN_FLIGHT_BYTES_MAX,
        producers_max: usize::MAX,
        snapshot_after: SNAPSHOT_AFTER,
        balances_new_cluster: true,
        confirms_metadata: false,
        topic_options: <_>::default(),
        defaults: TopicDefaults::default(),
    }
}

const RACKS: u32 = 5;
