//! The deadlines that clients rely on, after all clocks have made the same step.

use super::redis::{exchange, words};
use super::redis_workers::cluster;
use crate::common::eventually_contains;
use raftline_wait::eventually;
use serde_json::json;
use std::path::Path;

/// Makes a stopped broker find that its machine's clock is two minutes ahead of the time that it has saved.
fn step_clock(data_dir: &Path) {
    let file = data_dir.join("clock");
    let text = std::fs::read_to_string(&file).unwrap();
    let [boot, offset, ..] = text.split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };

    let before_step = offset.parse::<i64>().unwrap() - 120_000;
    std::fs::write(file, format!("{boot} {before_step}\n")).unwrap();
}

#[test]
fn keys_expire_and_retries_become_due_until_the_advice_of_health_is_followed() {
    let (mut three, _) = cluster();
    three.until_ok(&words(
        "topic alter t -c message.timestamp.after.max.ms=60000",
    ));
    three.until_ok(&words("share create workers --backoff 200ms"));

    for node in 1..=3 {
        eventually("the clock file", || {
            three.data_dir(node).join("clock").exists()
        });
        three.kill(node);
        step_clock(&three.data_dir(node));
        std::fs::remove_file(three.data_dir(node).join("redis.addr")).unwrap();
    }
    for node in 1..=3 {
        three.start_one(node, &["--redis", "127.0.0.1:0"]);
    }
    let skews = [1, 2, 3].map(|node| json!({ "code": "clock_skew", "broker": node }));
    let messages = three.until_problems(&skews, &[]);

    let directory = three.data_dir(1);
    eventually_contains("+OK +OK", || {
        exchange(&directory, "SET session ann EX 100\nSET lock ann PX 200\n")
    });
    eventually_contains("+OK", || exchange(&directory, "SET lock bob NX\n"));
    assert_eq!(exchange(&directory, "GET session\n"), "$3 ann");

    // The producer's clock has made the step too.
    three.write("t", "job\n");
    for _ in 0..2 {
        let received = three.text_once_ok(&words("consume t --share workers -n 1 --release"));
        assert_eq!(received, "job\n");
    }

    for (node, message) in (1..).zip(messages) {
        let advice = format!("Then run `raftline cluster trust-clock {node}`");
        assert!(message.contains(&advice), "{message}");
        three.until_ok(&words(&format!("cluster trust-clock {node}")));
    }
    three.until_healthy();
}
