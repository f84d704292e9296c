//! The state of one connection. It checks each command, collects the commands in a pipeline, and executes that.

use crate::RedisListener;
use crate::clients::ClientEntry;
use crate::cluster::Redirects;
use crate::input::ClientInput;
use crate::limits::PIPELINE_STEPS_MAX;
use crate::local_commands::{self, shown};
use crate::output::{Closed, ReplyQueue};
use crate::statistics::CommandMeter;
use crate::subscriptions::Subscriptions;
use crate::transaction::TransactionState;
use bytes::Bytes;
use parking_lot::Mutex;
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
use std::time::Duration;
use tokio_util::sync::CancellationToken;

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
    /// The database of a failed `SELECT`. Some clients ignore that error, and would then change another database.
    pub refused_database: Option<i64>,
    /// `Some` while the client has subscriptions.
    pub subscriptions: Option<Box<Subscriptions>>,
    /// Cancelling this closes the connection at once.
    pub closing: CancellationToken,
    /// Whether the client has killed its own connection.
    pub closes_after_reply: bool,
    pub entry: Arc<ClientEntry>,
    pub meter: CommandMeter,
    pub output: ReplyQueue,
    table: Option<Arc<RedisTable>>,
    batch: BatchChecks,
}

/// The checks that hold for all commands in the pipeline. They are repeated for the next batch.
#[derive(Default)]
struct BatchChecks {
    has_login: bool,
    may_read: bool,
    may_write: bool,
    has_table: bool,
    table_name: Option<Arc<str>>,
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
        let mut pipeline = Pipeline::new(&listener.broker.budgets, Arc::clone(&identity.responses));
        pipeline.may_disconnect = true;
        let context = Arc::new(identity.client.clone());

        let now = listener.broker.clock.monotonic();
        let closing = CancellationToken::new();
        let entry = Arc::new(ClientEntry {
            id,
            address: context.address,
            connected_at: now,
            closing: closing.clone(),
            status: Mutex::default(),
        });
        listener.clients.lock().insert(id, Arc::clone(&entry));

        let mut session = Self {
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
            refused_database: None,
            subscriptions: None,
            closing,
            closes_after_reply: false,
            entry,
            meter: CommandMeter::default(),
            output,
        };
        session.update_shares();
        session.update_entry(now);
        session
    }

    /// Lets further commands count against the shares of the current user.
    pub fn update_shares(&mut self) {
        let user = self.listener.broker.redis_shares(&self.context.principal);
        self.output.user_share = user.as_ref().map(|user| Arc::clone(&user.replies));
        self.pipeline.set_user(user);
    }

    /// Adds one command to the pipeline.
    pub async fn handle(
        &mut self,
        encoded: &[u8],
        args: &[&[u8]],
        input: &mut ClientInput,
    ) -> Result<(), Closed> {
        let Some(name) = args.first() else {
            return Ok(());
        };

        let data_command = commands::find(name);
        let known_name = match data_command {
            Some(command) => command.name,
            None => local_commands::find(name).map_or("", |(name, _)| name),
        };
        self.meter.begin(known_name, self.pipeline.len());

        let handled = if let Err(refusal) = self.check_subscriber_command(name) {
            Err(refusal)
        } else if let Some(command) = data_command {
            let timeout = command
                .timeout(args)
                .filter(|_| !self.transaction.is_open());

            match timeout {
                Some(timeout) => Box::pin(self.block(command, encoded, timeout, input)).await?,
                None if command.is_scripting() => {
                    Box::pin(self.handle_script(command, encoded, args)).await?
                }
                None => self.handle_data(command, encoded, args).await,
            }
        } else if let Some(command) = local_commands::find(name) {
            Box::pin(self.handle_local(command, encoded, args, input)).await?
        } else if [&b"post"[..], b"host:"]
            .iter()
            .any(|http| name.eq_ignore_ascii_case(http))
        {
            // A web page can make a browser send HTTP to this port, with commands in the body.
            return Err(Closed);
        } else {
            Err(unknown_command(args))
        };

        // `CLIENT CACHING` applies to the next command or transaction.
        if let Some(tracker) = &mut self.pipeline.tracker
            && known_name != "client"
            && !self.transaction.is_open()
        {
            tracker.has_exception = false;
        }

        self.meter.end(handled.is_ok());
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

    /// Executes the pipeline, and returns its last reply instead of sending it.
    pub async fn last_reply(&mut self) -> Result<Bytes, Closed> {
        Ok(self.execute(1).await?.unwrap_or_default())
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
        self.check_database(table.is_sharded)?;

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
        if self.batch.table_name.is_none() {
            self.batch.table_name = Some(self.table_name());
        }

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
            let name = &*self.table_name();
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

        let table = &*self.table_name();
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

    /// Returns the name of the client's table. It does not change during a batch, whose permissions hold for one table.
    pub fn table_name(&self) -> Arc<str> {
        match &self.batch.table_name {
            Some(name) => Arc::clone(name),
            None => self
                .listener
                .broker
                .tables
                .table_of(&self.context.principal, TableKind::Redis),
        }
    }

    /// Passes a read that uses no pipeline through the admission of requests.
    pub async fn admit_read(&mut self) -> Result<(), Refusal> {
        let context = Arc::make_mut(&mut self.context);
        (context.api, context.work) = READ;

        let admitted = self
            .listener
            .broker
            .admission
            .admit_after_throttle(&mut self.context)
            .await;
        admitted.map(drop).map_err(|_| DENIED_BY_HOST.into())
    }

    /// Lets the scripts in the pipeline write, if the client may.
    pub fn authorize_scripts(&mut self) {
        let admission = &self.listener.broker.admission;
        let may_write = admission.may(
            &self.context,
            Operation::Write,
            Resource::topic(&self.table_name()),
        );

        self.pipeline.scripts_may_write = may_write;
        self.batch.may_write |= may_write;
    }

    /// Returns the table if it exists, without creating it.
    pub fn existing_table(&self) -> Option<Arc<RedisTable>> {
        self.listener
            .broker
            .tables
            .redis_table(&self.table_name(), self.table.as_ref())
            .ok()
    }

    /// Adds a command that a region executes to the pipeline, or to the open transaction.
    pub async fn handle_data(
        &mut self,
        command: &CommandSpec,
        encoded: &[u8],
        args: &[&[u8]],
    ) -> Result<(), Refusal> {
        let route = self.route(command, args).await?;
        if !self.transaction.is_open() {
            self.pipeline.push(route, &[encoded]);
            return Ok(());
        }

        match command.name {
            "publish" | "spublish" => self.queue_message(encoded, route),
            _ => self.queue(encoded, route, Some(command.access_for(args))),
        }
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

        if batch
            .table_name
            .as_ref()
            .is_some_and(|name| *name != self.table_name())
        {
            return Err(
                "TRYAGAIN the command had no effect, because the user was bound to another table"
                    .into(),
            );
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
    pub async fn charge(&self, kind: QuotaKind, bytes: usize) {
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
                self.pipeline.fail(DENIED_BY_HOST);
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
        let mut spent = Duration::ZERO;
        let mut answered_at = None;

        loop {
            let amplified = self.pipeline.take_amplified_bytes();
            self.charge(QuotaKind::Produce, amplified).await;

            let mut replies = Vec::new();
            while let Some(reply) = self.pipeline.pop_reply() {
                let is_error = reply.starts_with(b"-");
                has_failed |= is_error;

                if self.pipeline.len() < kept {
                    last = Some(reply);
                } else {
                    if is_error {
                        self.meter.count_error(&reply);
                    }
                    replies.push(reply);
                }
                self.meter.finished_steps += 1;
            }

            let bytes: usize = replies.iter().map(Bytes::len).sum();
            self.meter.output_bytes += bytes;
            if admitted.is_some() {
                let kept_bytes = last.as_ref().map_or(0, Bytes::len);
                self.charge(QuotaKind::Fetch, bytes + kept_bytes).await;
            }
            self.output.send(replies).await?;

            if std::mem::take(&mut self.pipeline.has_denied_write) {
                // This check adds the denial to the audit log.
                drop(self.require(Operation::Write));
            }

            if self.pipeline.is_cut() {
                self.pipeline.clear();
                return Err(Closed);
            }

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

            let sent_at = broker.clock.monotonic();
            let advancing =
                std::pin::pin!(broker.tables.advance(table, &mut self.pipeline, &scope));
            broker.admission.metered(&self.context, advancing).await;

            let now = broker.clock.monotonic();
            spent += now.since(sent_at);
            answered_at = Some(now);
        }

        let now = answered_at.unwrap_or_else(|| broker.clock.monotonic());
        let table_name = batch.table_name.unwrap_or_else(|| self.table_name());
        self.count_pipeline(&table_name, now, spent);
        self.update_entry(now);

        admitted
            .filter(|_| has_failed)
            .inspect(|admitted| admitted.count_error());
        Ok(last)
    }
}

/// The names of a batch of commands in the metrics and in the audit log.
const READ: (&str, Work) = ("RedisRead", Work::Fetch);
const WRITE: (&str, Work) = ("RedisWrite", Work::Produce);

pub(crate) const DENIED_BY_HOST: &str = "NOPERM the application that embeds this broker denied the command, so changing ACLs will \
                     not help. Ask the broker's administrator";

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
        OpenError::ReadOnly(fence) => format!("ERR the table serves no requests: {fence}"),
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
