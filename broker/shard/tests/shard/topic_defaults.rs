//! Tests which topics inherit the cluster-wide defaults of topic configs.

use crate::links::Cluster;
use raftline_proto::ids::TopicId;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::controller::snapshots::{parts, restored};
use raftline_shard::image::MetadataImage;
use raftline_shard::topic_configs::Settings;
use raftline_shard::topic_configs::defaults::{SYNONYMS, fallback_name, topic_key};
use raftline_shard::topic_configs::tables::TableKind;
use raftline_shard::types::ControllerCommand;
use std::collections::BTreeMap;

fn set_default(name: &str, value: Option<&str>) -> ControllerCommand {
    ControllerCommand::AlterTopicDefaults {
        configs: [(name.to_owned(), value.map(str::to_owned))].into(),
    }
}

fn set_own(name: &str, value: Option<&str>) -> ControllerCommand {
    ControllerCommand::AlterTopic {
        name: "t".to_owned(),
        configs: [(name.to_owned(), value.map(str::to_owned))].into(),
    }
}

fn create(id: u128, name: &str, configs: BTreeMap<String, String>) -> ControllerCommand {
    ControllerCommand::CreateTopic {
        id: TopicId(id),
        name: name.to_owned(),
        partitions: None,
        replication: None,
        configs,
        assignment: Vec::new(),
    }
}

#[test]
fn a_topic_follows_the_default_unless_it_has_its_own_value() {
    let mut cluster = Cluster::new();
    cluster
        .execute(&set_default("log.retention.ms", Some("1")))
        .unwrap();

    for (command, expected) in [
        (create(7, "t", BTreeMap::new()), 1),
        (set_own("segment.ms", Some("9")), 1),
        (set_default("log.retention.ms", Some("2")), 2),
        (set_own("retention.ms", Some("2")), 2),
        (set_default("log.retention.ms", Some("3")), 2),
        (set_own("retention.ms", None), 3),
        (set_default("log.retention.ms", None), 604_800_000),
    ] {
        cluster.execute(&command).unwrap();

        let settings = Settings::of_topic(cluster.0.topics.named("t").unwrap());
        assert_eq!(settings.retention_ms, Some(expected), "{command:?}");

        let snapshot = restored(&MetadataImage::default(), &parts(&cluster.0));
        assert_eq!(snapshot.unwrap(), cluster.0, "{command:?}");
    }
}

#[test]
fn a_fallback_applies_last_and_never_changes() {
    let fallback = fallback_name("retention.ms");
    let creation = create(7, "t", [(fallback.clone(), "1".to_owned())].into());

    let mut cluster = Cluster::new();

    for (command, expected) in [
        (creation, 1),
        (set_default("log.retention.ms", Some("2")), 2),
        (set_own("retention.ms", Some("3")), 3),
        (set_own("retention.ms", None), 2),
        (set_default("log.retention.ms", None), 1),
        (set_own(&fallback, Some("4")), 1),
        (set_own(&fallback, None), 1),
    ] {
        cluster.execute(&command).unwrap();

        let topic = cluster.0.topics.named("t").unwrap();
        assert_eq!(
            Settings::of_topic(topic).retention_ms,
            Some(expected),
            "{command:?}"
        );
        assert_eq!(topic.own_configs().len(), usize::from(expected == 3));

        let snapshot = restored(&MetadataImage::default(), &parts(&cluster.0));
        assert_eq!(snapshot.unwrap(), cluster.0, "{command:?}");
    }
}

#[test]
fn defaults_skip_internal_topics_tables_copied_configs_and_contradictions() {
    let mut cluster = Cluster::new();
    for command in [
        create(7, GROUPS.name, GROUPS.configs()),
        create(8, "table", TableKind::Etcd.configs()),
        create(9, "t", BTreeMap::new()),
        set_own("max.compaction.lag.ms", Some("4")),
    ] {
        cluster.execute(&command).unwrap();
    }
    let before = cluster.0.topics.clone();

    let change = set_default("log.cleaner.min.compaction.lag.ms", Some("5"));
    assert_eq!(cluster.execute(&change).unwrap().len(), 1);
    assert_eq!(cluster.0.topics, before);
}

#[test]
fn invalid_defaults_are_rejected() {
    let mut cluster = Cluster::new();
    cluster.rejects(&set_default("retention.ms", Some("1")), "log.retention.ms");
    cluster.rejects(&set_default("log.retention.ms", Some("-2")), "out of range");

    let large_messages = set_default("message.max.bytes", Some("50000000"));
    cluster.execute(&large_messages).unwrap();
}

#[test]
fn every_synonym_names_a_topic_config() {
    for (synonym, name) in SYNONYMS {
        assert_eq!(topic_key(synonym).map(|key| key.name), Some(name));
    }
}
