//! Lists the configs of a share group.

use super::{ViewQuery, ViewResult, Viewer};
use raftline_proto::access::{Operation, Resource};
use raftline_services::cluster::configs::ConfigOwner;
use raftline_services::inquiry::json_text;
use raftline_shard::controller::group_configs::GROUP_CONFIG_KEYS;
use raftline_shard::topic_configs::{ValidValues, effective};
use serde::Serialize;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ShareConfigList {
    rows: Vec<ShareConfig>,
    may_alter: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ShareConfig {
    name: String,
    value: String,
    default: String,
    is_set: bool,
    documentation: String,
    /// The valid values, if they are a few words.
    choices: Vec<String>,
}

pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let group = Resource::group(&query.name);
    viewer.require(Operation::DescribeConfigs, group)?;

    let set = viewer
        .broker
        .cluster
        .configs_set(ConfigOwner::Group(&query.name));
    let rows = GROUP_CONFIG_KEYS
        .iter()
        .filter(|key| !key.name.starts_with("consumer."))
        .map(|key| ShareConfig {
            name: key.name.to_owned(),
            value: effective(key, &set, 1),
            default: key.default_for(&set, 1),
            is_set: set.contains_key(key.name),
            documentation: key.documentation.to_owned(),
            choices: if let ValidValues::Words(words) = key.values {
                words.iter().map(ToString::to_string).collect()
            } else {
                Vec::new()
            },
        })
        .collect();

    let may_alter = viewer.may(Operation::AlterConfigs, group);
    Ok(json_text(&ShareConfigList { rows, may_alter }))
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<ShareConfigList>();
}
