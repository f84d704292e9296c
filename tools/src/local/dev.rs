//! `raftline dev`: runs a local cluster of broker processes, and restarts any that exit. Kill one to see how clients
//! react.

use crate::support::global_options::GlobalOptions;
use crate::support::output::table;
use crate::support::processes::Processes;
use crate::support::signals::StopSignals;
use anyhow::Context as _;
use clap::Args;
use raftline_broker::free_addresses::free_addresses;
use serde_json::json;
use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// The options of `raftline dev`.
#[derive(Debug, Args)]
pub struct DevArgs {
    /// Number of brokers.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    nodes: u32,
    /// Directory in which to keep data, logs and the bucket between runs [default: a temporary directory].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Kafka port of the first broker, or 0 to pick free ports. gRPC uses this port + 100, HTTP + 200, etcd's API + 300
    /// and Redis + 400. Each further broker's ports are 1 higher.
    #[arg(long, value_name = "PORT", default_value_t = 9092, value_parser = clap::value_parser!(u32).range(..=65_000))]
    port: u32,
    /// Seconds to wait before restarting a broker that has exited.
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = crate::support::units::whole_seconds(0..=u32::MAX.into()))]
    restart_after: u64,
    /// Extra flags for each broker: see `raftline broker --help`.
    #[arg(last = true, value_name = "FLAG")]
    flags: Vec<String>,
}

/// A broker's Kafka, gRPC, HTTP, etcd and Redis addresses.
type Listeners = [String; 5];

/// Runs the cluster until a signal stops it.
///
/// # Errors
/// A port is in use, or the brokers do not start.
pub async fn run(common: &GlobalOptions, args: DevArgs) -> anyhow::Result<()> {
    let mut stops = StopSignals::new()?;
    let mut hangup = signal(SignalKind::hangup())?;
    let addresses = (0..args.nodes)
        .map(|index| listeners(args.port, index))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let nodes = addresses.iter().map(|[kafka, grpc, http, etcd, redis]| {
        let own = [
            "--dev", "--kafka", kafka, "--http", http, "--etcd", etcd, "--redis", redis,
        ]
        .map(str::to_owned);
        (grpc.clone(), [&own[..], &args.flags].concat())
    });
    let mut processes = Processes::start_at(
        "dev",
        args.data_dir.clone(),
        shared_bucket(&args),
        nodes.collect(),
    )?;
    let serving = async {
        processes.client().await?;
        print_banner(common, &args, &mut processes, &addresses)?;
        supervise(common, &args, &mut processes).await
    };

    tokio::select! {
        failed = serving => failed,
        () = stops.received() => Ok(()),
        _ = hangup.recv() => Ok(()),
    }
}

/// Returns the folder that the brokers share as their bucket. `--dev` gives a bucket only to a single broker.
fn shared_bucket(args: &DevArgs) -> Option<&'static str> {
    let is_choice = |flag: &String| matches!(flag.split('=').next(), Some("--bucket" | "--config"));
    let may_have_own = args.flags.iter().any(is_choice)
        || std::env::var_os("RAFTLINE_BUCKET").is_some()
        || std::env::var_os("RAFTLINE_CONFIG").is_some();

    if args.nodes == 1 || may_have_own {
        return None;
    }
    Some("bucket")
}

fn listeners(port: u32, index: u32) -> anyhow::Result<Listeners> {
    if port == 0 {
        return free_addresses(5)?
            .try_into()
            .ok()
            .context("cannot find free ports");
    }

    let addresses =
        [0, 100, 200, 300, 400].map(|above| format!("127.0.0.1:{}", port + above + index));
    for address in &addresses {
        // Check that the port is free, or another cluster on it would be mistaken for this one.
        std::net::TcpListener::bind(address).with_context(|| {
            format!("cannot listen on {address} (choose another --port, or 0 for any free port)")
        })?;
    }

    Ok(addresses)
}

fn print_banner(
    common: &GlobalOptions,
    args: &DevArgs,
    processes: &mut Processes,
    addresses: &[Listeners],
) -> anyhow::Result<()> {
    let described = (1..).zip(addresses).map(|(node, [kafka, grpc, http, etcd, redis])| {
        let pid = processes.pid(node);
        let row = vec![
            node.to_string(),
            kafka.clone(),
            grpc.clone(),
            format!("http://{http}"),
            etcd.clone(),
            redis.clone(),
            crate::support::output::node(pid),
        ];

        (row, json!({ "node": node, "kafka": kafka, "grpc": grpc, "http": http, "etcd": etcd, "redis": redis, "pid": pid }))
    });
    let (rows, nodes): (Vec<_>, Vec<_>) = described.unzip();
    let brokers = processes.addresses().join(",");
    let folder = processes.folder().display().to_string();
    let text = format!(
        "The cluster is ready, on loopback and without authentication. Data and logs are in {folder}\n\n{}\n\
         Try next, in another terminal:\n  export RAFTLINE_BROKERS={brokers}\n  seq 1000 | raftline produce events\n  \
         raftline cluster health --watch\n\nEach HTTP address has a console for your browser at /console.\n\
         A broker that you kill comes back after {} s. Ctrl-C stops all brokers{}.\n",
        table(
            &[">NODE", "KAFKA", "GRPC", "HTTP", "ETCD", "REDIS", ">PID"],
            &rows
        ),
        args.restart_after,
        if args.data_dir.is_some() {
            ""
        } else {
            ", and removes the data"
        }
    );

    common.print(
        &text,
        &json!({ "event": "ready", "brokers": brokers, "folder": folder, "nodes": nodes }),
    )
}

async fn supervise(
    common: &GlobalOptions,
    args: &DevArgs,
    processes: &mut Processes,
) -> anyhow::Result<()> {
    let mut due = HashMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        for node in 1..=args.nodes {
            let event = match due.get(&node) {
                None if processes.pid(node).is_none() => {
                    processes.kill(node)?;
                    due.insert(
                        node,
                        Instant::now() + Duration::from_secs(args.restart_after),
                    );
                    "ended"
                }
                Some(at) if *at <= Instant::now() => {
                    due.remove(&node);
                    processes.restart(node)?;
                    "restarted"
                }
                _ => continue,
            };

            let pid = processes.pid(node);
            let text = match pid {
                Some(pid) => format!("broker {node} has {event}: process {pid}\n"),
                None => format!(
                    "broker {node} has exited. If you did not stop it yourself, see {}\n",
                    processes
                        .folder()
                        .join(format!("node-{node}.log"))
                        .display()
                ),
            };

            common.print(&text, &json!({ "event": event, "node": node, "pid": pid }))?;
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_bucket_yields_to_the_users_choice() {
        for (nodes, flag, expected) in [
            (3, "--bucket-memory-bytes=1GiB", Some("bucket")),
            (3, "--bucket=none", None),
            (3, "--bucket", None),
            (3, "--config=broker.toml", None),
            (1, "--backup-all-topics", None),
        ] {
            let args = DevArgs {
                nodes,
                data_dir: None,
                port: 0,
                restart_after: 0,
                flags: vec![flag.to_owned()],
            };
            assert_eq!(shared_bucket(&args), expected, "{flag}");
        }
    }
}
