//! One measurement, called a turn: create a topic, apply the load, delete the topic, and wait until the machine is
//! idle.

mod consumer_cost;

use crate::cases::Work;
use crate::clients::{
    self, FixedProducer, JavaClient, Sink, Subscriber, Topic, librdkafka, native,
};
use crate::clock;
use crate::clusters::Cluster;
use crate::load::{Load, Pace, Sender, Tally, Timing, latency_histogram};
use crate::results::{Cores, Latency, Turn};
use crate::systems::{ClusterKind, System};
use crate::usage;
use anyhow::{Context as _, anyhow, ensure};
use std::cell::{Cell, RefCell};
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

        let topic = self.create_topic(system, partitions)?;
        let turn = self.measure_on(&topic, work, timing);
        self.delete_topic(&topic).and(turn)
    }

    pub fn create_topic(&self, system: System, partitions: u32) -> anyhow::Result<Topic<'_>> {
        let cluster = self.cluster(system).context("the system has no cluster")?;
        cluster.check_alive()?;

        let number = self.topics_made.replace(self.topics_made.get() + 1);
        let topic = Topic {
            system,
            cluster,
            runtime: self.runtime,
            name: format!("turn{number}"),
            partitions,
            earlier_turns: RefCell::default(),
        };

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
            Work::Consume { batch_records } => self.consume(topic, batch_records, timing)?,
            Work::Fixed { .. } => self.produce_fixed(topic, timing)?,
            Work::ConsumerCost(load) => self.measure_consumer_cost(topic, load, timing)?,
        };

        Ok(Turn {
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
        let config = librdkafka::producer_config(sink.ports(), load);
        let mut producer = librdkafka::producer(&config, Sink::TOPIC, &tally)?;
        let window = clients::window(System::ClientAlone, load);
        let mut sender = Sender::new(&mut *producer, &tally, load, window);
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
        let tally = Arc::new(Tally::new());
        let mut producer = topic.producer(load, &tally)?;
        let window = clients::window(topic.system, load);
        let mut sender = Sender::new(&mut *producer, &tally, load, window);
        // Open the connections and write to every partition before the measurement starts.
        sender.fill(load.partitions)?;

        let subscriber = load
            .is_end_to_end
            .then(|| topic.subscriber(&tally))
            .transpose()?;
        catch_up(subscriber.as_deref(), tally.acknowledged())?;

        let turn = self.observe(
            topic.system,
            timing,
            || sender.run_for(timing),
            || Ok(tally.acknowledged()),
        )?;
        catch_up(subscriber.as_deref(), tally.acknowledged())?;

        let latency = Some(Latency::of(&tally.latencies_us()));
        Ok(Turn { latency, ..turn })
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

        Ok(Turn {
            unsent,
            ..turn_of(&samples, compiling())?
        })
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
        let load = Load {
            partitions: topic.partitions,
            is_keyed: false,
            is_end_to_end: false,
            pace: Pace::FlatOut,
            linger_ms: 1000,
        };
        let mut config = librdkafka::producer_config(topic.cluster.ports, load);
        let tally = Arc::new(Tally::new());

        // Each batch is one request, so `acks=all` would take minutes. The first read pass waits for replication
        // instead.
        config
            .set("batch.num.messages", batch_records.to_string())
            .set("acks", "1");

        let mut producer = librdkafka::producer(&config, &topic.name, &tally)?;
        Sender::new(
            &mut *producer,
            &tally,
            load,
            clients::window(topic.system, load),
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

        for cluster in &self.clusters {
            if Some(cluster.kind) == system.cluster_kind() {
                brokers = cluster.cpu_seconds()?;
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
    idle_systems: f64,
    machine_idle: f64,
    stolen: f64,
}

/// Waits until the consumer, if there is one, has received `records` records.
fn catch_up(subscriber: Option<&dyn Subscriber>, records: u64) -> anyhow::Result<()> {
    subscriber.map_or(Ok(()), |subscriber| subscriber.wait_for(records))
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
    let busy = last.processors as f64 - cores(|sample| sample.machine_idle);
    let rest = (busy - brokers - load - idle_systems).max(0.0);
    let rate = |[before, after]: &[Sample; 2]| {
        let rate =
            (after.records - before.records) as f64 / (after.moment - before.moment).as_secs_f64();
        ((after.moment - first.moment).as_secs_f64(), rate)
    };

    Ok(Turn {
        seconds,
        records,
        cores: Cores {
            brokers,
            compiling,
            load,
            idle_systems,
            rest,
            stolen: cores(|sample| sample.stolen),
        },
        rates: samples.array_windows().map(rate).collect(),
        latency: None,
        consumer_costs: None,
        unsent: 0,
        records_a_batch: None,
    })
}

/// The number of records that the consume benchmark reads. They total 128 MiB, which is more than CPU caches hold, and
/// form a whole number of batches per partition.
pub const CONSUMED_RECORDS: u32 = 128 << 10;
const QUIET_SPAN: Duration = Duration::from_millis(400);
const QUIET_CORES: f64 = 0.15;
