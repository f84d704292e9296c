//! Tests consumer groups against a broker process, through the CLI and through the client crate.

use crate::common::Broker;
use crate::common::three::ThreeBrokers;
use raftline_client::{
    AutoCommit, Client, ClientConfig, CommitError, ConsumedRecord, GroupConsumeError,
    GroupConsumer, GroupConsumerConfig, ProducerConfig, Record,
};
use raftline_proto::ids::PartitionIndex;
use raftline_wait::eventually_async;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::time::Duration;

/// The longest that a test waits for a condition. It is generous, so that only a failing test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn numbers(range: std::ops::Range<u32>) -> Vec<u8> {
    range
        .map(|number| format!("{number}\n"))
        .collect::<String>()
        .into_bytes()
}

/// Parses the printed numbers, and sorts them.
fn printed(stdout: &[u8]) -> Vec<u32> {
    let text = String::from_utf8(stdout.to_vec()).expect("text");
    let mut numbers: Vec<u32> = text
        .lines()
        .map(|line| line.parse().expect("a number"))
        .collect();
    numbers.sort_unstable();
    numbers
}

fn committed(broker: &Broker, group: &str) -> Vec<(Value, Value)> {
    let described = broker.json(&["group", "describe", group], b"");
    let partitions = described["partitions"].as_array().expect("partitions");
    partitions
        .iter()
        .map(|found| (found["committed_offset"].clone(), found["lag"].clone()))
        .collect()
}

#[test]
fn group_resumes_at_its_committed_offsets() {
    let mut broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "3"], b"");
    broker.ok(&["produce", "t"], &numbers(0..100));

    let consume = ["consume", "t", "--group", "billing"];
    let until_end = [&consume[..], &["--until-end"]].concat();
    let mut all = broker.ok(&[&consume[..], &["-n", "40"]].concat(), b"");
    assert_eq!(printed(&all).len(), 40);

    let described = broker.json(&["group", "describe", "billing"], b"");
    assert_eq!(
        (&described["lag"], &described["state"]),
        (&60.into(), &"Empty".into()),
        "{described}"
    );

    all.extend(broker.ok(&until_end, b""));
    assert_eq!(printed(&all), (0..100).collect::<Vec<_>>(), "each once");
    assert_eq!(
        broker.json(&["group", "describe", "billing"], b"")["lag"],
        0
    );

    broker.kill_and_restart();
    broker.ok(&["produce", "t"], &numbers(100..110));
    let text = String::from_utf8(broker.ok(&["group", "describe", "billing"], b"")).expect("text");
    assert!(
        text.contains("lag: 10") && text.contains("LOG END"),
        "{text}"
    );
    assert_eq!(
        printed(&broker.ok(&until_end, b"")),
        (100..110).collect::<Vec<_>>()
    );
    assert_eq!(printed(&broker.ok(&until_end, b"")), Vec::<u32>::new());

    // `--from` applies only to a group's first run, so records produced between runs are not skipped.
    let other = [
        "consume",
        "t",
        "--group",
        "audit",
        "--from",
        "end",
        "--until-end",
    ];
    assert_eq!(printed(&broker.ok(&other, b"")), Vec::<u32>::new());

    broker.ok(&["produce", "t"], &numbers(110..120));
    assert_eq!(
        printed(&broker.ok(&other, b"")),
        (110..120).collect::<Vec<_>>()
    );

    let json = [&consume[..2], &["-g", "shipping", "-n", "1", "-o", "json"]].concat();
    let record: Value = serde_json::from_slice(&broker.ok(&json, b"")).expect("one document");
    assert_eq!(record["offset"], 0);

    let groups = broker.json(&["group", "list"], b"");
    let names = groups
        .as_array()
        .expect("groups")
        .iter()
        .map(|group| group["group"].as_str());
    assert_eq!(
        names.collect::<Vec<_>>(),
        [Some("audit"), Some("billing"), Some("shipping")]
    );
}

#[test]
fn group_can_be_reset_and_deleted_only_without_members() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "2"], b"");
    for partition in ["0", "1"] {
        broker.ok(&["produce", "t", "-p", partition], &numbers(0..10));
    }

    let mut member = broker.spawn(&["consume", "t", "-g", "g"]);
    let mut lines = BufReader::new(member.stdout.take().expect("piped")).lines();
    for _ in 0..20 {
        lines.next().expect("a line").expect("readable");
    }

    let described = broker.json(&["group", "describe", "g"], b"");
    assert_eq!(described["state"], "Stable", "{described}");
    assert_eq!(
        described["members"][0]["assignment"][0]["partitions"],
        serde_json::json!([0, 1])
    );
    assert_eq!(described["members"][0]["host"], "127.0.0.1");
    assert_eq!(
        described["partitions"][1]["member_id"],
        described["members"][0]["member_id"]
    );

    let to_earliest = ["group", "reset", "g", "--topic", "t", "--to-earliest"];
    broker.assert_fails(&to_earliest, b"", "group_not_empty");
    broker.assert_fails(&["group", "delete", "g"], b"", "group_not_empty");

    let of_topic = ["group", "delete", "g", "--topic", "t"];
    assert_eq!(
        broker.run(&of_topic, b"").status.code(),
        Some(1),
        "nothing to delete, or a member reads it"
    );

    // On SIGTERM, the member commits and leaves the group.
    let pid = rustix::process::Pid::from_child(&member);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
    assert!(member.wait().expect("ended").success());

    let ten = Value::from(10);
    let zero = Value::from(0);
    assert_eq!(
        committed(&broker, "g"),
        [(ten.clone(), zero.clone()), (ten.clone(), zero.clone())]
    );

    let dry = broker.json(&[&to_earliest[..], &["--dry-run"]].concat(), b"");
    assert_eq!(
        (&dry["reset"], &dry["partitions"][0]["to_offset"]),
        (&false.into(), &zero)
    );
    assert_eq!(committed(&broker, "g")[0].0, 10, "nothing was changed");

    broker.ok(
        &[
            "group",
            "reset",
            "g",
            "--topic",
            "t",
            "-p",
            "1",
            "--to-offset",
            "4",
        ],
        b"",
    );
    assert_eq!(
        committed(&broker, "g"),
        [(ten.clone(), zero), (4.into(), 6.into())]
    );

    let until_end = ["consume", "t", "-g", "g", "--until-end"];
    assert_eq!(
        printed(&broker.ok(&until_end, b"")),
        (4..10).collect::<Vec<_>>()
    );

    broker.ok(
        &["group", "reset", "g", "--topic", "t", "--to-time", "-1h"],
        b"",
    );
    assert_eq!(printed(&broker.ok(&until_end, b"")).len(), 20);

    broker.ok(&["group", "reset", "g", "--topic", "t", "--to-latest"], b"");
    assert_eq!(printed(&broker.ok(&until_end, b"")).len(), 0);

    broker.assert_fails(
        &["group", "reset", "g", "--topic", "t", "--to-offset", "11"],
        b"",
        "offset_out_of_range",
    );

    broker.assert_fails(
        &["group", "reset", "g", "--topic", "u", "--to-latest"],
        b"",
        "unknown_topic",
    );

    assert_eq!(broker.json(&of_topic, b"")["partitions"], 2);
    broker.assert_fails(&of_topic, b"", "not_found");

    broker.ok(&["group", "delete", "g"], b"");
    for command in [
        &["group", "describe", "g"][..],
        &["group", "delete", "g"],
        &of_topic,
        &to_earliest,
    ] {
        let message = broker.assert_fails(command, b"", "group_not_found");
        assert!(message.contains("group list"), "{message}");
    }

    assert!(broker.refused(&to_earliest, b"").contains("--new"));
    broker.ok(&[&to_earliest[..], &["--new"]].concat(), b"");
    assert_eq!(committed(&broker, "g")[0].0, 0);
}

async fn client(broker: &Broker) -> Client {
    Client::connect([broker.address.clone()], ClientConfig::default())
        .await
        .expect("it answers")
}

fn member(client: &Client, auto_commit: AutoCommit) -> GroupConsumer {
    let config = GroupConsumerConfig::default()
        .auto_commit(auto_commit)
        .heartbeat_interval_max(Duration::from_millis(50));
    client.group_consumer("g", ["t"], config)
}

async fn produce(client: &Client, partitions: u32, values: std::ops::Range<u32>) {
    let producer = client.producer(ProducerConfig::default());
    for value in values {
        let record = Record::to("t")
            .partition(PartitionIndex(value % partitions))
            .value(value.to_string());
        drop(producer.send(record).await.expect("taken"));
    }
    producer.close().await.expect("stored");
}

async fn read(consumer: &mut GroupConsumer) -> u32 {
    let record = tokio::time::timeout(TEST_TIMEOUT, consumer.next())
        .await
        .expect("a record comes");
    value(&record.expect("readable"))
}

fn value(record: &ConsumedRecord) -> u32 {
    let value = record.value.as_deref().expect("a value");
    std::str::from_utf8(value)
        .expect("text")
        .parse()
        .expect("a number")
}

/// Polls both consumers until each owns the number of partitions that `counts` gives for it. Fails if a record arrives
/// meanwhile.
async fn settle(first: &mut GroupConsumer, second: &mut GroupConsumer, counts: (usize, usize)) {
    let settled = async {
        let count = |consumer: &GroupConsumer| consumer.assignment().map_or(0, BTreeSet::len);
        while (count(first), count(second)) != counts {
            let wait = Duration::from_millis(10);
            let polled = tokio::join!(first.next_within(wait), second.next_within(wait));
            assert!(matches!(polled, (Ok(None), Ok(None))), "{polled:?}");
        }
    };

    tokio::time::timeout(TEST_TIMEOUT, settled)
        .await
        .expect("the partitions move");
}

#[tokio::test]
async fn members_share_partitions_and_take_over_without_duplicates() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "4"], b"");
    let client = client(&broker).await;
    produce(&client, 4, 0..100).await;

    let mut first = member(&client, AutoCommit::Every(Duration::from_secs(3600)));
    let mut seen = BTreeSet::new();
    for _ in 0..100 {
        assert!(seen.insert(read(&mut first).await), "each once");
    }

    // A revoked partition is committed before it moves, so no record is delivered twice.
    let mut second = member(&client, AutoCommit::Every(Duration::from_secs(3600)));
    settle(&mut first, &mut second, (2, 2)).await;
    assert!(
        first
            .assignment()
            .expect("joined")
            .is_disjoint(second.assignment().expect("joined"))
    );

    produce(&client, 4, 100..200).await;
    let mut counts = (0, 0);
    while seen.len() < 200 {
        let value = tokio::select! {
            value = read(&mut first) => { counts.0 += 1; value }
            value = read(&mut second) => { counts.1 += 1; value }
        };
        assert!(seen.insert(value), "{value} came twice");
    }

    assert_eq!(counts, (50, 50));
    first.close().await.expect("committed");
    produce(&client, 4, 200..300).await;

    for _ in 0..100 {
        assert!(
            seen.insert(read(&mut second).await),
            "the one that is left has all, each once"
        );
    }

    second.close().await.expect("committed");
    let lag = broker.json(&["group", "describe", "g"], b"")["lag"].clone();
    assert_eq!((seen.len(), lag), (300, 0.into()));
}

#[tokio::test]
async fn only_uncommitted_records_are_redelivered() {
    let mut broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "1"], b"");
    let client = client(&broker).await;
    produce(&client, 1, 0..10).await;

    let mut consumer = member(&client, AutoCommit::Never);
    for expected in 0..5 {
        assert_eq!(read(&mut consumer).await, expected);
    }
    consumer.commit().await.expect("committed");

    for expected in 5..8 {
        assert_eq!(read(&mut consumer).await, expected);
    }
    consumer.close().await.expect("nothing to commit");

    let mut consumer = member(&client, AutoCommit::Every(Duration::from_millis(10)));
    for expected in 5..9 {
        assert_eq!(read(&mut consumer).await, expected);
    }

    // The background commit covers every record, because requesting the next one marks them as processed.
    assert_eq!(read(&mut consumer).await, 9);

    eventually_async("the background commit", async || {
        let nothing = tokio::time::timeout(Duration::from_millis(20), consumer.next()).await;
        assert!(nothing.is_err(), "{nothing:?}");
        committed(&broker, "g")[0].0 == 10
    })
    .await;

    // The member survives a restart of its coordinator.
    broker.kill_and_restart();
    produce(&client, 1, 10..12).await;
    assert_eq!(
        (read(&mut consumer).await, read(&mut consumer).await),
        (10, 11)
    );

    consumer.close_without_last().await.expect("committed");
    assert_eq!(committed(&broker, "g"), [(11.into(), 1.into())]);
}

#[tokio::test]
async fn removed_member_cannot_commit_and_rejoins() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "2"], b"");
    let client = client(&broker).await;
    produce(&client, 2, 0..4).await;

    let config = GroupConsumerConfig::default()
        .auto_commit(AutoCommit::Never)
        .heartbeat_interval_max(Duration::from_millis(50))
        .rebalance_timeout(Duration::from_millis(200));
    let mut slow = client.group_consumer("g", ["t"], config.clone());
    read(&mut slow).await;

    // The slow member stalls beyond the rebalance timeout, so the other member gets all partitions.
    let mut fast = client.group_consumer("g", ["t"], config);
    let mut seen = BTreeSet::new();
    while seen.len() < 4 {
        seen.insert(read(&mut fast).await);
    }

    let refused = slow.commit().await;
    assert!(
        matches!(refused, Err(CommitError::NotAMember { .. })),
        "{refused:?}"
    );

    fast.commit().await.expect("it is a member");
    settle(&mut slow, &mut fast, (1, 1)).await;
    slow.close().await.expect("nothing to commit");
    fast.close().await.expect("nothing to commit");
    assert_eq!(broker.json(&["group", "describe", "g"], b"")["lag"], 0);

    let refused = client
        .group_consumer("", ["t"], GroupConsumerConfig::default())
        .next()
        .await;
    assert!(
        matches!(refused, Err(GroupConsumeError::Refused { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_lag_is_unknown_while_a_partition_has_no_leader() {
    let mut three = ThreeBrokers::start(1);
    let run = |three: &ThreeBrokers, line: &str| three.until_ok(&Vec::from_iter(line.split(' ')));
    run(&three, "topic create single -p 1 -r 1");
    three.write("single", "unread\n");
    run(
        &three,
        "group reset g --new --topic t --topic single --to-earliest",
    );
    assert_eq!(run(&three, "group describe g")["lag"], 1);

    let leader = run(&three, "topic describe single")["partitions"][0]["leader"].as_u64();
    three.kill(usize::try_from(leader.unwrap()).unwrap());

    let described = raftline_wait::eventually("the other partition to have a leader", || {
        let described = run(&three, "group describe g");
        (described["partitions"][1]["lag"] == 0).then_some(described)
    });
    assert_eq!(described["lag"], Value::Null, "{described}");
}
