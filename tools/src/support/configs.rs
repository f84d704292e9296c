//! Parses and prints the configs of topics, tables and share groups.

use crate::support::output::table;
use crate::support::units;
use raftline_client::descriptions::ConfigEntry;
use serde_json::json;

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
