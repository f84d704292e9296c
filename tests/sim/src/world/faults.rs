//! Injects the faults of the plan, and schedules their end.

use raftline_shard::types::FailureCause;
use std::time::Duration;

use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;

use super::log_view::View;
use super::{Step, World};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::CrashKind;
use crate::plan::{Family, Fault};
use crate::random::Odds;
use crate::trace::Place;

impl World {
    /// Injects the plan's fault with index `number`, and schedules its next occurrence.
    pub(super) fn inject_fault(&mut self, number: usize) {
        if self.faults_ended_at.is_some() {
            return;
        }

        let (fault, mean) = self.plan.faults[number];
        let again = self.heap.now() + self.rng.around(mean);
        self.heap.push(again, Step::Fault(number));
        self.counts.faults += 1;

        let Some(victim) = self.victim() else { return };

        self.trace(Place::on(victim), "fault", fault as u64, || {
            format!("{fault:?}")
        });

        match fault {
            Fault::Kill => self.die(victim, CrashKind::Kill),
            Fault::PowerLoss => self.die(victim, CrashKind::PowerLoss),
            Fault::PowerLossOfAll => {
                self.mark(Mark::PowerLossOfAll);
                for id in self.ids() {
                    self.die(id, CrashKind::PowerLoss);
                }
            }
            Fault::CrashInTurn => {
                let effects = self.rng.index_through(30);
                let death = if self.rng.coin() {
                    CrashKind::Kill
                } else {
                    CrashKind::PowerLoss
                };
                self.with_node(victim, |node| node.dies_after = Some((effects, death)));
            }
            Fault::Partition => self.partition(victim),
            Fault::OneWay => self.one_way(victim),
            Fault::Reset => self.reset(victim),
            Fault::Pause => {
                let until = self.heap.now() + self.fault_duration();
                self.mark(Mark::Paused);
                self.with_node(victim, |node| node.paused_until = until);
                // In runs that alter topics, a paused controller may resume without having heard of its successor.
                if self.plan.upkeep.meddling.is_some() && self.rng.coin() {
                    let mut pairs = self.network.pairs();
                    pairs.retain(|(_, to)| *to == victim);
                    self.cut(pairs);
                }
            }
            Fault::PauseShard => self.pause_shard(victim),
            Fault::HangDisk => {
                let until = self.heap.now() + self.fault_duration() * 4;
                self.with_node(victim, |node| node.hangs_until = until);
            }
            Fault::ClockJump if self.plan.upkeep.retention_ms_max().is_some() => {
                self.clock_jumps_far(victim)
            }
            Fault::ClockJump => {
                let jump =
                    i64::try_from(self.rng.between(0, 7_200_000)).expect("two hours") - 3_600_000;
                self.with_node(victim, |node| node.wall_skew += jump);
            }
            Fault::SlowDisk => {
                let until = self.heap.now() + self.fault_duration() * 3;
                self.with_node(victim, |node| node.slow_until = until);
            }
            Fault::DiskFull => self.fill_disk(victim),
            Fault::SyncFails => self.fail_next_sync(victim),
            Fault::Transfer => self.ask_for_transfer(),
            Fault::Rot => self.corrupt_log(victim),
            Fault::FewDescriptors => self.limit_descriptors(victim),
            Fault::WrongDisk => self.swap_disk_soon(victim),
            Fault::LostDisk => self.lose_disk(victim),
            Fault::Retirement => self.begin_retiring(victim),
            Fault::LostVotes => self.lose_votes(victim),
            Fault::LostMajority => self.lose_majority(victim),
            Fault::LostBrokers => self.lose_brokers(victim),
            Fault::LostFounder => self.lose_founder(victim),
        }
    }

    /// Sometimes schedules a newly elected leader to be killed or isolated while it replicates its first entries.
    pub(super) fn maybe_fail_leader(&mut self, life: Life, group: GroupId) {
        let settled = self.heap.now() > Monotonic::ZERO + self.plan.grace;
        if settled && self.faults_ended_at.is_none() && self.rng.hit(self.plan.short_reigns) {
            let at = self.heap.now() + self.rng.span(Duration::ZERO, SHORT_TERM_MAX);
            self.heap.push(at, Step::FailLeader(life, group));
        }
    }

    /// Isolates or kills a leader, if it still leads.
    pub(super) fn fail_leader(&mut self, life: Life, group: GroupId) {
        let leads = self
            .views
            .get(&(life.node, group))
            .is_some_and(|view| view.life == life && view.leads);
        if self.faults_ended_at.is_some() || !leads {
            return;
        }

        self.counts.faults += 1;
        self.mark(Mark::ReignCutShort);
        self.trace(Place::at(life.node, group), "falls", 0, String::new);

        match self.rng.between(0, 3) {
            0 => self.die(life.node, CrashKind::Kill),
            1 => self.die(life.node, CrashKind::PowerLoss),
            _ => {
                let mut pairs = self.network.pairs();
                pairs.retain(|(from, to)| *from == life.node || *to == life.node);
                self.cut(pairs);
            }
        }
    }

    /// Crashes a node's process, and schedules its restart.
    pub(super) fn die(&mut self, id: NodeId, death: CrashKind) {
        let now = self.heap.now();
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let Some(process) = node.process.take() else {
            return;
        };

        // While one disk is lost, a power cut could take the tail of a second replica.
        let death = if self.replacing.is_some() {
            CrashKind::Kill
        } else {
            death
        };
        if death == CrashKind::PowerLoss {
            self.power_lost = Some(now);
        }

        let life = process.life;
        node.dies_after = None;
        node.descriptors_max = None;
        node.paused_until = now;

        if self.plan.upkeep.retention_ms_max().is_some() {
            // A node cannot detect a clock that is wrong from its start unless it can reach two peers.
            node.wall_skew = 0;
        }
        drop(process);

        let told = death == CrashKind::Kill;
        self.trace(Place::on(id), "dies", u64::from(told), || {
            format!("{death:?}")
        });

        match death {
            CrashKind::Kill => self.kill_disk_handles(id),
            CrashKind::PowerLoss => {
                self.lose_power(id);
                self.corrupt_tails(id);
            }
        }

        self.views.retain(|(node, _), _| *node != id);
        self.durable.forget(id);
        self.drop_requests(life, told);
        self.disconnect_after_death(id, told);

        let down = self.fault_duration();
        self.heap.push(now + down, Step::Start(id));
    }

    /// Counts down to a scheduled crash, and crashes the process at zero. It is called before each write, message or
    /// reply. Returns whether the process is dead.
    pub(super) fn dies_now(&mut self, life: Life) -> bool {
        let Some(node) = self
            .nodes
            .get_mut(&life.node)
            .filter(|node| node.life() == Some(life))
        else {
            return true;
        };

        match &mut node.dies_after {
            None => false,
            Some((0, death)) => {
                let death = *death;
                self.mark(Mark::CrashInTurn);
                self.die(life.node, death);
                true
            }
            Some((left, _)) => {
                *left -= 1;
                false
            }
        }
    }

    /// Injects a large clock jump, to test time-based retention. If any clock is already wrong, it corrects all clocks
    /// instead. The jump moves either one clock by up to nine days, or all clocks together, as a faulty time server
    /// would.
    fn clock_jumps_far(&mut self, victim: NodeId) {
        let is_off = |node: &crate::node::Node| node.wall_skew != 0;
        if self.nodes.values().any(is_off) {
            for node in self.nodes.values_mut() {
                node.wall_skew = 0;
            }
            return;
        }

        if self
            .nodes
            .get(&victim)
            .is_none_or(|node| node.process.is_none())
        {
            return;
        }

        let far = i64::try_from(self.rng.between(400, 9 * 24 * 3_600_000)).expect("nine days");
        let skew = if self.rng.coin() { far } else { -far };
        if self.rng.hit(Odds::percent(30)) {
            self.mark(Mark::ClocksOffTogether);
            let running = self
                .nodes
                .values_mut()
                .filter(|node| node.process.is_some());
            for node in running {
                node.wall_skew = skew;
            }
            return;
        }

        self.mark(Mark::ClockOff);
        self.with_node(victim, |node| node.wall_skew = skew);
    }

    /// Splits the network in two. More often than not, the node `victim` is alone on its side.
    fn partition(&mut self, victim: NodeId) {
        let mut ids = self.ids();
        self.rng.shuffle(&mut ids);
        let alone = self.rng.coin();
        let cut_at = self.rng.index_through(ids.len().saturating_sub(1));
        let inside: Vec<NodeId> = if alone {
            vec![victim]
        } else {
            ids.into_iter().take(cut_at.max(1)).collect()
        };
        let crosses = |(from, to): &(NodeId, NodeId)| inside.contains(from) != inside.contains(to);
        let pairs: Vec<_> = self.network.pairs().into_iter().filter(crosses).collect();

        self.mark(Mark::Partitioned);
        self.cut(pairs);
    }

    /// Blocks traffic in one direction only: everything that `victim` sends, everything that it receives, or the
    /// traffic of two random pairs of nodes.
    fn one_way(&mut self, victim: NodeId) {
        let kind = self.rng.between(0, 2);
        let mut pairs = self.network.pairs();
        match kind {
            0 => pairs.retain(|(from, _)| *from == victim),
            1 => pairs.retain(|(_, to)| *to == victim),
            _ => {
                self.rng.shuffle(&mut pairs);
                pairs.truncate(2);
            }
        }

        self.mark(Mark::OneWayPartition);
        self.cut(pairs);
    }

    pub(super) fn cut(&mut self, pairs: Vec<(NodeId, NodeId)>) {
        self.network.cut(&pairs);
        let end = self.heap.now() + self.fault_duration() * 2;
        self.heap.push(end, Step::HealPartition(pairs));
    }

    /// Ends a network partition. About half of the affected connections turn out to be broken.
    pub(super) fn heal_partition(&mut self, pairs: &[(NodeId, NodeId)]) {
        self.trace(Place::WORLD, "mend", pairs.len() as u64, || {
            format!("{pairs:?}")
        });
        self.network.heal(pairs);
        for (from, to) in pairs {
            if self.rng.coin() {
                self.break_connection(*from, *to);
            }
        }
    }

    /// Suspends one shard's thread, while the node's other shards and its heartbeats continue.
    fn pause_shard(&mut self, victim: NodeId) {
        let now = self.heap.now();
        let until = now + self.fault_duration() * 2;
        let shard = self.rng.index_through(self.shards() - 1);
        let Some(life) = self.nodes.get(&victim).and_then(|node| node.life()) else {
            return;
        };

        if let Some(unit) = self
            .nodes
            .get_mut(&victim)
            .and_then(|node| node.unit(life, shard))
        {
            unit.paused_until = unit.paused_until.max(until);
            self.mark(Mark::Paused);
        }
    }

    fn reset(&mut self, victim: NodeId) {
        let mut pairs = self.network.pairs();
        pairs.retain(|(from, to)| *from == victim || *to == victim);
        if let Some((from, to)) = self.rng.pick(&pairs).copied() {
            self.break_connection(from, to);
        }
    }

    pub(super) fn break_connection(&mut self, from: NodeId, to: NodeId) {
        if let Some(generation) = self.network.connection(from, to) {
            self.network.hang_up(from, to);
            let at = self.heap.now() + self.rng.span(Duration::ZERO, Duration::from_millis(4));
            self.heap.push(
                at,
                Step::Broken {
                    from,
                    to,
                    generation,
                },
            );
        }
    }

    /// Handles a replica that went offline. The run fails unless an injected fault on this log, or a failed fsync,
    /// explains it.
    pub(super) fn group_failed(
        &mut self,
        life: Life,
        group: GroupId,
        cause: FailureCause,
        reason: &str,
    ) {
        self.trace(Place::at(life.node, group), "closed", 0, || {
            reason.to_owned()
        });

        if group == GroupId::METADATA {
            self.with_node(life.node, |node| {
                if let Some(process) = &mut node.process {
                    process.metadata_closed = true;
                }
            });
        }

        let is_voteless = cause == FailureCause::VotesLost
            && self
                .awaiting_terms
                .is_some_and(|(node, _)| node == life.node);
        if is_voteless || self.closed_by_loss(life, group) || self.closed_by_corruption(life, group)
        {
            return;
        }

        let excused = |node: &crate::node::Node| node.sync_fails && is_injected_sync_error(reason);
        if self.nodes.get(&life.node).is_some_and(excused) {
            self.counts.closed_by_disk += 1;
            self.with_node(life.node, |node| {
                node.dies_after = Some((0, CrashKind::Kill))
            });
        } else {
            self.judge.fact(&Fact::Failed {
                life,
                group,
                reason,
            });
        }
    }

    /// Sometimes crashes the process after a background thread has removed a deleted topic's files, but before the
    /// shard learns of the removal. Returns whether it crashed.
    pub(super) fn dies_after_removal(&mut self, life: Life) -> bool {
        let deletes = self
            .plan
            .upkeep
            .meddling
            .as_ref()
            .is_some_and(|meddling| meddling.deletes);
        let dies = deletes && self.faults_ended_at.is_none() && self.rng.hit(Odds::percent(8));

        if dies {
            let death = if self.rng.coin() {
                CrashKind::Kill
            } else {
                CrashKind::PowerLoss
            };
            self.die(life.node, death);
        }

        dies
    }

    /// Returns a random duration for a fault.
    pub(super) fn fault_duration(&mut self) -> Duration {
        let (least, most) = match self.plan.family {
            Family::Plain => (20, 2500),
            Family::Adversarial => (2, 500),
        };
        self.rng
            .span(Duration::from_millis(least), Duration::from_millis(most))
    }

    /// Picks the node that a fault hits. At least half of the time it picks a leader. In runs that alter topics, it
    /// often picks the controller.
    fn victim(&mut self) -> Option<NodeId> {
        let decides = |((node, group), view): (&(NodeId, GroupId), &View)| {
            (*group == GroupId::METADATA && view.leads).then_some(*node)
        };
        if self.plan.upkeep.meddling.is_some()
            && let Some(coordinator) = self.views.iter().find_map(decides)
            && self.rng.hit(Odds::percent(25))
        {
            return Some(coordinator);
        }

        let leaders: Vec<NodeId> = self
            .views
            .iter()
            .filter(|(_, view)| view.leads)
            .map(|((node, _), _)| *node)
            .collect();

        let ids = self.ids();
        if self.rng.coin()
            && let Some(leader) = self.rng.pick(&leaders)
        {
            return Some(*leader);
        }

        self.rng.pick(&ids).copied()
    }

    pub(super) fn with_node(&mut self, id: NodeId, act: impl FnOnce(&mut crate::node::Node)) {
        if let Some(node) = self.nodes.get_mut(&id) {
            act(node);
        }
    }
}

/// The longest delay before a newly elected leader is made to fail. It covers a few round trips and fsyncs under the
/// simulator's harshest timing preset.
const SHORT_TERM_MAX: Duration = Duration::from_millis(60);

/// Returns whether `reason` quotes an error of [`raftline_storage::SimDisk::fail_next_sync`]. The
/// error's type is lost on its way through the shard.
fn is_injected_sync_error(reason: &str) -> bool {
    const ERRORS: [&str; 2] = ["the sync failed", "an earlier sync of this file failed"];

    ERRORS.iter().any(|error| reason.contains(error))
}

#[cfg(test)]
mod tests {
    use super::is_injected_sync_error;
    use raftline_storage::{Disk, DiskFile, SimDisk};
    use std::path::Path;

    #[test]
    fn only_the_errors_of_a_failed_fsync_are_excused() -> std::io::Result<()> {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/data"))?;
        let file = disk.create(Path::new("/data/log"))?;
        disk.fail_next_sync();

        for attempt in ["the first fsync", "a later fsync"] {
            let error = file.sync_data().expect_err(attempt);
            assert!(is_injected_sync_error(&error.to_string()), "{error}");
        }

        let corruption = "corrupt, in data that was already fsynced";
        assert!(!is_injected_sync_error(corruption));
        Ok(())
    }
}
