//! The facts about a state machine that its broker's load report needs.

/// A state machine's share of its broker's load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The part of the memory for tables that the state uses.
    pub memory_bytes: u64,
    /// Set by a leader whose state can be split by hash slot.
    pub slots: Option<SlotSpread>,
}

/// The distribution of recent traffic over hash slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotSpread {
    /// The first slot of the upper half of the traffic, unless one side would have less than a fifth.
    pub median: Option<u16>,
    pub hottest: u16,
    pub hottest_percent: u8,
}
