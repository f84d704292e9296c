//! Gives the balancer work while the faults last: shifts of the load, long outages and an operator's requests.

use std::time::Duration;

use raftline_proto::ids::NodeId;
use raftline_shard::types::{BalancerCommand, ControllerCommand};

use super::submit;
use crate::clients::Client;
use crate::node::CrashKind;
use crate::plan::BalancerLoad;
use crate::trace::Place;
use crate::world::{Step, World};

impl World {
    pub(super) fn start_disturbances(&mut self, load: BalancerLoad) {
        let replace_after = load.settings.replace_after;

        self.repeat(Duration::from_millis(1500), Self::shift_load);
        self.repeat(Duration::from_millis(1500), Self::toggle_rebalance);

        if self.rng.coin() {
            self.repeat(replace_after * 3 / 2, Self::toggle_outage);
        } else {
            self.repeat(replace_after * 3, move |world| {
                world.cut_off_controller(replace_after * 3 / 2)
            });
        }
    }

    /// Kills a node, which stays down until [`Self::end_outage`].
    pub(super) fn begin_outage(&mut self, node: NodeId) {
        self.trace(Place::on(node), "outage", 0, String::new);
        self.counts.faults += 1;
        self.balancing.held_down = Some(node);
        self.die(node, CrashKind::Kill);
    }

    pub(in crate::world) fn end_outage(&mut self) {
        if let Some(node) = self.balancing.held_down.take() {
            self.heap.push(self.heap.now(), Step::Start(node));
        }
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        let ids = self.ids();
        *self.rng.pick(&ids).expect("a cluster has nodes")
    }

    /// Calls `disturb` at random times, from the end of the cluster's setup until the faults stop.
    fn repeat(&mut self, mean: Duration, disturb: impl Fn(&mut Self) + Copy + Send + 'static) {
        let runtime = self.tasks.runtime.clone();
        let step = move |world: &mut Self| {
            let is_set_up = matches!(&world.clients()[0], Client::Admin(admin) if admin.is_done());
            let has_faults = world.faults_ended_at.is_none();
            if is_set_up && has_faults {
                disturb(world);
            }

            has_faults
        };

        self.spawn(None, async move {
            while runtime.with(step).await {
                runtime.sleep_around(mean).await;
            }
        });
    }

    /// Redistributes the traffic, or shrinks a node's disk or table memory until it is nearly full.
    fn shift_load(&mut self) {
        let node = self.any_node();
        let Some(life) = self.nodes[&node].life() else {
            return;
        };

        let replicas = self.replica_loads(life);
        let percent = self.rng.between(82, 99);
        let limit = |used: u64| Some((node, used * 100 / percent));

        let load = &mut self.balancing.load;
        match self.rng.between(0, 2) {
            0 => load.small_disk = limit(replicas.iter().map(|replica| replica.disk_bytes).sum()),
            1 => {
                load.small_memory = limit(replicas.iter().map(|replica| replica.memory_bytes).sum())
            }
            _ => load.traffic_seed = self.rng.any(),
        }
    }

    /// Requests or cancels a rebalance on the oldest controller, which may have been deposed.
    fn toggle_rebalance(&mut self) {
        let Some(life) = self
            .balancing
            .drivers
            .keys()
            .next()
            .map(|controller| controller.life)
        else {
            return;
        };
        let Some((image, now)) = self.published_image(life).zip(self.clocks(life)) else {
            return;
        };

        let expected = (*image.balancer).clone();
        let mut state = expected.clone();
        if state.requested_at.take().is_some() || self.rng.between(0, 3) == 0 {
            state.cancelled_at = Some(now.wall.0);
        } else {
            state.requested_at = Some(now.wall.0);
            state.cancelled_at = None;
        }
        self.trace(Place::on(life.node), "rebalance", 0, || {
            format!("{state:?}")
        });

        let runtime = self.tasks.runtime.clone();
        let command = ControllerCommand::Balancer(BalancerCommand::Update { expected, state });
        self.spawn(Some(life), async move {
            submit(&runtime, life, command).await;
        });
    }

    fn toggle_outage(&mut self) {
        if self.balancing.held_down.is_some() {
            self.end_outage();
        } else {
            let node = self.any_node();
            self.begin_outage(node);
        }
    }

    /// Cuts only the path between the controller and one broker, which must not be replaced for that.
    fn cut_off_controller(&mut self, duration: Duration) {
        let node = self.any_node();
        let Some(controller) = self.balancing.drivers.keys().next_back() else {
            return;
        };

        let pairs = vec![(controller.life.node, node), (node, controller.life.node)];
        self.trace(Place::on(node), "cut off", 0, || format!("{pairs:?}"));
        self.network.cut(&pairs);
        self.heap
            .push(self.heap.now() + duration, Step::HealPartition(pairs));
    }
}
