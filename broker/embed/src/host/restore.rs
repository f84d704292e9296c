//! Runs [`StateMachine::restore`] on its own thread, because it reads a stream while the log delivers chunks.

use super::{Instance, guarded, not_started};
use crate::StateMachine;
use crate::limits::CHUNKS_QUEUED_MAX;
use bytes::Buf;
use raftline_applications::application::{Chunk, Fault};
use std::io::{self, ErrorKind, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

/// An unfinished restore.
pub(super) struct Restore<M> {
    chunks: SyncSender<Chunk>,
    thread: JoinHandle<Result<Instance<M>, Fault>>,
}

struct ChunkReader {
    current: Chunk,
    chunks: Receiver<Chunk>,
}

impl<M: StateMachine> Restore<M> {
    pub fn start(mut instance: Instance<M>) -> io::Result<Self> {
        let (chunks, receiver) = sync_channel(CHUNKS_QUEUED_MAX);
        let mut reader = ChunkReader {
            current: Chunk::default(),
            chunks: receiver,
        };

        let restore = move || instance.machine.restore(&mut reader).map(|()| instance);
        let thread = std::thread::Builder::new()
            .name("raftline-load".to_owned())
            .spawn(move || guarded(restore))?;

        Ok(Self { chunks, thread })
    }

    /// Passes a chunk to the machine, and waits if the machine is behind.
    pub fn feed(&self, chunk: Chunk) {
        // A machine that has stopped reading is judged at the last chunk: an incomplete snapshot may hold anything.
        drop(self.chunks.send(chunk));
    }

    /// Waits for the machine. Before the last chunk, this cancels the restore.
    pub fn finish(self) -> Result<Instance<M>, Fault> {
        drop(self.chunks);
        self.thread.join().map_err(|_| not_started())?
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.bytes.is_empty() && !self.current.is_last {
            self.current = self
                .chunks
                .recv()
                .map_err(|_| io::Error::new(ErrorKind::BrokenPipe, "the restore was cancelled"))?;
        }

        let count = buffer.len().min(self.current.bytes.len());
        self.current.bytes.copy_to_slice(&mut buffer[..count]);

        Ok(count)
    }
}
