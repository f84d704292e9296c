//! One replica with its own clock, and the effect of each step on it. The driver and the disk come from the engine's
//! tests.

use crate::scenarios::{Disks, Scenario};
use crate::support::disk::Disk;
use crate::support::replica::{Done, Event, Replica, Wire};
use raftline_proto::ids::{Index, Membership, NodeId};
use raftline_proto::time::Monotonic;
use raftline_raft::Config;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// The three replicas, which all start as voters.
pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// An event that the search can apply to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// The message with this number in the catalog arrives.
    Receive(usize),
    /// The clock advances to the engine's deadline: a leader resends, and any other replica campaigns.
    Timeout,
    /// The leader's node briefly appears to be down. Without this event, a follower that knows a leader neither
    /// campaigns nor votes.
    SuspectLeader,
    /// The given number of unsynced log writes become durable, oldest first.
    Sync(usize),
    /// The oldest unsaved hard state becomes durable.
    Save,
    /// The replica loses all state that is not durable, and restarts. A crash that spares some writes is modelled as a
    /// `Sync` or `Save` whose messages never arrive, followed by this step.
    Crash,
    /// A client proposes this value.
    Propose(u8),
    /// An operator proposes the scenario's new voters. The other replicas become learners.
    ChangeVoters,
    /// A snapshot replaces the log through this index.
    Trim(Index),
}

/// The real engine, its disk and its clock.
pub struct Node {
    pub replica: Replica,
    now: Monotonic,
    /// The outputs and messages of the last step.
    pub done: Done,
}

impl Node {
    /// Creates a replica with an empty disk.
    pub fn new(id: NodeId, scenario: &Scenario) -> Self {
        let mut config = Config::new(id, Membership::of_voters(NODES.to_vec()), 0);
        config.pre_vote = scenario.pre_vote;

        // A range with a single value removes randomness. The search chooses whose timer fires.
        config.election_timeout_max = config.election_timeout_min + Duration::from_micros(1);
        let mut replica = Replica::new(config, Disk::default(), Monotonic::ZERO);
        replica.batch_max = scenario.batch_max;

        let mut node = Self {
            replica,
            now: Monotonic::ZERO,
            done: Done::default(),
        };
        node.connect();
        node
    }

    /// Applies one step. Panics if an assertion of the engine or the driver fails.
    pub fn take(&mut self, step: Step, scenario: &Scenario, wires: &[Wire]) {
        self.done = Done::default();
        match step {
            Step::Receive(number) => self.handle(&Event::Wire(wires[number].clone())),
            Step::Timeout => {
                self.now = self
                    .now
                    .max(self.replica.raft.deadline().expect("a timer runs"));
                self.handle(&Event::Tick);
            }
            Step::SuspectLeader => {
                let leader = self.replica.raft.leader().expect("it follows a leader");
                self.handle(&Event::PeerDown(leader));
                self.handle(&Event::PeerUp(leader));
            }
            Step::Sync(count) => self.handle(&Event::Synced(count)),
            Step::Save => self.handle(&Event::Saved),
            Step::Crash => {
                self.replica.disk.crash(0, 0);
                self.replica.restart(self.now);
                // Skip the period in which a restarted replica grants no vote, because it would hide a forgotten vote.
                self.now = self.now + self.replica.config.election_timeout_min;
                self.connect();
            }
            Step::Propose(value) => self.propose(value, None),
            Step::ChangeVoters => {
                let (voters, learners) = NODES
                    .iter()
                    .partition(|node| scenario.new_voters.contains(node));
                self.propose(
                    0,
                    Some(Membership {
                        voters,
                        learners,
                        ..Membership::default()
                    }),
                );
            }
            Step::Trim(through) => self.handle(&Event::Trim(through)),
        }

        while scenario.disks == Disks::Instant && has_unsynced(&self.replica.disk) {
            self.handle(&Event::Saved);
            self.handle(&Event::Synced(usize::MAX));
        }
    }

    /// Returns a hash that is equal for replicas that will behave identically. It hashes the derived `Debug` text,
    /// which includes every private field.
    ///
    /// Three irrelevant values are excluded: the random generator, the absolute time (times count from now),
    /// and how long ago the wait after a restart ended.
    pub fn fingerprint(&self) -> u64 {
        let text = format!("{:?}{:?}", self.replica.raft, self.replica.disk);
        let mut hasher = DefaultHasher::new();
        for part in text.split(')') {
            match part.rsplit_once('(') {
                Some((name, _)) if name.ends_with("Random") => name.hash(&mut hasher),
                Some((name, time)) if name.ends_with("Monotonic") => {
                    let ahead =
                        time.parse::<i128>().expect("a time is a number") - i128::from(self.now.0);
                    let ahead = if name.ends_with("grants_from: Monotonic") {
                        ahead.max(0)
                    } else {
                        ahead
                    };
                    (name, ahead).hash(&mut hasher);
                }
                _ => part.hash(&mut hasher),
            }
        }

        hasher.finish()
    }

    fn connect(&mut self) {
        for node in NODES {
            self.handle(&Event::PeerUp(node));
        }
    }

    /// Proposes an entry. A rejected proposal changes nothing, so the search drops the step.
    fn propose(&mut self, value: u8, membership: Option<Membership>) {
        (_, self.done) = self
            .replica
            .propose(self.now, value.into(), ENTRY_BYTES, membership);
    }

    fn handle(&mut self, event: &Event) {
        let done = self.replica.handle(self.now, event);
        self.done.outputs.extend(done.outputs);
        self.done.wires.extend(done.wires);
    }
}

/// Returns the replica's index in `NODES`.
pub fn place(id: NodeId) -> usize {
    NODES
        .iter()
        .position(|node| *node == id)
        .expect("messages go to members only")
}

/// Returns whether a crash would lose a log write or a hard state.
pub fn has_unsynced(disk: &Disk) -> bool {
    disk.unsynced() > 0 || !disk.saving.is_empty()
}

/// The size of every entry in the model. It is small enough that the limit on unacknowledged bytes is never reached.
const ENTRY_BYTES: u64 = 100;
