//! Sends offset queries to shards, and reports the queries and their results to the checkers.

use std::time::Duration;

use raftline_executor::payload::{OutReply, Payload};
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_shard::types::{Assurance, Event, OffsetQuery, Reply, RequestId};

use super::World;
use crate::facts::{Fact, Life, QueryKind, QueryResult};
use crate::marks::Mark;
use crate::trace::{Place, mix};

impl World {
    /// Reports the arrival of an offset query to the checkers, which then require a result no lower than the offsets
    /// known at this moment. Returns the event that passes the query to the shard.
    pub(super) fn ask_offset(
        &mut self,
        request: RequestId,
        group: GroupId,
        query: OffsetQuery,
    ) -> Event<Payload> {
        if let Some(query) = queried(query) {
            self.judge.fact(&Fact::OffsetQueried {
                question: request.0,
                group,
                query,
            });
        }

        // Half of the queries for the end offset read it from the local replica, after a read barrier.
        if query == OffsetQuery::Latest && self.rng.coin() {
            return Event::Barrier {
                request,
                group,
                assurance: Assurance::Lease,
            };
        }

        Event::ListOffset {
            request,
            group,
            query,
        }
    }

    /// Reports a query's result as it leaves the node.
    pub(super) fn report_offset(
        &mut self,
        life: Life,
        (request, since): (RequestId, Monotonic),
        group: GroupId,
        query: OffsetQuery,
        reply: &OutReply,
    ) {
        let answer = match (query, reply) {
            (_, OutReply::Shard(Reply::Assured(Ok((assurance, end))))) => {
                let Some(replica) = self.describe(life, self.shard_of(group), group) else {
                    return;
                };

                match assurance {
                    Assurance::Lease => self.mark(Mark::LeaseRead),
                    Assurance::ReadIndex if replica.leader != Some(life.node) => {
                        self.mark(Mark::FollowerReadIndex)
                    }
                    Assurance::ReadIndex => {}
                }

                QueryResult::End(*end)
            }
            (OffsetQuery::Earliest, OutReply::Shard(Reply::Offset(Ok(start)))) => {
                QueryResult::Start(*start)
            }
            (OffsetQuery::Latest, OutReply::Shard(Reply::Offset(Ok(end)))) => {
                QueryResult::End(*end)
            }
            (
                OffsetQuery::EndOfTerm(_),
                OutReply::EndOfTerm {
                    found: Some((term, end)),
                    ..
                },
            ) => QueryResult::EndOfTerm(*term, *end),
            // The term precedes the log, so its readers continue at the log's start.
            (OffsetQuery::EndOfTerm(term), OutReply::EndOfTerm { found: None, start }) => {
                QueryResult::EndOfTerm(term, *start)
            }
            _ => return,
        };

        if self.heap.now().since(since) > Duration::from_micros(500) {
            self.mark(Mark::QuestionParked);
        }

        if matches!(
            (answer, reply),
            (
                QueryResult::EndOfTerm(..),
                OutReply::EndOfTerm { found: Some(_), .. }
            )
        ) {
            self.mark(Mark::EpochValidated);
        }

        let (kind, offset) = match answer {
            QueryResult::Start(offset) => (1, offset),
            QueryResult::End(offset) => (2, offset),
            QueryResult::EndOfTerm(term, offset) => (mix(term.0), offset),
        };
        self.trace(Place::at(life.node, group), "told", kind ^ offset.0, || {
            format!("{answer:?}")
        });

        self.judge.fact(&Fact::OffsetReturned {
            question: request.0,
            life,
            group,
            answer,
        });
    }
}

fn queried(query: OffsetQuery) -> Option<QueryKind> {
    match query {
        OffsetQuery::Earliest => Some(QueryKind::Start),
        OffsetQuery::Latest => Some(QueryKind::End),
        OffsetQuery::EndOfTerm(term) => Some(QueryKind::EndOfTerm(term)),
        OffsetQuery::LastStable
        | OffsetQuery::LatestIn(_)
        | OffsetQuery::AtOrAfter(_)
        | OffsetQuery::Tiers
        | OffsetQuery::Local(_)
        | OffsetQuery::MaxTimestamp => None,
    }
}
