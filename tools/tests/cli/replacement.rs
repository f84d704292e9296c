//! Tests replacing, removing and recovering brokers after lost or corrupt data.

use crate::common::three::ThreeBrokers;
use crate::common::{error_message, eventually_contains, line_with};
use crate::wording::{assert_wording, masked, sentence_with, until_wording, without_numbers};
use raftline_client::{AdminError, Client, ClientConfig, Removal};
use raftline_executor::readmission::{WaitingLog, floors_of};
use raftline_proto::ids::GroupId;
use raftline_storage::RealDisk;
use raftline_tests::event;
use raftline_wait::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};

#[test]
fn a_lost_data_directory_is_replaced_by_one_command() {
    let mut three = ThreeBrokers::start(4);
    let lines: String = (0..500).map(|number| format!("{number}\n")).collect();
    three.write("t", &lines);
    three.run(&[
        "topic",
        "create",
        "large",
        "--partitions",
        "1",
        "--config",
        "segment.bytes=1048576",
    ]);

    three.write("large", &format!("{}\n", "x".repeat(1000)).repeat(4000));
    three.kill(3);
    std::fs::remove_dir_all(three.data_dir(3)).expect("removed");

    // Retry until the other brokers have noticed that it is down.
    let given_up = three.text_once_ok(&["cluster", "replace", "3", "--no-wait"]);
    assert_wording("replace --no-wait", &given_up);

    let (_, health) = three.run(&["cluster", "health"]);
    let problems = health["problem_details"].as_array().expect("a list");
    assert!(
        problems
            .iter()
            .any(|problem| problem["code"] == "broker_data_lost" && problem["broker"] == 3),
        "{health}"
    );

    let mut waiting = three.spawn(&["cluster", "replace", "3"]);
    let mut progress = BufReader::new(waiting.stderr.take().expect("piped")).lines();
    let first = progress.next().expect("a line").expect("text");
    assert_wording("replace waits", &first);

    three.start_one(3, &[]);
    let back = String::from_utf8(waiting.wait_with_output().expect("ours").stdout).expect("text");
    assert_wording("replace is done", &back);

    three.until_healthy();
    assert!(
        three.log(3).contains(&event("segments_installed")),
        "{}",
        three.log(3)
    );

    three.kill(1);
    assert!(three.numbers().into_iter().eq(0..500), "all is there, once");
}

#[test]
fn a_disk_with_an_only_copy_is_replaced_once_the_loss_is_accepted() {
    let mut three = ThreeBrokers::start(1);
    three.write("t", "1\n");
    three.run(&[
        "topic",
        "create",
        "single",
        "--partitions",
        "3",
        "--replication",
        "1",
    ]);

    three.run(&[
        "topic",
        "create",
        "double",
        "--partitions",
        "3",
        "--replication",
        "2",
    ]);

    three.until_healthy();
    three.kill(3);
    std::fs::remove_dir_all(three.data_dir(3)).expect("removed");

    let accept = ["cluster", "replace", "3", "--accept-loss", "--no-wait"];
    let mut refused = String::new();
    until_wording("replace of a broker that a majority needs", || {
        refused = three.until_fails(&accept, "accept data loss", "invalid_request", "double/");
        masked(
            &sentence_with(&refused, "double/"),
            "double/[0-9](, double/[0-9])*",
        )
    });
    assert!(
        !refused.contains("accept data loss"),
        "it asks in vain: {refused}"
    );

    // The replacement below completes this deletion.
    let deletion = three.text(&["topic", "delete", "double"]);
    assert!(
        deletion.contains("is pending, because broker 3 has not"),
        "{deletion}"
    );

    until_wording("drain of a lost only copy", || {
        let refused = three.until_fails(&["cluster", "drain", "3"], "", "broker_down", "single/");
        without_numbers(&refused)
    });

    let refused = three.until_fails(
        &["cluster", "replace", "3"],
        "",
        "invalid_request",
        "cluster replace 3 --accept-loss",
    );
    assert_wording(
        "replace of an only copy",
        &without_numbers(&sentence_with(&refused, "single/")),
    );

    three.until_fails(&accept, "yes", "not_confirmed", "accept data loss");

    let given_up = three.typing(&accept, "accept data loss");
    assert_wording("replace --accept-loss", &without_numbers(&given_up));

    three.until_ok(&["topic", "create", "double", "--replication", "2"]);
    three.start_one(3, &[]);

    // While t/0 elects a leader, `--all` selects it too, and then reports an incomplete recovery.
    eventually("only the lost partition to lack a leader", || {
        let plan = three.until_ok(&["partition", "recover", "--all", "--dry-run"]);
        plan["partitions"].as_array().map(Vec::len) == Some(1)
    });
    three.recover_one(&["partition", "recover", "--all"]);
    three.until_healthy();
    assert_eq!(three.numbers(), [1]);
}

#[test]
fn broker_is_removed_once_others_have_its_replicas() {
    let mut three = ThreeBrokers::start(2);
    three.assert_fails(&["cluster", "remove", "2"], "", "not_enough_brokers");
    three.assert_fails(&["cluster", "voters", "2"], "", "invalid_request");

    three.run(&["topic", "alter", "t", "--replication", "2"]);

    // A move that takes two seconds also prints its progress.
    let printed = three.text(&["cluster", "remove", "2"]);
    let removed: String = printed
        .split_inclusive('\n')
        .filter(|line| !line.contains("partitions are moved"))
        .collect();
    assert_wording("remove", &masked(&removed, r"\(.*\)"));

    let ended = three.wait_for_exit(2);
    assert_eq!(ended.code(), Some(1));
    assert!(
        line_with(&three.log(2), &event("broker_removed")).contains("broker 2"),
        "{}",
        three.log(2)
    );

    three.until_healthy();
    three.assert_fails(&["cluster", "remove", "2"], "", "unknown_broker");
}

#[test]
fn drain_waits_for_replicas_that_are_already_moving() {
    let mut three = ThreeBrokers::start(1);
    three.write("t", "1\n");
    three.join(4, 1);
    three.until_ok(&["cluster", "uncordon", "4"]);
    three.until_healthy();

    // A frozen broker still counts as alive for a moment, but copies nothing.
    let moves = || {
        three.signal(4, Signal::CONT);
        three.until_healthy();
        three.signal(4, Signal::STOP);
        let moved = three.text(&[
            "partition",
            "move",
            "t/0",
            "--replicas",
            "1,2,4",
            "--no-wait",
        ]);
        masked(&sentence_with(&moved, "t/0"), r"\(.*\)")
    };

    until_wording("move --no-wait", moves);
    eventually_contains("1 moving", || three.text(&["topic", "list"]));
    let mut drain = three.spawn(&["cluster", "drain", "3"]);
    let mut progress = BufReader::new(drain.stderr.take().expect("piped")).lines();
    let first = progress.next().expect("a line").expect("text");
    assert_wording("drain waits", &first);

    three.signal(4, Signal::CONT);
    assert!(drain.wait().expect("ours").success());
    assert_eq!(
        three.run(&["partition", "list"]).1[0]["replicas"],
        json!([1, 2, 4])
    );
}

#[test]
fn a_cordoned_broker_gets_no_new_replicas() {
    let three = ThreeBrokers::start(1);
    three.assert_fails(&["cluster", "cordon", "9"], "", "invalid_request");
    assert_eq!(
        three.run(&["cluster", "cordon", "2"]).1,
        json!({ "node": 2, "cordoned": true })
    );
    assert!(three.text(&["cluster", "nodes"]).contains("cordoned"));

    three.assert_fails(
        &["topic", "create", "u", "--replication", "3"],
        "",
        "invalid_replication",
    );

    three.run(&[
        "topic",
        "create",
        "u",
        "--partitions",
        "3",
        "--replication",
        "2",
    ]);

    for partition in ["u/0", "u/1", "u/2"] {
        let refused = three.text(&["partition", "move", partition, "--replicas", "1,2"]);
        assert!(refused.contains("cluster uncordon 2"), "{refused}");
    }
    three.run(&["cluster", "uncordon", "2"]);
    assert_eq!(
        three
            .run(&["partition", "move", "u/0", "--replicas", "1,2"])
            .0,
        Some(0)
    );
}

/// Waits until every replica of t/0 has a high watermark of `records`.
fn until_all_hold(three: &ThreeBrokers, records: u64) {
    let holds = |replica: &Value| replica["high_watermark"] == records;
    eventually("all replicas to catch up", || {
        three.run(&["partition", "describe", "t/0"]).1["replicas"]
            .as_array()
            .is_some_and(|all| all.iter().all(holds))
    });
}

#[test]
fn last_of_three_brokers_is_recovered_and_the_others_rejoin_empty() {
    let mut three = ThreeBrokers::start(1);
    three.write("t", "1\n2\n");
    three.assert_fails(&["cluster", "recover"], "", "nothing_to_do");
    three.assert_fails(&["partition", "recover", "t/0"], "", "nothing_to_do");

    until_all_hold(&three, 2);
    three.kill(2);
    three.kill(3);
    three.until_planned(&["cluster", "recover"], |plan| {
        plan["topic"] == "t" && plan["to"] == 1 && plan["end_offset"] == 2
    });
    until_wording("recovery plan", || {
        sentence_with(&three.text(&["cluster", "recover", "--dry-run"]), "t/0")
    });
    three.assert_fails(&["cluster", "recover"], "yes", "not_confirmed");

    let recovered = three.text_once_ok(&["cluster", "recover", "--to", "1"]);
    assert_wording("cluster recover is done", &recovered);
    three.recover_one(&["partition", "recover", "t/0", "--to", "1"]);

    three.write("t", "3\n");
    assert_eq!(three.log(1).matches(&event("unsafe_recovery")).count(), 2);

    for node in [2, 3] {
        three.start_one(node, &[]);
    }

    for node in [2, 3] {
        eventually_contains(&event("broker_removed"), || three.log(node));
        three.kill(node);
        std::fs::remove_dir_all(three.data_dir(node)).expect("removed");
    }

    for node in [2, 3] {
        three.start_one(node, &[]);
    }
    three.until_healthy();
    assert_eq!(three.numbers(), [1, 2, 3]);
}

#[test]
fn new_cluster_is_restored_from_backups_of_different_ages() {
    let mut three = ThreeBrokers::start(2);
    let id = |three: &ThreeBrokers| three.run(&["cluster", "status"]).1["cluster_id"].clone();
    let old_id = id(&three);
    let folder = tempfile::tempdir().expect("a folder");
    three.write("t", "1\n2\n");
    three.kill(3);
    three.write("t", "3\n");
    three.kill(1);
    three.kill(2);

    let [first, second, third] = [1, 2, 3].map(|node| three.data_dir(node).display().to_string());
    let restore = [
        "cluster",
        "restore",
        &first,
        &second,
        &third,
        "--to",
        folder.path().to_str().expect("text"),
    ];
    let (_, plan) = three.run(&[&restore[..], &["--dry-run"]].concat());
    assert_eq!(plan["partitions"][1]["partition"], "t/1");
    assert_eq!(plan["partitions"][1]["source"]["start_offset"], 0);

    flip(&three, 3, "groups/0/0000000000000001.segment", |_| Some(20));
    let said = three.text(&restore);
    assert!(
        said.contains("--node-id 3") && said.contains("BROKER 3"),
        "{said}"
    );
    assert_wording("restore with a corrupt copy", &without_numbers(&said));
    error_message(
        &three.text(&[&restore[..], &["-o", "json"]].concat()),
        "already_exists",
    );

    for node in 1..=3 {
        std::fs::remove_dir_all(three.data_dir(node)).expect("removed");
        std::fs::rename(
            folder.path().join(format!("node-{node}")),
            three.data_dir(node),
        )
        .expect("moved");
        three.start_one(node, &[]);
    }

    three.until_healthy();
    assert_ne!(id(&three), old_id);
    three.kill(1);
    three.write("t", "4\n");
    assert_eq!(three.numbers(), [1, 2, 3, 4]);
}

/// Flips a bit of a file in a node's data directory.
fn flip(three: &ThreeBrokers, node: usize, file: &str, at: impl Fn(&[u8]) -> Option<usize>) {
    let path = three.data_dir(node).join(file);
    let mut bytes = std::fs::read(&path).expect("readable");
    let at = at(&bytes).expect("a place");
    bytes[at] ^= 0x40;
    std::fs::write(path, bytes).expect("written");
}

#[test]
fn broker_with_corrupt_votes_or_metadata_recovers_by_itself() {
    let mut three = ThreeBrokers::start(3);
    three.write("t", "1\n");
    for (node, file, name) in [
        (1, "shard-0/state", "raft_state_rebuilt"),
        (3, "shard-0/floors", "raft_state_rebuilt"),
        (2, "groups/0/0000000000000001.segment", "replica_repaired"),
    ] {
        three.kill(node);
        flip(&three, node, file, |_| Some(20));
        three.start_one(node, &[]);
        eventually_contains(&event(name), || three.log(node));
        three.until_healthy();

        // The response is sent once all brokers have applied the change.
        assert_eq!(
            three.run(&["topic", "create", &format!("after-{node}")]).0,
            Some(0)
        );
    }

    three.kill(3);
    three.write("t", "2\n");
    assert_eq!(
        three.run(&["topic", "delete", "after-1"]).0,
        Some(0),
        "both vote again"
    );
    assert_eq!(three.numbers(), [1, 2]);
}

#[test]
fn broker_without_its_votes_is_readmitted_while_another_is_down() {
    let mut three = ThreeBrokers::start(2);
    three.join(4, 1);
    three.until_done(&["partition", "move", "t/1", "--replicas", "1,2,4"]);
    three.write("t", "1\n2\n");

    for node in [4, 1] {
        three.kill(node);
    }
    std::fs::remove_dir_all(three.data_dir(1).join("shard-0")).expect("removed");
    three.start_one(1, &[]);
    eventually_contains(&event("raft_state_rebuilt"), || three.log(1));
    three.join(4, 2);
    three.until_healthy();
    assert_eq!(three.numbers(), [1, 2]);
}

#[test]
fn cluster_survives_lost_votes_of_different_shards_on_a_majority() {
    let shards = ["--shards", "2"];
    let mut three = ThreeBrokers::start_all_with(4, &shards);
    three.write("t", "1\n2\n3\n4\n");
    for node in [1, 2] {
        three.kill(node);
    }

    flip(&three, 1, "shard-0/state", |_| Some(20));
    let of_2 = |shard: u32| three.data_dir(2).join(format!("shard-{shard}/state"));
    std::fs::copy(of_2(0), of_2(1)).expect("copied");
    for node in [1, 2] {
        three.start_one(node, &shards);
    }

    three.until_healthy();
    three.kill(3);
    assert_eq!(
        three.run(&["topic", "create", "u", "--replication", "2"]).0,
        Some(0),
        "both vote again"
    );

    three.write("t", "5\n");
    assert_eq!(three.numbers(), [1, 2, 3, 4, 5]);
}

#[test]
fn partition_whose_replicas_all_lost_their_votes_is_recovered_without_loss() {
    let shards = ["--shards", "2"];
    let mut three = ThreeBrokers::start_all_with(1, &shards);
    three.write("t", "1\n2\n");
    for node in 1..=3 {
        three.kill(node);
    }

    for node in 1..=3 {
        std::fs::remove_dir_all(three.data_dir(node).join("shard-1")).expect("removed");
        three.start_one(node, &shards);
    }

    for node in 1..=3 {
        drop(eventually_contains(&event("raft_state_rebuilt"), || {
            three.log(node)
        }))
    }

    three.until_problems(
        &[json!({ "code": "no_leader", "topic": "t", "partition": 0 })],
        &[json!("t/0")],
    );
    three.recover_one(&["partition", "recover", "t/0"]);
    three.until_healthy();
    assert_eq!(three.numbers(), [1, 2]);
}

#[test]
fn voteless_replica_blocks_no_other_and_keeps_waiting_after_a_restart() {
    let mut three = ThreeBrokers::start(2);
    three.join(4, 1);
    three.until_done(&["partition", "move", "t/1", "--replicas", "1,4"]);
    three.write("t", "1\n2\n");

    for node in [4, 1] {
        three.kill(node);
    }
    flip(&three, 1, "shard-0/state", |_| Some(20));

    for _ in 0..2 {
        three.start_one(1, &[]);
        until_wording("replica without its votes", || {
            let mut problems = three.until_problems(
                &[json!({ "code": "replica_offline", "broker": 1, "topic": "t", "partition": 1 })],
                &[json!({ "broker": 4 }), json!("t/1")],
            );
            problems.remove(0)
        });
        three.kill(1);
    }

    three.start_one(1, &[]);
    until_wording("replica without its votes", || {
        three.until_problem(
            json!({ "code": "replica_offline", "broker": 1, "topic": "t", "partition": 1 }),
        )
    });
    three.join(4, 2);
    three.until_healthy();
    three.write("t", "3\n");
    assert_eq!(three.numbers(), [1, 2, 3]);
}

#[test]
fn voteless_replica_that_waits_for_a_lost_broker_can_be_recovered() {
    let mut three = ThreeBrokers::start(1);
    three.join(4, 1);
    three.until_done(&["partition", "move", "t/0", "--replicas", "1,4"]);
    three.write("t", "1\n2\n");

    for node in [4, 1] {
        three.kill(node);
    }
    flip(&three, 1, "shard-0/state", |_| Some(20));
    three.start_one(1, &[]);
    three.until_planned(&["partition", "recover", "t/0"], |plan| {
        plan["topic"] == "t" && plan["to"] == 1 && plan["end_offset"] == 2
    });
    until_wording("recovery plan", || {
        let plan = three.text(&["partition", "recover", "t/0", "--dry-run"]);
        sentence_with(&plan, "t/0")
    });

    three.recover_one(&["partition", "recover", "t/0"]);
    three.write("t", "3\n");
    assert_eq!(three.numbers(), [1, 2, 3]);
}

#[test]
fn replicas_corrupted_at_different_places_repair_each_other() {
    let mut three = ThreeBrokers::start(1);
    for number in 7_000_000..7_000_012 {
        three.write("t", &format!("{number}\n"));
    }
    until_all_hold(&three, 12);

    // A restart moves the records from the journal into their segment files, where no replay repairs them.
    for node in 1..=3 {
        three.kill(node);
        three.start_one(node, &[]);
        three.until_healthy();
    }
    for node in 1..=3 {
        three.kill(node);
    }

    for node in 1..=3 {
        let record = (7_000_000 + 3 * node).to_string();
        // The first metadata record has the cluster's name, and each broker's record has its address.
        let named = ["health", "127.0.0.1", "health"][node - 1].as_bytes();
        flip(&three, node, "groups/0/0000000000000001.segment", |bytes| {
            bytes.windows(named.len()).rposition(|it| it == named)
        });
        flip(&three, node, "groups/1/0000000000000001.segment", |bytes| {
            bytes.windows(7).position(|it| it == record.as_bytes())
        });
        three.start_one(node, &[]);
    }

    three.until_healthy();
    assert!(three.numbers().into_iter().eq(7_000_000..7_000_012));
    assert!((1..=3).all(|node| three.log(node).contains(&event("replica_repaired"))));
}

#[test]
fn corrupt_voteless_log_is_not_offered_for_recovery() {
    let mut three = ThreeBrokers::start(1);
    three.join(4, 1);
    three.until_done(&["partition", "move", "t/0", "--replicas", "1,4"]);

    // A smaller record may be only in the journal when its broker is killed.
    let padding = "-".repeat(200 << 10);
    for word in ["first", "second", "third"] {
        three.write("t", &format!("{word}{padding}\n"));
    }
    for node in [4, 1] {
        three.kill(node);
    }

    flip(&three, 1, "shard-0/state", |_| Some(20));
    let segment = "groups/1/0000000000000001.segment";
    flip(&three, 1, segment, |bytes| {
        bytes.windows(6).position(|it| it == b"second")
    });

    let dir = three.data_dir(1);
    let disk = RealDisk::new(&dir).expect("a disk");
    let read = |floor| WaitingLog::read(&disk, &dir, GroupId(1), floor);
    let floors = floors_of(&disk, &dir, 0);
    assert!(read(Some(floors[&GroupId(1)])).is_none() && read(None).is_none());

    three.start_one(1, &[]);
    until_wording("recovery plan with an offline copy", || {
        three.text(&["partition", "recover", "t/0", "--dry-run"])
    });
}

/// Kills one of the two replicas of w/0 that store records, leaving the other and a witness (a voter without records).
/// Returns the killed node, the up-to-date node and the witness.
fn leave_a_copy_behind(three: &mut ThreeBrokers) -> [usize; 3] {
    three.run(&[
        "topic",
        "create",
        "w",
        "--partitions",
        "1",
        "--replication",
        "2",
    ]);

    let placed = three.run(&["partition", "list", "--topic", "w"]).1;
    let [first, second]: [usize; 2] =
        serde_json::from_value(placed[0]["replicas"].clone()).expect("two");
    let witness = 6 - first - second;
    three.write("w", "before the witness\n");

    let (_, moved) = three.run(&[
        "partition",
        "move",
        "w/0",
        "--replicas",
        &format!("{first},{second}"),
        "--witness",
        &witness.to_string(),
    ]);
    assert_eq!(moved["done"], true, "{moved}");

    three.kill(first);
    three.write("w", "with the witness\n");
    three.until_problem(json!({ "code": "last_copy" }));
    [first, second, witness]
}

#[test]
fn disk_with_the_last_copy_beside_a_witness_cannot_be_replaced() {
    let mut three = ThreeBrokers::start(1);
    let [behind, whole, _] = leave_a_copy_behind(&mut three);
    three.kill(whole);
    three.start_one(behind, &[]);
    let replace = ["cluster", "replace", &whole.to_string(), "--no-wait"];
    until_wording("replace of the last copy beside a witness", || {
        without_numbers(&three.text(&replace))
    });
    three.start_one(whole, &[]);
    three.until_healthy();
}

/// Node 3 was down when the topic was created. It gets the request to replace a disk before it learns of the topic.
#[test]
fn broker_with_stale_metadata_does_not_allow_replacing_a_needed_disk() {
    let mut three = ThreeBrokers::start(1);
    three.join(4, 1);
    three.until_ok(&["cluster", "uncordon", "4"]);
    three.run(&["cluster", "cordon", "3"]);
    three.run(&["topic", "delete", "t"]);
    eventually_contains("deleted: true", || {
        format!("deleted: {}", !three.data_dir(3).join("groups/1").exists())
    });

    // A graceful shutdown records the commit index.
    three.stop(3);
    three.until_ok(&["topic", "create", "w", "--replication", "3"]);
    three.write("w", "acknowledged\n");

    for node in [1, 2, 4] {
        three.kill(node);
    }

    let logged = three.log(3).len();
    three.start_one(3, &[]);
    eventually_contains(&event("metadata_outdated"), || {
        three.log(3).split_off(logged)
    });

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = Client::connect([three.addresses[2].clone()], ClientConfig::default());
    let admin = runtime.block_on(client).expect("it is up").admin();
    let known = runtime
        .block_on(admin.overview(Vec::new()))
        .expect("it is up");
    assert!(known.topics.is_empty(), "{known:?}");

    let ask = || {
        let admin = admin.clone();
        let lost = known.brokers[0].clone();
        runtime.spawn(async move { admin.remove_broker(&lost, Removal::Lost).await })
    };

    let refusal = |asked| {
        let answer: Result<_, _> = runtime.block_on(asked);
        Result::<(), AdminError>::expect_err(
            answer.expect("no panic"),
            "broker 2 may lack what it has acknowledged",
        )
        .to_string()
    };

    let early = ask();
    three.start_one(2, &[]);
    refusal(early);
    until_wording("replace through a broker with stale metadata", || {
        refusal(ask())
    });
}

#[test]
fn witness_votes_but_stores_no_records() {
    let mut three = ThreeBrokers::start(1);
    let [first, second, witness] = leave_a_copy_behind(&mut three);
    let placed = three.run(&["partition", "list", "--topic", "w"]).1;

    // One of the two remaining voters loses its votes.
    three.kill(second);
    flip(&three, second, "shard-0/state", |_| Some(20));
    for node in [first, second] {
        three.start_one(node, &[]);
    }

    three.until_healthy();
    let records_on = |node| {
        let file = three.data_dir(node).join(format!(
            "groups/{}/0000000000000001.segment",
            placed[0]["group"]
        ));
        String::from_utf8_lossy(&std::fs::read(file).expect("readable"))
            .matches("the witness")
            .count()
    };
    assert_eq!([second, witness].map(records_on), [2, 0]);

    let dirs = [witness, second].map(|node| {
        three.kill(node);
        three.data_dir(node).display().to_string()
    });
    let compared = three.text(&["log", "diff", "-o", "json", &dirs[0], &dirs[1]]);
    assert!(
        compared.contains(r#""identical":true"#) && !compared.contains(r#""difference":""#),
        "{compared}"
    );
}

/// Returns the log's first report that a segment took a replica offline, without numbers or advice.
fn segment_failure(log: &str) -> String {
    let line = log
        .lines()
        .find(|line| line.contains(&event("replica_closed")) && line.contains(".segment"));
    without_numbers(&sentence_with(line.unwrap_or_default(), ".segment"))
}

#[test]
fn only_copy_is_not_truncated_when_its_floor_and_votes_are_lost() {
    let mut three = ThreeBrokers::start(1);
    three.run(&[
        "topic",
        "create",
        "one",
        "--partitions",
        "1",
        "--replication",
        "1",
    ]);

    // A smaller record may be only in the journal when its broker is killed.
    let padding = "-".repeat(200 << 10);
    for word in ["first", "second"] {
        three.write("one", &format!("{word}{padding}\n"));
    }

    let placed = three.run(&["partition", "list", "--topic", "one"]).1;
    let [node]: [usize; 1] = serde_json::from_value(placed[0]["replicas"].clone()).expect("one");
    three.kill(node);
    flip(&three, node, "shard-0/state", |_| Some(20));
    std::fs::write(three.data_dir(node).join("shard-0/floors"), [0; 256]).expect("written");

    let segment = format!("groups/{}/0000000000000001.segment", placed[0]["group"]);
    flip(&three, node, &segment, |bytes| {
        bytes.windows(5).position(|it| it == b"first")
    });
    three.start_one(node, &[]);
    until_wording("corrupt only copy", || segment_failure(&three.log(node)));
}

#[test]
fn only_copy_keeps_the_state_files_floor_when_the_floors_file_is_lost() {
    for shards in [["--shards", "1"], ["--shards", "2"]] {
        let mut three = ThreeBrokers::start_all_with(2, &shards);
        three.run(&[
            "topic",
            "create",
            "one",
            "--partitions",
            "1",
            "--replication",
            "1",
        ]);

        three.write("one", "first\n");
        let placed = three.run(&["partition", "list", "--topic", "one"]).1;
        let [node]: [usize; 1] =
            serde_json::from_value(placed[0]["replicas"].clone()).expect("one");

        // A restart moves the floors into the state file, and empties the journal.
        three.kill(node);
        three.start_one(node, &shards);
        three.until_healthy();
        three.kill(node);

        let shard = if shards[1] == "1" { 0 } else { 1 };
        std::fs::remove_file(three.data_dir(node).join(format!("shard-{shard}/floors")))
            .expect("removed");

        let segment = three
            .data_dir(node)
            .join("groups/3/0000000000000001.segment");
        let mut bytes = std::fs::read(&segment).expect("it is there");
        bytes[64..].fill(0);
        std::fs::write(&segment, bytes).expect("written");
        three.start_one(node, &shards);
        until_wording("zeroed only copy", || segment_failure(&three.log(node)));
    }
}

#[test]
fn partition_that_lost_all_replicas_stays_leaderless_until_recovered() {
    let mut three = ThreeBrokers::start(1);
    three.run(&[
        "topic",
        "create",
        "single",
        "--partitions",
        "3",
        "--replication",
        "1",
    ]);

    three.until_healthy();
    for node in [2, 3] {
        three.kill(node);
        std::fs::remove_dir_all(three.data_dir(node)).expect("removed");
    }

    three.until_ok(&["cluster", "recover"]);
    eventually("one of three partitions to be recovered", || {
        let printed = three.until_fails(
            &["partition", "recover", "--all"],
            "accept data loss",
            "incomplete",
            "single/",
        );
        let outcome: Value = printed.lines().next().unwrap().parse().unwrap();
        let partitions = outcome["partitions"].as_array().unwrap();
        let recovered = partitions.iter().filter(|plan| !plan["to"].is_null());

        ((recovered.count(), partitions.len()) == (1, 3))
            .then_some(())
            .ok_or(printed)
    });

    for node in [2, 3] {
        three.start_one(node, &[]);
    }

    // During an election, `--all` would also select t/0, and then stop because its plan is out of date.
    eventually("t/0 to be rebuilt", || three.under_replicated() == 0);

    eventually("only two empty replicas to lack a leader", || {
        let plan = three.until_ok(&["partition", "recover", "--all", "--dry-run"]);
        let partitions = plan["partitions"].as_array().unwrap();
        let is_empty = |plan: &Value| plan["topic"] == "single" && plan["end_offset"] == 0;

        partitions.len() == 2 && partitions.iter().all(is_empty)
    });

    let listed = three
        .run(&["partition", "list", "--topic", "single"])
        .1
        .to_string();
    assert_eq!(listed.matches(r#""leader":null"#).count(), 2, "{listed}");
    three.until_ok(&["partition", "recover", "--all"]);
    three.until_healthy();
}

/// Returns a cluster whose metadata was recovered from node 1, which holds the only copy of t/0, and that copy is
/// corrupt. The other nodes have rejoined with empty disks.
fn with_a_damaged_last_copy() -> ThreeBrokers {
    let mut three = ThreeBrokers::start(1);
    three.write("t", "1\n2\n");
    until_all_hold(&three, 2);

    let group = three.run(&["partition", "list", "--topic", "t"]).1[0]["group"].to_string();
    for node in [2, 3] {
        three.kill(node);
    }

    three.until_ok(&["cluster", "recover"]);
    three.kill(1);
    flip(
        &three,
        1,
        &format!("groups/{group}/0000000000000001.segment"),
        |_| Some(20),
    );

    three.start_one(1, &[]);
    three.until_problem(
        json!({ "code": "replica_offline", "broker": 1, "topic": "t", "partition": 0 }),
    );

    for node in [2, 3] {
        std::fs::remove_dir_all(three.data_dir(node)).expect("removed");
        three.join(node, 1);
    }
    three
}

#[test]
fn partition_with_a_corrupt_last_copy_is_recreated_only_with_empty() {
    let three = with_a_damaged_last_copy();
    let refused = three.until_fails(
        &["partition", "recover", "--all"],
        "accept data loss",
        "invalid_state",
        "--empty",
    );
    assert_wording("recover suggests --empty", &line_with(&refused, "--empty"));

    let output = three.output_once_ok(&["partition", "recover", "--all", "--empty"]);
    let question = String::from_utf8_lossy(&output.stderr);

    // The replicas and the new location depend on which brokers have rejoined.
    assert_wording(
        "recover --empty asks",
        &masked(&question, r"\(.*?\)|broker [0-9]"),
    );
    assert_wording(
        "recover --empty is done",
        &String::from_utf8_lossy(&output.stdout),
    );

    three.until_healthy();
    three.write("t", "3\n");
    assert_eq!(three.numbers(), [3]);
}

#[test]
fn replace_warns_of_an_only_copy_even_if_other_replicas_are_awaited() {
    let mut three = with_a_damaged_last_copy();
    eventually_contains("voters: 3", || {
        let nodes = three.run(&["cluster", "nodes"]).1.to_string();
        format!("voters: {}", nodes.matches(r#""voter":true"#).count())
    });

    // `cluster nodes` lists the intended voters. The metadata group needs broker 1 until the change is committed.
    eventually("the new voters to be committed", || {
        let (_, health) = three.run(&["cluster", "health"]);
        let is_pending = |problem: &Value| {
            problem["code"] == "voters_changing" || problem["code"] == "unreachable"
        };

        match health["problem_details"].as_array() {
            Some(problems) if !problems.iter().any(is_pending) => Ok(()),
            _ => Err(health.to_string()),
        }
    });

    three.kill(1);
    until_wording("replace of an only copy is not confirmed", || {
        three.until_fails(
            &["cluster", "replace", "1", "--accept-loss"],
            "no",
            "not_confirmed",
            "t/0",
        )
    });
}
