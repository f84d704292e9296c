//! The `BROKER_LOGGER` config resource, which holds this broker's log levels (KIP-412).

use super::errors::KafkaError;
use super::listener::ListenerState;
use raftline_collections::CollectOrdered;
use raftline_config::logging::LogLevelError;
use raftline_config::logging::loggers::{self, ROOT};
use raftline_kafka::error::ErrorCode;
use raftline_services::audit::{self, changes};
use raftline_services::cluster::configs::ConfigChange;
use std::collections::BTreeMap;
use tracing::level_filters::LevelFilter;

/// Returns each logger's level, in Kafka's spelling. `broker` must be this broker's id.
pub(crate) fn levels(
    listener: &ListenerState,
    broker: &str,
) -> Result<BTreeMap<String, String>, KafkaError> {
    let own = listener.broker.identity.node();
    if broker.parse::<u32>() != Ok(own.0) {
        let why = format!(
            "broker {own} has only its own loggers. Send the request to the broker that it names"
        );
        return Err((ErrorCode::InvalidRequest, why));
    }

    let levels = loggers::levels().map_err(refusal)?.into_iter();
    Ok(levels
        .map(|(name, level)| (name, level.to_string().to_uppercase()))
        .collect_map())
}

/// Changes the levels of all the named loggers, or of none.
pub(crate) async fn alter(
    listener: &ListenerState,
    broker: &str,
    requested: Vec<(String, ConfigChange)>,
    validate_only: bool,
) -> Result<(), KafkaError> {
    let known = levels(listener, broker)?;
    let mut wanted = BTreeMap::new();

    for (name, change) in requested {
        if !known.contains_key(&name) {
            let names = known.into_keys().collect::<Vec<_>>().join(", ");
            let why = format!("logger {name:.255} does not exist. Use one of {names}");
            return Err((ErrorCode::InvalidConfig, why));
        }

        let level = new_level(&name, &change)?;
        wanted.insert(name, level);
    }

    if validate_only || wanted.is_empty() {
        return Ok(());
    }

    let change = || {
        let resource = format!("broker:{}", listener.broker.identity.node());
        let details = wanted
            .iter()
            .map(|(name, level)| (name.clone(), level.map(|level| level.to_string())));
        changes::one("set-log-level", resource, details.collect())
    };
    let setting = async { loggers::set_levels(&wanted) };

    audit::recorded(change, setting, changes::outcome)
        .await
        .map_err(refusal)
}

fn new_level(logger: &str, change: &ConfigChange) -> Result<Option<LevelFilter>, KafkaError> {
    let why = match change {
        ConfigChange::Set(level) => return parse_level(level).map(Some),
        ConfigChange::Reset if logger != ROOT => return Ok(None),
        ConfigChange::Reset => "the root logger's level cannot be deleted. Set another level",
        ConfigChange::List(..) => "a log level is not a list. Use SET or DELETE",
    };

    Err((ErrorCode::InvalidRequest, why.to_owned()))
}

fn parse_level(level: &str) -> Result<LevelFilter, KafkaError> {
    match level {
        "OFF" => Ok(LevelFilter::OFF),
        "FATAL" | "ERROR" => Ok(LevelFilter::ERROR),
        "WARN" => Ok(LevelFilter::WARN),
        "INFO" => Ok(LevelFilter::INFO),
        "DEBUG" => Ok(LevelFilter::DEBUG),
        "TRACE" => Ok(LevelFilter::TRACE),
        _ => {
            let why = "unknown log level. Use OFF, FATAL, ERROR, WARN, INFO, DEBUG or TRACE";
            Err((ErrorCode::InvalidConfig, why.to_owned()))
        }
    }
}

fn refusal(error: LogLevelError) -> KafkaError {
    (ErrorCode::InvalidRequest, error.to_string())
}
