//! The helpers that all commands share. They import no command.

pub mod backlog;
pub mod clock;
pub(crate) mod configs;
pub(crate) mod escape;
pub(crate) mod failure;
pub mod format;
pub mod global_options;
pub(crate) mod grouping;
pub mod health;
pub(crate) mod input;
pub(crate) mod last_backup;
pub mod lines;
pub mod login;
pub mod output;
pub mod partitions;
pub mod plans;
pub mod processes;
pub(crate) mod progress;
pub(crate) mod requests;
pub(crate) mod scrapes;
pub(crate) mod signals;
pub mod snapshot;
pub(crate) mod stalled_moves;
pub mod time;
pub mod timeouts;
pub(crate) mod units;
