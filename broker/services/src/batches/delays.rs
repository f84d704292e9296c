//! Rejects a delayed record that retention could delete before it is due.

use raftline_coordinators::shares::limits::delay_ms_max;
use raftline_executor::share_batches::due_time;
use raftline_proto::batch::{BatchError, Record, RecordError};
use raftline_proto::record_time::age_origin;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::group_configs::DEFAULT_DUE_HEADER;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::{Settings, TimestampType};

/// The longest delay among the visited records of a batch.
#[derive(Clone, Copy)]
pub(super) struct LongestDelay {
    now: Timestamp,
    timestamp_type: TimestampType,
    /// The delay in milliseconds, and the index of its record.
    found: Option<(i64, u32)>,
}

impl LongestDelay {
    pub const fn new(now: Timestamp, timestamp_type: TimestampType) -> Self {
        Self {
            now,
            timestamp_type,
            found: None,
        }
    }

    pub fn visit(&mut self, at: u32, record: &Record<'_>) {
        let Some(due) = due_time(record, DEFAULT_DUE_HEADER).filter(|due| *due > self.now) else {
            return;
        };

        let origin = match self.timestamp_type {
            TimestampType::CreateTime => age_origin(record.timestamp, self.now),
            TimestampType::LogAppendTime => self.now,
        };
        self.found = self.found.max(Some((due.0.saturating_sub(origin.0), at)));
    }

    /// Checks the delay against the topic's retention.
    pub fn check(self, topic: &TopicImage) -> Result<(), BatchError> {
        if let Some((delay_ms, at)) = self.found
            && let Some(delay_ms_max) = Settings::of_topic(topic).retention_ms.map(delay_ms_max)
            && delay_ms > delay_ms_max
        {
            let reason = RecordError::DelayTooLong {
                delay_ms,
                delay_ms_max,
            };
            return Err(BatchError::Record { at, reason });
        }

        Ok(())
    }
}
