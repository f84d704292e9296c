//! The topics of the soak, their clients, and the checks that each topic's cleanup took place.

use crate::clients::{self, Subscriber, Topic, librdkafka};
use crate::clusters::Cluster;
use crate::conditions::Conditions;
use crate::load::{Load, Pace, Producer, Sender, Tally};
use crate::trials::Setup;
use crate::values;
use anyhow::{Context as _, ensure};
use std::sync::Arc;

/// One topic and its load.
pub(super) struct Workload {
    topic: &'static str,
    partitions: u32,
    records_per_second: f64,
    cleanup: Cleanup,
    configs: &'static [(&'static str, &'static str)],
}

#[derive(Clone, Copy, PartialEq)]
enum Cleanup {
    Retention,
    Compaction,
    Tiering,
}

/// A running workload: its counts, and the consumers that follow its producer.
pub(super) struct Traffic {
    workload: &'static Workload,
    conditions: Conditions,
    tally: Arc<Tally>,
    consumers: Vec<Box<dyn Subscriber>>,
}

impl Traffic {
    /// Creates the topic, and connects its clients. There is at least one consumer.
    pub fn start(
        workload: &'static Workload,
        setup: &Setup,
        cluster: &Cluster,
    ) -> anyhow::Result<(Self, Box<dyn Producer>)> {
        let conditions = cluster.environment.conditions;
        let topic = workload.topic(setup, cluster);
        librdkafka::create(&topic, workload.configs)?;

        let tally = Arc::new(Tally::new());
        let config = librdkafka::producer_config(cluster, workload.load());
        let keys = (workload.cleanup == Cleanup::Compaction).then_some(KEYS);
        let mut producer = librdkafka::keyed_producer(&config, &topic.name, keys, &tally)?;

        let mut consumers = Vec::new();
        for _ in 0..conditions.consumers.max(1) {
            consumers.push(librdkafka::subscriber(&topic, |_| Ok(()))?);
        }

        let traffic = Self {
            workload,
            conditions,
            tally,
            consumers,
        };
        traffic.sender(&mut *producer).fill(workload.partitions)?;
        Ok((traffic, producer))
    }

    pub fn sender<'a>(&'a self, producer: &'a mut dyn Producer) -> Sender<'a> {
        let values = values::pool(self.conditions.compression);
        Sender::new(producer, &self.tally, self.workload.load(), WINDOW, values)
    }

    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Connects a new consumer, which reads the first partition from its oldest record. For the tiered topic, it reads
    /// from the bucket. Returns the number of records.
    pub fn replay(&self, setup: &Setup, cluster: &Cluster) -> anyhow::Result<u64> {
        librdkafka::read_first_partition(&self.workload.topic(setup, cluster))
    }

    /// Checks that the consumers received all records, and that the topic's cleanup took place.
    pub fn verify(&self, setup: &Setup, cluster: &Cluster) -> anyhow::Result<()> {
        let Workload {
            topic,
            partitions,
            cleanup,
            ..
        } = *self.workload;
        let written = self.tally.acknowledged();

        // Compaction may remove a record before a consumer reads it.
        let expected = match cleanup {
            Cleanup::Compaction => written / 2,
            Cleanup::Retention | Cleanup::Tiering => written,
        };
        for consumer in &self.consumers {
            consumer
                .wait_for(expected)
                .with_context(|| format!("topic {topic}"))?;
        }

        let kept = self.replay(setup, cluster)?;
        let share = written / u64::from(partitions);
        match cleanup {
            Cleanup::Retention | Cleanup::Compaction => {
                ensure!(kept < share, "topic {topic} still has all its records");
            }
            Cleanup::Tiering => {
                let remote = clients::records_only_in_bucket(&self.workload.topic(setup, cluster))?;
                ensure!(
                    remote > 0,
                    "topic {topic} has no record that is only in the bucket"
                );
            }
        }
        Ok(())
    }
}

impl Workload {
    fn topic<'a>(&self, setup: &Setup<'a>, cluster: &'a Cluster) -> Topic<'a> {
        Topic::new(
            setup.system,
            cluster,
            setup.runtime,
            self.topic,
            self.partitions,
        )
    }

    fn load(&self) -> Load {
        Load::plain(self.partitions, Pace::Rate(self.records_per_second), 5)
    }
}

/// The rates are low, so that latency shows the brokers' state and not a queue.
pub(super) const WORKLOADS: [Workload; 3] = [
    Workload {
        topic: "retained",
        partitions: 6,
        records_per_second: 1500.0,
        cleanup: Cleanup::Retention,
        configs: &[("segment.bytes", "1048576"), ("retention.bytes", "4194304")],
    },
    Workload {
        topic: "compacted",
        partitions: 3,
        records_per_second: 450.0,
        cleanup: Cleanup::Compaction,
        configs: &[("segment.bytes", "1048576"), ("cleanup.policy", "compact")],
    },
    Workload {
        topic: "tiered",
        // The replays then read nearly all records, and fill the bucket's cache before the samples are judged.
        partitions: 1,
        records_per_second: 450.0,
        cleanup: Cleanup::Tiering,
        configs: &[
            ("segment.bytes", "1048576"),
            ("remote.storage.enable", "true"),
            ("local.retention.bytes", "1048576"),
            ("retention.bytes", "50331648"),
        ],
    },
];
/// The number of keys in the compacted topic. It is a multiple of the partitions, so a key stays in one partition.
const KEYS: u32 = 3000;
const WINDOW: usize = 30_000;
