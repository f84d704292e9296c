//! Plans the creation, configuration, growth and deletion of topics.

use super::config_effects::{self, Configs};
use super::execution::Work;
use super::refusal::Refusal;
use super::{CREATE, DELETE, Mode, Planner, SET, Step};
use crate::api_errors;
use crate::findings::wording::{bytes, counted};
use crate::inspection::usage;
use raftline_config::units;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::ErrorCode;
use raftline_proto::management::change::Kind;
use raftline_proto::management::{AddPartitions, ChangeConfigs, CreateTopic, DeleteTopic};
use raftline_services::inquiry::BrowseFrom;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::topic_configs::{ConfigKey, capped};
use raftline_shard::types::{ControllerCommand, ControllerError};
use std::collections::BTreeMap;

/// A longer name resembles no config, and would be slow to compare.
const MISSPELT_NAME_BYTES_MAX: usize = 100;

impl Planner<'_> {
    pub(super) fn create_topic(&self, mut request: CreateTopic) -> Result<Step, Refusal> {
        let cluster = &self.call.broker.cluster;
        let mut warnings = config_effects::unit_warnings(&request.configs);
        normalize_topic_configs(&mut request.configs)?;

        let name = request.name.clone();
        if request.if_not_exists && self.image.topics.named(&name).is_some() {
            return Ok(Step::unneeded(
                Kind::CreateTopic(request),
                format!("Topic {name} already exists."),
            ));
        }

        let numbers = (request.partitions, request.replication);
        let command = cluster.create_topic_command(
            name.clone(),
            numbers,
            request.configs.clone(),
            Vec::new(),
        );

        // The controller waits for a pending deletion of the name.
        if !self.image.topic_changes.is_deleting(&name) {
            cluster.dry_run(&command)?;
        }

        let replicas = match request.replication {
            0 => cluster.default_replication(),
            replicas => replicas,
        };
        warnings.extend(config_effects::warnings(
            &request.configs,
            &request.configs,
            replicas as usize,
        ));
        warnings.extend(capped::replication_warning(request.replication).map(str::to_owned));

        let mut step = Step::new(
            Kind::CreateTopic(request),
            CREATE,
            &format!("topic {name}"),
            Work::Command(command),
        );
        step.plan.warnings = about(&name, warnings);
        Ok(step)
    }

    pub(super) async fn alter_topic(&self, mut request: ChangeConfigs) -> Result<Step, Refusal> {
        let cluster = &self.call.broker.cluster;
        let mut warnings = config_effects::unit_warnings(&request.set);
        normalize_topic_configs(&mut request.set)?;
        check_spelling(&request.reset)?;

        let topic = self.topic(&request.name)?;
        let command = ControllerCommand::AlterTopic {
            name: request.name.clone(),
            configs: config_changes(&request)?,
        };
        cluster.dry_run(&command)?;

        let mut after = topic.configs.clone();
        after.extend(request.set.clone());
        for key in request
            .reset
            .iter()
            .filter_map(|name| ConfigKey::find(name))
        {
            after.insert(key.name.to_owned(), cluster.reset_value(&topic, key));
        }

        warnings.extend(config_effects::warnings(
            &request.set,
            &after,
            topic.replication(),
        ));

        let owner = format!("topic {}", topic.name);
        let mut step = config_step(
            Kind::AlterTopic,
            request,
            &topic.own_configs(),
            &owner,
            Work::Command(command),
        );
        step.plan.warnings = about(&topic.name, warnings);
        self.add_config_losses(&mut step.plan, &topic, &after).await;

        Ok(step.seeing(&topic_state(&topic)))
    }

    pub(super) fn add_partitions(&self, request: AddPartitions) -> Result<Step, Refusal> {
        let topic = self.topic(&request.name)?;
        let name = &topic.name;
        let present = topic.partitions.len();

        if request.total as usize == present {
            let summary = format!(
                "Topic {name} already has {}.",
                counted(present, "partition")
            );
            return Ok(Step::unneeded(Kind::AddPartitions(request), summary));
        }

        let command = ControllerCommand::AddPartitions {
            name: name.clone(),
            total: request.total,
            assignment: Vec::new(),
        };
        self.call.broker.cluster.dry_run(&command)?;

        let object = format!(
            "topic {name} from {present} to {} partitions",
            request.total
        );
        let step = Step::new(
            Kind::AddPartitions(request),
            ["Grows", "Grew"],
            &object,
            Work::Command(command),
        );
        Ok(step.seeing(&(topic.id.to_string(), present)))
    }

    pub(super) async fn delete_topic(&mut self, request: DeleteTopic) -> Result<Step, Refusal> {
        let name = request.name.clone();
        let object = format!("topic {name}");

        let Some(topic) = self.image.topics.named(&name).cloned() else {
            // The controller answers once a pending deletion is complete.
            let is_pending = self.image.topic_changes.is_deleting(&name);

            if is_pending || self.is_repeated {
                let command = ControllerCommand::DeleteTopic { name, id: None };
                let mut step = Step::new(
                    Kind::DeleteTopic(request),
                    DELETE,
                    &object,
                    Work::Command(command),
                );
                if !is_pending {
                    step.work = None;
                }

                self.is_confirmed = false;
                return Ok(step);
            }

            if request.if_exists {
                return Ok(Step::unneeded(
                    Kind::DeleteTopic(request),
                    format!("Topic {name} does not exist."),
                ));
            }

            return Err(ControllerError::UnknownTopic { name }.into());
        };

        let command = ControllerCommand::DeleteTopic {
            name: name.clone(),
            id: Some(topic.id),
        };
        self.call.broker.cluster.dry_run(&command)?;

        let mut step = Step::new(
            Kind::DeleteTopic(request),
            DELETE,
            &object,
            Work::Command(command),
        );
        step.plan.deletes_records = true;

        if self.mode == Mode::Preview {
            step.plan.records = self.count_records(&topic, BrowseFrom::Last(0)).await;
            let contents = self.contents(&topic, step.plan.records).await;
            step.plan
                .losses
                .push(format!("Topic {name} will be deleted: {contents}."));
        }

        Ok(step.seeing(&topic_state(&topic)))
    }

    /// Describes a topic's records or keys, and its size if the client may know it.
    async fn contents(&mut self, topic: &TopicImage, records: Option<u64>) -> String {
        let broker = self.call.broker;
        let may = |resource| {
            broker
                .admission
                .may(self.call.context, Operation::Describe, resource)
        };

        let mut text = if is_table(&topic.configs) {
            let usage =
                tokio::time::timeout(self.counting_time(), usage::of_table(broker, topic)).await;
            match usage {
                Ok(Some((keys, _))) if may(Resource::topic(&topic.name)) => {
                    format!("a table with {}", counted(keys, "key"))
                }
                _ => "a table with an unknown number of keys".to_owned(),
            }
        } else {
            records.map_or_else(
                || "an unknown number of records".to_owned(),
                |count| counted(count, "record"),
            )
        };

        if !may(Resource::CLUSTER) {
            return text;
        }

        if self.usage.is_none() {
            self.usage = Some(usage::of_cluster(broker).await);
        }

        if let Some(usage) = self.usage.as_ref().and_then(|all| all.get(&topic.name)) {
            text += &format!(", {} on disk", bytes(usage.bytes));
            if usage.remote_bytes > 0 {
                text += &format!(", {} in the bucket", bytes(usage.remote_bytes));
            }
        }

        text
    }
}

/// Returns the part of a topic whose change outdates a plan.
pub(super) fn topic_state(topic: &TopicImage) -> (String, &Configs) {
    (topic.id.to_string(), &topic.configs)
}

/// Removes the units from durations and sizes.
pub(super) fn remove_units(configs: &mut Configs) -> Result<(), Refusal> {
    for (name, value) in configs {
        *value =
            units::config_value(name, value).map_err(|why| Refusal::invalid(why).of_field(name))?;
    }

    Ok(())
}

fn normalize_topic_configs(configs: &mut Configs) -> Result<(), Refusal> {
    check_spelling(configs.keys())?;
    remove_units(configs)
}

/// Suggests a config for the first unknown name. The controller refuses any other.
fn check_spelling<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<(), Refusal> {
    let mut unknown = names
        .into_iter()
        .filter(|name| ConfigKey::find(name).is_none());

    match unknown.next() {
        Some(name) if name.len() <= MISSPELT_NAME_BYTES_MAX => {
            units::check_spelling(name).map_err(|why| {
                Refusal::from(api_errors::error(ErrorCode::InvalidConfig, why)).of_field(name)
            })
        }
        _ => Ok(()),
    }
}

/// Returns the new value of each config, or `None` for its default.
pub(super) fn config_changes(
    request: &ChangeConfigs,
) -> Result<BTreeMap<String, Option<String>>, Refusal> {
    let mut changes = BTreeMap::new();
    for name in &request.reset {
        changes.insert(name.clone(), None);
    }

    for (name, value) in &request.set {
        if changes.insert(name.clone(), Some(value.clone())).is_some() {
            let text = format!(
                "config `{}` is both set and reset: choose one",
                api_errors::display_name(name)
            );
            return Err(
                Refusal::from(api_errors::error(ErrorCode::InvalidRequest, text)).of_field(name),
            );
        }
    }

    Ok(changes)
}

/// Creates the step that changes the configs of a topic or a group, whose present ones are `own`. The work remains even
/// if no value changes, because the controller then waits for an earlier change that is still pending.
pub(super) fn config_step(
    kind: fn(ChangeConfigs) -> Kind,
    request: ChangeConfigs,
    own: &Configs,
    owner: &str,
    work: Work,
) -> Step {
    let mut details = Vec::new();
    for (name, value) in &request.set {
        if own.get(name) != Some(value) {
            details.push(format!(
                "{name} to {}",
                config_effects::value_text(name, value)
            ));
        }
    }

    for name in own.keys().filter(|name| request.reset.contains(name)) {
        details.push(format!("{name} to its default"));
    }

    if details.is_empty() {
        let mut step = Step::unneeded(
            kind(request),
            format!("The configs of {owner} already have these values."),
        );
        step.work = Some(work);
        return step;
    }

    Step::new(
        kind(request),
        SET,
        &format!("{} for {owner}", details.join(", ")),
        work,
    )
}

fn about(topic: &str, warnings: Vec<String>) -> Vec<String> {
    warnings
        .into_iter()
        .map(|warning| format!("{topic}: {warning}"))
        .collect()
}
