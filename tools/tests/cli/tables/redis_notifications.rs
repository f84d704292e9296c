//! Keyspace notifications on real brokers.

use super::redis::{data_dir, exchange, start, words};
use super::redis_workers::{Connection, steady_cluster};
use crate::common::eventually_contains;
use std::path::Path;

const SETTING: &str = "CONFIG GET notify-keyspace-events\n";

fn subscribe(data_dir: &Path, event: &str) -> Connection {
    let channel = format!("__keyevent@0__:{event}");
    let mut subscriber = Connection::open(data_dir, &format!("SUBSCRIBE {channel}"));
    assert_eq!(subscriber.reply(), format!("subscribe {channel} 1"));
    subscriber
}

#[test]
fn the_setting_holds_on_every_broker_and_after_a_failover() {
    let (mut three, [leader, second, third]) = steady_cluster();
    let [second, third] = [second, third].map(|node| three.data_dir(node));
    let set = "CONFIG SET notify-keyspace-events Egx\n";
    assert_eq!(exchange(&second, set), "+OK");
    eventually_contains("gxE", || exchange(&third, SETTING));
    eventually_contains("gxE", || exchange(&three.data_dir(leader), SETTING));

    let mut subscriber = subscribe(&third, "expired");
    exchange(&second, "SET first 1 PX 1\n");
    assert_eq!(subscriber.reply(), "message __keyevent@0__:expired first");

    three.kill(leader);
    assert_eq!(subscriber.reply(), "closed");
    eventually_contains("+OK", || exchange(&third, "SET ready 2\n"));

    let mut subscriber = subscribe(&third, "expired");
    exchange(&second, "SET second 1 PX 1\n");
    assert_eq!(subscriber.reply(), "message __keyevent@0__:expired second");
}

#[test]
fn the_setting_creates_the_table_survives_a_restart_and_covers_scripts() {
    let mut broker = start();
    let set = "CONFIG SET notify-keyspace-events KEA\n";
    assert_eq!(exchange(&data_dir(&broker), set), "+OK");

    broker.kill();
    broker.start_again(&["--redis", "127.0.0.1:0"]);
    let data = data_dir(&broker);
    eventually_contains("AKE", || exchange(&data, SETTING));

    let mut subscriber = subscribe(&data, "set");
    let script = r#"EVAL "redis.call('set', 'a', 1) redis.call('set', 'b', 1)" 0"#;
    exchange(&data, format!("{script}\nSET c 1\n"));
    for key in ["a", "b", "c"] {
        let expected = format!("message __keyevent@0__:set {key}");
        assert_eq!(subscriber.reply(), expected);
    }
}

#[test]
fn a_setting_that_cannot_be_followed_is_refused() {
    let broker = start();
    let data = data_dir(&broker);
    broker.text(&words("table create redis --sharded --regions 2"), b"");

    for (commands, cause) in [
        ("CONFIG SET notify-keyspace-events Em", "'m'"),
        ("CONFIG SET notify-keyspace-events Ex", "sharded"),
        (
            "CONFIG SET notify-keyspace-events Ex timeout 0",
            "of its own",
        ),
        (
            "MULTI\nCONFIG SET notify-keyspace-events Ex\nEXEC",
            "transaction",
        ),
    ] {
        let replies = exchange(&data, format!("{commands}\n"));
        assert!(
            replies.contains("-ERR") && replies.contains(cause),
            "{commands}: {replies}"
        );
    }

    assert!(exchange(&data, SETTING).ends_with("$0"));
}
