//! Changes of the configs of a topic or a broker, as clients ask for them.

use super::{Cluster, NoTopic};
use crate::engine::coordinator::{Reason, Refused};
use raftline_proto::ids::NodeId;
use raftline_shard::coordinator::broker_configs::{BROKER_CONFIG_KEYS, CORDONED_LOG_DIRS};
use raftline_shard::coordinator::configs::{ConfigKey, ListChange, changed_list, effective};
use raftline_shard::limits::MOVES_LEVEL;
use raftline_shard::types::CoordinatorCommand;
use std::collections::BTreeMap;
use std::path::Path;

/// What becomes of one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConfigChange {
    Set(String),
    /// Back to its default.
    Reset,
    /// Of a list: these words, with commas between them, come to those that it has, or go from them.
    List(ListChange, String),
}

/// Whose configs change.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConfigOwner<'a> {
    Topic(&'a str),
    Broker(NodeId),
}

impl Cluster {
    /// Changes the configs that are named; or only says whether it would. Words that two clients add to one list at the same time,
    /// through two brokers, may come to it one in place of the other: lists are made up here, from what this broker knows.
    ///
    /// # Errors
    /// There is no such topic, or the change is refused: all of it.
    pub(crate) async fn alter_configs(
        &self,
        owner: ConfigOwner<'_>,
        changes: Vec<(String, ConfigChange)>,
        validate_only: bool,
    ) -> Result<(), NoTopic> {
        let mut configs = BTreeMap::new();
        for (name, change) in changes {
            let value = match change {
                ConfigChange::Set(value) => Some(value),
                ConfigChange::Reset => None,
                ConfigChange::List(change, words) => Some(self.list(owner, &name, change, words)?),
            };
            if configs.insert(name.clone(), value).is_some() {
                let text = format!("config `{name}` is changed twice: specify it only once");
                return Err(refused(Reason::InvalidRequest, text));
            }
        }
        self.change_configs(owner, configs, validate_only).await
    }

    /// Sets the configs that are named, and resets all others; or only says whether it would.
    ///
    /// # Errors
    /// As [`alter_configs`](Self::alter_configs).
    pub(crate) async fn replace_configs(
        &self,
        owner: ConfigOwner<'_>,
        wanted: BTreeMap<String, Option<String>>,
        validate_only: bool,
    ) -> Result<(), NoTopic> {
        let mut configs: BTreeMap<_, _> =
            self.configs_set(owner).into_keys().map(|name| (name, None)).collect();
        configs.extend(wanted);
        self.change_configs(owner, configs, validate_only).await
    }

    async fn change_configs(
        &self,
        owner: ConfigOwner<'_>,
        configs: BTreeMap<String, Option<String>>,
        validate_only: bool,
    ) -> Result<(), NoTopic> {
        let change = match owner {
            ConfigOwner::Topic(name) => CoordinatorCommand::AlterTopic { name: name.to_owned(), configs },
            ConfigOwner::Broker(node) => {
                if let Some(Some(directories)) = configs.get(CORDONED_LOG_DIRS.name) {
                    self.check_cordoned(node, directories)?;
                }
                CoordinatorCommand::AlterBroker { node, configs }
            }
        };
        // A coordinator of an older version would not know the command, and nothing can be set yet.
        let is_too_new =
            matches!(owner, ConfigOwner::Broker(_)) && self.view.image().feature_level < MOVES_LEVEL;
        let done = match validate_only || is_too_new {
            true => self.validate(&change),
            false => self.execute(change, None).await.map(drop),
        };
        done.map_err(NoTopic::Refused)
    }

    /// What differs from the defaults; nothing if there is no such owner.
    pub(crate) fn configs_set(&self, owner: ConfigOwner<'_>) -> BTreeMap<String, String> {
        let configs = match owner {
            ConfigOwner::Topic(name) => self.topic(name).map(|topic| topic.configs.clone()),
            ConfigOwner::Broker(node) => self.view.image().broker_configs.get(&node).cloned(),
        };
        configs.unwrap_or_default()
    }

    /// Only a broker itself knows what its data directory is called.
    fn check_cordoned(&self, node: NodeId, directories: &str) -> Result<(), NoTopic> {
        let is_own =
            node == self.identity.node() && Path::new(directories.trim()) == self.identity.directory();
        if is_own || matches!(directories.trim(), "" | "*") {
            return Ok(());
        }
        let text = format!(
            "cordoned.log.dirs takes *, nothing, or the log.dirs of broker {node} when that broker is asked"
        );
        Err(refused(Reason::InvalidConfig, text))
    }

    /// What a list becomes.
    fn list(
        &self,
        owner: ConfigOwner<'_>,
        name: &str,
        change: ListChange,
        words: String,
    ) -> Result<String, NoTopic> {
        let (key, replicas) = match owner {
            ConfigOwner::Topic(topic) => (ConfigKey::find(name), self.find(topic)?.replication()),
            ConfigOwner::Broker(_) => (BROKER_CONFIG_KEYS.iter().find(|key| key.name == name), 1),
        };
        let Some(key) = key else {
            // The coordinator says that there is none.
            return Ok(words);
        };
        let value = effective(key, &self.configs_set(owner), replicas);
        changed_list(key, &value, &words, change).ok_or_else(|| {
            let operation = match change {
                ListChange::Append => "APPEND",
                ListChange::Subtract => "SUBTRACT",
            };
            let text = format!("Can't {operation} to key {name} because its type is not LIST.");
            refused(Reason::InvalidConfig, text)
        })
    }
}

fn refused(reason: Reason, text: String) -> NoTopic {
    NoTopic::Refused(Refused { reason, text, leader: None })
}
