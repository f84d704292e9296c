//! Commands for tables and locks.

pub mod lock;
pub mod table;
