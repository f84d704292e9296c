//! Three brokers of each release, which were killed at the same moment. They are converted with a crash after each
//! step, and after the loss of their majority.

use super::level_16::{has_link, has_stream, has_tiered_topic};
use super::{
    FLAGS, UPGRADE, has_journaled_records, has_schemas_and_acls, has_share_group, has_tables,
    has_topics_and_groups, has_transactions, unpack, wait_for_level,
};
use crate::common::Broker;
use raftline_identity::old_formats::OldIdentity;
use raftline_wait::eventually;
use serde_json::{Value, json};

/// The brokers of an archive, at new addresses.
pub struct OldCluster {
    brokers: [Broker; 3],
    /// The feature level of the release that wrote the archive.
    level: u32,
}

impl OldCluster {
    pub(super) fn unpack(release: &str, level: u32) -> Self {
        let brokers = [(); 3].map(|()| Broker::unstarted());
        unpack(&format!("{release}-cluster"), brokers[0].data());

        for (broker, folder) in brokers[1..].iter().zip(["data-2", "data-3"]) {
            std::fs::rename(brokers[0].data().join(folder), broker.data().join("data")).unwrap();
        }
        Self { brokers, level }
    }

    /// Converts a release's archive, and waits until the cluster is healthy.
    pub fn start(release: &str, level: u32) -> Self {
        let mut cluster = Self::unpack(release, level);
        cluster.launch_all(&[&FLAGS[..], &[UPGRADE]].concat());
        cluster.wait_until_ready();
        cluster
    }

    pub fn first(&self) -> &Broker {
        &self.brokers[0]
    }

    pub(super) fn launch_all(&mut self, flags: &[&str]) {
        for index in 0..self.brokers.len() {
            self.launch(index, flags);
        }
    }

    pub(super) fn kill_all(&mut self) {
        for broker in &mut self.brokers {
            broker.kill();
        }
    }

    /// Waits until the cluster is healthy and owns its copied bucket, and the first broker leads the Redis table.
    pub(super) fn wait_until_ready(&self) {
        self.until_success("cluster health");

        if self.level >= 16 {
            self.until_success("bucket adopt");
        }
        if self.level >= 15 {
            for region in 0..3 {
                self.until_success(&format!("partition transfer redis/{region} --to 1"));
            }
        }
    }

    fn launch(&mut self, index: usize, flags: &[&str]) {
        let mut options = vec![format!("--node-id={}", index + 1), "--shards=2".to_owned()];
        for (node, broker) in (1..).zip(&self.brokers) {
            options.push(format!("--peer={node}={}", broker.address));
        }

        if self.level >= 16 {
            let bucket = self.first().data().join("data/bucket");
            options.push(format!("--bucket=file://{}", bucket.display()));
        } else {
            options.push("--bucket=none".to_owned());
        }

        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        self.brokers[index].start_no_wait_with_log(&[&options, flags].concat());
    }

    fn until_success(&self, command: &str) {
        eventually(command, || {
            let output = self.run(command);
            output.status.success().then_some(()).ok_or(output)
        });
    }

    fn run(&self, command: &str) -> std::process::Output {
        let words: Vec<&str> = command.split(' ').collect();
        self.first().run(&words, b"accept data loss\n")
    }

    fn assert_whole(&self) {
        let broker = self.first();
        has_topics_and_groups(broker);

        if self.level >= 10 {
            has_schemas_and_acls(broker);
        }
        if self.level >= 15 {
            has_tables(broker, if self.level == 15 { 6 } else { 7 });
            has_share_group(broker);
            has_transactions(broker);
            has_journaled_records(broker);
        }
        if self.level >= 16 {
            has_tiered_topic(broker);
            has_link(broker);
            has_stream(broker);
        }
    }
}

fn survives_a_crash_after_each_step(release: &str, level: u32) {
    let mut cluster = OldCluster::unpack(release, level);

    // Alone, a broker can only convert its identity file.
    for index in 0..3 {
        cluster.launch(index, &[&FLAGS[..], &[UPGRADE]].concat());

        let directory = cluster.brokers[index].data().join("data");
        eventually("the converted identity file", || {
            OldIdentity::read(&directory).is_none()
        });
        cluster.brokers[index].kill();
    }

    // The conversion has begun, so it continues without the flag.
    cluster.launch_all(&FLAGS);
    wait_for_level(cluster.first(), 17);
    cluster.kill_all();

    cluster.launch_all(&FLAGS[1..]);
    cluster.wait_until_ready();
    cluster.until_success("cluster upgrade finalize");
    cluster.kill_all();

    cluster.launch_all(&FLAGS[1..]);
    cluster.wait_until_ready();
    wait_for_level(cluster.first(), 18);
    cluster.assert_whole();
}

fn survives_the_loss_of_its_majority(release: &str, level: u32) {
    let mut cluster = OldCluster::unpack(release, level);
    cluster.launch(0, &[&FLAGS[..], &[UPGRADE]].concat());

    eventually("the plan of the recovery", || {
        let output = cluster.run("cluster recover --dry-run -o json");
        let plan: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (plan["given_up"] == json!([2, 3]))
            .then_some(())
            .ok_or(output)
    });
    cluster.until_success("cluster recover");
    wait_for_level(cluster.first(), 17);

    eventually("a leader for every partition", || {
        // The command fails while it finds nothing to recover.
        let output = cluster.run("partition recover --all");

        let listed = cluster.first().json(&["partition", "list"], b"");
        let partitions = listed.as_array().unwrap();
        let has_leaders = partitions.iter().all(|partition| partition["leader"] == 1);
        has_leaders.then_some(()).ok_or(output)
    });

    if level >= 16 {
        cluster.until_success("bucket adopt");
    }
    cluster.assert_whole();
}

#[test]
fn a_cluster_of_feature_level_1_survives_a_crash_after_each_step() {
    survives_a_crash_after_each_step("b2ea973", 1);
}

#[test]
fn a_cluster_of_feature_level_10_survives_a_crash_after_each_step() {
    survives_a_crash_after_each_step("0887b714", 10);
}

#[test]
fn a_cluster_of_feature_level_15_survives_a_crash_after_each_step() {
    survives_a_crash_after_each_step("35f1a8a0", 15);
}

#[test]
fn a_cluster_of_feature_level_16_survives_a_crash_after_each_step() {
    survives_a_crash_after_each_step("afb9fc2e", 16);
}

#[test]
fn a_cluster_of_feature_level_1_survives_the_loss_of_its_majority() {
    survives_the_loss_of_its_majority("b2ea973", 1);
}

#[test]
fn a_cluster_of_feature_level_10_survives_the_loss_of_its_majority() {
    survives_the_loss_of_its_majority("0887b714", 10);
}

#[test]
fn a_cluster_of_feature_level_15_survives_the_loss_of_its_majority() {
    survives_the_loss_of_its_majority("35f1a8a0", 15);
}

#[test]
fn a_cluster_of_feature_level_16_survives_the_loss_of_its_majority() {
    survives_the_loss_of_its_majority("afb9fc2e", 16);
}

#[test]
fn a_cluster_of_feature_level_17_survives_the_loss_of_its_majority() {
    survives_the_loss_of_its_majority("e586279a", 17);
}
