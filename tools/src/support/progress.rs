//! Shows the progress of a long command on stderr.

use crate::support::output;
use indicatif::{ProgressBar, ProgressFinish};
use std::time::Duration;

/// One updated line on a terminal, which disappears on drop. Elsewhere, a new line every few seconds.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    pub(crate) fn start(text: &'static str) -> Self {
        let line = ProgressBar::new_spinner()
            .with_finish(ProgressFinish::AndClear)
            .with_message(text);
        line.tick();

        Self(line)
    }

    /// Prints a line that stays above the progress.
    pub(crate) fn note(&self, text: &str) {
        self.0.suspend(|| output::note(text));
    }

    pub(crate) fn show(&self, text: &str) {
        let text = output::printable(text);

        if !self.0.is_hidden() {
            self.0.set_message(text);
            self.0.tick();
        } else if self.0.elapsed() >= LOG_INTERVAL {
            self.0.reset_elapsed();
            output::note(&text);
        }
    }
}

const LOG_INTERVAL: Duration = Duration::from_secs(5);
