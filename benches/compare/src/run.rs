//! Drives a whole run: starts all clusters, warms each one up, then measures each case with the systems taking turns.

use crate::cases::{Case, Work};
use crate::clients::{self, librdkafka};
use crate::clusters::{Cluster, Folders};
use crate::limits::Limits;
use crate::options::Options;
use crate::results::{Comparison, Results, Row};
use crate::systems::{ClusterKind, System};
use crate::turn::Testbed;
use crate::warm_up::WarmUp;
use crate::{clock, processes, report, usage};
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
    let cases = Case::all_of(&options.scenarios(), &options.partitions);
    let takes_part = |system: &System| {
        cases
            .iter()
            .any(|case| case.systems(&[*system]).contains(system))
    };
    let systems: Vec<System> = options.systems().into_iter().filter(takes_part).collect();
    ensure!(
        !systems.is_empty(),
        "none of these systems takes part in these scenarios: see README.md"
    );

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

    let testbed = Testbed {
        clusters: start_clusters(&systems, options, &folders)?,
        runtime: &runtime,
        quiet_wait_max: if options.small {
            Duration::ZERO
        } else {
            QUIET_WAIT_MAX
        },
        topics_made: 0.into(),
    };

    let mut results = heading(options, &testbed)?;
    warm_up(&testbed, &systems, &cases, options, &mut results);
    for case in cases {
        match case.work(&results) {
            Some(work) if !case.systems(&systems).is_empty() => {
                testbed.give_turn_to(None);
                results
                    .limits
                    .push(Limits::measure(&folders.data).context("the limits cannot be measured")?);
                compare(&testbed, case, work, options, &mut results);
            }
            _ => results.notes.push(format!(
                "{}: left out, for want of its systems.",
                case.title()
            )),
        }

        results.run_seconds = (clock::now() - start).as_secs_f64();

        // Write after every case, so that an interrupted run leaves a partial report.
        report::write(&results, &out)?;
    }

    print!("{}", fs::read_to_string(out.join("report.md"))?);
    eprintln!(
        "report.md, report.json, report.html and the brokers' logs are in {}",
        out.display()
    );
    ensure!(
        results.failures.is_empty(),
        "not all could be measured:\n{}",
        results.failures.join("\n")
    );

    Ok(())
}

fn start_clusters(
    systems: &[System],
    options: &Options,
    folders: &Folders,
) -> anyhow::Result<Vec<Cluster>> {
    // Brokers inherit this limit, and some keep files open for each partition.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )?;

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

fn compare(testbed: &Testbed, case: Case, work: Work, options: &Options, results: &mut Results) {
    let row = |system: System| {
        let client = match work {
            Work::Produce(load) => clients::settings(system, load),
            Work::Consume { .. } if system.uses_librdkafka() => {
                "librdkafka: check.crcs, 1 MiB a partition".into()
            }
            Work::Consume { .. } => "raftline-client: its defaults".into(),
        };

        Row {
            system,
            acknowledgement: system.acknowledgement(),
            client,
            turns: Vec::new(),
        }
    };

    let mut rows: Vec<Row> = case
        .systems(&options.systems())
        .into_iter()
        .map(row)
        .collect();

    for number in 0..options.turns() as usize {
        for row in rows.iter_mut().filter(|row| row.turns.len() == number) {
            let name = format!(
                "{}, turn {} of {}",
                case.title(),
                number + 1,
                row.system.label()
            );

            match testbed.measure(row.system, work, options.timing()) {
                Ok(turn) => {
                    let latency = turn.p50().zip(turn.p99());
                    let latency = latency.map(|(p50, p99)| format!(", p50 {p50} ms, p99 {p99} ms"));
                    eprintln!(
                        "{name}: {:.0} records/s{}",
                        turn.records_per_second(),
                        latency.unwrap_or_default()
                    );
                    row.turns.push(turn);
                }
                Err(error) => fail(results, format!("{name}: {error:#}")),
            }
        }
    }

    results.cases.push(Comparison { case, work, rows });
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

    let command: Vec<String> = ["benches/compare/run".into()]
        .into_iter()
        .chain(std::env::args().skip(1))
        .collect();

    Ok(Results {
        command: command.join(" "),
        machine,
        versions,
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
