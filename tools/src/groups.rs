//! Commands for consumer groups, share groups and transactions.

pub mod group;
pub mod share;
pub mod transaction;
