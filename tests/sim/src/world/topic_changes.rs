//! An operator who changes, deletes and recreates a topic while some of its replicas are cut off from the controller,
//! and clients that keep writing to and reading from every replica.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use raftline_executor::payload::{OutReply, Payload};
use raftline_proto::batch::{self, Builder, Codec};
use raftline_proto::ids::{GroupId, NodeId, TopicId};
use raftline_proto::time::Timestamp;
use raftline_shard::types::{
    ControllerCommand, ControllerError, Durability, Event, OffsetQuery, Precondition,
    ProduceRequest, Reply,
};

use super::World;
use super::tasks::Runtime;
use crate::clients::topic_admin::FIRST_EXTRA_TOPIC;
use crate::facts::topic_changes::{TopicChangeFact, TopicState};
use crate::facts::{Fact, Life};
use crate::marks::Mark;

/// The partitions of the topic and of its predecessor, which must stay silent.
type Groups = Arc<Mutex<VecDeque<GroupId>>>;

impl World {
    pub(super) fn start_topic_changes(&mut self) {
        if !self.plan.upkeep.has_changing_topic {
            return;
        }

        let groups = Groups::default();
        self.spawn(
            None,
            operate(self.tasks.runtime.clone(), Arc::clone(&groups)),
        );
        for node in REPLICAS {
            self.spawn(
                None,
                probe(self.tasks.runtime.clone(), node, Arc::clone(&groups)),
            );
        }
    }

    /// Makes a new process wait for the metadata from before its start, as a broker does.
    pub(super) fn require_current_metadata(&mut self, life: Life) {
        let index = self.users.image().applied;
        let process = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.process.as_mut());

        for unit in process.into_iter().flat_map(|process| &mut process.shards) {
            unit.shard.confirm_metadata(index);
        }
    }

    /// Cuts a majority of the topic's replicas off, or one replica, or one replica from all but another replica.
    fn cut_replicas_off(&mut self) {
        let [first, second, _] = REPLICAS;
        let (inside, bridge) = match self.rng.between(0, 4) {
            0 | 1 => (vec![first, second], None),
            2 => (vec![first], None),
            3 => (vec![first], Some(second)),
            _ => return,
        };

        let mut pairs = self.network.pairs();
        pairs.retain(|(from, to)| {
            inside.contains(from) != inside.contains(to)
                && bridge != Some(*from)
                && bridge != Some(*to)
        });
        self.counts.faults += 1;
        self.cut(pairs);
    }

    fn note_success(&mut self, group: GroupId, state: TopicState) {
        let at = self.heap.now();
        self.judge
            .fact(&Fact::TopicChange(TopicChangeFact::Succeeded {
                group,
                state,
                at,
            }));

        let latest = self.users.image().topic_changes.last();
        let lacks_change = |node: &NodeId| {
            let process = self.nodes[node].process.as_ref();
            process.is_some_and(|it| it.shards[0].shard.change_progress().applied < latest)
        };
        if REPLICAS.iter().any(lacks_change) {
            self.mark(Mark::ChangedWithoutReplica);
        }
    }
}

/// Takes one topic after another through its states, until the faults end.
async fn operate(runtime: Runtime, groups: Groups) {
    for number in 0.. {
        let continues = runtime.with(|world| {
            world.is_changing_topic = world.faults_ended_at.is_none();
            world.is_changing_topic
        });
        if !continues.await {
            return;
        }

        let id = TopicId(FIRST_EXTRA_TOPIC.0 + number);
        let group = create(&runtime, id).await;
        groups.lock().push_front(group);
        groups.lock().truncate(2);

        for state in [
            TopicState::Keeping,
            TopicState::Rejecting,
            TopicState::Deleted,
        ] {
            change(&runtime, (id, group), state).await;
        }
    }
}

/// Creates the topic, and returns its only partition.
async fn create(runtime: &Runtime, id: TopicId) -> GroupId {
    let mut configs = configs_for(TopicState::Expiring);
    configs.insert("segment.bytes".to_owned(), SEGMENT_BYTES.to_string());

    let creation = ControllerCommand::CreateTopic {
        id,
        name: NAME.to_owned(),
        partitions: None,
        replication: None,
        configs,
        assignment: vec![REPLICAS.to_vec()],
    };
    execute(runtime, creation).await;

    let found = runtime.with(move |world| {
        let topic = world.users.image().topics.get(id);
        let group = topic.expect("it was just created").partitions[0].group;
        world.judge.fact(&Fact::RetentionSet {
            group,
            bytes: Some(RETENTION_BYTES),
            age_ms: None,
        });
        if id > FIRST_EXTRA_TOPIC {
            world.mark(Mark::TopicRecreated);
        }
        group
    });
    found.await
}

/// Lets the clients work for a while, cuts the network, and puts the topic into `state`.
async fn change(runtime: &Runtime, (id, group): (TopicId, GroupId), state: TopicState) {
    let timeout = runtime
        .with(|world| world.plan.timings.heartbeat_timeout)
        .await;
    runtime.sleep_around(timeout * 2).await;

    let requested = runtime.with(move |world| {
        if world.faults_ended_at.is_none() {
            world.cut_replicas_off();
        }
        world
            .judge
            .fact(&Fact::TopicChange(TopicChangeFact::Requested(group)));
    });
    requested.await;
    runtime.sleep_around(timeout / 2).await;

    let name = NAME.to_owned();
    let command = if state == TopicState::Deleted {
        ControllerCommand::DeleteTopic { name, id: Some(id) }
    } else {
        let configs = configs_for(state)
            .into_iter()
            .map(|(name, value)| (name, Some(value)));
        ControllerCommand::AlterTopic {
            name,
            configs: configs.collect(),
        }
    };

    execute(runtime, command).await;
    runtime
        .with(move |world| world.note_success(group, state))
        .await;
}

/// Repeats a command until it succeeds.
async fn execute(runtime: &Runtime, command: ControllerCommand) {
    loop {
        let chosen = runtime.with(|world| {
            let lives = world.lives();
            let life = world.rng.pick(&lives).copied();
            let pause = world.plan.timings.heartbeat_interval / 4;
            (life, pause)
        });
        let (life, pause) = chosen.await;
        runtime.sleep_around(pause).await;
        let Some(life) = life else { continue };

        let sent = Box::new(command.clone());
        let reply = runtime.ask(life, GroupId::METADATA, |request, deadline| {
            Event::ControllerCommand {
                request,
                command: sent,
                deadline,
            }
        });

        match reply.await {
            // An earlier attempt has deleted an unknown topic.
            Some(OutReply::Shard(Reply::Controller(
                Ok(_) | Err(ControllerError::UnknownTopic { .. }),
            ))) => {
                return;
            }
            Some(OutReply::Shard(Reply::Controller(Err(ControllerError::ChangePending {
                is_deletion,
                ..
            })))) => {
                let mark = if is_deletion {
                    Mark::DeletionPending
                } else {
                    Mark::ConfigChangePending
                };
                runtime.with(move |world| world.mark(mark)).await;
            }
            _ => {}
        }
    }
}

/// Writes to and reads from one node's replicas, until the faults end.
async fn probe(runtime: Runtime, node: NodeId, groups: Groups) {
    for number in 0_u64.. {
        let next = runtime.with(move |world| {
            let pause = world.plan.timings.heartbeat_interval / 2;
            world
                .faults_ended_at
                .is_none()
                .then(|| (world.nodes[&node].life(), pause))
        });
        let Some((life, pause)) = next.await else {
            return;
        };

        runtime.sleep_around(pause).await;
        let Some(life) = life else { continue };

        let known = groups.lock().clone();
        for group in known {
            write(&runtime, life, group, number).await;
            read(&runtime, life, group).await;
        }
    }
}

async fn write(runtime: &Runtime, life: Life, group: GroupId, number: u64) {
    let value = format!("{life} {group} {number:>VALUE_BYTES$}");
    let mut builder = Builder::new(Codec::None);
    builder
        .push(Timestamp(-1), None, Some(value.as_bytes()), &[])
        .expect("a small record");
    let bytes = builder.build();
    let info = batch::validate(&bytes).expect("a batch just built");

    let reported = bytes.clone();
    let began = runtime.with(move |world| {
        world.report_batch(life.node, &reported);
        world.heap.now()
    });
    let began = began.await;

    let reply = runtime.ask(life, group, move |request, deadline| Event::Produce {
        produce: ProduceRequest {
            request,
            group,
            in_term: None,
            batch: info,
            precondition: Precondition::None,
            durability: Durability::Quorum,
            deadline,
        },
        payload: Payload::Batch(bytes),
    });
    let Some(OutReply::Shard(Reply::Produced(Ok(produced)))) = reply.await else {
        return;
    };

    let written = TopicChangeFact::Written {
        group,
        began,
        offset: produced.base_offset,
    };
    let noted = runtime.with(move |world| {
        world.judge.fact(&Fact::TopicChange(written));

        let process = world.nodes[&life.node].process.as_ref();
        if process.is_some_and(|it| it.heartbeat.condition().lacks_controller) {
            world.mark(Mark::WrittenWithoutController);
        }
    });
    noted.await;
}

async fn read(runtime: &Runtime, life: Life, group: GroupId) {
    let began = runtime.with(|world| world.heap.now()).await;
    let reply = runtime.ask(life, group, move |request, _| Event::ListOffset {
        request,
        group,
        query: OffsetQuery::Earliest,
    });

    if let Some(OutReply::Shard(Reply::Offset(Ok(start_offset)))) = reply.await {
        let read = TopicChangeFact::Read {
            group,
            began,
            start_offset,
        };
        runtime
            .with(move |world| world.judge.fact(&Fact::TopicChange(read)))
            .await;
    }
}

fn configs_for(state: TopicState) -> BTreeMap<String, String> {
    let (name, value) = match state {
        TopicState::Expiring => ("retention.bytes", RETENTION_BYTES.to_string()),
        TopicState::Keeping => ("retention.bytes", "-1".to_owned()),
        TopicState::Rejecting | TopicState::Deleted => ("max.message.bytes", "1".to_owned()),
    };

    [
        (name.to_owned(), value),
        ("retention.ms".to_owned(), "-1".to_owned()),
    ]
    .into()
}

const NAME: &str = "changing";

/// The topic's replicas. The first two are its majority, and no majority of the metadata group.
const REPLICAS: [NodeId; 3] = [NodeId(4), NodeId(5), NodeId(1)];

const SEGMENT_BYTES: u64 = 4096;
const RETENTION_BYTES: u64 = 1;

/// Three records fill a segment.
const VALUE_BYTES: usize = 1200;
