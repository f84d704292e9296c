//! A broker whose data directory is lost, and one that is to go, by commands.

mod common;

use common::three::Three;
use std::io::{BufRead, BufReader};

#[test]
fn a_lost_data_directory_is_replaced_by_one_command() {
    let mut three = Three::start(4);
    let lines: String = (0..500).map(|number| format!("{number}\n")).collect();
    three.write("t", &lines);
    three.kill(3);
    std::fs::remove_dir_all(three.data_dir(3)).expect("removed");
    // Until the others know that it is down.
    let given_up = loop {
        let said = three.text(&["cluster", "replace", "3", "--no-wait"]);
        if !said.contains("it answers") {
            break said;
        }
    };
    assert!(given_up.contains("start node 3 with an empty one"), "{given_up}");
    let health = three.text(&["cluster", "health"]);
    assert!(health.contains("was lost with node 3"), "{health}");

    let mut waiting = three.spawn(&["cluster", "replace", "3"]);
    let mut progress = BufReader::new(waiting.stderr.take().expect("piped")).lines();
    let first = progress.next().expect("a line").expect("text");
    assert!(first.contains("waiting for node 3"), "{first}");
    three.start_one(3, &[]);
    let back = String::from_utf8(waiting.wait_with_output().expect("ours").stdout).expect("text");
    assert!(back.contains("node 3 has all its replicas again"), "{back}");
    three.until_healthy();
    three.kill(1);
    let read = three.text(&["consume", "t", "--until-end"]);
    let mut read: Vec<u32> = read.lines().filter_map(|line| line.parse().ok()).collect();
    read.sort_unstable();
    assert!(read.into_iter().eq(0..500), "all is there, once");
}

#[test]
fn a_broker_goes_for_good_once_others_have_its_replicas() {
    let mut three = Three::start(2);
    let stuck = three.text(&["cluster", "remove", "2"]);
    assert!(stuck.contains("nothing is moved") && stuck.contains("t/0"), "{stuck}");
    assert!(
        three.text(&["cluster", "voters", "2"]).contains("an odd number"),
        "two decide no better than one"
    );
    three.run(&["topic", "alter", "t", "--replication", "2"]);
    let removed = three.text(&["cluster", "remove", "2"]);
    assert!(removed.contains("node 2 is no part of the cluster any more"), "{removed}");
    let ended = three.brokers[1].take().expect("started").wait().expect("ours");
    assert_eq!(ended.code(), Some(1));
    assert!(three.log(2).contains("node 2 was removed from the cluster"), "{}", three.log(2));
    three.until_healthy();
    assert!(three.text(&["cluster", "remove", "2"]).contains("its nodes are 1,3"));
}

#[test]
fn a_cordoned_broker_gets_no_new_replicas() {
    let three = Three::start(1);
    assert!(three.text(&["cluster", "cordon", "9"]).contains("there is no broker 9"));
    assert!(three.text(&["cluster", "cordon", "2"]).contains("node 2 gets no new replicas"));
    assert!(three.text(&["cluster", "nodes"]).contains("cordoned"));
    let refused = three.text(&["topic", "create", "u", "--replication", "3"]);
    assert!(refused.contains("2 brokers are registered and not cordoned"), "{refused}");
    three.run(&["topic", "create", "u", "--partitions", "3", "--replication", "2"]);
    for partition in ["u/0", "u/1", "u/2"] {
        let refused = three.text(&["partition", "move", partition, "--replicas", "1,2"]);
        assert!(refused.contains("cluster uncordon 2"), "{refused}");
    }
    three.run(&["cluster", "uncordon", "2"]);
    assert_eq!(three.run(&["partition", "move", "u/0", "--replicas", "1,2"]).0, Some(0));
}
