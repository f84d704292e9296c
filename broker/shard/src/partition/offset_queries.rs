//! Queries that a leader may answer only after a majority has confirmed that it still leads: the log's start and end
//! offsets, the end of a leader epoch, and whether an offset is out of range.
//!
//! A leader's high watermark can be too low in two ways. A new leader does not know the commit index until an entry of
//! its own term commits, and consumers would conclude that records were lost. A deposed leader that was partitioned or
//! paused does not know what its successor has acknowledged, and consumers would conclude that their position is
//! invalid.
//!
//! So a query waits until a majority has confirmed the leader after the query arrived, and an entry of the leader's
//! term has committed. While a majority is up, an ordinary fetch needs only the second condition, because the records
//! that it returns are committed anyway.

use super::Partition;
use super::fetch::WaitPolicy;
use crate::group::context::Context;
use crate::group::status::RaftStatus;
use crate::group::tail::Tail;
use crate::limits::PARKED_QUERIES_MAX;
use crate::types::{Effect, FetchError, FetchRequest, FindBy, OffsetQuery, Reply, RequestId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::types::Round;

/// A request that may be answered only after a majority has confirmed that this replica still leads.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaderQuery {
    /// A fetch that must wait until a majority confirms that this replica still leads. Either its offset may be out of
    /// range, or the leader does not know its commit index yet or cannot reach a majority.
    Fetch(FetchRequest),
    /// A query for an offset.
    Offset(RequestId, OffsetQuery),
}

/// The queries that wait for a majority to confirm that this replica still leads.
///
/// Invariant: `by_request` and `by_deadline` have exactly one item for each item of `waiting`.
#[derive(Debug, Default)]
pub(crate) struct ParkedQueries {
    /// The waiting queries and their deadlines. The leader numbers its requests for a majority to confirm that it still
    /// leads, and the key starts with the number that each query waits for.
    waiting: BTreeMap<(Round, RequestId), (LeaderQuery, Monotonic)>,
    by_request: BTreeMap<RequestId, Round>,
    by_deadline: BTreeSet<(Monotonic, Round, RequestId)>,
    /// The number of this leader's latest request to confirm its leadership that a majority has acknowledged in the
    /// current term.
    confirmed: Round,
}

impl ParkedQueries {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the total size of the internal collections, for leak checks.
    pub fn footprint(&self) -> usize {
        self.waiting.len() + self.by_request.len() + self.by_deadline.len()
    }

    pub fn first_deadline(&self) -> Option<Monotonic> {
        self.by_deadline.first().map(|(deadline, _, _)| *deadline)
    }

    fn park(&mut self, question: LeaderQuery, round: Round, deadline: Monotonic) {
        let request = question.request();
        self.by_request.insert(request, round);
        self.by_deadline.insert((deadline, round, request));
        self.waiting.insert((round, request), (question, deadline));
    }

    fn take(&mut self, key: (Round, RequestId)) -> Option<LeaderQuery> {
        let (question, deadline) = self.waiting.remove(&key)?;
        self.by_request.remove(&key.1);
        self.by_deadline.remove(&(deadline, key.0, key.1));

        if self.waiting.is_empty() {
            // Free the root nodes that empty B-trees keep, since most groups are idle.
            *self = Self {
                confirmed: self.confirmed,
                ..Self::default()
            };
        }

        Some(question)
    }

    fn take_confirmed(&mut self) -> Option<LeaderQuery> {
        let key = *self.waiting.first_key_value()?.0;
        if key.0 <= self.confirmed {
            self.take(key)
        } else {
            None
        }
    }

    fn take_overdue(&mut self, now: Monotonic) -> Option<(Round, LeaderQuery)> {
        let (deadline, round, request) = *self.by_deadline.first()?;
        if deadline > now {
            return None;
        }
        Some((round, self.take((round, request))?))
    }

    fn take_request(&mut self, request: RequestId) -> Option<LeaderQuery> {
        let round = *self.by_request.get(&request)?;
        self.take((round, request))
    }

    fn take_any(&mut self) -> Option<LeaderQuery> {
        let key = *self.waiting.first_key_value()?.0;
        self.take(key)
    }
}

impl LeaderQuery {
    fn request(&self) -> RequestId {
        match self {
            Self::Fetch(want) => want.request,
            Self::Offset(request, _) => *request,
        }
    }

    /// Returns the effect that fails this query with `why`.
    pub fn refuse<P>(&self, why: FetchError) -> Effect<P> {
        let reply = match self {
            Self::Fetch(_) => Reply::Fetched(Err(why)),
            Self::Offset(..) => Reply::Offset(Err(why)),
        };
        Effect::Reply {
            request: self.request(),
            reply,
        }
    }
}

/// Returns whether a fetch must wait for a majority to confirm this leader. One such case is a leader that cannot reach
/// a majority: it will soon be replaced, and its high watermark would lag behind its successor's.
pub(crate) fn needs_confirmed_leader<P>(want: &FetchRequest, context: &Context<'_, '_, P>) -> bool {
    let tail = context.tail();
    context.status().is_some_and(|status| {
        status.leads()
            && (want.from > tail.end_offset()
                || !status.has_quorum()
                || !is_commit_applied(&status, tail))
    })
}

impl Partition {
    /// Handles a client's offset query.
    pub fn list_offset<P>(
        &mut self,
        request: RequestId,
        query: OffsetQuery,
        context: &mut Context<'_, '_, P>,
    ) {
        let question = LeaderQuery::Offset(request, query);

        // This query confirms a state machine's reads, and its topic may have been deleted and created again.
        if matches!(query, OffsetQuery::LatestIn(_)) && context.admission().has_stale_metadata {
            let why = FetchError::NotLeader {
                leader: None,
                term: context.term(),
            };
            return context.effect(question.refuse(why));
        }

        self.park_query(question, context);
    }

    /// Makes a query wait until a majority has confirmed that this replica still leads.
    pub fn park_query<P>(&mut self, question: LeaderQuery, context: &mut Context<'_, '_, P>) {
        let refusal = match context.read_access() {
            Err(why) => Some(why),
            Ok((status, _, _)) if !status.leads() => Some(status.not_leader_fetch()),
            Ok(_) => (self.queries.len() >= PARKED_QUERIES_MAX).then_some(FetchError::Busy),
        };
        if let Some(why) = refusal {
            context.effect(question.refuse(why));
            return;
        }

        if context.has_lease() {
            self.queries
                .park(question, self.queries.confirmed, context.now().monotonic);
            self.answer_queries(context);
            return;
        }

        let Some(round) = context.confirm() else {
            let why = FetchError::NotLeader {
                leader: context.leader(),
                term: context.term(),
            };
            context.effect(question.refuse(why));
            return;
        };

        let now = context.now().monotonic;
        let waits = context.config().timings.election_max * 2;
        let deadline = match question {
            // Wait less than an offset query does, because the request's other partitions wait for this answer.
            LeaderQuery::Fetch(want) => (now + waits / 2).max(want.deadline),
            LeaderQuery::Offset(..) => now + waits,
        };
        self.queries.park(question, round, deadline);
    }

    /// Records that a majority has acknowledged this leader's requests to confirm its leadership, up to the request
    /// numbered `through`. Answers the queries that waited for them.
    pub fn confirmed<P>(&mut self, through: Round, context: &mut Context<'_, '_, P>) {
        self.queries.confirmed = through;
        self.answer_queries(context);
    }

    /// Answers the queries for which a majority has confirmed that this replica still leads, once it knows the commit
    /// index.
    pub fn answer_queries<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let group = context.id();
        let policy = WaitPolicy::now(context);
        let Ok((status, tail, effects)) = context.read_access() else {
            return;
        };
        if !is_commit_applied(&status, tail) {
            return;
        }

        while let Some(question) = self.queries.take_confirmed() {
            match question {
                LeaderQuery::Fetch(want) => {
                    self.serve(want, policy(want.deadline), &status, tail, effects)
                }
                LeaderQuery::Offset(request, query) => {
                    effects.push(self.find_offset((group, request), query, status.term(), tail));
                }
            }
        }
    }

    /// Answers an offset query from this replica's local state, without confirming leadership.
    pub fn peek_offset<P>(
        &self,
        request: RequestId,
        query: OffsetQuery,
        context: &mut Context<'_, '_, P>,
    ) {
        let group = context.id();
        match context.read_access() {
            Ok((status, tail, effects)) => {
                effects.push(self.find_offset((group, request), query, status.term(), tail));
            }
            Err(why) => context.effect(LeaderQuery::Offset(request, query).refuse(why)),
        }
    }
}

/// Returns whether this leader knows the commit index and has applied all entries through it. Raft's commit index can
/// be ahead of the applied entries while its outputs are being processed.
fn is_commit_applied(status: &RaftStatus<'_>, tail: &Tail) -> bool {
    status.knows_commit() && tail.applied() >= status.commit
}

impl Partition {
    /// Returns the effect that answers an offset query: a reply, or a search of the log.
    fn find_offset<P>(
        &self,
        (group, request): (GroupId, RequestId),
        query: OffsetQuery,
        term: Term,
        tail: &Tail,
    ) -> Effect<P> {
        let reply = |offset| Effect::Reply {
            request,
            reply: Reply::Offset(Ok(offset)),
        };

        let find_local = |by| {
            let from = tail.local_start();
            let up_to = tail.high_watermark();
            Effect::FindOffset {
                request,
                group,
                by,
                from,
                up_to,
            }
        };

        let find = |by| match tail.has_remote_records() {
            true => self.remote_reply(request, tail),
            false => find_local(by),
        };

        match query {
            OffsetQuery::Tiers => self.remote_reply(request, tail),
            OffsetQuery::Local(by) => find_local(by),
            OffsetQuery::Earliest => reply(tail.start_offset()),
            OffsetQuery::LastStable => reply(self.last_stable_offset(tail)),
            OffsetQuery::LatestIn(asked) if asked != term => LeaderQuery::Offset(request, query)
                .refuse(FetchError::NotLeader { leader: None, term }),
            OffsetQuery::Latest | OffsetQuery::LatestIn(_) => reply(tail.high_watermark()),
            OffsetQuery::AtOrAfter(timestamp) => find(FindBy::AtOrAfter(timestamp)),
            OffsetQuery::EndOfTerm(asked) if asked > term => {
                let why = FetchError::UnknownTerm { asked, term };
                Effect::Reply {
                    request,
                    reply: Reply::Offset(Err(why)),
                }
            }
            OffsetQuery::EndOfTerm(asked) => find(FindBy::EndOfTerm(asked)),
            OffsetQuery::MaxTimestamp => find(FindBy::MaxTimestamp),
        }
    }

    /// Forgets which request to confirm this leadership a majority last acknowledged, because those requests are
    /// numbered anew in each term.
    pub fn forget_rounds(&mut self) {
        self.queries.confirmed = Round(0);
    }

    /// Fails all waiting queries with `why`.
    pub fn refuse_queries<P>(&mut self, why: &FetchError, effects: &mut Vec<Effect<P>>) {
        while let Some(question) = self.queries.take_any() {
            effects.push(question.refuse(why.clone()));
        }
    }

    /// Fails a fetch with `NotYet` if it is still waiting for a majority to confirm this leader, because its client
    /// wants an answer now.
    pub fn complete_query<P>(&mut self, request: RequestId, effects: &mut Vec<Effect<P>>) {
        if let Some(question) = self.queries.take_request(request) {
            effects.push(question.refuse(FetchError::NotYet));
        }
    }

    /// Fails the queries whose deadline has passed.
    pub fn time_out_queries<P>(
        &mut self,
        now: Monotonic,
        status: &RaftStatus<'_>,
        effects: &mut Vec<Effect<P>>,
    ) {
        while let Some((round, question)) = self.queries.take_overdue(now) {
            let why = match round <= self.queries.confirmed {
                // Leadership is confirmed, but the leader's first entry has not committed.
                true => FetchError::NotYet,
                // No majority confirmed this replica's leadership in time.
                false => FetchError::NotLeader {
                    leader: None,
                    term: status.term(),
                },
            };
            effects.push(question.refuse(why));
        }
    }
}
