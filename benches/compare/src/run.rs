//! Drives a whole run: starts all clusters, warms each one up, then measures each case with the systems taking turns.

use crate::cases::{Case, Work};
use crate::clients::{self, JavaClient, Topic, librdkafka};
use crate::clusters::{Cluster, Folders};
use crate::limits::Limits;
use crate::load::Timing;
use crate::options::Options;
use crate::results::{Comparison, Results, Row, Turn};
use crate::selection::Selection;
use crate::systems::{ClusterKind, System};
use crate::trials::{Setup, Trial};
use crate::turn::Testbed;
use crate::warm_up::{WarmUp, warm_java_client};
use crate::{clock, delays, processes, report, usage};
use anyhow::{Context as _, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Runs the comparison. A missed performance target is not an error. A failed measurement is an error, which is
/// returned after all other measurements have been reported.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let start = clock::now();
    let Selection {
        systems,
        cases,
        trials,
        notes,
    } = Selection::of(options)?;
    raise_descriptor_limit()?;

    let home = std::env::current_exe()?
        .parent()
        .context("this program lies in no folder")?
        .to_owned();
    let out = made(&options.out.clone().unwrap_or_else(|| home.join("results")))?;
    let data = tempfile::tempdir_in(made(options.data_dir.as_ref().unwrap_or(&home))?)?;
    let folders = Folders {
        home,
        data: data.path().to_owned(),
        logs: made(&out.join("logs"))?,
    };

    // Use one worker, because the load generator shares the machine with the brokers.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    processes::clean_up_on_signals(&runtime, &folders.data)?;

    let mut measured_round_trip_ms = None;
    if options.conditions().round_trip_ms.is_some() {
        measured_round_trip_ms = Some(delays::measure_round_trip_ms(
            options.conditions(),
            &folders,
        )?);
    }

    let needs_java = systems.iter().any(|system| system.uses_java())
        || cases
            .iter()
            .any(|case| matches!(case, Case::ConsumerCost { .. }));
    let mut testbed = Testbed {
        java: needs_java
            .then(|| JavaClient::start(options, &folders))
            .transpose()?,
        clusters: start_clusters(&systems, options, &folders)?,
        runtime: &runtime,
        quiet_wait_max: if options.small {
            Duration::ZERO
        } else {
            QUIET_WAIT_MAX
        },
        topics_made: 0.into(),
    };

    let mut results = Results {
        measured_round_trip_ms,
        notes,
        ..heading(options, &testbed)?
    };
    warm_up(&testbed, &systems, &cases, options, &mut results);

    // The report is saved after every turn, so that an interrupted run leaves its results.
    let save = |results: &mut Results| {
        results.run_seconds = (clock::now() - start).as_secs_f64();
        report::write(results, &out)
    };

    for case in cases {
        let Some(comparison) = plan(case, &systems, options, &mut results) else {
            results.notes.push(format!(
                "{}: left out, for want of its systems.",
                case.title()
            ));
            continue;
        };

        if case.needs_new_cluster() {
            replace_raftline(&mut testbed, options, &folders)?;
        }
        if options.measures_limits() {
            results
                .limits
                .push(Limits::measure(&folders.data).context("the limits cannot be measured")?);
        }
        compare(&testbed, comparison, options, &mut results, save)?;
    }

    let kinds: Vec<ClusterKind> = testbed
        .clusters
        .iter()
        .map(|cluster| cluster.kind)
        .collect();
    drop(testbed);
    for kind in kinds {
        folders.remove_cluster(kind)?;
    }

    for (trial, system, kind) in trials {
        let setup = Setup {
            system,
            kind,
            options,
            folders: &folders,
            runtime: &runtime,
        };
        run_trial(trial, &setup, &mut results)?;
        save(&mut results)?;
    }
    save(&mut results)?;

    print!("{}", fs::read_to_string(out.join("report.md"))?);
    eprintln!(
        "The reports, the chart and the brokers' logs are in {}",
        out.display()
    );
    ensure!(
        results.failures.is_empty(),
        "not all could be measured:\n{}",
        results.failures.join("\n")
    );

    Ok(())
}

/// Raises the soft limit to the hard one. Brokers inherit it, and some keep files open for each partition.
fn raise_descriptor_limit() -> anyhow::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )?)
}

fn start_clusters(
    systems: &[System],
    options: &Options,
    folders: &Folders,
) -> anyhow::Result<Vec<Cluster>> {
    let kinds: BTreeSet<ClusterKind> = systems
        .iter()
        .filter_map(|system| system.cluster_kind())
        .collect();
    let start = |kind: ClusterKind| {
        eprintln!("starting {}", kind.name());
        Cluster::start(kind, options, folders)
    };
    kinds.into_iter().map(start).collect()
}

fn warm_up(
    testbed: &Testbed,
    systems: &[System],
    cases: &[Case],
    options: &Options,
    results: &mut Results,
) {
    // Kafka's warm-up also warms the client of `kafka-java`.
    let has_cold_client = testbed.java.is_some() && !systems.contains(&System::KafkaJava);
    let has_raftline = testbed
        .clusters
        .iter()
        .any(|cluster| cluster.kind == ClusterKind::Raftline);
    if has_cold_client
        && has_raftline
        && !options.warm_up_max().is_zero()
        && let Err(error) = warm_java_client(testbed)
    {
        fail(results, format!("Warming the Java client: {error:#}"));
    }

    for kind in testbed.clusters.iter().map(|cluster| cluster.kind) {
        let served: Vec<System> = systems
            .iter()
            .copied()
            .filter(|one| one.cluster_kind() == Some(kind))
            .collect();
        match WarmUp::run(testbed, kind, &served, cases, options.warm_up_max()) {
            Ok(warm_up) => results.warm_ups.push(warm_up),
            Err(error) => fail(results, format!("Warming {}: {error:#}", kind.name())),
        }
    }
}

fn replace_raftline(
    testbed: &mut Testbed,
    options: &Options,
    folders: &Folders,
) -> anyhow::Result<()> {
    for cluster in &mut testbed.clusters {
        if cluster.kind.is_raftline() {
            cluster.replace(options, folders)?;
        }
    }

    testbed
        .clusters
        .iter()
        .filter(|cluster| cluster.kind.is_raftline())
        .try_for_each(|cluster| testbed.wait_until_quiet(cluster))
}

/// Creates a comparison without turns. Returns `None` if none of `systems` can run the case.
fn plan(
    case: Case,
    systems: &[System],
    options: &Options,
    results: &mut Results,
) -> Option<Comparison> {
    let work = case.work(results)?;

    let mut rows = Vec::new();
    for system in case.systems(systems) {
        if system == System::ClientAlone && !options.measures_limits() {
            continue;
        }
        if case.overloads(system, results) {
            results.notes.push(format!(
                "{}: {} is left out, because its maximum is lower.",
                case.title(),
                system.label()
            ));
            continue;
        }

        let client = match work {
            Work::Produce(load) | Work::Quiet(load) | Work::ConsumerCost(load) => {
                clients::settings(system, load, options.conditions())
            }
            Work::Fixed { .. } => "no library: one request in flight per leader".into(),
            Work::Consume { .. } if system.uses_librdkafka() => {
                "librdkafka: check.crcs, 1 MiB a partition".into()
            }
            Work::Consume { .. } => "raftline-client: its defaults".into(),
        };
        rows.push(Row {
            system,
            acknowledgement: system.acknowledgement(),
            client,
            turns: Vec::new(),
            best_turn: None,
        });
    }

    (!rows.is_empty()).then_some(Comparison { case, work, rows })
}

/// Adds `comparison` to `results`, and measures its systems in alternating turns.
fn compare(
    testbed: &Testbed,
    comparison: Comparison,
    options: &Options,
    results: &mut Results,
    save: impl Fn(&mut Results) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let Comparison { case, work, .. } = comparison;
    let mut kept_topics: Vec<Option<Topic>> = comparison.rows.iter().map(|_| None).collect();
    let case_index = results.cases.len();
    results.cases.push(comparison);

    for number in 0..options.turns() as usize {
        for (row_index, kept_topic) in kept_topics.iter_mut().enumerate() {
            let row = &mut results.cases[case_index].rows[row_index];
            let has_failed = row.turns.len() < number;
            if has_failed {
                continue;
            }

            let name = format!(
                "{}, turn {} of {}",
                case.title(),
                number + 1,
                row.system.label()
            );
            match measure(
                testbed,
                row.system,
                case,
                work,
                options.timing(),
                kept_topic,
            ) {
                Ok(turn) => {
                    let latency = turn.p50().zip(turn.p99());
                    let latency = latency.map(|(p50, p99)| format!(", p50 {p50} ms, p99 {p99} ms"));
                    eprintln!(
                        "{name}: {:.0} records/s{}",
                        turn.records_per_second(),
                        latency.unwrap_or_default()
                    );
                    row.push(case, turn);
                }
                Err(error) => fail(results, format!("{name}: {error:#}")),
            }

            save(results)?;
        }
    }

    for topic in kept_topics.iter().flatten() {
        if let Err(error) = testbed.delete_topic(topic) {
            fail(results, format!("{}: {error:#}", case.title()));
        }
    }
    Ok(())
}

/// Measures one turn. If the case keeps its topic, the first turn stores the topic in `kept_topic`.
fn measure<'a>(
    testbed: &'a Testbed,
    system: System,
    case: Case,
    work: Work,
    timing: Timing,
    kept_topic: &mut Option<Topic<'a>>,
) -> anyhow::Result<Turn> {
    if !case.keeps_topic() {
        return testbed.measure(system, case.partitions(), work, timing);
    }

    let topic = match kept_topic {
        Some(topic) => topic,
        None => {
            let topic = kept_topic.insert(testbed.create_topic(system, case.partitions())?);
            testbed.wait_until_quiet(topic.cluster)?;
            topic
        }
    };

    let turn = testbed.measure_on(topic, work, timing)?;
    testbed.wait_until_quiet(topic.cluster)?;
    Ok(turn)
}

fn run_trial(trial: Trial, setup: &Setup, results: &mut Results) -> anyhow::Result<()> {
    let name = format!("{} of {}", trial.title(), setup.kind.name());
    eprintln!("{name}");

    if let Err(error) = trial.run(setup, &mut results.trials) {
        fail(results, format!("{name}: {error:#}"));
    }
    setup.folders.remove_cluster(setup.kind)
}

fn fail(results: &mut Results, failure: String) {
    eprintln!("FAILED {failure}");
    results.failures.push(failure);
}

/// Creates results that have no measurements yet, only the command line, the machine and the software versions.
fn heading(options: &Options, testbed: &Testbed) -> anyhow::Result<Results> {
    let field = |file: &str, name: &str| {
        let text = fs::read_to_string(file).unwrap_or_default();
        let value = text
            .lines()
            .find(|line| line.starts_with(name))
            .and_then(|line| line.split_once(':'));
        value
            .map_or("unknown", |(_, value)| value.trim())
            .to_owned()
    };

    let machine = format!(
        "{} processors ({}), {} of memory, Linux {}",
        usage::processors_and_idle()?.0,
        field("/proc/cpuinfo", "model name"),
        field("/proc/meminfo", "MemTotal"),
        fs::read_to_string("/proc/sys/kernel/osrelease")?.trim(),
    );

    let mut versions: Vec<String> = testbed
        .clusters
        .iter()
        .map(|cluster| cluster.version.clone())
        .collect();
    versions.dedup();
    versions.push(librdkafka::version());
    if testbed.java.is_some() {
        versions.push(format!("Java client {}", options.kafka_version));
    }

    let command: Vec<String> = ["benches/compare/run".into()]
        .into_iter()
        .chain(std::env::args().skip(1))
        .collect();

    Ok(Results {
        command: command.join(" "),
        machine,
        versions,
        conditions: options.conditions(),
        lead_in_seconds: options.timing().lead_in.as_secs_f64(),
        turn_seconds: options.timing().measured.as_secs_f64(),
        ..Results::default()
    })
}

fn made(folder: &Path) -> anyhow::Result<PathBuf> {
    let made = fs::create_dir_all(folder).and_then(|()| folder.canonicalize());
    made.with_context(|| format!("cannot make {}", folder.display()))
}

const QUIET_WAIT_MAX: Duration = Duration::from_secs(20);
