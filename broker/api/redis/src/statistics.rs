//! Counts commands and errors for each table. A connection counts on its own, and adds its numbers to the table's once
//! per pipeline, so a command costs no lock, lookup or clock reading.

use crate::RedisListener;
use crate::limits::{COUNTED_TABLES_MAX, ERROR_CODE_BYTES_MAX, ERROR_CODES_MAX};
use crate::session::Session;
use crate::slow_log::{SlowLog, SlowPipeline};
use parking_lot::Mutex;
use raftline_proto::time::Monotonic;
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

pub(crate) type SharedStatistics = Arc<Mutex<TableStatistics>>;

/// The activity of one table's clients on this broker.
#[derive(Default)]
pub(crate) struct TableStatistics {
    pub counters: TableCounters,
    pub slow_log: SlowLog,
}

/// The numbers that `CONFIG RESETSTAT` clears.
#[derive(Clone, Default)]
pub(crate) struct TableCounters {
    pub commands: BTreeMap<&'static str, CommandCounts>,
    pub errors: BTreeMap<String, u64>,
    pub error_replies: u64,
    pub input_bytes: usize,
    pub output_bytes: usize,
    /// The largest size of the table that `INFO` has reported.
    pub peak_bytes: u64,
    /// The last second of the monotonic clock in which a pipeline ended.
    second: u64,
    /// The calls in the second before `second`, and in `second`.
    recent_calls: [u64; 2],
}

#[derive(Clone, Copy, Default)]
pub(crate) struct CommandCounts {
    pub calls: u64,
    pub rejections: u64,
    /// The error replies, including the rejections.
    pub errors: u64,
    pub nanos: u64,
}

/// One connection's numbers since its last pipeline.
#[derive(Default)]
pub(crate) struct CommandMeter {
    pub input_bytes: usize,
    pub output_bytes: usize,
    /// The number of steps that have ever left the pipeline.
    pub finished_steps: usize,
    /// The place of the current command in `tallies`.
    current: usize,
    /// One entry for each different command. An unknown command has an empty name.
    tallies: Vec<(&'static str, CommandCounts)>,
    /// Each step at which the command changes, and the new command's place in `tallies`.
    changes: Vec<(usize, usize)>,
    error_codes: Vec<String>,
    table: Option<(Arc<str>, SharedStatistics)>,
}

impl TableCounters {
    /// Returns the number of calls in the last complete second.
    pub fn call_rate(&mut self, now: Monotonic) -> u64 {
        self.advance(now);
        self.recent_calls[0]
    }

    fn advance(&mut self, now: Monotonic) {
        let second = now.since(Monotonic::ZERO).as_secs();

        self.recent_calls = match second.saturating_sub(self.second) {
            0 => return,
            1 => [self.recent_calls[1], 0],
            _ => [0, 0],
        };
        self.second = second;
    }

    fn add_calls(&mut self, name: &'static str, counts: CommandCounts) {
        if name.is_empty() {
            return;
        }

        let total = self.commands.entry(name).or_default();
        total.calls += counts.calls;
        total.rejections += counts.rejections;
        total.errors += counts.errors;
        total.nanos = total.nanos.wrapping_add(counts.nanos);
        self.recent_calls[1] += counts.calls;
    }

    fn add_error(&mut self, code: String) {
        self.error_replies += 1;

        if self.errors.len() < ERROR_CODES_MAX || self.errors.contains_key(&code) {
            *self.errors.entry(code).or_default() += 1;
        }
    }
}

impl CommandMeter {
    pub fn last_command(&self) -> Option<&'static str> {
        let (name, _) = self.tallies.get(self.current)?;
        Some(*name).filter(|name| !name.is_empty())
    }

    /// Notes the start of a command that follows `waiting_steps` in the pipeline.
    #[inline]
    pub fn begin(&mut self, name: &'static str, waiting_steps: usize) {
        let known = self
            .tallies
            .iter()
            .position(|(known, _)| std::ptr::eq(*known, name));
        if known == Some(self.current) {
            return;
        }

        self.current = known.unwrap_or(self.tallies.len());
        self.changes
            .push((self.finished_steps + waiting_steps, self.current));
        if known.is_none() {
            self.tallies.push((name, CommandCounts::default()));
        }
    }

    /// Counts the command that has begun.
    #[inline]
    pub fn end(&mut self, is_accepted: bool) {
        let (_, counts) = &mut self.tallies[self.current];

        if is_accepted {
            counts.calls += 1;
        } else {
            counts.rejections += 1;
        }
    }

    /// Counts the error reply of the step that is leaving the pipeline.
    #[cold]
    pub fn count_error(&mut self, reply: &[u8]) {
        let passed = self
            .changes
            .partition_point(|(step, _)| *step <= self.finished_steps);
        let place = self.changes[..passed].last().map_or(0, |(_, place)| *place);
        if let Some((_, counts)) = self.tallies.get_mut(place) {
            counts.errors += 1;
        }

        // A script chooses its own codes, which must not break the format of `INFO`.
        let start = reply.iter().skip(1).take(ERROR_CODE_BYTES_MAX);
        let code: String = start
            .map(|byte| char::from(*byte))
            .take_while(|letter| letter.is_ascii_alphanumeric() || *letter == '_')
            .collect();
        self.error_codes
            .push(if code.is_empty() { "ERR".into() } else { code });
    }
}

impl RedisListener {
    pub(crate) fn statistics_of(&self, table: &Arc<str>) -> SharedStatistics {
        let mut tables = self.statistics.lock();
        if tables.len() >= COUNTED_TABLES_MAX && !tables.contains_key(table) {
            tables.retain(|_, statistics| Arc::strong_count(statistics) > 1);
        }

        Arc::clone(tables.entry(Arc::clone(table)).or_default())
    }
}

impl Session {
    pub fn statistics(&self) -> SharedStatistics {
        self.listener.statistics_of(&self.table_name())
    }

    /// Adds a pipeline to its table's statistics. Its commands share the time `spent` at the regions equally.
    pub fn count_pipeline(&mut self, table: &Arc<str>, now: Monotonic, spent: Duration) {
        let meter = &mut self.meter;
        meter.table.take_if(|(name, _)| *name != *table);
        let (_, statistics) = meter
            .table
            .get_or_insert_with(|| (Arc::clone(table), self.listener.statistics_of(table)));

        let calls: u64 = meter.tallies.iter().map(|(_, counts)| counts.calls).sum();
        let nanos = u64::try_from(spent.as_nanos()).unwrap_or(u64::MAX);
        let mut statistics = statistics.lock();

        if statistics.slow_log.is_slow(spent) {
            let commonest = meter.tallies.iter().max_by_key(|(_, counts)| counts.calls);
            statistics.slow_log.push(SlowPipeline {
                unix_seconds: self.listener.broker.clock.now().wall.get() / 1000,
                micros: (nanos / 1000).cast_signed(),
                command: commonest.map_or("", |(name, _)| *name),
                other_commands: calls.saturating_sub(1),
                address: self.entry.address_text(),
                client_name: Arc::clone(&self.context.client_id),
            });
        }

        let counters = &mut statistics.counters;
        counters.advance(now);
        counters.input_bytes += take(&mut meter.input_bytes);
        counters.output_bytes += take(&mut meter.output_bytes);

        for (place, (name, counts)) in meter.tallies.iter_mut().enumerate() {
            // The attempts of a blocking command take time before its call is counted.
            counts.nanos = match nanos.checked_div(calls) {
                Some(per_call) => per_call * counts.calls,
                None if place == meter.current => nanos,
                None => 0,
            };
            counters.add_calls(name, take(counts));
        }

        // The current command stays, because it may not have ended.
        meter.tallies.rotate_left(take(&mut meter.current));
        meter.tallies.truncate(1);
        meter.changes.clear();

        for code in take(&mut meter.error_codes) {
            counters.add_error(code);
        }
    }
}
