//! Counters, latency histograms and traces of the engine.

pub mod counters;
pub(crate) mod drops;
pub mod latency;
pub(crate) mod metrics;
pub(crate) mod recovery_log;
pub(crate) mod refusals;
pub mod trace;
