//! Commands that write and read records.

pub mod consume;
pub mod dlq;
pub mod produce;
pub mod trace;
