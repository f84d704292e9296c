//! Scripts, blocking commands, pub/sub and numbered databases on real brokers.

use super::redis::{address, data_dir, exchange, start, words};
use crate::common::eventually_contains;
use crate::common::three::ThreeBrokers;
use raftline_wait::{TEST_TIMEOUT, eventually};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn open(data_dir: &Path, lines: &str) -> Self {
        let socket = TcpStream::connect(address(data_dir)).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();

        let mut connection = Self(BufReader::new(socket));
        connection.send(lines);
        connection
    }

    pub fn send(&mut self, lines: &str) {
        self.0
            .get_mut()
            .write_all(format!("{lines}\n").as_bytes())
            .unwrap();
    }

    /// Waits until the broker has finished its work for the connection.
    pub fn finish(mut self) {
        self.0.get_ref().shutdown(Shutdown::Write).unwrap();
        assert_eq!(self.reply(), "closed");
    }

    /// Reads one reply, and returns its strings and numbers.
    pub fn reply(&mut self) -> String {
        let mut line = String::new();
        if self.0.read_line(&mut line).unwrap() == 0 {
            return "closed".into();
        }

        match line.trim_end().split_at(1) {
            (_, "-1") | ("_", _) => "nil".into(),
            (marker @ ("*" | ">" | "%"), count) => {
                let per_entry = if marker == "%" { 2 } else { 1 };
                let count = count.parse::<usize>().unwrap() * per_entry;
                let items: Vec<_> = (0..count).map(|_| self.reply()).collect();
                items.join(" ")
            }
            ("$", length) => {
                let mut text = vec![0; length.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut text).unwrap();
                String::from_utf8_lossy(&text).trim_end().into()
            }
            (_, text) => text.into(),
        }
    }
}

pub fn until_blocked(data_dir: &Path, count: usize) {
    eventually_contains(&format!("blocked_clients:{count} "), || {
        exchange(data_dir, "INFO clients\nPING\n")
    });
}

/// Starts three brokers, and returns them with the table's leader and followers.
pub fn cluster() -> (ThreeBrokers, [usize; 3]) {
    cluster_with(&[])
}

/// Works like [`cluster`], but the leader survives a pause of a second. An election closes subscribers and trackers.
pub fn steady_cluster() -> (ThreeBrokers, [usize; 3]) {
    cluster_with(&[
        "--alive-lapse-ms=2500",
        "--election-timeout-min-ms=2500",
        "--election-timeout-max-ms=3750",
        "--preferred-leader-after-ms=0",
    ])
}

fn cluster_with(flags: &[&str]) -> (ThreeBrokers, [usize; 3]) {
    let three = ThreeBrokers::start_all_with(1, &[&["--redis", "127.0.0.1:0"], flags].concat());
    three.text(&words("table create redis --redis --replication 3"));
    assert_eq!(exchange(&three.data_dir(1), "SET ready 1\n"), "+OK");

    let leader = eventually("a leader", || {
        three.run(&words("partition list --topic redis")).1[0]["leader"].as_u64()
    });
    let leader = usize::try_from(leader).unwrap();
    (three, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[test]
fn waiters_on_different_brokers_are_served_in_order_and_a_departed_one_gets_nothing() {
    // An election may change the order of the waiters.
    let (three, [leader, second, third]) = steady_cluster();
    let [departed, mut first, mut last] = [third, second, leader].map(|node| {
        let connection = Connection::open(&three.data_dir(node), "BLPOP other jobs 0\nPING");
        until_blocked(&three.data_dir(node), 1);
        connection
    });

    drop(departed);
    until_blocked(&three.data_dir(third), 0);
    exchange(&three.data_dir(third), "RPUSH jobs a b c\n");

    assert_eq!(
        [first.reply(), last.reply(), last.reply()],
        ["jobs a", "jobs b", "PONG"]
    );
    assert_eq!(
        exchange(&three.data_dir(third), "LRANGE jobs 0 -1\n"),
        "*1 $1 c"
    );

    last.send("BZPOPMIN empty 0.01");
    assert_eq!(last.reply(), "nil");
}

#[test]
fn a_failover_keeps_waiters_and_scripts_and_disconnects_subscribers() {
    let (mut three, [leader, second, third]) = steady_cluster();
    let [second, third] = [second, third].map(|node| three.data_dir(node));

    let mut worker = Connection::open(&second, "XREAD BLOCK 0 STREAMS events $");
    until_blocked(&second, 1);

    let mut subscriber = Connection::open(&second, "PSUBSCRIBE news.*");
    assert_eq!(subscriber.reply(), "psubscribe news.* 1");

    let script = r#"SCRIPT LOAD "return redis.call('publish', 'news.a', redis.call('incr', 'n'))""#;
    let digest = Connection::open(&second, script).reply();
    let transaction = format!("MULTI\nEVALSHA {digest} 0\nEXEC\n");
    assert_eq!(exchange(&third, &transaction), "+OK +QUEUED *1 :1");
    assert_eq!(subscriber.reply(), "pmessage news.* news.a 1");

    three.kill(leader);
    assert_eq!(subscriber.reply(), "closed");
    eventually_contains("+OK", || exchange(&third, "SET ready 2\n"));

    assert_eq!(exchange(&third, &transaction), "+OK +QUEUED *1 :0");
    exchange(&third, "XADD events 7-1 f v\n");
    assert_eq!(worker.reply(), "events 7-1 f v");
}

#[test]
fn without_a_majority_a_script_is_disconnected_and_other_commands_follow_the_setting() {
    for setting in ["error", "default"] {
        let (mut three, [leader, second, third]) = cluster();
        if setting == "error" {
            three.until_ok(&words(
                "topic alter redis -c raftline.table.redis.failover=error",
            ));
        }
        three.kill(second);
        three.kill(third);

        let open = |line| Connection::open(&three.data_dir(leader), line);
        let [mut write, mut script] =
            ["INCR n", r#"EVAL "return redis.call('incr', 'n')" 0"#].map(open);

        assert_eq!(script.reply(), "closed");
        let reply = write.reply();
        let is_error = reply.starts_with("TIMEOUT") || reply.starts_with("CLUSTERDOWN");
        assert!(
            if setting == "error" {
                is_error
            } else {
                reply == "closed"
            },
            "{reply}"
        );
    }
}

#[test]
fn wait_counts_only_the_followers_that_have_the_write() {
    let (mut three, [_, second, third]) = steady_cluster();
    let mut client = Connection::open(&three.data_dir(second), "SET a 1\nWAIT 2 0");
    assert_eq!([client.reply(), client.reply()], ["OK", "2"]);

    three.kill(third);
    client.send("SET a 2\nWAIT 2 100\nWAITAOF 1 2 100\nMULTI\nWAIT 2 0\nEXEC");
    let replies = [(); 6].map(|()| client.reply());
    assert_eq!(replies, ["OK", "1", "1 1", "OK", "QUEUED", "1"]);

    client.send("WAIT 2 0");
    three.start_one(third, &[]);
    assert_eq!(client.reply(), "2");
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected_and_delays_nobody() {
    let broker = start();
    let directory = data_dir(&broker);
    let [mut reader, _idle] = [(); 2].map(|()| {
        let mut connection = Connection::open(&directory, "SUBSCRIBE big");
        assert_eq!(connection.reply(), "subscribe big 1");
        connection
    });

    let payload = "x".repeat(1_000_000);
    for _ in 0..60 {
        exchange(
            &directory,
            format!("*3\r\n$7\r\nPUBLISH\r\n$3\r\nbig\r\n$1000000\r\n{payload}\r\n"),
        );
        assert!(reader.reply() == format!("message big {payload}"));
    }

    eventually_contains("big :1", || exchange(&directory, "PUBSUB NUMSUB big\n"));
}

#[test]
fn waiters_move_to_a_recreated_table_and_subscribers_are_disconnected() {
    let broker = start();
    let directory = data_dir(&broker);
    let mut worker = Connection::open(&directory, "BRPOP jobs 0");
    let mut subscriber = Connection::open(&directory, "SUBSCRIBE news");
    assert_eq!(subscriber.reply(), "subscribe news 1");
    until_blocked(&directory, 1);

    broker.text(&words("topic delete redis --yes"), b"");
    eventually_contains(":1", || exchange(&directory, "RPUSH jobs a\n"));

    assert_eq!([subscriber.reply(), worker.reply()], ["closed", "jobs a"]);
}

#[test]
fn a_script_keeps_its_writes_after_an_error_but_not_after_a_limit() {
    let broker = start();
    let run = |ending: &str| {
        let script = format!("redis.call('incr', 'n') {ending}");
        exchange(&data_dir(&broker), format!("EVAL \"{script}\" 0\nGET n\n"))
    };

    for (ending, cause) in [
        ("redis.call('lpop', 'n')", "WRONGTYPE"),
        // Each collection is charged for the whole heap. In a debug build, an empty loop can take longer to
        // reach the limit than a request may last.
        (
            "local heap = string.rep('x', 1e6) \
             while true do pcall(function() while true do collectgarbage() end end) end",
            "limit of work",
        ),
        ("pcall(string.rep, 'x', 1e8)", "64 MiB"),
        (
            "for i = 1, 20 do redis.pcall('set', i, string.rep('x', 1e6)) end",
            "10 MiB",
        ),
    ] {
        let replies = run(ending);
        assert!(
            replies.contains(cause) && replies.ends_with("$1 1"),
            "{ending}: {replies}"
        );
    }
}

#[test]
fn databases_are_apart_and_a_failed_select_changes_no_other() {
    let broker = start();
    let run = |lines: &str| exchange(&data_dir(&broker), lines);

    assert_eq!(
        run("SET a 0\nSELECT 1\nSET a 1\nFLUSHDB\nGET a\nSELECT 0\nGET a\n"),
        "+OK +OK +OK +OK $-1 +OK $1 0"
    );
    assert!(run("MULTI\nSELECT 2\nSET a 2\nEXEC\nGET a\n").ends_with("$1 2"));
    assert!(run("WATCH b\nSET b 1\nMULTI\nSELECT 2\nEXEC\nGET a\n").ends_with("*-1 $1 0"));
    assert!(run("SELECT 16\nFLUSHDB\nSELECT 0\nGET a\n").ends_with("+OK $1 0"));
}

#[test]
fn waiters_and_messages_follow_a_split() {
    let broker = start();
    let directory = data_dir(&broker);
    broker.text(&words("table create redis --sharded --regions 1"), b"");

    // The key `a` has slot 15495.
    let mut worker = Connection::open(&directory, "BRPOP a 0");
    let mut subscriber = Connection::open(&directory, "SSUBSCRIBE {a}news");
    assert_eq!(subscriber.reply(), "ssubscribe {a}news 1");
    until_blocked(&directory, 1);
    broker.text(&words("table split redis --at 8000"), b"");

    let script = "redis.call('rpush', 'a', 'job') redis.call('spublish', '{a}news', 'hi') return redis.call('get', 'b')";
    let replies = exchange(&directory, format!("EVAL \"{script}\" 1 a\n"));
    assert!(replies.contains("same slot"), "{replies}");
    assert_eq!(
        [worker.reply(), subscriber.reply()],
        ["a job", "smessage {a}news hi"]
    );
}
