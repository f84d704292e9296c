//! Reads topics and their configs.

use super::Desired;
use crate::support::units;
use crate::topic_files::limits::CONFIG_NAME_BYTES_MAX;
use crate::topic_files::node::plain_number;
use crate::topic_files::node::{Content, Node, Place, check_not_octal, insert_new};
use raftline_collections::CollectOrdered;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::controller::topic_names::check_topic_name;
use raftline_shard::topic_configs::{ConfigKey, ConfigKind, check_config, check_config_name};
use std::collections::{BTreeMap, BTreeSet};

/// A topic. A count that is `None` stays as it is, or has the cluster's default in a new topic.
#[derive(Debug)]
pub(in crate::topic_files) struct Topic {
    pub place: Place,
    pub partitions: Option<(u32, Place)>,
    pub replicas: Option<(u32, Place)>,
    /// The configs, each with its [`normal_value`].
    pub configs: BTreeMap<String, (String, Place)>,
    /// The names in `configs` that the topic gets as its own only if the cluster's default differs.
    pub inherited: BTreeSet<String>,
}

impl Desired {
    /// Adds a topic. `settings` is the mapping that may have `partitions`, `replicas`, `config` and `inherited`.
    pub(super) fn add_topic(&mut self, name: &Node, settings: Option<&Node>) -> anyhow::Result<()> {
        let place = name.place.clone();
        let name = name.text()?;
        check_topic_name(name)
            .map_err(|cause| place.error(format!("{name:?} is not a valid topic name: {cause}")))?;

        if is_internal(name) {
            return Err(place.error(format!(
                "{name} is an internal topic: remove it from the file"
            )));
        }

        if let Some(other) = self.topics.get(name) {
            return Err(place.error(format!(
                "the topic {name} is also at {}: keep one",
                other.place
            )));
        }

        let setting = |key: &str| settings.and_then(|settings| settings.get(key));
        let mut values = config_nodes(setting("config"))?;
        let mut inherited = BTreeSet::new();
        for (config_name, node) in config_nodes(setting("inherited"))? {
            values.entry(config_name).or_insert_with_key(|name| {
                inherited.insert(name.clone());
                node
            });
        }

        let mut configs = BTreeMap::new();
        for (config_name, node) in values {
            let value = config_value(&config_name, &node)?;
            configs.insert(config_name, (value, node.place));
        }

        let topic = Topic {
            place,
            partitions: setting("partitions")
                .filter(|node| !node.is_null())
                .map(count)
                .transpose()?,
            replicas: setting("replicas")
                .filter(|node| !node.is_null())
                .map(count)
                .transpose()?,
            configs,
            inherited,
        };
        self.topics.insert(name.to_owned(), topic);
        Ok(())
    }
}

/// Returns the one spelling of a config's value, so that values with the same meaning are equal.
pub(in crate::topic_files) fn normal_value(name: &str, value: &str) -> String {
    let Some(key) = ConfigKey::find(name) else {
        return value.trim().to_owned();
    };

    // The broker keeps a list's order and a fraction's spelling, which make no difference.
    let value = key.normalized(value);
    match key.kind {
        ConfigKind::Double => value.parse::<f64>().map_or(value, |it| it.to_string()),
        ConfigKind::List => {
            let items: BTreeSet<&str> = value.split(',').collect_set();
            Vec::from_iter(items).join(",")
        }
        ConfigKind::Boolean | ConfigKind::Int | ConfigKind::Long | ConfigKind::Text => value,
    }
}

fn count(node: &Node) -> anyhow::Result<(u32, Place)> {
    Ok((node.count()?, node.place.clone()))
}

/// Returns the values of a mapping of configs, which may be missing or have no value.
pub(super) fn config_nodes(mapping: Option<&Node>) -> anyhow::Result<BTreeMap<String, Node>> {
    let mut values = BTreeMap::new();
    if let Some(mapping) = mapping
        && !mapping.is_null()
    {
        flatten("", mapping, &mut values)?;
    }

    Ok(values)
}

/// Joins nested keys with dots, because TOML reads `retention.ms = 1` as a table `retention` with the key `ms`.
fn flatten(prefix: &str, node: &Node, values: &mut BTreeMap<String, Node>) -> anyhow::Result<()> {
    for (key, value) in node.mapping()? {
        let name = format!("{prefix}{key}");
        let is_nested = value.mapping().is_ok_and(|nested| !nested.is_empty());
        if is_nested && name.len() < CONFIG_NAME_BYTES_MAX {
            flatten(&format!("{name}."), value, values)?;
        } else {
            insert_new(values, name, value.clone())?;
        }
    }

    Ok(())
}

fn config_value(name: &str, node: &Node) -> anyhow::Result<String> {
    let place = &node.place;
    let is_list = ConfigKey::find(name).is_some_and(|key| key.kind == ConfigKind::List);
    let text = if is_list && let Content::List(items) = &node.content {
        let items: anyhow::Result<Vec<&str>> = items.iter().map(Node::text).collect();
        items?.join(",")
    } else {
        plain_number(node.text()?)
    };
    check_not_octal(&text).map_err(|cause| place.error(cause))?;

    let mut without_units =
        units::topic_configs(vec![(name.to_owned(), text)]).map_err(|cause| place.error(cause))?;
    let value = without_units.remove(name).unwrap_or_default();

    // A config that only a newer broker knows is rejected too, because it might delete records.
    check_config_name(name).map_err(|cause| place.error(cause))?;
    check_config(name, &value).map_err(|cause| place.error(cause))?;
    Ok(normal_value(name, &value))
}
