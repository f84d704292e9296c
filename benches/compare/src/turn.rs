//! One measurement, called a turn: create a topic, apply the load, delete the topic, and wait until the machine is
//! idle.

mod consumer_cost;
mod quiet;

pub use quiet::QUIET_RATE;

use crate::cases::Work;
use crate::clients::{
    self, FixedProducer, JavaClient, Sink, Subscriber, Topic, librdkafka, native,
};
use crate::clock;
use crate::clusters::Cluster;
use crate::delays::DelayCounts;
use crate::load::{Load, Pace, RECORD_BYTES, Sender, Tally, Timing, latency_histogram};
use crate::results::{Cores, Latency, Turn};
use crate::systems::{ClusterKind, System};
use crate::{usage, values};
use anyhow::{Context as _, anyhow, ensure};
use std::cell::Cell;
use std::fs::File;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// All clusters of a benchmark run. They keep running between measurements so that they stay warmed up. Each
/// measurement therefore also reports the CPU usage of the idle clusters.
pub struct Testbed<'a> {
    pub clusters: Vec<Cluster>,
    /// Present if a system or a case needs it.
    pub java: Option<JavaClient>,
    pub runtime: &'a Runtime,
    /// The longest wait for a cluster to become idle after it was measured. If the cluster is still busy then, its CPU
    /// usage appears in the next measurement's figures.
    pub quiet_wait_max: Duration,
    pub topics_made: Cell<u32>,
}

impl Testbed<'_> {
    /// Measures one turn on a topic of its own.
    pub fn measure(
        &self,
        system: System,
        partitions: u32,
        work: Work,
        timing: Timing,
    ) -> anyhow::Result<Turn> {
        if system == System::ClientAlone {
            return self.measure_client_alone(work, timing);
        }

        if let Work::Quiet(load) = work {
            return self.measure_quiet(system, load, timing);
        }

        self.with_topic(system, partitions, |topic| {
            self.measure_on(topic, work, timing)
        })
    }

    fn with_topic(
        &self,
        system: System,
        partitions: u32,
        measure: impl FnOnce(&Topic) -> anyhow::Result<Turn>,
    ) -> anyhow::Result<Turn> {
        let topic = self.create_topic(system, partitions)?;
        let turn = measure(&topic);
        self.delete_topic(&topic).and(turn)
    }

    pub fn create_topic(&self, system: System, partitions: u32) -> anyhow::Result<Topic<'_>> {
        let cluster = self.cluster(system).context("the system has no cluster")?;
        cluster.check_alive()?;

        let number = self.topics_made.replace(self.topics_made.get() + 1);
        let topic = Topic::new(
            system,
            cluster,
            self.runtime,
            &format!("turn{number}"),
            partitions,
        );

        topic.create()?;
        Ok(topic)
    }

    pub fn delete_topic(&self, topic: &Topic) -> anyhow::Result<()> {
        topic.cluster.check_alive()?;
        topic.delete()?;
        self.wait_until_quiet(topic.cluster)
    }

    pub fn measure_on(&self, topic: &Topic, work: Work, timing: Timing) -> anyhow::Result<Turn> {
        let turn = match work {
            Work::Produce(load) if topic.system.uses_java() => {
                self.produce_with_java(topic, load, timing)?
            }
            Work::Produce(load) => self.produce(topic, load, timing)?,
            Work::Quiet(_) => anyhow::bail!("the scenario `quiet` needs two topics"),
            Work::Consume { batch_records } => self.consume(topic, batch_records, timing)?,
            Work::Fixed { .. } => self.produce_fixed(topic, timing)?,
            Work::ConsumerCost(load) => self.measure_consumer_cost(topic, load, timing)?,
        };

        Ok(Turn {
            record_bytes: values::record_bytes(topic.conditions().compression),
            records_a_batch: topic.records_a_batch()?,
            ..turn
        })
    }

    fn measure_client_alone(&self, work: Work, timing: Timing) -> anyhow::Result<Turn> {
        let Work::Produce(load) = work else {
            anyhow::bail!("there is nothing to read without a cluster")
        };

        let sink = Sink::start(load.partitions)?;
        let tally = Arc::new(Tally::new());
        let config = librdkafka::sink_producer_config(sink.ports(), load);
        let mut producer = librdkafka::producer(&config, Sink::TOPIC, &tally)?;
        let window = clients::window(System::ClientAlone, load);
        let mut sender = Sender::new(&mut *producer, &tally, load, window, values::pool(None));
        sender.fill(load.partitions)?;

        let turn = self.observe(
            System::ClientAlone,
            timing,
            || sender.run_for(timing),
            || Ok(tally.acknowledged()),
        )?;
        Ok(Turn {
            latency: Some(Latency::of(&tally.latencies_us())),
            records_a_batch: Some(sink.records_a_batch()),
            ..turn
        })
    }

    fn produce(&self, topic: &Topic, load: Load, timing: Timing) -> anyhow::Result<Turn> {
        self.produce_with(topic, load, timing, |sender| sender.run_for(timing))
    }

    /// Prepares the clients, and observes `send`, which must run the sender for `timing`.
    fn produce_with(
        &self,
        topic: &Topic,
        load: Load,
        timing: Timing,
        send: impl FnOnce(&mut Sender) -> anyhow::Result<u64> + Send,
    ) -> anyhow::Result<Turn> {
        let tally = Arc::new(Tally::new());
        let mut producer = topic.producer(load, &tally)?;
        let window = clients::window(topic.system, load);
        let mut sender = Sender::new(&mut *producer, &tally, load, window, topic.values());
        // Open the connections and write to every partition before the measurement starts.
        sender.fill(load.partitions)?;

        let subscriber = load
            .is_end_to_end
            .then(|| {
                let tally = tally.clone();
                topic.subscriber(move |value| tally.note_arrival(value))
            })
            .transpose()?;
        catch_up(subscriber.as_deref(), tally.acknowledged())?;

        let mut consumers = Vec::new();
        for _ in 0..topic.conditions().consumers {
            let consumer = topic.subscriber(|_| Ok(()))?;
            consumer.wait_for(tally.acknowledged())?;
            consumers.push(consumer);
        }

        let turn = self.observe(
            topic.system,
            timing,
            || send(&mut sender),
            || Ok(tally.acknowledged()),
        )?;

        let mut consumer_lag = None;
        for consumer in &consumers {
            let lag = tally.acknowledged().saturating_sub(consumer.received()?);
            consumer_lag = consumer_lag.max(Some(lag));
        }
        catch_up(subscriber.as_deref(), tally.acknowledged())?;

        let latency = Some(Latency::of(&tally.latencies_us()));
        Ok(Turn {
            latency,
            consumer_lag,
            ..turn
        })
    }

    fn produce_with_java(&self, topic: &Topic, load: Load, timing: Timing) -> anyhow::Result<Turn> {
        let java = self.java()?;
        let sender = java.sender(topic, load)?;

        let subscriber = load
            .is_end_to_end
            .then(|| java.subscriber(topic))
            .transpose()?;
        catch_up(subscriber.as_deref(), sender.acknowledged()?)?;

        let turn = self.observe(
            topic.system,
            timing,
            || sender.run(timing),
            || sender.acknowledged(),
        )?;
        catch_up(subscriber.as_deref(), sender.acknowledged()?)?;

        let latency = Some(Latency::of(&sender.latencies_us()?));
        Ok(Turn { latency, ..turn })
    }

    /// Runs `send`, which returns the number of unsent records, and takes a sample in each measured second.
    fn observe(
        &self,
        system: System,
        timing: Timing,
        send: impl FnOnce() -> anyhow::Result<u64> + Send,
        acknowledged: impl Fn() -> anyhow::Result<u64>,
    ) -> anyhow::Result<Turn> {
        let compiling = self.watch_compilers(system);
        let from = clock::now() + timing.lead_in;

        let (samples, unsent) = thread::scope(|scope| {
            let sending = thread::Builder::new()
                .name("sender".into())
                .spawn_scoped(scope, send)?;
            let samples = (0..=timing.measured.as_secs()).map(|second| {
                clock::sleep_until(from + Duration::from_secs(second));
                self.sample(system, acknowledged()?)
            });
            let samples: anyhow::Result<Vec<Sample>> = samples.collect();
            let unsent = sending
                .join()
                .map_err(|_| anyhow!("the sender panicked"))??;

            anyhow::Ok((samples?, unsent))
        })?;

        let turn = turn_of(&samples, compiling())?;
        if let Some(cluster) = self.cluster(system) {
            check_delays(system, cluster, &turn)?;
        }
        Ok(Turn { unsent, ..turn })
    }

    /// Measures the fixed load. Samples are taken while no request is in flight, so that they count whole batches.
    fn produce_fixed(&self, topic: &Topic, timing: Timing) -> anyhow::Result<Turn> {
        let mut producer = clock::wait_for("every partition accepts a batch", || {
            let mut producer = FixedProducer::connect(topic)?;
            producer.write_to_all()?;
            Ok(producer)
        })?;

        let compiling = self.watch_compilers(topic.system);
        let from = clock::now() + timing.lead_in;
        while clock::now() < from {
            producer.write_to_all()?;
        }

        let mut latencies_us = latency_histogram();
        let mut samples = vec![self.sample(topic.system, 0)?];
        while clock::now() < samples[0].moment + timing.measured {
            let next_sample = clock::now() + Duration::from_secs(1);
            while let sent = clock::now()
                && sent < next_sample
            {
                producer.write_to_all()?;
                latencies_us.saturating_record((clock::now() - sent).as_micros().try_into()?);
            }

            let batches = latencies_us.len() * u64::from(topic.partitions);
            samples.push(self.sample(topic.system, batches)?);
        }

        Ok(Turn {
            latency: Some(Latency::of(&latencies_us)),
            ..turn_of(&samples, compiling())?
        })
    }

    /// Measures consumption. The topic is always read to its end, so that no fetched record goes uncounted.
    fn consume(&self, topic: &Topic, batch_records: u32, timing: Timing) -> anyhow::Result<Turn> {
        let load = Load::plain(topic.partitions, Pace::FlatOut, 1000);
        let mut config = librdkafka::producer_config(topic.cluster, load);
        let tally = Arc::new(Tally::new());

        // Each batch is one request, so `acks=all` would take minutes. The first read pass waits for replication
        // instead.
        config
            .set("batch.num.messages", batch_records.to_string())
            .set("enable.idempotence", "false")
            .set("acks", "1");

        let mut producer = librdkafka::producer(&config, &topic.name, &tally)?;
        Sender::new(
            &mut *producer,
            &tally,
            load,
            clients::window(topic.system, load),
            topic.values(),
        )
        .fill(CONSUMED_RECORDS)?;

        drop(producer);
        self.wait_until_quiet(topic.cluster)?;
        let reader = if topic.system.uses_librdkafka() {
            librdkafka::reader
        } else {
            native::reader
        };
        let mut read_all = reader(topic, CONSUMED_RECORDS)?;
        let compiling = self.watch_compilers(topic.system);
        let from = clock::now() + timing.lead_in;

        read_all()?;
        while clock::now() < from {
            read_all()?;
        }

        let mut samples = vec![self.sample(topic.system, 0)?];
        while clock::now() < samples[0].moment + timing.measured {
            read_all()?;
            samples.push(self.sample(
                topic.system,
                samples.len() as u64 * u64::from(CONSUMED_RECORDS),
            )?);
        }

        turn_of(&samples, compiling())
    }

    /// Returns a function that reports the mean number of cores used for JIT compilation since this call. This is
    /// separate from the periodic CPU samples, because it reads a file for each of hundreds of threads, which is slow.
    fn watch_compilers(&self, system: System) -> impl Fn() -> f64 {
        let cluster = self.cluster(system);
        let used = move || cluster.map_or(0.0, Cluster::compiler_seconds);
        let before = used();
        let start = clock::now();
        move || (used() - before) / (clock::now() - start).as_secs_f64()
    }

    fn sample(&self, system: System, records: u64) -> anyhow::Result<Sample> {
        let moment = clock::now();
        let java = self.java.as_ref().and_then(|java| java.cpu_seconds().ok());
        let load = usage::of_kit() + java.unwrap_or_default();
        let (processors, machine_idle) = usage::processors_and_idle()?;
        let mut brokers = 0.0;
        let mut idle_systems = 0.0;
        let mut delays = DelayCounts::default();

        for cluster in &self.clusters {
            if Some(cluster.kind) == system.cluster_kind() {
                brokers = cluster.cpu_seconds()?;
                delays = cluster.environment.delays.counts()?;
            } else {
                // If another cluster has died, its own turns fail instead of this one.
                idle_systems += cluster.cpu_seconds().unwrap_or_default();
            }
        }

        Ok(Sample {
            moment,
            records,
            processors,
            brokers,
            load,
            delays,
            idle_systems,
            machine_idle,
            stolen: usage::stolen()?,
        })
    }

    /// Waits until dirty pages are written and deleted files are freed, so that this work does not affect the next
    /// measurement.
    pub fn wait_until_quiet(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let folder = File::open(&cluster.folder)?;
        let look = || {
            anyhow::Ok((
                cluster.cpu_seconds()?,
                rustix::fs::fstatvfs(&folder)?.f_bfree,
            ))
        };

        let deadline = clock::now() + self.quiet_wait_max;
        // JVMs never become as idle as the other systems.
        let quiet_cores = if cluster.kind == ClusterKind::Kafka {
            3.0 * QUIET_CORES
        } else {
            QUIET_CORES
        };

        loop {
            rustix::fs::syncfs(&folder)?;
            let (used, free_blocks) = look()?;
            thread::sleep(QUIET_SPAN);
            let (used_now, free_blocks_now) = look()?;
            let is_busy = used_now - used > quiet_cores * QUIET_SPAN.as_secs_f64();
            if (!is_busy && free_blocks_now <= free_blocks) || clock::now() > deadline {
                return Ok(());
            }
        }
    }

    fn java(&self) -> anyhow::Result<&JavaClient> {
        self.java
            .as_ref()
            .context("the Java client was not started")
    }

    fn cluster(&self, system: System) -> Option<&Cluster> {
        self.clusters
            .iter()
            .find(|cluster| Some(cluster.kind) == system.cluster_kind())
    }
}

/// A reading of the record count and the CPU times at one instant. Times are in CPU-seconds.
struct Sample {
    moment: Instant,
    records: u64,
    processors: usize,
    brokers: f64,
    load: f64,
    delays: DelayCounts,
    idle_systems: f64,
    machine_idle: f64,
    stolen: f64,
}

/// Waits until the consumer, if there is one, has received `records` records.
fn catch_up(subscriber: Option<&dyn Subscriber>, records: u64) -> anyhow::Result<()> {
    subscriber.map_or(Ok(()), |subscriber| subscriber.wait_for(records))
}

/// Fails if the records of `turn` were written without passing the delays.
fn check_delays(system: System, cluster: &Cluster, turn: &Turn) -> anyhow::Result<()> {
    let conditions = cluster.environment.conditions;
    if conditions.fsync_ms.is_some() && system.is_durable() {
        ensure!(
            turn.fsyncs > 0,
            "--fsync-ms has no effect: the brokers made no call that it delays"
        );
    }

    // NATS opens such files too, but for one small write each, so that delaying the open is equivalent.
    if cluster.kind.is_raftline() {
        ensure!(
            cluster.environment.delays.counts()?.synchronous_opens == 0,
            "--fsync-ms cannot delay the writes to a file that is opened with O_DSYNC: use RWF_DSYNC"
        );
    }

    if conditions.round_trip_ms.is_some() {
        // Each record goes to two followers. The bound leaves space for one that lags, and for compression.
        let record_bytes_min = match conditions.compression {
            Some(_) => values::record_bytes(conditions.compression) / 16,
            None => RECORD_BYTES,
        };
        ensure!(
            turn.relayed_bytes >= turn.records * record_bytes_min as u64,
            "--round-trip-ms has no effect: only {} bytes passed the relay for {} records",
            turn.relayed_bytes,
            turn.records
        );
    }
    Ok(())
}

fn turn_of(samples: &[Sample], compiling: f64) -> anyhow::Result<Turn> {
    let (first, last) = samples
        .first()
        .zip(samples.last())
        .context("nothing was sampled")?;
    let seconds = (last.moment - first.moment).as_secs_f64();
    let records = last.records - first.records;
    ensure!(records > 0, "no record came through in {seconds:.1} s");

    let cores = |of: fn(&Sample) -> f64| (of(last) - of(first)).max(0.0) / seconds;
    let brokers = cores(|sample| sample.brokers);
    let load = cores(|sample| sample.load);
    let idle_systems = cores(|sample| sample.idle_systems);
    let delays = cores(|sample| sample.delays.cpu_seconds);
    let busy = last.processors as f64 - cores(|sample| sample.machine_idle);
    let rest = (busy - brokers - load - delays - idle_systems).max(0.0);
    let rate = |[before, after]: &[Sample; 2]| {
        let rate =
            (after.records - before.records) as f64 / (after.moment - before.moment).as_secs_f64();
        ((after.moment - first.moment).as_secs_f64(), rate)
    };

    Ok(Turn {
        seconds,
        records,
        record_bytes: RECORD_BYTES,
        cores: Cores {
            brokers,
            compiling,
            load,
            delays,
            idle_systems,
            rest,
            stolen: cores(|sample| sample.stolen),
        },
        rates: samples.array_windows().map(rate).collect(),
        fsyncs: last.delays.fsyncs - first.delays.fsyncs,
        relayed_bytes: last.delays.relayed_bytes - first.delays.relayed_bytes,
        ..Turn::default()
    })
}

/// The number of records that the consume benchmark reads. Without compression, they total 128 MiB, which is more than CPU caches hold, and
/// form a whole number of batches per partition.
pub const CONSUMED_RECORDS: u32 = 128 << 10;
const QUIET_SPAN: Duration = Duration::from_millis(400);
const QUIET_CORES: f64 = 0.15;
