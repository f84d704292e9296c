//! `raftline lock`.

use crate::common::Broker;
use crate::tables::{LONG_TTL, in_time, next_put, queue_of, start};
use crate::wording::{assert_wording, masked};
use raftline_client::{KeyRange, WatchEvent};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, ChildStdout};

/// A `raftline lock job` that runs a shell script. Dropping it ends both.
struct Contender {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Contender {
    fn start(broker: &Broker, ttl: &str, script: &str) -> Self {
        let mut child = broker.spawn(&[
            "lock",
            "job",
            "--table=kv",
            "--ttl",
            ttl,
            "--",
            "sh",
            "-c",
            script,
        ]);

        Self {
            stdout: BufReader::new(child.stdout.take().unwrap()),
            child,
        }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Returns the exit code and the remaining output. The output ends only when all of the script's processes have ended.
    fn finish(mut self) -> (Option<i32>, String) {
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).unwrap();
        (self.child.wait().unwrap().code(), rest)
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            self.signal(Signal::TERM);
            self.signal(Signal::CONT);
        }
    }
}

#[test]
fn the_command_gets_the_token_and_sets_the_exit_code() {
    let broker = Broker::start();
    let run = |command: &[&str]| broker.run(&[&["lock", "job", "--"], command].concat(), b"input");
    let output = run(&[
        "sh",
        "-c",
        "echo $LOCK_TABLE $LOCK_FENCING_TOKEN ${LOCK_KEY%/*} $(cat); exit 7",
    ]);
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(7), &b"etcd 2 job input\n"[..]),
        "{output:?}"
    );
    assert_eq!(run(&["sh", "-c", "kill -9 $$"]).status.code(), Some(137));
    assert_eq!(run(&["/nonexistent/program"]).status.code(), Some(127));
    assert_eq!(run(&["/"]).status.code(), Some(126));
    assert_eq!(broker.text(&["table", "scan", "etcd"], b""), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_leave_on_a_signal_and_holders_forward_it() {
    let (broker, _, table) = start().await;
    let mut queue = queue_of(&table, "job");
    let script = "trap 'echo reload' USR1; trap 'exit 3' TERM; sleep 60 & echo ready; wait; wait";
    let mut holder = Contender::start(&broker, "600", script);
    assert_eq!(holder.line(), "ready");

    let taken = broker.run(
        &[
            "lock",
            "job",
            "--table=kv",
            "--no-wait",
            "--",
            "echo",
            "ran",
        ],
        b"",
    );

    assert_eq!((taken.status.code(), taken.stdout.len()), (Some(10), 0));
    let [leaving, staying] =
        ["echo left", "echo stayed"].map(|script| Contender::start(&broker, "600", script));
    for _ in 0..4 {
        next_put(&mut queue).await;
    }

    leaving.signal(Signal::TERM);
    assert_eq!(leaving.finish(), (Some(143), String::new()));
    assert_eq!(table.count(KeyRange::prefix("job/")).await, Ok(2));

    holder.signal(Signal::USR1);
    assert_eq!(holder.line(), "reload");
    holder.signal(Signal::TERM);
    assert_eq!(holder.finish(), (Some(3), String::new()));
    assert_eq!(staying.finish(), (Some(0), "stayed\n".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_holder_is_fenced_and_its_command_is_stopped() {
    let (broker, _, table) = start().await;
    // The background job is an orphan in another session, and ignores SIGTERM.
    let script = "(trap '' TERM; setsid sh -c 'sleep 60; echo survived' &); trap 'echo stopping; exit' TERM; \
                  sleep 60 & echo $LOCK_KEY=$LOCK_FENCING_TOKEN; wait";
    let mut holder = Contender::start(&broker, "4", script);
    let fence = holder.line();
    broker.ok(
        &["table", "put", "kv", "data", "in time", "--fence", &fence],
        b"",
    );

    holder.signal(Signal::STOP);
    let _successor = in_time(table.lock("job", LONG_TTL)).await.unwrap();
    for write in [
        &["table", "put", "kv", "data", "too late"][..],
        &["table", "delete", "kv", "data"],
    ] {
        let refusal = broker.failure(
            &[write, &["--fence", &fence]].concat(),
            b"",
            "condition_failed",
        );
        assert_wording(
            "write with a lost lock",
            &masked(&refusal, "`[^`]*job[^`]*`|[0-9]+"),
        );
    }

    assert_eq!(table.get("data").await.unwrap().unwrap().value, "in time");
    holder.signal(Signal::CONT);
    assert_eq!(holder.finish(), (Some(11), "stopping\n".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_whose_lease_ends_never_runs_its_command() {
    let (broker, _, table) = start().await;
    let mut queue = queue_of(&table, "job");
    let holder = table.lock("job", LONG_TTL).await.unwrap();
    let waiter = Contender::start(&broker, "3", "echo ran");
    next_put(&mut queue).await;

    let waiting = next_put(&mut queue).await;
    waiter.signal(Signal::STOP);
    assert!(
        matches!(in_time(queue.next()).await, Ok(WatchEvent::Delete { key, .. }) if key == waiting.key)
    );

    holder.release().await.unwrap();
    waiter.signal(Signal::CONT);
    assert_eq!(waiter.finish(), (Some(1), String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_ends_when_its_holder_is_killed() {
    let (broker, _, _) = start().await;
    // The background job is an orphan in another session, and ignores SIGTERM.
    let script = "(trap '' TERM; setsid sh -c 'echo ready; sleep 30; echo survived' &); sleep 30; echo finished";
    let mut holder = Contender::start(&broker, "4", script);
    assert_eq!(holder.line(), "ready");

    holder.signal(Signal::KILL);
    assert_eq!(holder.finish(), (None, String::new()));
}
