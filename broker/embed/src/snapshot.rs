//! A frozen state.

use crate::Codec;
use std::fmt;
use std::io::{self, Read, Write};

/// The state of a machine at one moment. Later commands must not change it.
pub struct Snapshot {
    pub(crate) content: Content,
    pub(crate) has_trial_restore: bool,
}

pub(crate) enum Content {
    Bytes {
        bytes: Vec<u8>,
        /// Decodes the bytes as the type that was encoded.
        decode: fn(&[u8]) -> io::Result<()>,
    },
    Stream(StreamWriter),
}

pub(crate) type StreamWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

impl Snapshot {
    /// Encodes a small state at once. [`Snapshot::decode`] reads it.
    ///
    /// Before the snapshot replaces the log, the leader restores it into a second machine. For a machine from
    /// [`machine_with`](crate::NodeBuilder::machine_with), the leader only decodes it, unless you call
    /// [`Snapshot::with_trial_restore`].
    ///
    /// # Errors
    /// Fails if the state cannot be encoded.
    pub fn encode<T: Codec>(state: &T) -> io::Result<Self> {
        let content = Content::Bytes {
            bytes: state.encode()?,
            decode: |bytes| T::decode(bytes).map(drop),
        };

        Ok(Self {
            content,
            has_trial_restore: false,
        })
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
    ///
    /// A stream is verified only if you call [`Snapshot::with_trial_restore`].
    pub fn stream(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Self {
        Self {
            content: Content::Stream(Box::new(write)),
            has_trial_restore: false,
        }
    }

    /// Makes the leader restore this snapshot into a second machine, before it replaces the log. If that fails, the
    /// group keeps its log, and the node's health has a warning.
    ///
    /// The second machine exists beside the first, so they must share neither state nor files. It needs as much memory
    /// or disk space as the first.
    #[must_use]
    pub fn with_trial_restore(mut self) -> Self {
        self.has_trial_restore = true;
        self
    }

    /// Writes the snapshot's bytes, for example in a unit test.
    ///
    /// # Errors
    /// Fails if the writer or the stream fails.
    pub fn write_to(self, writer: &mut dyn Write) -> io::Result<()> {
        match self.content {
            Content::Bytes { bytes, .. } => writer.write_all(&bytes),
            Content::Stream(write) => write(writer),
        }
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Snapshot").finish_non_exhaustive()
    }
}
