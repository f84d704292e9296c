//! `SLOWLOG` and `LATENCY`. They record whole pipelines, and never a command's arguments.

use crate::limits::{LATENCY_SAMPLES_MAX, SLOW_LOG_ENTRIES_MAX, SLOW_LOG_MICROS};
use crate::local_commands::{subcommand, unknown_subcommand};
use crate::session::{Refusal, Session};
use raftline_proto::access::Operation;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::ReplyWriter;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The slow pipelines of one table on this broker.
pub(crate) struct SlowLog {
    /// A negative threshold turns the log off.
    pub threshold_micros: i64,
    /// The newest entry is first.
    entries: VecDeque<SlowPipeline>,
    next_id: i64,
    /// Each second that had a slow pipeline, and its highest latency in milliseconds. The newest is first.
    samples: VecDeque<[i64; 2]>,
    highest_millis: i64,
}

pub(crate) struct SlowPipeline {
    pub unix_seconds: i64,
    pub micros: i64,
    /// The pipeline's most frequent command.
    pub command: &'static str,
    pub other_commands: u64,
    pub address: String,
    pub client_name: Arc<str>,
}

/// The only event of `LATENCY`.
const EVENT: &[u8] = b"command";

impl Default for SlowLog {
    fn default() -> Self {
        Self {
            threshold_micros: SLOW_LOG_MICROS,
            entries: VecDeque::new(),
            next_id: 0,
            samples: VecDeque::new(),
            highest_millis: 0,
        }
    }
}

impl SlowLog {
    pub fn is_slow(&self, spent: Duration) -> bool {
        u64::try_from(self.threshold_micros)
            .is_ok_and(|micros| spent > Duration::from_micros(micros))
    }

    pub fn push(&mut self, entry: SlowPipeline) {
        let millis = entry.micros / 1000;
        self.highest_millis = self.highest_millis.max(millis);

        match self.samples.front_mut() {
            Some([second, highest]) if *second == entry.unix_seconds => {
                *highest = millis.max(*highest)
            }
            _ => self.samples.push_front([entry.unix_seconds, millis]),
        }
        self.samples.truncate(LATENCY_SAMPLES_MAX);

        self.next_id += 1;
        self.entries.push_front(entry);
        self.entries.truncate(SLOW_LOG_ENTRIES_MAX);
    }

    fn write_entries(&self, count: usize, out: &mut ReplyWriter) {
        out.array(self.entries.len().min(count));

        for (entry, id) in self.entries.iter().zip((0..self.next_id).rev()).take(count) {
            let mut words = vec![entry.command.to_owned()];
            if entry.other_commands > 0 {
                words.push(format!("... ({} more commands)", entry.other_commands));
            }

            out.array(6);
            out.integer(id);
            out.integer(entry.unix_seconds);
            out.integer(entry.micros);
            out.strings(words.iter());
            out.bulk(&entry.address);
            out.bulk(entry.client_name.as_bytes());
        }
    }

    fn write_latest(&self, out: &mut ReplyWriter) {
        out.array(self.samples.len().min(1));

        if let Some(&[second, millis]) = self.samples.front() {
            out.array(4);
            out.bulk(EVENT);
            out.integer(second);
            out.integer(millis);
            out.integer(self.highest_millis);
        }
    }

    fn write_history(&self, out: &mut ReplyWriter) {
        out.array(self.samples.len());

        for &[second, millis] in self.samples.iter().rev() {
            out.array(2);
            out.integer(second);
            out.integer(millis);
        }
    }
}

/// Answers the command `name`, which is `slowlog` or `latency`.
pub(crate) fn answer(
    session: &Session,
    name: &str,
    args: &[&[u8]],
    out: &mut ReplyWriter,
) -> Result<(), Refusal> {
    let subcommand = subcommand(args);
    session.require(if subcommand == "reset" {
        Operation::Alter
    } else {
        Operation::Describe
    })?;

    let statistics = session.statistics();
    let log = &mut statistics.lock().slow_log;

    match (name, &*subcommand, &args[2..]) {
        ("slowlog", "len", []) => out.count(log.entries.len()),
        ("slowlog", "get", []) => log.write_entries(10, out),
        ("slowlog", "get", [count]) => {
            let count = parse_integer(count)
                .filter(|count| *count >= -1)
                .ok_or("ERR count should be greater than or equal to -1")?;
            log.write_entries(usize::try_from(count).unwrap_or(usize::MAX), out);
        }
        ("slowlog", "reset", []) => {
            log.entries.clear();
            out.ok();
        }
        ("latency", "latest", []) => log.write_latest(out),
        ("latency", "history", [event]) if *event == EVENT => log.write_history(out),
        ("latency", "history", [_]) => out.array(0),
        // This is Redis' reply with `latency-tracking no`, which `CONFIG GET` reports.
        ("latency", "histogram", _) => out.map(0),
        ("latency", "reset", events) if events.is_empty() || events.contains(&EVENT) => {
            out.flag(!log.samples.is_empty());
            log.samples.clear();
            log.highest_millis = 0;
        }
        ("latency", "reset", _) => out.count(0),
        _ => return Err(unknown_subcommand(args)),
    }

    Ok(())
}
