//! The demo's output: progress messages, and the final report as text or JSON.

use super::verify::Findings;
use crate::support::clock;
use crate::support::output::{OutputFormat, count};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::io::{self, IsTerminal, Write};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Prints progress messages: to stdout in text mode, and to stderr in JSON mode.
pub struct Narrator {
    output: OutputFormat,
    began: Instant,
}

impl Narrator {
    /// Starts the clock for the messages' timestamps.
    pub fn new(output: OutputFormat) -> Self {
        Self {
            output,
            began: clock::monotonic(),
        }
    }

    /// Prints a message with the time since the start.
    pub fn say(&self, text: &str) {
        let line = format!("{:6.1} s  {text}\n", self.began.elapsed().as_secs_f64());
        self.print(&line);
    }

    /// Prints text without a timestamp.
    pub fn print(&self, text: &str) {
        // A closed pipe does not stop the demo, since its exit code still matters.
        let _ = match self.output {
            OutputFormat::Text => io::stdout().lock().write_all(text.as_bytes()),
            OutputFormat::Json => io::stderr().lock().write_all(text.as_bytes()),
        };
    }
}

/// The display of the write progress: a bar on a terminal, and otherwise a line about every second.
pub struct Progress {
    bar: Option<ProgressBar>,
    total: u64,
    last: Mutex<Instant>,
}

impl Progress {
    /// Creates the display for `total` lines.
    pub fn new(total: u64) -> Self {
        let style = ProgressStyle::with_template("         {bar:40} {percent}%  {msg}");
        let bar = io::stderr()
            .is_terminal()
            .then(|| ProgressBar::new(total))
            .map(|bar| match style {
                Ok(style) => bar.with_style(style),
                Err(_) => bar,
            });

        Self {
            bar,
            total,
            last: Mutex::new(clock::monotonic()),
        }
    }

    /// Shows the current counts.
    pub fn update(&self, sent: u64, acknowledged: u64) {
        let text = format!("{} sent, {} acknowledged", count(sent), count(acknowledged));
        if let Some(bar) = &self.bar {
            bar.set_position(acknowledged);
            bar.set_message(text);
            return;
        }

        const EVERY: Duration = Duration::from_secs(1);

        let Ok(mut last) = self.last.lock() else {
            return;
        };

        if last.elapsed() >= EVERY {
            *last = clock::monotonic();
            let _ = writeln!(io::stderr(), "          {text} of {}", count(self.total));
        }
    }

    /// Prints a message without disrupting the bar.
    pub fn say(&self, teller: &Narrator, text: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| teller.say(text)),
            None => teller.say(text),
        }
    }

    /// Removes the bar.
    pub fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// The demo's results.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The verdict: the string `held` if every guarantee was kept, and otherwise `broken`.
    pub verdict: &'static str,
    /// The number of broker processes.
    pub nodes: u32,
    /// The topic's partition count.
    pub partitions: u32,
    /// Replicas of each partition.
    pub replication: u32,
    /// The number of lines written.
    pub records: u64,
    /// The total size of the lines.
    pub bytes: u64,
    /// The number of acknowledged lines.
    pub acknowledged: u64,
    /// The number of lines that failed.
    pub failed: u64,
    /// The leader that was killed.
    pub killed_node: u32,
    /// The partitions that the killed broker led.
    pub killed_partitions: Vec<u32>,
    /// The longest time without an acknowledgement in any partition that the killed broker led.
    pub pause_ms: f64,
    /// The longest time without an acknowledgement in any partition that the killed broker did not lead.
    pub pause_others_ms: f64,
    /// The time from the restart until every replica had caught up.
    pub caught_up_ms: f64,
    /// Whether all replicas hold the same bytes in the end.
    pub replicas_identical: bool,
    /// The result of comparing the records read back with those sent.
    pub findings: Findings,
    /// How long writing took.
    pub write_seconds: f64,
    /// How long everything took.
    pub seconds: f64,
    /// The directory with the brokers' data and logs, if it was kept because a guarantee was broken or `--keep` was
    /// given.
    pub folder: Option<String>,
}

impl Report {
    /// Formats the report as text.
    pub fn text(&self) -> String {
        let findings = &self.findings;
        let mut text = format!(
            "\n  {} lines acknowledged, {} read back: {} lost, {} doubled, {} out of order, {} altered{}\n",
            count(self.acknowledged),
            count(findings.read),
            findings.lost,
            findings.duplicated,
            findings.reordered,
            findings.altered,
            if findings.unexpected == 0 {
                String::new()
            } else {
                format!(", {} unexpected", findings.unexpected)
            },
        );

        text += &format!(
            "  the longest pause between acknowledgements: {:.0} ms on partitions that the killed broker led, \
             {:.0} ms elsewhere\n",
            self.pause_ms, self.pause_others_ms
        );
        text += &if self.replicas_identical {
            format!(
                "  every partition has {} replicas, and all replicas hold the same bytes\n",
                self.replication
            )
        } else {
            "  FAILED: the replicas DO NOT hold the same bytes\n".to_owned()
        };

        if self.failed > 0 {
            text += &format!(
                "  FAILED: the producer got an error instead of an acknowledgement for {} line(s)\n",
                count(self.failed)
            );
        }

        for example in &findings.examples {
            text += &format!("  FAILED: {example}\n");
        }

        text += if self.verdict == "held" {
            "\nVerdict: everything that was acknowledged is there, once, in order, byte for byte.\n"
        } else {
            "\nVerdict: BROKEN. Please report the lines marked FAILED as a bug, with the brokers' logs.\n"
        };

        if let Some(folder) = &self.folder {
            text += &format!("The data and logs of all brokers are kept in {folder}\n");
        }
        text
    }
}
