//! Lists and changes the configs of a share group.

use super::{Action, Body, Done, ViewQuery, ViewResult, Viewer, done, unavailable};
use raftline_proto::access::{Operation, Resource};
use raftline_services::cluster::TopicError;
use raftline_services::cluster::configs::{ConfigChange, ConfigOwner};
use raftline_services::inquiry::json_text;
use raftline_services::shares::GroupConfigError;
use raftline_shard::controller::group_configs::GROUP_CONFIG_KEYS;
use raftline_shard::topic_configs::{ValidValues, effective};
use serde::{Deserialize, Serialize};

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

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct ShareConfigChange {
    name: String,
    /// Null restores the default.
    value: Option<String>,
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

pub(super) async fn alter(Action(viewer, query): Action, body: Body<ShareConfigChange>) -> Done {
    viewer.require(Operation::AlterConfigs, Resource::group(&query.name))?;
    let ShareConfigChange { name, value } = body?.0;
    let changes = vec![(name, value.map_or(ConfigChange::Reset, ConfigChange::Set))];

    let shares = &viewer.broker.shares;
    match Box::pin(shares.alter_configs(&viewer.context, &query.name, changes, false)).await {
        Ok(()) => Ok(done(())),
        Err(GroupConfigError::Denied(denial)) => Err(denial.into()),
        Err(GroupConfigError::Refused(TopicError::Refused(refused))) => Err(refused.into()),
        Err(GroupConfigError::Refused(_)) => {
            Err(unavailable("the config was not changed: try again"))
        }
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<ShareConfigList>();
    types.add::<ShareConfigChange>();
}
