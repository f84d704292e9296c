//! A frozen state.

use crate::Codec;
use std::fmt;
use std::io::{self, Read, Write};

/// The state of a machine at one moment. Later commands must not change it.
pub struct Snapshot(pub(crate) Content);

pub(crate) enum Content {
    Bytes(Vec<u8>),
    Stream(StreamWriter),
}

pub(crate) type StreamWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

impl Snapshot {
    /// Encodes a small state at once. [`Snapshot::decode`] reads it.
    ///
    /// # Errors
    /// Fails if the state cannot be encoded.
    pub fn encode(state: &impl Codec) -> io::Result<Self> {
        Ok(Self(Content::Bytes(state.encode()?)))
    }

    /// Reads a state that [`Snapshot::encode`] wrote.
    ///
    /// # Errors
    /// Fails if the reader fails, or if the state cannot be decoded.
    pub fn decode<T: Codec>(snapshot: &mut dyn Read) -> io::Result<T> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;

        T::decode(&bytes)
    }

    /// Streams a state of any size. `write` runs on its own thread while commands continue, so it must own a frozen
    /// view, such as a database's read transaction. The writer is buffered, and fails if the snapshot is cancelled.
    pub fn stream(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Self {
        Self(Content::Stream(Box::new(write)))
    }

    /// Writes the snapshot's bytes, for example in a unit test.
    ///
    /// # Errors
    /// Fails if the writer or the stream fails.
    pub fn write_to(self, writer: &mut dyn Write) -> io::Result<()> {
        match self.0 {
            Content::Bytes(bytes) => writer.write_all(&bytes),
            Content::Stream(write) => write(writer),
        }
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Snapshot").finish_non_exhaustive()
    }
}
