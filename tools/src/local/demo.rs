//! `raftline demo`: starts three brokers, kills a leader with `kill -9` while producing, and verifies that no record
//! was lost.
//!
//! This file runs the steps. [`input`] supplies the lines, [`load`] writes them, [`verify`] reads them back and
//! compares them, and [`report`] prints the progress and the report.

pub mod input;
pub mod load;

pub mod report;
pub mod verify;

use crate::operations::log::diff;
use crate::support::clock;
use crate::support::global_options::GlobalOptions;
use crate::support::health::Health;
use crate::support::output::{OutputFormat, bytes as size, count, print_json};
use crate::support::processes::Processes;
use crate::support::snapshot::{ClusterSnapshot, group_name, take_snapshot};
use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::Args;
use load::{LineResult, Load, PartitionHistory};
use raftline_admin::findings::messages;
use raftline_client::{Client, NewTopic, ProducerConfig};
use raftline_proto::ids::PartitionIndex;
use report::{Narrator, Progress, Report};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use verify::Findings;

/// The options of `raftline demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Number of brokers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: u32,
    /// File whose lines to produce [default: 200,000 generated access log lines].
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Minimum number of seconds over which to send the lines.
    #[arg(long, value_name = "SECONDS", default_value_t = 8, value_parser = crate::support::units::whole_seconds(0..=u64::MAX))]
    spread: u64,
    /// Keep the data and logs, and print their location.
    #[arg(long)]
    keep: bool,
}

const TOPIC: &str = "access-log";
const PARTITIONS: u32 = 6;

/// The highest replication factor of the demo's topic. It applies even if the demo runs more brokers.
const REPLICATION_MAX: u32 = 3;

/// Exit code after Ctrl-C, as shells show it (128 + SIGINT).
const INTERRUPTED: u8 = 130;

/// Runs the demo. The exit code gives the verdict.
///
/// # Errors
/// The demo could not run to its end, so there is no verdict.
pub async fn run(common: &GlobalOptions, args: DemoArgs) -> anyhow::Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    // Dropping the demo's future kills its processes and removes its directory.
    tokio::select! {
        shown = run_to_verdict(common, &args) => shown,
        _ = interrupt.recv() => Ok(ExitCode::from(INTERRUPTED)),
        _ = terminate.recv() => Ok(ExitCode::from(INTERRUPTED)),
        _ = hangup.recv() => Ok(ExitCode::from(INTERRUPTED)),
    }
}

async fn run_to_verdict(common: &GlobalOptions, args: &DemoArgs) -> anyhow::Result<ExitCode> {
    let began = clock::monotonic();
    let teller = Narrator::new(common.output);
    let lines = Arc::new(match &args.input {
        Some(path) => input::read(path)?,
        None => input::generate(input::GENERATED_LINES),
    });
    let total_bytes = lines.iter().map(|line| line.len() as u64).sum();
    let mut processes = Processes::start(args.nodes)?;

    teller.say(&format!(
        "starting {} brokers in {}",
        args.nodes,
        processes.folder().display()
    ));

    if let Some(address) = processes.http() {
        teller.say(&format!(
            "broker 1 serves metrics during the demo: curl http://{address}/metrics"
        ));
    }

    let mut stage = Scenario {
        narrator: &teller,
        nodes: args.nodes,
        processes: &mut processes,
    };
    let result = stage.run(&lines, Duration::from_secs(args.spread)).await;
    let act = match result {
        Ok(act) => act,
        Err(error) => {
            let folder = processes.keep();
            return Err(error).with_context(|| {
                format!(
                    "the demo was aborted (its data and logs are kept in {})",
                    folder.display()
                )
            });
        }
    };

    let replicas_identical = match compare_replicas(&mut processes, args.nodes) {
        Ok(identical) => identical,
        Err(error) => {
            teller.say(&format!(
                "the demo fails, because it cannot read the replicas' logs to compare them. Check the \
                 disk, then run it again.\nCause: {error:#}"
            ));
            false
        }
    };

    let failed = act.failed();
    let good = act.findings.good() && failed == 0 && replicas_identical;
    let folder = (!good || args.keep).then(|| processes.keep());
    let report = Report {
        verdict: if good { "held" } else { "broken" },
        nodes: args.nodes,
        partitions: PARTITIONS,
        replication: args.nodes.min(REPLICATION_MAX),
        records: lines.len() as u64,
        bytes: total_bytes,
        acknowledged: lines.len() as u64 - failed,
        failed,
        killed_node: act.killed_node,
        killed_partitions: act
            .killed_partitions
            .iter()
            .map(|partition| partition.get())
            .collect(),
        pause_ms: act.pause_ms(|partition| act.killed_partitions.contains(&partition)),
        pause_others_ms: act.pause_ms(|partition| !act.killed_partitions.contains(&partition)),
        caught_up_ms: act.caught_up.as_secs_f64() * 1000.0,
        replicas_identical,
        findings: act.findings,
        write_seconds: act.write_time.as_secs_f64(),
        seconds: began.elapsed().as_secs_f64(),
        folder: folder.map(|folder| folder.display().to_string()),
    };

    match common.output {
        OutputFormat::Json => print_json(&report)?,
        OutputFormat::Text => teller.print(&report.text()),
    }

    Ok(if good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// The observations from one run of the demo.
struct Observations {
    killed_node: u32,
    killed_partitions: Vec<PartitionIndex>,
    histories: Vec<PartitionHistory>,
    findings: Findings,
    caught_up: Duration,
    write_time: Duration,
}

impl Observations {
    fn failed(&self) -> u64 {
        let fates = self.histories.iter().flat_map(|history| &history.sent);
        fates
            .filter(|(_, fate)| !matches!(fate, LineResult::Stored(_)))
            .count() as u64
    }

    fn pause_ms(&self, of: impl Fn(PartitionIndex) -> bool) -> f64 {
        let histories = (0..).map(PartitionIndex).zip(&self.histories);
        let pauses = histories
            .filter(|(partition, _)| of(*partition))
            .map(|(_, history)| history.pause);
        pauses.max().unwrap_or_default().as_secs_f64() * 1000.0
    }
}

struct Scenario<'a> {
    narrator: &'a Narrator,
    nodes: u32,
    processes: &'a mut Processes,
}

impl Scenario<'_> {
    async fn run(
        &mut self,
        lines: &Arc<Vec<Bytes>>,
        spread: Duration,
    ) -> anyhow::Result<Observations> {
        let client = self.processes.client().await?;
        let topic = NewTopic::new(TOPIC)
            .partitions(PARTITIONS)
            .replication(self.nodes.min(REPLICATION_MAX));
        client.admin().create_topic(&topic).await?;

        let total_bytes = lines.iter().map(|line| line.len() as u64).sum();
        self.narrator.say(&format!(
            "all brokers are up; writing {} lines ({}) into {PARTITIONS} partitions, each on {} brokers",
            count(lines.len() as u64),
            size(total_bytes),
            topic.replication
        ));

        let began = clock::monotonic();
        let progress = Progress::new(lines.len() as u64);
        let producer = client.producer(ProducerConfig::default());
        let load = Load::start(producer, TOPIC, PARTITIONS, lines.clone(), spread);
        let (killed_node, killed_partitions) = self
            .kill(&client, &load, &progress, lines.len() as u64)
            .await?;
        self.restart(&load, &progress, lines.len() as u64, killed_node)
            .await?;

        let restarted = clock::monotonic();
        self.wait(&load, &progress, Load::is_finished).await?;
        load.show(&progress);
        progress.finish();

        let histories = load.finish().await?;
        let write_time = began.elapsed();
        self.narrator.say(&format!(
            "finished producing after {:.1} s",
            write_time.as_secs_f64()
        ));

        let caught_up = self.catch_up(&client, restarted).await?;
        self.narrator.say(&format!(
            "broker {killed_node} has caught up; reading everything back"
        ));

        let mut findings = Findings::default();
        for (partition, history) in (0..).map(PartitionIndex).zip(&histories) {
            let found = verify::read_back(&client, TOPIC, partition).await?;
            verify::compare(history, &found, lines, &mut findings);
        }

        Ok(Observations {
            killed_node,
            killed_partitions,
            histories,
            findings,
            caught_up,
            write_time,
        })
    }

    /// Kills the leader of the busiest partition once a third of the records are acknowledged.
    async fn kill(
        &mut self,
        client: &Client,
        load: &Load,
        progress: &Progress,
        total: u64,
    ) -> anyhow::Result<(u32, Vec<PartitionIndex>)> {
        self.wait(load, progress, |load| {
            load.counts.acknowledged() >= total / 3 || load.is_finished()
        })
        .await?;

        let busiest = load.counts.busiest();
        let metadata = client.admin().cluster(vec![TOPIC.into()]).await?;
        let partitions = metadata
            .topics
            .first()
            .map(|topic| topic.partitions.as_slice())
            .unwrap_or_default();
        let leader_of = |partition: PartitionIndex| {
            let found = partitions
                .iter()
                .find(|info| info.partition == partition.get());
            found.and_then(|info| info.leader_node)
        };

        let Some(node) = leader_of(busiest) else {
            bail!(
                "partition {busiest} has no leader, although the demo has not killed a broker yet. The \
                 machine may be overloaded: run the demo again"
            )
        };

        let led = (0..PARTITIONS)
            .map(PartitionIndex)
            .filter(|partition| leader_of(*partition) == Some(node));
        let led: Vec<PartitionIndex> = led.collect();
        self.processes.kill(node)?;

        let names: Vec<String> = led.iter().map(ToString::to_string).collect();
        let text = format!(
            "killed broker {node} with kill -9: it led partition {busiest}, which is the busiest (all \
             partitions that it led: {})",
            names.join(", ")
        );
        progress.say(self.narrator, &text);
        Ok((node, led))
    }

    /// Restarts the killed node once two thirds of the records are acknowledged.
    async fn restart(
        &mut self,
        load: &Load,
        progress: &Progress,
        total: u64,
        node: u32,
    ) -> anyhow::Result<()> {
        self.wait(load, progress, |load| {
            load.counts.acknowledged() >= total / 3 * 2 || load.is_finished()
        })
        .await?;
        self.processes.restart(node)?;
        progress.say(
            self.narrator,
            &format!("restarted broker {node} with its existing data"),
        );
        Ok(())
    }

    async fn wait(
        &mut self,
        load: &Load,
        progress: &Progress,
        until: impl Fn(&Load) -> bool,
    ) -> anyhow::Result<()> {
        while !until(load) {
            load.show(progress);
            self.processes.check_running()?;
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits until the cluster is healthy and every replica has caught up.
    async fn catch_up(&mut self, client: &Client, since: Instant) -> anyhow::Result<Duration> {
        loop {
            self.processes.check_running()?;
            let sight =
                take_snapshot(&client.admin(), tokio::time::Instant::now() + CATCH_UP_MAX).await?;

            let health = Health::of(&sight);
            let mut problems = messages(&health.problems);
            if problems.is_empty() && sight.nodes.len() == self.nodes as usize {
                problems.extend(lagging(&sight));
                if problems.is_empty() {
                    return Ok(since.elapsed());
                }
            }

            if since.elapsed() > CATCH_UP_MAX {
                bail!(
                    "the cluster has not recovered within {}s of the restart. The machine may be \
                     overloaded, so run the demo again.\nRemaining problems: {}",
                    CATCH_UP_MAX.as_secs(),
                    problems.join("; ")
                );
            }

            tokio::time::sleep(POLL).await;
        }
    }
}

/// The interval for polling the load and the cluster.
const POLL: Duration = Duration::from_millis(20);

/// How long the restarted node may take to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// Describes the replicas that have not yet appended and committed their leader's last entry.
fn lagging(sight: &ClusterSnapshot) -> Vec<String> {
    let replicas = || {
        sight.nodes.values().flatten().flat_map(|status| {
            status
                .replicas
                .iter()
                .map(move |replica| (status.node, replica))
        })
    };

    let mut lagging = Vec::new();
    for (_, leader) in replicas().filter(|(_, replica)| replica.role == "leader") {
        for (node, replica) in replicas().filter(|(_, replica)| replica.group == leader.group) {
            if replica.last_index != leader.last_index || replica.commit_index != leader.last_index
            {
                lagging.push(format!("broker {node} is behind in {}", group_name(leader)));
            }
        }
    }

    lagging
}

/// Stops all brokers, and returns whether their logs on disk are identical.
fn compare_replicas(processes: &mut Processes, nodes: u32) -> anyhow::Result<bool> {
    processes.kill_all();
    let dirs: Vec<PathBuf> = (1..=nodes).map(|node| processes.data_dir(node)).collect();
    let comparisons = diff::compare_all(&dirs)?;

    // A missing replica is no difference, since with more nodes than replicas not every node has one.
    Ok(comparisons.values().all(|comparison| {
        let mut last = comparison.last.iter().flatten();
        let first = last.next();
        comparison.difference.is_none()
            && comparison.damage.is_none()
            && last.all(|last| Some(last) == first)
    }))
}
