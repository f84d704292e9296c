//! The initial state, bounds and required situations of each search. docs/internals/testing.md lists them in a table.

use crate::node::NODES;
use crate::node::Step::{ChangeVoters, Crash, Propose, SuspectLeader, Timeout};
use crate::script::Line::{self, Converse, Deliver, Take};
use Situation::{Commit, Joint, LossInCrash, NextLeader, Reset, Settled, Truncation};
use raftline_proto::ids::{NodeId, Term};
use raftline_raft::config::PreVote;

/// One search, which is exhaustive within these bounds.
#[derive(Clone, Copy)]
pub struct Scenario {
    pub name: &'static str,
    pub script: &'static [Line],
    /// The maximum number of steps after the script.
    pub depth: u8,
    pub term_max: Term,
    pub budget: Budget,
    pub disks: Disks,
    pub pre_vote: PreVote,
    /// The maximum number of entries in one message.
    pub batch_max: usize,
    /// The voters after the membership change.
    pub new_voters: &'static [NodeId],
    /// The events that the search must cause at least once, or the run fails. Events during the setup script do not
    /// count.
    pub reaches: &'static [Situation],
}

/// How often each kind of event may occur on one path, across all replicas.
#[derive(Clone, Copy, PartialEq, Hash)]
pub struct Budget {
    pub crashes: u8,
    pub proposals: u8,
    pub changes: u8,
    pub trims: u8,
    /// The maximum number of times that a leader's resend timeout may fire.
    pub resends: u8,
}

/// When a write becomes durable.
#[derive(Clone, Copy, PartialEq)]
pub enum Disks {
    /// A write becomes durable in a separate step, so that any event can come between the write and its fsync.
    Slow,
    /// A write becomes durable in the step that issues it. A search of the same depth then gets about twice as far into
    /// the protocol.
    Instant,
}

/// An event that a search must reach at least once. Otherwise the safety properties could hold only because nothing
/// interesting happened.
#[derive(Clone, Copy)]
pub enum Situation {
    NextLeader,
    Commit,
    Truncation,
    Joint,
    Settled,
    Reset,
    LossInCrash,
}

impl Situation {
    pub const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// All scenarios, in the order in which they run.
pub const SCENARIOS: [Scenario; 7] = [
    FIGURE_8, ELECTIONS, FAILOVER, MEMBERSHIP, SNAPSHOT, PRE_VOTE, EVERYTHING,
];

const ONE: NodeId = NODES[0];
const TWO: NodeId = NODES[1];
const THREE: NodeId = NODES[2];
const ONE_CRASH: Budget = Budget {
    crashes: 1,
    proposals: 0,
    changes: 0,
    trims: 0,
    resends: 0,
};

/// The scenario that explores two terms of elections, starting from empty disks. The other scenarios override fields of
/// this one.
const ELECTIONS: Scenario = Scenario {
    name: "elections",
    script: &[],
    depth: 16,
    term_max: Term(2),
    budget: ONE_CRASH,
    disks: Disks::Slow,
    pre_vote: PreVote::Off,
    batch_max: usize::MAX,
    new_voters: &[ONE, TWO],
    reaches: &[NextLeader, Commit, Truncation, LossInCrash],
};

/// Elections with pre-vote, as in a broker. Each takes two more steps.
const PRE_VOTE: Scenario = Scenario {
    name: "pre-vote",
    depth: 11,
    disks: Disks::Instant,
    pre_vote: PreVote::On,
    reaches: &[NextLeader, Commit, Truncation],
    ..ELECTIONS
};

/// The scenario that allows one event of each kind, starting from empty disks.
const EVERYTHING: Scenario = Scenario {
    name: "everything",
    depth: 11,
    budget: Budget {
        crashes: 1,
        proposals: 1,
        changes: 1,
        trims: 1,
        resends: 1,
    },
    disks: Disks::Instant,
    reaches: &[NextLeader, Commit, Truncation, Joint, Settled, Reset],
    ..ELECTIONS
};

/// Node 1 leads and has just accepted a proposal that is not durable on any disk yet.
const FAILOVER: Scenario = Scenario {
    name: "failover",
    script: &[Take(ONE, Timeout), Converse(&NODES), Take(ONE, Propose(9))],
    depth: 12,
    budget: Budget {
        crashes: 2,
        ..ONE_CRASH
    },
    ..ELECTIONS
};

/// The scenario in which node 1 leads and has just proposed node 3 as the only voter. The old and new majorities need
/// not overlap, and node 1 must transfer its leadership.
const MEMBERSHIP: Scenario = Scenario {
    name: "membership",
    script: &[
        Take(ONE, Timeout),
        Converse(&NODES),
        Take(ONE, ChangeVoters),
    ],
    depth: 13,
    new_voters: &[THREE],
    reaches: &[NextLeader, Commit, Truncation, Joint, Settled, LossInCrash],
    ..ELECTIONS
};

/// Nodes 1 and 2 have committed two entries, and node 3 has received nothing.
const SNAPSHOT: Scenario = Scenario {
    name: "snapshot",
    script: &[
        Take(ONE, Timeout),
        Converse(&[ONE, TWO]),
        Take(ONE, Propose(9)),
        Converse(&[ONE, TWO]),
    ],
    depth: 11,
    budget: Budget {
        trims: 1,
        resends: 1,
        ..ONE_CRASH
    },
    reaches: &[NextLeader, Commit, Reset, LossInCrash],
    ..ELECTIONS
};

/// Figure 8 of the Raft paper, which catches a leader that commits an older term's entry by counting replicas. It needs
/// four terms.
const FIGURE_8: Scenario = Scenario {
    name: "figure-8",
    script: &[
        // All hold entry 1.1. Only node 1 gets 1.2.
        Take(ONE, Timeout),
        Converse(&NODES),
        Take(ONE, Propose(9)),
        Take(ONE, Crash),
        // Node 3 wins term 2. Only node 3 gets 2.2.
        Take(TWO, SuspectLeader),
        Take(THREE, SuspectLeader),
        Take(THREE, Timeout),
        Deliver(THREE, ONE),
        Deliver(THREE, TWO),
        Deliver(TWO, THREE),
        // Node 1 wins term 3. Only node 1 gets 3.3.
        Take(ONE, Timeout),
        Deliver(ONE, TWO),
        Deliver(TWO, ONE),
    ],
    depth: 10,
    term_max: Term(4),
    budget: Budget {
        resends: 1,
        ..ONE_CRASH
    },
    disks: Disks::Instant,
    batch_max: 1,
    reaches: &[NextLeader, Commit, Truncation],
    ..ELECTIONS
};
