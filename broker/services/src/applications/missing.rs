//! The stand-in for a state machine that this broker had when a replica was placed here, but no longer has.

use bytes::Bytes;
use raftline_applications::application::{Application, Chunk, Fault, Position};

/// An application that cannot start, so that the broker's health names the missing machine. The replica still stores the
/// log and votes.
pub(super) struct MissingApplication(pub String);

impl MissingApplication {
    fn fail<T>(&self) -> Result<T, Fault> {
        Err(Fault::Error(format!(
            "this program registers no machine named `{}`",
            self.0
        )))
    }
}

impl Application for MissingApplication {
    fn start(&mut self) -> Result<(), Fault> {
        self.fail()
    }

    fn stop(&mut self) {}

    fn check(&self, _: &[u8]) -> Result<(), Fault> {
        self.fail()
    }

    fn apply(&mut self, _: Position, _: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.fail()
    }

    fn query(&self, _: &[u8]) -> Result<Bytes, Fault> {
        self.fail()
    }

    fn begin_snapshot(&mut self) -> Result<(), Fault> {
        self.fail()
    }

    fn next_chunk(&mut self) -> Result<Option<Chunk>, Fault> {
        self.fail()
    }

    fn end_snapshot(&mut self) {}

    fn restore(&mut self, _: Chunk) -> Result<(), Fault> {
        self.fail()
    }
}
