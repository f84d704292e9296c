//! Log lines: structured, to standard error, for people or for machines.

#[cfg(feature = "otlp")]
mod otlp;

use crate::config::{Config, LogFormat};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, Write};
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

/// That of the spans of requests.
pub(crate) const SPAN_TARGET: &str = "raftline_broker::spans";

/// So much of the log is kept for `raftline debug bundle`.
const RECENT_BYTES_MAX: usize = 1 << 20;

static RECENT: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// Starts the process's logging. A second call in one process (tests, tools) changes nothing. Spans are exported on the runtime that
/// it is called in.
pub fn start(config: &Config) {
    let mut filter =
        filter(&config.log_level).unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    if config.otlp_endpoint.is_some() {
        filter = filter.with_target(SPAN_TARGET, LevelFilter::INFO);
    }
    let lines = tracing_subscriber::fmt::layer()
        .with_timer(SystemTime)
        .with_writer(|| LogWriter)
        // The library would complain where it has just failed to write, and end the thread when it fails again.
        .log_internal_errors(false)
        .with_target(false);
    let lines = match config.log_format {
        LogFormat::Text => lines.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let subscriber = Registry::default().with(lines);
    #[cfg(feature = "otlp")]
    let subscriber = subscriber.with(otlp::layer(config));
    drop(subscriber.with(filter).try_init());
}

/// The exporter's, if there is one.
#[cfg_attr(not(feature = "otlp"), expect(unused_variables))]
pub(crate) fn trace_id(span: &tracing::Span) -> u128 {
    #[cfg(feature = "otlp")]
    if let Some(id) = otlp::trace_id(span) {
        return id;
    }
    rand::random()
}

/// The end of what this process has logged; the first line may lack its beginning.
pub(crate) fn recent() -> String {
    String::from_utf8_lossy(RECENT.lock().make_contiguous()).into_owned()
}

/// Takes a whole line at a time.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (mut recent, kept) = (RECENT.lock(), &line[..line.len().min(RECENT_BYTES_MAX)]);
        let excess = (recent.len() + kept.len()).saturating_sub(RECENT_BYTES_MAX);
        recent.drain(..excess);
        recent.extend(kept);
        drop(recent);
        io::stderr().write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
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
