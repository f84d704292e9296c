//! Tests plans against a cluster of three brokers.

use super::Plan;
use crate::topic_files::cluster_state::{ClusterState, SubjectState, TopicState};
use crate::topic_files::desired::tests::read;
use crate::topic_files::files::Format;
use raftline_client::descriptions::{ConfigEntry, SchemaText, SubjectSettings};
use raftline_shard::topic_configs::{CONFIG_KEYS, effective};
use std::collections::BTreeMap;

/// Returns a cluster with the topic `t`, which has two partitions and the configs `NAME=VALUE NAME=VALUE`.
fn cluster(configs: &str) -> ClusterState {
    let mut own = BTreeMap::new();
    for config in configs.split_whitespace() {
        let (name, value) = config.split_once('=').unwrap();
        own.insert(name.to_owned(), value.to_owned());
    }

    let entries = CONFIG_KEYS.iter().map(|key| {
        ConfigEntry::default()
            .name(key.name.to_owned())
            .value(effective(key, &own, 3))
            .is_default(!own.contains_key(key.name))
    });
    let topic = TopicState {
        partitions: 2,
        replicas: 3,
        configs: entries.collect(),
        link: None,
    };

    ClusterState {
        brokers: 3,
        topics: [("t".to_owned(), topic)].into(),
        ..ClusterState::default()
    }
}

/// Adds a subject with these Avro schemas as its versions.
fn add_subject(cluster: &mut ClusterState, name: &str, texts: &[&str]) {
    let mut subject = SubjectState {
        settings: SubjectSettings::default()
            .compatibility("BACKWARD".to_owned())
            .mode("READWRITE".to_owned()),
        ..SubjectState::default()
    };

    for (version, text) in (1..).zip(texts) {
        let schema = SchemaText::default()
            .language("AVRO".to_owned())
            .text((*text).to_owned());
        subject.versions.push(version);
        subject.schemas.insert(version, schema);
    }

    cluster.subjects.insert(name.to_owned(), subject);
}

fn plan(yaml: &str, cluster: &ClusterState) -> anyhow::Result<Plan> {
    Plan::new(&read(Format::Yaml, yaml)?, cluster)
}

fn descriptions(yaml: &str, cluster: &ClusterState) -> Vec<String> {
    let changes = plan(yaml, cluster).unwrap().changes;
    changes
        .into_iter()
        .map(|change| change.description)
        .collect()
}

#[track_caller]
fn assert_rejected(yaml: &str, cluster: &ClusterState, line: usize, cause: &str) {
    let message = plan(yaml, cluster).unwrap_err().to_string();
    assert!(
        message.starts_with(&format!("f:{line}: ")) && message.contains(cause),
        "{yaml}\n{message}"
    );
}

#[test]
fn only_named_configs_with_another_meaning_change() {
    let cluster = cluster(
        "retention.ms=86400000 cleanup.policy=delete,compact min.cleanable.dirty.ratio=.50",
    );

    let same = "topics: [{name: t, config: {retention.ms: 1d, cleanup.policy: 'compact,delete', \
        min.cleanable.dirty.ratio: 0.5}}]";
    assert!(descriptions(same, &cluster).is_empty());

    assert_eq!(
        descriptions(
            "topics: [{name: t, partitions: 3, config: {retention.bytes: -1}}]",
            &cluster
        ),
        [
            "alter topic t: retention.bytes from default -1 to -1",
            "add partitions to topic t: from 2 to 3"
        ]
    );
}

#[test]
fn changes_that_can_delete_records_are_marked() {
    let compact = "cleanup.policy=compact";
    let tiered = "remote.storage.enable=true";

    for (before, after, deletes) in [
        ("", "retention.ms: 1d", true),
        ("", "retention.ms: 30d", false),
        ("", "retention.ms: -1", false),
        ("retention.ms=-1", "retention.ms: 3650d", true),
        ("", "retention.bytes: 1TB", true),
        ("retention.bytes=5", "retention.bytes: 6", false),
        ("", "cleanup.policy: compact", true),
        ("", "cleanup.policy: [compact, delete]", true),
        (compact, "cleanup.policy: delete", true),
        (compact, "cleanup.policy: delete, retention.ms: -1", false),
        (
            "cleanup.policy=compact,delete",
            "cleanup.policy: compact",
            false,
        ),
        (compact, "retention.ms: 1", false),
        (compact, "delete.retention.ms: 1", true),
        (compact, "max.compaction.lag.ms: 1d", true),
        (compact, "min.cleanable.dirty.ratio: 0.1", true),
        (compact, "min.compaction.lag.ms: 1d", false),
        (
            "cleanup.policy=compact min.compaction.lag.ms=9",
            "min.compaction.lag.ms: 8",
            true,
        ),
        ("", "delete.retention.ms: 1", false),
        (tiered, "local.retention.ms: 1h", true),
        (tiered, "local.retention.bytes: 1GB", true),
        (
            tiered,
            "remote.storage.enable: false, remote.log.delete.on.disable: true",
            true,
        ),
        ("", "segment.bytes: 1MiB", true),
        (compact, "segment.ms: 1h", true),
        ("retention.ms=-1", "segment.bytes: 1MiB", false),
        ("", "segment.bytes: 1GiB, max.message.bytes: 100", false),
    ] {
        let yaml = format!("topics: [{{name: t, config: {{{after}}}}}]");
        let changes = plan(&yaml, &cluster(before)).unwrap().changes;
        assert_eq!(
            changes[0].action.deletes_records(),
            deletes,
            "{before} -> {after}"
        );
    }
}

#[test]
fn changes_that_the_controller_would_reject_are_found() {
    let tiered = cluster("remote.storage.enable=true");

    for (name, setting, cause) in [
        ("t", "partitions: 1", "cannot be reduced"),
        ("t", "replicas: 1", "--replication 1"),
        ("t", "config: {min.insync.replicas: 3}", "majority"),
        ("t", "config: {cleanup.policy: compact}", "tiered"),
        ("t", "config: {local.retention.ms: 30d}", "must not exceed"),
        ("t", "config: {raftline.table: etcd}", "cannot be changed"),
        ("new", "replicas: 4", "its own broker"),
        ("new", "partitions: 10001", "10000"),
        (
            "new",
            "config: {min.compaction.lag.ms: 2, max.compaction.lag.ms: 1}",
            "must not exceed",
        ),
    ] {
        assert_rejected(
            &format!("topics:\n- name: {name}\n  {setting}"),
            &tiered,
            3,
            cause,
        );
    }

    assert_rejected(
        "topics: [{name: t}]",
        &cluster("raftline.table=etcd"),
        1,
        "is a table",
    );
}

#[test]
fn a_capped_value_gets_a_warning() {
    let yaml = "topics: [{name: new, config: {max.message.bytes: 50MB}}]";
    assert_eq!(plan(yaml, &cluster("")).unwrap().warnings.len(), 1);
}

#[test]
fn a_linked_topic_must_match_already() {
    let mut cluster = cluster("");
    cluster.topics.get_mut("t").unwrap().link = Some("old".to_owned());

    assert!(descriptions("topics: [{name: t, config: {retention.ms: 7d}}]", &cluster).is_empty());
    assert_rejected(
        "topics: [{name: t, config: {retention.ms: 8d}}]",
        &cluster,
        1,
        "link old",
    );
}

#[test]
fn acls_are_added_before_those_of_named_principals_are_removed() {
    let old = "acls:\n\
        - {principal: ann, operations: [read], resources: [topic:kept, topic:old]}\n\
        - {principal: ann, operations: [read], resources: [topic:hidden], permission: deny}\n\
        - {principal: bob, operations: [read], resources: [topic:other]}";
    let mut cluster = cluster("");
    cluster
        .acls
        .extend(read(Format::Yaml, old).unwrap().acls.into_keys());

    cluster.reads_groups = true;

    let new = "acls:\n\
        - {principal: ann, operations: [read], resources: [topic:kept, topic:new]}\n\
        - {principal: 'Group:eng', operations: [read], resources: [topic:secret], permission: deny}";
    assert_eq!(
        descriptions(new, &cluster),
        [
            "create ACL: deny Group:eng read on topic:secret (literal) from *",
            "create ACL: allow User:ann read on topic:new (literal) from *",
            "remove ACL: allow User:ann read on topic:old (literal) from *",
            "remove ACL: deny User:ann read on topic:hidden (literal) from *",
        ]
    );
}

#[test]
fn an_ineffective_acl_is_accepted_only_if_it_exists() {
    for (yaml, cause) in [
        (
            "acls: [{principal: ann, operations: [read], resources: ['topic:a*']}]",
            "prefixed",
        ),
        (
            "acls: [{principal: ann, operations: [read], resources: [topic:a topic:b]}]",
            "as one name",
        ),
        (
            "acls: [{principal: 'user:ann', operations: [read], resources: [cluster]}]",
            "no client",
        ),
        (
            "acls: [{principal: 'Group:eng', operations: [read], resources: [cluster]}]",
            "--oauth-groups-claim",
        ),
    ] {
        let mut cluster = cluster("");
        assert_rejected(yaml, &cluster, 1, cause);

        cluster
            .acls
            .extend(read(Format::Yaml, yaml).unwrap().acls.into_keys());
        assert!(descriptions(yaml, &cluster).is_empty());
    }
}

#[test]
fn a_schema_is_registered_after_its_references() {
    let mut cluster = cluster("");
    add_subject(&mut cluster, "a", &[]);
    add_subject(&mut cluster, "b", &[]);

    let list = r#"- {subject: a, type: avro, schema: '{"type": "array", "items": "Id"}', references: [{name: Id, subject: b}]}"#;
    let id = r#"- {subject: b, type: avro, schema: '{"type": "fixed", "name": "Id", "size": 4}'}"#;
    assert_eq!(
        descriptions(&format!("schemas:\n{list}\n{id}"), &cluster),
        ["register schema of b: AVRO", "register schema of a: AVRO"]
    );

    let misspelt = id.replace("Id", "Key");
    assert_rejected(&format!("schemas:\n{list}\n{misspelt}"), &cluster, 2, "Id");
    assert_rejected(&format!("schemas:\n{list}"), &cluster, 2, "neither");

    let circular = list.replace("subject: b", "subject: a");
    assert_rejected(&format!("schemas:\n{circular}"), &cluster, 2, "cycle");
}

#[test]
fn a_schema_is_checked_at_the_level_that_the_file_sets() {
    let mut cluster = cluster("");
    add_subject(&mut cluster, "a", &[r#""int""#, r#""long""#]);

    let earlier = r#"schemas: [{subject: a, type: avro, schema: ' "int" '}]"#;
    assert!(descriptions(earlier, &cluster).is_empty());

    let wider = r#"schemas: [{subject: a, type: avro, compatibility: full, schema: '"double"'}]"#;
    assert_rejected(wider, &cluster, 1, "not compatible with version 2");
    assert_eq!(
        descriptions(&wider.replace("full", "backward_transitive"), &cluster),
        [
            "set compatibility of a: BACKWARD_TRANSITIVE",
            "register schema of a: AVRO"
        ]
    );
}
