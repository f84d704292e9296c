//! `CLIENT TRACKING` and `CLIENT CACHING`, with which a RESP3 client keeps its cache current.
//!
//! An invalidation can reach this broker before the reply of the read that it cancels. A client that got them in that
//! order would keep the stale value. The connection therefore sends invalidations only while its pipeline is empty.

use crate::client_commands::SYNTAX;
use crate::limits::MESSAGE_BATCH_BYTES;
use crate::local_commands::shown;
use crate::output::Closed;
use crate::session::{Refusal, Session};
use raftline_proto::resp::reply::Protocol;
use raftline_services::tables::mailbox::Letter;
use raftline_services::tables::tracking::TrackingMode;

impl Session {
    /// Handles `CLIENT TRACKING`. The pipeline must be empty.
    pub fn set_tracking(&mut self, switch: &[u8], options: &[&[u8]]) -> Result<(), Refusal> {
        let (mode, ignores_own_writes) = parse_options(options)?;

        if switch.eq_ignore_ascii_case(b"off") {
            self.pipeline.tracker = None;
            return Ok(());
        }
        if !switch.eq_ignore_ascii_case(b"on") {
            return Err(SYNTAX.into());
        }
        if self.pipeline.protocol != Protocol::Resp3 {
            return Err("ERR CLIENT TRACKING needs the protocol RESP3. Send HELLO 3 first".into());
        }

        let tables = &self.listener.broker.tables;

        // A repeated command keeps the tracked keys, because the client keeps its cache.
        let mut tracker = self.pipeline.tracker.take().unwrap_or_else(|| {
            let user = self.pipeline.user().cloned();
            Box::new(tables.key_tracker(self.table_name(), self.closing.clone(), user))
        });
        tracker.mode = mode;
        tracker.ignores_own_writes = ignores_own_writes;
        tracker.has_exception = false;

        self.pipeline.tracker = Some(tracker);
        Ok(())
    }

    /// Handles `CLIENT CACHING`, which applies to the next command or transaction.
    pub fn set_caching(&mut self, choice: &[u8]) -> Result<(), Refusal> {
        let (mode, refusal) = match &*shown(choice).to_ascii_lowercase() {
            "yes" => (
                TrackingMode::OptIn,
                "ERR CLIENT CACHING YES is only valid after CLIENT TRACKING ON OPTIN",
            ),
            "no" => (
                TrackingMode::OptOut,
                "ERR CLIENT CACHING NO is only valid after CLIENT TRACKING ON OPTOUT",
            ),
            _ => return Err(SYNTAX.into()),
        };

        match &mut self.pipeline.tracker {
            Some(tracker) if tracker.mode == mode => tracker.has_exception = true,
            Some(_) | None => return Err(refusal.into()),
        }

        Ok(())
    }

    /// Waits until [`Session::send_invalidations`] has something to do.
    pub async fn invalidation_arrival(&self) {
        match &self.pipeline.tracker {
            Some(tracker) => tracker.mailbox.filled().await,
            None => std::future::pending().await,
        }
    }

    /// Sends all waiting invalidations. The replies of all executed commands must have been queued.
    pub async fn send_invalidations(&self) -> Result<(), Closed> {
        let Some(tracker) = &self.pipeline.tracker else {
            return Ok(());
        };

        // The user was bound to another table, whose values differ from the cached ones.
        if tracker.table != self.table_name() {
            return Err(Closed);
        }

        // This loop ends, because no further key is tracked while it runs.
        loop {
            let mut pushes = Vec::new();
            while pushes.len() < MESSAGE_BATCH_BYTES
                && let Some(Letter::Message(message, _)) = tracker.mailbox.pop()
            {
                pushes.extend_from_slice(&message.payload);
            }

            if pushes.is_empty() {
                return Ok(());
            }
            if self.pipeline.protocol != Protocol::Resp3 {
                return Err(Closed);
            }
            self.reauthorize_receiver(&tracker.table)?;

            // No quota applies, because the cache would stay stale while the client is throttled.
            self.output.send_messages(pushes.into()).await?;
        }
    }
}

/// Returns the mode, and whether `NOLOOP` is given.
fn parse_options(options: &[&[u8]]) -> Result<(TrackingMode, bool), Refusal> {
    let mut mode = TrackingMode::All;
    let mut ignores_own_writes = false;

    for option in options {
        match &*shown(option).to_ascii_uppercase() {
            "NOLOOP" => ignores_own_writes = true,
            "OPTIN" if mode != TrackingMode::OptOut => mode = TrackingMode::OptIn,
            "OPTOUT" if mode != TrackingMode::OptIn => mode = TrackingMode::OptOut,
            "OPTIN" | "OPTOUT" => {
                return Err("ERR CLIENT TRACKING takes either OPTIN or OPTOUT, not both".into());
            }
            name @ ("BCAST" | "PREFIX" | "REDIRECT") => {
                return Err(format!(
                    "ERR CLIENT TRACKING does not support {name}. Use OPTIN, OPTOUT or NOLOOP on the connection \
                     that reads the keys"
                ));
            }
            _ => return Err(SYNTAX.into()),
        }
    }

    Ok((mode, ignores_own_writes))
}
