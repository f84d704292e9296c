//! The checked contents of one partition's part of a source's fetch response.

use super::StopCause;
use crate::limits::COPY_DECOMPRESSED_BYTES_MAX;
use bytes::Bytes;
use raftline_proto::batch::foreign::{self, ForeignBatch};
use raftline_proto::ids::Offset;

/// The valid batches at the start of a response, and the defect that follows them.
#[derive(Clone, Debug, Default)]
pub struct SourceBatches {
    pub valid: Vec<ForeignBatch>,
    pub defect: Option<Defect>,
}

/// A part of the source's log that cannot be copied.
#[derive(Clone, Debug)]
pub struct Defect {
    pub cause: StopCause,
    /// The offset after that part, if the source's bytes tell it.
    pub up_to: Option<Offset>,
}

impl SourceBatches {
    /// Checks and converts up to `count_max` of the fetched batches. This decompresses them, so it can be slow.
    #[must_use]
    pub fn parse(mut records: Bytes, count_max: usize) -> Self {
        let mut batches = Self::default();
        let mut decompressed_bytes = 0;

        while batches.valid.len() < count_max && decompressed_bytes < COPY_DECOMPRESSED_BYTES_MAX {
            let rest = records.clone();
            let Some(batch) = foreign::split(&mut records).transpose() else {
                break;
            };

            match batch.and_then(|batch| foreign::convert(&batch)) {
                Ok(batch) => {
                    decompressed_bytes += batch.decompressed_bytes;
                    batches.valid.push(batch);
                }
                Err(error) => {
                    batches.defect = Some(Defect {
                        cause: StopCause::InvalidBatch(error),
                        up_to: foreign::end_of_invalid(&rest),
                    });
                    break;
                }
            }
        }

        batches
    }
}
