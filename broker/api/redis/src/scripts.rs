//! Remembers the scripts of this broker's clients, and sends a script's text with each `EVALSHA`.
//!
//! Clients check `SCRIPT EXISTS` and then use `EVALSHA` in a transaction. If a new leader answered `NOSCRIPT` there,
//! half of the transaction would take effect. The leader's own cache passes scripts from one broker to another.

use crate::limits::PIPELINE_SCRIPT_BYTES;
use crate::local_commands::subcommand;
use crate::output::Closed;
use crate::session::{Refusal, Session};
use bytes::Bytes;
use raftline_proto::resp::reply::{RedisReply, ReplyWriter, decode_replies};
use raftline_proto::resp::request::encode_command;
use raftline_proto::resp::script::{SCRIPT_BYTES_MAX, ScriptDigest};
use raftline_services::tables::pipeline::Route;
use raftline_tables::redis::commands::{Access, CommandSpec, parse_digest};

/// The route to the region that `SCRIPT LOAD` reaches.
const CACHE_ROUTE: Route = Route {
    slot: None,
    concerns_all_keys: false,
    needs_leader: true,
    disconnects: true,
};

/// The most scripts that one `SCRIPT EXISTS` fetches from the leader.
const FETCHED_SCRIPTS_MAX: usize = 100;

impl Session {
    /// Handles `SCRIPT`, or a command that runs a script.
    pub async fn handle_script(
        &mut self,
        command: &CommandSpec,
        encoded: &[u8],
        args: &[&[u8]],
    ) -> Result<Result<(), Refusal>, Closed> {
        self.limit_attached_scripts().await?;

        if let Err(refusal) = self.route(command, args).await {
            return Ok(Err(refusal));
        }

        match command.name {
            "script" => return self.manage_scripts(command, encoded, args).await,
            "eval" | "eval_ro" => self.remember_script(args[1]),
            _ => match self.find_script(args[1]).await? {
                Some((digest, text)) if self.transaction.is_open() => {
                    self.transaction.attach_script(digest, &text)
                }
                Some((digest, text)) => drop(self.pipeline.scripts.insert(digest, text)),
                None => {}
            },
        }

        let handled = self.handle_data(command, encoded, args).await;
        self.transaction.note_script();
        self.authorize_scripts();
        Ok(handled)
    }

    /// Executes the pipeline if its scripts would make a request too large.
    pub async fn limit_attached_scripts(&mut self) -> Result<(), Closed> {
        let bytes: usize = self.pipeline.scripts.values().map(Bytes::len).sum();
        if bytes > PIPELINE_SCRIPT_BYTES {
            self.flush().await?;
        }

        Ok(())
    }

    /// Counts the scripts that this broker remembers for the session's table.
    pub fn cached_script_count(&self) -> usize {
        let own = self.table_name();
        let scripts = self.listener.scripts.lock();

        scripts
            .entries()
            .filter(|((table, _), _)| *table == own)
            .count()
    }

    async fn manage_scripts(
        &mut self,
        command: &CommandSpec,
        encoded: &[u8],
        args: &[&[u8]],
    ) -> Result<Result<(), Refusal>, Closed> {
        match (&*subcommand(args), &args[2..]) {
            ("load", [text]) if self.transaction.is_open() => self.remember_script(text),
            ("load", [text]) => {
                let reply = self.query(CACHE_ROUTE, encoded).await?.unwrap_or_default();
                if reply.starts_with(b"$") {
                    self.remember_script(text);
                }

                self.pipeline.push_reply(reply);
                return Ok(Ok(()));
            }
            ("exists", digests)
                if !self.transaction.is_open()
                    && (1..=FETCHED_SCRIPTS_MAX).contains(&digests.len()) =>
            {
                let mut out = ReplyWriter::new(self.pipeline.protocol);
                out.array(digests.len());
                for digest in digests {
                    out.flag(self.find_script(digest).await?.is_some());
                }

                self.pipeline.push_reply(out.into_bytes());
                return Ok(Ok(()));
            }
            ("flush", _) => {
                let own = self.table_name();
                self.listener
                    .scripts
                    .lock()
                    .retain(|(table, _)| *table != own);
            }
            _ => {}
        }

        Ok(self.handle_data(command, encoded, args).await)
    }

    fn remember_script(&self, text: &[u8]) {
        if text.len() <= SCRIPT_BYTES_MAX {
            let key = (self.table_name(), raftline_lua::digest(text));
            self.listener.scripts.lock().insert(key, text);
        }
    }

    /// Looks a script up on this broker, and then on the leader.
    async fn find_script(
        &mut self,
        argument: &[u8],
    ) -> Result<Option<(ScriptDigest, Bytes)>, Closed> {
        let Some(digest) = parse_digest(argument) else {
            return Ok(None);
        };

        let cached = self
            .listener
            .scripts
            .lock()
            .get(&(self.table_name(), digest));
        if cached.is_some() || self.authorize(Access::Read).await.is_err() {
            return Ok(cached.map(|text| (digest, text)));
        }

        let request = encode_command(&[&b"script"[..], b"show", &digest]);
        let reply = self.query(CACHE_ROUTE, &request).await?.unwrap_or_default();
        let Some(RedisReply::Bytes(text)) =
            decode_replies(&reply).and_then(|mut replies| replies.pop())
        else {
            return Ok(None);
        };

        self.remember_script(&text);
        Ok(Some((digest, text.into())))
    }
}
