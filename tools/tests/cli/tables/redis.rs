//! The Redis listener, and the CLI for Redis tables.

use crate::common::three::ThreeBrokers;
use crate::common::{Broker, eventually_contains};
use crate::wording::{assert_wording, masked};
use raftline_wait::TEST_TIMEOUT;
use raftline_wait::eventually;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

pub fn data_dir(broker: &Broker) -> PathBuf {
    broker.data().join("data")
}

pub fn address(data_dir: &Path) -> String {
    std::fs::read_to_string(data_dir.join("redis.addr"))
        .unwrap()
        .trim()
        .to_owned()
}

/// Sends all of `input` before it reads anything, and returns the replies with spaces for line ends.
pub fn exchange(data_dir: &Path, input: impl AsRef<[u8]>) -> String {
    let mut socket = TcpStream::connect(address(data_dir)).unwrap();
    let mut replies = Vec::new();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket.set_write_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket.write_all(input.as_ref()).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    socket.read_to_end(&mut replies).unwrap();

    String::from_utf8_lossy(&replies)
        .replace("\r\n", " ")
        .trim_end()
        .to_owned()
}

pub fn start() -> Broker {
    Broker::start_with(&["--redis", "127.0.0.1:0"])
}

#[test]
fn a_pipeline_is_answered_in_order_and_survives_a_kill() {
    let mut broker = start();
    let replies = exchange(
        &data_dir(&broker),
        "SET a 1\nPING\nINCR a\nFCALL x 0\nMULTI\nGET a\nECHO e\nLPOP a\nEXEC\nQUIT\nDEL a\n",
    );
    let expected = "+OK +PONG :2 -ERR unknown command 'FCALL', with args beginning with: 'x' '0'  +OK +QUEUED +QUEUED +QUEUED \
        *3 $1 2 $1 e -WRONGTYPE Operation against a key holding the wrong kind of value +OK";
    assert_eq!(replies, expected);

    broker.kill();
    broker.start_again(&["--redis", "127.0.0.1:0"]);
    assert_eq!(exchange(&data_dir(&broker), "GET a\n"), "$1 2");
    assert!(exchange(&data_dir(&broker), "HELLO 3\nGET b\nZINCRBY z 1.5 m\n").ends_with("_ ,1.5"));
    assert_eq!(
        broker
            .text(&words(r"consume redis --until-end -f %k=%s\n"), b"")
            .lines()
            .filter(|it| *it == "a=2")
            .count(),
        1
    );
    broker.assert_fails(&words("produce redis"), b"record\n", "internal_topic");
}

#[test]
fn bad_input_gets_an_error_after_the_earlier_replies() {
    let broker = start();
    let replies = exchange(
        &data_dir(&broker),
        format!(
            "SET a 1\n*2\r\n$3\r\nGET\r\n$9000000\r\n{}\r\n",
            "x".repeat(9_000_000)
        ),
    );
    assert!(replies.starts_with("+OK -ERR Protocol error"), "{replies}");
    assert_wording("oversized Redis command", &replies);
    assert_eq!(
        exchange(
            &data_dir(&broker),
            "POST / HTTP/1.1\r\nHost: x\r\n\r\nDEL a\r\n"
        ),
        ""
    );

    let large = format!(
        "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$5000000\r\n{}\r\n",
        "x".repeat(5_000_000)
    );
    let replies = exchange(
        &data_dir(&broker),
        format!("MULTI\n{large}{large}EXEC\nGET a\n"),
    );
    assert!(
        replies.contains("8 MiB") && replies.ends_with("previous errors. $1 1"),
        "{replies}"
    );
}

#[test]
fn a_client_may_send_a_long_pipeline_before_it_reads() {
    let broker = start();
    let line = format!("SET a {} GET\n", "x".repeat(20_000));
    assert_eq!(
        exchange(&data_dir(&broker), line.repeat(1000))
            .matches("$20000")
            .count(),
        999
    );
}

#[test]
fn the_table_commands_work_for_both_kinds_of_redis_table() {
    let broker = Broker::start();
    for (name, option) in [("single", "--redis"), ("sharded", "--sharded --regions 3")] {
        let line = |command: &str| format!("table {}", command.replace('@', name));
        let run = |command: &str| broker.text(&words(&line(command)), b"");
        let refused = |command: &str| broker.refused(&words(&line(command)), b"");
        run(&format!("create @ {option}"));
        let again = line(&format!("create @ {option} --if-not-exists"));
        assert_eq!(broker.json(&words(&again), b"")["created"], false);
        broker.assert_fails(
            &words(&line("create @ --if-not-exists")),
            b"",
            "already_exists",
        );

        for key in ["a/1", "a/2", "b"] {
            run(&format!("put @ {key} old --if-absent"));
        }
        assert!(refused("put @ b new --if-value other").contains("--if-value"));

        run("put @ b new --if-value old");
        assert_eq!(
            [
                run("get @ b"),
                run("scan @"),
                run("scan @ --keys-only --reverse -n 1")
            ],
            ["new", "a/1\told\na/2\told\nb\tnew\n", "b\n"]
        );
        broker.assert_fails(&words(&line("get @ c")), b"", "not_found");
        broker.assert_fails(
            &words(&line("scan @ --revision 1")),
            b"",
            "invalid_argument",
        );

        for read in ["get @ b --serializable", "scan @ --serializable"] {
            assert_wording("stale read of a Redis table", &refused(read));
        }

        let large = vec![b'x'; 2 << 20];
        broker.ok(&words(&line("put @ b")), &large);
        assert!(broker.ok(&words(&line("get @ b")), b"") == large);
        assert!(
            broker
                .refused(&words(&line("put @ b")), &vec![0; 9 << 20])
                .contains("8 MiB")
        );
        assert_eq!(broker.json(&words(&line("describe @")), b"")["keys"], 3);
        for (command, count) in [("delete @ --prefix a/", 2), ("delete @ --all", 1)] {
            assert_eq!(broker.json(&words(&line(command)), b"")["deleted"], count);
        }

        let mut watch = broker.spawn(&words(&line("watch @ b -n 1")));
        eventually("the watch to see a put", || {
            run("put @ b seen");
            watch_has_ended(&watch)
        });

        let mut row = String::new();
        BufReader::new(watch.stdout.take().unwrap())
            .read_line(&mut row)
            .unwrap();
        assert!(
            watch.wait().unwrap().success() && row.ends_with("\tput\tb\tseen\n"),
            "{row}"
        );
    }

    broker.assert_fails(&words("table split single"), b"", "invalid_request");
    broker.assert_fails(
        &words("topic alter sharded --config raftline.table.regions=0"),
        b"",
        "invalid_config",
    );
    broker.assert_fails(
        &words("table split sharded --at 5461"),
        b"",
        "invalid_request",
    );

    for table in ["single", "sharded", "etcd-kind"] {
        let report = broker.json(
            &words(&format!(
                "bench table --table {table} --keys 50 --clients 2 --pipeline 5 --duration 0.2"
            )),
            b"",
        );
        assert!(report["records"].as_u64().unwrap() > 0, "{report}");
    }
}

/// Returns whether a child has exited, without reaping it.
fn watch_has_ended(child: &std::process::Child) -> bool {
    std::fs::read_to_string(format!("/proc/{}/stat", child.id()))
        .unwrap()
        .contains(") Z ")
}

#[test]
fn regions_split_by_size_and_clients_are_redirected_to_their_leaders() {
    let three = ThreeBrokers::start_all_with(1, &["--redis", "127.0.0.1:0"]);
    three.text(&words("table create redis --sharded --region-size 100KiB"));
    three.text(&words("bench table --table redis --keys 700 --duration 0"));
    eventually_contains("2 regions", || three.text(&words("table list")));
    eventually("the split to end", || {
        !three
            .text(&words("table describe redis"))
            .contains("splitting")
    });

    let split = three.text(&words("table split redis --at 100"));
    assert_wording("split", &masked(split.trim_end(), "[0-9]+$"));

    // The count is unknown while a region has no leader, and the new region must first elect one.
    let keys = eventually("every region to report its keys", || {
        three.run(&words("table describe redis")).1["keys"].as_u64()
    });
    assert_eq!(keys, 700);

    eventually_contains("one owner", || {
        let replies = [1, 2, 3].map(|node| exchange(&three.data_dir(node), "SET a 1\n"));
        let owner = replies
            .iter()
            .position(|reply| reply == "+OK")
            .map(|index| address(&three.data_dir(index + 1)));
        let redirected = replies.iter().filter(|reply| {
            Some(*reply)
                == owner
                    .as_ref()
                    .map(|it| format!("-MOVED 15495 {it}"))
                    .as_ref()
        });

        if redirected.count() == 2 {
            "one owner".into()
        } else {
            format!("{replies:?}")
        }
    });

    let replies = exchange(
        &three.data_dir(1),
        "MGET a b\nREADONLY\nGET a\nCLUSTER SLOTS\n",
    );
    assert!(
        replies.starts_with("-CROSSSLOT")
            && replies.contains("+OK $1 1 *3 *3 :0 :99 *4 $9 127.0.0.1"),
        "{replies}"
    );
}
