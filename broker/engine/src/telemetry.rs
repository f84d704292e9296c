//! Counters, latency histograms and traces of the engine.

pub mod counts;
pub(crate) mod drops;
pub(crate) mod engine_counts;
pub mod latency;
pub(crate) mod recovery_log;
pub(crate) mod refusals;
pub mod trace;
