//! The procedures for damaged files.

use super::deployment::{ALL, Deployment, flip};
use super::page::Procedure;
use crate::common::eventually_contains;
use raftline_proto::ids::NodeId;
use std::fs;

pub fn corrupt_replicas(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();
    let health = page.command("cluster health");
    let verify = page.command("log verify DIR").replace("DIR", "node-4");
    brokers.place("t/0", "1,2,3");
    brokers.place("t/1", "3");
    let on_fourth = brokers.partitions_on(&[4]);

    // All replicas of t/0 are damaged in different places, and every log of broker 4 at its start.
    brokers.stop_with_empty_journals(&ALL);
    brokers.ok(&verify);
    for node in 1..=3 {
        brokers.corrupt(node, &format!("t/0:round-1:job-{node}"));
    }
    for group in on_fourth.values() {
        flip(
            &brokers.path(&format!("node-4/groups/{group}/0000000000000001.segment")),
            20,
        );
    }
    assert!(!brokers.run(&verify).status.success());

    brokers.start(&ALL);
    brokers.ok(health);

    // The only replica of t/1 stays offline until its file is put back.
    brokers.stop(&[3]);
    let (file, at) = brokers.find(3, "t/1:round-1:job-1").unwrap();
    brokers.copy(&file, "intact");
    flip(&file, at);
    brokers.start(&[3]);
    eventually_contains("replica_offline", || {
        String::from_utf8(brokers.run(&format!("{health} -o json")).stdout).unwrap()
    });

    brokers.stop(&[3]);
    brokers.copy("intact", &file);
    brokers.start(&[3]);
    brokers.ok(health);
    workload.run_round();

    brokers.stop(&[4]);
    brokers.ok(&verify);
}

pub fn corrupt_state_files(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four_with("--shards 2");
    let recover = page.command("partition recover --all");

    // A broker exits while the others are down, and rebuilds its files once they are back.
    brokers.stop(&ALL);
    flip(&brokers.path("node-1/shard-0/state"), 20);
    fs::remove_file(brokers.path("node-1/shard-1/floors")).unwrap();
    brokers.fail_to_start(&[1]);

    brokers.start(&[2, 3, 4, 1]);
    brokers.until_healthy();
    workload.run_round();

    // Several brokers lose the state of their second shard.
    let mut affected = brokers.partitions_on(&[2, 3]);
    affected.retain(|_, group| *group % 2 == 1);
    brokers.stop(&[2, 3]);
    for node in [2, 3] {
        fs::remove_file(brokers.path(&format!("node-{node}/shard-1/state"))).unwrap();
    }

    brokers.start(&[2, 3]);
    brokers.until_leaderless(&affected.into_keys().collect());
    brokers.ok(recover);
    brokers.until_healthy();
    workload.run_round();

    // One of two replicas loses its state, and its log is behind.
    brokers.place("t/0", "1,4");
    let group = brokers.partitions_on(&[4])["t/0"];
    brokers.stop(&[4]);
    fs::remove_file(brokers.path(&format!("node-4/shard-{}/state", group % 2))).unwrap();
    fs::remove_dir_all(brokers.path(&format!("node-4/groups/{group}"))).unwrap();

    brokers.start(&[4]);
    brokers.until_leaderless(&["t/0".to_owned()].into());
    brokers.ok(recover);
    brokers.until_healthy();
    workload.run_round();
}

pub fn majority_without_state(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();

    // Some records are only on the two brokers that lose their state.
    brokers.stop(&[3]);
    workload.run_round();
    for node in [1, 2] {
        brokers.cluster.kill(NodeId(node));
        fs::remove_file(brokers.path(&format!("node-{node}/shard-0/state"))).unwrap();
    }
    brokers.start(&[3]);

    // Every message that the operator meets leads to this procedure.
    let title = "Rebuilding a cluster from its data directories";
    assert!(brokers.ok("cluster recover --dry-run").contains(title));

    // This command could succeed while broker 4 still knows a controller. The previous one waits until it knows none.
    brokers.fails("partition recover --all --dry-run", title);
    brokers.stop(&[4]);
    assert!(brokers.fail_to_start(&[1, 2]).contains(title));

    brokers.stop(&[3]);
    let restore = page.command("cluster restore --to NEW_DIR DATA_DIR...");
    let printed = brokers.ok(&restore.replace("DATA_DIR...", "node-1 node-2 node-3 node-4"));
    brokers.start_restored(&printed);
    workload.run_round();
}

pub fn other_files(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();

    brokers.stop(&[2]);
    for name in ["identity", "recorded", "clock"] {
        flip(&brokers.path("node-2").join(page.quote(name)), 30);
    }
    brokers.start(&[2]);
    brokers.until_healthy();

    brokers.copy("node-2/identity", "identity");
    workload.run_round();
    brokers.stop(&[2]);
    fs::remove_file(brokers.path("node-2/identity")).unwrap();
    brokers.fail_to_start(&[2]);

    brokers.copy("identity", "node-2/identity");
    brokers.adopt_copy(2, page.quote("--adopt-copy-token TOKEN"));
    brokers.until_healthy();
    workload.run_round();
}

pub fn single_broker(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_one();
    brokers.copy("node-1/identity", "identity");

    // Current copies are put back.
    for name in ["state", "floors"] {
        let file = brokers.path("node-1/shard-0").join(name);
        brokers.stop(&[1]);
        brokers.copy(&file, name);
        fs::remove_file(&file).unwrap();
        brokers.fail_to_start(&[1]);

        brokers.copy(name, &file);
        if name == "floors" {
            brokers.adopt_copy(1, page.quote("--adopt-copy-token TOKEN"));
        } else {
            brokers.start(&[1]);
        }
        brokers.until_healthy();
    }
    workload.run_round();

    // Only the logs and an old identity file are left.
    brokers.cluster.kill_all();
    for name in ["identity", "shard-0/state", "shard-1/floors"] {
        fs::remove_file(brokers.path("node-1").join(name)).unwrap();
    }

    let dump = page
        .command("log dump --records DATA_DIR")
        .replace("DATA_DIR", "node-1");
    let dumped = brokers.spawn(&dump).wait_with_output().unwrap();
    assert!(
        String::from_utf8_lossy(&dumped.stdout).contains("t/3:round-2:job-3"),
        "{dumped:?}"
    );

    let restore = page
        .command("cluster restore --to NEW_DIR DATA_DIR")
        .replace("DATA_DIR", "node-1");
    brokers.fails(&restore, "identity");
    brokers.copy("identity", "node-1/identity");

    let printed = brokers.ok(&restore);
    brokers.start_restored(&printed);
    workload.run_round();
}
