//! Measures how much a producer with little traffic slows down a producer that runs flat out.

use super::Testbed;
use crate::clients::{self, Topic};
use crate::load::{Load, Pace, Sender, Tally, Timing};
use crate::results::{Latency, QuietProducer, Turn};
use crate::systems::System;
use anyhow::anyhow;
use std::sync::Arc;
use std::thread;

impl Testbed<'_> {
    /// Measures `load` alone, and then beside the quiet producer. Each gets a new topic. The turn's figures are those of
    /// the second measurement.
    pub(super) fn measure_quiet(
        &self,
        system: System,
        load: Load,
        timing: Timing,
    ) -> anyhow::Result<Turn> {
        let alone = self.with_topic(system, load.partitions, |topic| {
            self.produce(topic, load, timing)
        })?;

        self.with_topic(system, load.partitions, |topic| {
            let (turn, latency) = self.produce_beside_quiet(topic, load, timing)?;
            Ok(Turn {
                quiet: Some(QuietProducer {
                    records_per_second_alone: alone.records_per_second(),
                    latency,
                }),
                records_a_batch: topic.records_a_batch()?,
                ..turn
            })
        })
    }

    /// Returns the turn of `load`, and the latency of the quiet producer.
    fn produce_beside_quiet(
        &self,
        topic: &Topic,
        load: Load,
        timing: Timing,
    ) -> anyhow::Result<(Turn, Latency)> {
        let quiet_load = Load::plain(load.partitions, Pace::Rate(QUIET_RATE), 0);
        let tally = Arc::new(Tally::new());
        let mut producer = topic.producer(quiet_load, &tally)?;
        let window = clients::window(topic.system, quiet_load);
        let mut sender = Sender::new(&mut *producer, &tally, quiet_load, window, topic.values());
        sender.fill(load.partitions)?;

        let turn = self.produce_with(topic, load, timing, |busy| {
            thread::scope(|scope| {
                let quiet = thread::Builder::new()
                    .name("quiet".into())
                    .spawn_scoped(scope, || sender.run_for(timing))?;
                let unsent = busy.run_for(timing);

                quiet
                    .join()
                    .map_err(|_| anyhow!("the quiet sender panicked"))??;
                unsent
            })
        })?;

        Ok((turn, Latency::of(&tally.latencies_us())))
    }
}

/// The records per second of the quiet producer. It has its own connections, and writes to all partitions in rotation.
pub const QUIET_RATE: f64 = 50.0;
