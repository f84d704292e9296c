//! Plans the changes to groups' configs.

use super::{Action, Plan, controller_check};
use crate::topic_files::cluster_state::ClusterState;
use crate::topic_files::desired::Group;
use raftline_collections::CollectOrdered;
use raftline_shard::types::{ControllerCommand, ControllerError};
use std::collections::BTreeMap;

impl Plan {
    pub(super) fn add_group(
        &mut self,
        name: &str,
        group: &Group,
        cluster: &ClusterState,
    ) -> anyhow::Result<()> {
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
            return Ok(());
        }

        // The model of the cluster has no groups, so the command also sets the configs that stay.
        let command = ControllerCommand::AlterGroup {
            group: name.to_owned(),
            configs: after
                .into_iter()
                .map(|(config, value)| (config, Some(value)))
                .collect_map(),
        };
        controller_check::check(cluster, None, &command).map_err(|error| {
            let mut place = &group.place;
            if let ControllerError::InvalidConfig { name, .. } = &error
                && let Some((_, line)) = group.configs.get(name)
            {
                place = line;
            }
            place.error(format!("group {name}: {error}"))
        })?;

        let action = Action::AlterGroup {
            name: name.to_owned(),
            configs,
        };
        let description = format!("alter group {name}: {}", details.join(", "));
        self.push(&group.place, action, description);
        Ok(())
    }
}
