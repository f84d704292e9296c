//! Executes a pipeline of Redis commands. The steps for one region travel in one request, so they share a commit or a
//! read confirmation, and take effect in order. The requests for different regions run concurrently.

use super::limits::TIME_SHARE_WAIT_MAX;
use super::shared_responses::SharedResponses;
use super::tracking::KeyTracker;
use super::users::UserShares;
use super::{OpenError, Tables};
use crate::admission::response_memory::{ResponseAccount, ResponseMemory};
use crate::budgets::Budgets;
use crate::limits::{
    REDIS_HELD_REPLY_BYTES, REDIS_REQUEST_BYTES, TABLE_LARGE_GUESS_BYTES, TABLE_REQUEST_TIMEOUT,
    TABLE_SMALL_GUESS_BYTES,
};
use bytes::Bytes;
use futures_util::future::join_all;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::redis::{Commands, Replies, Script, Usage, UsageRequest, Waiter};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_proto::resp::request::split_command;
use raftline_proto::resp::script::ScriptDigest;
use raftline_proto::resp::slots::slot_of;
use raftline_proto::time::Monotonic;
use raftline_shard::image::TopicImage;
use raftline_shard::limits::REGIONS_MAX;
use raftline_shard::topic_configs::regions::{RegionMap, RegionSlots};
use raftline_shard::topic_configs::tables::{TableKind, disconnects_at_failover};
use raftline_tables::redis::commands::CommandSpec;
use raftline_tables::redis::{CHANNELS_PARTITION, Operation, Outcome, slots_message};
use raftline_tables::tables::TableError;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A Redis table, as this broker's metadata described it at one time.
pub struct RedisTable {
    pub topic: Arc<TopicImage>,
    pub map: RegionMap,
    pub is_sharded: bool,
}

/// The steps of one client that have not been answered, in order.
pub struct Pipeline {
    /// The protocol of the replies. It may change only while the pipeline is empty.
    pub protocol: Protocol,
    /// The selected database. It may change only while the pipeline is empty.
    pub database: u8,
    /// Set while the only step is a blocking command whose client will wait.
    pub waiter: Option<Waiter>,
    /// The texts of the scripts that the steps name. They travel with the steps, because a new leader lacks them.
    pub scripts: BTreeMap<ScriptDigest, Bytes>,
    pub scripts_may_write: bool,
    /// Set when a script has tried to write without permission.
    pub has_denied_write: bool,
    /// Whether the client has a connection that can be closed in place of a reply; see [`Pipeline::is_cut`].
    pub may_disconnect: bool,
    /// `Some` while the client caches values. It may change only while the pipeline is empty.
    pub tracker: Option<Box<KeyTracker>>,
    encoded: Vec<u8>,
    steps: VecDeque<Step>,
    /// When to give up if the regions keep skipping all steps.
    stalled_until: Option<Monotonic>,
    memory: ReplyMemory,
    /// The bytes that executed steps have logged beyond their own size, and that no quota has counted yet.
    amplified_bytes: usize,
    /// A bit for each region to which the client has ever sent a write.
    written_regions: u128,
}

const _: () = assert!(REGIONS_MAX <= 128);

/// The source of the memory for a client's replies, and the shares of the client's user.
pub(super) struct ReplyMemory {
    pub account: Arc<ResponseAccount>,
    shared: Arc<SharedResponses>,
    user: Option<Arc<UserShares>>,
    /// The expected size of a region's next answer, judged by the last.
    guess: usize,
}

/// The place of a region's first step in the pipeline.
#[derive(Clone, Copy)]
pub(super) enum Place {
    First,
    /// The step must not wait for memory, because its reply could take the memory that an earlier step waits for.
    Later,
}

/// The information that decides where a command or transaction is executed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Route {
    /// The slot of the keys. It is `None` if there are none, or if the table is not sharded.
    pub slot: Option<u16>,
    pub concerns_all_keys: bool,
    pub needs_leader: bool,
    /// Whether a failover closes the connection, whatever the table's setting.
    pub disconnects: bool,
}

/// The reason why a region did not answer the steps of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RegionFailure {
    NoMemory,
    NoTime,
    DiskFull,
    NoLeader,
    OutcomeUnknown,
}

/// A filter for the regions that a command such as `DBSIZE` covers.
pub type RegionScope<'a> = &'a (dyn Fn(&PartitionRecord) -> bool + Sync);

/// The error for keys that could be in different regions.
pub const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

enum Step {
    Waiting(Range<usize>, Route),
    Answered(Bytes),
    /// The step ends with a closed connection.
    Cut,
}

impl ReplyMemory {
    /// Returns the same bytes, which count against the shared pool or against `reserved` until they are dropped.
    pub fn hold(&self, reply: Bytes, reserved: ResponseMemory) -> Bytes {
        let share = self.user.as_ref().map(|user| &user.replies);
        self.shared.hold_within(share, reply, reserved)
    }
}

impl RegionFailure {
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::NoMemory => NO_MEMORY,
            Self::NoTime => NO_TIME,
            Self::DiskFull => DISK_FULL,
            Self::NoLeader => NO_LEADER,
            Self::OutcomeUnknown => OUTCOME_UNKNOWN,
        }
    }
}

impl RedisTable {
    pub fn partition(&self, index: PartitionIndex) -> &PartitionRecord {
        &self.topic.partitions[index.0 as usize]
    }

    /// Returns the route of a command, or `None` if the table is sharded and the keys have different slots.
    pub fn route(&self, command: &CommandSpec, arguments: &[&[u8]]) -> Option<Route> {
        let concerns_all_keys = command.concerns_all_keys();
        let needs_leader = command.needs_leader;
        let keys = command.keys(arguments).take_while(|_| self.is_sharded);
        keys.map(|key| Route {
            slot: Some(slot_of(key)),
            ..Route::default()
        })
        .try_fold(
            Route {
                slot: None,
                concerns_all_keys,
                needs_leader,
                disconnects: command.is_extension,
            },
            Route::join,
        )
    }
}

impl Route {
    /// Returns the route of a transaction with both commands, or `None` if their slots differ.
    pub fn join(self, other: Self) -> Option<Self> {
        self.slot
            .zip(other.slot)
            .is_none_or(|(own, other)| own == other)
            .then_some(Self {
                slot: self.slot.or(other.slot),
                concerns_all_keys: self.concerns_all_keys || other.concerns_all_keys,
                needs_leader: self.needs_leader || other.needs_leader,
                disconnects: self.disconnects || other.disconnects,
            })
    }
}

impl Pipeline {
    /// Creates an empty pipeline. The replies of regions count against `account` or a shared pool until they are dropped.
    pub fn new(budgets: &Budgets, account: Arc<ResponseAccount>) -> Self {
        Self {
            protocol: Protocol::default(),
            database: 0,
            waiter: None,
            scripts: BTreeMap::new(),
            scripts_may_write: false,
            has_denied_write: false,
            may_disconnect: false,
            tracker: None,
            encoded: Vec::new(),
            steps: VecDeque::new(),
            stalled_until: None,
            memory: ReplyMemory {
                account,
                shared: Arc::clone(&budgets.redis_replies),
                user: None,
                guess: TABLE_SMALL_GUESS_BYTES,
            },
            amplified_bytes: 0,
            written_regions: 0,
        }
    }

    pub fn user(&self) -> Option<&Arc<UserShares>> {
        self.memory.user.as_ref()
    }

    /// Sets the shares that the steps count against. They may change only while the pipeline is empty.
    pub fn set_user(&mut self, user: Option<Arc<UserShares>>) {
        self.memory.user = user;
    }

    /// Returns the bytes that the steps since the last call have logged beyond their own size. `SETBIT`, for example,
    /// logs the whole string.
    pub fn take_amplified_bytes(&mut self) -> usize {
        std::mem::take(&mut self.amplified_bytes)
    }

    /// Returns the regions to which the client has sent writes, or the first region if there are none.
    pub fn written_regions<'a>(&self, table: &'a RedisTable) -> Vec<&'a PartitionRecord> {
        let mut written = Vec::new();
        for (index, partition) in (0..u128::BITS).zip(&table.topic.partitions) {
            if self.written_regions & (1 << index) != 0 {
                written.push(partition);
            }
        }

        if written.is_empty() {
            written.push(table.partition(CHANNELS_PARTITION));
        }
        written
    }

    /// Adds a command or transaction, which is the concatenation of `parts`.
    pub fn push(&mut self, route: Route, parts: &[&[u8]]) {
        let start = self.encoded.len();
        for part in parts.iter() {
            self.encoded.extend_from_slice(part);
        }
        self.steps
            .push_back(Step::Waiting(start..self.encoded.len(), route));

        if let Some(tracker) = &mut self.tracker {
            tracker.note_step();
        }
    }

    /// Adds a reply that needs no region.
    pub fn push_reply(&mut self, reply: impl Into<Bytes>) {
        self.steps.push_back(Step::Answered(reply.into()));
    }

    pub fn push_error(&mut self, text: &str) {
        self.push_reply(error_reply(text));
    }

    /// Does the same as [`Pipeline::push_reply`] for a reply whose memory is reserved.
    pub fn push_large_reply(&mut self, reply: Bytes, reserved: ResponseMemory) {
        let held = self.memory.hold(reply, reserved);
        self.push_reply(held);
    }

    /// Removes the first step, if it has been answered.
    pub fn pop_reply(&mut self) -> Option<Bytes> {
        let Step::Answered(reply) = self
            .steps
            .pop_front_if(|step| matches!(step, Step::Answered(_)))?
        else {
            return None;
        };

        if self.steps.is_empty() {
            self.clear();
        }
        Some(reply)
    }

    /// Returns whether the connection must now be closed, because the first step has met a failover.
    pub fn is_cut(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Cut))
    }

    /// Drops all steps.
    pub fn clear(&mut self) {
        self.steps.clear();
        self.encoded.clear();
        self.encoded.shrink_to(ENCODED_BYTES_KEPT);
        self.scripts.clear();
        self.waiter = None;

        if let Some(tracker) = &mut self.tracker {
            tracker.has_tracked_steps = false;
        }
    }

    /// Answers all waiting steps with an error.
    pub fn fail(&mut self, text: &str) {
        let reply = error_reply(text);
        let waiting = |step: &&mut Step| matches!(step, Step::Waiting(..));
        for step in self.steps.iter_mut().filter(waiting) {
            *step = Step::Answered(reply.clone());
        }
        self.stalled_until = None;
    }

    pub fn len(&self) -> usize {
        self.steps.len()
    }

    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns the size of the steps that need a region.
    pub const fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Groups the next steps by region. Returns each region's request with the indexes of its steps.
    fn requests(&self, table: &RedisTable) -> BTreeMap<PartitionIndex, (Commands, Vec<usize>)> {
        let mut batches = BTreeMap::<_, (&RegionSlots, Vec<u8>, bool, Vec<usize>)>::new();
        let mut held_bytes = 0;
        for (index, step) in self.steps.iter().enumerate() {
            match step {
                Step::Cut => break,
                // Replies that wait for an earlier step must not pile up.
                Step::Answered(_) if held_bytes > REDIS_HELD_REPLY_BYTES => break,
                Step::Answered(reply) => held_bytes += reply.len(),
                Step::Waiting(_, route) if route.concerns_all_keys && table.is_sharded => break,
                Step::Waiting(range, route) => {
                    let region = table.map.owner(route.slot.unwrap_or(0));
                    let (_, steps, needs_leader, indexes) = batches
                        .entry(region.partition)
                        .or_insert((region, Vec::new(), false, Vec::new()));
                    steps.extend_from_slice(&self.encoded[range.clone()]);
                    *needs_leader |= route.needs_leader;
                    indexes.push(index);

                    if steps.len() >= REDIS_REQUEST_BYTES {
                        break;
                    }
                }
            }
        }

        let is_resp3 = self.protocol == Protocol::Resp3;
        let script = |(digest, text): (&ScriptDigest, &Bytes)| Script {
            digest: Bytes::copy_from_slice(digest),
            text: text.clone(),
        };
        let request = |(region, steps, needs_leader, indexes): (&RegionSlots, Vec<u8>, _, _)| {
            (
                Commands {
                    steps: steps.into(),
                    is_resp3,
                    needs_leader,
                    slots: Some(slots_message(&region.slots)),
                    database: self.database.into(),
                    scripts: self.scripts.iter().map(script).collect(),
                    scripts_may_write: self.scripts_may_write,
                    waiter: self.waiter,
                    ..Commands::default()
                },
                indexes,
            )
        };

        batches
            .into_iter()
            .map(|(partition, batch)| (partition, request(batch)))
            .collect()
    }

    /// Ends the steps of a request that has failed. Returns their number.
    fn reject(&mut self, table: &RedisTable, indexes: &[usize], failure: RegionFailure) -> usize {
        let is_failover = matches!(
            failure,
            RegionFailure::NoLeader | RegionFailure::OutcomeUnknown
        );
        let may_cut = is_failover && self.may_disconnect;
        let cuts_all = disconnects_at_failover(&table.topic.configs);
        let reply = error_reply(failure.text());

        for index in indexes {
            let step = &mut self.steps[*index];
            *step = match step {
                Step::Waiting(_, route) if may_cut && (cuts_all || route.disconnects) => Step::Cut,
                _ => Step::Answered(reply.clone()),
            };
        }

        indexes.len()
    }

    /// Stores a region's answer. Returns the number of steps that it has answered.
    fn accept(&mut self, indexes: &[usize], answer: Replies) -> usize {
        let Replies {
            replies,
            ends,
            written_bytes,
            has_denied_write,
            ..
        } = answer;
        self.has_denied_write |= has_denied_write;

        let mut start = 0;
        let mut answered = 0;
        let mut amplified_bytes = usize::try_from(written_bytes).unwrap_or(0);
        let is_partial = ends.len() < indexes.len();
        for (index, end) in indexes.iter().zip(ends) {
            if (start + 1..=replies.len()).contains(&(end as usize)) {
                if let Step::Waiting(range, _) = &self.steps[*index] {
                    amplified_bytes = amplified_bytes.saturating_sub(range.len());
                }

                self.steps[*index] = Step::Answered(replies.slice(start..end as usize));
                start = end as usize;
                answered += 1;
            }
        }

        let guess = if is_partial {
            usize::MAX
        } else {
            replies.len() * 2
        };
        self.memory.guess = guess.clamp(self.memory.guess, TABLE_LARGE_GUESS_BYTES);
        self.amplified_bytes += amplified_bytes;
        answered
    }
}

impl Tables {
    /// Looks up a Redis table. Returns `known` if the table has not changed since.
    ///
    /// # Errors
    /// Fails if there is no such table.
    pub fn redis_table(
        &self,
        name: &str,
        known: Option<&Arc<RedisTable>>,
    ) -> Result<Arc<RedisTable>, OpenError> {
        let topic = self.topic(name, TableKind::Redis)?;
        Ok(known
            .filter(|known| Arc::ptr_eq(&known.topic, &topic))
            .cloned()
            .unwrap_or_else(|| {
                let is_sharded = TableKind::of(&topic.configs) == Some(TableKind::ShardedRedis);
                Arc::new(RedisTable {
                    map: RegionMap::of(&topic.configs),
                    is_sharded,
                    topic,
                })
            }))
    }

    /// Sends the waiting steps to their regions once. Some may remain, for example during a split, so the caller takes
    /// the replies and calls again until the pipeline is empty.
    pub async fn advance(
        &self,
        table: &mut Arc<RedisTable>,
        pipeline: &mut Pipeline,
        scope: RegionScope<'_>,
    ) {
        let answered = match pipeline.steps.front() {
            Some(Step::Waiting(range, route)) if route.concerns_all_keys && table.is_sharded => {
                if route.needs_leader {
                    pipeline.written_regions = u128::MAX;
                }

                let command = (&pipeline.encoded[range.clone()], *route, pipeline.protocol);
                let reply =
                    Box::pin(self.ask_all_regions(table, command, scope, &pipeline.memory)).await;
                pipeline.steps[0] = Step::Answered(reply.unwrap_or_else(|text| error_reply(&text)));
                1
            }
            _ => {
                let table = &**table;
                let mut requests = pipeline.requests(table);
                for (partition, (commands, _)) in &requests {
                    pipeline.written_regions |= u128::from(commands.needs_leader) << partition.0;
                }

                if let Some(tracker) = &mut pipeline.tracker {
                    for (partition, (commands, _)) in &mut requests {
                        let group = table.partition(*partition).group;
                        if !Box::pin(self.attach_tracker(tracker, group, commands)).await {
                            pipeline.steps[0] = Step::Cut;
                            return;
                        }
                    }
                }

                let memory = &pipeline.memory;
                let asked =
                    requests
                        .into_iter()
                        .map(|(partition, (commands, indexes))| async move {
                            let place = if indexes[0] == 0 {
                                Place::First
                            } else {
                                Place::Later
                            };
                            (
                                indexes,
                                self.ask_region(table, partition, commands, (memory, place))
                                    .await,
                            )
                        });
                let answers = join_all(asked).await;

                pipeline.memory.guess = TABLE_SMALL_GUESS_BYTES;
                answers
                    .into_iter()
                    .map(|(indexes, answer)| match answer {
                        Ok(replies) => pipeline.accept(&indexes, replies),
                        Err(failure) => pipeline.reject(table, &indexes, failure),
                    })
                    .sum()
            }
        };

        self.redis_steps.add(answered as u64);
        if answered > 0 {
            pipeline.stalled_until = None;
        } else if let Err(text) =
            Box::pin(self.wait_for_owner(table, &mut pipeline.stalled_until)).await
        {
            pipeline.fail(text);
        }
    }

    /// Returns a region's size, or `None` if it does not answer by the deadline.
    pub async fn region_usage(
        &self,
        partition: &PartitionRecord,
        deadline: Monotonic,
    ) -> Option<Usage> {
        let request = Operation::Usage(UsageRequest { linearizable: true });
        match self
            .regions
            .ask(partition.group, request, Some(deadline), Duration::ZERO)
            .await
        {
            Ok(Outcome::Usage(usage)) => Some(usage),
            _ => None,
        }
    }

    /// Executes commands in one region. An error is the reply for all of them.
    pub(super) async fn ask_region(
        &self,
        table: &RedisTable,
        partition: PartitionIndex,
        mut commands: Commands,
        (memory, place): (&ReplyMemory, Place),
    ) -> Result<Replies, RegionFailure> {
        let group = table.partition(partition).group;
        let may_write = commands.needs_leader;
        let guess = (&memory.account, memory.guess);
        let mut deadline = None;
        commands.user = memory.user.as_ref().map_or(0, |user| user.id);

        let answer = loop {
            let request = Operation::Commands(commands.clone());
            let answer = match place {
                Place::First => self.regions.ask_reserved(group, request, None, guess).await,
                Place::Later => self.regions.ask_with_guess(group, request, guess).await,
            };

            let delay_millis = match &answer {
                Ok((Outcome::Replies(replies), _)) => replies.delay_millis,
                Ok(_) | Err(_) => 0,
            };
            if delay_millis == 0 {
                break answer;
            }

            drop(answer);
            commands.is_costly = true;
            Box::pin(self.wait_for_share(delay_millis, &mut deadline)).await?;
        };

        match answer {
            Ok((Outcome::Replies(answer), reserved)) => {
                if !answer.relayed.is_empty() {
                    Box::pin(self.relay(table, answer.relayed.clone())).await?;
                }

                Ok(Replies {
                    replies: memory.hold(answer.replies, reserved),
                    ..answer
                })
            }
            Ok((Outcome::NeededBytes(_), _)) => Ok(Replies::default()),
            Err(TableError::ResponseMemoryFull) => Err(RegionFailure::NoMemory),
            Err(TableError::DiskFull) => Err(RegionFailure::DiskFull),
            Ok(_) | Err(TableError::OutcomeUnknown) if may_write => {
                Err(RegionFailure::OutcomeUnknown)
            }
            _ => Err(RegionFailure::NoLeader),
        }
    }

    /// Pauses a request whose user is over its share of time.
    async fn wait_for_share(
        &self,
        delay_millis: u32,
        deadline: &mut Option<Monotonic>,
    ) -> Result<(), RegionFailure> {
        let clock = self.regions.clock;
        if clock.monotonic() >= *deadline.get_or_insert(clock.after(TIME_SHARE_WAIT_MAX)) {
            return Err(RegionFailure::NoTime);
        }

        let pause = tokio::time::sleep(Duration::from_millis(delay_millis.into()));
        let paused = self.stop.run_until_cancelled(pause).await;
        paused.ok_or(RegionFailure::NoLeader)
    }

    /// Publishes the messages of scripts and transactions that have committed in a region without the channels.
    async fn relay(&self, table: &RedisTable, mut steps: Bytes) -> Result<(), RegionFailure> {
        let group = table.partition(CHANNELS_PARTITION).group;

        while !steps.is_empty() {
            let request = Operation::Commands(Commands {
                steps: steps.clone(),
                needs_leader: true,
                ..Commands::default()
            });
            let Ok(Outcome::Replies(answer)) =
                self.regions.ask(group, request, None, Duration::ZERO).await
            else {
                return Err(RegionFailure::OutcomeUnknown);
            };

            for _ in answer.ends {
                let rest = split_command(&steps, &mut Vec::new()).unwrap_or_default();
                steps = steps.slice_ref(rest);
            }
        }

        Ok(())
    }

    /// Updates `table` after a region has skipped a step, and pauses if the metadata does not name a new owner yet.
    pub(super) async fn wait_for_owner(
        &self,
        table: &mut Arc<RedisTable>,
        deadline: &mut Option<Monotonic>,
    ) -> Result<(), &'static str> {
        let clock = self.regions.clock;
        let found = match self.redis_table(&table.topic.name, Some(table)) {
            Err(OpenError::ReadOnly(_)) => {
                return Err("ERR the command failed, because the table has become read-only");
            }
            found => found.ok(),
        };
        let found = found.filter(|found| found.topic.id == table.topic.id).ok_or(
            "ERR the command failed, because the topic that stored the Redis keys was deleted. Its keys are \
             lost. A retry uses a new, empty topic",
        )?;
        if !Arc::ptr_eq(&std::mem::replace(table, found), table) {
            return Ok(());
        }

        if clock.monotonic() >= *deadline.get_or_insert(clock.after(TABLE_REQUEST_TIMEOUT))
            || self.stop.is_cancelled()
        {
            return Err(SPLIT_STALLED);
        }

        self.regions.router.wait_for_change().await;
        Ok(())
    }
}

/// Encodes an error, which is the same in both protocols.
pub fn error_reply(text: &str) -> Bytes {
    let mut reply = ReplyWriter::new(Protocol::Resp2);
    reply.error(text);
    reply.into_bytes().into()
}

/// Clients repeat a command after `CLUSTERDOWN` or `TRYAGAIN`, so an unknown outcome needs a code that they do not know.
const OUTCOME_UNKNOWN: &str = "TIMEOUT the command may or may not have taken effect, because the broker \
    that leads this key's partition did not answer. Read the key before you repeat it";

const DISK_FULL: &str = "MISCONF the command had no effect, because the disk is full on the broker that leads this \
    key's partition. Run `raftline cluster health` to find that broker, and free some space";

const NO_LEADER: &str = "CLUSTERDOWN the command had no effect, because this key's partition has no working \
    leader. Try again, and check `raftline cluster health`";

const SPLIT_STALLED: &str = "TRYAGAIN the command had no effect, because its hash slot is moving to a new \
     partition of the table. Try again. If this persists, run `raftline cluster health`";

const NO_MEMORY: &str = "TRYAGAIN the command had no effect, because unread replies have used up the \
     memory for its reply. Read the earlier replies, and try again";

const NO_TIME: &str = "TRYAGAIN the command had no effect, because this user's slow scripts and commands have used \
     up its share of the broker's time. Run fewer of them at once; SLOWLOG GET lists them";

const ENCODED_BYTES_KEPT: usize = 16 << 10;
