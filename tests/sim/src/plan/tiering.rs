//! The part of a plan that concerns the bucket.

use std::time::Duration;

use raftline_tiering::archiver::UploadPolicy;

use super::Plan;
use crate::random::{Odds, Random};

/// The settings of uploads, backups and the bucket's faults.
#[derive(Clone, Copy, Debug)]
pub struct BucketLoad {
    pub policy: UploadPolicy,
    /// The chance of each kind of fault, for each request.
    pub faults: Odds,
    /// The longest duration of an outage. Outages take about a tenth of the time.
    pub outage_max: Duration,
    /// The mean pause between two backups.
    pub backup_pause: Duration,
    pub backup_retention: Duration,
}

impl Plan {
    /// Makes the workload's topics tiered, and gives the uncompacted ones a local retention.
    pub(super) fn draw_bucket(&mut self, rng: &mut Random) {
        let millis = Duration::from_millis;

        // Only a linked topic has both gaps and local retention.
        let safety = self.safety.min(Duration::from_secs(12));
        if rng.hit(Odds::percent(25)) {
            self.safety = safety / 2;
            self.draw_link(rng);
        }

        self.safety = safety;
        self.is_watched = false;
        self.segment_bytes = self.segment_bytes.min(8 << 10);
        self.timings.retention_interval = rng.span(millis(100), millis(300));

        for configs in &mut self.upkeep.configs {
            configs.push(("remote.storage.enable", "true".to_owned()));
            if configs.iter().any(|(name, _)| *name == "cleanup.policy") {
                continue;
            }

            configs.push(if rng.coin() {
                ("local.retention.ms", rng.between(1, 600).to_string())
            } else {
                (
                    "local.retention.bytes",
                    rng.between(1, self.segment_bytes).to_string(),
                )
            });
        }

        let object_bytes = rng.between(3 << 10, 12 << 10);
        self.upkeep.bucket = Some(BucketLoad {
            policy: UploadPolicy {
                object_bytes,
                lag_bytes: object_bytes,
                lag: rng.span(Duration::ZERO, millis(200)),
                page_rows: 4 + rng.index_through(2),
                ..UploadPolicy::default()
            },
            faults: Odds::per_mille(*rng.pick(&[2, 10, 30]).expect("not empty")),
            outage_max: rng.span(millis(200), millis(2000)),
            backup_pause: rng.span(millis(100), millis(600)),
            backup_retention: rng.span(Duration::ZERO, millis(3000)),
        });
    }
}
