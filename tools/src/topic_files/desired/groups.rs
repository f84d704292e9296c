//! Reads the configs of share groups and consumer groups.

use super::Desired;
use super::topics::config_nodes;
use crate::topic_files::node::plain_number;
use crate::topic_files::node::{Node, Place, check_not_octal};
use raftline_broker::config::units::config_value;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(in crate::topic_files) struct Group {
    pub place: Place,
    pub configs: BTreeMap<String, (String, Place)>,
}

impl Desired {
    pub(super) fn add_group(&mut self, entry: &Node) -> anyhow::Result<()> {
        entry.check_keys(&["name", "config"])?;

        let name = entry.required("name")?;
        let place = name.place.clone();
        let name = name.text()?;
        if let Some(other) = self.groups.get(name) {
            return Err(place.error(format!(
                "the group {name} is also at {}: keep one",
                other.place
            )));
        }

        let mut configs = BTreeMap::new();
        for (config, node) in config_nodes(Some(entry.required("config")?))? {
            let text = node.text()?.trim();
            check_not_octal(text).map_err(|cause| node.place.error(cause))?;

            let value = config_value(&config, &plain_number(text))
                .map_err(|cause| node.place.error(cause))?;
            configs.insert(config, (value, node.place));
        }

        self.groups
            .insert(name.to_owned(), Group { place, configs });
        Ok(())
    }
}
