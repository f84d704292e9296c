//! Checks that `docs/topic-configs.md` matches the table of topic configs, and that backups cover the internal topics.

use raftline_shard::controller::internal_topics::{INTERNAL_TOPICS, TRANSACTIONS};
use raftline_shard::topic_configs::tiers::{Exclusion, topic_uploads};
use raftline_shard::topic_configs::{CONFIG_KEYS, ConfigDefault, ConfigKind};

const PAGE: &str = include_str!("../../../../docs/topic-configs.md");

/// Returns the cells of the page's table rows that start with a name in backticks.
fn rows() -> Vec<Vec<&'static str>> {
    let lines = PAGE.lines().filter(|line| line.starts_with("| `"));
    lines
        .map(|line| line.trim_matches('|').split(" | ").map(str::trim).collect())
        .collect()
}

#[test]
fn every_internal_topic_but_the_transaction_state_is_uploaded() {
    for topic in INTERNAL_TOPICS {
        let uploads = topic_uploads(topic.name, &topic.initial_configs(), false);
        let expected = (topic.name == TRANSACTIONS.name).then_some(Exclusion::TransactionState);
        assert_eq!(uploads.exclusion, expected, "{}", topic.name);
    }
}

#[test]
fn the_docs_page_matches_the_config_table() {
    let mut expected: Vec<Vec<String>> = Vec::new();
    for key in CONFIG_KEYS {
        let kind = match key.kind {
            ConfigKind::Boolean => "boolean",
            ConfigKind::Text => "string",
            ConfigKind::Int => "int",
            ConfigKind::Long => "long",
            ConfigKind::Double => "double",
            ConfigKind::List => "list",
        };

        let default = match key.default {
            ConfigDefault::Value("") => "empty".to_owned(),
            ConfigDefault::Value(value) => value.to_owned(),
            ConfigDefault::ReplicasAwaited => "a majority of the replicas".to_owned(),
        };
        let cells = [kind, &default, &key.values.text(), key.documentation];
        let cells = cells.map(str::to_owned);
        expected.push([vec![format!("`{}`", key.name)], cells.to_vec()].concat());
    }

    let mut found: Vec<_> = rows()
        .into_iter()
        .filter(|cells| cells.len() == 6)
        .collect();

    // The page groups the configs by subject.
    found.sort();
    expected.sort();

    for (found, expected) in found.iter().zip(&expected) {
        assert_eq!(
            found[..5],
            expected[..],
            "update the page:\n| {} | … |\n",
            expected.join(" | ")
        );
        assert!(
            !found[5].is_empty(),
            "{}: the difference from Kafka is missing",
            found[0]
        );
    }

    assert_eq!(
        found.len(),
        expected.len(),
        "the page has as many rows as the table"
    );
}
