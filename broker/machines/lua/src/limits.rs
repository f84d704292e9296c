//! The interpreter's limits, and the prices of its operations in Lua instructions.

use std::time::Duration;

/// An interpreter that holds more than this after a script is collected. It is dropped unless that frees half of this size.
pub(crate) const IDLE_BYTES_MAX: usize = 2 << 20;

/// The hook runs after this many instructions. One instruction can compare two large strings, so the interval is short.
pub(crate) const HOOK_INSTRUCTIONS: u32 = 100;

/// Work is reported to the host in portions of this size.
pub(crate) const REPORT_INSTRUCTIONS: usize = 10_000;

/// The most work that may stay unreported because Lua's stack has no space for the call to the host.
/// It covers several charges for CPU time, because one can arrive while the stack is full only for a moment.
pub(crate) const UNREPORTED_INSTRUCTIONS_MAX: u128 =
    4 * CPU_CHECK_INTERVAL.as_nanos() / INSTRUCTION_NANOS_MAX;

/// The price of calling a Rust function, or of converting one value.
pub(crate) const VALUE_INSTRUCTIONS: usize = 20;

/// The number of bytes that can be copied or scanned for the price of one instruction.
pub(crate) const BYTES_PER_INSTRUCTION: usize = 4;

/// The price of compiling one byte.
pub(crate) const COMPILE_INSTRUCTIONS: usize = 8;

/// The interval at which a long script's CPU time is read.
pub(crate) const CPU_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A script is charged at least one instruction for this much CPU time.
pub(crate) const INSTRUCTION_NANOS_MAX: u128 = if cfg!(debug_assertions) { 50 } else { 10 };

/// The most uses of `and`, `or`, `elseif` and `break` in a script. Lua compiles a chain of them in quadratic time.
pub(crate) const BRANCHES_MAX: usize = 10_000;

/// The most results of one function, as in Lua's C API.
pub(crate) const RESULTS_MAX: usize = 8000;

/// The deepest nesting of a script's reply.
pub(crate) const REPLY_DEPTH_MAX: usize = 128;

/// The deepest nesting of JSON, and of decoded MessagePack.
pub(crate) const DOCUMENT_DEPTH_MAX: usize = 1000;

/// `cmsgpack.pack` encodes tables at this depth as nil.
pub(crate) const PACK_DEPTH_MAX: usize = 16;

/// The most captures and repetitions that one match keeps open for backtracking.
pub(crate) const PATTERN_DEPTH_MAX: usize = 200;

/// The most captures of a pattern, as in Lua.
pub(crate) const CAPTURES_MAX: usize = 32;

/// The text of an uncaught error is cut to this size.
pub(crate) const ERROR_BYTES_MAX: usize = 64 << 10;

/// The most memory that caught errors hold outside Lua's heap.
pub(crate) const CAUGHT_BYTES_MAX: usize = 4 << 20;
