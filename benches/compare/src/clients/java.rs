//! Controls Kafka's Java client, which runs `JavaClient.java` in a JVM of its own. One JVM serves the whole run, so
//! Raftline and Kafka get an equally warm client.

use super::{Subscriber, Topic, window};
use crate::clock::PATIENCE;
use crate::clusters::{Folders, address, kafka};
use crate::load::{Load, Pace, Timing, latency_histogram};
use crate::options::Options;
use crate::processes::{Process, free_ports};
use crate::{usage, values};
use anyhow::Context as _;
use hdrhistogram::Histogram;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// The client's JVM. It holds at most one producer and one consumer at a time.
pub struct JavaClient {
    process: Process,
    port: u16,
}

impl JavaClient {
    pub fn start(options: &Options, folders: &Folders) -> anyhow::Result<Self> {
        let source = folders.data.join("JavaClient.java");
        std::fs::write(&source, include_str!("JavaClient.java"))?;

        let conditions = options.conditions();
        let mut settings = String::new();
        if let Some(certificates) = folders.certificates(conditions)? {
            settings += &format!("security.protocol=SSL\n{}", certificates.java_trust_store());
        }
        if let Some(codec) = conditions.compression {
            settings += &format!("compression.type={}\n", codec.name());
        }

        let settings_file = folders.data.join("java-client.properties");
        let values_file = folders.data.join("java-client.values");
        std::fs::write(&settings_file, settings)?;
        std::fs::write(&values_file, values::pool(conditions.compression))?;

        let [port] = free_ports()?;
        let mut command = kafka::java(
            Process::command("java"),
            &kafka::class_path(options, folders)?,
        );
        command
            .args(["-Xms512M", "-Xmx512M"])
            .arg(source)
            .arg(port.to_string())
            .args([settings_file, values_file])
            .arg(values::record_bytes(conditions.compression).to_string());

        let process = Process::start(command, folders.logs.join("java-client.log"))?;
        process.wait_until_listening(port)?;
        Ok(Self { process, port })
    }

    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        usage::of_process(self.process.id)
    }

    /// Creates a producer, and writes one record to every partition.
    pub fn sender(&self, topic: &Topic, load: Load) -> anyhow::Result<JavaSender<'_>> {
        let rate = match load.pace {
            Pace::Rate(rate) => rate,
            Pace::OneAtATime | Pace::FlatOut => 0.0,
        };
        self.ask(&format!(
            "open {} {} {} {rate} {} {}",
            location(topic),
            load.is_keyed,
            load.is_end_to_end,
            window(topic.system, load),
            load.linger_ms,
        ))?;

        let sender = JavaSender(self);
        self.ask("fill")?;
        Ok(sender)
    }

    pub fn subscriber(&self, topic: &Topic) -> anyhow::Result<Box<dyn Subscriber + '_>> {
        self.ask(&format!("subscribe {}", location(topic)))?;
        Ok(Box::new(JavaSubscriber(self)))
    }

    fn ask(&self, command: &str) -> anyhow::Result<String> {
        self.ask_within(command, PATIENCE)
    }

    fn ask_within(&self, command: &str, timeout: Duration) -> anyhow::Result<String> {
        let mut stream = TcpStream::connect(address(self.port))?;
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(format!("{command}\n").as_bytes())?;

        let response = io::read_to_string(stream)?;
        let result = response
            .strip_prefix("ok ")
            .with_context(|| format!("the Java client answered `{command}` with: {response}"))?;
        Ok(result.trim().to_owned())
    }
}

/// The JVM's producer and load generator. Dropping this value closes the producer.
pub struct JavaSender<'a>(&'a JavaClient);

impl JavaSender<'_> {
    /// Applies the load, and returns the number of scheduled records that were never sent.
    pub fn run(&self, timing: Timing) -> anyhow::Result<u64> {
        let command = format!(
            "run {} {}",
            timing.lead_in.as_nanos(),
            timing.measured.as_nanos()
        );
        Ok(self
            .0
            .ask_within(&command, timing.measured + PATIENCE)?
            .parse()?)
    }

    pub fn acknowledged(&self) -> anyhow::Result<u64> {
        Ok(self.0.ask("acknowledged")?.parse()?)
    }

    pub fn latencies_us(&self) -> anyhow::Result<Histogram<u64>> {
        let mut latencies = latency_histogram();
        for pair in self.0.ask("latencies")?.split_whitespace() {
            let (value, count) = pair.split_once(':').context("a latency has no count")?;
            latencies.saturating_record_n(value.parse()?, count.parse()?);
        }
        Ok(latencies)
    }
}

impl Drop for JavaSender<'_> {
    fn drop(&mut self) {
        let _ = self.0.ask("close");
    }
}

struct JavaSubscriber<'a>(&'a JavaClient);

impl Subscriber for JavaSubscriber<'_> {
    fn received(&self) -> anyhow::Result<u64> {
        Ok(self.0.ask("received")?.parse()?)
    }
}

impl Drop for JavaSubscriber<'_> {
    fn drop(&mut self) {
        let _ = self.0.ask("unsubscribe");
    }
}

pub(super) fn settings(load: Load) -> String {
    format!(
        "Java client: linger {} ms, otherwise its defaults (batch ≤ 16384 B, idempotent)",
        load.linger_ms
    )
}

/// Formats the first three arguments of the commands `open` and `subscribe`.
fn location(topic: &Topic) -> String {
    let brokers = topic.cluster.ports.map(address).join(",");
    format!("{brokers} {} {}", topic.name, topic.partitions)
}
