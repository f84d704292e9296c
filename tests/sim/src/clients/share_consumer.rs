//! A consumer of a share group. It accepts, releases, rejects, renews and forgets records at random, and sometimes
//! acknowledges records that it does not hold.

use std::collections::BTreeSet;
use std::time::Duration;

use raftline_coordinators::shares::queue::{Acknowledgement, AcquiredRange, Holder, Verdict};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;

use super::{Call, ClientEnv, ClientOutput, Request, Response};
use crate::plan::ShareLoad;
use crate::random::Odds;

/// A request that acknowledges records and fetches more, like ShareFetch.
#[derive(Clone, Debug)]
pub struct ShareCall {
    pub holder: Holder,
    /// The consumer's previous session, whose connection the broker now sees closing.
    pub closed: Option<Holder>,
    pub acknowledgements: Vec<Acknowledgement>,
    pub records_max: usize,
}

/// A worker with one request in flight. After any failure it starts a new session, and forgets its records.
#[derive(Debug)]
pub struct ShareConsumer {
    load: ShareLoad,
    /// The current session. The consumer's name is in the upper bits.
    holder: Holder,
    closed: Option<Holder>,
    leader: Option<NodeId>,
    held: BTreeSet<u64>,
    tag: u64,
    /// When the request in flight times out.
    deadline: Option<Monotonic>,
}

impl ShareConsumer {
    #[must_use]
    pub const fn new(name: u64, load: ShareLoad) -> Self {
        Self {
            load,
            holder: Holder(name << 32),
            closed: None,
            leader: None,
            held: BTreeSet::new(),
            tag: 0,
            deadline: None,
        }
    }

    pub fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        match self.deadline {
            Some(deadline) if around.now < deadline => return output.wake_at(deadline),
            Some(_) => self.start_session(around),
            // This finds a new leader while other consumers still use the old one.
            None if !around.faults_ended && around.rng.hit(Odds::percent(6)) => {
                self.start_session(around)
            }
            None => {}
        }

        let call = ShareCall {
            holder: self.holder,
            closed: self.closed.take(),
            acknowledgements: self.decide(around),
            records_max: if around.faults_ended {
                500
            } else {
                around.rng.index_through(30)
            },
        };

        let to = around.node_or_any(self.leader);
        let deadline = around.now + around.timeout;
        self.tag += 1;
        self.leader = Some(to);
        self.deadline = Some(deadline);
        output.calls.push(Call {
            tag: self.tag,
            to,
            ask: Request::Share(Box::new(call)),
        });

        output.wake_at(deadline);
    }

    pub fn on_response(
        &mut self,
        tag: u64,
        response: Option<Response>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if tag != self.tag || self.deadline.take().is_none() {
            return;
        }
        let Some(Response::Share(acquired)) = response else {
            self.start_session(around);
            return output.wake_at(around.backoff());
        };

        self.held.extend(
            acquired
                .iter()
                .flat_map(|AcquiredRange { offsets, .. }| offsets.clone()),
        );

        let pause = match around.faults_ended {
            true if acquired.is_empty() => Duration::from_millis(10),
            true => Duration::ZERO,
            // A stall outlasts the locks.
            false if around.rng.hit(Odds::percent(2)) => self.load.lock * 3 / 2,
            false => around.rng.around(self.load.pause),
        };
        output.wake_at(around.now + pause);
    }

    fn start_session(&mut self, around: &mut ClientEnv<'_>) {
        self.closed = Some(self.holder);
        self.holder.0 += 1;
        self.held.clear();
        self.leader = self.leader.filter(|_| around.rng.hit(Odds::percent(20)));
    }

    fn decide(&mut self, around: &mut ClientEnv<'_>) -> Vec<Acknowledgement> {
        let stray = self
            .held
            .last()
            .map(|last| last + 1)
            .filter(|_| !around.faults_ended && around.rng.hit(Odds::percent(5)));
        let mut acknowledgements = Vec::new();
        self.held.retain(|offset| {
            let verdict = match if around.faults_ended {
                99
            } else {
                around.rng.between(0, 99)
            } {
                0 => return false,
                1..6 => return true,
                6..10 => Verdict::Renew,
                10..14 => Verdict::Reject,
                14..24 => Verdict::Release(None),
                24..28 => Verdict::Release(Some(self.load.backoff * 3)),
                _ => Verdict::Accept,
            };

            acknowledgements.push(Acknowledgement {
                offsets: *offset..=*offset,
                verdict,
            });
            verdict == Verdict::Renew
        });

        acknowledgements.extend(stray.map(|offset| Acknowledgement {
            offsets: offset..=offset,
            verdict: Verdict::Accept,
        }));
        acknowledgements
    }
}
