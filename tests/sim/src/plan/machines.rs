//! The parts of a plan that concern state machines: consumer groups, share groups, tables and transactions.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Family, Fault, Plan};
use crate::counter::COUNTER;
use crate::random::{Odds, Random};

/// The settings of two consumer groups, one per protocol, that read the first topic.
#[derive(Clone, Copy, Debug)]
pub struct Grouping {
    /// The number of members in each group.
    pub members: u32,
    /// The partition count of the topic.
    pub partitions: i32,
    /// The session timeout of a member.
    pub session: Duration,
    /// The mean pause between two requests of a member.
    pub heartbeats: Duration,
    /// The number of records that a group coordinator writes between two snapshots of its state.
    pub snapshot_after: u64,
}

/// The settings of the replicated counter and its clients.
#[derive(Clone, Copy, Debug)]
pub struct CounterLoad {
    /// The mean pause between two requests of a client.
    pub pause: Duration,
    /// The least size of the commands between two snapshots.
    pub snapshot_bytes: u64,
}

/// The settings of a table and its clients.
#[derive(Clone, Copy, Debug)]
pub struct TableLoad {
    /// The highest number in a key's name.
    pub keys: u64,
    /// The mean pause between two requests of a client.
    pub pause: Duration,
    /// The table's `delete.retention.ms`.
    pub tombstone_ms: u64,
}

/// The settings of a sharded Redis table and its clients.
#[derive(Clone, Copy, Debug)]
pub struct RedisLoad {
    /// The highest number that is used as a hash tag.
    pub tags: u64,
    /// The mean pause between two requests of a client.
    pub pause: Duration,
    /// The table's `delete.retention.ms`.
    pub tombstone_ms: u64,
    /// The size of one page of a split's copy.
    pub page_bytes: u64,
    /// Whether leaders fail during the steps of a split.
    pub fails_leaders: bool,
    /// Whether a key of each hash tag has a time to live.
    pub has_expiry: bool,
}

/// The settings of a share group and its consumers.
#[derive(Clone, Copy, Debug)]
pub struct ShareLoad {
    pub consumers: u64,
    /// The mean pause between two requests of a consumer.
    pub pause: Duration,
    pub lock: Duration,
    pub backoff: Duration,
    pub deliveries_max: u16,
    pub unfinished_max: usize,
}

/// The settings of the transactional applications, which write to all topics of the plan.
#[derive(Clone, Copy, Debug)]
pub struct TransactionLoad {
    /// The number of transactional ids. They alternate between the two transaction versions.
    pub applications: u64,
    /// The mean pause between two transactions of an application.
    pub pause: Duration,
    /// The transaction timeout.
    pub timeout: Duration,
    /// The mean time until an application crashes.
    pub lifetime: Duration,
    /// The chance that a request or marker arrives once more, much later.
    pub repeats: Odds,
}

impl Plan {
    /// In some runs, adds consumer groups that read the first topic.
    pub(super) fn draw_consumer_groups(&mut self, rng: &mut Random) {
        if rng.hit(Odds::percent(25)) {
            self.grouping = Some(self.draw_grouping(rng));
        }
    }

    /// In some runs, adds transactional applications, and a group coordinator for their offsets. The long runs have
    /// none, for the same reason that they have no table.
    pub(super) fn draw_transactions(&mut self, rng: &mut Random) {
        if self.is_watched || !rng.hit(Odds::percent(30)) {
            return;
        }

        self.transactions = Some(TransactionLoad {
            applications: rng.between(2, 4),
            pause: rng.span(self.load.pause / 4, self.load.pause),
            timeout: rng.span(Duration::from_millis(500), Duration::from_millis(1500)),
            lifetime: rng.span(self.safety / 5, self.safety),
            repeats: Odds::percent(*rng.pick(&[0, 2, 5, 15]).expect("not empty")),
        });
        self.grouping = self.grouping.or(Some(Grouping {
            members: 0,
            ..self.draw_grouping(rng)
        }));

        let interval = rng.span(Duration::from_millis(100), Duration::from_millis(500));
        self.timings.retention_interval = self.timings.retention_interval.min(interval);
    }

    /// In some runs without another table, adds a Redis table that is split repeatedly.
    pub(super) fn draw_redis(&mut self, rng: &mut Random) {
        if self.is_watched || self.upkeep.table.is_some() || !rng.hit(Odds::percent(30)) {
            return;
        }

        self.upkeep.redis = Some(RedisLoad {
            tags: rng.between(1, 8),
            pause: self
                .load
                .pause
                .min(rng.span(Duration::from_millis(30), Duration::from_millis(150))),
            tombstone_ms: *rng.pick(&[0, 0, 300]).expect("not empty"),
            page_bytes: rng.between(500, 3000),
            fails_leaders: self.family == Family::Adversarial && self.nodes > 1,
            // A key that is written while a clock is far ahead would not expire within the run.
            has_expiry: !self.has(Fault::ClockJump),
        });

        let interval = rng.span(Duration::from_millis(100), Duration::from_millis(500));
        self.timings.retention_interval = self.timings.retention_interval.min(interval);
    }

    /// In some runs, adds a share group that reads the first partition.
    pub(super) fn draw_shares(&mut self, rng: &mut Random) {
        if self.is_watched || !rng.hit(Odds::percent(25)) {
            return;
        }

        // A record that is delayed while a clock is far ahead would not become due within the run.
        let backoff_ms = if self.has(Fault::ClockJump) {
            0
        } else {
            *rng.pick(&[0, 20, 150]).expect("not empty")
        };

        self.upkeep.shares = Some(ShareLoad {
            consumers: rng.between(2, 4),
            pause: rng.span(Duration::from_millis(30), Duration::from_millis(200)),
            lock: rng.span(Duration::from_millis(200), Duration::from_millis(800)),
            backoff: Duration::from_millis(backoff_ms),
            deliveries_max: *rng.pick(&[2, 3, 5]).expect("not empty"),
            unfinished_max: *rng.pick(&[50, 300, 2000]).expect("not empty"),
        });
    }

    /// Adds the replicated counter.
    pub(super) fn draw_counter(&mut self, rng: &mut Random) {
        self.upkeep.counter = Some(CounterLoad {
            pause: rng.around(self.load.pause) + self.load.pause / 2,
            snapshot_bytes: rng.between(1024, 3000),
        });

        // A trim needs a leader that lasts for a second, and only a trimmed log leads to restores.
        self.safety = (self.safety * 2).min(Duration::from_secs(20));
        // The bounds on growth hold for a fixed set of topics.
        self.is_watched = false;

        let interval = rng.span(Duration::from_millis(100), Duration::from_millis(500));
        self.timings.retention_interval = self.timings.retention_interval.min(interval);
    }

    /// Returns the names of the applications' state machines that every node registers.
    #[must_use]
    pub fn machines(&self) -> BTreeSet<String> {
        self.upkeep
            .counter
            .iter()
            .map(|_| COUNTER.to_owned())
            .collect()
    }

    fn draw_grouping(&self, rng: &mut Random) -> Grouping {
        Grouping {
            members: u32::try_from(rng.between(1, 3)).expect("few"),
            partitions: self
                .topics
                .first()
                .map_or(1, |count| i32::try_from(*count).expect("few")),
            session: (self.timings.heartbeat_timeout + self.timings.election_max) * 3,
            heartbeats: self.load.pause,
            snapshot_after: rng.between(5, 60),
        }
    }

    /// In some runs, adds a table whose log is compacted often. The long runs check the growth of a fixed set of topics,
    /// so they have none.
    pub(super) fn draw_table(&mut self, rng: &mut Random) {
        if !self.is_watched && rng.hit(Odds::percent(30)) {
            let keys = rng.between(1, 30);
            let tombstone_ms = *rng.pick(&[0, 0, 300]).expect("not empty");
            let pause = self
                .load
                .pause
                .min(rng.span(Duration::from_millis(20), Duration::from_millis(150)));
            self.upkeep.table = Some(TableLoad {
                keys,
                pause,
                tombstone_ms,
            });

            let interval = rng.span(Duration::from_millis(100), Duration::from_millis(500));
            self.timings.retention_interval = self.timings.retention_interval.min(interval);
        }
    }
}
