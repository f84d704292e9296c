//! Counts the Kafka connections that one broker serves with its default options, and measures their memory.

use super::Setup;
use crate::clients::{Connection, Topic};
use crate::clusters::Cluster;
use crate::results::quotient;
use crate::usage;
use anyhow::ensure;
use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use std::thread;
use std::time::Duration;

/// The result for one system.
#[derive(Serialize)]
pub struct ConnectionCost {
    pub wanted: usize,
    /// The limit on open descriptors that the broker had.
    pub descriptors_max: u64,
    /// The number of connections that answered an ApiVersions request when they were opened.
    pub answered: usize,
    /// The number of those that answered again after all had been opened. A full broker may close idle ones.
    pub served: usize,
    /// The growth of the broker's resident memory, divided by `served`. It excludes the kernel's socket buffers.
    pub resident_kib_each: Option<f64>,
}

pub(super) fn measure(setup: &Setup) -> anyhow::Result<ConnectionCost> {
    let wanted = setup.options.connections();
    let descriptors_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let descriptors_needed = wanted as u64 + DESCRIPTORS_SPARE;
    ensure!(
        descriptors_max >= descriptors_needed,
        "{wanted} connections need {descriptors_needed} descriptors, but the hard limit is {descriptors_max}: \
         raise `ulimit -Hn`, or lower --connections"
    );

    // A topic proves that the cluster has formed, so that the memory for that is not counted.
    let cluster = Cluster::start(setup.kind, setup.options, setup.folders)?;
    Topic::new(setup.system, &cluster, setup.runtime, "formed", 1).create()?;
    let broker = cluster.process_id(1);
    let pause = setup.options.timing().lead_in;

    thread::sleep(pause);
    let kib_before = usage::memory_kib(broker, "VmRSS")?;
    let mut connections = open(&cluster, wanted);
    thread::sleep(pause);
    let kib_after = usage::memory_kib(broker, "VmRSS")?;

    let answered = connections.len();
    connections.retain_mut(|connection| connection.ask_api_versions().is_ok());
    cluster.check_alive()?;

    Ok(ConnectionCost {
        wanted,
        descriptors_max,
        answered,
        served: connections.len(),
        resident_kib_each: quotient(kib_after - kib_before, connections.len() as f64),
    })
}

/// Opens connections to the first broker one after another, and returns those that answer.
fn open(cluster: &Cluster, wanted: usize) -> Vec<Connection> {
    let open_one = || {
        let mut connection = cluster.connect(cluster.ports[0], ANSWER_TIMEOUT)?;
        connection.ask_api_versions()?;
        anyhow::Ok(connection)
    };

    let mut connections = Vec::new();
    let mut failures_in_a_row = 0;
    for _ in 0..wanted {
        if let Ok(connection) = open_one() {
            connections.push(connection);
            failures_in_a_row = 0;
        } else {
            failures_in_a_row += 1;
        }

        if failures_in_a_row == FAILURES_IN_A_ROW_MAX {
            break;
        }
    }
    connections
}

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The failures after which the broker counts as full. Each may take [`ANSWER_TIMEOUT`].
const FAILURES_IN_A_ROW_MAX: usize = 5;
/// The descriptors that this program needs besides the connections.
const DESCRIPTORS_SPARE: u64 = 256;
