//! Measures the log since its last complete snapshot. Every replica does so, because any of them may become the leader.

use super::size;
use crate::fields::Fields;
use crate::record::LogRecord;
use alloc::vec::Vec;
use bytes::BufMut;
use raftline_proto::ids::Offset;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Schedule {
    /// The size of all records that this replica has applied, apart from snapshots.
    command_bytes: u64,
    complete: Option<SnapshotExtent>,
    partial: Option<SnapshotExtent>,
    /// The size of all parts since the last complete snapshot.
    incomplete_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SnapshotExtent {
    up_to: Offset,
    parts: u64,
    bytes: u64,
    /// The schedule's `command_bytes` at the first part.
    command_bytes: u64,
}

impl Schedule {
    pub fn count(&mut self, record: &LogRecord) {
        let bytes = size(record) as u64;
        let LogRecord::Part(part) = record else {
            self.command_bytes += bytes;
            return;
        };

        self.incomplete_bytes += bytes;
        if part.number == 0 {
            self.partial = Some(SnapshotExtent {
                up_to: part.up_to,
                parts: 0,
                bytes: 0,
                command_bytes: self.command_bytes,
            });
        }

        // The log is deleted on the strength of this count, so no part may be missing or repeated.
        self.partial
            .take_if(|partial| (partial.up_to, partial.parts) != (part.up_to, part.number));
        let Some(partial) = &mut self.partial else {
            return;
        };

        partial.parts += 1;
        partial.bytes += bytes;
        if part.is_last() {
            self.complete = self.partial.take();
            self.incomplete_bytes = 0;
        }
    }

    /// Returns whether the commands have outgrown both `bytes_min` and the last snapshot. Snapshots of a steady state
    /// therefore at most double the bytes that are written.
    pub fn is_due(&self, bytes_min: u64) -> bool {
        let last = self.complete.unwrap_or_default();
        let new_bytes = self.command_bytes - last.command_bytes;

        // Without the second condition, a snapshot that always fails near its end would fill the disk of an idle group.
        new_bytes >= bytes_min.max(last.bytes) && self.incomplete_bytes <= 2 * new_bytes
    }

    /// Returns the offset below which the last complete snapshot replaces the log.
    pub fn replaced_below(&self) -> Option<Offset> {
        self.complete.map(|last| last.up_to)
    }

    pub fn write(&self, encoded: &mut Vec<u8>) {
        encoded.put_u64(self.command_bytes);
        encoded.put_u64(self.incomplete_bytes);

        for extent in [self.complete, self.partial] {
            encoded.put_u8(u8::from(extent.is_some()));
            if let Some(extent) = extent {
                encoded.put_u64(extent.up_to.0);
                encoded.put_u64(extent.parts);
                encoded.put_u64(extent.bytes);
                encoded.put_u64(extent.command_bytes);
            }
        }
    }

    pub fn read(fields: &mut Fields<'_>) -> Option<Self> {
        let mut schedule = Self {
            command_bytes: fields.number()?,
            incomplete_bytes: fields.number()?,
            ..Self::default()
        };

        for extent in [&mut schedule.complete, &mut schedule.partial] {
            if fields.byte()? == 1 {
                *extent = Some(SnapshotExtent {
                    up_to: Offset(fields.number()?),
                    parts: fields.number()?,
                    bytes: fields.number()?,
                    command_bytes: fields.number()?,
                });
            }
        }

        Some(schedule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Part, PartContent};

    #[test]
    fn failed_snapshots_are_repeated_only_as_commands_arrive() {
        let request = LogRecord::OpenSession { nonce: 0 };
        let first_part = LogRecord::Part(Part {
            up_to: Offset(1),
            number: 0,
            content: PartContent::State(<_>::default()),
        });
        let mut schedule = Schedule::default();

        schedule.count(&request);
        for _ in 0..3 {
            assert!(schedule.is_due(1));
            schedule.count(&first_part);
        }
        assert!(!schedule.is_due(1));

        schedule.count(&request);
        assert!(schedule.is_due(1));
    }
}
