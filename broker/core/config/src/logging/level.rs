//! Changes the process's log filter while it runs.

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::task::AbortHandle;
use tracing_subscriber::filter::Targets;

/// The current log filter, and the one that the process started with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevel {
    pub current: String,
    pub configured: String,
}

/// The reason why the log filter cannot be read or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogLevelError {
    #[error(
        "the log level is not valid: use error, warn, info, debug or trace, or a list such as \
         info,raftline_peer=debug of at most {FILTER_BYTES_MAX} bytes"
    )]
    Invalid,
    #[error(
        "the log level is not under Raftline's control, because this broker was not started with \
        raftlined. It runs as a library inside another application: change the level in that application"
    )]
    Foreign,
}

struct Control {
    level: LogLevel,
    apply: Box<dyn Fn(Targets) + Send>,
    /// The task that ends a temporary change.
    expiry: Option<AbortHandle>,
}

static CONTROL: Mutex<Option<Control>> = Mutex::new(None);

/// Returns the process's log filter.
///
/// # Errors
/// [`LogLevelError::Foreign`] if another program has set up the logging.
pub fn level() -> Result<LogLevel, LogLevelError> {
    CONTROL
        .lock()
        .as_ref()
        .map(|control| control.level.clone())
        .ok_or(LogLevelError::Foreign)
}

/// Replaces the process's log filter, or restores the configured one if `text` is `None`. With `lifetime`, a task on the
/// caller's runtime restores the configured filter after that time, unless another change comes first.
///
/// # Errors
/// The filter is invalid, or another program has set up the logging.
pub fn set_level(
    text: Option<&str>,
    lifetime: Option<Duration>,
) -> Result<LogLevel, LogLevelError> {
    let mut control = CONTROL.lock();
    let control = control.as_mut().ok_or(LogLevelError::Foreign)?;
    control.change(text)?;
    control.expiry = lifetime.map(|lifetime| tokio::spawn(expire(lifetime).boxed()).abort_handle());
    Ok(control.level.clone())
}

/// Replaces the log filter with the result of `edit`, without a concurrent change in between.
pub(super) fn edit_level(edit: impl FnOnce(&str) -> String) -> Result<(), LogLevelError> {
    let mut control = CONTROL.lock();
    let control = control.as_mut().ok_or(LogLevelError::Foreign)?;

    let text = edit(&control.level.current);
    control.change(Some(&text))
}

pub(super) fn install(configured: &str, apply: impl Fn(Targets) + Send + 'static) {
    let level = LogLevel {
        current: configured.to_owned(),
        configured: configured.to_owned(),
    };
    *CONTROL.lock() = Some(Control {
        level,
        apply: Box::new(apply),
        expiry: None,
    });
}

async fn expire(lifetime: Duration) {
    tokio::time::sleep(lifetime).await;
    // An abort cannot stop a task that is already waiting for the lock, so check that no later change replaced this one.
    if let Some(control) = CONTROL.lock().as_mut()
        && control
            .expiry
            .as_ref()
            .is_some_and(|expiry| expiry.id() == tokio::task::id())
    {
        _ = control.change(None);
    }
}

impl Control {
    fn change(&mut self, text: Option<&str>) -> Result<(), LogLevelError> {
        // The parser reads an empty part as `error`, so `debug,` would hide the lines that it asks for.
        let is_malformed = |text: &str| {
            text.len() > FILTER_BYTES_MAX
                || text.contains(char::is_control)
                || text
                    .split(',')
                    .any(|part| part.trim().is_empty() || part.trim().ends_with('='))
        };
        if text.is_some_and(is_malformed) {
            return Err(LogLevelError::Invalid);
        }

        let text = text.unwrap_or(&self.level.configured).trim().to_owned();
        let filter = super::filter(&text).ok_or(LogLevelError::Invalid)?;
        if let Some(expiry) = self.expiry.take() {
            expiry.abort();
        }

        // Logged first, because the new filter may hide the line.
        tracing::warn!(
            from = self.level.current,
            to = text,
            "changing the log level"
        );
        (self.apply)(filter);
        self.level.current = text;
        Ok(())
    }
}

const FILTER_BYTES_MAX: usize = 1024;
