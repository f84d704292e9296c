//! Changes the configs of a topic, a broker or a share group, and the cluster-wide defaults of topic configs.

use super::{Cluster, TopicError};
use futures_util::future::BoxFuture;
use raftline_collections::CollectOrdered;
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_proto::ids::NodeId;
use raftline_shard::controller::broker_configs::{BROKER_CONFIG_KEYS, CORDONED_LOG_DIRS};
use raftline_shard::controller::group_configs::known_keys;
use raftline_shard::limits::TOPIC_OPTIONS_LEVEL;
use raftline_shard::topic_configs::defaults::{find_default, topic_key};
use raftline_shard::topic_configs::{ConfigKey, ListChange, changed_list};
use raftline_shard::types::ControllerCommand;
use std::collections::BTreeMap;
use std::path::Path;

/// A requested change to one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    Set(String),
    /// Restores the default value.
    Reset,
    /// Appends these comma-separated items to a list config, or removes them.
    List(ListChange, String),
}

/// The topic, broker or share group to which configs belong.
#[derive(Clone, Copy, Debug)]
pub enum ConfigOwner<'a> {
    Topic(&'a str),
    Broker(NodeId),
    Group(&'a str),
    /// All brokers. Their shared configs are the defaults of topic configs.
    Cluster,
}

impl Cluster {
    /// Changes the named configs atomically, or only validates the changes.
    ///
    /// A list's new value is computed from this broker's metadata. If two clients append to one list through different
    /// brokers at the same time, one change can be lost.
    ///
    /// # Errors
    /// Fails if the topic does not exist or any change is rejected.
    pub fn alter_configs<'a>(
        &'a self,
        owner: ConfigOwner<'a>,
        changes: Vec<(String, ConfigChange)>,
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move {
            let mut configs = BTreeMap::new();
            for (name, change) in changes {
                let value = match change {
                    ConfigChange::Set(value) => Some(value),
                    ConfigChange::Reset => None,
                    ConfigChange::List(change, words) => {
                        Some(self.list(owner, &name, change, words)?)
                    }
                };
                if configs.insert(name.clone(), value).is_some() {
                    let text = format!("config `{name}` is changed twice: specify it only once");
                    return Err(refused(Reason::InvalidRequest, text));
                }
            }

            self.change_configs(owner, configs, validate_only).await
        })
    }

    /// Sets the named configs and resets all others to their defaults. Can also validate that change without applying
    /// it.
    ///
    /// # Errors
    /// Fails like [`alter_configs`](Self::alter_configs).
    pub async fn replace_configs(
        &self,
        owner: ConfigOwner<'_>,
        wanted: BTreeMap<String, String>,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let mut configs: BTreeMap<_, _> = self
            .configs_set(owner)
            .into_keys()
            .map(|name| (name, None))
            .collect_map();
        configs.extend(wanted.into_iter().map(|(name, value)| (name, Some(value))));
        self.change_configs(owner, configs, validate_only).await
    }

    async fn change_configs(
        &self,
        owner: ConfigOwner<'_>,
        configs: BTreeMap<String, Option<String>>,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let change = match owner {
            ConfigOwner::Topic(name) => ControllerCommand::AlterTopic {
                name: name.to_owned(),
                configs,
            },
            ConfigOwner::Group(group) => ControllerCommand::AlterGroup {
                group: group.to_owned(),
                configs,
            },
            ConfigOwner::Cluster => {
                self.check_deleted_defaults(&configs)?;
                ControllerCommand::AlterTopicDefaults { configs }
            }
            ConfigOwner::Broker(node) => {
                if let Some(Some(directories)) = configs.get(CORDONED_LOG_DIRS.name) {
                    self.check_cordoned(node, directories)?;
                }
                ControllerCommand::AlterBroker { node, configs }
            }
        };

        let done = match validate_only {
            true => self.validate(&change),
            false => self.execute(change, None).await.map(drop),
        };

        done.map_err(TopicError::Refused)
    }

    /// Returns the explicitly set configs. The map is empty if the owner does not exist.
    pub fn configs_set(&self, owner: ConfigOwner<'_>) -> BTreeMap<String, String> {
        let configs = match owner {
            ConfigOwner::Topic(name) => self.topic(name).map(|topic| topic.own_configs()),
            ConfigOwner::Cluster => {
                let mut defaults = BTreeMap::clone(&self.view.image().topic_defaults);
                defaults.retain(|name, _| topic_key(name).is_some());
                Some(defaults)
            }
            ConfigOwner::Group(group) => self.view.image().group_configs.get(group).cloned(),
            ConfigOwner::Broker(node) => self.view.image().broker_configs.get(&node).cloned(),
        };
        configs.unwrap_or_default()
    }

    /// Rejects the deletion of a default that hides one of this broker's options, until the metadata has those options.
    /// Topics without a fallback would get the built-in default, whose retention may be shorter.
    fn check_deleted_defaults(
        &self,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), TopicError> {
        let image = self.view.image();
        if image.feature_level >= TOPIC_OPTIONS_LEVEL {
            return Ok(());
        }

        for (name, value) in self.new_topics.configs.entries() {
            if let Some((synonym, _)) = find_default(&image.topic_defaults, &name)
                && changes.get(synonym) == Some(&None)
                && image.topics.iter().any(|topic| {
                    topic.inherited.contains(name.as_str())
                        && !topic.fallbacks.contains_key(name.as_str())
                })
            {
                let text = format!(
                    "{synonym} was not deleted, because existing topics would get the built-in default, \
                    and not the value {value} of the broker's option. Set {synonym}={value} instead"
                );
                return Err(refused(Reason::InvalidConfig, text));
            }
        }

        Ok(())
    }

    /// Validates `cordoned.log.dirs`. A path is accepted only for this broker, because no broker knows another's data
    /// directory.
    fn check_cordoned(&self, node: NodeId, directories: &str) -> Result<(), TopicError> {
        let is_own = node == self.identity.node()
            && Path::new(directories.trim()) == self.identity.directory();
        if is_own || matches!(directories.trim(), "" | "*") {
            return Ok(());
        }

        let text = if node == self.identity.node() {
            format!("cordoned.log.dirs must be *, empty, or the log.dirs path of broker {node}")
        } else {
            format!(
                "cordoned.log.dirs of broker {node} was not changed, because a path is accepted only in a \
                 request sent to broker {node} itself. Set the value to * instead of a path. The effect is the \
                 same, because a broker has only one log directory"
            )
        };
        Err(refused(Reason::InvalidConfig, text))
    }

    /// Returns the value of a list config after the change.
    fn list(
        &self,
        owner: ConfigOwner<'_>,
        name: &str,
        change: ListChange,
        words: String,
    ) -> Result<String, TopicError> {
        let (key, replicas) = match owner {
            ConfigOwner::Topic(topic) => (ConfigKey::find(name), self.find(topic)?.replication()),
            ConfigOwner::Cluster => (topic_key(name), 1),
            ConfigOwner::Group(_) => (known_keys().find(|key| key.name == name), 1),
            ConfigOwner::Broker(_) => (BROKER_CONFIG_KEYS.iter().find(|key| key.name == name), 1),
        };
        let Some(key) = key else {
            // The controller rejects the unknown config.
            return Ok(words);
        };

        let configs = match owner {
            ConfigOwner::Topic(topic) => self.find(topic)?.configs.clone(),
            ConfigOwner::Broker(_) | ConfigOwner::Group(_) | ConfigOwner::Cluster => {
                self.configs_set(owner)
            }
        };
        let value = configs
            .get(name)
            .cloned()
            .unwrap_or_else(|| key.default_for(&configs, replicas));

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

fn refused(reason: Reason, text: String) -> TopicError {
    TopicError::Refused(Refused {
        reason,
        text,
        leader: None,
    })
}
