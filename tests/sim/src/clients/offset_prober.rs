//! A client that queries a partition's start offset, end offset and the end offsets of leader epochs. It asks the known
//! leader, and also other nodes that may wrongly believe that they lead. It sometimes fetches from the middle of the
//! log too, because other clients may never read that part again. The checkers verify the responses.

use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{FetchError, OffsetQuery, Reply};

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::random::Odds;

/// A client that sends random queries about one partition.
#[derive(Debug)]
pub struct OffsetProber {
    group: GroupId,
    pause: Duration,
    isolation: Isolation,
    leader: Option<NodeId>,
    /// The latest term seen in a response.
    term: Term,
    /// The highest offset seen in a response.
    end: Offset,
    /// The offset at which the client's last fetch ended, if its next fetch continues from there.
    reads_on: Option<Offset>,
    next_tag: u64,
}

impl OffsetProber {
    /// Creates a client that sends a query every `pause` on average.
    #[must_use]
    pub fn new(group: GroupId, pause: Duration, isolation: Isolation) -> Self {
        Self {
            group,
            pause,
            isolation,
            leader: None,
            term: Term(1),
            end: Offset::ZERO,
            reads_on: None,
            next_tag: 0,
        }
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if around.faults_ended {
            return;
        }

        let group = self.group;
        let about = |query| Request::Offset { group, query };
        let reads_on = self.reads_on.take();
        let ask = match around.rng.between(0, 5) {
            _ if let Some(from) = reads_on => self.read(from, around),
            0 => about(OffsetQuery::Earliest),
            1 => about(OffsetQuery::EndOfTerm(Term(
                around.rng.between(1, self.term.0 + 1),
            ))),
            2 | 3 => about(OffsetQuery::Latest),
            _ => self.read(Offset(around.rng.between(0, self.end.0)), around),
        };

        self.next_tag += 1;
        let known = self.leader.filter(|_| around.rng.hit(Odds::percent(70)));
        let to = around.node_or_any(known);
        output.calls.push(Call {
            tag: self.next_tag,
            to,
            ask,
        });

        output.wake_at(around.now + around.rng.around(self.pause));
    }

    fn read(&self, from: Offset, around: &mut ClientEnv<'_>) -> Request {
        let bytes_max = around.rng.between(1, 4096);
        Request::Fetch {
            group: self.group,
            from,
            known_term: None,
            bytes_min: 0,
            bytes_max,
            wait: Duration::ZERO,
            isolation: self.isolation,
        }
    }

    pub(super) fn on_response(&mut self, reply: Option<OutReply>) {
        match reply {
            Some(OutReply::Shard(Reply::Offset(Err(FetchError::NotLeader { leader, term })))) => {
                self.leader = leader;
                self.term = self.term.max(term);
            }
            Some(OutReply::EndOfTerm {
                found: Some((term, _)),
                ..
            }) => self.term = self.term.max(term),
            Some(OutReply::Shard(Reply::Offset(Ok(offset)))) => self.end = self.end.max(offset),
            Some(OutReply::Fetched(found)) => {
                let last = found
                    .batches
                    .last()
                    .and_then(|last| BatchHeader::decode(last).ok());
                self.reads_on = last
                    .map(|last| last.next_offset())
                    .filter(|next| *next < self.end);
            }
            Some(OutReply::EndOfTerm { .. }) => {}
            _ => self.leader = None,
        }
    }
}
