//! Where replicas and leaders are to be, and who is there from the beginning.

use super::{Fault, Plan};
use crate::random::{Odds, Random};

impl Plan {
    /// Whether the fault comes in this run.
    #[must_use]
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.iter().any(|(drawn, _)| *drawn == fault)
    }

    /// In half of the runs leaders go back to where they are preferred, so soon that it matters.
    pub(super) fn draw_preference(&mut self, rng: &mut Random) {
        let scale = self.timings.election_max;
        self.timings.preferred_after = rng.coin().then(|| rng.span(scale, scale * 10));
        self.timings.voter_replaced_after = Some(rng.span(scale, scale * 5));
    }

    /// In half of the runs leaders have leases, and clocks drift as far as these allow.
    pub(super) fn draw_leases(&mut self, rng: &mut Random) {
        // Where records go by age, a monotonic clock that leaves the wall clock behind is taken for a jump of that.
        let drift_max = if self.upkeep.retention_ms_max().is_some() || self.is_watched { 0 } else { 20 };
        self.timings.clock_drift_percent =
            rng.coin().then(|| u8::try_from(rng.between(0, drift_max)).expect("small"));
    }

    /// In some runs the cluster begins with fewer nodes.
    pub(super) fn draw_joining(&mut self, rng: &mut Random) {
        if self.nodes > 1 && rng.hit(Odds::percent(25)) {
            self.founders = u32::try_from(rng.between(1, u64::from(self.nodes) - 1)).expect("few");
            if self.founders == 1 {
                // It decides alone, before any other one can say that its disk is an old one.
                self.faults.retain(|(fault, _)| *fault != Fault::WrongDisk);
            }
        }
    }

    /// Where there are enough replicas, nodes come back with wrong disks in some runs.
    pub(super) fn draw_wrong_disks(&mut self, rng: &mut Random) {
        if self.nodes > 1 && rng.hit(Odds::percent(20)) {
            let mean = rng.span(self.safety / 25, self.safety / 8);
            self.faults.push((Fault::WrongDisk, mean));
        }
    }

    /// In some runs nodes lose their disks.
    pub(super) fn draw_lost_disks(&mut self, rng: &mut Random) {
        if self.nodes < 3 || self.is_watched || !rng.hit(Odds::percent(20)) {
            return;
        }
        // One that is damaged beside would be one too many.
        self.faults.retain(|(fault, _)| !matches!(fault, Fault::Rot | Fault::WrongDisk));
        self.faults.push((Fault::LostDisk, rng.span(self.safety / 15, self.safety / 4)));
        if self.nodes > 3 && rng.hit(Odds::percent(75)) {
            self.faults.push((Fault::Retirement, rng.span(self.safety / 10, self.safety / 3)));
        }
    }

    /// In some runs without other damage, state files are damaged or partitions are recovered.
    pub(super) fn draw_lost_votes(&mut self, rng: &mut Random) {
        let has_damage =
            [Fault::Rot, Fault::WrongDisk, Fault::LostDisk].into_iter().any(|fault| self.has(fault));
        if self.founders < 3 || self.is_watched || has_damage || rng.coin() {
            return;
        }
        let fault =
            if self.upkeep.moving.is_none() && rng.coin() { Fault::LostMajority } else { Fault::LostVotes };
        // The one that is left has a replica of everything, and nobody wants three of a new topic meanwhile.
        let one_has_all = self.nodes == 3 && self.upkeep.meddling.is_none();
        let fault = if fault == Fault::LostMajority && one_has_all && rng.coin() {
            Fault::LostBrokers
        } else {
            fault
        };
        if fault == Fault::LostVotes && rng.coin() {
            // Then one may be out of reach, too.
            self.nodes = self.nodes.max(5);
        }
        self.faults.push((fault, rng.span(self.safety / 15, self.safety / 4)));
        if fault != Fault::LostVotes && rng.coin() {
            // The survivor can lose the votes of a shard that has not the metadata.
            self.shards = self.shards.max(2);
        }
        if fault == Fault::LostMajority && rng.hit(Odds::percent(30)) {
            self.faults.last_mut().expect("just drawn").0 = Fault::LostFounder;
            self.topics[0] = 1;
        }
    }

    /// In some runs partitions move between the nodes.
    pub(super) fn draw_moving(&mut self, rng: &mut Random) {
        if self.nodes == 1 || self.is_watched || !rng.hit(Odds::percent(20)) {
            return;
        }
        let scale = self.timings.election_max;
        self.upkeep.moving = Some(rng.span(scale * 2, scale * 30));
        if rng.hit(Odds::percent(25)) {
            // Then there are some without a replica: for newcomers, witnesses, and more voters.
            self.nodes = self.nodes.max(5);
        }
        // Who is to hold what else is decided once there.
        self.faults.retain(|(fault, _)| *fault != Fault::WrongDisk);
    }

    /// A witness takes a spare node, and no damage: its partition has two copies. By chance alone hardly any run would have one.
    pub(super) fn draw_witnesses(&mut self, rng: &mut Random) {
        if self.upkeep.moving.is_some() && rng.hit(Odds::percent(25)) {
            self.nodes = self.nodes.max(5);
            // Nodes are retired by the operator who replaces disks.
            let left_out = [Fault::Rot, Fault::LostDisk, Fault::Retirement, Fault::LostVotes];
            self.faults.retain(|(fault, _)| !left_out.contains(fault));
        }
    }
}
