//! Measures a link's progress. A link reports only offsets, so the bytes are estimates from the sizes of the copies.

use crate::support::backlog::{Backlog, backlog_suffix};
use crate::support::output::{self, counted};
use crate::support::snapshot::ClusterSnapshot;
use raftline_proto::link_api::{LinkedTopic, TopicPhase};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::num::NonZeroU64;
use std::time::Duration;

/// The history from which successive readings get their rate.
#[derive(Default)]
pub(super) struct Meter {
    /// Each partition's copied end at its last report, by topic and partition.
    ends: HashMap<(String, u32), u64>,
    /// The bytes that were copied since the first reading.
    moved_bytes: u64,
    /// The time and the `moved_bytes` of the recent readings, oldest first.
    samples: Vec<(Duration, u64)>,
}

/// The progress of the topics that a link is copying.
#[derive(Debug, Default)]
pub(super) struct Reading {
    partitions: u64,
    /// The partitions whose end on the source is unknown. The other figures omit their lag.
    unknown_partitions: u64,
    copied: LogSize,
    /// The offsets that are not copied yet.
    lag: u64,
    left_bytes: u64,
    /// Zero in the first reading.
    bytes_per_second: u64,
    /// The link's limit in bytes per second.
    rate_limit: Option<NonZeroU64>,
}

/// The size of one replica of a partition, or a sum of such sizes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogSize {
    offsets: u64,
    bytes: u64,
}

/// Each partition's log start offset and size, by topic and partition.
pub(super) type Logs = HashMap<(String, u32), (u64, LogSize)>;

impl Meter {
    /// Takes a reading at `now`, which counts from any fixed time.
    pub(super) fn read(&mut self, topics: &[LinkedTopic], logs: &Logs, now: Duration) -> Reading {
        let mut reading = Reading::default();
        let mut unsized_lag = 0;

        for topic in topics {
            if topic.phase() != TopicPhase::Copying {
                continue;
            }

            for partition in &topic.partitions {
                let key = (topic.name.clone(), partition.partition);
                let (start, size) = logs.get(&key).copied().unwrap_or_default();
                reading.partitions += 1;
                reading.copied.offsets += size.offsets;
                reading.copied.bytes += size.bytes;

                let Some(source_end) = partition.source_end else {
                    reading.unknown_partitions += 1;
                    continue;
                };

                let lag = source_end.saturating_sub(partition.copied_end);
                reading.lag = reading.lag.saturating_add(lag);
                reading.left_bytes = reading.left_bytes.saturating_add(size.bytes_of(lag));
                if size.offsets == 0 {
                    unsized_lag = lag.saturating_add(unsized_lag);
                }

                // A new copy skips to the source's log start, which moves no bytes.
                if let Some(earlier) = self.ends.insert(key, partition.copied_end) {
                    let moved = partition.copied_end.saturating_sub(earlier.max(start));
                    self.moved_bytes = self.moved_bytes.saturating_add(size.bytes_of(moved));
                }
            }
        }

        let unsized_bytes = reading.copied.bytes_of(unsized_lag);
        reading.left_bytes = reading.left_bytes.saturating_add(unsized_bytes);
        reading.bytes_per_second = self.rate(now);
        reading
    }

    fn rate(&mut self, now: Duration) -> u64 {
        self.samples.push((now, self.moved_bytes));
        while self.samples.len() > 2 && now - self.samples[0].0 > RATE_WINDOW {
            self.samples.remove(0);
        }

        let (then, earlier_bytes) = self.samples[0];
        let millis = u64::try_from((now - then).as_millis()).unwrap_or(u64::MAX);
        scaled(self.moved_bytes - earlier_bytes, 1000, millis)
    }
}

impl Reading {
    /// Applies the link's rate limit. A limited link copies in bursts, so a short measurement sees far more, or nothing.
    pub(super) fn with_rate_limit(mut self, bytes_per_second: Option<u64>) -> Self {
        self.rate_limit = bytes_per_second.and_then(NonZeroU64::new);
        if let Some(limit) = self.rate_limit {
            self.bytes_per_second = self.bytes_per_second.min(limit.get());
        }

        self
    }

    /// Describes the progress in one line, which is empty if no topic is being copied.
    pub(super) fn text(&self) -> String {
        if self.partitions == 0 {
            return String::new();
        }

        let mut parts = Vec::new();
        parts.extend(self.percent().map(|percent| format!("{percent}%")));
        if self.copied.offsets > 0 {
            let bytes = output::bytes(self.copied.bytes);
            parts.push(format!("{bytes} copied{}", backlog_suffix(self.backlog())));
        } else if self.lag > 0 {
            parts.push(format!("{} left to copy", counted(self.lag, "offset")));
        }
        if let Some(limit) = self.rate_limit
            && self.bytes_per_second == 0
            && self.left_bytes >= limit.get()
        {
            let time = output::duration(self.left_bytes / limit);
            parts.push(format!("about {time} remaining at the rate limit"));
        }
        if self.unknown_partitions > 0 {
            let partitions = counted(self.unknown_partitions, "partition");
            parts.push(format!("unknown lag in {partitions}"));
        }

        parts.join(", ")
    }

    pub(super) fn document(&self) -> Value {
        json!({
            "percent": self.percent(),
            "copied_bytes": self.copied.bytes,
            "catching_up": self.backlog().map(Backlog::json),
        })
    }

    /// Returns 100 only without any lag, and `None` if a partition's lag or all sizes are unknown.
    fn percent(&self) -> Option<u64> {
        if self.unknown_partitions > 0 || (self.lag > 0 && self.copied.offsets == 0) {
            return None;
        }
        if self.lag == 0 {
            return Some(100);
        }

        let total = self.copied.bytes.saturating_add(self.left_bytes);
        Some(scaled(100, self.copied.bytes, total).min(99))
    }

    fn backlog(&self) -> Option<Backlog> {
        if self.left_bytes == 0 {
            return None;
        }
        Some(Backlog::new(self.left_bytes, self.bytes_per_second))
    }
}

impl LogSize {
    /// Estimates the bytes of other offsets. Returns zero for an empty log.
    fn bytes_of(self, offsets: u64) -> u64 {
        scaled(offsets, self.bytes, self.offsets)
    }
}

/// Finds the largest replica of each partition that has records.
pub(super) fn logs_of(snapshot: &ClusterSnapshot) -> Logs {
    let mut logs = Logs::new();
    for status in snapshot.nodes.values().flatten() {
        for replica in &status.replicas {
            let size = LogSize {
                offsets: replica.end_offset.saturating_sub(replica.start_offset),
                bytes: replica.log_bytes.unwrap_or(0),
            };

            let key = (replica.topic.clone(), replica.partition);
            let known_bytes = logs.get(&key).map_or(0, |(_, known)| known.bytes);
            if size.offsets > 0 && size.bytes > known_bytes {
                logs.insert(key, (replica.start_offset, size));
            }
        }
    }

    logs
}

/// Returns `value * numerator / denominator`, or zero if the denominator is zero.
fn scaled(value: u64, numerator: u64, denominator: u64) -> u64 {
    let product = u128::from(value) * u128::from(numerator);
    let quotient = product.checked_div(u128::from(denominator)).unwrap_or(0);

    u64::try_from(quotient).unwrap_or(u64::MAX)
}

/// The time over which the rate is averaged, because a link copies in bursts.
const RATE_WINDOW: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::link_api::LinkedPartition;

    /// Reads partitions with these copied and source ends. Their logs start at 1,000, and have 1 MiB for each offset.
    fn read(meter: &mut Meter, ends: &[(u64, Option<u64>)], seconds: u64) -> Reading {
        let mut logs = Logs::new();
        let mut topic = LinkedTopic::default();
        topic.set_phase(TopicPhase::Copying);

        for (partition, &(copied_end, source_end)) in (0..).zip(ends) {
            let offsets = copied_end.saturating_sub(1000);
            let bytes = offsets << 20;
            logs.insert(
                (String::new(), partition),
                (1000, LogSize { offsets, bytes }),
            );
            topic.partitions.push(LinkedPartition {
                partition,
                copied_end,
                source_end,
                ..LinkedPartition::default()
            });
        }

        meter.read(&[topic], &logs, Duration::from_secs(seconds))
    }

    #[test]
    fn two_readings_give_the_rate_and_the_time_left() {
        let mut meter = Meter::default();

        let first = read(&mut meter, &[(0, Some(1100))], 0);
        assert_eq!(first.text(), "1,100 offsets left to copy");

        let second = read(&mut meter, &[(1020, Some(1100))], 2);
        assert_eq!(
            second.text(),
            "20%, 20.0 MiB copied (80.0 MiB left to copy at 10.0 MiB/s, about 8s remaining)"
        );

        let last = read(&mut meter, &[(1100, Some(1100))], 4);
        assert_eq!(last.text(), "100%, 100.0 MiB copied");
    }

    #[test]
    fn the_rate_limit_bounds_a_burst_and_stands_in_during_a_pause() {
        let limit = Some(10 << 10);
        let mut meter = Meter::default();
        read(&mut meter, &[(1020, Some(1100))], 0);

        let pause = read(&mut meter, &[(1020, Some(1100))], 1).with_rate_limit(limit);
        assert_eq!(
            pause.text(),
            "20%, 20.0 MiB copied (80.0 MiB left to copy), about 2h17m remaining at the rate limit"
        );

        let burst = read(&mut meter, &[(1090, Some(1100))], 2).with_rate_limit(limit);
        assert_eq!(
            burst.text(),
            "90%, 90.0 MiB copied (10.0 MiB left to copy at 10.0 KiB/s, about 18m remaining)"
        );
    }

    #[test]
    fn an_empty_copy_gets_the_others_record_size() {
        let ends = [(1010, Some(1010)), (1000, Some(1030))];

        assert_eq!(
            read(&mut Meter::default(), &ends, 0).text(),
            "25%, 10.0 MiB copied (30.0 MiB left to copy)"
        );
    }

    #[test]
    fn an_unreported_partition_leaves_the_percentage_unknown() {
        let ends = [(1010, Some(1010)), (0, None)];

        assert_eq!(
            read(&mut Meter::default(), &ends, 0).text(),
            "10.0 MiB copied, unknown lag in 1 partition"
        );
    }
}
