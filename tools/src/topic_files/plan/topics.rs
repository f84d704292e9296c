//! Plans the changes to topics.

use super::{Action, Plan};
use crate::support::output::counted;
use crate::support::units::config_text;
use crate::topic_files::cluster_state::{ClusterState, TopicState, should_inherit};
use crate::topic_files::desired::{Topic, normal_value};
use raftline_client::NewTopic;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use std::collections::BTreeMap;

type Configs = BTreeMap<String, String>;

impl Plan {
    pub(super) fn add_topic(
        &mut self,
        name: &str,
        topic: &Topic,
        cluster: &ClusterState,
    ) -> anyhow::Result<()> {
        let Some(existing) = cluster.topics.get(name) else {
            return self.create_topic(name, topic);
        };
        check_plain(name, topic, &existing.values())?;

        if let Some((replicas, place)) = &topic.replicas
            && *replicas != existing.replicas
        {
            return Err(place.error(format!(
                "topic {name} has {}, and apply moves no data. Correct the file, or first run `raftline topic alter \
                 {name} --replication {replicas}`",
                counted(existing.replicas, "replica")
            )));
        }

        let changes_before = self.changes.len();
        self.alter_configs(name, topic, existing)?;
        self.add_partitions(name, topic, existing);

        if let Some(link) = &existing.link
            && let Some(change) = self.changes.get(changes_before)
        {
            return Err(change.place.error(format!(
                "topic {name} differs from the file, but link {link} copies it. Change it on the link's source, or \
                 first promote it"
            )));
        }

        Ok(())
    }

    fn create_topic(&mut self, name: &str, topic: &Topic) -> anyhow::Result<()> {
        let partitions = topic.partitions.as_ref().map(|(count, _)| *count);
        let replicas = topic.replicas.as_ref().map(|(count, _)| *count);
        let mut configs = Configs::new();
        for (config, (value, _)) in &topic.configs {
            configs.insert(config.clone(), value.clone());
        }

        check_plain(name, topic, &configs)?;

        let mut details = Vec::new();
        details.extend(partitions.map(|count| counted(count, "partition")));
        details.extend(replicas.map(|count| counted(count, "replica")));
        for (config, value) in &configs {
            details.push(format!("{config}={}", config_text(config, value)));
        }

        let mut description = format!("create topic {name}");
        if !details.is_empty() {
            description = format!("{description}: {}", details.join(", "));
        }

        let created = NewTopic::new(name)
            .partitions(partitions.unwrap_or(0))
            .replication(replicas.unwrap_or(0))
            .configs(configs);
        let action = Action::CreateTopic {
            topic: created,
            inherited: topic.inherited.clone(),
        };
        self.push(&topic.place, action, description);
        Ok(())
    }

    fn alter_configs(
        &mut self,
        name: &str,
        topic: &Topic,
        existing: &TopicState,
    ) -> anyhow::Result<()> {
        let mut configs = Configs::new();
        let mut reset = Vec::new();
        let mut details = Vec::new();
        for (config, (value, place)) in &topic.configs {
            let Some(current) = existing.configs.iter().find(|it| it.name == *config) else {
                return Err(place.error(format!(
                    "the brokers do not know {config}: upgrade them, or remove it"
                )));
            };

            // An equal default is set too, or a later change of that default would override the file.
            let is_equal = normal_value(config, &current.value) == *value;
            let may_inherit = existing.link.is_some() || topic.inherited.contains(config);
            if is_equal && (!current.is_default || may_inherit) {
                // An interrupted run may have created the topic without resetting its inherited configs.
                if existing.link.is_none() && should_inherit(current, &topic.inherited) {
                    details.push(format!("{config} to its default, which has the same value"));
                    reset.push(config.clone());
                }
                continue;
            }

            let origin = if current.is_default { "default " } else { "" };
            let before = config_text(config, &current.value);
            details.push(format!(
                "{config} from {origin}{before} to {}",
                config_text(config, value)
            ));
            configs.insert(config.clone(), value.clone());
        }

        if configs.is_empty() && reset.is_empty() {
            return Ok(());
        }

        let action = Action::AlterTopic {
            name: name.to_owned(),
            configs,
            reset,
        };
        self.push(
            &topic.place,
            action,
            format!("alter topic {name}: {}", details.join(", ")),
        );
        Ok(())
    }

    fn add_partitions(&mut self, name: &str, topic: &Topic, existing: &TopicState) {
        let Some((total, place)) = &topic.partitions else {
            return;
        };
        if *total == existing.partitions {
            return;
        }

        let action = Action::AddPartitions {
            name: name.to_owned(),
            total: *total,
        };
        let description = format!(
            "add partitions to topic {name}: from {} to {total}",
            existing.partitions
        );
        self.push(place, action, description);
    }
}

fn check_plain(name: &str, topic: &Topic, configs: &Configs) -> anyhow::Result<()> {
    if is_table(configs) || machine_of(configs).is_some() {
        return Err(topic.place.error(format!(
            "{name} is a table or the log of a state machine, which apply does not manage: remove it from the file"
        )));
    }

    Ok(())
}
