//! Merges the cluster-wide defaults, the brokers' options and a topic's fallbacks into its configs. This happens when
//! the metadata changes, so readers need no second lookup.

use crate::controller::internal_topics::is_internal;
use crate::image::TopicImage;
use crate::topic_configs::check_config_combination;
use crate::topic_configs::defaults::{
    DEFAULT_REPLICATION, SYNONYMS, WITH_FALLBACK, fallback_name, fallback_of, find_default,
};
use crate::topic_configs::links::is_followed;
use crate::topic_configs::machines::machine_of;
use crate::topic_configs::options::{built_in, more_generous};
use crate::topic_configs::table::MIN_INSYNC_REPLICAS;
use crate::topic_configs::tables::is_table;
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;

type Configs = BTreeMap<String, String>;

impl TopicImage {
    /// Returns the configs that were set for this topic.
    #[must_use]
    pub fn own_configs(&self) -> Configs {
        let mut configs = self.configs.clone();
        configs.retain(|name, _| !self.inherited.contains(name.as_str()));
        configs
    }

    /// Returns the topic's own configs and its fallbacks, as metadata records hold them.
    #[must_use]
    pub fn stored_configs(&self) -> Configs {
        let mut configs = self.own_configs();
        for (name, value) in &self.fallbacks {
            configs.insert(fallback_name(name), value.clone());
        }
        if self.has_default_replication {
            configs.insert(DEFAULT_REPLICATION.to_owned(), "true".to_owned());
        }

        configs
    }

    /// Returns whether the config was set for this topic.
    #[must_use]
    pub fn has_own_config(&self, name: &str) -> bool {
        self.configs.contains_key(name) && !self.inherited.contains(name)
    }

    /// Returns the entry of `defaults` that applies to the config `name` unless the topic has its own value.
    #[must_use]
    pub fn cluster_default<'a>(
        &self,
        defaults: &'a Configs,
        name: &str,
    ) -> Option<(&'a String, &'a String)> {
        find_default(defaults, name).filter(|_| self.may_inherit(name))
    }

    /// Returns the value that the brokers' options and the fallback give to the config `name`. It applies without an
    /// own value or a cluster-wide default.
    #[must_use]
    pub fn broker_default<'a>(&'a self, defaults: &'a Configs, name: &str) -> Option<&'a str> {
        if WITH_FALLBACK.contains(&name) && self.may_inherit(name) {
            self.option_above_floor(defaults, name)
        } else {
            None
        }
    }

    /// Returns the cluster-wide default of the config `name`, and otherwise [`Self::broker_default`].
    #[must_use]
    pub fn default_value(&self, defaults: &Configs, name: &str) -> Option<String> {
        match self.cluster_default(defaults, name) {
            Some((_, value)) => Some(value.clone()),
            None => self.broker_default(defaults, name).map(str::to_owned),
        }
    }

    /// Stores the current values of the brokers' options as fallbacks, so that other options cannot lower them.
    #[must_use]
    pub fn with_floors(mut self, defaults: &Configs) -> Self {
        if self.holds_state() {
            return self;
        }

        for name in WITH_FALLBACK {
            let value = self.option_above_floor(defaults, name);
            let floor = value.unwrap_or(built_in(name)).to_owned();
            self.fallbacks.insert(name, floor);
        }
        self
    }

    /// Separates the fallbacks from configs that came from a metadata record. Then replaces the inherited configs with
    /// those of `defaults` and the fallbacks.
    #[must_use]
    pub fn with_defaults(mut self, defaults: &Configs) -> Self {
        for (stored_name, value) in &self.configs {
            if let Some(name) = fallback_of(stored_name) {
                self.fallbacks.insert(name, value.clone());
            }
        }
        self.configs.retain(|name, _| fallback_of(name).is_none());
        self.has_default_replication |= self.configs.remove(DEFAULT_REPLICATION).is_some();

        for name in core::mem::take(&mut self.inherited) {
            self.configs.remove(name);
        }

        for (_, name) in SYNONYMS {
            if !self.configs.contains_key(name)
                && let Some(value) = self.default_value(defaults, name)
            {
                self.configs.insert(name.to_owned(), value);

                // The topic's own compaction lag wins over a default that contradicts it. The replica count must not
                // matter here: a snapshot taken after a reassignment would restore different configs.
                if check_config_combination(&self.configs, usize::MAX).is_ok() {
                    self.inherited.insert(name);
                } else {
                    self.configs.remove(name);
                }
            }
        }

        self
    }

    fn option_above_floor<'a>(&'a self, defaults: &'a Configs, name: &str) -> Option<&'a str> {
        let option = defaults.get(&fallback_name(name));

        match (self.fallbacks.get(name), option) {
            (Some(floor), Some(option)) => Some(more_generous(floor, option)),
            (Some(floor), None) if floor != built_in(name) => Some(floor.as_str()),
            (_, option) => option.map(String::as_str),
        }
    }

    fn holds_state(&self) -> bool {
        is_internal(&self.name) || is_table(&self.configs) || machine_of(&self.configs).is_some()
    }

    fn may_inherit(&self, name: &str) -> bool {
        let is_copied = self.is_linked() && is_followed(&self.configs, name);

        // A topic keeps reporting the number of replicas that it really waits for.
        !self.holds_state() && !is_copied && name != MIN_INSYNC_REPLICAS.name
    }
}
