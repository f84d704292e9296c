//! The helpers that all commands share. They import no command.

pub mod clock;
pub(crate) mod escape;
pub(crate) mod failure;
pub mod format;
pub mod global_options;
pub(crate) mod input;
pub mod lines;
pub mod login;
pub mod output;
pub mod processes;
pub(crate) mod progress;
pub(crate) mod scrapes;
pub(crate) mod signals;
pub mod time;
pub mod timeouts;
pub(crate) mod units;
