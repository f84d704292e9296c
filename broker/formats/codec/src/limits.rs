//! Limits on the work, memory and stack that one record or filter may use.

use crate::CodecError;

/// The work that is left for one record. A unit is about the cost of scanning one byte.
pub(crate) struct Budget(usize);

impl Budget {
    pub(crate) const fn for_bytes(bytes: usize) -> Self {
        Self(WORK_MIN.saturating_add(bytes.saturating_mul(WORK_PER_BYTE)))
    }

    /// Pays for one step that handles this many bytes. After one failure, every call fails.
    pub(crate) const fn spend(&mut self, bytes: usize) -> Result<(), CodecError> {
        self.0 = self.0.saturating_sub(bytes.saturating_add(WORK_PER_STEP));
        if self.0 == 0 {
            Err(CodecError::OverBudget)
        } else {
            Ok(())
        }
    }
}

/// Runs recursive code, on a separate stack if the thread's own is nearly full.
pub(crate) fn with_stack<T>(work: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(1 << 20, raftline_schemas::limits::STACK_BYTES, work)
}

const WORK_MIN: usize = 2 << 20;
const WORK_PER_BYTE: usize = 160;
const WORK_PER_STEP: usize = 16;

pub(crate) const AVRO_DEPTH_MAX: usize = 500;
pub(crate) const PROTOBUF_DEPTH_MAX: usize = 101;
/// The most messages in a record, times the fields of the schema's widest message type.
pub(crate) const PROTOBUF_FIELD_VISITS_MAX: usize = 64 << 20;
/// The most memory for one Protobuf message, as `protobuf_cost` estimates it.
pub(crate) const PROTOBUF_MEMORY_MAX: usize = 32 << 20;
/// The largest key or value that is decoded with a schema for display.
pub(crate) const DISPLAY_BYTES_MAX: usize = 4 << 20;
/// The longest JSON text that a schema may expand a record to.
pub(crate) const DECODED_BYTES_MAX: usize = 64 << 20;
/// The most digits of an Avro decimal. Converting one takes quadratic time.
pub(crate) const DECIMAL_DIGITS_MAX: usize = 1000;
/// The longest filter or search text.
pub(crate) const QUERY_BYTES_MAX: usize = 2048;
pub(crate) const FILTER_DEPTH_MAX: u16 = 32;
pub(crate) const TEMPLATE_DEPTH_MAX: usize = 12;
