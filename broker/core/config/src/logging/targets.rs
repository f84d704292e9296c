//! Keeps old log filters working: maps the module paths from before the broker was split into crates to the current
//! paths.

use raftline_proto::ordering::Order;
use tracing_subscriber::filter::Targets;

/// Pairs of a former module path under `raftline_broker` and the current path of the same code.
const MOVED: [(&str, &str); 19] = [
    ("clock", "raftline_common::clock"),
    ("config", "raftline_config"),
    ("doors", "raftline_listener"),
    ("doors::grpc", "raftline_api_grpc"),
    ("doors::http", "raftline_api_http"),
    ("doors::kafka", "raftline_api_kafka"),
    ("engine", "raftline_engine"),
    ("engine::executor", "raftline_executor"),
    (
        "engine::freer",
        "raftline_engine::background::file_reclaimer",
    ),
    (
        "engine::preallocator",
        "raftline_engine::background::preallocator",
    ),
    ("engine::pulse", "raftline_engine::threads::heartbeat"),
    ("engine::readmission", "raftline_executor::readmission"),
    ("engine::scrubber", "raftline_engine::background::scrubber"),
    (
        "engine::shard_thread",
        "raftline_engine::threads::shard_thread",
    ),
    ("identity", "raftline_identity"),
    ("logging", "raftline_config::logging"),
    ("peer", "raftline_peer"),
    ("security", "raftline_config::security"),
    ("services", "raftline_services"),
];

/// Returns `filter` with extra directives. Each directive for `raftline_broker`, or for one of its former modules, is
/// repeated for the crate that now contains that code.
pub(super) fn with_moved_modules(filter: &Targets) -> Targets {
    let mut directives: Vec<_> = filter.iter().collect();
    // A later directive replaces an earlier one for the same target, so the most specific one must come last.
    directives.order_by_key(|(target, _)| target.len());

    let mut extended = filter.clone();
    for (target, level) in directives {
        let Some(module) = target.strip_prefix("raftline_broker") else {
            continue;
        };

        let module = module.trim_start_matches(':');
        for (old, new) in MOVED {
            if old.starts_with(module) {
                extended = extended.with_target(new, level);
            } else if let Some(rest) = module.strip_prefix(old) {
                extended = extended.with_target(format!("{new}{rest}"), level);
            }
        }
    }

    // Directives that name a crate directly take precedence.
    extended.with_targets(
        filter
            .iter()
            .map(|(target, level)| (target.to_owned(), level)),
    )
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    fn logs_debug(filter: &str, target: &str) -> bool {
        crate::logging::filter(filter)
            .expect("a filter")
            .would_enable(target, &Level::DEBUG)
    }

    #[test]
    fn earlier_module_names_select_the_same_code() {
        for (module, target) in [
            ("raftline_broker", "raftline_api_kafka::produce"),
            ("raftline_broker", "raftline_broker::server"),
            ("raftline_broker::engine", "raftline_executor::repair"),
            (
                "raftline_broker::engine::shard_thread",
                "raftline_engine::threads::shard_thread",
            ),
            ("raftline_broker::peer::dial", "raftline_peer::dial"),
        ] {
            assert!(
                logs_debug(&format!("info,{module}=debug"), target),
                "{module} misses {target}"
            );
        }

        assert!(!logs_debug(
            "info,raftline_broker::peer::dial=debug",
            "raftline_peer::accept"
        ));
        assert!(!logs_debug(
            "info,raftline_broker::peer=debug",
            "raftline_services"
        ));
    }

    #[test]
    fn the_most_specific_directive_wins() {
        assert!(!logs_debug(
            "raftline_broker::peer=warn,raftline_broker=debug",
            "raftline_peer"
        ));
        assert!(!logs_debug(
            "raftline_peer=warn,raftline_broker=debug",
            "raftline_peer"
        ));
    }
}
