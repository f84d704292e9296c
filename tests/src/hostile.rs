//! Sends malformed input to a live broker's Kafka listener.
//!
//! Many connections send valid, corrupted, truncated and random requests of every API and version, at a fixed rate.
//! Meanwhile a well-behaved connection measures its round-trip times. Rounds of this traffic alternate with rounds of
//! as many valid requests, for comparison. The senders run in an idle-priority process, so they take no CPU from the
//! broker.

use std::io::{self, ErrorKind, Read, Write};

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use kafka_protocol::protocol::Encodable;
use raftline_api_kafka::limits::KAFKA_CLOSE_LINES_PER_SECOND;
use raftline_broker::clock::Clock;
use raftline_broker::security::ListenerSecurity;
use raftline_kafka::api::Api;
use raftline_kafka::messages::shape;
use raftline_proto::ids::NodeId;
use raftline_security::Secret;
use raftline_security::dev::{Authority, TokenIssuer};
use support::{Random, frame, messages, mutate, sample};

use crate::cluster::Cluster;
use crate::event;

#[allow(
    clippy::missing_docs_in_private_items,
    reason = "shared with the tests of raftline-kafka"
)]
#[path = "../../broker/formats/kafka/tests/wire/support.rs"]
mod support;
mod target;

pub use target::HostileTarget;
use target::TargetConnection;

/// The volume and rate of the traffic, and the listener that receives it.
#[derive(Clone, Copy, Debug)]
pub struct Hostile {
    /// The total number of requests to send, whether well-formed or not.
    pub frames: u64,
    /// The number of concurrent connections, which share the requests equally.
    pub connections: u64,
    /// The requests sent per second, over all connections.
    pub rate: u64,
    /// The seed that determines the requests and their corruption.
    pub seed: u64,
    /// The TLS and SASL settings of the listener.
    pub listener: ListenerSecurity,
}

/// Starts a broker and measures one connection's latency: alone, during valid requests, and during malformed ones.
///
/// # Errors
/// Fails if the broker exits, logs an error, floods its log, or exceeds its memory bound.
pub async fn run(program: &str, hostile: Hostile) -> anyhow::Result<()> {
    let dir = tempfile::TempDir::with_prefix("raftline-hostile-")?;
    let flags = secure(dir.path(), hostile.listener)?;
    let mut cluster = Cluster::prepare(
        program,
        "hostile",
        1,
        dir.path(),
        &flags.iter().map(String::as_str).collect::<Vec<_>>(),
    );
    cluster.start_all();

    let node = NodeId(1);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;
    client
        .admin()
        .set_password(target::USER, &Secret::new(target::PASSWORD), 4096)
        .await?;

    let target = &HostileTarget::find(dir.path(), hostile.listener)?;
    let started = wall_clock();
    let rounds = hostile.frames.div_ceil(ROUND_FRAMES_MAX).max(1);
    let mut alone = RoundTrips::default();
    let mut beside_sound = RoundTrips::default();
    let mut beside_hostile = RoundTrips::default();
    let mut closed = 0;
    let mut seconds = 0.0;
    let mut before = None;

    for round in 0..rounds {
        let part = Hostile {
            frames: hostile.frames / rounds,
            seed: hostile.seed + round,
            ..hostile
        };
        let meter = LatencyProbe::start(target)?;

        tokio::time::sleep(QUIET).await;
        meter.stop(&mut alone)?;
        let meter = LatencyProbe::start(target)?;
        send_from_child_process(target, part, Frames::Valid).await?;
        meter.stop(&mut beside_sound)?;

        if before.is_none() {
            before = Some(peak_resident_kib(&cluster, node)?);
        }

        let meter = LatencyProbe::start(target)?;
        let begun = wall_clock();
        closed += send_from_child_process(target, part, Frames::Hostile).await?;
        seconds += begun.elapsed().as_secs_f64();
        meter.stop(&mut beside_hostile)?;
    }

    let before = before.context("there is a round")?;
    let after = peak_resident_kib(&cluster, node)?;

    println!(
        "seed {}: {} frames in {seconds:.0} s over {} connections at a time, {closed} of which the broker closed",
        hostile.seed,
        hostile.frames / rounds * rounds,
        hostile.connections,
    );
    println!("another connection's Metadata, alone:                         {alone}");
    println!("another connection's Metadata, beside as many sound requests: {beside_sound}");
    println!("another connection's Metadata, beside the hostile ones:       {beside_hostile}");

    let ratio = |part| {
        beside_hostile.percentile(part).as_secs_f64() / beside_sound.percentile(part).as_secs_f64()
    };
    println!(
        "hostile to sound: p50 {:.2}, p99 {:.2}",
        ratio(50),
        ratio(99)
    );

    println!("resident at most: {before} KiB before, {after} KiB after");

    let grown = after.saturating_sub(before);
    ensure!(
        grown <= GROWTH_KIB_MAX,
        "{grown} KiB more than before, {GROWTH_KIB_MAX} allowed"
    );
    ensure!(cluster.exit_status(node).is_none(), "the broker ended");

    let log = cluster.log(node);
    let alarms = log
        .lines()
        .filter(|line| line.contains("panicked") || line.contains(" ERROR "));
    let alarms: Vec<&str> = alarms.take(3).collect();
    ensure!(alarms.is_empty(), "the broker's log: {alarms:#?}");

    let closes = log
        .lines()
        .filter(|line| line.contains(&event("kafka_connection_closed")))
        .count();
    println!("log lines about closed connections: {closes}");
    ensure!(closes > 0 && closed > 0, "the frames were not hostile");

    let lines_max = u64::from(KAFKA_CLOSE_LINES_PER_SECOND) * (started.elapsed().as_secs() + 2);
    ensure!(
        closes as u64 <= lines_max,
        "{closes} lines in the log, {lines_max} allowed"
    );

    let refusals = log
        .lines()
        .filter(|line| line.contains("event={") && line.contains(" WARN "))
        .count() as u64;
    ensure!(
        refusals <= 100 * (started.elapsed().as_secs() / 60 + 1),
        "{refusals} refusals in the log"
    );

    let status = cluster.stop(node);
    ensure!(status.success(), "the broker ended with {status}");
    println!("green");
    Ok(())
}

/// Reads a broker's peak resident memory from `/proc`, which needs Linux.
fn peak_resident_kib(cluster: &Cluster, node: NodeId) -> anyhow::Result<u64> {
    let process = cluster
        .process_id(node)
        .context("the broker is not running")?;
    let path = format!("/proc/{process}/status");
    let status = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;

    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .with_context(|| format!("{path} has no VmHWM"))?;
    Ok(peak.trim().trim_end_matches(" kB").parse()?)
}

/// Writes the certificates and keys that `listener` needs to `folder`, and returns the broker's flags.
fn secure(folder: &std::path::Path, listener: ListenerSecurity) -> anyhow::Result<Vec<String>> {
    let file = |key, name| format!("--{key}={}", folder.join(name).display());
    let mut flags = vec![format!("--kafka={listener}://127.0.0.1:0")];
    if listener.needs_tls() {
        Authority::create(folder, Clock::start().now().wall, 30)?.issue_node(
            "hostile",
            NodeId(1),
            &["127.0.0.1".into()],
        )?;

        flags.extend([
            file("tls-ca", "ca.pem"),
            file("tls-cert", "node-1.pem"),
            file("tls-key", "node-1.key"),
        ]);
    }

    if listener.sasl {
        std::fs::write(folder.join("jwks"), TokenIssuer::new("k").jwks())?;
        flags.extend([
            file("oauth-jwks", "jwks"),
            "--oauth-issuer=i".into(),
            "--oauth-audience=a".into(),
            "--acls=log".into(),
        ]);
    }

    Ok(flags)
}

/// Runs the senders in an idle-priority child process, which approximates a separate machine. Returns the number of
/// connections that the broker closed.
async fn send_from_child_process(
    target: &HostileTarget,
    hostile: Hostile,
    frames: Frames,
) -> anyhow::Result<u64> {
    let mut arguments = vec![
        "senders".to_owned(),
        target.folder.display().to_string(),
        format!("--listener={}", hostile.listener),
    ];
    let numbers = [
        ("--frames", hostile.frames),
        ("--connections", hostile.connections),
        ("--rate", hostile.rate),
        ("--seed", hostile.seed),
    ];

    for (name, value) in numbers {
        arguments.extend([name.to_owned(), value.to_string()]);
    }
    if frames == Frames::Valid {
        arguments.push("--sound".to_owned());
    }

    let this = std::env::current_exe()?;
    let output = tokio::task::spawn_blocking(move || {
        let yielding = Command::new("chrt")
            .args(["--idle", "0"])
            .arg(&this)
            .args(&arguments)
            .output();

        match yielding {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                println!(
                    "no chrt (util-linux) here: the senders compete with the broker for processors"
                );
                Command::new(&this).args(&arguments).output()
            }
            other => other,
        }
    });
    let output = output.await??;
    let complaint = String::from_utf8_lossy(&output.stderr);

    ensure!(
        output.status.success(),
        "the senders ended with {}: {complaint}",
        output.status
    );

    String::from_utf8(output.stdout)?
        .trim()
        .parse()
        .context("how many connections were closed")
}

/// The kind of traffic that the senders generate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frames {
    /// Well-formed requests, as clients send them.
    Valid,
    /// Randomly corrupted requests.
    Hostile,
}

/// Sends all requests, and returns the number of connections that the broker closed.
#[must_use]
pub fn send(target: &HostileTarget, hostile: Hostile, frames: Frames) -> u64 {
    let closed = Arc::new(AtomicU64::new(0));
    let each = hostile.frames / hostile.connections;
    let pause = Duration::from_nanos(1_000_000_000 * hostile.connections / hostile.rate.max(1));
    let senders: Vec<_> = (0..hostile.connections)
        .map(|nth| {
            let closed = Arc::clone(&closed);
            let target = target.clone();
            thread::Builder::new()
                .name(format!("hostile-{nth}"))
                .spawn(move || {
                    let mut sender = Sender {
                        target,
                        frames,
                        stream: None,
                        frames_left: 0,
                        closed,
                    };

                    let mut rng = Random(hostile.seed.wrapping_mul(1 << 20) + nth);
                    let mut due = wall_clock();
                    for _ in 0..each {
                        due += pause;
                        thread::sleep(due.saturating_duration_since(wall_clock()));
                        let bytes = match frames {
                            Frames::Valid => sized(&valid_request(&mut rng).frame()),
                            Frames::Hostile => hostile_bytes(&mut rng),
                        };
                        sender.send(&bytes, &mut rng);
                    }
                })
        })
        .collect();

    for sender in senders.into_iter().flatten() {
        // A sender's panic has already been printed.
        drop(sender.join());
    }
    closed.load(Ordering::Relaxed)
}

/// A well-formed request, before any corruption.
struct ValidRequest {
    api: Api,
    version: i16,
    body: Vec<u8>,
}

impl ValidRequest {
    fn frame(&self) -> Bytes {
        frame(self.api, self.version, &self.body)
    }
}

fn valid_request(rng: &mut Random) -> ValidRequest {
    let all: Vec<Api> = Api::all().collect();
    let api = all[rng.below(all.len())];
    let versions =
        usize::try_from(api.last_version() - api.first_version()).expect("versions ascend");
    let version =
        api.first_version() + i16::try_from(rng.below(versions + 1)).expect("few versions");
    let body = match shape(api) {
        Some(shape) => sample(shape, api, version, rng).to_vec(),
        None if api >= Api::ShareFetch => messages::share_request(rng, api, version).to_vec(),
        None => {
            let mut encoded = bytes::BytesMut::new();
            let made = match api {
                Api::Produce => messages::produce(rng, version).encode(&mut encoded, version),
                _ => messages::fetch(rng, version).encode(&mut encoded, version),
            };
            made.map(|()| encoded.to_vec()).unwrap_or_default()
        }
    };

    ValidRequest { api, version, body }
}

fn sized(frame: &[u8]) -> Vec<u8> {
    let size = i32::try_from(frame.len()).unwrap_or(i32::MAX);
    [&size.to_be_bytes()[..], frame].concat()
}

/// Generates one size-prefixed frame whose body, header or size may be corrupt.
fn hostile_bytes(rng: &mut Random) -> Vec<u8> {
    let mut request = valid_request(rng);
    if !rng.one_in(8) {
        request.body = mutate(&request.body, rng).to_vec();
    }

    let mut frame = request.frame();
    if rng.one_in(8) {
        frame = mutate(&frame, rng);
    }

    let size = match rng.below(64) {
        0 => i32::from_be_bytes(rng.bytes()),
        1 => -1,
        _ => i32::try_from(frame.len()).unwrap_or(i32::MAX),
    };
    [&size.to_be_bytes()[..], &frame].concat()
}

/// A connection that sends requests and discards the responses. It reconnects whenever the broker closes it. It also
/// reconnects after a few requests, because one blocked request, such as a JoinGroup that waits for other members,
/// stops the broker from processing the later ones.
struct Sender {
    target: HostileTarget,
    frames: Frames,
    stream: Option<TargetConnection>,
    frames_left: usize,
    closed: Arc<AtomicU64>,
}

impl Sender {
    fn send(&mut self, bytes: &[u8], rng: &mut Random) {
        if self.stream.as_mut().is_some_and(|stream| !is_open(stream)) {
            self.stream = None;
            self.closed.fetch_add(1, Ordering::Relaxed);
        }

        if self.frames_left == 0 {
            self.stream = None;
        }

        if self.stream.is_none() {
            self.frames_left = 1 + rng.below(FRAMES_MAX);
            self.stream = match self.frames {
                Frames::Valid => self.target.connect().ok(),
                // The broker may already have closed the connection after a corrupt login.
                Frames::Hostile => self
                    .target
                    .connect_misbehaving(rng)
                    .or_else(|_| self.target.connect())
                    .ok(),
            };
        }

        self.frames_left -= 1;
        if let Some(TargetConnection { stream, .. }) = &mut self.stream
            && stream.write_all(bytes).is_err()
        {
            self.stream = None;
            self.closed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Discards the pending responses, and returns whether the broker has kept the connection open.
fn is_open(TargetConnection { socket, stream }: &mut TargetConnection) -> bool {
    let mut answers = [0; 16 << 10];
    if socket.set_nonblocking(true).is_err() {
        return false;
    }

    let open = loop {
        match stream.read(&mut answers) {
            Ok(0) => break false,
            Ok(_) => {}
            Err(error) => break error.kind() == ErrorKind::WouldBlock,
        }
    };
    open && socket.set_nonblocking(false).is_ok()
}

/// A well-behaved connection that times repeated Metadata requests.
struct LatencyProbe {
    stop: Arc<AtomicBool>,
    asking: thread::JoinHandle<io::Result<Vec<Duration>>>,
}

/// The durations of the measured round trips.
#[derive(Default)]
struct RoundTrips(Vec<Duration>);

impl RoundTrips {
    /// Returns the round-trip time at percentile `part`.
    fn percentile(&self, part: usize) -> Duration {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        sorted
            .get(sorted.len() * part / 100)
            .copied()
            .unwrap_or_default()
    }
}

impl std::fmt::Display for RoundTrips {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "{} round trips, p50 {:?}, p99 {:?}",
            self.0.len(),
            self.percentile(50),
            self.percentile(99)
        )
    }
}

impl LatencyProbe {
    fn start(target: &HostileTarget) -> io::Result<Self> {
        let mut connection = target.connect()?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let asking = thread::Builder::new()
            .name("meter".to_owned())
            .spawn(move || {
                let mut took = Vec::new();
                // Version 1, with an empty topic list.
                let request = frame(Api::Metadata, 1, &0_i32.to_be_bytes());
                let size = i32::try_from(request.len()).unwrap_or(i32::MAX);
                let request = [&size.to_be_bytes()[..], &request].concat();

                while !stopped.load(Ordering::Relaxed) {
                    let begun = wall_clock();
                    connection.round_trip(&request)?;
                    took.push(begun.elapsed());
                    thread::sleep(Duration::from_millis(2));
                }

                Ok(took)
            })?;

        Ok(Self { stop, asking })
    }

    /// Ends the measurement and appends its samples to `to`.
    fn stop(self, to: &mut RoundTrips) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let asked = self
            .asking
            .join()
            .map_err(|_| anyhow::anyhow!("the meter panicked"))?;
        to.0.extend(asked.context("the well-behaved connection failed")?);
        Ok(())
    }
}

#[allow(clippy::disallowed_methods, reason = "a measurement of real time")]
fn wall_clock() -> Instant {
    Instant::now()
}

/// The maximum number of requests sent on one connection.
const FRAMES_MAX: usize = 8;

/// The maximum number of requests of each kind, valid and corrupted, in one round. It keeps a round to a few seconds,
/// so that both kinds are measured under the same conditions.
const ROUND_FRAMES_MAX: u64 = 50_000;

/// The time in each round during which latency is measured without any other traffic.
const QUIET: Duration = Duration::from_secs(5);

/// The allowed growth of the broker's peak memory. Half of it is the broker's budget for requests
/// (`KAFKA_FRAME_KIBIBYTES_MAX`). The other half covers small buffers, consumer groups created by corrupt requests, and
/// allocator rounding.
const GROWTH_KIB_MAX: u64 = 512 << 10;
