//! `CLIENT`, `INFO`, `SLOWLOG` and `COMMAND` on a real broker.

use super::redis::{data_dir, exchange, start, words};
use super::redis_workers::{Connection, until_blocked};
use crate::common::eventually_contains;

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is missing in {text}");
    }
}

#[test]
fn a_blocked_client_is_listed_unblocked_and_killed() {
    let broker = start();
    let data = data_dir(&broker);
    let mut worker = Connection::open(&data, "CLIENT ID\nCLIENT SETNAME worker\nSELECT 3");
    let [id, ..] = [worker.reply(), worker.reply(), worker.reply()];

    for (command, reply) in [
        (format!("UNBLOCK {id}"), "nil"),
        (
            format!("UNBLOCK {id} ERROR"),
            "UNBLOCKED client unblocked via CLIENT UNBLOCK",
        ),
        (format!("KILL ID {id}"), "closed"),
    ] {
        assert_eq!(exchange(&data, format!("CLIENT UNBLOCK {id}\n")), ":0");
        worker.send("BLPOP jobs 0");
        until_blocked(&data, 1);

        let list = exchange(&data, format!("CLIENT LIST ID {id}\n"));
        assert_has(&list, &["name=worker", "flags=b db=3", "cmd=blpop"]);

        assert_eq!(exchange(&data, format!("CLIENT {command}\n")), ":1");
        assert_eq!(worker.reply(), reply);
        until_blocked(&data, 0);
    }

    assert_eq!(exchange(&data, "CLIENT KILL SKIPME no\nPING\n"), ":1");
}

#[test]
fn subscribers_are_counted_and_selected_by_type() {
    let broker = start();
    let data = data_dir(&broker);
    let mut subscriber = Connection::open(&data, "PSUBSCRIBE a*");
    assert_eq!(subscriber.reply(), "psubscribe a* 1");

    eventually_contains("flags=P db=0 sub=0 psub=1", || {
        exchange(&data, "CLIENT LIST TYPE pubsub\n")
    });
    assert!(!exchange(&data, "CLIENT LIST TYPE normal\n").contains("flags=P"));
    assert_has(&exchange(&data, "INFO\n"), &["pubsub_clients:1"]);

    assert_eq!(exchange(&data, "CLIENT KILL TYPE pubsub\n"), ":1");
    eventually_contains("pubsub_clients:0", || exchange(&data, "INFO\n"));
}

#[test]
fn info_attributes_the_calls_and_errors_of_a_pipeline_to_their_commands() {
    let broker = start();
    let data = data_dir(&broker);
    let mut client = Connection::open(
        &data,
        "SET a 1\nLPOP a\nGET\nSET b 1\nLPOP c\nNOSUCH\nBLPOP a 0\nSELECT 2\nSET a 1 EX 999",
    );
    for _ in 0..9 {
        client.reply();
    }
    client.finish();

    let info = exchange(&data, "INFO all\n");
    for (start, end) in [
        ("cmdstat_set:calls=3,", "rejected_calls=0,failed_calls=0"),
        ("cmdstat_lpop:calls=2,", "rejected_calls=0,failed_calls=1"),
        ("cmdstat_get:calls=0,", "rejected_calls=1,failed_calls=0"),
        ("cmdstat_blpop:calls=1,", "rejected_calls=0,failed_calls=1"),
    ] {
        assert!(
            info.split(' ')
                .any(|field| field.starts_with(start) && field.ends_with(end)),
            "{start} in {info}"
        );
    }
    assert_has(
        &info,
        &[
            "total_commands_processed:7 ",
            "errorstat_ERR:count=2 errorstat_WRONGTYPE:count=2 ",
            "db0:keys=2,expires=0,",
            "db2:keys=1,expires=1,",
            "used_memory_peak_perc:100.00% ",
        ],
    );

    let reset = exchange(&data, "CONFIG RESETSTAT\nINFO stats\n");
    assert_has(
        &reset,
        &["total_commands_processed:1 ", "total_error_replies:0"],
    );
}

#[test]
fn the_slow_log_and_the_error_codes_are_bounded_and_hold_no_arguments() {
    let broker = start();
    let data = data_dir(&broker);
    exchange(&data, "CONFIG SET slowlog-log-slower-than 0\n");
    for code in 0..140 {
        exchange(
            &data,
            format!("EVAL \"return {{err='E{code} secret'}}\" 0\n"),
        );
    }

    let report = exchange(&data, "SLOWLOG GET -1\nLATENCY LATEST\nINFO\n");
    assert_has(
        &report,
        &["*128 *6 :139 ", "*1 $4 eval ", "*1 *4 $7 command "],
    );
    assert_eq!(report.matches("errorstat_").count(), 128);
    assert!(!report.contains("secret"));

    assert_eq!(
        exchange(
            &data,
            "SLOWLOG RESET\nSLOWLOG LEN\nLATENCY RESET\nLATENCY LATEST\n"
        ),
        "+OK :0 :1 *0"
    );
}

#[test]
fn cluster_clients_learn_the_keys_and_flags_of_commands() {
    let broker = start();
    broker.text(&words("table create redis --sharded"), b"");

    let replies = exchange(&data_dir(&broker), "COMMAND\nCONFIG GET databases\nROLE\n");
    assert_has(
        &replies,
        &[
            " blpop :-3 *2 +write +blocking :1 :-2 :1 ",
            " eval :-3 *2 +noscript +movablekeys :0 :0 :0 ",
            " spublish :3 *1 +pubsub :1 :1 :1 ",
            " ssubscribe :-2 *2 +pubsub +noscript :1 :-1 :1 ",
            " databases $1 1 *3 $6 master :0 *0",
        ],
    );
}
