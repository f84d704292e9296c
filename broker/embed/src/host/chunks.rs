//! Cuts a snapshot into chunks. It is written by its own thread, which waits while the log is behind.

use super::{guarded, not_started};
use crate::limits::CHUNKS_QUEUED_MAX;
use raftline_applications::application::{Chunk, Fault};
use raftline_applications::limits::CHUNK_BYTES;
use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;

/// The unread part of a snapshot. Dropping it cancels the snapshot.
pub(super) struct ChunkSource(Receiver<Result<Chunk, Fault>>);

/// A function that writes and verifies a snapshot.
pub(super) type SnapshotTask = Box<dyn FnOnce(&mut dyn Write) -> Result<(), Fault> + Send>;

struct ChunkWriter {
    buffer: Vec<u8>,
    chunks: SyncSender<Result<Chunk, Fault>>,
}

impl ChunkSource {
    /// Returns the source, with the thread that runs `write`. The last chunk follows only if `write` succeeds.
    pub fn new(write: SnapshotTask) -> io::Result<(Self, JoinHandle<()>)> {
        let (chunks, receiver) = sync_channel(CHUNKS_QUEUED_MAX);
        let thread = std::thread::Builder::new()
            .name("raftline-save".to_owned())
            .spawn(move || {
                let mut writer = ChunkWriter {
                    buffer: Vec::new(),
                    chunks,
                };
                // The destructor of a trial restore's machine may panic too.
                let written = guarded(|| Ok(write(&mut writer))).flatten();

                let last = Chunk {
                    bytes: writer.buffer.into(),
                    is_last: true,
                };
                drop(writer.chunks.send(written.map(|()| last)));
            })?;

        Ok((Self(receiver), thread))
    }

    /// Returns the next chunk, or `None` if it is not ready yet.
    pub fn next(&mut self) -> Result<Option<Chunk>, Fault> {
        match self.0.try_recv() {
            Ok(chunk) => chunk.map(Some),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(not_started()),
        }
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == CHUNK_BYTES {
            let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_BYTES));
            let chunk = Chunk {
                bytes: full.into(),
                is_last: false,
            };
            self.chunks
                .send(Ok(chunk))
                .map_err(|_| io::Error::new(ErrorKind::BrokenPipe, "the snapshot was cancelled"))?;
        }

        let count = bytes.len().min(CHUNK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);

        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
