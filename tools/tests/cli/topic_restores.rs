//! `raftline topic restore`, with one broker and a directory as its bucket.

use crate::common::Broker;
use raftline_wait::eventually;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn topics_and_tables_return_from_a_backup() {
    let mut broker = Broker::unstarted();
    let bucket = broker.data().join("bucket");
    std::fs::create_dir(&bucket).unwrap();
    broker.start_again(&["--bucket", bucket.to_str().unwrap()]);
    let json = |line: &str| broker.json(&words(line), b"");
    let text = |line: &str| broker.text(&words(line), b"");

    json("topic create orders -p 1 -c raftline.backup=true");
    json("produce orders --template a");
    json("produce orders --template b");
    text("consume orders --group billing --until-end");
    json("produce orders --template c");
    json("topic delete-records orders --partition 0 --before 1 --yes");

    json("table create locks");
    json("table put locks owner ann");
    json("table create cache --redis");
    text("table put cache color red");
    json("backup create");

    eventually("the remote size in the topic list", || {
        let topics = json("topic list");
        let orders = topics
            .as_array()?
            .iter()
            .find(|it| it["topic"] == "orders")?;
        let is_shown = text("topic list").contains("REMOTE SIZE");
        (is_shown && orders["remote_bytes"].as_u64()? > 0).then_some(())
    });

    for (line, advice) in [
        ("topic restore orders", "--as"),
        ("topic restore nosuch", "backup list"),
        ("topic restore __consumer_offsets", "cluster restore"),
        (
            "topic restore orders --as x --before-offset 0=4",
            "ends before 3",
        ),
    ] {
        let message = broker.refused(&words(line), b"");
        assert!(message.contains(advice), "{line}: {message}");
    }

    let lost = json("table put locks owner bob")["revision"]
        .as_u64()
        .unwrap();
    json("topic restore locks --as locks-old");
    assert!(text("table get locks-old owner").contains("ann"));
    assert!(
        json("table put locks-old owner cy")["revision"]
            .as_u64()
            .unwrap()
            > lost + 1
    );
    assert_eq!(json("table put locks owner cy")["revision"], lost + 1);

    text("table put cache color blue");
    json("topic restore cache --as cache-old");
    assert!(text("table get cache-old color").contains("red"));

    let plan = json("topic restore orders --as fork --dry-run");
    assert_eq!(plan["partitions"][0]["end_offset"], 3);
    json("topic restore orders --as fork --before-offset 0=2");
    assert_eq!(text("consume fork --until-end -f %o=%s,"), "1=b,");
    assert!(json("topic describe fork")["restore"].is_null());

    // The newest backup then lacks the topic.
    json("topic delete orders");
    json("backup create");
    json("topic restore orders --with-groups");
    json("produce orders --template d");
    assert_eq!(text("consume orders --until-end -f %o=%s,"), "1=b,2=c,3=d,");
    assert_eq!(text("consume orders --group billing --until-end"), "c\nd\n");
}

#[test]
fn a_restore_passes_over_an_empty_topic_that_took_the_name() {
    let broker = Broker::start();
    broker.line("topic create orders -p 1");
    broker.append("orders", "old");
    broker.line("topic delete orders");

    broker.line("topic create orders -p 1");
    broker.line("backup create");
    broker.line("topic restore orders --as first");
    assert_eq!(broker.values("first"), "old");

    broker.append("orders", "new");
    broker.line("backup create");
    let plan = broker.line("topic restore orders --as second");
    assert_eq!(broker.values("second"), "new");
    assert!(
        plan["warnings"].to_string().contains("an earlier topic"),
        "{plan}"
    );
}
