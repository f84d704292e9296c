//! Measures the broker CPU that a waiting consumer adds to each record. One producer runs through three phases: without
//! a consumer, with librdkafka's, and with Java's.

use super::{Testbed, catch_up, turn_of};
use crate::clients::{self, Topic, librdkafka};
use crate::clock;
use crate::load::{Load, Sender, Tally, Timing};
use crate::results::{ConsumerCosts, Turn, median, quotient};
use anyhow::{Context as _, anyhow};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

#[derive(Clone, Copy)]
enum Phase {
    NoConsumer,
    Librdkafka,
    Java,
}

impl Testbed<'_> {
    pub(super) fn measure_consumer_cost(
        &self,
        topic: &Topic,
        load: Load,
        timing: Timing,
    ) -> anyhow::Result<Turn> {
        let tally = Arc::new(Tally::new());
        let mut producer = topic.producer(load, &tally)?;
        let mut sender = Sender::new(
            &mut *producer,
            &tally,
            load,
            clients::window(topic.system, load),
            topic.values(),
        );
        sender.fill(load.partitions)?;

        let is_done = AtomicBool::new(false);
        let send = || sender.run_until(&is_done, SEND_SPAN);

        let turn = thread::scope(|scope| {
            let sending = thread::Builder::new()
                .name("sender".into())
                .spawn_scoped(scope, send)?;
            let turn = self.measure_phases(topic, &tally, timing);

            is_done.store(true, Ordering::Relaxed);
            sending
                .join()
                .map_err(|_| anyhow!("the sender panicked"))??;
            turn
        });

        topic.earlier_turns.borrow_mut().push(tally.acknowledged());
        turn
    }

    fn measure_phases(&self, topic: &Topic, tally: &Tally, timing: Timing) -> anyhow::Result<Turn> {
        let earlier_turns = topic.earlier_turns.borrow();
        let written = || earlier_turns.iter().sum::<u64>() + tally.acknowledged();

        // Rotate the order, so that periodic work such as a checkpoint does not always fall into the same phase.
        let mut phases = [Phase::NoConsumer, Phase::Librdkafka, Phase::Java];
        let first = earlier_turns.len() % phases.len();
        phases.rotate_left(first);

        let mut costs = ConsumerCosts::default();
        let mut samples = vec![self.sample(topic.system, tally.acknowledged())?];
        for phase in phases {
            let (subscriber, cost) = match phase {
                Phase::NoConsumer => (None, &mut costs.no_consumer_us),
                Phase::Librdkafka => (
                    Some(librdkafka::subscriber(topic, |_| Ok(()))?),
                    &mut costs.librdkafka_us,
                ),
                Phase::Java => (Some(self.java()?.subscriber(topic)?), &mut costs.java_us),
            };

            catch_up(subscriber.as_deref(), written())?;
            thread::sleep(timing.lead_in);
            *cost = cpu_us_per_record(topic, tally, timing.measured)?;
            catch_up(subscriber.as_deref(), written())?;

            samples.push(self.sample(topic.system, tally.acknowledged())?);
        }

        Ok(Turn {
            consumer_costs: Some(costs),
            ..turn_of(&samples, 0.0)?
        })
    }
}

/// Returns the median over short slices of `span`. A mean would mostly show whether `span` included a checkpoint.
fn cpu_us_per_record(topic: &Topic, tally: &Tally, span: Duration) -> anyhow::Result<f64> {
    let end = clock::now() + span;
    let mut costs = Vec::new();
    while clock::now() < end {
        let times_before = topic.cluster.thread_times()?;
        let records_before = tally.acknowledged();
        thread::sleep(SLICE);

        let seconds = topic.cluster.thread_times()?.seconds_since(&times_before);
        let records = tally.acknowledged() - records_before;
        costs.extend(quotient(1e6 * seconds, records as f64));
    }

    median(costs).context("no record was acknowledged")
}

/// The interval at which the sender checks whether the turn has ended.
const SEND_SPAN: Duration = Duration::from_millis(250);
const SLICE: Duration = Duration::from_millis(500);
