//! Structured logging to stderr, as text or JSON.

mod level;
pub mod loggers;
#[cfg(feature = "otlp")]
mod otlp;

pub use level::{LogLevel, LogLevelError, level, set_level};

use crate::{Config, LogFormat};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, Write};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::time::SystemTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry, reload};

/// Parses a log filter: comma-separated levels and `module=level` parts. Returns `None` if it is invalid.
///
/// The library treats an unknown word as a module name, so a misspelt level would silence all logging. A bare word must
/// therefore be a level or look like a module path.
#[must_use]
pub fn filter(text: &str) -> Option<Targets> {
    let is_level = |part: &str| part.parse::<LevelFilter>().is_ok();
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    let clear = parts
        .iter()
        .all(|part| is_level(part) || part.contains(['=', ':', '_']));

    // Rejoin the trimmed parts, because the library treats a space as part of a module name.
    parts.join(",").parse().ok().filter(|_| clear)
}

/// Returns the most verbose level that the filter enables for any module.
#[must_use]
pub fn max_level(filter: &Targets) -> LevelFilter {
    Layer::<Registry>::max_level_hint(filter).unwrap_or(LevelFilter::TRACE)
}

/// The tracing target of request spans.
pub const SPAN_TARGET: &str = "raftline_broker::spans";

/// The bytes of recent log output that are kept for `raftline debug bundle`.
const RECENT_BYTES_MAX: usize = 1 << 20;

static RECENT: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// Starts logging for the process. Later calls, as in tests and tools, do nothing. Spans are exported on the caller's
/// runtime.
pub fn start(config: &Config) {
    let exports_spans = config.otlp_endpoint.is_some();
    let with_spans = move |filter: Targets| match exports_spans {
        true => filter.with_target(SPAN_TARGET, LevelFilter::INFO),
        false => filter,
    };
    let filter =
        filter(&config.log_level).unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let (filter, handle) = reload::Layer::new(with_spans(filter));
    let lines = tracing_subscriber::fmt::layer()
        .with_timer(SystemTime)
        .with_writer(|| LogWriter)
        // The library would report a failed write to stderr, and panic when that fails too.
        .log_internal_errors(false)
        .with_target(false);

    let lines = match config.log_format {
        LogFormat::Text => lines
            .with_ansi(io::IsTerminal::is_terminal(&io::stderr()))
            .boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let subscriber = Registry::default().with(lines);
    #[cfg(feature = "otlp")]
    let subscriber = subscriber.with(otlp::layer(config));

    if subscriber.with(filter).try_init().is_ok() {
        // A reload fails only after the subscriber is dropped, and the global one never is.
        level::install(&config.log_level, move |filter| {
            drop(handle.reload(with_spans(filter)))
        });
    }
}

/// Returns the span's OpenTelemetry trace id, or a random id if spans are not exported.
#[cfg_attr(not(feature = "otlp"), expect(unused_variables))]
pub fn trace_id(span: &tracing::Span) -> u128 {
    #[cfg(feature = "otlp")]
    if let Some(id) = otlp::trace_id(span) {
        return id;
    }
    rand::random()
}

/// Returns the most recent log output. The first line may be cut off at its start.
pub fn recent() -> String {
    String::from_utf8_lossy(RECENT.lock().make_contiguous()).into_owned()
}

/// A writer to stderr that also keeps the recent output. Each write is one whole line.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut recent = RECENT.lock();
        let kept = &line[..line.len().min(RECENT_BYTES_MAX)];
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
    fn a_filter_may_have_spaces_and_reports_its_max_level() {
        let info_and_more = filter("info, raftline_broker::peer=debug").expect("a filter");
        assert!(info_and_more.would_enable("raftline_broker::peer", &tracing::Level::DEBUG));
        assert!(!info_and_more.would_enable("h2", &tracing::Level::DEBUG));
        assert_eq!(max_level(&info_and_more), LevelFilter::DEBUG);
        assert_eq!(
            max_level(&filter("warn").expect("a level")),
            LevelFilter::WARN
        );
        assert!(filter("inof").is_none());
    }
}
