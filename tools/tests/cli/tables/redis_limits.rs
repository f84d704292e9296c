//! Work that an application cannot split, and that a Redis table therefore accepts.

use super::redis::exchange;
use super::redis_workers::cluster;
use crate::common::eventually_contains;

#[test]
fn large_removals_in_a_transaction_and_a_script_survive_a_failover() {
    let (mut three, [leader, follower, _]) = cluster();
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
