//! Work that an application cannot split, and that a Redis table therefore accepts.

use super::redis::exchange;
use super::redis_workers::{Connection, steady_cluster};
use crate::common::eventually_contains;
use raftline_proto::resp::request::encode_command;

#[test]
fn large_removals_in_a_transaction_and_a_script_survive_a_failover() {
    let (mut three, [leader, follower, _]) = steady_cluster();
    let directory = three.data_dir(follower);
    let ask = |lines: &str| exchange(&directory, lines);

    // Each removed element counts with its key, so 12,000 exceed a batch.
    let list = "l".repeat(1000);
    let set = "s".repeat(1000);
    for first in (0..12_000).step_by(3000) {
        let items = "x ".repeat(3000);
        let members: String = (first..first + 3000)
            .map(|number| format!("{number} {number} "))
            .collect();
        ask(&format!("RPUSH {list} {items}\nZADD {set} {members}\n"));
    }

    assert_eq!(
        ask(&format!(
            "MULTI\nLPUSH {list} new\nLTRIM {list} 0 99\nEXEC\n"
        )),
        "+OK +QUEUED +QUEUED *2 :12001 +OK"
    );
    let script = "return redis.call('zremrangebyscore', KEYS[1], 100, '+inf')";
    assert_eq!(ask(&format!("EVAL \"{script}\" 1 {set}\n")), ":11900");

    three.kill(leader);
    eventually_contains(":100 $3 new :100", || {
        ask(&format!("LLEN {list}\nLINDEX {list} 0\nZCARD {set}\n"))
    });
}

#[test]
fn a_large_value_is_stored_and_published_in_one_transaction() {
    let (three, [_, second, third]) = steady_cluster();
    let mut subscriber = Connection::open(&three.data_dir(third), "SUBSCRIBE result");
    assert_eq!(subscriber.reply(), "subscribe result 1");

    let value = "x".repeat(8_000_000);
    let store = encode_command(&["SETEX", "result", "1000", &value]);
    let publish = encode_command(&["PUBLISH", "result", &value]);
    let run = |first: &[u8], last: &[u8]| {
        let transaction = [&b"MULTI\n"[..], first, last, &b"EXEC\nSTRLEN result\n"[..]];
        exchange(&three.data_dir(second), transaction.concat())
    };

    assert_eq!(
        run(&store, &publish),
        "+OK +QUEUED +QUEUED *2 +OK :1 :8000000"
    );
    assert!(subscriber.reply() == format!("message result {value}"));

    let replies = run(&publish, &publish);
    assert!(
        replies.contains("8 MiB of messages") && replies.contains("EXECABORT"),
        "{replies}"
    );
}
