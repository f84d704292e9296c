//! Shows the progress of a transfer on stderr: one updated line on a terminal, and otherwise a line every few seconds.

use crate::support::output;
use indicatif::{ProgressBar, ProgressFinish};
use std::time::Duration;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The progress of one phase. A short phase prints nothing.
pub(super) struct Progress {
    line: ProgressBar,
    phase: &'static str,
    bytes: u64,
    total_bytes: Option<u64>,
    interval: Duration,
}

impl Progress {
    pub(super) fn new(phase: &'static str, total_bytes: Option<u64>) -> Self {
        let line = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
        let interval = if line.is_hidden() {
            LOG_INTERVAL
        } else {
            TERMINAL_INTERVAL
        };
        Self {
            line,
            phase,
            bytes: 0,
            total_bytes,
            interval,
        }
    }

    pub(super) fn advance(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if self.line.elapsed() < self.interval {
            return;
        }
        self.line.reset_elapsed();

        let done = output::bytes(self.bytes);
        let text = match self.total_bytes {
            Some(total) => format!("{}: {done} of {}", self.phase, output::bytes(total)),
            None => format!("{}: {done}", self.phase),
        };
        if self.line.is_hidden() {
            output::note(&text);
        } else {
            self.line.set_message(text);
            self.line.tick();
        }
    }
}
