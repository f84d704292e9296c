//! Plans the changes to topics, and decides which of them can delete records.

use super::{Action, Plan, controller_check};
use crate::support::configs::untiered_warning;
use crate::support::output::counted;
use crate::support::units::config_text;
use crate::topic_files::cluster_state::{ClusterState, TopicState, should_inherit};
use crate::topic_files::desired::{Topic, normal_value};
use crate::topic_files::node::Place;
use raftline_client::NewTopic;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::TopicId;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::topic_configs::{Settings, capped};
use raftline_shard::types::{ControllerCommand, ControllerError};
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
            return self.create_topic(name, topic, cluster);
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
        self.alter_configs(name, topic, existing, cluster)?;
        self.add_partitions(name, topic, existing, cluster)?;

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

    fn create_topic(
        &mut self,
        name: &str,
        topic: &Topic,
        cluster: &ClusterState,
    ) -> anyhow::Result<()> {
        let partitions = topic.partitions.as_ref().map(|(count, _)| *count);
        let replicas = topic.replicas.as_ref().map(|(count, _)| *count);
        let mut configs = Configs::new();
        for (config, (value, _)) in &topic.configs {
            configs.insert(config.clone(), value.clone());
        }

        check_plain(name, topic, &configs)?;
        let command = ControllerCommand::CreateTopic {
            id: TopicId(1),
            name: name.to_owned(),
            partitions,
            replication: replicas,
            configs: configs.clone(),
            assignment: Vec::new(),
        };
        check(name, topic, cluster, &command)?;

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

        let expected_replicas = replicas.unwrap_or(controller_check::default_replicas(cluster));
        self.warn_of_caps(name, &configs, Configs::new(), expected_replicas);
        if let Some(warning) = replicas.and_then(capped::replication_warning) {
            self.warnings.push(format!("{name}: {warning}"));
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
        cluster: &ClusterState,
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

        let command = ControllerCommand::AlterTopic {
            name: name.to_owned(),
            configs: configs
                .iter()
                .map(|(config, value)| (config.clone(), Some(value.clone())))
                .chain(reset.iter().map(|config| (config.clone(), None)))
                .collect_map(),
        };
        check(name, topic, cluster, &command)?;
        self.warn_of_caps(name, &configs, existing.values(), existing.replicas);

        let before = existing.values();
        let mut after = before.clone();
        after.extend(configs.clone());

        let action = Action::AlterTopic {
            name: name.to_owned(),
            configs,
            reset,
            deletes_records: can_delete_records(&Settings::of(&before), &Settings::of(&after)),
        };
        self.push(
            &topic.place,
            action,
            format!("alter topic {name}: {}", details.join(", ")),
        );
        Ok(())
    }

    fn add_partitions(
        &mut self,
        name: &str,
        topic: &Topic,
        existing: &TopicState,
        cluster: &ClusterState,
    ) -> anyhow::Result<()> {
        let Some((total, place)) = &topic.partitions else {
            return Ok(());
        };
        if *total == existing.partitions {
            return Ok(());
        }

        // The controller also rejects a lower number.
        let command = ControllerCommand::AddPartitions {
            name: name.to_owned(),
            total: *total,
            assignment: Vec::new(),
        };
        check(name, topic, cluster, &command)?;

        let action = Action::AddPartitions {
            name: name.to_owned(),
            total: *total,
        };
        let description = format!(
            "add partitions to topic {name}: from {} to {total}",
            existing.partitions
        );
        self.push(place, action, description);
        Ok(())
    }

    fn warn_of_caps(&mut self, name: &str, configs: &Configs, others: Configs, replicas: u32) {
        let mut warnings = capped::warnings(configs, replicas as usize);
        warnings.extend(untiered_warning(configs, others));

        for warning in warnings {
            self.warnings.push(format!("{name}: {warning}"));
        }
    }
}

/// Returns whether the new settings remove a record that the old ones keep, or remove it sooner.
fn can_delete_records(before: &Settings, after: &Settings) -> bool {
    let retains_less = is_lower(before.retention_ms, after.retention_ms)
        || is_lower(before.retention_bytes, after.retention_bytes)
        || is_lower(before.local_retention_ms, after.local_retention_ms)
        || is_lower(before.local_retention_bytes, after.local_retention_bytes);

    let compacts_sooner = !before.cleanup.compacts()
        || after.compaction_lag_ms_min < before.compaction_lag_ms_min
        || is_lower(before.compaction_lag_ms_max, after.compaction_lag_ms_max)
        || after.dirty_ratio_millionths < before.dirty_ratio_millionths
        || after.delete_retention_ms < before.delete_retention_ms;

    // Old records in the active segment are kept until it rolls.
    let rolls_sooner =
        after.segment_bytes < before.segment_bytes || after.segment_ms < before.segment_ms;
    let removes_records =
        after.retention_ms.is_some() || after.retention_bytes.is_some() || after.cleanup.compacts();

    let compacts_more = after.cleanup.compacts() && compacts_sooner;
    let discards_remote = after.discards_remote && !before.discards_remote;
    retains_less || compacts_more || discards_remote || (rolls_sooner && removes_records)
}

/// Compares two limits, of which `None` means no limit.
fn is_lower<T: Ord>(before: Option<T>, after: Option<T>) -> bool {
    after.is_some_and(|after| before.is_none_or(|before| after < before))
}

fn check_plain(name: &str, topic: &Topic, configs: &Configs) -> anyhow::Result<()> {
    if is_table(configs) || machine_of(configs).is_some() {
        return Err(topic.place.error(format!(
            "{name} is a table or the log of a state machine, which apply does not manage: remove it from the file"
        )));
    }

    Ok(())
}

/// Validates a command, and reports a rejection on the line that causes it.
fn check(
    name: &str,
    topic: &Topic,
    cluster: &ClusterState,
    command: &ControllerCommand,
) -> anyhow::Result<()> {
    controller_check::check(cluster, Some(name), command).map_err(|error| {
        let place = place_of(topic, &error).unwrap_or(&topic.place);
        place.error(format!("topic {name}: {error}"))
    })
}

fn place_of<'a>(topic: &'a Topic, error: &ControllerError) -> Option<&'a Place> {
    match error {
        ControllerError::InvalidConfig { name, .. } => Some(&topic.configs.get(name)?.1),
        ControllerError::InvalidPartitions { .. } => Some(&topic.partitions.as_ref()?.1),
        ControllerError::InvalidReplication { .. } => Some(&topic.replicas.as_ref()?.1),
        // The controller's other errors are about the topic as a whole.
        _ => None,
    }
}
