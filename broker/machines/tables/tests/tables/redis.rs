//! Tests a region's state machine over an in-memory log. `tests/clients/tables/redis_differential` compares its replies
//! with Valkey's; these tests cover records, commits, failovers, expiry, limits and splits.

mod budgets;
mod databases;
mod extras;
mod feeds;
mod notifications;
mod removals;
mod setbacks;
mod streams;
mod time_shares;
mod trackers;

use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Integrity, Machine, Output, Outputs, State,
};
use raftline_proto::batch::{BatchView, Builder, Codec, Header};
use raftline_proto::ids::{PartitionIndex, Term};
use raftline_proto::redis::Commands;
use raftline_proto::resp::reply::{RedisReply, decode_replies};
use raftline_proto::resp::request::encode_command;
use raftline_proto::resp::slots::{SLOTS, slot_of};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::topic_configs::regions::Split;
use raftline_shard::types::RequestId;
use raftline_tables::redis::commands::{self, Access};
use raftline_tables::redis::split::SplitStep;
use raftline_tables::redis::{
    Operation, Outcome, Region, RegionAnswer, RegionRecord, TRANSACTION_END, slots_message,
    transaction_start,
};
use raftline_tables::tables::{MemoryBudget, TableError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A region's leader, and the log that it has committed.
struct Leader {
    region: Region,
    partition: PartitionIndex,
    configs: BTreeMap<String, String>,
    now: Now,
    log: Vec<EncodedRecord>,
    planned: Vec<RegionRecord>,
    /// The answers so far, each with whether it still waits for a majority to confirm the leader.
    answers: Vec<(RegionAnswer, bool)>,
}

impl Leader {
    fn new(partition: u32, regions: &str) -> Self {
        let partition = PartitionIndex(partition);
        let now = Now {
            monotonic: Monotonic(1),
            wall: Timestamp(1 << 40),
        };
        let region = empty_region(partition);
        let (log, planned, answers) = Default::default();
        let configs = [(REGIONS.to_owned(), regions.to_owned())].into();
        let mut leader = Self {
            region,
            partition,
            configs,
            now,
            log,
            planned,
            answers,
        };

        leader.fail_over(false);
        leader
    }

    /// Replaces the leader with one that has loaded the log, optionally after compaction.
    fn fail_over(&mut self, compacts: bool) {
        self.call(|region, _, outputs| region.resign(Abort::Unknown, outputs));
        let digest = self.region.digest();
        self.load(compacts);
        assert_eq!(
            (self.region.caught_up(), self.region.digest()),
            (Integrity::Exact, digest)
        );
        self.lead();
    }

    fn load(&mut self, compacts: bool) {
        let last: BTreeMap<_, _> = self.log.iter().map(|it| &it.key).zip(0..).collect();
        self.planned.clear();
        self.region = empty_region(self.partition);
        self.region.configure(&self.configs);

        for (
            offset,
            EncodedRecord {
                key,
                value,
                headers,
            },
        ) in self.log.iter().enumerate()
        {
            if compacts && (last[key] != offset || value.is_none()) {
                self.region.note_gap();
                continue;
            }

            let headers: Vec<_> = headers
                .iter()
                .map(|(name, it)| Header {
                    name: name.as_bytes(),
                    value: Some(it),
                })
                .collect();

            let mut batch = Builder::new(Codec::None);
            batch
                .push(Timestamp(0), Some(key), value.as_deref(), &headers)
                .unwrap();

            let view = BatchView::open(&batch.build()).unwrap();
            self.region
                .load(&view.records().next().unwrap().unwrap())
                .unwrap();
        }
    }

    fn lead(&mut self) {
        self.now.monotonic = self.now.monotonic + Duration::from_micros(1);
        self.call(|region, now, outputs| region.lead(now, Term(1), outputs));
        self.commit();
    }

    fn configure(&mut self, name: &str, value: &str) {
        self.configs.insert(name.to_owned(), value.to_owned());
        self.region.configure(&self.configs);
    }

    fn call(&mut self, call: impl FnOnce(&mut Region, Now, &mut Outputs<Region>)) {
        let mut outputs = Vec::new();
        call(&mut self.region, self.now, &mut outputs);

        for output in outputs {
            match output {
                Output::Respond { answer, .. } => self.answers.push((answer, false)),
                Output::RespondIfLeader { answer, .. } => self.answers.push((answer, true)),
                Output::Append { records } => self.planned.extend(records),
                Output::Call(..) | Output::Notice(_) | Output::Anomaly(_) => {}
            }
        }
    }

    fn commit(&mut self) {
        for record in std::mem::take(&mut self.planned) {
            self.log.push(self.region.encode(&record));
            self.call(|region, now, outputs| region.apply(now, &record, outputs));
        }
    }

    /// Lets time pass, until the leader has nothing left to delete soon.
    fn settle(&mut self) {
        while let Some(due) = self
            .region
            .next_deadline()
            .filter(|due| *due < self.now.monotonic + Duration::from_millis(50))
        {
            self.now.monotonic = self.now.monotonic.max(due);
            self.call(|region, now, outputs| region.tick(now, Expiry::Allowed, outputs));
            self.commit();
        }
    }

    fn send(&mut self, operation: Operation) {
        self.call(|region, now, outputs| region.handle(now, RequestId(0), operation, outputs));
    }

    /// Executes and commits a request without looking at the answers, which may include a feed's.
    fn execute(&mut self, operation: Operation) {
        self.send(operation);
        self.commit();
    }

    fn ask(&mut self, operation: Operation) -> Outcome {
        self.send(operation);
        self.commit();
        self.answers.pop().unwrap().0.unwrap()
    }

    /// Executes one step, and returns its reply, or `None` if the region skipped it.
    fn step(&mut self, operation: Operation) -> Option<RedisReply> {
        let Outcome::Replies(replies) = self.ask(operation) else {
            panic!("no replies")
        };
        decode_replies(&replies.replies).unwrap().pop()
    }

    fn run(&mut self, line: &str) -> String {
        self.step(command(line))
            .as_ref()
            .map_or_else(|| "skipped".into(), text)
    }

    fn watch(&mut self, key: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
        let Some(RedisReply::Array(stamps)) = self.step(command(&format!("watch {key}"))) else {
            panic!("no stamps")
        };
        let [RedisReply::Bytes(stamp)] = &stamps[..] else {
            panic!("no stamp")
        };
        vec![(key.into(), stamp.clone())]
    }

    fn is_unchanged(&mut self, watched: &[(Vec<u8>, Vec<u8>)]) -> bool {
        let steps = [&transaction_start(watched), TRANSACTION_END]
            .concat()
            .into();
        self.step(Operation::Commands(Commands {
            steps,
            needs_leader: true,
            ..Commands::default()
        })) != Some(RedisReply::Null)
    }
}

const REGIONS: &str = "raftline.table.regions";

fn empty_region(partition: PartitionIndex) -> Region {
    Region::new(partition, Arc::new(MemoryBudget::new(u64::MAX))).with_page_bytes(2000)
}

fn command(line: &str) -> Operation {
    let words: Vec<&str> = line.split(' ').collect();
    let needs_leader =
        commands::find(words[0].as_bytes()).is_none_or(|command| command.access != Access::Read);
    let steps = encode_command(&words).into();
    let slots = Some(slots_message(&(0..SLOTS)));

    Operation::Commands(Commands {
        steps,
        is_resp3: false,
        needs_leader,
        slots,
        scripts_may_write: true,
        ..Commands::default()
    })
}

fn encoded(line: &str) -> Vec<u8> {
    encode_command(&line.split(' ').collect::<Vec<_>>())
}

fn request(steps: Vec<u8>) -> Commands {
    Commands {
        steps: steps.into(),
        needs_leader: true,
        slots: Some(slots_message(&(0..SLOTS))),
        ..Commands::default()
    }
}

fn transaction(commands: &[Vec<u8>]) -> Commands {
    request([&transaction_start(&[]), &commands.concat(), TRANSACTION_END].concat())
}

fn text(reply: &RedisReply) -> String {
    match reply {
        RedisReply::Status(text) | RedisReply::Error(text) => text.clone(),
        RedisReply::Integer(number) => number.to_string(),
        RedisReply::Bytes(bytes) => String::from_utf8_lossy(bytes).into(),
        RedisReply::Null => "nil".into(),
        RedisReply::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
    }
}

fn numbered(pattern: &str, count: usize) -> String {
    (0..count)
        .map(|number| pattern.replace('#', &number.to_string()))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_change_of_a_large_collection_writes_one_record() {
    let mut leader = Leader::new(0, "0");
    leader.run(&format!("HSET hash {}", numbered("f# #", 5000)));
    for (line, records) in [
        ("HSET hash f7 new", 1),
        ("HDEL hash f8", 1),
        ("RENAME hash other", 2),
        ("DEL other", 1),
    ] {
        let before = leader.log.len();
        leader.run(line);
        assert_eq!(
            leader.log.len() - before,
            records + 1,
            "{line}, and the summary"
        );
    }

    leader.settle();
    assert_eq!(leader.region.usage().bytes, 0);
}

#[test]
fn the_stored_format_does_not_change() {
    let mut leader = Leader::new(0, "0");
    leader.run("SET __raftline/x 1 PXAT 2000000000000");
    leader.run("ZADD board 1.5 ann");

    let show = |record: &EncodedRecord| {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| format!(" {name}={}", value.escape_ascii()));

        format!(
            "{}={}{}",
            record.key.escape_ascii(),
            record.value.as_ref().unwrap().escape_ascii(),
            headers.collect::<String>()
        )
    };

    assert_eq!(
        [1, 3, 4, 5].map(|offset| show(&leader.log[offset])),
        [
            "__raftline/key/__raftline/x=1 expires_at=2000000000000",
            "board= collection=4476859504582983686 type=zset",
            "__raftline/zset/4476859504582983686/ann=1.5 key=board",
            "__raftline/summary= slots_up_to=16384 collections=1 sequence=3 digest=11346123987864602126"
        ]
    );
}

#[test]
fn a_compacted_log_restores_every_type_and_a_flush() {
    let mut leader = Leader::new(0, "0");
    for line in [
        "SET gone 1",
        "SADD kept old",
        "FLUSHALL",
        "SADD kept a b",
        "RPUSH list x y",
        "ZADD z 2 b 1 a",
        "EXPIRE z 99",
    ] {
        leader.run(line);
    }

    for _ in 0..2 {
        leader.fail_over(true);
        let replies = [
            "GET gone",
            "SMEMBERS kept",
            "LRANGE list 0 -1",
            "ZRANGE z 0 -1",
            "TTL z",
            "DBSIZE",
        ]
        .map(|it| leader.run(it));
        assert_eq!(replies, ["nil", "a b", "x y", "a b", "99", "3"]);

        leader.settle();
    }

    assert!(!leader.region.usage().has_garbage && !leader.region.has_orphans());
}

#[test]
fn only_answers_that_show_a_planned_change_wait_for_it() {
    let mut leader = Leader::new(0, "0");
    for line in ["SET a 1", "GET a", "SETNX a 2", "DBSIZE", "GET b"] {
        leader.send(command(line));
    }

    assert_eq!(
        leader.answers.drain(..).count(),
        1,
        "only the read of another key is answered"
    );

    leader.planned.clear();
    leader.call(|region, now, outputs| region.roll_back(now, Abort::Unknown, outputs));
    let errors: Vec<_> = leader
        .answers
        .drain(..)
        .map(|(answer, _)| answer.unwrap_err())
        .collect();
    assert_eq!(
        errors,
        [
            TableError::OutcomeUnknown,
            TableError::Unavailable,
            TableError::Unavailable,
            TableError::Unavailable
        ]
    );
    assert_eq!(leader.run("GET a"), "nil");

    leader.send(command("DEL a"));
    assert!(
        leader.answers[0].1,
        "a write that changes nothing needs a confirmed leader"
    );
}

#[test]
fn an_expired_key_is_absent_only_after_its_deletion_commits() {
    let mut leader = Leader::new(0, "0");
    leader.run("SET a 1 PX 10");
    leader.now.wall.0 += 10;

    leader.send(command("GET a"));
    assert!(leader.answers.is_empty());

    leader.commit();
    leader.now.wall.0 -= 1000;
    leader.fail_over(false);
    assert_eq!(leader.run("GET a"), "nil");
}

#[test]
fn a_watch_notices_expiry_a_brief_existence_and_a_new_leader() {
    let mut leader = Leader::new(0, "0");
    let changes: [fn(&mut Leader); 4] = [
        |leader| leader.now.wall.0 += 100,
        |leader| drop([leader.run("SADD key 1"), leader.run("DEL key")]),
        |leader| drop([leader.run("SET key 1"), leader.run("FLUSHALL")]),
        |leader| leader.fail_over(false),
    ];

    leader.run("SET key 1 PX 100");
    for change in changes {
        let watched = leader.watch("key");
        leader.run("SET other 1");
        assert!(leader.is_unchanged(&watched));
        change(&mut leader);
        leader.watch("key");
        assert!(!leader.is_unchanged(&watched));
    }
}

#[test]
fn a_scan_returns_each_lasting_key_once_across_writes_and_leaders() {
    let mut leader = Leader::new(0, "0");
    let mut cursor = "0".to_owned();
    let mut seen = BTreeSet::new();
    leader.run(&format!("MSET {}", numbered("stays# 1 goes# 1", 200)));

    for round in 0.. {
        let reply = leader.run(&format!("SCAN {cursor} MATCH stays* COUNT 20"));
        let mut words = reply.split_whitespace().map(str::to_owned);
        cursor = words.next().unwrap();
        for key in words {
            assert!(seen.insert(key));
        }

        if cursor == "0" {
            break;
        }

        leader.run(&format!("RENAME goes{round} new{round}"));
        leader.fail_over(round % 2 == 0);
    }

    assert_eq!(seen.len(), 200);
}

#[test]
fn a_command_over_a_limit_changes_nothing() {
    let mut leader = Leader::new(0, "0");
    let mebibyte = "x".repeat(1 << 20);
    for number in 0..11 {
        drop(leader.run(&format!("HSET hash {number} {mebibyte}")));
    }
    leader.run("SET copy old");

    let digest = leader.region.digest();
    assert!(leader.run("COPY hash copy REPLACE").contains("10 MiB"));
    assert!(
        leader
            .run("HRANDFIELD hash -100 WITHVALUES")
            .contains("64 MiB")
    );
    assert!(leader.run("SETRANGE copy 8388608 x").contains("8 MiB"));

    leader.configure("raftline.table.quota.bytes", "1000");
    assert!(leader.run("MSET copy new more 1").starts_with("OOM"));
    assert_eq!(
        (leader.region.digest(), leader.run("HDEL hash 0")),
        (digest, "1".into())
    );
}

#[test]
fn repeated_insertions_at_one_place_keep_a_list_in_order() {
    let mut leader = Leader::new(0, "0");
    leader.run("RPUSH list first last");
    for number in 0..1000 {
        drop(leader.run(&format!("LINSERT list BEFORE last {number}")));
    }
    assert_eq!(
        leader.run("LRANGE list 0 -1"),
        format!("first {} last", numbered("#", 1000))
    );
    assert!(leader.log.len() < 30_000, "{} records", leader.log.len());
}

#[test]
fn a_split_survives_new_leaders_at_every_step_and_never_has_two_owners() {
    let split = Split {
        source: PartitionIndex(0),
        target: PartitionIndex(1),
        slots: 8192..SLOTS,
    };

    // A source that loads a compacted log has forgotten its recent changes, so the copy starts again.
    for compacts_at in [3, 30, usize::MAX] {
        let mut source = Leader::new(0, "0");
        let mut target = Leader::new(1, "0,8192+");
        source.run(&format!("MSET {}", numbered("k# #", 100)));
        source.run(&format!("RPUSH a {}", numbered("#", 100)));
        source.configure(REGIONS, "0,8192+");

        let mut step = SplitStep::probe();
        let mut pushed = 100;
        for round in 0.. {
            step = match step {
                SplitStep::AskSource(request) => SplitStep::after(&split, source.ask(request)),
                SplitStep::AskTarget(request) => {
                    target.ask(request.clone());
                    SplitStep::after(&split, target.ask(request))
                }
                SplitStep::Wait => {
                    target.settle();
                    SplitStep::probe()
                }
                SplitStep::Commit => break,
            };

            let accepted = [&mut source, &mut target]
                .map(|leader| leader.run(&format!("RPUSH a {pushed}")) != "skipped");
            assert_ne!(accepted, [true, true]);

            pushed += usize::from(accepted.contains(&true));
            source.run(&format!("SET k{0} {0}", round % 100));
            source.fail_over(round == compacts_at);
            target.fail_over(true);
        }

        for leader in [&mut source, &mut target] {
            leader.configure(REGIONS, "0,8192");
            leader.settle();
            assert!(!leader.region.usage().has_garbage);
        }
        assert_eq!(target.run("LRANGE a 0 -1"), numbered("#", pushed));
        assert_eq!(source.region.usage().keys + target.region.usage().keys, 101);

        for number in 0..100 {
            let owner = if slot_of(format!("k{number}").as_bytes()) < 8192 {
                &mut source
            } else {
                &mut target
            };
            assert_eq!(owner.run(&format!("GET k{number}")), number.to_string());
        }
    }
}

#[test]
fn an_undefined_product_resets_the_sum_of_an_intersection() {
    let mut leader = Leader::new(0, "0");
    leader.run("ZADD a 5 m");
    leader.run("ZADD b inf m 1 other");

    assert_eq!(leader.run("ZINTER 2 a b WEIGHTS 1 0 WITHSCORES"), "m 0");
    assert_eq!(
        leader.run("ZUNION 2 a b WEIGHTS 1 0 WITHSCORES"),
        "other 0 m 5"
    );
}
