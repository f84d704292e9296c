//! Tells the checker which brokers are up and connected. It reads the simulated network, and not the heartbeats.

use std::time::Duration;

use raftline_proto::time::Monotonic;

use crate::facts::balancer::BalancerFact;
use crate::facts::{Fact, Life};
use crate::world::World;

impl World {
    /// Reports the brokers that each controller has been able to reach for [`NOTICE_DELAY`].
    pub(super) fn report_reachability(&mut self) {
        let now = self.heap.now();
        let lives = self.lives();

        let earlier = std::mem::take(&mut self.balancing.connected_since);
        for &from in &lives {
            for &to in &lives {
                if self.can_send(from, to) && self.can_send(to, from) {
                    let since = earlier.get(&(from, to)).copied().unwrap_or(now);
                    self.balancing.connected_since.insert((from, to), since);
                }
            }
        }

        let at = Monotonic::ZERO + self.elapsed().saturating_sub(NOTICE_DELAY);
        let connected_since = &self.balancing.connected_since;
        let is_connected = |from, to| {
            connected_since
                .get(&(from, to))
                .is_some_and(|since| *since <= at)
        };

        for controller in self.balancing.drivers.keys() {
            for &life in &lives {
                let is_relay = |other: &Life| {
                    is_connected(controller.life, *other) && is_connected(*other, life)
                };
                if is_connected(controller.life, life) || lives.iter().any(is_relay) {
                    self.judge.fact(&Fact::Balancer(BalancerFact::Reachable {
                        controller: controller.life.node,
                        node: life.node,
                        at,
                    }));
                }
            }
        }
    }

    fn can_send(&self, from: Life, to: Life) -> bool {
        self.network.connection(from.node, to.node).is_some()
            && !self.network.is_cut(from.node, to.node)
            && self.resumes_at(from.node).is_none()
            && self
                .published_image(from)
                .is_some_and(|image| image.brokers.contains_key(&to.node))
    }
}

/// The time for an exchange of heartbeats, a report and a tick, with some lost or delayed messages.
const NOTICE_DELAY: Duration = Duration::from_millis(800);
