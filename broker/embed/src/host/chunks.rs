//! Cuts a [`Snapshot`] into chunks. A stream is written by its own thread, which waits while the log is behind.

use super::{guarded, not_started};
use crate::Snapshot;
use crate::limits::CHUNKS_QUEUED_MAX;
use crate::snapshot::Content;
use bytes::Bytes;
use raftline_applications::application::{Chunk, Fault};
use raftline_applications::limits::CHUNK_BYTES;
use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;

/// The unread part of a snapshot. Dropping it cancels the snapshot.
pub(super) enum ChunkSource {
    Bytes(Bytes),
    Stream(Receiver<Result<Chunk, Fault>>),
}

struct ChunkWriter {
    buffer: Vec<u8>,
    chunks: SyncSender<Result<Chunk, Fault>>,
}

impl ChunkSource {
    /// Returns the source, with the thread that writes a stream.
    pub fn new(snapshot: Snapshot) -> io::Result<(Self, Option<JoinHandle<()>>)> {
        let write = match snapshot.0 {
            Content::Bytes(bytes) => return Ok((Self::Bytes(bytes.into()), None)),
            Content::Stream(write) => write,
        };

        let (chunks, receiver) = sync_channel(CHUNKS_QUEUED_MAX);
        let thread = std::thread::Builder::new()
            .name("raftline-save".to_owned())
            .spawn(move || {
                let mut writer = ChunkWriter {
                    buffer: Vec::new(),
                    chunks,
                };
                let written = guarded(|| write(&mut writer));

                let last = Chunk {
                    bytes: writer.buffer.into(),
                    is_last: true,
                };
                drop(writer.chunks.send(written.map(|()| last)));
            })?;

        Ok((Self::Stream(receiver), Some(thread)))
    }

    /// Returns the next chunk, or `None` if it is not ready yet.
    pub fn next(&mut self) -> Result<Option<Chunk>, Fault> {
        match self {
            Self::Bytes(rest) => Ok(Some(Chunk {
                bytes: rest.split_to(rest.len().min(CHUNK_BYTES)),
                is_last: rest.is_empty(),
            })),
            Self::Stream(chunks) => match chunks.try_recv() {
                Ok(chunk) => chunk.map(Some),
                Err(TryRecvError::Empty) => Ok(None),
                Err(TryRecvError::Disconnected) => Err(not_started()),
            },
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
