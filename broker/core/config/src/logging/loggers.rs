//! Presents the log filter as named loggers with one level each, as Kafka's tools expect.

use super::level::{LogLevelError, edit_level, level};
use raftline_collections::CollectOrdered;
use std::collections::BTreeMap;
use tracing::level_filters::LevelFilter;

/// The logger whose level applies to all loggers without their own.
pub const ROOT: &str = "root";

/// Returns the level of [`ROOT`], of each crate that logs, and of each module that the filter names.
///
/// # Errors
/// [`LogLevelError::Foreign`] if another program has set up the logging.
pub fn levels() -> Result<BTreeMap<String, LevelFilter>, LogLevelError> {
    Ok(levels_of(&level()?.current))
}

/// Sets the levels of some of the loggers that [`levels`] lists. With `None`, a logger inherits its level again.
///
/// # Errors
/// The filter becomes too long, or another program has set up the logging.
pub fn set_levels(changes: &BTreeMap<String, Option<LevelFilter>>) -> Result<(), LogLevelError> {
    edit_level(|text| edited(text, changes))
}

fn levels_of(text: &str) -> BTreeMap<String, LevelFilter> {
    let filter = super::filter(text).unwrap_or_default();
    let root = filter.default_level().unwrap_or(LevelFilter::OFF);
    let mut levels = [(ROOT.to_owned(), root)].into_iter().collect_map();

    for name in text.split(',').map(logger_of).chain(CRATES) {
        let nearest = filter
            .iter()
            .filter(|(target, _)| name.starts_with(*target))
            .max_by_key(|(target, _)| target.len());
        levels
            .entry(name.to_owned())
            .or_insert(nearest.map_or(root, |(_, level)| level));
    }

    levels
}

fn edited(text: &str, changes: &BTreeMap<String, Option<LevelFilter>>) -> String {
    let mut parts: Vec<String> = text
        .split(',')
        .filter(|part| !changes.contains_key(logger_of(part)))
        .map(str::to_owned)
        .collect();

    for (name, level) in changes {
        match level {
            Some(level) if name == ROOT => parts.insert(0, level.to_string()),
            Some(level) => parts.push(format!("{name}={level}")),
            None => {}
        }
    }

    if parts.is_empty() {
        return LevelFilter::OFF.to_string();
    }
    parts.join(",")
}

/// Returns the logger that one part of a filter configures.
fn logger_of(part: &str) -> &str {
    let part = part.trim();
    match part.split_once('=') {
        Some((name, _)) => name,
        None if part.parse::<LevelFilter>().is_ok() => ROOT,
        None => part,
    }
}

const CRATES: [&str; 13] = [
    "raftline_api_grpc",
    "raftline_api_http",
    "raftline_api_kafka",
    "raftline_api_redis",
    "raftline_broker",
    "raftline_config",
    "raftline_engine",
    "raftline_executor",
    "raftline_identity",
    "raftline_links",
    "raftline_listener",
    "raftline_peer",
    "raftline_services",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_the_levels_of_other_loggers() {
        let changes = BTreeMap::from([
            (ROOT.to_owned(), Some(LevelFilter::WARN)),
            ("raftline_engine".to_owned(), Some(LevelFilter::TRACE)),
            ("raftline_peer".to_owned(), None),
        ]);

        let text = edited("info,h2=error, raftline_peer=debug", &changes);
        assert_eq!(text, "warn,h2=error,raftline_engine=trace");

        let levels = levels_of(&text);
        assert_eq!(levels["h2"], LevelFilter::ERROR);
        assert_eq!(levels["raftline_engine"], LevelFilter::TRACE);
        assert_eq!(levels["raftline_peer"], LevelFilter::WARN);
    }
}
