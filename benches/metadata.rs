//! Measures the CPU cost of a metadata change, in a cluster with no topics and in one with 10,000. The cost covers the
//! controller's work from command to reply, and the work of a second shard (a set of partitions on one thread) that
//! applies the new metadata. Only the ratio `10,000 / 0` is comparable between machines.
//!
//! `just bench metadata`

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use raftline_proto::entry::{EntryBody, EntryHeader, EntryInfo, EntryKind};
use raftline_proto::ids::{
    BootId, ClusterId, EntryId, GroupId, HardState, Incarnation, Index, NodeId, Offset, Term,
    TopicId,
};
use raftline_proto::metadata::{BrokerRecord, MetadataRecord, PartitionRecord};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_raft::types::LogStart;
use raftline_shard::config::{Timings, TopicDefaults};
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use raftline_shard::types::{ControllerCommand, Effect, Event, OpenedGroup, RequestId};
use raftline_shard::{Shard, ShardConfig};
use std::collections::BTreeMap;

/// The number of partitions per topic.
const PARTITIONS: u64 = 6;

/// A broker with two shards, whose disk operations complete instantly. All partitions are placed on another broker, so
/// that the cost of hosting them is not measured.
struct Broker {
    shards: [Shard; 2],
    now: Now,
}

impl Broker {
    fn with_topics(count: u64) -> Self {
        let shards = [0, 1].map(|shard| Shard::new(config(shard)));
        let now = Now {
            monotonic: Monotonic::ZERO,
            wall: Timestamp(1_800_000_000_000),
        };
        let mut broker = Self { shards, now };
        let mut effects = Vec::new();
        broker.shards[0].start(&mut effects);
        broker.run(effects, &history(count));

        while broker.shards[0].image().cluster.is_none()
            || broker.shards[1].image().topics.len() as u64 != count
        {
            broker.now.monotonic = broker.shards[0]
                .deadline()
                .expect("it campaigns")
                .max(broker.now.monotonic);
            broker.turn([]);
        }

        broker
    }

    fn turn(&mut self, events: impl IntoIterator<Item = Event<()>>) {
        let mut effects = Vec::new();
        self.shards[0].turn(self.now, [], events, &mut effects);
        self.run(effects, &[]);
    }

    /// Performs the I/O that the shard requested in `effects` and feeds the results back to the shard, until it
    /// requests no more.
    fn run(&mut self, mut effects: Vec<Effect<()>>, found: &[EntryInfo]) {
        while !effects.is_empty() {
            let mut events = Vec::new();
            for effect in effects.drain(..) {
                match effect {
                    Effect::Open { group, .. } => events.extend(opened(group, found)),
                    Effect::SaveHardState { group, hard_state } => {
                        events.push(Event::HardStateDurable { group, hard_state });
                    }
                    Effect::Append { entry, .. } => {
                        events.push(Event::LogDurable {
                            group: entry.header.group,
                            last: entry.header.id,
                        });
                    }
                    Effect::PublishImage(image) => {
                        let mut followed = Vec::<Effect<()>>::new();
                        self.shards[1].turn(self.now, [], [Event::Image(image)], &mut followed);
                        assert!(followed.is_empty(), "no partition is here");
                    }
                    _ => {}
                }
            }

            if events.is_empty() {
                return;
            }

            self.shards[0].turn(self.now, [], events, &mut effects);
        }
    }

    fn command(&mut self, command: ControllerCommand) {
        let deadline = Monotonic(u64::MAX);
        self.turn([Event::ControllerCommand {
            request: RequestId(1),
            command: Box::new(command),
            deadline,
        }]);
    }
}

fn config(shard: u32) -> ShardConfig {
    ShardConfig {
        shard,
        shards: 2,
        node: NodeId(1),
        incarnation: Incarnation(1),
        boot: BootId(1),
        peers: vec![NodeId(1)],
        joined: None,
        cluster_name: "bench".into(),
        cluster_id_seed: 1,
        seed: 1,
        timings: Timings::default(),
        in_flight_bytes_max: 1 << 20,
        snapshot_after: raftline_shard::limits::SNAPSHOT_AFTER,
        balances_new_cluster: false,
        defaults: TopicDefaults::default(),
    }
}

/// Builds the metadata log of a cluster with `topics` topics, all placed on the second broker.
fn history(topics: u64) -> Vec<EntryInfo> {
    let broker = |node| {
        MetadataRecord::Broker(BrokerRecord {
            node: NodeId(node),
            incarnation: Incarnation(u64::from(node)),
            grpc_address: "127.0.0.1:9192".into(),
            rack: None,
            machines: [].into(),
            kafka: BTreeMap::new(),
        })
    };

    let cluster = MetadataRecord::Cluster {
        id: ClusterId(1),
        name: "bench".into(),
        feature_level: FEATURE_LEVEL_MAX,
    };

    let created = (0..topics).map(|nth| MetadataRecord::TopicCreated {
        id: TopicId(u128::from(nth).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)),
        name: format!("topic-{nth}"),
        partitions: (0..PARTITIONS)
            .map(|at| PartitionRecord {
                group: GroupId(1 + nth * PARTITIONS + at),
                replicas: vec![NodeId(2)],
                changes: None,
            })
            .collect(),
        configs: BTreeMap::new(),
    });
    let records = [cluster, broker(1), broker(2)].into_iter().chain(created);

    let entry = |(record, index)| EntryInfo {
        header: EntryHeader {
            group: GroupId::COORDINATOR,
            id: EntryId::new(Term(1), Index(index)),
            kind: EntryKind::Metadata,
            base_offset: Offset::ZERO,
            record_count: 0,
            payload_bytes: 100,
        },
        body: EntryBody::Metadata(vec![record]),
    };

    records.zip(1..).map(entry).collect()
}

fn opened(group: GroupId, found: &[EntryInfo]) -> Vec<Event<()>> {
    let last = found.last().map_or(EntryId::ZERO, |last| last.header.id);
    let recovered = OpenedGroup {
        start_membership: None,
        hard_state: HardState {
            term: last.term,
            voted_for: None,
            ..HardState::default()
        },
        commit_hint: last.index,
        start: LogStart::default(),
        last,
        torn: false,
        term_starts: found
            .first()
            .map(|first| first.header.id)
            .into_iter()
            .collect(),
    };

    let replay = Event::Replay {
        group,
        commit_hint: last.index,
        entries: found.to_vec(),
    };
    vec![
        replay,
        Event::Opened {
            group,
            recovered: Box::new(recovered),
        },
    ]
}

fn changes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("metadata");
    for topics in [0, 1_000, 10_000] {
        let mut broker = Broker::with_topics(topics);
        group.bench_function(BenchmarkId::new("producer ids", topics), |bencher| {
            bencher.iter(|| broker.command(ControllerCommand::AllocateProducerIds));
        });

        let id = TopicId(7);
        group.bench_function(
            BenchmarkId::new("a topic created and deleted", topics),
            |bencher| {
                bencher.iter(|| {
                    broker.command(ControllerCommand::CreateTopic {
                        id,
                        name: "made".into(),
                        partitions: None,
                        replication: None,
                        configs: BTreeMap::new(),
                        assignment: vec![vec![NodeId(2)]; 6],
                    });
                    assert_eq!(broker.shards[1].image().topics.len() as u64, topics + 1);

                    broker.command(ControllerCommand::DeleteTopic {
                        name: "made".into(),
                        id: Some(id),
                    });
                });
            },
        );

        broker.command(ControllerCommand::CreateTopic {
            id,
            name: "altered".into(),
            partitions: None,
            replication: None,
            configs: BTreeMap::new(),
            assignment: vec![vec![NodeId(2)]; 6],
        });

        let mut ms = 1_000_000;
        group.bench_function(BenchmarkId::new("a config altered", topics), |bencher| {
            bencher.iter(|| {
                ms += 1;
                let configs = [("retention.ms".into(), Some(ms.to_string()))].into();
                broker.command(ControllerCommand::AlterTopic {
                    name: "altered".into(),
                    configs,
                });
            });
        });

        let altered = broker.shards[1]
            .image()
            .topics
            .named("altered")
            .expect("it was made")
            .configs["retention.ms"]
            .clone();
        assert_eq!(altered, ms.to_string(), "each change was carried out");
    }

    group.finish();
}

criterion_group!(benches, changes);
criterion_main!(benches);
