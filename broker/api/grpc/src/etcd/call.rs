//! The access of one gRPC call to its table: permissions, quotas, response headers, and the end of streams.

use super::errors;
use crate::errors::denial_status;
use crate::limits::{LEADERLESS_WAIT, TABLE_CHUNK_BYTES, WATCH_POLL_WAIT_MS};
use crate::message_reader::ReaderExtension;
use crate::middleware::context;
use crate::table_body;
use bytes::Bytes;
use futures_util::stream::try_unfold;
use prost::Message;
use raftline_proto::TABLE_HEADER;
use raftline_proto::access::{self, QuotaKind, Resource};
use raftline_proto::etcdserverpb::ResponseHeader;
use raftline_proto::ids::GroupId;
use raftline_proto::table::{Usage, UsageRequest, WatchEvents, WatchPoll};
use raftline_services::admission::logins::Login;
use raftline_services::admission::receive_memory::ReceiveMemory;
use raftline_services::admission::response_memory::{ResponseAccount, ResponseMemory};
use raftline_services::broker::Broker;
use raftline_services::cluster::TopicError;
use raftline_services::request::{ANONYMOUS, ETCD, RequestContext};
use raftline_services::tables::OpenError;
use raftline_services::tables::reservations::ReservedOutcome;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_tables::tables::limits::SHORT_POLL_KEY_BYTES;
use raftline_tables::tables::{Operation, Outcome, TableError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

/// The permissions on the table's topic that a call needs.
pub(super) type Needs = &'static [access::Operation];

pub(super) const DESCRIBE: Needs = &[access::Operation::Describe];
pub(super) const READ: Needs = &[access::Operation::Read];
pub(super) const WRITE: Needs = &[access::Operation::Write];
pub(super) const READ_WRITE: Needs = &[access::Operation::Read, access::Operation::Write];

/// An authorised call, and its table.
pub(super) struct TableCall {
    pub broker: Arc<Broker>,
    pub context: Arc<RequestContext>,
    pub group: GroupId,
    pub account: Arc<ResponseAccount>,
    name: String,
    /// `None` if the client is anonymous, or is identified by its certificate.
    login: Option<Login>,
    needs: Needs,
    /// Whether the client wants its stream ended when the table has no leader.
    requires_leader: bool,
}

/// A watch's part of the broker's limits on the number of watches and on their keys, returned on drop.
pub(super) struct WatchSlot {
    _reservations: [ReceiveMemory; 2],
}

/// Sends an operation to a call's table. Returns the response of the same type, and its memory.
macro_rules! ask_reserved {
    ($call:expr, $kind:ident($request:expr)) => {
        match $call
            .ask(raftline_tables::tables::Operation::$kind($request))
            .await
        {
            Ok((raftline_tables::tables::Outcome::$kind(mut response), memory)) => {
                response.header = $call.header(response.header.map_or(0, |header| header.revision));
                Ok((response, memory))
            }
            Ok(_) => Err($crate::etcd::errors::unexpected()),
            Err(error) => Err($crate::etcd::errors::of_table(error)),
        }
    };
}

/// Sends an operation to a call's table, for a response that is small or is not sent to the client.
macro_rules! ask {
    ($call:expr, $kind:ident($request:expr)) => {
        $crate::etcd::call::ask_reserved!($call, $kind($request)).map(|(response, _)| response)
    };
}

/// Sends an operation to a call's table, and returns the gRPC response with its answer.
macro_rules! relay {
    ($call:expr, $kind:ident($request:expr)) => {{
        let answer = $crate::etcd::call::ask_reserved!($call, $kind($request))?;
        $call.respond(answer, |message| &mut message.header).await
    }};
}

pub(super) use {ask, ask_reserved, relay};

impl TableCall {
    /// Checks the permissions of a request, and finds its table. Returns the call and the request's message.
    pub async fn open<T>(
        broker: &Arc<Broker>,
        request: Request<T>,
        needs: Needs,
    ) -> Result<(Self, T), Status> {
        let (headers, extensions, message) = request.into_parts();
        let head = Request::from_parts(headers, extensions, ());
        let call = Self::from_head(broker, head, needs).await?;

        Ok((call, message))
    }

    /// Does the work of [`Self::open`]. It is not generic, so that it is compiled once for all types of message.
    async fn from_head(
        broker: &Arc<Broker>,
        request: Request<()>,
        needs: Needs,
    ) -> Result<Self, Status> {
        let context = context(&request)?;
        let account = table_body::account_of(&request)?;
        let (headers, mut extensions, ()) = request.into_parts();
        let is_of_etcd = &*context.listener == ETCD;
        let name = match headers.get(TABLE_HEADER).filter(|_| !is_of_etcd) {
            Some(name) => String::from_utf8_lossy(name.as_bytes()).into_owned(),
            None if is_of_etcd => {
                if &*context.principal != ANONYMOUS {
                    // The user may have been bound while this broker was down.
                    broker.view.current().await;
                }
                broker
                    .tables
                    .table_of(&context.principal, TableKind::Etcd)
                    .to_string()
            }
            None => {
                return Err(Status::invalid_argument(format!(
                    "etcd clients must connect to the etcd port, which the broker's --etcd flag sets. This is \
                     the gRPC port, for Raftline's own clients, which send the header {TABLE_HEADER}"
                )));
            }
        };

        authorize(broker, &context, &name, needs)?;
        let found = match broker.tables.find(&name) {
            Err(OpenError::Topic(_)) if is_of_etcd => {
                let created = Box::pin(broker.tables.create_if_missing(
                    &name,
                    TableKind::Etcd,
                    context.deadline,
                ))
                .await;
                created.and_then(|()| broker.tables.find(&name))
            }
            found => found,
        };
        let group = found.map_err(|error| errors::of_opening(&name, TableKind::Etcd, error))?;
        let requires_leader = headers
            .get("hasleader")
            .is_some_and(|value| value == "true");

        Ok(Self {
            broker: Arc::clone(broker),
            context,
            group,
            account,
            name,
            login: extensions.remove(),
            needs,
            requires_leader,
        })
    }

    /// Returns the name of the table.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Checks the login, the binding and the permissions again, because they can change while a stream is open.
    pub fn reauthorize(&self) -> Result<(), Status> {
        if self
            .login
            .as_ref()
            .is_some_and(|login| !self.broker.admission.is_login_valid(login))
        {
            return Err(self.translated(Status::unauthenticated(
                "the login of this stream has ended, because it expired or its user was changed or deleted: \
                 log in again",
            )));
        }

        let tables = &self.broker.tables;
        if &*self.context.listener == ETCD
            && *tables.table_of(&self.context.principal, TableKind::Etcd) != *self.name
        {
            // After `UNAVAILABLE`, clients would resume a watch on the new table at a revision of the old one.
            return Err(Status::failed_precondition(
                "the stream has ended, because its user now has another table: read the keys again",
            ));
        }

        authorize(&self.broker, &self.context, &self.name, self.needs)
    }

    /// Executes an operation. Writes count against the client's produce quota, and responses against its fetch quota.
    pub async fn ask(&self, operation: Operation) -> Result<(Outcome, ResponseMemory), TableError> {
        let admission = &self.broker.admission;
        let context = &self.context;
        let has_quotas = self.broker.view.has_quotas();
        let mut charged = 0;
        if has_quotas && raftline_tables::tables::is_write(&operation) {
            charged = operation.encoded_len();
            admission
                .throttle(admission.charge(context, QuotaKind::Produce, charged))
                .await;
        }

        // A poll waits on behalf of a stream, so the deadline of the call does not shorten it.
        let deadline = context
            .deadline
            .filter(|_| !matches!(operation, Operation::Poll(_)));
        let ReservedOutcome {
            outcome,
            mut memory,
            written_bytes,
        } = self
            .broker
            .tables
            .ask(self.group, operation, deadline, &self.account)
            .await?;

        if has_quotas {
            let mut delay = admission.charge(context, QuotaKind::Fetch, outcome.encoded_len());
            if written_bytes > charged {
                delay = delay.max(admission.charge(
                    context,
                    QuotaKind::Produce,
                    written_bytes - charged,
                ));
            }

            if !delay.is_zero() {
                // A throttled client must not keep memory that other clients wait for.
                memory.mark_unread();
                admission.throttle(delay).await;
            }
        }

        Ok((outcome, memory))
    }

    /// Builds the response of a unary call. A large message's header is encoded apart, so that responses at different
    /// revisions can share the rest. Protobuf merges concatenated messages.
    pub async fn respond<T: Message + Default>(
        &self,
        (mut message, memory): (T, ResponseMemory),
        header: fn(&mut T) -> &mut Option<ResponseHeader>,
    ) -> Result<Response<T>, Status> {
        if message.encoded_len() < TABLE_CHUNK_BYTES {
            return Ok(Response::new(message));
        }

        let mut head = T::default();
        *header(&mut head) = header(&mut message).take();
        table_body::unary(vec![
            head.encode_to_vec().into(),
            self.encode(message, memory),
        ])
        .await
    }

    /// Encodes a message into bytes whose memory is counted until they are dropped.
    pub fn encode(&self, message: impl Message, memory: ResponseMemory) -> Bytes {
        self.broker
            .budgets
            .etcd_responses
            .hold(message.encode_to_vec().into(), memory)
    }

    /// Admits a watch that keeps `key_bytes` of keys, or returns the reason for its rejection.
    pub fn watch_slot(&self, key_bytes: usize) -> Result<WatchSlot, &'static str> {
        let budgets = &self.broker.budgets;
        let reserve = |budget, amount| {
            self.broker
                .admission
                .try_reserve_memory(budget, &self.context.principal, amount)
        };

        let place = reserve(&budgets.watches, 1)
            .ok_or("this broker has too many watches: cancel some, or connect to another broker")?;
        let keys = reserve(
            &budgets.watch_keys,
            key_bytes.saturating_sub(SHORT_POLL_KEY_BYTES),
        )
        .ok_or(
            "this broker has too many watches with long keys: cancel some, or watch a short prefix",
        )?;
        Ok(WatchSlot {
            _reservations: [place, keys],
        })
    }

    pub async fn usage(&self, linearizable: bool) -> Result<Usage, Status> {
        match self
            .ask(Operation::Usage(UsageRequest { linearizable }))
            .await
            .map_err(errors::of_table)?
        {
            (Outcome::Usage(usage), _) => Ok(usage),
            _ => Err(errors::unexpected()),
        }
    }

    /// Returns the next changes of a key range. Waits for as long as no replica can answer.
    pub async fn poll(&self, poll: WatchPoll) -> Result<(WatchEvents, ResponseMemory), Status> {
        loop {
            self.reauthorize()?;
            match self.ask(Operation::Poll(poll.clone())).await {
                // The permission may have been revoked during the wait.
                Ok((Outcome::Poll(events), memory)) => {
                    return self.reauthorize().map(|()| (events, memory));
                }
                Ok(_) => return Err(errors::unexpected()),
                Err(_) if self.broker.stop.is_cancelled() => return Err(errors::stopping()),
                Err(TableError::Unavailable | TableError::OutcomeUnknown) => {}
                Err(TableError::ResponseMemoryFull) if self.account.check().is_ok() => {}
                Err(error) => return Err(errors::of_table(error)),
            }
        }
    }

    /// Waits a while for a change of a key range at or after the revision `from`. Large events are only announced.
    pub async fn next_change(
        &self,
        key: &[u8],
        range_end: &[u8],
        from: i64,
    ) -> Result<WatchEvents, Status> {
        let key = key.to_vec().into();
        let range_end = range_end.to_vec().into();
        self.poll(WatchPoll {
            key,
            range_end,
            from,
            wait_ms: WATCH_POLL_WAIT_MS,
            ..WatchPoll::default()
        })
        .await
        .map(|(events, _)| events)
    }

    pub fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let raft_term = self
            .broker
            .view
            .leader(self.group)
            .map_or(0, |known| known.term.0);
        Some(ResponseHeader {
            revision,
            raft_term,
            ..broker_header(&self.broker)
        })
    }

    /// Runs the work of a stream or of a long wait. Fails as soon as the broker stops, the login ends, a permission is
    /// removed, the table is deleted, or a client that requires a leader has been without one.
    pub async fn while_usable<T>(
        &self,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let now = self.broker.clock.monotonic();
        let login_left = self
            .context
            .expires
            .map_or(Duration::MAX, |end| end.since(now));

        tokio::select! {
            done = work => done,
            () = self.broker.stop.cancelled() => Err(errors::stopping()),
            () = sleep(login_left) => {
                Err(self.translated(Status::unauthenticated("the login of this stream has expired: open a new stream")))
            }
            status = self.access_lost() => Err(status),
        }
    }

    async fn access_lost(&self) -> Status {
        let mut changes = self.broker.view.changes();
        let mut give_up_at = None;
        while self
            .broker
            .tables
            .find(&self.name)
            .is_ok_and(|group| group == self.group)
        {
            if let Err(refusal) = self.reauthorize() {
                return refusal;
            }

            let lacks_leader =
                self.requires_leader && self.broker.tables.leader(self.group).is_none();
            give_up_at = lacks_leader
                .then(|| give_up_at.unwrap_or_else(|| Instant::now() + LEADERLESS_WAIT));

            let changed = match give_up_at {
                Some(at) => timeout_at(at, changes.changed()).await,
                None => Ok(changes.changed().await),
            };
            if !matches!(changed, Ok(Ok(()))) {
                return errors::of_table(TableError::Unavailable);
            }
        }

        let cause = match self.broker.tables.find(&self.name) {
            Err(error @ OpenError::ReadOnly(_)) => error,
            _ => OpenError::Topic(TopicError::Unknown),
        };
        errors::of_opening(&self.name, TableKind::Etcd, cause)
    }

    fn translated(&self, refusal: Status) -> Status {
        for_listener(&self.context, refusal)
    }
}

/// Returns a response header with the ids of the cluster and of this broker.
pub(super) fn broker_header(broker: &Broker) -> ResponseHeader {
    let cluster = broker.identity.cluster_id().map_or(0, |id| id.0);
    let cluster_id = u64::try_from(cluster >> 64).unwrap_or_default();
    ResponseHeader {
        cluster_id,
        member_id: broker.identity.node().0.into(),
        revision: 0,
        raft_term: 0,
    }
}

/// Returns the messages of a streaming request.
pub(super) fn messages<M: Message + Default, T>(
    request: &Request<T>,
) -> Result<impl Stream<Item = Result<M, Status>> + use<M, T>, Status> {
    Ok(try_unfold(
        ReaderExtension::take(request)?,
        |mut reader| async {
            let message = reader
                .decode_next::<M>()
                .await
                .map_err(errors::of_receiving)?;
            Ok(message.map(|(message, _memory)| (message, reader)))
        },
    ))
}

fn authorize(
    broker: &Broker,
    context: &RequestContext,
    name: &str,
    needs: Needs,
) -> Result<(), Status> {
    let require = |operation: &access::Operation| {
        broker
            .admission
            .require(context, *operation, Resource::topic(name))
    };
    needs
        .iter()
        .try_for_each(require)
        .map_err(|denial| for_listener(context, denial_status(denial)))
}

fn for_listener(context: &RequestContext, refusal: Status) -> Status {
    if &*context.listener == ETCD {
        errors::of_admission(&refusal, true)
    } else {
        refusal
    }
}
