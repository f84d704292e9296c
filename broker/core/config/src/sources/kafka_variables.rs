//! Translates the `KAFKA_*` variables of Kafka's container images into options, with `--kafka-variables`.

mod listeners;
#[cfg(test)]
mod tests;

use super::kafka_properties::EQUIVALENTS;
use super::{Origin, Value, Values};
use crate::ConfigError;
use crate::keys::Key;
use std::ffi::OsString;
use std::net::UdpSocket;

const PREFIX: &str = "KAFKA_";

/// The gRPC port of every broker in `controller.quorum.voters`. That property only has the controller listener's port.
const GRPC_PORT: u16 = 9192;

/// The properties that shape other options without being the origin of any.
const AUXILIARY_PROPERTIES: [&str; 3] = [
    "controller.listener.names",
    "listener.security.protocol.map",
    "process.roles",
];

/// The properties that decide which records are kept or accepted, and for which the broker has no option. Each has the
/// value with which Kafka behaves as Raftline does, and the topic config to set instead.
const TOPIC_PROPERTIES: [(&str, &str, &str); 8] = [
    ("log.cleanup.policy", "delete", "cleanup.policy"),
    ("log.cleaner.enable", "true", "cleanup.policy"),
    (
        "log.cleaner.delete.retention.ms",
        "86400000",
        "delete.retention.ms",
    ),
    (
        "log.cleaner.min.compaction.lag.ms",
        "0",
        "min.compaction.lag.ms",
    ),
    (
        "log.cleaner.max.compaction.lag.ms",
        NO_LIMIT,
        "max.compaction.lag.ms",
    ),
    (
        "log.message.timestamp.type",
        "CreateTime",
        "message.timestamp.type",
    ),
    (
        "log.message.timestamp.before.max.ms",
        NO_LIMIT,
        "message.timestamp.before.max.ms",
    ),
    (
        "log.message.timestamp.after.max.ms",
        "3600000",
        "message.timestamp.after.max.ms",
    ),
];

const NO_LIMIT: &str = "9223372036854775807";

/// A variable that sets one of Kafka's broker properties.
struct Variable {
    name: String,
    text: String,
}

impl Variable {
    fn items(&self) -> impl Iterator<Item = &str> {
        self.text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
    }

    /// Returns the error that explains why the variable cannot become the option `key`.
    fn refusal(&self, key: &'static str, why: String) -> ConfigError {
        ConfigError::Unusable {
            key,
            value: self.text.escape_debug().to_string(),
            origin: Origin::Environment(self.name.clone()),
            why,
        }
    }
}

struct Translation<'a> {
    values: &'a mut Values,
    environment: &'a dyn Fn(&str) -> Option<OsString>,
}

/// Sets the options that no other source has set.
pub(super) fn translate(
    values: &mut Values,
    environment: &dyn Fn(&str) -> Option<OsString>,
) -> Result<(), ConfigError> {
    let mut translation = Translation {
        values,
        environment,
    };

    translation.check_topic_properties()?;
    translation.equivalents();
    translation.retention();
    translation.membership()?;
    translation.listeners()?;

    if let Some(directories) = translation.get("log.dirs").or(translation.get("log.dir"))
        && let Some(first) = directories.items().next()
    {
        // The volume may belong to root, or still hold Kafka's files.
        translation.set("data-dir", vec![format!("{first}/raftline")], &directories);
    }

    if let Some(authorizer) = translation.get("authorizer.class.name") {
        translation.set("acls", vec!["enforce".to_owned()], &authorizer);
    }

    Ok(())
}

/// Returns the `KAFKA_*` variables among `names` that have no effect on `values`.
pub(crate) fn ignored(values: &Values, names: impl Iterator<Item = String>) -> Vec<String> {
    if !values.is_on("kafka-variables") {
        return Vec::new();
    }

    let mut used: Vec<String> = AUXILIARY_PROPERTIES
        .into_iter()
        .chain(TOPIC_PROPERTIES.map(|(property, ..)| property))
        .flat_map(spellings)
        .collect();
    for value in values.0.values() {
        if let Origin::Environment(name) = &value.origin {
            used.push(name.clone());
        }
    }

    names
        .filter(|name| name.starts_with(PREFIX) && !used.contains(name))
        .collect()
}

/// Returns a property's variable in Apache's and Confluent's images, and in Bitnami's.
fn spellings(property: &str) -> [String; 2] {
    let suffix = property.to_uppercase().replace('.', "_");
    [format!("{PREFIX}{suffix}"), format!("{PREFIX}CFG_{suffix}")]
}

impl Translation<'_> {
    /// Returns the variable of a property. As in Kafka's images, an empty variable counts as unset.
    fn get(&self, property: &str) -> Option<Variable> {
        for name in spellings(property) {
            let text = (self.environment)(&name).unwrap_or_default();
            let text = text.to_string_lossy().trim().to_owned();

            if !text.is_empty() {
                return Some(Variable { name, text });
            }
        }

        None
    }

    fn set(&mut self, key: &'static str, texts: Vec<String>, source: &Variable) {
        let origin = Origin::Environment(source.name.clone());
        self.values.0.entry(key).or_insert(Value { texts, origin });
    }

    fn check_topic_properties(&self) -> Result<(), ConfigError> {
        for (property, fixed, config) in TOPIC_PROPERTIES {
            if let Some(variable) = self.get(property)
                && !variable.text.eq_ignore_ascii_case(fixed)
            {
                let why = format!(
                    "the broker has no option for {property}, so topics would not behave as in Kafka. Remove the \
                     variable, and set {config} on each topic or as a cluster-wide default"
                );
                return Err(variable.refusal("kafka-variables", why));
            }
        }

        Ok(())
    }

    fn equivalents(&mut self) {
        for (property, key) in EQUIVALENTS {
            let Some(variable) = self.get(property) else {
                continue;
            };

            // Kafka reads booleans in any case, and Compose tools write YAML's as `True`.
            let is_boolean = Key::find(key).is_some_and(|key| ["", "BOOL"].contains(&key.value));
            let text = if is_boolean {
                variable.text.to_lowercase()
            } else {
                variable.text.clone()
            };

            self.set(key, vec![text], &variable);
        }
    }

    /// Translates the coarser units of the retention time. As in Kafka, the finest unit wins.
    fn retention(&mut self) {
        for (property, unit) in [("log.retention.minutes", "m"), ("log.retention.hours", "h")] {
            let Some(variable) = self.get(property) else {
                continue;
            };

            let text = match variable.text.as_str() {
                "-1" => "-1".to_owned(),
                count => format!("{count}{unit}"),
            };
            self.set("default-retention-ms", vec![text], &variable);
        }
    }

    /// Translates the broker's id and the voters. If Kafka's ids start at 0, each becomes one higher.
    fn membership(&mut self) -> Result<(), ConfigError> {
        if let Some(roles) = self.get("process.roles") {
            let has = |role| roles.items().any(|item| item.eq_ignore_ascii_case(role));
            if !has("broker") || !has("controller") {
                let why = "Raftline has no separate controllers. Give every broker the roles broker,controller, list \
                           the brokers as the voters, and remove the controllers' containers";
                return Err(roles.refusal("kafka-variables", why.to_owned()));
            }
        }

        // The second variable is Bitnami's, for a dynamic quorum.
        let voters = self
            .get("controller.quorum.voters")
            .or(self.get("initial.controllers"));
        let id = self.get("node.id").or(self.get("broker.id"));
        let members = match &voters {
            Some(voters) => members(voters)?,
            None => {
                self.check_single_broker(id.as_ref())?;
                Vec::new()
            }
        };

        let Some(variable) = id else {
            return match voters {
                Some(voters) if members.len() > 1 => {
                    let why = "this broker has no id. Set KAFKA_NODE_ID to one of the voters' ids";
                    Err(voters.refusal("peer", why.to_owned()))
                }
                _ => Ok(()),
            };
        };

        // With -1, Kafka generates an id.
        if variable.text == "-1" && members.len() <= 1 {
            return Ok(());
        }
        let Ok(own) = variable.text.parse::<u32>() else {
            return Err(variable.refusal("node-id", "the id must be a whole number".to_owned()));
        };

        let shift = u64::from(own == 0 || members.iter().any(|(id, _)| *id == 0));
        let shifted = |id: u32| u64::from(id) + shift;
        self.set("node-id", vec![shifted(own).to_string()], &variable);

        let Some(voters) = voters else {
            return Ok(());
        };
        let Some((_, host)) = members.iter().find(|(id, _)| *id == own) else {
            let why = format!("broker {own} is not among the voters. Add it to them");
            return Err(voters.refusal("peer", why));
        };

        if members.len() > 1 {
            let peers = members
                .iter()
                .map(|(id, host)| format!("{}={host}:{GRPC_PORT}", shifted(*id)));

            self.set("peer", peers.collect(), &voters);
            self.set(
                "advertise-grpc",
                vec![format!("{host}:{GRPC_PORT}")],
                &voters,
            );
        }

        Ok(())
    }

    /// Rejects the variables by which Kafka's brokers find each other without a list of ids. Each broker would form a
    /// cluster of its own.
    fn check_single_broker(&self, id: Option<&Variable>) -> Result<(), ConfigError> {
        if self.values.get("peer").is_some() || self.values.get("join").is_some() {
            return Ok(());
        }

        let refusal = |variable: Variable| {
            let why = "Raftline cannot find other brokers this way, so each would form its own cluster. List all \
                       brokers in KAFKA_CONTROLLER_QUORUM_VOTERS, as ID@HOST:PORT. If this is the only broker, remove \
                       this variable";
            Err(variable.refusal("peer", why.to_owned()))
        };

        if let Some(servers) = self.get("controller.quorum.bootstrap.servers")
            && (servers.items().count() > 1 || !servers.items().all(is_this_machine))
        {
            return refusal(servers);
        }

        // ZooKeeper's address says nothing about other brokers, but a higher id or a replicated topic does.
        let is_above_one = |variable: &Variable| variable.text.parse().is_ok_and(|it: u32| it > 1);
        let factors = [
            "default.replication.factor",
            "offsets.topic.replication.factor",
        ];
        let is_replicated = factors
            .iter()
            .any(|property| self.get(property).as_ref().is_some_and(is_above_one));
        if let Some(zookeeper) = self.get("zookeeper.connect")
            && (is_replicated || id.is_some_and(is_above_one))
        {
            return refusal(zookeeper);
        }

        Ok(())
    }
}

/// Returns whether the host of `HOST:PORT` is this machine. Only then can a socket be bound to it.
fn is_this_machine(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    UdpSocket::bind((host.trim_matches(['[', ']']), 0)).is_ok()
}

/// Returns the id and the host of each `ID@HOST:PORT`, which may be followed by `:DIRECTORY_ID`.
fn members(voters: &Variable) -> Result<Vec<(u32, String)>, ConfigError> {
    let parse = |item: &str| {
        let (id, address) = item.split_once('@')?;
        let (mut host, last) = address.rsplit_once(':')?;
        if last.parse::<u16>().is_err() {
            (host, _) = host.rsplit_once(':')?;
        }
        Some((id.parse().ok()?, host.to_owned()))
    };

    let members: Option<Vec<_>> = voters.items().map(parse).collect();
    members.ok_or_else(|| voters.refusal("peer", "each voter must be ID@HOST:PORT".to_owned()))
}
