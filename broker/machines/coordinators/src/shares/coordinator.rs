//! The share coordinator: a state machine over one partition of `__share_group_state`.
//!
//! The leader changes its store at once, and keeps the records that revert the uncommitted changes. Each response waits
//! until all earlier changes have committed, so that it reveals nothing that could be lost.

use super::limits::{RESPONSES_WAITING_MAX, STATE_BYTES_MAX, TOMBSTONES_AT_ONCE};
use super::membership::Sessions;
use super::record::{Item, ShareRecord, ShareStore, Value};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_collections::{CollectOrdered, Order};
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Integrity, LoadError, Machine, Output, Outputs, State,
    TopicSummary,
};
use raftline_proto::batch::Record;
use raftline_proto::ids::{Offset, Term, TopicId};
use raftline_proto::shares::reply::Response;
use raftline_proto::shares::request::Operation;
use raftline_proto::shares::{Code, Empty, Failure, Membership, Request};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::limits::SHARE_GROUP_ID_BYTES_MAX;
use raftline_shard::types::{DisplayName, RequestId};

/// A response, or the reason why the request failed.
pub type ShareAnswer = Result<Response, Failure>;

/// The coordinator of all share groups that map to one partition of `__share_group_state`.
#[derive(Debug, Default)]
pub struct ShareCoordinator {
    store: ShareStore,
    /// The cluster's topics. Empty until they are first reported.
    topics: BTreeMap<String, TopicSummary>,
    history: LogHistory,
    /// The offset of the last committed record, unless this replica wrote that record.
    last_loaded: Option<Offset>,
    /// The deleted topics whose progress may still be stored.
    deleted: BTreeSet<TopicId>,
    /// `Some` exactly while this replica leads.
    leader: Option<ShareLeader>,
    /// `None` until the log has been loaded to its end once. Compaction that overtakes this replica afterwards may
    /// remove a tombstone for an item that the replica holds.
    integrity: Option<Integrity>,
}

#[derive(Debug, Default)]
struct ShareLeader {
    sessions: Sessions,
    /// Whether this leader has looked for progress that a setback of the coordinator's log has lost.
    has_checked_heads: bool,
    /// For each uncommitted record, oldest first, the record that reverts it.
    undo: VecDeque<ShareRecord>,
    /// The number of records that have committed in this leadership.
    committed: usize,
    /// The responses that wait until `committed` reaches their number.
    waiting: VecDeque<(usize, RequestId, ShareAnswer)>,
}

/// The state that the leader needs to handle a request or a timer for one group.
pub(super) struct Context<'a> {
    pub now: Monotonic,
    pub group: &'a str,
    pub store: &'a mut ShareStore,
    pub topics: &'a BTreeMap<String, TopicSummary>,
    pub history: &'a LogHistory,
    pub sessions: &'a mut Sessions,
    undo: &'a mut VecDeque<ShareRecord>,
    outputs: &'a mut Outputs<ShareCoordinator>,
}

impl Context<'_> {
    /// Changes items of the group, in one atomic batch.
    pub fn write(&mut self, changes: impl IntoIterator<Item = (Item, Option<Value>)>) {
        let record = |(item, value)| ShareRecord {
            group: self.group.into(),
            item,
            value,
        };
        let records: Vec<_> = changes.into_iter().map(record).collect();
        self.undo.extend(
            records
                .iter()
                .map(|record| self.store.apply(record.clone())),
        );

        if !records.is_empty() {
            self.outputs.push(Output::Append { records });
        }
    }

    /// Deletes the matching items, in as many batches as necessary. Heads are deleted before pages, because a head
    /// without its pages would mark unfinished records as finished.
    pub fn delete_items(&mut self, is_deleted: impl Fn(&Item) -> bool) {
        let items = self
            .store
            .items(self.group, Item::Group)
            .map(|(item, _)| item);
        let mut items: Vec<Item> = items.filter(|item| is_deleted(item)).cloned().collect();
        // The group goes last, so that an interrupted deletion can be repeated.
        items.order_by_key(|item| *item == Item::Group);
        for batch in items.chunks(TOMBSTONES_AT_ONCE) {
            self.write(batch.iter().map(|item| (item.clone(), None)));
        }
    }

    /// Returns the group's epoch, or an error if the group does not exist.
    pub fn epoch(&self) -> Result<i32, Failure> {
        self.store.epoch(self.group).ok_or_else(|| {
            let why = format!(
                "share group {} does not exist: see `raftline share list`",
                DisplayName(self.group)
            );
            Failure::new(Code::GroupIdNotFound, why)
        })
    }

    pub fn check_space(&self) -> Result<(), Failure> {
        let why = "the share group cannot be created or grow, because its coordinator has reached its \
            memory limit: delete unused share groups";
        (self.store.bytes < STATE_BYTES_MAX)
            .then_some(())
            .ok_or_else(|| Failure::new(Code::GroupMaxSizeReached, why))
    }

    fn perform(&mut self, operation: Operation, may_create: bool) -> ShareAnswer {
        let done = |()| Response::Done(Empty {});
        match operation {
            Operation::List(_) => Ok(Response::Listings(self.list())),
            _ if self.group.is_empty() || self.group.len() > SHARE_GROUP_ID_BYTES_MAX => {
                let why = format!(
                    "a share group's id must have from 1 to {SHARE_GROUP_ID_BYTES_MAX} bytes"
                );
                Err(Failure::new(Code::InvalidGroupId, why))
            }
            Operation::Heartbeat(heartbeat) => self
                .heartbeat(heartbeat, may_create)
                .map(Response::Membership),
            Operation::Open(open) => self.open(open),
            Operation::Write(write) => self.store_progress(write).map(done),
            Operation::Describe(wanted) => self.describe(wanted).map(Response::Description),
            Operation::Reset(reset) => self.reset(&reset, may_create).map(done),
            Operation::CopyStarts(copy) => self.copy_starts(&copy, may_create).map(done),
            Operation::Forget(forget) => self.forget(&forget.topics).map(done),
            Operation::Delete(_) => self
                .check_empty()
                .map(|()| self.delete_items(|_| true))
                .map(done),
            Operation::Find(_) => self.epoch().map(drop).map(done),
        }
    }
}

impl ShareCoordinator {
    /// Returns the progress of a group in a partition. On the leader, it includes uncommitted changes.
    #[must_use]
    pub fn head(
        &self,
        group: &str,
        topic: TopicId,
        index: i32,
    ) -> Option<raftline_proto::shares::Head> {
        self.store.head(group, topic, index)
    }

    fn context<'a>(
        &'a mut self,
        now: Now,
        group: &'a str,
        outputs: &'a mut Outputs<Self>,
    ) -> Option<Context<'a>> {
        let Self {
            store,
            topics,
            history,
            leader: Some(ShareLeader { sessions, undo, .. }),
            ..
        } = self
        else {
            return None;
        };

        Some(Context {
            now: now.monotonic,
            group,
            store,
            topics,
            history,
            sessions,
            undo,
            outputs,
        })
    }

    /// Reverts the uncommitted changes, and fails the requests that wait for them.
    fn revert(&mut self, failure: &ShareAnswer, outputs: &mut Outputs<Self>) {
        let Some(leader) = self.leader.take() else {
            return;
        };

        for record in leader.undo.into_iter().rev() {
            drop(self.store.apply(record));
        }

        let fail = |(_, request, _)| Output::Respond {
            request,
            answer: failure.clone(),
        };
        outputs.extend(leader.waiting.into_iter().map(fail));
    }

    fn start_sessions(&mut self, now: Now) {
        self.leader = Some(ShareLeader {
            sessions: Sessions::of(&self.store, now.monotonic),
            ..ShareLeader::default()
        });
    }

    /// Deletes the progress in deleted topics, if this replica leads.
    fn purge(&mut self, now: Now, outputs: &mut Outputs<Self>) {
        if self.leader.is_none() || self.deleted.is_empty() {
            return;
        }

        let deleted = core::mem::take(&mut self.deleted);
        for group in self.store.groups.keys().cloned().collect::<Vec<_>>() {
            if let Some(mut context) = self.context(now, &group, outputs) {
                context.delete_items(|item| {
                    item.topic().is_some_and(|topic| deleted.contains(&topic))
                });
            }
        }
    }

    /// Does nothing unless this replica leads.
    fn for_each_group(
        &mut self,
        now: Now,
        outputs: &mut Outputs<Self>,
        act: impl Fn(&mut Context<'_>),
    ) {
        let groups: Vec<String> = self.store.groups.keys().cloned().collect();
        for group in &groups {
            if let Some(mut context) = self.context(now, group, outputs) {
                act(&mut context);
            }
        }
    }

    /// Replaces the progress that a setback of this log has lost, if nothing has been written since that setback.
    fn replace_lost_heads(&mut self, now: Now, outputs: &mut Outputs<Self>) {
        let Some(leader) = self
            .leader
            .as_mut()
            .filter(|leader| !leader.has_checked_heads)
        else {
            return;
        };
        leader.has_checked_heads = true;

        if let Some(setback) = self.history.own_setback()
            && self.last_loaded.is_some_and(|offset| offset < setback.end)
        {
            self.for_each_group(now, outputs, |context| context.replace_lost_heads());
        }
    }

    fn is_read(&self, topic: TopicId) -> bool {
        self.store
            .groups
            .values()
            .any(|items| items.contains_key(&Item::Topic(topic)))
    }
}

impl State for ShareCoordinator {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        self.last_loaded = Some(record.offset);
        self.store.apply(ShareRecord::decode(
            record.key.unwrap_or_default(),
            record.value,
        )?);
        Ok(())
    }

    fn restore(&mut self, _: &[u8]) -> Result<u64, LoadError> {
        Err(LoadError::newer_format("a snapshot"))
    }

    fn note_gap(&mut self) {
        self.integrity = self.integrity.map(|_| Integrity::Broken);
    }

    fn caught_up(&mut self) -> Integrity {
        *self.integrity.get_or_insert(Integrity::Exact)
    }

    /// Changes nothing, because a log that was loaded from its start always counts as correct.
    fn salvage(&mut self) {}

    fn clear(&mut self) {
        (self.store, self.integrity, self.last_loaded) = Default::default();
    }
}

impl Machine for ShareCoordinator {
    type Request = Request;
    type Answer = ShareAnswer;
    type Record = ShareRecord;
    type Cursor = ();

    fn lead(&mut self, now: Now, _: Term, outputs: &mut Outputs<Self>) {
        self.start_sessions(now);
        self.replace_lost_heads(now, outputs);
        self.purge(now, outputs);
        self.for_each_group(now, outputs, |context| context.follow_history());
    }

    /// Rewinds the progress in partitions that were set back; see `setbacks`. A setback of this log
    /// fences the running queues, and their successors deliver records again.
    fn history_changed(&mut self, now: Now, history: &LogHistory, outputs: &mut Outputs<Self>) {
        let before = core::mem::replace(&mut self.history, history.clone());
        if self.leader.is_some() && history.has_losses_since(&before) {
            self.for_each_group(now, outputs, |context| context.follow_history());
        }
    }

    fn resign(&mut self, _: Abort, outputs: &mut Outputs<Self>) {
        self.revert(&Self::not_leader_answer(), outputs);
    }

    fn handle(
        &mut self,
        now: Now,
        request: RequestId,
        asked: Request,
        outputs: &mut Outputs<Self>,
    ) {
        let Request {
            group,
            may_create,
            operation,
        } = asked;
        let is_full = self
            .leader
            .as_ref()
            .is_some_and(|leader| leader.waiting.len() >= RESPONSES_WAITING_MAX);
        if is_full || self.topics.is_empty() {
            return outputs.push(Output::Respond {
                request,
                answer: Self::loading_answer(),
            });
        }

        // The log may have rejected the first attempt.
        self.replace_lost_heads(now, outputs);

        let answer = self.context(now, &group, outputs).map(|mut context| match operation {
            Some(operation) => context.perform(operation, may_create),
            None => Err(Failure::new(
                Code::UnsupportedVersion,
                "the broker that coordinates this share group runs an older Raftline that does not support \
                 this request. Upgrade all brokers to the same version; `raftline cluster nodes` shows \
                 their versions",
            )),
        });

        match (answer, &mut self.leader) {
            (Some(answer), Some(leader)) if !leader.undo.is_empty() => {
                leader
                    .waiting
                    .push_back((leader.committed + leader.undo.len(), request, answer));
            }
            // A member acts on nothing in this response, so it is harmless even from a deposed leader.
            (
                Some(
                    answer @ Ok(Response::Membership(Membership {
                        assignment: None,
                        member_epoch: 1..,
                        ..
                    })),
                ),
                _,
            ) => {
                outputs.push(Output::Respond { request, answer });
            }
            (Some(answer), _) => outputs.push(Output::RespondIfLeader { request, answer }),
            (None, _) => outputs.push(Output::Respond {
                request,
                answer: Self::not_leader_answer(),
            }),
        }
    }

    fn encode(&self, record: &ShareRecord) -> EncodedRecord {
        record.encode()
    }

    fn apply(&mut self, _: Now, _: &ShareRecord, outputs: &mut Outputs<Self>) {
        let Some(ShareLeader {
            undo,
            committed,
            waiting,
            ..
        }) = &mut self.leader
        else {
            return;
        };

        self.last_loaded = None;
        undo.pop_front();
        *committed += 1;
        while let Some((_, request, answer)) =
            waiting.pop_front_if(|(needed, ..)| *needed <= *committed)
        {
            outputs.push(Output::Respond { request, answer });
        }
    }

    fn roll_back(&mut self, now: Now, _: Abort, outputs: &mut Outputs<Self>) {
        let why = "the share coordinator cannot write to its log at the moment: try again";
        self.revert(
            &Err(Failure::new(Code::CoordinatorNotAvailable, why)),
            outputs,
        );
        self.start_sessions(now);
    }

    fn tick(&mut self, now: Now, _: Expiry, outputs: &mut Outputs<Self>) {
        while let Some((group, member)) = self
            .leader
            .as_mut()
            .and_then(|it| it.sessions.take_expired(now.monotonic))
        {
            if let Some(mut context) = self.context(now, &group, outputs) {
                context.remove_member(&member);
            }
        }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.leader.as_ref()?.sessions.deadline()
    }

    /// Only a topic that this replica saw being deleted loses its progress. A topic that is merely unknown may be newer
    /// than this broker's metadata.
    fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicSummary>>,
        outputs: &mut Outputs<Self>,
    ) {
        for (name, topic) in changed {
            let before = match topic {
                Some(topic) => self.topics.insert(name, topic),
                None => self.topics.remove(&name),
            };
            let gone = before.filter(|before| topic.is_none_or(|topic| topic.id != before.id));

            if let Some(id) = gone
                .map(|gone| TopicId(gone.id))
                .filter(|id| self.is_read(*id))
            {
                self.deleted.insert(id);
            }
        }

        self.deleted = self
            .deleted
            .iter()
            .copied()
            .filter(|id| self.is_read(*id))
            .collect_set();
        self.purge(now, outputs);
    }

    fn loading_answer() -> ShareAnswer {
        Err(Failure::new(
            Code::CoordinatorLoadInProgress,
            "the share coordinator is loading or busy: try again",
        ))
    }

    fn not_leader_answer() -> ShareAnswer {
        Err(Failure::new(
            Code::NotCoordinator,
            "the group's share coordinator has moved: try again",
        ))
    }
}
