//! The range store, with its nodes in the test's process. `tools/tests/cli/range_store.rs` covers backups, and the long
//! check `tests/clients/library/range_store` covers crashes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod damage;
mod model;
mod operations;
