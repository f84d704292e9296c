//! Writes a Kafka connection's responses to its socket, in request order.

use super::call::{CloseReason, PendingResponse, ResponseFrames};
use crate::limits;
use bytes::Bytes;
use futures_util::future::poll_immediate;
use raftline_listener::connection_security::SecuredConnection;
use raftline_services::admission::response_memory::ResponseMemory;
use raftline_storage::pages_lost;
use std::io::{self, IoSlice};
use std::pin::pin;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A response that is queued for writing.
pub(crate) struct QueuedResponse {
    pub(crate) content: ResponseContent,
    /// Held until the response is written.
    pub(crate) memory: ResponseMemory,
    /// The value of [`pages_lost`] before any records were read for this response. That counter grows when a
    /// memory-mapped log page becomes unreadable and is replaced by zeros, so a higher value means that the records may
    /// be corrupt.
    pub(crate) lost_before: u64,
}

pub(crate) enum ResponseContent {
    Encoded(ResponseFrames),
    /// The response to a produce request, which is encoded once its batches have their results.
    Pending(PendingResponse),
}

/// Responses that are complete, and can be sent with one write.
#[derive(Default)]
struct ResponseBatch {
    frames: ResponseFrames,
    bytes: usize,
    /// The memory of each response, which is held until they are written.
    memory: Vec<ResponseMemory>,
}

impl ResponseBatch {
    fn push(&mut self, frames: ResponseFrames, memory: ResponseMemory) {
        self.bytes += frames.iter().map(Bytes::len).sum::<usize>();
        self.memory.push(memory);

        if self.frames.is_empty() {
            self.frames = frames;
        } else {
            self.frames.extend(frames);
        }
    }

    fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES || self.memory.len() >= limits::KAFKA_PIPELINE_MAX
    }

    /// Writes the responses, and leaves the batch empty.
    async fn write(
        &mut self,
        writer: &mut WriteHalf<SecuredConnection>,
    ) -> Result<(), CloseReason> {
        let Self {
            frames, mut memory, ..
        } = std::mem::take(self);
        if memory.is_empty() {
            return Ok(());
        }

        let mut writing = pin!(write_all(writer, frames));
        let mut written = timeout(limits::BLOCKED_WRITE_TIME, &mut writing).await;
        if written.is_err() {
            for memory in &mut memory {
                memory.mark_blocked();
            }
            written = timeout(
                limits::KAFKA_WRITE_TIMEOUT - limits::BLOCKED_WRITE_TIME,
                writing,
            )
            .await;
        }

        let written = written.unwrap_or_else(|_| {
            let why = "the client is not reading its responses";
            Err(io::Error::new(io::ErrorKind::TimedOut, why))
        });
        written.map_err(CloseReason::Gone)
    }
}

/// Awaits each queued response and writes it to the socket. Responses that are complete at the same time share a write.
/// Returns once the connection's reader has ended and the queue is empty.
pub(crate) async fn write_responses(
    mut writer: WriteHalf<SecuredConnection>,
    mut queue: mpsc::Receiver<QueuedResponse>,
) -> Result<(), CloseReason> {
    let mut batch = ResponseBatch::default();
    loop {
        let mut next = pin!(next_response(&mut queue));
        let response = match poll_immediate(&mut next).await {
            Some(response) => response,
            None => {
                batch.write(&mut writer).await?;
                next.await
            }
        };

        let Ok(Some((frames, memory))) = response else {
            batch.write(&mut writer).await?;
            response?;
            break;
        };

        batch.push(frames, memory);
        if batch.is_full() {
            batch.write(&mut writer).await?;
        }
    }

    // The connection is finished, so a shutdown error does not matter.
    drop(writer.shutdown().await);
    Ok(())
}

/// Waits until the next response is complete. Returns `None` after the last one.
async fn next_response(
    queue: &mut mpsc::Receiver<QueuedResponse>,
) -> Result<Option<(ResponseFrames, ResponseMemory)>, CloseReason> {
    let Some(QueuedResponse {
        content,
        mut memory,
        lost_before,
    }) = queue.recv().await
    else {
        return Ok(None);
    };

    let frames = match content {
        ResponseContent::Encoded(frames) => frames,
        ResponseContent::Pending(later) => {
            let frames = later.await?;
            memory
                .try_overdraw(frames.iter().map(Bytes::len).sum())
                .map_err(CloseReason::refused)?;
            memory.mark_unread();
            frames
        }
    };

    if pages_lost() != lost_before {
        // Some of the response's bytes may now be zeros, and not every client verifies checksums.
        let why = "a response was discarded, because part of a log file became unreadable and the \
            response could be corrupt. The client can retry. Check this broker's disk, and run \
            `raftline cluster health` to find affected partitions";
        return Err(CloseReason::refused(why));
    }

    Ok(Some((frames, memory)))
}

/// Writes all buffers with vectored writes, without copying them.
async fn write_all(
    writer: &mut WriteHalf<SecuredConnection>,
    mut pieces: ResponseFrames,
) -> io::Result<()> {
    let mut first = 0;
    let mut skip = 0;
    pieces.retain(|piece| !piece.is_empty());

    while first < pieces.len() {
        let mut slices: Vec<_> = pieces[first..]
            .iter()
            .take(SLICES_MAX)
            .map(|piece| IoSlice::new(piece))
            .collect();
        slices[0].advance(skip);

        let mut written = writer.write_vectored(&slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }

        while written > 0 {
            let left = pieces[first].len() - skip;
            if written < left {
                skip += written;
                break;
            }
            written -= left;
            first += 1;
            skip = 0;
        }
    }

    writer.flush().await
}

/// The most slices that Linux accepts in one write (`IOV_MAX`).
const SLICES_MAX: usize = 1024;

/// The size from which responses are written without looking for further ones. It is that of a TLS record.
const BATCH_BYTES: usize = 16 << 10;
