//! Combines optional deadlines.

use raftline_proto::time::Monotonic;

/// Returns the earliest of the deadlines that are set. Unlike a chain of iterators, it compiles to a few comparisons.
#[inline]
pub(crate) fn earliest<const N: usize>(deadlines: [Option<Monotonic>; N]) -> Option<Monotonic> {
    const NEVER: Monotonic = Monotonic(u64::MAX);

    let mut first = NEVER;
    for deadline in &deadlines {
        first = first.min(deadline.unwrap_or(NEVER));
    }

    (first != NEVER).then_some(first)
}
