//! DescribeConfigs, AlterConfigs and IncrementalAlterConfigs, for topics, brokers, loggers and groups.

use super::broker_configs::{self, BrokerConfig};
use super::call::Call;
use super::errors::{self, KafkaError, OK, outcome};
use super::listener::{ListenerState, text};
use super::request_lists::{distinct, reject_repeated, repeated};
use super::{loggers, metadata};
use raftline_collections::Order;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use raftline_kafka::kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use raftline_kafka::kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs_request,
    alter_configs_response, incremental_alter_configs_request, incremental_alter_configs_response,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::NodeId;
use raftline_services::cluster::configs::{ConfigChange, ConfigOwner};
use raftline_services::shares::GroupConfigError;
use raftline_shard::controller::broker_configs::BROKER_CONFIG_KEYS;
use raftline_shard::controller::group_configs::known_keys;
use raftline_shard::controller::topic_names::check_topic_name;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::defaults::{synonym_of, topic_key};
use raftline_shard::topic_configs::{CONFIG_KEYS, ConfigKey, ConfigKind, ListChange, effective};
use std::collections::BTreeMap;

/// Handles DescribeConfigs.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let synonyms = request.include_synonyms;
    let documentation = request.include_documentation;
    let resources = distinct(request.resources, |resource| {
        (
            resource.resource_type,
            resource.resource_name.clone(),
            resource.configuration_keys.clone(),
        )
    });

    let mut results = Vec::new();
    for resource in resources {
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        let allowed = listener.require(
            call,
            Operation::DescribeConfigs,
            acl_resource(resource.resource_type, &resource.resource_name),
        );

        let result =
            match allowed.and_then(|()| described(listener, &resource, synonyms, documentation)) {
                Ok(configs) => result
                    .with_error_code(OK)
                    .with_error_message(None)
                    .with_configs(configs),
                Err((error, why)) => result
                    .with_error_code(error.code())
                    .with_error_message(Some(text(why))),
            };
        call.push(&mut results, result).await;
    }

    DescribeConfigsResponse::default().with_results(results)
}

fn described(
    listener: &ListenerState,
    resource: &DescribeConfigsResource,
    synonyms: bool,
    documentation: bool,
) -> Result<Vec<DescribeConfigsResourceResult>, KafkaError> {
    // As in Kafka, an empty list asks for all configs, like a null one.
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    let asked = |name: &str| keys.is_empty() || keys.iter().any(|key| &**key == name);

    match resource.resource_type {
        TOPIC => {
            check_topic_name(&resource.resource_name)
                .map_err(|why| (ErrorCode::InvalidTopicException, why.to_string()))?;

            let topic = listener
                .broker
                .cluster
                .find(&resource.resource_name)
                .map_err(errors::no_topic)?;
            let keys = CONFIG_KEYS.iter().filter(|key| asked(key.name));

            let image = listener.broker.view.image();

            Ok(keys
                .map(|key| {
                    describe_topic_key(key, &topic, &image.topic_defaults, synonyms, documentation)
                })
                .collect())
        }
        BROKER_LOGGER => {
            let mut levels = loggers::levels(listener, &resource.resource_name)?;
            levels.retain(|name, _| asked(name));

            let results = levels.into_iter().map(|(name, level)| {
                DescribeConfigsResourceResult::default()
                    .with_name(text(name))
                    .with_value(Some(text(level)))
                    .with_config_source(FROM_LOGGER)
                    .with_documentation(None)
            });
            Ok(results.collect())
        }
        BROKER => {
            let own = metadata::node_id(listener.broker.identity.node());
            if !resource.resource_name.is_empty() && *resource.resource_name != own.to_string() {
                let why = format!(
                    "the request for the configs of broker {} reached broker {own}. Send it to the broker that \
                     it names",
                    &*resource.resource_name
                );
                return Err((ErrorCode::InvalidRequest, why));
            }

            // Settings from the broker's flags and config file are read-only.
            let values = broker_configs::all(listener)
                .into_iter()
                .filter(|config| asked(config.name));

            let mut told: Vec<_> = values
                .map(|config| read_only(config, documentation))
                .collect();
            if !resource.resource_name.is_empty() {
                let set = listener
                    .broker
                    .cluster
                    .configs_set(ConfigOwner::Broker(listener.broker.identity.node()));
                let keys = BROKER_CONFIG_KEYS.iter().filter(|key| asked(key.name));
                told.extend(keys.map(|key| {
                    describe_key(key, (&set, FROM_RUNNING_BROKER), 1, synonyms, documentation)
                }));
            }

            let mut defaults = listener.broker.cluster.configs_set(ConfigOwner::Cluster);
            defaults.retain(|name, _| asked(name));
            add_cluster_defaults(&mut told, &defaults, synonyms, documentation);

            told.order_by(|one, other| one.name.cmp(&other.name));
            Ok(told)
        }
        GROUP => {
            let set = listener
                .broker
                .cluster
                .configs_set(owner(GROUP, &resource.resource_name)?);
            let options = listener.groups.config().group_defaults();

            let keys = known_keys().filter(|key| asked(key.name));
            let results = keys.map(|key| {
                let configs = if set.contains_key(key.name) {
                    (&set, FROM_GROUP)
                } else {
                    (&options, FROM_BROKER)
                };
                describe_key(key, configs, 1, synonyms, documentation)
            });
            Ok(results.collect())
        }
        other => {
            let name = match other {
                16 => " (CLIENT_METRICS)",
                _ => "",
            };
            let why = format!(
                "resources of type {other}{name} have no configs in Raftline. Only topics, brokers, \
                loggers and groups do"
            );
            Err((ErrorCode::InvalidRequest, why))
        }
    }
}

fn describe_key(
    key: &ConfigKey,
    (configs, set_by): (&BTreeMap<String, String>, i8),
    replicas: usize,
    synonyms: bool,
    documentation: bool,
) -> DescribeConfigsResourceResult {
    let mut result = DescribeConfigsResourceResult::default()
        .with_name(text(key.name))
        .with_value(Some(text(effective(key, configs, replicas))))
        .with_config_source(if configs.contains_key(key.name) {
            set_by
        } else {
            FROM_DEFAULT
        })
        .with_config_type(config_type(key.kind))
        .with_documentation(documentation.then(|| text(key.documentation)));

    if synonyms {
        // The synonyms are in order of precedence, starting with the effective value.
        let own = configs
            .get(key.name)
            .map(|value| synonym(key.name, value, set_by));
        let name = synonym_of(key.name).unwrap_or(key.name);
        let default = synonym(name, &key.default_for(configs, replicas), FROM_DEFAULT);

        result.synonyms = own.into_iter().chain([default]).collect();
    }

    result
}

fn describe_topic_key(
    key: &ConfigKey,
    topic: &TopicImage,
    defaults: &BTreeMap<String, String>,
    synonyms: bool,
    documentation: bool,
) -> DescribeConfigsResourceResult {
    let set_by = source(key, topic, defaults);
    let mut result = describe_key(
        key,
        (&topic.configs, set_by),
        topic.replication(),
        synonyms,
        documentation,
    );

    if synonyms && set_by != FROM_DEFAULT {
        let of_cluster = topic
            .cluster_default(defaults, key.name)
            .map(|(name, value)| synonym(name, value, FROM_CLUSTER));
        let of_broker = synonym_of(key.name)
            .zip(topic.broker_default(defaults, key.name))
            .map(|(name, value)| synonym(name, value, FROM_BROKER));

        // The defaults follow the topic's own value, and replace an inherited one.
        let own_count = usize::from(set_by == FROM_TOPIC);
        result
            .synonyms
            .splice(own_count..1, of_cluster.into_iter().chain(of_broker));
    }

    result
}

/// Adds the cluster-wide defaults to a broker's configs. Each one replaces the startup setting of the same name.
fn add_cluster_defaults(
    results: &mut Vec<DescribeConfigsResourceResult>,
    defaults: &BTreeMap<String, String>,
    synonyms: bool,
    documentation: bool,
) {
    for (name, value) in defaults {
        let Some(key) = topic_key(name) else {
            continue;
        };

        let position = results.iter().position(|it| *it.name == **name);
        let hidden = position.map(|position| results.remove(position));
        let mut result = DescribeConfigsResourceResult::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
            .with_config_source(FROM_CLUSTER)
            .with_config_type(config_type(key.kind))
            .with_documentation(documentation.then(|| text(key.documentation)));

        if synonyms {
            let fallback = match hidden {
                Some(it) => synonym(name, &it.value.unwrap_or_default(), it.config_source),
                None => synonym(name, &key.default_for(&BTreeMap::new(), 1), FROM_DEFAULT),
            };
            result.synonyms = vec![synonym(name, value, FROM_CLUSTER), fallback];
        }

        results.push(result);
    }
}

fn synonym(name: &str, value: &str, source: i8) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(text(name))
        .with_value(Some(text(value)))
        .with_source(source)
}

fn read_only(config: BrokerConfig, documentation: bool) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult::default()
        .with_name(text(config.name))
        .with_value(Some(text(config.value)))
        .with_read_only(true)
        .with_config_source(if config.is_default {
            FROM_DEFAULT
        } else {
            FROM_BROKER
        })
        .with_config_type(config.kind)
        .with_documentation(documentation.then(|| text(config.meaning)))
}

/// Returns Kafka's code for the source of a topic config's value.
pub(crate) fn source(
    key: &ConfigKey,
    topic: &TopicImage,
    defaults: &BTreeMap<String, String>,
) -> i8 {
    if topic.has_own_config(key.name) {
        FROM_TOPIC
    } else if !topic.inherited.contains(key.name) {
        FROM_DEFAULT
    } else if topic.cluster_default(defaults, key.name).is_some() {
        FROM_CLUSTER
    } else {
        FROM_BROKER
    }
}

pub(crate) const fn config_type(kind: ConfigKind) -> i8 {
    match kind {
        ConfigKind::Boolean => BOOLEAN,
        ConfigKind::Text => STRING,
        ConfigKind::Int => INT,
        ConfigKind::Long => LONG,
        ConfigKind::Double => DOUBLE,
        ConfigKind::List => LIST,
    }
}

/// Handles AlterConfigs. Configs that the request omits are reset to their defaults.
pub(crate) async fn alter(
    listener: &ListenerState,
    call: &Call,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let slots = &listener.broker.lists;
    let key = |resource: &alter_configs_request::AlterConfigsResource| {
        (resource.resource_type, resource.resource_name.clone())
    };
    let items = reject_repeated(request.resources, key).map(|(resource, checked)| {
        slots.item(
            key(&resource),
            alter_resource(listener, call, resource, checked, request.validate_only),
        )
    });

    AlterConfigsResponse::default().with_responses(call.push_all(slots, items).await)
}

async fn alter_resource(
    listener: &ListenerState,
    call: &Call,
    resource: alter_configs_request::AlterConfigsResource,
    checked: Result<(), KafkaError>,
    validate_only: bool,
) -> alter_configs_response::AlterConfigsResourceResponse {
    let done = async {
        checked?;
        listener.require(
            call,
            Operation::AlterConfigs,
            acl_resource(resource.resource_type, &resource.resource_name),
        )?;

        let owner = owner(resource.resource_type, &resource.resource_name)?;
        let wanted = wanted_configs(&resource.configs)?;

        let cluster = &listener.broker.cluster;
        if let ConfigOwner::Group(group) = owner {
            let omitted = cluster
                .configs_set(owner)
                .into_keys()
                .filter(|name| !wanted.contains_key(name));
            let mut changes: Vec<_> = omitted.map(|name| (name, ConfigChange::Reset)).collect();
            for (name, value) in wanted {
                changes.push((name, ConfigChange::Set(value)));
            }
            return alter_group(listener, call, group, changes, validate_only).await;
        }

        let done = cluster.replace_configs(owner, wanted, validate_only).await;
        done.map_err(errors::no_topic)
    };
    let (error, why) = outcome(done.await);

    alter_configs_response::AlterConfigsResourceResponse::default()
        .with_error_code(error)
        .with_error_message(why)
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name)
}

/// Returns the configs of an AlterConfigs request, in which each must have one value.
fn wanted_configs(
    configs: &[alter_configs_request::AlterableConfig],
) -> Result<BTreeMap<String, String>, KafkaError> {
    if let Some(name) = repeated(configs.iter().map(|config| &*config.name))
        .into_iter()
        .min()
    {
        return Err(errors::invalid(format!(
            "config `{name}` is changed twice: specify it only once"
        )));
    }

    let mut wanted = BTreeMap::new();
    for config in configs {
        let name = config.name.to_string();
        let Some(value) = &config.value else {
            return Err(errors::invalid(format!(
                "config `{name}` is null: give it a value, or omit it to reset it"
            )));
        };
        wanted.insert(name, value.to_string());
    }

    Ok(wanted)
}

/// Handles IncrementalAlterConfigs. Configs that the request omits keep their values.
pub(crate) async fn alter_incrementally(
    listener: &ListenerState,
    call: &Call,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let slots = &listener.broker.lists;
    let key = |resource: &incremental_alter_configs_request::AlterConfigsResource| {
        (resource.resource_type, resource.resource_name.clone())
    };
    let items = reject_repeated(request.resources, key).map(|(resource, checked)| {
        slots.item(
            key(&resource),
            alter_resource_incrementally(listener, call, resource, checked, request.validate_only),
        )
    });

    IncrementalAlterConfigsResponse::default().with_responses(call.push_all(slots, items).await)
}

async fn alter_resource_incrementally(
    listener: &ListenerState,
    call: &Call,
    resource: incremental_alter_configs_request::AlterConfigsResource,
    checked: Result<(), KafkaError>,
    validate_only: bool,
) -> incremental_alter_configs_response::AlterConfigsResourceResponse {
    let changes = resource.configs.into_iter().map(|config| {
        let name = config.name.to_string();
        let words = config
            .value
            .as_ref()
            .map(|words| words.to_string())
            .unwrap_or_default();
        let change = match (config.config_operation, config.value) {
            (SET, Some(value)) => ConfigChange::Set(value.to_string()),
            (SET, None) => {
                return Err((
                    ErrorCode::InvalidRequest,
                    format!(
                        "config `{name}` cannot be set to null: give a value, or reset the config \
                             with the DELETE operation"
                    ),
                ));
            }
            (DELETE, _) => ConfigChange::Reset,
            (APPEND, _) => ConfigChange::List(ListChange::Append, words),
            (SUBTRACT, _) => ConfigChange::List(ListChange::Subtract, words),
            (operation, _) => {
                let why = format!(
                    "unknown config operation {operation}. Use SET (0), DELETE (1), APPEND (2) or \
                         SUBTRACT (3)"
                );
                return Err((ErrorCode::InvalidRequest, why));
            }
        };

        Ok((name, change))
    });
    let changes: Result<Vec<_>, KafkaError> = changes.collect();
    let done = async {
        checked?;
        listener.require(
            call,
            Operation::AlterConfigs,
            acl_resource(resource.resource_type, &resource.resource_name),
        )?;

        let mut changes = changes?;
        if resource.resource_type == BROKER_LOGGER {
            let broker = &resource.resource_name;
            return loggers::alter(listener, broker, changes, validate_only).await;
        }

        let owner = owner(resource.resource_type, &resource.resource_name)?;
        changes.retain(|(name, change)| *change != ConfigChange::Reset || is_known(owner, name));

        if let ConfigOwner::Group(group) = owner {
            return alter_group(listener, call, group, changes, validate_only).await;
        }

        let cluster = &listener.broker.cluster;
        let done = cluster.alter_configs(owner, changes, validate_only).await;
        done.map_err(errors::no_topic)
    };
    let (error, why) = outcome(done.await);

    incremental_alter_configs_response::AlterConfigsResourceResponse::default()
        .with_error_code(error)
        .with_error_message(why)
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name)
}

async fn alter_group(
    listener: &ListenerState,
    call: &Call,
    group: &str,
    changes: Vec<(String, ConfigChange)>,
    validate_only: bool,
) -> Result<(), KafkaError> {
    let altering =
        listener
            .broker
            .shares
            .alter_configs(&call.context, group, changes, validate_only);
    altering.await.map_err(|error| match error {
        GroupConfigError::Denied(denial) => (ErrorCode::TopicAuthorizationFailed, denial.0),
        GroupConfigError::Refused(why) => errors::no_topic(why),
    })
}

/// Returns false for an unknown topic config. As in Kafka, resetting such a config succeeds and has no effect.
fn is_known(owner: ConfigOwner<'_>, name: &str) -> bool {
    !matches!(owner, ConfigOwner::Topic(_)) || ConfigKey::find(name).is_some()
}

fn owner(resource_type: i8, name: &str) -> Result<ConfigOwner<'_>, KafkaError> {
    let owner = match resource_type {
        TOPIC if name.is_empty() => {
            Err("specify a topic by its name. Its defaults are configs of all brokers")
        }
        TOPIC => Ok(ConfigOwner::Topic(name)),
        BROKER_LOGGER => Err("change log levels with IncrementalAlterConfigs"),
        BROKER if name.is_empty() => Ok(ConfigOwner::Cluster),
        BROKER => name
            .parse()
            .map(|node| ConfigOwner::Broker(NodeId(node)))
            .or(Err(
                "specify one broker by its id, or all brokers by an empty name",
            )),
        GROUP if name.is_empty() => {
            Err("specify a group by its id: default group configs are not supported")
        }
        GROUP => Ok(ConfigOwner::Group(name)),
        _ => Err("only the configs of topics, brokers, loggers and groups can be changed"),
    };

    owner.map_err(|why| (ErrorCode::InvalidRequest, why.into()))
}

/// Returns the ACL resource on which a client needs permission to access these configs. For broker configs, that is the
/// cluster.
const fn acl_resource(resource_type: i8, name: &str) -> Resource<'_> {
    match resource_type {
        TOPIC => Resource::topic(name),
        GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    }
}

// Resource types.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const GROUP: i8 = 32;

// Config sources.
const FROM_TOPIC: i8 = 1;
const FROM_RUNNING_BROKER: i8 = 2;
const FROM_CLUSTER: i8 = 3;
const FROM_BROKER: i8 = 4;
const FROM_DEFAULT: i8 = 5;
const FROM_LOGGER: i8 = 6;
const FROM_GROUP: i8 = 8;

// Config value types.
pub(crate) const BOOLEAN: i8 = 1;
pub(crate) const STRING: i8 = 2;
pub(crate) const INT: i8 = 3;
pub(crate) const LONG: i8 = 5;
const DOUBLE: i8 = 6;
pub(crate) const LIST: i8 = 7;

// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
