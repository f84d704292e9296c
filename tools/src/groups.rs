//! Commands for consumer groups, share groups and transactions.

pub mod group;
pub mod reset;
pub mod share;
pub mod transaction;
