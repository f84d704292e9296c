//! The procedures for lost disks and lost replicas.

use super::deployment::Deployment;
use super::page::Procedure;
use crate::common::output_in_time;
use raftline_proto::ids::NodeId;
use raftline_wait::eventually;
use std::io::{BufRead, BufReader};
use std::process::Child;

pub fn lost_data_directory(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();
    let replace = page.command("cluster replace 3");
    brokers.fails(
        &page.command("cluster replace NODE").replace("NODE", "3"),
        "cluster drain 3",
    );

    // The operator forgets --join at first.
    brokers.destroy(3);
    let replacing = begin_replacement(&brokers, page, replace);
    brokers.start_new(3, "");
    assert!(!brokers.cluster.wait_for_exit(NodeId(3)).success());
    assert!(
        brokers
            .path("node-3")
            .join(page.quote("second-cluster"))
            .exists()
    );

    brokers.destroy(3);
    brokers.join(3, 1);
    let output = output_in_time(replace, replacing);
    assert_eq!(
        String::from_utf8_lossy(&output.stdout).trim(),
        page.quote("broker 3 has all its replicas again")
    );
    brokers.until_healthy();
    workload.run_round();

    // The broker held one of two replicas, and some only replicas.
    brokers.place("t/0", "3,4");
    for partition in ["t/1", "etcd/0", "redis/0"] {
        brokers.place(partition, "3");
    }
    brokers.destroy(3);
    brokers.fails(replace, "t/0");
    brokers.ok("partition recover t/0");
    brokers.fails(replace, page.quote("--accept-loss"));

    let accept = page.command("cluster replace 3 --accept-loss");
    let replacing = begin_replacement(&brokers, page, accept);
    brokers.join(3, 1);
    assert!(output_in_time(accept, replacing).status.success());
    brokers.ok(page.command("partition recover --all"));
    brokers.until_healthy();

    for lost in ["t/1:", "etcd:", "{b}"] {
        workload.allow_loss(lost);
    }
    workload.run_round();

    // Another broker never returns.
    brokers.destroy(2);
    brokers.ok(&page.command("cluster drain NODE").replace("NODE", "2"));
    brokers.ok(&page.command("cluster remove NODE").replace("NODE", "2"));
    brokers.until_healthy();
    workload.run_round();
}

pub fn lost_majority(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();
    for partition in ["t/0", "etcd/0", "redis/0"] {
        brokers.place(partition, "1,2,3");
    }
    let affected = brokers.partitions_on(&[1, 2]);

    // One survivor misses a round, so the recovery sets back some logs but not others.
    brokers.stop(&[3]);
    workload.run_round();
    workload.allow_loss_of_last_round();
    brokers.destroy(1);
    brokers.destroy(2);
    brokers.start(&[3]);
    eventually("both survivors to answer", || {
        brokers.json("cluster recover --dry-run")["given_up"] == serde_json::json!([1, 2])
    });

    page.quote("accept data loss");
    brokers.ok(page.command("cluster recover"));
    brokers.until_leaderless(&affected.into_keys().collect());
    brokers.ok(page.command("partition recover t/0 --to 3"));
    brokers.ok(page.command("partition recover --all"));

    brokers.join(1, 3);
    brokers.join(2, 3);
    brokers.until_healthy();
    workload.run_round();
}

pub fn no_usable_replica(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();
    brokers.place("t/0", "4");

    brokers.stop_with_empty_journals(&[4]);
    brokers.corrupt(4, "t/0:round-1:job-1");
    brokers.start(&[4]);
    brokers.fails("partition recover t/0", "--empty");

    brokers.ok(page.command("partition recover t/0 --empty"));
    brokers.until_healthy();
    assert_eq!(brokers.ok("consume t --partition 0 --until-end"), "");

    workload.allow_loss("t/0:");
    workload.run_round();
}

/// Retries a `cluster replace` until it waits for the broker, and returns the running command.
fn begin_replacement(brokers: &Deployment, page: &Procedure, command: &str) -> Child {
    let prompt = page.quote("waiting for broker 3");

    eventually(prompt, || {
        let mut child = brokers.spawn(command);
        let mut printed = String::new();
        let mut stderr = BufReader::new(child.stderr.as_mut().unwrap());
        while !printed.contains(prompt) && stderr.read_line(&mut printed).unwrap() > 0 {}

        if printed.contains(prompt) {
            Ok(child)
        } else {
            Err((child.wait(), printed))
        }
    })
}
