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
fn changes_that_apply_does_not_make_are_rejected() {
    assert_rejected(
        "topics:\n- name: t\n  replicas: 1",
        &cluster(""),
        3,
        "--replication 1",
    );
    assert_rejected(
        "topics: [{name: t}]",
        &cluster("raftline.table=etcd"),
        1,
        "is a table",
    );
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
fn an_ineffective_acl_that_exists_is_no_change() {
    let yaml =
        "acls: [{principal: 'user:ann', operations: [read], resources: ['topic:a*', 'group:a ']}]";
    let mut cluster = cluster("");
    cluster
        .acls
        .extend(read(Format::Yaml, yaml).unwrap().acls.into_keys());

    assert_eq!(cluster.acls.len(), 2);
    assert!(descriptions(yaml, &cluster).is_empty());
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
