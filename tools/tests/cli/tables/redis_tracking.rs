//! `CLIENT TRACKING` on real brokers.

use super::redis::{data_dir, exchange, start, words};
use super::redis_workers::{Connection, steady_cluster};
use std::path::Path;

fn tracking(data_dir: &Path, options: &str) -> Connection {
    let lines = format!("HELLO 3\nCLIENT TRACKING ON {options}");
    let mut client = Connection::open(data_dir, lines.trim_end());
    assert!(client.reply().contains("proto 3"));
    assert_eq!(client.reply(), "OK");
    client
}

/// Sends commands, and returns one reply for each, separated by commas.
fn ask(client: &mut Connection, lines: &str) -> String {
    client.send(lines);
    let replies: Vec<_> = lines.lines().map(|_| client.reply()).collect();
    replies.join(", ")
}

#[test]
fn each_invalidation_follows_its_reply_and_a_failover_closes_the_connection() {
    const WRITES: usize = 200;

    let (mut three, [leader, second, _]) = steady_cluster();
    let mut client = tracking(&three.data_dir(second), "");
    let mut writer = Connection::open(&three.data_dir(leader), "SET n 0");
    assert_eq!(writer.reply(), "OK");

    std::thread::scope(|scope| {
        scope.spawn(|| {
            for count in 1..=WRITES {
                assert_eq!(ask(&mut writer, "INCR n"), count.to_string());
            }
        });

        while ask(&mut client, "GET n").parse::<usize>().unwrap() < WRITES {
            assert_eq!(client.reply(), "invalidate n");
        }
    });

    three.kill(leader);
    assert_eq!(client.reply(), "closed");
}

#[test]
fn caching_chooses_the_tracked_commands_and_transactions() {
    let broker = start();
    let data = data_dir(&broker);

    for (mode, choice, expected) in [
        ("OPTIN", "YES", ["a", "b"]),
        ("OPTOUT", "NO", ["after", "before"]),
    ] {
        let mut client = tracking(&data, mode);
        ask(&mut client, "GET before");
        ask(&mut client, &format!("CLIENT CACHING {choice}\nGET a"));
        ask(&mut client, &format!("CLIENT CACHING {choice}\nMULTI"));
        ask(&mut client, "PTTL b\nGET b\nEXEC");
        ask(&mut client, "GET after");

        exchange(&data, "MSET a 1 after 1 b 1 before 1\n");
        for key in expected {
            assert_eq!(client.reply(), format!("invalidate {key}"), "{mode}");
        }
        assert_eq!(ask(&mut client, "PING"), "PONG");
    }
}

#[test]
fn the_reads_of_a_script_are_tracked_and_noloop_hides_its_writes() {
    let broker = start();
    let data = data_dir(&broker);
    let mut client = tracking(&data, "OPTOUT NOLOOP");

    let script = r#"EVAL "redis.call('get', 'own') redis.call('set', 'own', 1) redis.call('get', 'other') return 7" 0"#;
    assert_eq!(ask(&mut client, script), "7");

    exchange(&data, "SET other 1\nDEL own\n");
    assert_eq!(client.reply(), "invalidate other");
    assert_eq!(client.reply(), "invalidate own");
}

#[test]
fn a_blocked_client_gets_invalidations_and_one_that_has_stopped_tracking_gets_none() {
    let broker = start();
    let data = data_dir(&broker);
    let mut client = tracking(&data, "");
    assert_eq!(ask(&mut client, "GET a\nGET b"), "nil, nil");

    client.send("BLPOP jobs 0");
    exchange(&data, "SET a 1\n");
    assert_eq!(client.reply(), "invalidate a");
    exchange(&data, "RPUSH jobs job\n");
    assert_eq!(client.reply(), "jobs job");

    let replies = ask(&mut client, "CLIENT TRACKING OFF\nSET b 1");
    assert_eq!(replies, "OK, OK");
    assert_eq!(ask(&mut client, "GET b"), "1");
}

#[test]
fn a_split_empties_the_cache_and_a_deleted_table_closes_the_connection() {
    let broker = start();
    let data = data_dir(&broker);
    broker.text(&words("table create redis --sharded --regions 1"), b"");

    // The key `a` has slot 15495.
    let mut client = tracking(&data, "");
    assert_eq!(ask(&mut client, "GET a"), "nil");
    broker.text(&words("table split redis --at 8000"), b"");
    assert_eq!(client.reply(), "invalidate nil");

    assert_eq!(ask(&mut client, "GET a"), "nil");
    exchange(&data, "SET a 1\n");
    assert_eq!(client.reply(), "invalidate a");

    broker.text(&words("topic delete redis --yes"), b"");
    assert_eq!(client.reply(), "closed");
}

#[test]
fn unsupported_forms_of_tracking_are_refused() {
    let broker = start();

    for (commands, cause) in [
        ("CLIENT TRACKING ON", "HELLO 3"),
        ("HELLO 3\nCLIENT TRACKING ON BCAST", "BCAST"),
        ("HELLO 3\nCLIENT TRACKING ON REDIRECT 1", "REDIRECT"),
        ("HELLO 3\nCLIENT TRACKING ON OPTIN OPTOUT", "not both"),
        ("HELLO 3\nCLIENT TRACKING ON\nCLIENT CACHING YES", "OPTIN"),
        ("HELLO 3\nMULTI\nCLIENT TRACKING ON\nEXEC", "transaction"),
    ] {
        let replies = exchange(&data_dir(&broker), format!("{commands}\n"));
        assert!(
            replies.contains("-ERR") && replies.contains(cause),
            "{commands}: {replies}"
        );
    }
}
