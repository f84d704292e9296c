//! A link's state in one partition, which is the body of [`Command::LinkState`](crate::command::Command::LinkState).
//!
//! ```text
//! u32 generation, u64 first offset, u64 end of the skipped offsets, i64 time of the last sync,
//! i32 source epoch or -1, u8 stage: 0 copying, 1 diverged, 2 closing, 3 closed;
//! for the last two: u64 end of the copy, u32 aborted transactions
//! ```

use crate::cursor::{Reader, Writer};
use crate::ids::Offset;
use crate::payload::PayloadError;
use crate::time::Timestamp;

/// The facts, apart from the log's end, that a new leader needs to continue a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkState {
    /// The topic's [`generation`](crate::links::TopicLink::generation).
    pub generation: u32,
    /// The source's log start offset when copying began.
    pub first_offset: Offset,
    /// The end of the latest range of offsets that the copy skips, at its start or as an accepted gap.
    pub skipped_up_to: Offset,
    /// A time at which the source had nothing that is not copied by now, or else the time at which copying into an
    /// empty log began. It may be [`LinkState::NEVER_SYNCED`].
    pub synced_at: Timestamp,
    /// The source's leader epoch in the batches that follow. Invariant: at most `i32::MAX`.
    pub source_epoch: Option<u32>,
    pub stage: CopyStage,
}

/// The stage of one partition's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyStage {
    Copying,
    /// The source lost records that were copied. This is stored because the source's log may grow past them again.
    Diverged,
    /// No source batch follows, and the open transactions are being aborted.
    Closing(CopyEnd),
    /// The source's producers are forgotten, so local batches may follow.
    Closed(CopyEnd),
}

/// The state of a partition when copying ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyEnd {
    /// The offset after the last copied record.
    pub offset: Offset,
    pub aborted_transactions: u32,
}

impl LinkState {
    /// The `synced_at` of a copy that cannot rely on the source's tombstones, however long the source keeps them.
    pub const NEVER_SYNCED: Timestamp = Timestamp(0);

    /// Writes the state.
    pub fn encode(&self, writer: &mut Writer) {
        writer.u32(self.generation);
        writer.u64(self.first_offset.0);
        writer.u64(self.skipped_up_to.0);
        writer.u64(self.synced_at.get().cast_unsigned());
        writer.u32(self.source_epoch.unwrap_or(NO_EPOCH));

        let (tag, end) = match self.stage {
            CopyStage::Copying => (COPYING, None),
            CopyStage::Diverged => (DIVERGED, None),
            CopyStage::Closing(end) => (CLOSING, Some(end)),
            CopyStage::Closed(end) => (CLOSED, Some(end)),
        };
        writer.u8(tag);

        if let Some(end) = end {
            writer.u64(end.offset.0);
            writer.u32(end.aborted_transactions);
        }
    }

    /// Reads a state.
    ///
    /// # Errors
    /// Fails if the input is malformed.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        Ok(Self {
            generation: reader.u32()?,
            first_offset: Offset(reader.u64()?),
            skipped_up_to: Offset(reader.u64()?),
            synced_at: Timestamp(reader.u64()?.cast_signed()),
            source_epoch: Some(reader.u32()?).filter(|epoch| *epoch != NO_EPOCH),
            stage: match reader.u8()? {
                COPYING => CopyStage::Copying,
                DIVERGED => CopyStage::Diverged,
                CLOSING => CopyStage::Closing(CopyEnd::decode(reader)?),
                CLOSED => CopyStage::Closed(CopyEnd::decode(reader)?),
                found => return Err(PayloadError::Tag { found }),
            },
        })
    }
}

impl CopyEnd {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, PayloadError> {
        Ok(Self {
            offset: Offset(reader.u64()?),
            aborted_transactions: reader.u32()?,
        })
    }
}

const NO_EPOCH: u32 = u32::MAX;

const COPYING: u8 = 0;
const DIVERGED: u8 = 1;
const CLOSING: u8 = 2;
const CLOSED: u8 = 3;
