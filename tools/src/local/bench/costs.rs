//! Measures the CPU and disk usage of the brokers and the load generator during a benchmark.

use super::load::Schedule;
use raftline_client::Client;
use raftline_client::descriptions::Spent;
use raftline_proto::ids::NodeId;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::time::Duration;

/// The resources used during the measurement. The brokers' figures include their work for other clients.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Costs {
    /// The CPU time of this process.
    pub load_cpu_seconds: f64,
    /// The brokers' resource usage. It is `None` if a broker did not report its usage, or restarted during the
    /// measurement.
    pub brokers: Option<BrokerCosts>,
}

/// The resource usage summed over all brokers.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct BrokerCosts {
    pub cpu_seconds: f64,
    pub sync_rounds: u64,
    pub synced_files: u64,
    /// The bytes appended to the logs of all replicas.
    pub appended_bytes: u64,
}

/// Samples the resource usage at the start and end of the measurement, and returns the difference.
pub async fn measure(client: Client, schedule: Schedule) -> Costs {
    let brokers = client
        .admin()
        .cluster(Vec::new())
        .await
        .map(|cluster| cluster.brokers)
        .unwrap_or_default();
    let nodes: Vec<NodeId> = brokers.iter().map(|broker| NodeId(broker.node)).collect();
    let sample = async |at: std::time::Instant| {
        tokio::time::sleep_until(at.into()).await;
        let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        let mut told = Vec::new();
        for node in &nodes {
            told.push(client.admin().node_spent(*node).await.ok().flatten());
        }
        (own, told)
    };
    let before = sample(schedule.measure_from).await;
    let after = sample(schedule.end).await;
    let brokers = between(before.1.into_iter().zip(after.1)).filter(|_| !nodes.is_empty());

    Costs {
        load_cpu_seconds: after.0.saturating_sub(before.0).as_secs_f64(),
        brokers,
    }
}

fn between(mut told: impl Iterator<Item = (Option<Spent>, Option<Spent>)>) -> Option<BrokerCosts> {
    told.try_fold(BrokerCosts::default(), |sum, (before, after)| {
        let (before, after) = before
            .zip(after)
            .filter(|(before, after)| before.boot == after.boot)?;
        Some(BrokerCosts {
            cpu_seconds: sum.cpu_seconds
                + Duration::from_micros(after.cpu_us.checked_sub(before.cpu_us)?).as_secs_f64(),
            sync_rounds: sum.sync_rounds + after.sync_rounds.checked_sub(before.sync_rounds)?,
            synced_files: sum.synced_files + after.synced_files.checked_sub(before.synced_files)?,
            appended_bytes: sum.appended_bytes
                + after.appended_bytes.checked_sub(before.appended_bytes)?,
        })
    })
}

impl Costs {
    /// Formats the costs as text, for a run of `records` records in `seconds`.
    pub fn lines(&self, records: u64, seconds: f64) -> String {
        let load = self.load_cpu_seconds / seconds;
        let Some(brokers) = &self.brokers else {
            return format!(
                "CPU cores used by this load generator: {load:.2}; not all brokers reported their CPU usage\n"
            );
        };

        format!(
            "CPU cores used: brokers {:.2}, load generator {load:.2}; {:.0} records per CPU second (brokers \
             plus load generator)\nall brokers, per second: {:.0} fsync batches, {:.0} files fsynced, {:.1} \
             MB appended to logs\n",
            brokers.cpu_seconds / seconds,
            records as f64 / (brokers.cpu_seconds + self.load_cpu_seconds),
            brokers.sync_rounds as f64 / seconds,
            brokers.synced_files as f64 / seconds,
            brokers.appended_bytes as f64 / seconds / 1e6,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_needs_both_samples_from_every_broker() {
        let at = |boot, count: u64| {
            Some(
                Spent::default()
                    .boot(boot)
                    .cpu_us(count * 1_000_000)
                    .sync_rounds(count)
                    .synced_files(2 * count)
                    .appended_bytes(3 * count),
            )
        };

        let sum = BrokerCosts {
            cpu_seconds: 5.0,
            sync_rounds: 5,
            synced_files: 10,
            appended_bytes: 15,
        };
        assert_eq!(
            between([(at(1, 1), at(1, 3)), (at(2, 7), at(2, 10))].into_iter()),
            Some(sum)
        );
        assert_eq!(
            between([(at(1, 1), at(1, 3)), (at(2, 7), None)].into_iter()),
            None
        );
        assert_eq!(
            between([(at(1, 1), at(9, 3))].into_iter()),
            None,
            "another process"
        );
    }
}
