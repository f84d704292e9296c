//! Log lines: structured, to standard error, for people or for machines.

use crate::config::LogFormat;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::time::SystemTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry};

/// Reads a filter: a level, or several parts with commas between them, of which some may be `module=level`. `None` if it is none. A
/// word that is no level would be a module's name to the library, and a misspelt level silence everything else: a module by itself
/// has to look like one.
#[must_use]
pub fn filter(text: &str) -> Option<Targets> {
    let is_level = |part: &str| part.parse::<LevelFilter>().is_ok();
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    let clear = parts.iter().all(|part| is_level(part) || part.contains(['=', ':', '_']));
    // The library takes a space for a part of the module's name.
    parts.join(",").parse().ok().filter(|_| clear)
}

/// The most that a filter lets through of any module: nothing looks at the rest.
#[must_use]
pub fn most(filter: &Targets) -> LevelFilter {
    Layer::<Registry>::max_level_hint(filter).unwrap_or(LevelFilter::TRACE)
}

/// Starts the process's logging. A second call in one process (tests, tools) changes nothing.
pub fn start(format: LogFormat, level: &str) {
    let filter = filter(level).unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let builder = tracing_subscriber::fmt()
        .with_max_level(most(&filter))
        .with_timer(SystemTime)
        .with_writer(std::io::stderr)
        // The library would complain where it has just failed to write, and end the thread when it fails again.
        .log_internal_errors(false)
        .with_target(false);
    let started = match format {
        LogFormat::Text => {
            let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
            builder.with_ansi(colours).finish().with(filter).try_init()
        }
        LogFormat::Json => builder.json().flatten_event(true).finish().with(filter).try_init(),
    };
    drop(started);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_may_have_spaces_and_says_the_most_that_it_lets_through() {
        let info_and_more = filter("info, raftline_broker::peer=debug").expect("a filter");
        assert!(info_and_more.would_enable("raftline_broker::peer", &tracing::Level::DEBUG));
        assert!(!info_and_more.would_enable("h2", &tracing::Level::DEBUG));
        assert_eq!(most(&info_and_more), LevelFilter::DEBUG);
        assert_eq!(most(&filter("warn").expect("a level")), LevelFilter::WARN);
        assert!(filter("inof").is_none());
    }
}
