//! Basics that all crates of the broker share: the clock, log formats and rate limits, allocator settings and build
//! information.
//!
//! The simulator uses this crate, so it must not depend on Tokio.

pub mod allocator;
pub mod backoff;
pub mod build;
pub mod clock;
pub mod limits;
pub mod log_fields;
pub mod log_limit;
pub mod untrusted;
