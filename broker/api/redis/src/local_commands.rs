//! The commands that a broker answers without a region.

use crate::input::ClientInput;
use crate::limits::CLIENT_NAME_BYTES_MAX;
use crate::notifications::KEYSPACE_EVENTS;
use crate::output::Closed;
use crate::session::{Refusal, Session, wrong_arity};
use crate::subscriptions::SubscriptionCommand;
use crate::transaction::TransactionState;
use crate::{cluster, info, introspection, slow_log};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_services::limits::SHARED_RESPONSE_BYTES_MIN;
use raftline_services::tables::pipeline::Route;
use raftline_tables::redis::commands::has_arity;
use raftline_tables::redis::fixed_reply;
use std::borrow::Cow;
use std::sync::Arc;

/// A command's name, and its arity as for data commands.
pub(crate) type LocalCommand = (&'static str, i8);

pub(crate) const LOCAL_COMMANDS: [LocalCommand; 33] = [
    ("asking", 1),
    ("auth", -2),
    ("client", -2),
    ("cluster", -2),
    ("command", -1),
    ("config", -2),
    ("discard", 1),
    ("echo", 2),
    ("exec", 1),
    ("function", -2),
    ("hello", -1),
    ("info", -1),
    ("latency", -2),
    ("multi", 1),
    ("ping", -1),
    ("psubscribe", -2),
    ("punsubscribe", -1),
    ("quit", -1),
    ("readonly", 1),
    ("readwrite", 1),
    ("reset", 1),
    ("role", 1),
    ("select", 2),
    ("slowlog", -2),
    ("ssubscribe", -2),
    ("subscribe", -2),
    ("sunsubscribe", -1),
    ("time", 1),
    ("unsubscribe", -1),
    ("unwatch", 1),
    ("wait", 3),
    ("waitaof", 4),
    ("watch", -2),
];

pub(crate) fn find(name: &[u8]) -> Option<LocalCommand> {
    LOCAL_COMMANDS
        .into_iter()
        .find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
}

impl Session {
    /// Handles a local command. The inner error rejects the command, and so fails an open transaction.
    pub async fn handle_local(
        &mut self,
        (name, arity): LocalCommand,
        encoded: &[u8],
        args: &[&[u8]],
        input: &mut ClientInput,
    ) -> Result<Result<(), Refusal>, Closed> {
        if !has_arity(arity, args.len()) {
            return Ok(Err(wrong_arity(name)));
        }

        if let (Err(refusal), false) = (
            self.check_login(),
            matches!(name, "auth" | "hello" | "quit" | "reset"),
        ) {
            return Ok(Err(refusal));
        }

        if let Some(command) = SubscriptionCommand::find(name.as_bytes()) {
            return Box::pin(self.change_subscriptions(command, &args[1..])).await;
        }

        match name {
            "quit" => {
                self.pipeline.push_reply("+OK\r\n");
                return Err(Closed);
            }
            "multi" => self.begin_transaction(),
            "discard" => return Ok(self.discard_transaction()),
            "exec" => return self.execute_transaction().await,
            "select" => return self.select(encoded, args[1]).await,
            "watch" => return self.watch(encoded, args).await,
            "auth" | "hello" if self.transaction.is_open() => {
                return Ok(Err("ERR Command not allowed inside a transaction".into()));
            }
            _ => {
                // A client sends this before each cached read, and those reads should share a request.
                let is_caching = name == "client" && args[1].eq_ignore_ascii_case(b"caching");

                // These commands depend on earlier ones, change how those are answered, or have large replies.
                if !is_caching
                    && matches!(
                        name,
                        "auth"
                            | "hello"
                            | "reset"
                            | "info"
                            | "command"
                            | "cluster"
                            | "client"
                            | "config"
                            | "slowlog"
                            | "latency"
                            | "wait"
                            | "waitaof"
                    )
                {
                    self.flush().await?;
                }

                let mut out = ReplyWriter::new(self.pipeline.protocol);
                if let Err(refusal) = self.answer(name, args, input, &mut out).await {
                    out.error(&refusal);
                }

                if self.transaction.is_open() {
                    return Ok(self.queue(&fixed_reply(&out.into_bytes()), Route::default(), None));
                }

                self.push_local_reply(out.into_bytes()).await?;
                if self.closes_after_reply {
                    return Err(Closed);
                }
            }
        }

        Ok(Ok(()))
    }

    /// Sets the connection's name, which is also its client id for quotas.
    pub fn set_name(&mut self, name: &[u8]) -> Result<(), Refusal> {
        if name.len() > CLIENT_NAME_BYTES_MAX || !name.iter().all(u8::is_ascii_graphic) {
            return Err("ERR Client names cannot contain spaces, newlines or special characters, or exceed 1,024 bytes.".into());
        }
        Arc::make_mut(&mut self.context).client_id = String::from_utf8_lossy(name).into();
        Ok(())
    }

    /// Adds a reply to the pipeline. A large one, such as that of `ECHO`, waits for memory first.
    async fn push_local_reply(&mut self, reply: Vec<u8>) -> Result<(), Closed> {
        if reply.len() < SHARED_RESPONSE_BYTES_MIN {
            self.pipeline.push_reply(reply);
            return Ok(());
        }

        self.flush().await?;
        let memory = self
            .identity
            .responses
            .reserve(reply.len())
            .await
            .or(Err(Closed))?;
        self.pipeline.push_large_reply(reply.into(), memory);
        Ok(())
    }

    async fn answer(
        &mut self,
        name: &str,
        args: &[&[u8]],
        input: &mut ClientInput,
        out: &mut ReplyWriter,
    ) -> Result<(), Refusal> {
        match (name, &args[1..]) {
            ("ping", text @ ([] | [_])) if self.only_listens() => {
                out.array(2);
                out.bulk("pong");
                out.bulk(text.first().copied().unwrap_or_default());
            }
            ("ping", []) => out.status("PONG"),
            ("ping" | "echo", [text]) => out.bulk(text),
            ("wait" | "waitaof", arguments) => self.answer_wait(arguments, input, out).await?,
            ("time", _) => {
                let millis = self.listener.broker.clock.now().wall.get();
                out.strings(
                    [millis / 1000, millis % 1000 * 1000]
                        .iter()
                        .map(i64::to_string),
                );
            }
            ("unwatch", _) if !self.transaction.is_open() => {
                self.transaction = TransactionState::default();
                out.ok();
            }
            ("readonly" | "readwrite", _) => {
                self.reads_anywhere = name == "readonly";
                out.ok();
            }
            ("unwatch" | "asking", _) => out.ok(),
            ("function", [flush, ..]) if flush.eq_ignore_ascii_case(b"flush") => out.ok(),
            ("function", _) => return Err(unknown_subcommand(args)),
            ("reset", _) => {
                (self.transaction, self.login, self.reads_anywhere) = Default::default();
                self.context = Arc::new(self.identity.client.clone());
                self.update_shares();
                self.pipeline.protocol = Protocol::Resp2;
                self.pipeline.database = 0;
                self.refused_database = None;
                self.subscriptions = None;
                self.pipeline.tracker = None;
                out.status("RESET");
            }
            ("auth", credentials) => self.authenticate(credentials).await.map(|()| out.ok())?,
            ("hello", options) => *out = self.hello(options).await?,
            ("client", _) => self.client(args, out)?,
            ("command", _) => introspection::command(args, out)?,
            ("config", [set, setting, letters])
                if set.eq_ignore_ascii_case(b"set")
                    && setting.eq_ignore_ascii_case(KEYSPACE_EVENTS.as_bytes()) =>
            {
                Box::pin(self.set_notifications(letters)).await?;
                out.ok();
            }
            ("config", _) => introspection::config(self, args, out)?,
            ("info", sections) => out.verbatim(&info::info(self, sections).await),
            ("slowlog" | "latency", _) => slow_log::answer(self, name, args, out)?,
            ("role", _) => {
                // Every broker accepts writes, and Redis' replication has no offset and no replicas here.
                out.array(3);
                out.bulk("master");
                out.integer(0);
                out.array(0);
            }
            ("cluster", _) => cluster::answer(self, args, out).await?,
            _ => return Err(wrong_arity(name)),
        }

        Ok(())
    }
}

/// Returns the first argument in lower case, or an empty string.
pub(crate) fn subcommand(args: &[&[u8]]) -> String {
    args.get(1)
        .map(|word| shown(word).to_ascii_lowercase())
        .unwrap_or_default()
}

pub(crate) fn unknown_subcommand(args: &[&[u8]]) -> Refusal {
    let command = shown(args[0]).to_ascii_uppercase();
    let word = shown(args[1]);
    let supported = match &*command {
        "CLIENT" => {
            "CACHING, GETNAME, ID, INFO, KILL, LIST, NO-EVICT, NO-TOUCH, SETINFO, SETNAME, TRACKING, UNBLOCK"
        }
        "CLUSTER" => "INFO, KEYSLOT, MYID, NODES, SHARDS, SLOTS",
        "COMMAND" => "COUNT, GETKEYS, INFO, LIST",
        "CONFIG" => "GET, RESETSTAT, SET",
        "FUNCTION" => "FLUSH",
        "LATENCY" => "HISTOGRAM, HISTORY, LATEST, RESET",
        "SLOWLOG" => "GET, LEN, RESET",
        _ => "none",
    };

    if supported
        .split(", ")
        .any(|known| known.eq_ignore_ascii_case(&word))
    {
        return format!("ERR wrong number of arguments for '{command} {word}'");
    }

    format!(
        "ERR unknown subcommand '{word}'. Raftline supports only these {command} subcommands: {supported}"
    )
}

/// Returns the start of an argument, for an error text.
pub(crate) fn shown(argument: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&argument[..argument.len().min(128)])
}
