//! The part of a plan that concerns the changing topic.

use std::time::Duration;

use super::{Fault, Plan, Upkeep};
use crate::random::Random;

impl Plan {
    /// Replaces the other workloads with a topic whose majority can be cut off from the controller.
    pub(super) fn draw_changing_topic(&mut self, rng: &mut Random) {
        self.nodes = 5;
        self.founders = *rng.pick(&[3, 5]).expect("not empty");
        self.is_watched = false;
        self.safety = (self.safety * 4).min(Duration::from_secs(40));
        self.timings.retention_interval = self.timings.heartbeat_interval;

        self.topics = vec![1];
        self.load.pause *= 4;
        self.grouping = None;
        self.transactions = None;
        self.upkeep = Upkeep {
            configs: vec![Vec::new()],
            has_changing_topic: true,
            ..Upkeep::default()
        };

        // A change needs a working cluster for a while, so the other faults are rare.
        self.faults.retain(|(fault, _)| FAULTS.contains(fault));
        for (_, mean) in &mut self.faults {
            *mean *= 2;
        }
    }
}

/// The faults that need no operator.
const FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::PowerLoss,
    Fault::CrashInTurn,
    Fault::Partition,
    Fault::OneWay,
    Fault::Reset,
    Fault::Pause,
    Fault::PauseShard,
    Fault::SlowDisk,
    Fault::Transfer,
];
