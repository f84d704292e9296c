//! Plans the changes to groups' configs.

use super::{Action, Plan};
use crate::topic_files::cluster_state::ClusterState;
use crate::topic_files::desired::Group;
use std::collections::BTreeMap;

impl Plan {
    pub(super) fn add_group(&mut self, name: &str, group: &Group, cluster: &ClusterState) {
        let mut after = cluster.groups.get(name).cloned().unwrap_or_default();
        let mut configs = BTreeMap::new();
        let mut details = Vec::new();
        for (config, (value, _)) in &group.configs {
            let before = after.insert(config.clone(), value.clone());
            if before.is_none_or(|before| before.trim() != value) {
                configs.insert(config.clone(), value.clone());
                details.push(format!("{config}={value}"));
            }
        }

        if configs.is_empty() {
            return;
        }

        let action = Action::AlterGroup {
            name: name.to_owned(),
            configs,
        };
        let description = format!("alter group {name}: {}", details.join(", "));
        self.push(&group.place, action, description);
    }
}
