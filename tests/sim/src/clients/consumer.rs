//! A consumer that reads a partition from its start, one fetch at a time. After switching nodes, it first asks for the
//! end offset of the leader epoch that it last read (KIP-320). If that offset is below the consumer's position, records
//! that it has read were lost, and the run fails.

use std::time::Duration;

use bytes::Bytes;
use raftline_executor::payload::OutReply;
use raftline_proto::batch::{self, BatchHeader};
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{FetchError, OffsetQuery, Reply};

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::random::Odds;

/// A client that fetches all records of one partition in order.
#[derive(Debug)]
pub struct Consumer {
    group: GroupId,
    next: Offset,
    leader: Option<NodeId>,
    /// The leader epoch of the last record read.
    epoch: Option<Term>,
    /// The latest leader term that an error response has named. The consumer sends it with each fetch, and a response
    /// must not hold records of a later term.
    known_term: Option<Term>,
    /// The node that has confirmed that the log was not truncated below the consumer's position (KIP-320). The consumer
    /// fetches only from this node.
    validated: Option<NodeId>,
    in_flight: Option<PendingFetch>,
    next_tag: u64,
    /// The time of the next request.
    ask_at: Monotonic,
    /// Whether records may be deleted before this consumer reads them.
    records: RecordLifetime,
    isolation: Isolation,
}

/// The request that is in flight.
#[derive(Clone, Copy, Debug)]
struct PendingFetch {
    tag: u64,
    since: Monotonic,
    to: NodeId,
}

/// Whether a partition's records can be deleted during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordLifetime {
    /// Records are kept for the whole run.
    Permanent,
    /// An operator or retention may delete the oldest records. The checkers, not the consumer, verify that only the
    /// right records are deleted.
    Deletable,
}

impl Consumer {
    /// Creates a consumer that starts at time `now`, from offset 0.
    #[must_use]
    pub fn new(
        group: GroupId,
        now: Monotonic,
        records: RecordLifetime,
        isolation: Isolation,
    ) -> Self {
        Self {
            group,
            next: Offset::ZERO,
            leader: None,
            epoch: None,
            known_term: None,
            validated: None,
            in_flight: None,
            next_tag: 0,
            ask_at: now,
            records,
            isolation,
        }
    }

    /// Returns the Raft group of the partition that this consumer reads.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    #[must_use]
    pub fn isolation(&self) -> Isolation {
        self.isolation
    }

    /// Returns the next offset to read.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.next
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if let Some(PendingFetch { since, .. }) = self.in_flight
            && since + around.timeout + WAIT <= around.now
        {
            self.in_flight = None;
            self.leader = None;
        }

        if self.in_flight.is_none() && self.ask_at <= around.now {
            self.ask(around, output);
        }

        output.wake_at(if self.in_flight.is_some() {
            around.now + around.timeout + WAIT
        } else {
            self.ask_at
        });
    }

    fn ask(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        let to = around.node_or_any(self.leader);
        self.leader = Some(to);
        self.next_tag += 1;
        self.in_flight = Some(PendingFetch {
            tag: self.next_tag,
            since: around.now,
            to,
        });

        if let Some(epoch) = self.epoch.filter(|_| self.validated != Some(to)) {
            let ask = Request::Offset {
                group: self.group,
                query: OffsetQuery::EndOfTerm(epoch),
            };
            output.calls.push(Call {
                tag: self.next_tag,
                to,
                ask,
            });

            return;
        }

        let bytes_max = around.rng.between(1, 16 << 10);
        let ask = Request::Fetch {
            group: self.group,
            from: self.next,
            known_term: self.known_term,
            bytes_min: around.rng.between(1, 400),
            bytes_max,
            wait: around.rng.span(Duration::ZERO, WAIT),
            isolation: self.isolation,
        };

        // Sometimes fetch from another node, as if redirected to a follower in the same rack.
        let to = if around.rng.hit(Odds::percent(10)) {
            around.node_or_any(None)
        } else {
            to
        };
        self.in_flight = Some(PendingFetch {
            tag: self.next_tag,
            since: around.now,
            to,
        });

        output.calls.push(Call {
            tag: self.next_tag,
            to,
            ask,
        });
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        reply: Option<OutReply>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        let Some(PendingFetch { to, .. }) = self.in_flight.filter(|under_way| under_way.tag == tag)
        else {
            return;
        };

        self.in_flight = None;
        self.ask_at = around.backoff();
        output.wake_at(self.ask_at);

        if let Some(OutReply::Shard(Reply::Fetched(Err(FetchError::NotLeader { term, .. })))) =
            &reply
        {
            self.known_term = self.known_term.max(Some(*term));
        }

        match reply {
            Some(OutReply::Fetched(fetched)) => self.read(&fetched.batches, output),
            Some(OutReply::Shard(Reply::Fetched(Ok(_)))) => {}
            Some(OutReply::EndOfTerm { found, start }) => {
                self.validated = Some(to);
                self.validate(found.map_or(start, |(_, end)| end), output);
            }
            // After an error from a follower, go back to the known leader.
            Some(OutReply::Shard(Reply::Fetched(Err(error))))
                if self.leader != Some(to)
                    && !matches!(error, FetchError::OffsetOutOfRange { .. }) => {}
            Some(OutReply::Shard(Reply::Fetched(Err(error)) | Reply::Offset(Err(error)))) => {
                self.validated = None;
                self.on_error(&error, output);
            }
            _ => self.leader = None,
        }
    }

    /// Fails the run if `end`, the end offset of the last leader epoch read, is below the consumer's position. That
    /// would mean that records were lost after they were consumed.
    fn validate(&self, end: Offset, output: &mut ClientOutput) {
        if end < self.next {
            output.violation = Some(format!(
                "a consumer of group {} at offset {} is told that its leader's part of the log ends at {end}",
                self.group, self.next
            ));
        }
    }

    fn read(&mut self, parts: &[Bytes], output: &mut ClientOutput) {
        for part in parts {
            let mut rest = part.clone();
            while let Some(next) = batch::next(&rest) {
                match next
                    .and_then(|one| BatchHeader::decode(&one).map(|header| (one.len(), header)))
                {
                    Ok((length, header)) => {
                        self.next = self.next.max(header.next_offset());
                        let epoch = u64::try_from(header.leader_epoch).ok().map(Term);
                        if let Some((served, known)) = epoch
                            .zip(self.known_term)
                            .filter(|(served, known)| served > known)
                        {
                            output.violation = Some(format!(
                                "a consumer of group {} that knows leader epoch {known} was served records of epoch {served}",
                                self.group
                            ));
                        }

                        self.epoch = self.epoch.max(epoch);
                        rest = rest.slice(length..);
                    }
                    Err(error) => {
                        output.violation = Some(format!(
                            "a consumer of group {} was served garbage: {error}",
                            self.group
                        ));
                        return;
                    }
                }
            }
        }
    }

    fn on_error(&mut self, error: &FetchError, output: &mut ClientOutput) {
        match error {
            FetchError::NotLeader { leader, .. } => self.leader = *leader,
            // A replica that cannot read its log is closed, which is checked elsewhere. Another one will lead soon.
            FetchError::UnknownGroup
            | FetchError::Busy
            | FetchError::Storage(_)
            | FetchError::NotYet => self.leader = None,
            FetchError::OffsetOutOfRange { start_offset, .. }
                if self.records == RecordLifetime::Deletable && *start_offset > self.next =>
            {
                // Skip to the new start. The last epoch read says nothing about the records there.
                self.next = *start_offset;
                self.epoch = None;
            }
            // The consumer only uses offsets and terms that it got from the cluster, so these errors are bugs.
            FetchError::OffsetOutOfRange { .. } | FetchError::UnknownTerm { .. } => {
                output.violation = Some(format!(
                    "a consumer of group {} at offset {} is told {error:?}",
                    self.group, self.next
                ));
            }
        }
    }
}

/// The longest time that a fetch waits for records.
const WAIT: Duration = Duration::from_millis(200);
