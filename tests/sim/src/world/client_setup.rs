//! Creates the clients that a run's plan calls for.

use raftline_proto::ids::{ProducerId, TopicId};
use raftline_proto::metadata::BrokerRecord;
use raftline_proto::transactions::Isolation;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::topic_configs::Cleanup;
use raftline_shard::types::{ControllerCommand, Durability};

use super::World;
use crate::clients::Client;
use crate::clients::admin::Admin;
use crate::clients::consumer::{Consumer, RecordLifetime};
use crate::clients::group_member::{Member, Protocol};
use crate::clients::offset_prober::OffsetProber;
use crate::clients::operator::Operator;
use crate::clients::producer::{Producer, ProducerSettings};
use crate::clients::reassigner::Reassigner;
use crate::clients::record_deleter::RecordDeleter;
use crate::clients::schema_registrar::Registrar;
use crate::clients::topic_admin::TopicAdmin;
use crate::facts::Fact;
use crate::plan::Fault;

impl World {
    /// Creates the clients that do not belong to a partition, starting with the one that registers brokers and topics.
    pub(super) fn start_users(&mut self) {
        let registrations: Vec<ControllerCommand> = self
            .nodes
            .values()
            .map(|node| {
                ControllerCommand::RegisterBroker(BrokerRecord {
                    node: node.id,
                    incarnation: node.incarnation,
                    grpc_address: format!("10.0.0.{}:9192", node.id),
                    rack: self.plan.rack(node.id),
                    kafka: [].into(),
                    machines: self.plan.machines(),
                })
            })
            .collect();

        let replication = self.plan.nodes.min(3);
        let creations = self
            .plan
            .topics
            .iter()
            .zip(1_u32..)
            .map(|(partitions, number)| {
                let segment = (
                    "segment.bytes".to_owned(),
                    self.plan.segment_bytes.to_string(),
                );

                let upkeep = self
                    .plan
                    .upkeep
                    .configs
                    .get(number as usize - 1)
                    .into_iter()
                    .flatten();
                let upkeep = upkeep.map(|(name, value)| ((*name).to_owned(), value.clone()));

                ControllerCommand::CreateTopic {
                    id: TopicId(u128::from(number)),
                    name: format!("topic-{number}"),
                    partitions: Some(*partitions),
                    replication: Some(if number == 1 && self.plan.has(Fault::LostFounder) {
                        1
                    } else {
                        replication
                    }),
                    configs: upkeep.chain([segment]).collect(),
                    assignment: Vec::new(),
                }
            });

        let grouping = self.plan.grouping;
        let internal = grouping.map(|_| ControllerCommand::CreateTopic {
            id: TopicId(1000),
            name: GROUPS.name.to_owned(),
            partitions: Some(1),
            replication: Some(replication),
            configs: GROUPS
                .configs()
                .into_iter()
                .chain([(
                    "segment.bytes".to_owned(),
                    self.plan.segment_bytes.to_string(),
                )])
                .collect(),
            assignment: Vec::new(),
        });

        // Test metadata recovery both with a recorded voter set and with the initial one.
        let counted = (self.plan.has(Fault::LostBrokers) && self.plan.seed.is_multiple_of(2))
            .then_some(ControllerCommand::SetVoterCount { wanted: 3 });
        let commands: Vec<ControllerCommand> = registrations
            .into_iter()
            .chain(counted)
            .chain(creations.flat_map(|creation| self.with_link(creation)))
            .chain(internal)
            .chain(self.transaction_state_creation(replication))
            .chain(self.table_creation(replication))
            .chain(self.redis_creation(replication))
            .chain(self.share_creations(replication))
            .chain(self.counter_creation(replication))
            .chain(self.balancer_setup(replication))
            .collect();

        self.add_client(Client::Admin(Admin::new(commands)));
        self.add_client(Client::Admin(Admin::new([])));
        if let Some(what) = self.plan.upkeep.meddling {
            self.add_client(Client::TopicAdmin(TopicAdmin::new(what, replication)));
        }

        if let Some(pause) = self.plan.upkeep.registering {
            for _ in 0..3 {
                self.add_client(Client::Registrar(Registrar::new(pause)));
            }
        }
        self.add_members();
        self.add_table_users();
        self.add_redis_users();
        self.add_share_consumers();
        self.add_counter_users();

        if [
            Fault::LostDisk,
            Fault::LostMajority,
            Fault::LostBrokers,
            Fault::LostFounder,
        ]
        .into_iter()
        .any(|fault| self.plan.has(fault))
        {
            self.add_client(Client::Operator(Operator::default()));
        }

        if let Some(pause) = self.plan.upkeep.moving {
            self.add_client(Client::Reassigner(Reassigner::new(&self.plan, pause)));
        }
    }

    fn add_members(&mut self) {
        let Some(grouping) = self.plan.grouping else {
            return;
        };
        for name in 0..u64::from(grouping.members) {
            for protocol in [Protocol::Classic, Protocol::Consumer] {
                let member = Member::new(protocol, grouping, name, self.heap.now());
                self.add_client(Client::Member(Box::new(member)));
            }
        }
    }

    /// Creates the clients of newly discovered partitions.
    pub(super) fn spawn_clients(&mut self) {
        for (group, topic, cleanup) in std::mem::take(&mut self.users.found) {
            self.users.served.push(group);
            self.start_tiering(group, topic);
            let link = self.plan.upkeep.link.filter(|link| link.topic == topic);
            if let Some(link) = link {
                self.start_link(link, group);
            }

            let (bytes, age_ms) = self.plan.upkeep.retention(topic);
            let outlives = bytes.is_some() || age_ms.is_some();
            if outlives {
                self.judge.fact(&Fact::RetentionSet {
                    group,
                    bytes,
                    age_ms,
                });
            }

            let load = self.users.load;
            let keys = cleanup.compacts().then_some(self.plan.upkeep.keys);
            let erasures = self
                .plan
                .upkeep
                .erasures
                .filter(|_| cleanup == Cleanup::Delete);

            for nth in 0..load.idempotent + load.plain {
                let idempotent = nth < load.idempotent;
                let durability = if idempotent || self.rng.coin() {
                    Durability::Quorum
                } else {
                    let weaker = [Durability::Memory, Durability::Leader, Durability::None];
                    *self.rng.pick(&weaker).expect("not empty")
                };
                let habits = ProducerSettings {
                    name: self.clients().len() as u64,
                    group,
                    idempotent,
                    source_id: link.map(|_| ProducerId(u64::from(nth) + 1)),
                    durability,
                    window: if idempotent { load.window } else { 1 },
                    keys,
                    records_max: load.records_max,
                    value_bytes_max: load.value_bytes_max,
                    pause: load.pause,
                };

                self.add_client(Client::Producer(Producer::new(habits, self.heap.now())));
            }

            // Compaction may leave only markers in a segment. They expire if their broker's clock was days behind.
            let has_old_markers = cleanup == Cleanup::CompactAndDelete
                && self.plan.has_markers()
                && self.plan.has(Fault::ClockJump);

            let may_go = erasures.is_some() || outlives || link.is_some() || has_old_markers;
            let lasting = if may_go {
                RecordLifetime::Deletable
            } else {
                RecordLifetime::Permanent
            };

            let committed = self.plan.has_markers().then_some(Isolation::ReadCommitted);
            for isolation in [Isolation::ReadUncommitted].into_iter().chain(committed) {
                for _ in 0..load.consumers {
                    self.add_client(Client::Consumer(Consumer::new(
                        group,
                        self.heap.now(),
                        lasting,
                        isolation,
                    )));
                }

                self.add_client(Client::OffsetProber(OffsetProber::new(
                    group,
                    load.pause * 2,
                    isolation,
                )));
            }

            if let Some(pause) = erasures {
                self.add_client(Client::RecordDeleter(RecordDeleter::new(group, pause)));
            }
        }

        self.add_transactional_apps();
    }
}
