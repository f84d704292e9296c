//! Reads one connection's commands. All commands that have arrived are executed together, and then the socket is read
//! again, so a pipeline shares commits without any waiting.

use crate::RedisListener;
use crate::input::ClientInput;
use crate::input_memory::InputMemory;
use crate::limits::{DRAIN_TIME, READ_BYTES_MIN, UNRESERVED_BYTES_MAX};
use crate::output::{Closed, output};
use crate::session::Session;
use raftline_listener::acceptor::Connection;
use raftline_listener::connection_security::secure;
use raftline_proto::resp::request::{CommandScanner, split_command};
use raftline_services::request::REDIS;
use std::sync::Arc;
use tokio::time::timeout;

/// The reason why no further commands are read.
#[derive(PartialEq, Eq)]
enum Ending {
    Closed,
    ProtocolError,
}

impl From<Closed> for Ending {
    fn from(Closed: Closed) -> Self {
        Self::Closed
    }
}

/// Serves a connection until it ends.
pub(crate) async fn serve(listener: Arc<RedisListener>, socket: Connection, id: u64) {
    let broker = &listener.broker;
    let Some(socket) = secure(broker, REDIS.into(), listener.policy, socket).await else {
        return;
    };

    let identity = Arc::clone(&socket.identity);
    let (reader, writer) = tokio::io::split(socket);
    let mut reader = ClientInput::new(reader);
    let (output, writing) = output(writer, Arc::clone(&broker.budgets.redis_replies.kibibytes));
    let mut session = Session::new(Arc::clone(&listener), Arc::clone(&identity), output, id);
    let closing = session.closing.clone();

    let reading = async move {
        let ending = if let Some(why) = identity.refusal {
            broker
                .admission
                .reject_unauthenticated(&identity.client, why);
            session.pipeline.push_error(&format!("ERR {why}"));
            Ending::Closed
        } else {
            let Err(ending) = read_commands(&mut session, &mut reader).await;
            ending
        };

        // The commands before an error or a `QUIT` are still executed and answered.
        drop(session.flush().await);
        if ending == Ending::ProtocolError {
            // A client reads the error only after it has sent its whole command, which may be too large.
            drop(
                timeout(
                    DRAIN_TIME,
                    tokio::io::copy(&mut reader.socket, &mut tokio::io::sink()),
                )
                .await,
            );
        }
    };

    let mut writing = std::pin::pin!(writing);
    let written = tokio::select! {
        biased;
        () = Box::pin(reading) => writing.await,
        failed = &mut writing => failed,
        () = closing.cancelled() => Ok(()),
    };
    if let Err(error) = written {
        tracing::debug!(%error, "Redis connection lost");
    }
}

async fn read_commands(
    session: &mut Session,
    reader: &mut ClientInput,
) -> Result<std::convert::Infallible, Ending> {
    let broker = Arc::clone(&session.listener.broker);
    let mut input = Vec::new();
    let mut scanner = CommandScanner::default();
    let mut memory = InputMemory::default();
    let mut stopped = std::pin::pin!(broker.stop.cancelled());

    loop {
        let held = input.len() + session.transaction.bytes();
        memory
            .grow_to(&broker, &session.context.principal, held)
            .await;
        input.reserve(READ_BYTES_MIN);

        let patience = memory.read_timeout();

        tokio::select! {
            biased;
            () = &mut stopped => return Err(Ending::Closed),
            read = timeout(patience, reader.read(&mut input)) => read.or(Err(Closed))??,
            () = session.message_arrival() => {}
        };

        if session.subscriptions.is_some() || session.pipeline.tracker.is_some() {
            Box::pin(session.send_messages()).await?;
        }

        let was_filled = input.len() == input.capacity();
        let consumed = handle_commands(session, reader, &mut scanner, &input).await?;
        session.meter.input_bytes += consumed;
        session.flush().await?;
        input.drain(..consumed);

        if consumed > 0 && session.transaction.bytes() <= UNRESERVED_BYTES_MAX {
            memory = InputMemory::default();
            input.shrink_to(UNRESERVED_BYTES_MAX);
        }

        if was_filled {
            input.reserve(
                (input.capacity() * 2)
                    .min(UNRESERVED_BYTES_MAX)
                    .saturating_sub(input.len()),
            );
        }
    }
}

/// Passes the complete commands in `input` to the session, and returns their size.
async fn handle_commands(
    session: &mut Session,
    reader: &mut ClientInput,
    scanner: &mut CommandScanner,
    input: &[u8],
) -> Result<usize, Ending> {
    let mut rest = input;
    let mut arguments = Vec::new();
    loop {
        let frame = scanner.scan(rest).map_err(|error| {
            session.pipeline.push_error(&format!("ERR {error}"));
            Ending::ProtocolError
        })?;
        let Some(frame) = frame else {
            return Ok(input.len() - rest.len());
        };

        let (encoded, after) = rest.split_at(frame.bytes);
        rest = after;
        if let Some(converted) = &frame.converted {
            let mut arguments = Vec::new();
            split_command(converted, &mut arguments);
            Box::pin(session.handle(converted, &arguments, reader)).await?;
        } else {
            split_command(encoded, &mut arguments);
            session.handle(encoded, &arguments, reader).await?;
        }
    }
}
