//! The state of one connection. It checks each command, collects the commands in a pipeline, and executes that.

use crate::RedisListener;
use crate::cluster::Redirects;
use crate::limits::PIPELINE_STEPS_MAX;
use crate::local_commands::{self, shown};
use crate::output::{Closed, ReplyQueue};
use crate::transaction::TransactionState;
use bytes::Bytes;
use raftline_listener::client_identity::ClientIdentity;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::metadata::PartitionRecord;
use raftline_services::admission::logins::Login;
use raftline_services::admission::permissions::Denial;
use raftline_services::cluster::{Reason, TopicError};
use raftline_services::request::{RequestContext, Work};
use raftline_services::tables::OpenError;
use raftline_services::tables::pipeline::{CROSS_SLOT, Pipeline, RedisTable, Route};
use raftline_shard::topic_configs::tables::TableKind;
use raftline_tables::redis::commands::{self, Access, CommandSpec};
use std::sync::Arc;

/// One client's login, settings and unanswered commands.
pub(crate) struct Session {
    pub listener: Arc<RedisListener>,
    pub identity: Arc<ClientIdentity>,
    pub id: u64,
    pub context: Arc<RequestContext>,
    pub login: Option<Login>,
    /// Whether the client has sent `READONLY`, so that its reads are not redirected.
    pub reads_anywhere: bool,
    pub transaction: TransactionState,
    pub pipeline: Pipeline,
    table: Option<Arc<RedisTable>>,
    batch: BatchChecks,
    output: ReplyQueue,
}

/// The checks that hold for all commands in the pipeline. They are repeated for the next batch.
#[derive(Default)]
struct BatchChecks {
    has_login: bool,
    may_read: bool,
    may_write: bool,
    has_table: bool,
    concerns_all_keys: bool,
    redirects: Redirects,
}

/// The text of an error reply.
pub(crate) type Refusal = String;

impl Session {
    pub fn new(
        listener: Arc<RedisListener>,
        identity: Arc<ClientIdentity>,
        output: ReplyQueue,
        id: u64,
    ) -> Self {
        let (login, reads_anywhere, transaction, table, batch) = Default::default();
        let pipeline = Pipeline::new(&listener.broker.budgets, Arc::clone(&identity.responses));
        let context = Arc::new(identity.client.clone());
        Self {
            listener,
            identity,
            id,
            context,
            login,
            reads_anywhere,
            transaction,
            pipeline,
            table,
            batch,
            output,
        }
    }

    /// Adds one command to the pipeline.
    pub async fn handle(&mut self, encoded: &[u8], args: &[&[u8]]) -> Result<(), Closed> {
        let Some(name) = args.first() else {
            return Ok(());
        };

        let handled = if let Some(command) = commands::find(name) {
            self.handle_data(command, encoded, args).await
        } else if let Some(command) = local_commands::find(name) {
            Box::pin(self.handle_local(command, encoded, args)).await?
        } else if [&b"post"[..], b"host:"]
            .iter()
            .any(|http| name.eq_ignore_ascii_case(http))
        {
            // A web page can make a browser send HTTP to this port, with commands in the body.
            return Err(Closed);
        } else {
            Err(unknown_command(args))
        };

        if let Err(refusal) = handled {
            self.transaction.note_error();
            self.pipeline.push_error(&refusal);
        }

        if self.pipeline.len() >= PIPELINE_STEPS_MAX {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Executes the pipeline, and queues its replies.
    pub async fn flush(&mut self) -> Result<(), Closed> {
        self.identity.activity.note_request(&self.context);
        self.execute(0).await.map(drop)
    }

    /// Executes one step after all earlier ones, and returns its reply instead of sending it.
    pub async fn query(&mut self, route: Route, encoded: &[u8]) -> Result<Option<Bytes>, Closed> {
        self.pipeline.push(route, &[encoded]);
        self.execute(1).await
    }

    /// Checks a data command, and returns its route.
    pub async fn route(&mut self, command: &CommandSpec, args: &[&[u8]]) -> Result<Route, Refusal> {
        if !command.accepts(args.len()) {
            return Err(wrong_arity(command.name));
        }

        self.authorize(command.access_for(args)).await?;
        let table = self.table.as_ref().ok_or(
            "ERR internal error: the command was not executed. Please report it with `raftline debug \
             bundle`",
        )?;
        let route = table.route(command, args).ok_or(CROSS_SLOT)?;
        if route.concerns_all_keys && table.is_sharded && self.transaction.is_open() {
            return Err(
                "ERR a transaction cannot contain a command that covers all keys, such as SCAN or FLUSHALL, \
                 because the keys are sharded over several partitions. Run the command outside MULTI"
                    .into(),
            );
        }

        self.batch.concerns_all_keys |= route.concerns_all_keys && table.is_sharded;
        if let Some(slot) = route
            .slot
            .filter(|_| route.needs_leader || !self.reads_anywhere)
        {
            self.batch
                .redirects
                .check(&self.listener, table, slot)
                .await?;
        }

        Ok(route)
    }

    /// Checks the login and the permissions, and opens the table. The table is created if it does not exist.
    pub async fn authorize(&mut self, access: Access) -> Result<(), Refusal> {
        self.check_login()?;
        if access != Access::Write && !self.batch.may_read {
            self.require(Operation::Read)?;
            self.batch.may_read = true;
        }

        if access != Access::Read && !self.batch.may_write {
            self.require(Operation::Write)?;
            self.batch.may_write = true;
        }

        if !self.batch.has_table {
            let tables = &self.listener.broker.tables;
            let name = self.listener.table_name();
            let mut found = tables.redis_table(name, self.table.as_ref());
            if let Err(OpenError::Topic(_)) = found {
                let created =
                    Box::pin(tables.create_if_missing(name, TableKind::Redis, None)).await;
                found = created.and_then(|()| tables.redis_table(name, None));
            }

            self.table = Some(found.map_err(|error| cannot_open(name, error))?);
            self.batch.has_table = true;
        }

        Ok(())
    }

    pub fn require(&self, operation: Operation) -> Result<(), Refusal> {
        let (api, work) = if operation == Operation::Write {
            WRITE
        } else {
            READ
        };
        let context = RequestContext {
            api,
            work,
            ..RequestContext::clone(&self.context)
        };

        let table = self.listener.table_name();
        let allowed =
            self.listener
                .broker
                .admission
                .require(&context, operation, Resource::topic(table));
        allowed.map_err(|Denial(why)| format!("NOPERM {why}"))
    }

    /// Fails if the client has not logged in as the listener requires, or if its login has ended.
    pub fn check_login(&mut self) -> Result<(), Refusal> {
        self.batch.has_login = self.batch.has_login
            || match &self.login {
                Some(login) => self.listener.broker.admission.is_login_valid(login),
                None => !self.identity.needs_login(),
            };
        self.batch
            .has_login
            .then_some(())
            .ok_or_else(|| NO_LOGIN.into())
    }

    /// Returns the table if it exists, without creating it.
    pub fn existing_table(&self) -> Option<Arc<RedisTable>> {
        self.listener
            .broker
            .tables
            .redis_table(self.listener.table_name(), self.table.as_ref())
            .ok()
    }

    async fn handle_data(
        &mut self,
        command: &CommandSpec,
        encoded: &[u8],
        args: &[&[u8]],
    ) -> Result<(), Refusal> {
        let route = self.route(command, args).await?;
        if self.transaction.is_open() {
            return self.queue(encoded, route, Some(command.access_for(args)));
        }
        self.pipeline.push(route, &[encoded]);
        Ok(())
    }

    /// Repeats the checks of a batch whose execution has begun.
    fn reauthorize(&self, batch: &BatchChecks) -> Result<(), Refusal> {
        let admission = &self.listener.broker.admission;
        if self
            .login
            .as_ref()
            .is_some_and(|login| !admission.is_login_valid(login))
        {
            return Err(NO_LOGIN.into());
        }

        if batch.may_read {
            self.require(Operation::Read)?;
        }
        if batch.may_write {
            self.require(Operation::Write)?;
        }
        Ok(())
    }

    /// Counts bytes against the client's quota, and waits while the client is over it.
    async fn charge(&self, kind: QuotaKind, bytes: usize) {
        if bytes > 0 {
            let admission = &self.listener.broker.admission;
            admission
                .throttle(admission.charge(&self.context, kind, bytes))
                .await;
        }
    }

    /// Executes the pipeline, and sends all replies but the last `kept`. Returns the last reply that it kept.
    async fn execute(&mut self, kept: usize) -> Result<Option<Bytes>, Closed> {
        let batch = std::mem::take(&mut self.batch);
        let listener = Arc::clone(&self.listener);
        let broker = &listener.broker;
        let mut admitted = None;

        if self.pipeline.bytes() > 0 {
            let context = Arc::make_mut(&mut self.context);
            (context.api, context.work) = if batch.may_write { WRITE } else { READ };
            if batch.may_write {
                self.charge(QuotaKind::Produce, self.pipeline.bytes()).await;
            }

            admitted = broker
                .admission
                .admit_after_throttle(&mut self.context)
                .await
                .ok();

            if admitted.is_none() {
                self.pipeline.fail(
                    "NOPERM the application that embeds this broker denied the command, so changing ACLs will \
                     not help. Ask the broker's administrator",
                );
            }
        }

        // As in Redis Cluster, a command such as `SCAN` covers the slots of the node that receives it.
        let nodes = if batch.concerns_all_keys {
            Some(Box::pin(listener.directory.nodes()).await)
        } else {
            None
        };
        let scope = |partition: &PartitionRecord| {
            nodes
                .as_ref()
                .is_none_or(|nodes| nodes.is_own(broker, partition))
        };

        let mut last = None;
        let mut has_failed = false;
        let mut is_checked = true;
        loop {
            let amplified = self.pipeline.take_amplified_bytes();
            self.charge(QuotaKind::Produce, amplified).await;

            let mut replies = Vec::new();
            while let Some(reply) = self.pipeline.pop_reply() {
                has_failed |= reply.starts_with(b"-");
                if self.pipeline.len() < kept {
                    last = Some(reply)
                } else {
                    replies.push(reply)
                }
            }

            if admitted.is_some() {
                let bytes = replies.iter().map(Bytes::len).sum();
                self.charge(QuotaKind::Fetch, bytes).await;
            }
            self.output.send(replies).await?;

            // A client can delay the rest of its pipeline for long, by reading slowly.
            if !std::mem::take(&mut is_checked)
                && !self.pipeline.is_empty()
                && let Err(refusal) = self.reauthorize(&batch)
            {
                self.pipeline.fail(&refusal);
                continue;
            }

            let Some(table) = self.table.as_mut().filter(|_| !self.pipeline.is_empty()) else {
                break;
            };

            let advancing =
                std::pin::pin!(broker.tables.advance(table, &mut self.pipeline, &scope));
            broker.admission.metered(&self.context, advancing).await;
        }

        admitted
            .filter(|_| has_failed)
            .inspect(|admitted| admitted.count_error());
        Ok(last)
    }
}

/// The names of a batch of commands in the metrics and in the audit log.
const READ: (&str, Work) = ("RedisRead", Work::Fetch);
const WRITE: (&str, Work) = ("RedisWrite", Work::Produce);

const NO_LOGIN: &str = "NOAUTH Authentication required.";

pub(crate) fn wrong_arity(name: &str) -> Refusal {
    format!("ERR wrong number of arguments for '{name}' command")
}

fn unknown_command(args: &[&[u8]]) -> Refusal {
    let first: String = args[1..]
        .iter()
        .take(4)
        .map(|argument| format!("'{}' ", shown(argument)))
        .collect();
    format!(
        "ERR unknown command '{}', with args beginning with: {first}",
        shown(args[0])
    )
}

fn cannot_open(name: &str, error: OpenError) -> Refusal {
    match error {
        OpenError::NotATable => {
            format!(
                "ERR Raftline stores Redis data in the topic {name}, but that topic is not a Redis table. If \
                 it holds no data that you need, delete it and try again. Otherwise restart the brokers with \
                 --redis-table set to an unused name"
            )
        }
        OpenError::Topic(TopicError::Refused(refused)) if !refused.is_retriable() => {
            let cause = match refused.reason {
                Reason::InvalidReplication => {
                    "too few brokers can take its replicas. Add or uncordon a broker, or restart the brokers \
                     with a lower --default-replication"
                }
                _ => &refused.text,
            };
            format!("ERR the topic {name} for Redis data cannot be created: {cause}")
        }
        OpenError::Topic(_) => format!(
            "CLUSTERDOWN the table {name} cannot be opened, because the controller did not answer. Try again, and check \
             `raftline cluster health`"
        ),
    }
}
