//! `MULTI`, `EXEC` and `WATCH`. The connection queues the commands, and sends them to their region as one step.

use crate::output::Closed;
use crate::session::{Refusal, Session};
use bytes::Bytes;
use raftline_proto::resp::reply::{RedisReply, decode_replies};
use raftline_proto::resp::request::COMMAND_BYTES_MAX;
use raftline_proto::resp::script::ScriptDigest;
use raftline_services::tables::pipeline::{CROSS_SLOT, Route};
use raftline_tables::redis::commands::{Access, WATCH};
use raftline_tables::redis::{TRANSACTION_END, transaction_start};
use std::collections::BTreeMap;

/// A connection's watched keys and queued commands.
#[derive(Default)]
pub(crate) struct TransactionState {
    /// The commands since `MULTI`, or `None` outside a transaction.
    queued: Option<QueuedCommands>,
    /// Each watched key with its stamp.
    watched: Vec<(Vec<u8>, Vec<u8>)>,
    watched_bytes: usize,
    watched_route: Route,
}

#[derive(Default)]
struct QueuedCommands {
    encoded: Vec<u8>,
    /// The part of `encoded` that publishes messages, which has a limit of its own.
    message_bytes: usize,
    count: usize,
    route: Route,
    access: Option<Access>,
    has_error: bool,
    crosses_slots: bool,
    /// The database that the last queued `SELECT` chooses.
    database: Option<u8>,
    scripts: BTreeMap<ScriptDigest, Bytes>,
    script_bytes: usize,
    has_scripts: bool,
}

impl TransactionState {
    pub const fn is_open(&self) -> bool {
        self.queued.is_some()
    }

    pub fn queued_commands(&self) -> Option<usize> {
        self.queued.as_ref().map(|queued| queued.count)
    }

    pub fn bytes(&self) -> usize {
        self.watched_bytes
            + self
                .queued
                .as_ref()
                .map_or(0, |queued| queued.encoded.len() + queued.script_bytes)
    }

    fn message_bytes(&self) -> usize {
        self.queued
            .as_ref()
            .map_or(0, |queued| queued.message_bytes)
    }

    pub fn note_script(&mut self) {
        if let Some(queued) = &mut self.queued {
            queued.has_scripts = true;
        }
    }

    /// Keeps the text of a queued script until `EXEC`.
    pub fn attach_script(&mut self, digest: ScriptDigest, text: &Bytes) {
        if let Some(queued) = self.queued.as_mut().filter(|queued| !queued.has_error)
            && queued.scripts.insert(digest, text.clone()).is_none()
        {
            queued.script_bytes += text.len();
        }
    }

    /// Notes the database in which the open transaction ends.
    pub fn note_database(&mut self, database: u8) {
        if let Some(queued) = &mut self.queued {
            queued.database = Some(database);
        }
    }

    /// Makes the open transaction fail, because one of its commands was rejected.
    pub fn note_error(&mut self) {
        if let Some(queued) = &mut self.queued {
            queued.has_error = true;
            queued.encoded = Vec::new();
            queued.message_bytes = 0;
        }
    }
}

impl Session {
    pub fn begin_transaction(&mut self) {
        if self.transaction.is_open() {
            return self
                .pipeline
                .push_error("ERR MULTI calls can not be nested");
        }
        self.transaction.queued = Some(QueuedCommands::default());
        self.pipeline.push_reply(OK);
    }

    pub fn discard_transaction(&mut self) -> Result<(), Refusal> {
        self.transaction
            .queued
            .as_ref()
            .ok_or("ERR DISCARD without MULTI")?;
        self.transaction = TransactionState::default();
        self.pipeline.push_reply(OK);
        Ok(())
    }

    /// Adds a command to the open transaction. `access` is `None` if the command touches no data.
    pub fn queue(
        &mut self,
        encoded: &[u8],
        route: Route,
        access: Option<Access>,
    ) -> Result<(), Refusal> {
        self.check_size(encoded.len())?;
        self.add_to_transaction(encoded, route, access);
        Ok(())
    }

    /// Adds `PUBLISH` or `SPUBLISH` to the open transaction.
    pub fn queue_message(&mut self, encoded: &[u8], route: Route) -> Result<(), Refusal> {
        if self.transaction.message_bytes() + encoded.len() > COMMAND_BYTES_MAX {
            return Err(
                "ERR a transaction may publish at most 8 MiB of messages. Use several transactions"
                    .into(),
            );
        }

        self.add_to_transaction(encoded, route, Some(Access::Write));
        if let Some(queued) = &mut self.transaction.queued
            && !queued.has_error
        {
            queued.message_bytes += encoded.len();
        }
        Ok(())
    }

    fn add_to_transaction(&mut self, encoded: &[u8], route: Route, access: Option<Access>) {
        let queued = self.transaction.queued.get_or_insert_default();
        queued.count += 1;
        if !queued.has_error {
            queued.encoded.extend_from_slice(encoded);
        }

        match queued.route.join(route) {
            Some(joined) => queued.route = joined,
            None => queued.crosses_slots = true,
        }

        queued.access = queued
            .access
            .into_iter()
            .chain(access)
            .reduce(|old, new| if old == new { old } else { Access::ReadWrite });
        self.pipeline.push_reply(&b"+QUEUED\r\n"[..]);
    }

    pub async fn execute_transaction(&mut self) -> Result<Result<(), Refusal>, Closed> {
        let database = self
            .transaction
            .queued
            .as_ref()
            .and_then(|queued| queued.database);
        self.limit_attached_scripts().await?;

        if let Err(refusal) = self.push_transaction().await {
            return Ok(Err(refusal));
        }

        // A queued `SELECT` applies to later commands only if the transaction has run.
        if let Some(database) = database {
            let reply = self.last_reply().await?;
            if let [b'*', b'0'..=b'9', ..] = reply[..] {
                self.pipeline.database = database;
                self.refused_database = None;
            }

            self.pipeline.push_reply(reply);
        }

        Ok(Ok(()))
    }

    async fn push_transaction(&mut self) -> Result<(), Refusal> {
        let queued = self
            .transaction
            .queued
            .take()
            .ok_or("ERR EXEC without MULTI")?;
        let TransactionState {
            watched,
            watched_route,
            ..
        } = std::mem::take(&mut self.transaction);

        if queued.has_error {
            return Err("EXECABORT Transaction discarded because of previous errors.".into());
        }

        let route = queued
            .route
            .join(watched_route)
            .filter(|_| !queued.crosses_slots)
            .ok_or(CROSS_SLOT)?;

        // The permissions may have changed since the commands were queued.
        self.authorize(queued.access.unwrap_or(Access::Read))
            .await?;
        if queued.has_scripts {
            self.authorize_scripts();
            self.pipeline.scripts.extend(queued.scripts);
        }

        self.pipeline.push(
            route,
            &[
                &transaction_start(&watched),
                &queued.encoded,
                TRANSACTION_END,
            ],
        );

        Ok(())
    }

    pub async fn watch(
        &mut self,
        encoded: &[u8],
        args: &[&[u8]],
    ) -> Result<Result<(), Refusal>, Closed> {
        if self.transaction.is_open() {
            self.pipeline
                .push_error("ERR WATCH inside MULTI is not allowed");
            return Ok(Ok(()));
        }

        let bytes = encoded.len() + args.len() * WATCH_OVERHEAD_BYTES;
        let route = self.route(&WATCH, args).await.and_then(|route| {
            self.check_size(bytes)?;

            // Only the leader knows the stamps.
            Ok(self
                .transaction
                .watched_route
                .join(Route {
                    needs_leader: true,
                    ..route
                })
                .ok_or(CROSS_SLOT)?)
        });

        let route = match route {
            Ok(route) => route,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let reply = self.query(route, encoded).await?.unwrap_or_default();
        let stamps = match decode_replies(&reply).and_then(|mut replies| replies.pop()) {
            Some(RedisReply::Array(stamps)) => stamps,
            _ => Vec::new(),
        };
        self.pipeline
            .push_reply(if stamps.is_empty() { reply } else { OK.into() });

        // After a failed `WATCH`, the keys get empty stamps, so a client that has pipelined its `EXEC` is still safe.
        let stamps = stamps.into_iter().map(|it| {
            if let RedisReply::Bytes(stamp) = it {
                stamp
            } else {
                Vec::new()
            }
        });

        let state = &mut self.transaction;
        state.watched.extend(
            args[1..]
                .iter()
                .map(|key| key.to_vec())
                .zip(stamps.chain(std::iter::repeat(Vec::new()))),
        );
        state.watched_bytes += bytes;
        state.watched_route = route;
        Ok(Ok(()))
    }

    fn check_size(&self, more: usize) -> Result<(), Refusal> {
        let bytes = self.transaction.bytes() - self.transaction.message_bytes();
        if bytes + more > COMMAND_BYTES_MAX {
            let text = "ERR a transaction may have at most 8 MiB of commands and watched keys. Use several transactions";
            return Err(text.into());
        }

        Ok(())
    }
}

const OK: &[u8] = b"+OK\r\n";

/// The memory of a watched key beyond its name.
const WATCH_OVERHEAD_BYTES: usize = 100;
