//! The receiving side of a connection.

use crate::limits::{READ_BYTES_MAX, UNRESERVED_BYTES_MAX};
use crate::output::Closed;
use raftline_listener::connection_security::SecuredConnection;
use tokio::io::{AsyncReadExt, ReadHalf};

/// A socket that is also read while a command blocks, because only a read shows that the client has left.
pub(crate) struct ClientInput {
    pub socket: ReadHalf<SecuredConnection>,
    /// The bytes that arrived while a command was blocked.
    early: Vec<u8>,
}

impl ClientInput {
    pub const fn new(socket: ReadHalf<SecuredConnection>) -> Self {
        Self {
            socket,
            early: Vec::new(),
        }
    }

    /// Appends at least one byte to `buffer`.
    pub async fn read(&mut self, buffer: &mut Vec<u8>) -> Result<(), Closed> {
        if self.early.is_empty() {
            return read_some(&mut self.socket, buffer).await;
        }

        buffer.extend(std::mem::take(&mut self.early));
        Ok(())
    }

    /// Waits until the client has left. That stays unknown if it has sent many further commands.
    pub async fn departure(&mut self) {
        while self.early.len() < UNRESERVED_BYTES_MAX {
            if read_some(&mut self.socket, &mut self.early).await.is_err() {
                return;
            }
        }

        std::future::pending().await
    }
}

async fn read_some(
    socket: &mut ReadHalf<SecuredConnection>,
    buffer: &mut Vec<u8>,
) -> Result<(), Closed> {
    match socket.take(READ_BYTES_MAX).read_buf(buffer).await {
        Ok(1..) => Ok(()),
        Ok(0) | Err(_) => Err(Closed),
    }
}
