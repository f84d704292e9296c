//! Parses and prints the configs of topics, tables and share groups.

use crate::support::output::table;
use crate::support::units;
use raftline_client::descriptions::ConfigEntry;
use raftline_shard::topic_configs::tiers::is_tiered;
use serde_json::json;
use std::collections::BTreeMap;

/// Parses `NAME=VALUE`.
pub fn parse_config(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE, for example retention.ms=86400000".into()),
    }
}

pub(crate) fn config_json(config: &ConfigEntry) -> serde_json::Value {
    json!({
        "name": config.name,
        "value": config.value,
        "default": config.default_value,
        "is_default": config.is_default,
        "documentation": config.documentation,
    })
}

pub(crate) fn configs_text(configs: &[ConfigEntry]) -> String {
    let rows = configs.iter().map(|config| {
        let set = if config.is_default { "" } else { "set" };
        vec![
            config.name.clone(),
            units::config_text(&config.name, &config.value),
            set.into(),
            config.documentation.clone(),
        ]
    });

    table(
        &["CONFIG", "VALUE", "", "MEANING"],
        &rows.collect::<Vec<_>>(),
    )
}

/// Returns the name of a limit on local retention, if `set` has one.
pub(crate) fn local_limit(set: &BTreeMap<String, String>) -> Option<&'static str> {
    // The negative values mean no limit.
    ["local.retention.ms", "local.retention.bytes"]
        .into_iter()
        .find(|name| {
            set.get(*name)
                .is_some_and(|value| !value.trim().starts_with('-'))
        })
}

/// Returns a warning if `set` limits the local retention of a topic that is not tiered. `others` has its other configs.
pub(crate) fn untiered_warning(
    set: &BTreeMap<String, String>,
    mut others: BTreeMap<String, String>,
) -> Option<String> {
    let name = local_limit(set)?;
    others.extend(set.clone());
    if is_tiered(&others) {
        return None;
    }

    Some(format!(
        "{name} has no effect, because the topic is not tiered. Set remote.storage.enable=true, or use {}",
        name.trim_start_matches("local.")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_retention_needs_tiering() {
        let configs = |text: &str| {
            let pairs = text.split_whitespace().map(parse_config);
            pairs.collect::<Result<BTreeMap<_, _>, _>>().unwrap()
        };

        for (set, others, is_warned) in [
            ("local.retention.ms=1", "", true),
            (
                "local.retention.bytes=0",
                "remote.storage.enable=false",
                true,
            ),
            ("local.retention.ms=-2", "", false),
            ("local.retention.ms=1 remote.storage.enable=true", "", false),
            ("local.retention.ms=1", "remote.storage.enable=true", false),
            ("retention.ms=1", "local.retention.ms=1", false),
        ] {
            let warning = untiered_warning(&configs(set), configs(others));
            assert_eq!(warning.is_some(), is_warned, "{set} with {others}");
        }
    }
}
