//! Runs the comparison with `--small` against real brokers of every kind. Checks the report's structure, not its
//! figures.

use parking_lot::Mutex;
use serde_json::Value;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

#[test]
fn writing_beside_kafka() {
    let systems = "raftline,kafka,kafka-flush";
    check(systems, "paced,single,flat,half", &[3, 3, 4, 2, 2], 13);
}

#[test]
fn writing_beside_nats_and_rabbitmq() {
    check(
        "raftline-native,nats,nats-sync,rabbitmq",
        "paced,single,flat",
        &[4, 4, 4],
        8,
    );
}

#[test]
fn many_partitions() {
    check(
        "raftline,raftline-native",
        "partitions,keyed",
        &[2, 3, 2, 2, 3, 2],
        13,
    );
}

#[test]
fn consuming() {
    check("raftline,raftline-native,kafka", "consume", &[3, 3], 3);
}

#[test]
fn java_clients_and_end_to_end_latency() {
    check(
        "raftline,raftline-native,raftline-java,kafka-java",
        "end-to-end,sweep",
        &[4, 4, 4, 4],
        0,
    );
}

#[test]
fn costs_of_batches_and_consumers() {
    check("raftline,kafka", "fixed,consumer-cost", &[1, 2, 2, 1], 0);
}

#[test]
fn the_delays_reach_every_system() {
    let systems = "raftline,kafka-flush,nats-sync";
    let json = report(systems, "paced", "--production --consumers 1");

    let rows = list(&json["cases"][0]["rows"]);
    assert_eq!(rows.len(), 3);
    for turn in rows.iter().map(|row| &row["turns"][0]) {
        assert!(number(&turn["latency"]["p50"]) >= 3.0, "{turn}");
        assert!(number(&turn["fsyncs"]) > 0.0, "{turn}");
        assert!(turn["consumer_lag"].is_number(), "{turn}");
    }
}

#[test]
fn every_raftline_client_compresses_over_tls() {
    let systems = "raftline,raftline-native,raftline-java";
    for codec in ["lz4", "zstd"] {
        let json = report(
            systems,
            "end-to-end",
            &format!("--tls --compression {codec}"),
        );
        assert_eq!(list(&json["cases"][0]["rows"]).len(), 3);
    }
}

#[test]
fn memory_durability_waits_for_no_fsync() {
    let json = report("raftline,raftline-memory", "single", "--fsync-ms 50");
    let p50 = |row: usize| number(&json["cases"][0]["rows"][row]["turns"][0]["latency"]["p50"]);

    assert!(p50(0) >= 50.0);
    assert!(p50(1) < 50.0);
}

#[test]
fn single_record_requests_and_a_quiet_producer() {
    let json = report(
        "raftline",
        "requests,quiet",
        "--round-trip-ms 1 --fsync-ms 10",
    );
    let [requests, quiet] = [0, 1].map(|case| &json["cases"][case]["rows"][0]["turns"][0]);

    assert_eq!(requests["records_a_batch"], 1.0);
    assert!(number(&quiet["quiet"]["latency"]["p50"]) >= 11.0);
    assert!(number(&quiet["quiet"]["records_per_second_alone"]) > 0.0);
}

#[test]
fn idle_partitions_and_connections() {
    let trials = &report("raftline", "idle,connections", "--production")["trials"];

    assert!(number(&trials["idle"][0][1]["restart_seconds"]) > 0.0);
    assert_eq!(trials["connections"][0][1]["served"], 200);
}

#[test]
fn ctrl_c_leaves_nothing_behind() {
    let _alone = MACHINE.lock();
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut kit = small(folder.path(), "raftline", "paced,single")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(kit.stderr.take().unwrap())
        .lines()
        .map_while(Result::ok);
    assert!(
        said.any(|line| line.contains("turn 1 of")),
        "no turn was measured"
    );
    assert_eq!(
        processes_in(folder.path()).len(),
        4,
        "the kit and its brokers"
    );

    rustix::process::kill_process(
        rustix::process::Pid::from_child(&kit),
        rustix::process::Signal::INT,
    )
    .unwrap();
    assert_eq!(kit.wait().unwrap().code(), Some(130));

    check_nothing_is_left(folder.path());
}

/// Runs a comparison. Asserts that each workload has as many results as `rows` gives for it, and that `bars`
/// performance targets were evaluated.
fn check(systems: &str, scenarios: &str, rows: &[usize], bars: usize) {
    let _alone = MACHINE.lock();
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder for the test");
    let output = small(folder.path(), systems, scenarios)
        .stderr(Stdio::inherit())
        .output()
        .expect("the kit starts");
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}");
    assert!(output.status.success(), "{}", output.status);

    check_nothing_is_left(folder.path());
    let read =
        |name: &str| fs::read_to_string(folder.path().join(name)).expect("the report is written");
    let page = read("report.html");
    let json = read("report.json");
    let json: Value = serde_json::from_str(&json).expect("it is JSON");

    assert_eq!(read("report.md"), text);
    let cases = list(&json["cases"]);
    assert_eq!(
        cases
            .iter()
            .map(|case| list(&case["rows"]).len())
            .collect::<Vec<_>>(),
        rows
    );

    for row in cases.iter().flat_map(|case| list(&case["rows"])) {
        assert_eq!(list(&row["turns"]).len(), 1, "{row}");
        for terms in
            ["acknowledgement", "client"].map(|name| row[name].as_str().expect("it is told"))
        {
            assert!(
                !terms.is_empty() && text.contains(terms) && page.contains(terms),
                "{terms}"
            );
        }
    }

    assert_eq!(
        list(&json["bars"])
            .iter()
            .filter(|bar| bar["value"].is_number())
            .count(),
        bars
    );
    assert_eq!(
        text.matches("(not warm)").count(),
        bars,
        "a cold figure must not pass for a warm one"
    );
    assert_eq!(list(&json["limits"]).len(), cases.len());

    for expected in [
        "librdkafka 2.",
        "NO WARM-UP",
        "sendfile of 64 KiB",
        "acknowledged means",
    ] {
        assert!(
            text.contains(expected) && page.contains(expected),
            "{expected}"
        );
    }

    if scenarios.contains("sweep") {
        let chart = read("latency-throughput.svg");
        assert!(chart.contains("<circle") && !chart.contains("NaN"));
    }

    assert!(!text.contains("NaN") && !text.contains(" inf "));
    assert_eq!(page.matches("<svg").count(), cases.len());
    assert!(
        !page.contains("src=") && !page.contains("href="),
        "the page loads something"
    );
}

/// Runs a comparison with the further `options`, and returns its JSON report.
fn report(systems: &str, scenarios: &str, options: &str) -> Value {
    let _alone = MACHINE.lock();
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder for the test");
    let status = small(folder.path(), systems, scenarios)
        .args(options.split(' '))
        .status()
        .expect("the kit starts");
    assert!(status.success(), "{status}");

    check_nothing_is_left(folder.path());
    let json = fs::read(folder.path().join("report.json")).expect("the report is written");
    serde_json::from_slice(&json).expect("it is JSON")
}

fn small(folder: &Path, systems: &str, scenarios: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftline-compare"));
    command.args(["--small", "--systems", systems, "--scenarios", scenarios]);
    command
        .arg("--out")
        .arg(folder)
        .arg("--data-dir")
        .arg(folder.join("data"));
    command
}

fn check_nothing_is_left(folder: &Path) {
    // Erlang's helper processes exit on their own, shortly after their node.
    for _ in (0..100).take_while(|_| !processes_in(folder).is_empty()) {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    assert_eq!(processes_in(folder), [""; 0]);
    assert_eq!(
        fs::read_dir(folder.join("data"))
            .expect("it was made")
            .count(),
        0
    );
}

/// Returns the command lines of processes whose arguments or environment mention `folder`.
fn processes_in(folder: &Path) -> Vec<String> {
    let processes = fs::read_dir("/proc").expect("this is Linux").flatten();
    let told = processes.filter_map(|process| {
        let read = |name| {
            Some(String::from_utf8_lossy(&fs::read(process.path().join(name)).ok()?).into_owned())
        };
        let command = read("cmdline")?;
        let environment = read("environ")?;
        // Match only the random name, because the program under test canonicalises the path.
        let name = folder.file_name()?.to_str()?;
        (command.contains(name) || environment.contains(name)).then_some(command)
    });

    told.collect()
}

fn number(value: &Value) -> f64 {
    value.as_f64().expect("a number")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// Serialises the tests, since each one needs all CPUs.
static MACHINE: Mutex<()> = Mutex::new(());
