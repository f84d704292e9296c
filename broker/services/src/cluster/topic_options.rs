//! Stores this broker's `--default-*` options in the topics that cannot inherit them from the metadata: tables, internal
//! topics, and all topics below [`TOPIC_OPTIONS_LEVEL`]. Warns of the options and configs whose values are capped.

use super::{Cluster, NewTopicDefaults};
use raftline_collections::CollectOrdered;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::image::TopicImage;
use raftline_shard::limits::TOPIC_OPTIONS_LEVEL;
use raftline_shard::topic_configs::defaults::{fallback_name, fallback_of, topic_key};
use raftline_shard::topic_configs::machines::{SEGMENT_BYTES_DEFAULT, machine_of};
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::topic_configs::{ConfigKey, capped, check_config_name};
use raftline_shard::types::{ControllerCommand, ControllerError};
use std::collections::BTreeMap;

type Configs = BTreeMap<String, String>;

impl Cluster {
    /// Returns the value that a topic's config has after a reset through this broker.
    pub fn reset_value(&self, topic: &TopicImage, key: &ConfigKey) -> String {
        topic
            .default_value(&self.view.image().topic_defaults, key.name)
            .or_else(|| {
                self.options_for(&topic.name, &topic.configs)
                    .remove(key.name)
            })
            .unwrap_or_else(|| key.default_for(&topic.configs, topic.replication()))
    }

    /// Returns the configs to store for a new topic: the requested ones, and this broker's options.
    pub fn new_topic_configs(&self, topic: &str, mut configs: Configs) -> Configs {
        for (name, value) in self.options_for(topic, &configs) {
            let stored_name = stored_name(topic, &configs, &name);
            configs.entry(stored_name).or_insert(value);
        }

        configs
    }

    /// Adds this broker's options to a command that resets their configs. A topic without a fallback would otherwise
    /// get the built-in default, whose retention may be shorter.
    pub(super) fn with_options(
        &self,
        mut command: ControllerCommand,
    ) -> Result<ControllerCommand, ControllerError> {
        let ControllerCommand::AlterTopic {
            name: topic,
            configs: changes,
        } = &mut command
        else {
            return Ok(command);
        };

        // A client cannot name a fallback.
        for name in changes.keys().filter(|name| fallback_of(name).is_some()) {
            check_config_name(name)?;
        }

        let configs = self
            .topic(topic)
            .map(|topic| topic.own_configs())
            .unwrap_or_default();

        for (name, value) in self.options_for(topic, &configs) {
            if changes.get(&name) == Some(&None) {
                changes.insert(stored_name(topic, &configs, &name), Some(value));
            }
        }

        Ok(command)
    }

    /// Logs the capped values that a command has set. Kafka's responses have no field for a warning.
    pub(super) fn log_capped_configs(&self, command: &ControllerCommand) {
        let mut set = Configs::new();
        let topic = if let ControllerCommand::CreateTopic { name, configs, .. } = command {
            set.clone_from(configs);
            self.topic(name)
        } else if let ControllerCommand::AlterTopic { name, configs } = command {
            for (config, value) in configs {
                set.extend(value.clone().map(|value| (config.clone(), value)));
            }
            self.topic(name)
        } else if let ControllerCommand::AlterTopicDefaults { configs } = command {
            for (synonym, value) in configs {
                let name = topic_key(synonym).map(|key| key.name.to_owned());
                set.extend(name.zip(value.clone()));
            }
            None
        } else {
            return;
        };

        let replicas = topic
            .as_ref()
            .map_or(usize::MAX, |topic| topic.replication());
        for warning in capped::warnings(&set, replicas) {
            let topic = topic.as_ref().map(|topic| topic.name.as_str());
            tracing::warn!(topic, "{warning}");
        }
    }

    /// Returns the options that apply to a topic, by the names of their configs.
    fn options_for(&self, topic: &str, configs: &Configs) -> Configs {
        let mut options = Configs::new();
        if is_ordinary(topic, configs) {
            if self.view.image().feature_level >= TOPIC_OPTIONS_LEVEL {
                return options;
            }

            options.extend(self.new_topics.configs.entries());
        }

        if let Some(bytes) = self.new_topics.segment_bytes
            && (machine_of(configs).is_none() || bytes < SEGMENT_BYTES_DEFAULT)
        {
            options.insert("segment.bytes".to_owned(), bytes.to_string());
        }

        options
    }
}

/// Logs the options whose values are capped.
pub(super) fn log_capped_options(options: &NewTopicDefaults) {
    for warning in capped::warnings(&options.configs.entries().collect_map(), usize::MAX) {
        tracing::warn!("this broker's default for {warning}");
    }
}

fn is_ordinary(topic: &str, configs: &Configs) -> bool {
    !is_internal(topic) && !is_table(configs) && machine_of(configs).is_none()
}

/// Returns the name under which a topic stores the option for the config `name`. A topic that cannot have a fallback
/// stores the value as its own.
fn stored_name(topic: &str, configs: &Configs, name: &str) -> String {
    if is_ordinary(topic, configs) {
        fallback_name(name)
    } else {
        name.to_owned()
    }
}
