//! Tests the controller's commands for cluster links, and the configs that a link copies.

use crate::access::acl;
use raftline_proto::access::{AccessRecord, EntityName, QuotaEntity, QuotaKind, QuotaRate};
use raftline_proto::ids::{ClusterId, GroupId, Incarnation, NodeId, Offset, TopicId};
use raftline_proto::links::{CopyPhase, Cutover, LinkPhase, LinkRecord};
use raftline_proto::metadata::{BrokerRecord, MetadataRecord};
use raftline_proto::payload::{decode_metadata, encode_metadata};
use raftline_proto::time::Timestamp;
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::apply::apply;
use raftline_shard::controller::plan::{Situation, plan};
use raftline_shard::controller::snapshots::{parts, restored};
use raftline_shard::image::links::access_changes;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_shard::topic_configs::Settings;
use raftline_shard::topic_configs::links::{Unlinkable, copied_configs};
use raftline_shard::types::{
    Adoption, ControllerCommand, ControllerError, LinkAction, LinkCommand, LinkedTopic, Resumption,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const ORDERS: LinkedTopic = LinkedTopic {
    id: TopicId(1),
    generation: 1,
};

const SYNCED_AT: Timestamp = Timestamp(1_000_000);

/// The metadata of one broker, with the link `old` and its topic `orders`.
pub struct Cluster(pub MetadataImage);

impl Cluster {
    pub fn new() -> Self {
        let broker = BrokerRecord {
            node: NodeId(1),
            incarnation: Incarnation(1),
            grpc_address: "a:1".into(),
            kafka: BTreeMap::new(),
            rack: None,
            machines: BTreeSet::new(),
        };
        let mut cluster = Self(MetadataImage {
            cluster: Some((ClusterId(1), "c".to_owned())),
            feature_level: FEATURE_LEVEL_MIN,
            next_group: GroupId(1),
            brokers: Arc::new(BTreeMap::from([(NodeId(1), broker)])),
            ..MetadataImage::default()
        });

        cluster.run(create_link(&[]));
        cluster.run(create_topic(1, "orders"));
        cluster
    }

    pub fn execute(
        &mut self,
        command: &ControllerCommand,
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        let situation = Situation {
            image: &self.0,
            alive: &BTreeSet::from([NodeId(1)]),
            conditions: &BTreeMap::new(),
            defaults: TopicDefaults {
                partitions: 1,
                replication: 1,
            },
            quorum: <_>::default(),
        };

        let (records, _) = plan(situation, command)?;
        for record in decode_metadata(&encode_metadata(&records).unwrap()).unwrap() {
            apply(&mut self.0, &record).unwrap();
        }
        Ok(records)
    }

    /// Executes an action. Checks that its retry changes nothing, and that a snapshot keeps its effect.
    #[track_caller]
    fn run(&mut self, action: LinkAction) {
        let command = command(action);
        self.execute(&command).unwrap();

        assert_eq!(self.execute(&command), Ok(Vec::new()));
        assert_eq!(
            restored(&MetadataImage::default(), &parts(&self.0)).unwrap(),
            self.0
        );
    }

    #[track_caller]
    pub fn rejects(&mut self, command: &ControllerCommand, cause: &str) {
        let message = self.execute(command).unwrap_err().to_string();
        assert!(message.contains(cause), "{message}");
    }

    /// Promotes `orders`, and deletes its link.
    fn end_link(&mut self) {
        for action in [
            begin(&[ORDERS], true),
            finish(&[ORDERS]),
            LinkAction::Delete,
        ] {
            self.run(action);
        }
    }

    fn orders(&self) -> &TopicImage {
        self.0.topics.named("orders").unwrap()
    }
}

fn link() -> LinkRecord {
    LinkRecord {
        name: "old".into(),
        source: vec!["kafka:9092".into()],
        source_cluster: "kafka".into(),
        copies_acls: true,
        copies_quotas: true,
        ..LinkRecord::default()
    }
}

fn command(action: LinkAction) -> ControllerCommand {
    ControllerCommand::Link(LinkCommand::new(&link(), action))
}

/// Parses `NAME=VALUE` pairs that are separated by spaces.
fn configs(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').map(|pair| pair.split_once('=').unwrap());
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn alter(text: &str) -> ControllerCommand {
    ControllerCommand::AlterTopic {
        name: "orders".into(),
        configs: configs(text)
            .into_iter()
            .map(|(name, value)| (name, Some(value)))
            .collect(),
    }
}

fn create_link(adopted: &[LinkedTopic]) -> LinkAction {
    LinkAction::Create {
        record: link().into(),
        adopted: adopted
            .iter()
            .map(|topic| Adoption {
                topic: *topic,
                source_id: None,
                synced_at: Some(SYNCED_AT),
            })
            .collect(),
    }
}

fn create_topic(id: u128, name: &str) -> LinkAction {
    LinkAction::CreateTopic {
        id: TopicId(id),
        name: name.into(),
        source_id: Some(TopicId(id + 7)),
        partitions: 1,
        replication: 1,
        configs: configs("retention.ms=1000"),
    }
}

fn begin(topics: &[LinkedTopic], ends_link: bool) -> LinkAction {
    LinkAction::BeginCutover {
        cutover: Cutover::Promotion,
        topics: topics.to_vec(),
        ends_link,
    }
}

fn finish(topics: &[LinkedTopic]) -> LinkAction {
    LinkAction::FinishCutover {
        topics: topics
            .iter()
            .map(|topic| (*topic, vec![Offset(5)]))
            .collect(),
    }
}

#[test]
fn a_topic_is_read_only_until_its_cutover_finishes() {
    let mut cluster = Cluster::new();
    cluster.run(finish(&[ORDERS]));
    cluster.run(begin(&[ORDERS], false));
    assert_eq!(cluster.orders().linked_by(), Some("old"));
    cluster.rejects(&command(LinkAction::Delete), "raftline link promote old");
    cluster.rejects(
        &command(LinkAction::AddPartitions {
            topic: ORDERS,
            total: 2,
        }),
        "changed",
    );

    cluster.run(finish(&[ORDERS]));
    for late in [
        create_topic(1, "orders"),
        begin(&[ORDERS], false),
        LinkAction::Delete,
    ] {
        cluster.run(late);
        assert_eq!(cluster.orders().write_fence(), None);
    }

    assert!(cluster.0.links.is_empty());
    assert_eq!(
        cluster.orders().link.as_ref().unwrap().end_offsets,
        [Offset(5)]
    );
}

#[test]
fn a_thousand_topics_cut_over_in_two_commands_and_none_is_left_behind() {
    let mut cluster = Cluster::new();
    for id in 2..=1000 {
        cluster
            .execute(&command(create_topic(id, &format!("topic-{id}"))))
            .unwrap();
    }
    let topics: Vec<_> = cluster
        .0
        .topics
        .iter()
        .map(|topic| topic.linked_topic())
        .collect();
    cluster.rejects(&command(begin(&topics[1..], true)), "changed");

    cluster.run(begin(&topics, true));
    cluster.run(finish(&topics));
    assert!(cluster.0.topics.iter().all(|topic| !topic.is_read_only()));
    cluster.rejects(&command(create_topic(1001, "late")), "was promoted");
}

#[test]
fn a_late_cutover_does_not_reach_a_recreated_topic() {
    let mut cluster = Cluster::new();
    cluster.run(begin(&[ORDERS], false));
    cluster
        .execute(&ControllerCommand::DeleteTopic {
            name: "orders".into(),
            id: None,
        })
        .unwrap();
    cluster.run(create_topic(2, "orders"));

    cluster.rejects(&command(begin(&[ORDERS], false)), "changed");
    cluster.run(finish(&[ORDERS]));
    assert_eq!(
        Settings::of_topic(cluster.orders()).link,
        Some((1, CopyPhase::Copying))
    );
}

#[test]
fn only_a_read_only_topic_is_adopted_and_its_earlier_generation_is_fenced() {
    let mut cluster = Cluster::new();
    cluster.rejects(&command(create_link(&[ORDERS])), "already copies");
    cluster.end_link();
    cluster.rejects(&command(create_link(&[ORDERS])), "accepts writes");

    cluster.execute(&alter("raftline.read.only=true")).unwrap();
    cluster.run(create_link(&[ORDERS]));

    let settings = Settings::of_topic(cluster.orders());
    assert!(!settings.is_read_only);
    assert_eq!(settings.link, Some((2, CopyPhase::Copying)));
    cluster.rejects(&command(begin(&[ORDERS], false)), "changed");
}

#[test]
fn the_time_of_an_adoption_is_stored() {
    let mut cluster = Cluster::new();
    cluster.end_link();

    cluster.execute(&alter("raftline.read.only=true")).unwrap();
    cluster.run(create_link(&[ORDERS]));

    let state = cluster.orders().link.as_ref().unwrap();
    assert_eq!(state.adopted_synced_at, Some(SYNCED_AT));
}

#[test]
fn a_new_link_does_not_inherit_the_topics_of_a_deleted_namesake() {
    let mut cluster = Cluster::new();
    cluster.end_link();
    cluster.run(create_link(&[]));

    assert_eq!(cluster.orders().link.as_ref().unwrap().link, "");
    assert_eq!(cluster.orders().linked_topic(), ORDERS);
    assert_eq!(cluster.orders().write_fence(), None);
}

#[test]
fn an_update_keeps_the_phase_and_detects_a_concurrent_one() {
    let update = |rate| LinkAction::Update {
        previous: link().into(),
        record: LinkRecord {
            bytes_per_second: Some(rate),
            ..link()
        }
        .into(),
    };
    let mut cluster = Cluster::new();
    cluster.run(LinkAction::Pause);
    cluster.run(update(1));

    cluster.rejects(&command(update(2)), "another request");
    cluster.rejects(&command(update(0)), "above 0");
    cluster.rejects(&command(create_topic(2, "new")), "is paused");
    cluster.rejects(&command(create_link(&[])), "already exists");
}

#[test]
fn a_late_resumption_accepts_no_gap() {
    let resume = |resumptions, accepted_gaps| LinkAction::Resume {
        topics: vec![Resumption {
            topic: ORDERS,
            resumptions,
            accepted_gaps,
        }],
    };
    let gaps = vec![(0, Offset(9))];
    let mut cluster = Cluster::new();
    cluster.run(LinkAction::Pause);

    cluster.run(resume(0, gaps.clone()));
    assert_eq!(cluster.0.links.get("old").unwrap().phase, LinkPhase::Active);
    assert_eq!(cluster.orders().link.as_ref().unwrap().accepted_gaps, gaps);

    cluster.run(resume(1, Vec::new()));
    cluster.rejects(&command(resume(0, gaps)), "changed");
}

#[test]
fn only_the_link_adds_partitions_and_changes_configs_without_an_override() {
    let mut cluster = Cluster::new();
    let growth = ControllerCommand::AddPartitions {
        name: "orders".into(),
        total: 2,
        assignment: Vec::new(),
    };
    cluster.rejects(&growth, "link old");
    cluster.rejects(&alter("retention.ms=-1"), "link old");

    for total in [3, 2] {
        cluster.run(LinkAction::AddPartitions {
            topic: ORDERS,
            total,
        });
        assert_eq!(cluster.orders().partitions.len(), 3);
    }

    cluster
        .execute(&alter(
            "raftline.link.overrides=retention.ms retention.ms=-1",
        ))
        .unwrap();
    cluster.run(LinkAction::Configure {
        topic: ORDERS,
        configs: configs("retention.ms=5 retention.bytes=6"),
    });
    let settings = Settings::of_topic(cluster.orders());
    assert_eq!(
        (settings.retention_ms, settings.retention_bytes),
        (None, Some(6))
    );
}

#[test]
fn a_link_revokes_only_its_own_acls_and_quotas() {
    let quota = AccessRecord::Quota {
        entity: QuotaEntity {
            user: Some(EntityName::Default),
            ..QuotaEntity::default()
        },
        kind: QuotaKind::Fetch,
        rate: QuotaRate::new(1024.0).ok(),
    };
    let local = acl("allow a read t *");
    let taken_over = acl("allow b read t *");
    let mut cluster = Cluster::new();
    cluster
        .execute(&ControllerCommand::ChangeAccess(vec![local.clone()]))
        .unwrap();

    let source = vec![
        local.clone(),
        taken_over.clone(),
        acl("allow c read t *"),
        quota,
    ];
    cluster.run(LinkAction::ChangeAccess(source.clone()));
    assert_eq!(cluster.0.access.count(), 4);
    assert!(access_changes(&cluster.0, &link(), source).is_empty());

    cluster
        .execute(&ControllerCommand::ChangeAccess(vec![taken_over.clone()]))
        .unwrap();
    let revocations = access_changes(&cluster.0, &link(), []);
    cluster.run(LinkAction::ChangeAccess(revocations));
    assert_eq!(
        cluster.0.access.records().collect::<Vec<_>>(),
        [local, taken_over]
    );
}

#[test]
fn a_sources_configs_are_translated() {
    for (source, expected) in [
        ("max.message.bytes=2147483647", "max.message.bytes=16777216"),
        (
            "retention.bytes=-5 raftline.read.only=true",
            "retention.bytes=-1",
        ),
        (
            "raftline.table=etcd segment.bytes=4096",
            "raftline.table=etcd",
        ),
        (
            "cleanup.policy= retention.ms=5",
            "cleanup.policy=delete retention.bytes=-1 retention.ms=-1",
        ),
        (
            "message.timestamp.difference.max.ms=5 message.timestamp.after.max.ms=3",
            "message.timestamp.before.max.ms=5 message.timestamp.after.max.ms=3",
        ),
    ] {
        assert_eq!(
            copied_configs(&configs(source)).unwrap().configs,
            configs(expected)
        );
    }

    let copied =
        copied_configs(&configs("preallocate=false remote.storage.enable=true x=1")).unwrap();
    assert_eq!(
        Vec::from_iter(copied.skipped.into_keys()),
        ["remote.storage.enable", "x"]
    );
}

#[test]
fn some_topics_cannot_be_linked() {
    for (source, cause) in [
        ("raftline.table=redis-sharded", Unlinkable::ShardedTable),
        (
            "raftline.machine=counter",
            Unlinkable::Machine("counter".into()),
        ),
        (
            "retention.ms=long",
            Unlinkable::Config {
                name: "retention.ms",
                value: "long".into(),
            },
        ),
    ] {
        assert_eq!(copied_configs(&configs(source)), Err(cause));
    }

    Cluster::new().rejects(
        &command(create_topic(2, "__consumer_offsets")),
        "a link cannot copy it",
    );
}
