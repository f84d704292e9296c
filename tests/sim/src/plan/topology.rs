//! The parts of a plan that concern cluster membership, the placement of replicas and leaders, and the loss of disks.

use super::{Fault, Plan};
use crate::random::{Odds, Random};

impl Plan {
    /// Returns whether this run injects `fault`.
    #[must_use]
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.iter().any(|(drawn, _)| *drawn == fault)
    }

    /// In half of the runs, makes leadership return to preferred replicas, with a delay short enough for that to happen
    /// within the run.
    pub(super) fn draw_preferred_leaders(&mut self, rng: &mut Random) {
        let scale = self.timings.election_max;
        self.timings.preferred_after = rng.coin().then(|| rng.span(scale, scale * 10));
        self.timings.voter_replaced_after = Some(rng.span(scale, scale * 5));
    }

    /// In half of the runs, enables leader leases and lets clocks drift by as much as the leases allow.
    pub(super) fn draw_leases(&mut self, rng: &mut Random) {
        // With `retention.ms`, a monotonic clock that outruns the wall clock would be mistaken for a clock jump.
        let drift_max = if self.upkeep.retention_ms_max().is_some() || self.is_watched {
            0
        } else {
            20
        };
        self.timings.clock_drift_percent = rng
            .coin()
            .then(|| u8::try_from(rng.between(0, drift_max)).expect("small"));
    }

    /// In some runs, starts the cluster with only some of its nodes.
    pub(super) fn draw_joining(&mut self, rng: &mut Random) {
        if self.nodes > 1 && rng.hit(Odds::percent(25)) {
            self.founders = u32::try_from(rng.between(1, u64::from(self.nodes) - 1)).expect("few");
            if self.founders == 1 {
                // A sole founder would commit before any peer could detect that its disk was rolled back.
                self.faults.retain(|(fault, _)| *fault != Fault::WrongDisk);
            }
        }
    }

    /// In some runs with more than one node, restarts nodes with rolled-back or incomplete disks.
    pub(super) fn draw_wrong_disks(&mut self, rng: &mut Random) {
        if self.nodes > 1 && rng.hit(Odds::percent(20)) {
            let mean = rng.span(self.safety / 25, self.safety / 8);
            self.faults.push((Fault::WrongDisk, mean));
        }
    }

    /// In some runs, makes nodes lose their disks permanently.
    pub(super) fn draw_lost_disks(&mut self, rng: &mut Random) {
        if self.nodes < 3 || self.is_watched || !rng.hit(Odds::percent(20)) {
            return;
        }

        // A lost disk together with a damaged one could lose a majority.
        self.faults
            .retain(|(fault, _)| !matches!(fault, Fault::Rot | Fault::WrongDisk));
        self.faults
            .push((Fault::LostDisk, rng.span(self.safety / 15, self.safety / 4)));

        if self.nodes > 3 && rng.hit(Odds::percent(75)) {
            self.faults.push((
                Fault::Retirement,
                rng.span(self.safety / 10, self.safety / 3),
            ));
        }
    }

    /// In some runs without other disk damage, enables one of two kinds of fault: a node loses its stored Raft terms
    /// and votes, or a majority is lost and an operator must recover from one replica.
    pub(super) fn draw_lost_votes(&mut self, rng: &mut Random) {
        let has_damage = [Fault::Rot, Fault::WrongDisk, Fault::LostDisk]
            .into_iter()
            .any(|fault| self.has(fault));
        if self.founders < 3 || self.is_watched || has_damage || rng.coin() {
            return;
        }

        let fault = if self.upkeep.moving.is_none() && rng.coin() {
            Fault::LostMajority
        } else {
            Fault::LostVotes
        };

        // The survivor must hold every partition, and no new topic may need three replicas in the meantime.
        let one_has_all = self.nodes == 3 && self.upkeep.meddling.is_none();
        let fault = if fault == Fault::LostMajority && one_has_all && rng.coin() {
            Fault::LostBrokers
        } else {
            fault
        };

        if fault == Fault::LostVotes && rng.coin() {
            // With five nodes, another node can be unreachable during the readmission.
            self.nodes = self.nodes.max(5);
        }

        self.faults
            .push((fault, rng.span(self.safety / 15, self.safety / 4)));
        if fault != Fault::LostVotes && rng.coin() {
            // A second shard lets the survivor lose votes without losing those of the metadata group.
            self.shards = self.shards.max(2);
        }

        if fault == Fault::LostMajority && rng.hit(Odds::percent(30)) {
            self.faults.last_mut().expect("just drawn").0 = Fault::LostFounder;
            self.topics[0] = 1;
        }
    }

    /// In some runs, adds a client that reassigns partitions.
    pub(super) fn draw_reassignments(&mut self, rng: &mut Random) {
        if self.nodes == 1 || self.is_watched || !rng.hit(Odds::percent(20)) {
            return;
        }

        let scale = self.timings.election_max;
        self.upkeep.moving = Some(rng.span(scale * 2, scale * 30));
        if rng.hit(Odds::percent(25)) {
            // Spare nodes allow for adding replicas, witnesses and more metadata voters.
            self.nodes = self.nodes.max(5);
        }

        // Reassignments are not combined with wrong disks.
        self.faults.retain(|(fault, _)| *fault != Fault::WrongDisk);
    }

    /// Adjusts some runs so that they can use witnesses (voters that store no records), because few random plans allow
    /// one. It adds nodes, since a witness needs a spare one. It also removes disk damage, since a partition with a
    /// witness has only two copies of its records.
    pub(super) fn draw_witnesses(&mut self, rng: &mut Random) {
        if self.upkeep.moving.is_some() && rng.hit(Odds::percent(25)) {
            self.nodes = self.nodes.max(5);
            // Retirement relies on the operator client that the lost-disk fault adds.
            let left_out = [
                Fault::Rot,
                Fault::LostDisk,
                Fault::Retirement,
                Fault::LostVotes,
            ];
            self.faults.retain(|(fault, _)| !left_out.contains(fault));
        }
    }
}
