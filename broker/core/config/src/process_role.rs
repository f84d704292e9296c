//! Decides whether a broker may use the state that its whole process shares.

use std::io;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A broker's relation to its process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProcessRole {
    /// The broker handles SIGHUP and trims the heap.
    #[default]
    Owner,
    /// The broker leaves signals and the heap to the program around it.
    Guest,
}

/// The arrivals of SIGHUP. A guest sees none.
pub(crate) struct Hangups(Option<Signal>);

impl ProcessRole {
    pub(crate) fn hangups(self) -> io::Result<Hangups> {
        Ok(Hangups(match self {
            Self::Owner => Some(signal(SignalKind::hangup())?),
            Self::Guest => None,
        }))
    }
}

impl Hangups {
    pub(crate) async fn recv(&mut self) -> Option<()> {
        match &mut self.0 {
            Some(signal) => signal.recv().await,
            None => std::future::pending().await,
        }
    }
}
