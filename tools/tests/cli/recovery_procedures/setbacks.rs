//! Recoveries that set back related logs by different amounts. Data written after the oldest copy may be missing, but
//! every guarantee must hold for data written after the recovery.

use super::deployment::{ALL, Deployment};
use crate::common::output_in_time;
use crate::common::three::ThreeBrokers;
use crate::common::workload::Workload;
use raftline_proto::ids::NodeId;
use raftline_wait::eventually;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::fs;
use std::io::{BufRead, BufReader};

/// Runs one seed: `RAFTLINE_SEED`, or a random one.
#[test]
fn seeded_recoveries_keep_every_guarantee_for_new_data() {
    let seed = std::env::var("RAFTLINE_SEED")
        .map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("seed {seed}");

    let (brokers, workload) = Deployment::of_four();
    let mut scenario = Scenario {
        brokers,
        workload,
        rng: StdRng::seed_from_u64(seed),
    };

    let mut recoveries: [fn(&mut Scenario); 2] =
        [Scenario::restore, Scenario::recover_stale_replicas];
    recoveries.shuffle(&mut scenario.rng);
    for recovery in recoveries {
        recovery(&mut scenario);
        scenario.workload.run_round();
    }
}

struct Scenario {
    brokers: Deployment,
    workload: Workload,
    rng: StdRng,
}

impl Scenario {
    /// Copies the brokers in a random order, with work in between, and restores the copies.
    fn restore(&mut self) {
        let nodes = self.shuffled_nodes();
        for node in nodes {
            if node == nodes[3] || self.rng.random_bool(0.3) {
                self.work_at_risk();
            }
            if node == nodes[3] {
                self.abandon_transactions();
            }
            back_up(&self.brokers, node);
        }

        restore(&mut self.brokers, &ALL);
    }

    /// Loses two brokers, after a third has missed some work.
    fn recover_stale_replicas(&mut self) {
        let [stale, current, lost @ ..] = self.shuffled_nodes();
        self.brokers.ok(&format!("cluster health --broker {stale}"));
        self.brokers.stop(&[stale]);
        self.work_at_risk();

        let nodes = self.brokers.json("cluster nodes");
        let voters: Vec<_> = nodes
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["voter"] == true)
            .collect();
        let kept_voters = voters
            .iter()
            .filter(|it| it["node"] == stale || it["node"] == current)
            .count();

        for node in lost {
            self.brokers.cluster.kill(NodeId(node));
        }
        self.brokers.start(&[stale]);

        let has_metadata = kept_voters > voters.len() / 2;
        if !has_metadata {
            eventually("both survivors to answer", || {
                self.brokers.json("cluster recover --dry-run")["given_up"]
                    .as_array()
                    .unwrap()
                    .len()
                    == 2
            });
            self.brokers.ok("cluster recover");
        }

        eventually("every partition to have a surviving leader", || {
            // The command fails while it finds nothing to recover.
            self.brokers.run("partition recover --all");
            let listed = self.brokers.json("partition list");
            listed
                .as_array()
                .unwrap()
                .iter()
                .all(|it| it["leader"] == stale || it["leader"] == current)
        });

        for node in lost {
            if has_metadata {
                self.brokers.start(&[node]);
            } else {
                fs::remove_dir_all(self.brokers.path(&data_dir(&self.brokers, node))).unwrap();
                self.brokers.join(node, current);
            }
        }
        self.brokers.until_healthy();
    }

    fn work_at_risk(&mut self) {
        if self.rng.random() {
            let slot = 2 * self.rng.random_range(0..8000) + 1;
            self.brokers.ok(&format!("table split redis --at {slot}"));
        }

        self.workload.run_round();
        self.workload.allow_loss_of_last_round();
    }

    /// Leaves open transactions that some coordinators' copies lack. No producer and no timeout will end them.
    fn abandon_transactions(&self) {
        for number in 0..4 {
            self.workload.abandon(&format!("crashed-{number}"));
        }
    }

    fn shuffled_nodes(&mut self) -> [u32; 4] {
        let mut nodes = ALL;
        nodes.shuffle(&mut self.rng);
        println!("order of brokers: {nodes:?}");
        nodes
    }
}

#[test]
fn a_split_between_backups_loses_no_key_or_names_the_slots() {
    let (mut brokers, mut workload) = Deployment::of_four();
    brokers.place("redis/1", "1,2,4");
    for node in 1..=3 {
        back_up(&brokers, node);
    }

    // The last backup has the metadata and the source after the split, but not the target.
    brokers.ok("table split redis --at 12000");
    brokers.place("redis/2", "1,2,3");
    back_up(&brokers, 4);

    let plan = brokers.json("cluster restore --dry-run backup-3 backup-4");
    assert_eq!(
        plan["missing_slots"],
        json!([{ "table": "redis", "from": 12000, "up_to": 16384, "node": null }])
    );

    let printed = restore(&mut brokers, &ALL);
    assert!(printed.contains("hash slots 12000 to 16383"), "{printed}");
    assert!(printed.contains("only some of its partitions"), "{printed}");
    workload.run_round();
}

#[test]
fn a_split_that_only_the_metadata_lacks_is_undone() {
    let (mut brokers, mut workload) = Deployment::of_four();
    brokers.place("redis/1", "1,2,4");
    for node in 1..=3 {
        back_up(&brokers, node);
    }

    brokers.ok("table split redis --at 12000");
    brokers.stop_with_empty_journals(&[4]);
    back_up(&brokers, 4);
    fs::remove_dir_all(brokers.path("backup-4/groups/0")).unwrap();

    restore(&mut brokers, &ALL);
    assert!(!brokers.partitions_on(&[]).contains_key("redis/2"));
    workload.run_round();
}

#[test]
fn a_topic_that_is_recreated_while_its_coordinator_is_down_is_read_from_its_start() {
    let (mut brokers, _) = Deployment::of_four();
    let fill = |brokers: &Deployment, count: usize| {
        brokers.ok("topic create again --partitions 1");
        brokers.ok(&format!("produce again --template value --count {count}"));
    };
    let read = |brokers: &Deployment| {
        brokers
            .ok("consume again --group g --until-end")
            .lines()
            .count()
    };

    // The group `g` belongs to this partition.
    brokers.place("__consumer_offsets/7", "4");
    fill(&brokers, 40);
    assert_eq!(read(&brokers), 40);

    brokers.cluster.kill(NodeId(4));
    brokers.ok("topic delete again");
    fill(&brokers, 50);
    brokers.start(&[4]);
    brokers.until_healthy();
    assert_eq!(read(&brokers), 50);
}

#[test]
fn running_consumers_notice_that_their_position_was_lost() {
    let mut three = ThreeBrokers::start(1);
    three.until_ok(&["partition", "move", "t/0", "--replicas", "3"]);
    three.write("t", "lost-0\nlost-1\n");

    let [member, lone] = [
        &["consume", "t", "-n", "3", "--group", "g"][..],
        &["consume", "t", "-n", "3"],
    ]
    .map(|command| {
        let mut consumer = three.spawn(command);
        let lines = BufReader::new(consumer.stdout.as_mut().unwrap()).lines();
        assert_eq!(lines.take(2).count(), 2);
        consumer
    });

    // The member sees a log that ends before its position, and the other consumer one that has grown beyond it.
    kill_process(Pid::from_child(&lone), Signal::STOP).unwrap();
    three.kill(3);
    three.recover_one(&["partition", "recover", "t/0", "--empty"]);
    three.write("t", "new-0\n");
    let member = output_in_time("the member", member);

    three.write("t", "new-1\nnew-2\n");
    kill_process(Pid::from_child(&lone), Signal::CONT).unwrap();
    let lone = output_in_time("the consumer without a group", lone);

    assert_eq!(member.stdout, b"new-0\n", "{member:?}");
    assert_eq!(lone.stdout, b"", "{lone:?}");
    assert!(
        String::from_utf8_lossy(&lone.stderr).contains("continue at offset 0"),
        "{lone:?}"
    );
}

/// Copies a paused broker, as a file system snapshot would.
fn back_up(brokers: &Deployment, node: u32) {
    brokers.cluster.pause(NodeId(node));
    brokers.copy(data_dir(brokers, node), format!("backup-{node}"));
    brokers.cluster.resume(NodeId(node));
}

/// Replaces the cluster with one restored from these brokers' backups, and returns the command's output.
fn restore(brokers: &mut Deployment, nodes: &[u32]) -> String {
    for node in ALL {
        brokers.destroy(node);
    }

    let backups: Vec<String> = nodes.iter().map(|node| format!("backup-{node}")).collect();
    let printed = brokers.ok(&format!(
        "cluster restore --to restored {}",
        backups.join(" ")
    ));
    brokers.start_restored(&printed);
    printed
}

fn data_dir(brokers: &Deployment, node: u32) -> String {
    let mut words = brokers.flags[&node].split(' ');
    words.find(|word| *word == "--data-dir");
    words.next().unwrap().to_owned()
}
