//! Removals whose tombstones do not fit into one batch. Long names reach that size with few elements.

use super::*;

/// Replaces `$` with a long key in slot 15495, and `%` with a long text.
fn long(line: &str) -> String {
    line.replace('$', &format!("{{a}}{}", "k".repeat(20_000)))
        .replace('%', &"v".repeat(2000))
}

/// Runs `command` with the arguments `pattern` for each number below 600, in two calls.
fn fill(leader: &mut Leader, command: &str, pattern: &str) {
    let arguments: Vec<_> = (0..600)
        .map(|number| pattern.replace('#', &number.to_string()))
        .collect();

    for half in arguments.chunks(300) {
        let reply = leader.run(&long(&format!("{command} {}", half.join(" "))));
        assert!(!reply.starts_with("ERR"), "{reply}");
    }
}

/// Returns a leader that has a sorted set with the scores 0 to 599.
fn with_sorted_set() -> Leader {
    let mut leader = Leader::new(0, "0");
    fill(&mut leader, "ZADD $", "# %#");
    leader
}

fn long_transaction(lines: &[&str]) -> Operation {
    let commands: Vec<_> = lines.iter().map(|line| encoded(&long(line))).collect();
    Operation::Commands(transaction(&commands))
}

/// Counts the record keys with this prefix whose last record is not a tombstone.
fn live_records(leader: &Leader, prefix: &str) -> usize {
    let mut live = BTreeSet::new();
    for record in &leader.log {
        if record.value.is_some() {
            live.insert(&record.key);
        } else {
            live.remove(&record.key);
        }
    }

    live.iter()
        .filter(|key| key.starts_with(prefix.as_bytes()))
        .count()
}

/// Checks that `query` keeps its reply on new leaders, before and after the sweep.
fn assert_lasts(leader: &mut Leader, query: &str, reply: &str) {
    for _ in 0..2 {
        leader.fail_over(true);
        assert_eq!(leader.run(&long(query)), reply, "{query}");
        leader.settle();
    }

    assert_eq!(live_records(leader, REMOVALS), 0, "{query}");
}

const REMOVALS: &str = "__raftline/removal/";

#[test]
fn removals_of_any_size_work() {
    let deletion = format!("DEL {}", numbered("$#", 590));
    for (command, pattern, removal, query) in [
        ("RPUSH $", "x", "LTRIM $ 295 304", "LLEN $"),
        ("RPUSH $", "x", "LREM $ 590 x", "LLEN $"),
        ("RPUSH $", "x", "RPOP $ 590", "LLEN $"),
        ("SADD $", "%#", "SPOP $ 590", "SCARD $"),
        ("ZADD $", "# %#", "ZREMRANGEBYSCORE $ 10 +inf", "ZCARD $"),
        ("ZADD $", "# %#", "ZPOPMIN $ 590", "ZCARD $"),
        ("MSET", "$# 1", deletion.as_str(), "DBSIZE"),
    ] {
        let mut leader = Leader::new(0, "0");
        fill(&mut leader, command, pattern);
        assert_eq!(leader.run(&long(query)), "600");

        assert!(!leader.run(&long(removal)).starts_with("ERR"));
        assert_lasts(&mut leader, query, "10");
    }
}

#[test]
fn a_consumer_with_many_pending_entries_can_be_deleted() {
    let mut leader = Leader::new(0, "0");
    leader.run("XGROUP CREATE s g 0 MKSTREAM");
    for _ in 0..600 {
        leader.run("XADD s * f v");
    }
    leader.run("XREADGROUP GROUP g c STREAMS s >");
    leader.run(&long("RENAME s $"));

    assert_eq!(leader.run(&long("XGROUP DELCONSUMER $ g c")), "600");
    assert_lasts(&mut leader, "XPENDING $ g - + 10", "");
}

#[test]
fn a_large_set_can_be_replaced_with_most_of_its_members() {
    for (command, pattern, store, query) in [
        ("SADD", "%#", "SDIFFSTORE $ $ other", "SCARD $"),
        ("ZADD", "# %#", "ZDIFFSTORE $ 2 $ other", "ZCARD $"),
        ("ZADD", "# %#", "ZRANGESTORE $ $ 1 -1", "ZCARD $"),
    ] {
        let mut leader = Leader::new(0, "0");
        fill(&mut leader, &format!("{command} $"), pattern);
        let member = pattern.replace('#', "7");
        leader.run(&long(&format!("{command} other {member}")));
        leader.run(&long("EXPIRE $ 100"));

        assert_eq!(leader.run(&long(store)), "599", "{store}");
        assert_eq!(leader.run(&long("TTL $")), "-1", "{store}");
        assert_lasts(&mut leader, query, "599");
    }
}

#[test]
fn a_transaction_with_a_large_removal_is_atomic_wherever_the_log_ends() {
    let mut leader = with_sorted_set();
    let start = leader.log.len();
    leader.ask(long_transaction(&[
        "ZADD $ 1000 added",
        "ZREMRANGEBYSCORE $ 10 +inf",
        "ZADD $ 2000 %500",
        "SET done 1",
    ]));
    leader.settle();

    let log = leader.log.clone();
    let batch_ends: Vec<_> = (start + 1..=log.len())
        .filter(|end| log[end - 1].key == b"__raftline/summary")
        .collect();
    assert_eq!(batch_ends.len(), 8, "three lists, the commit, the sweep");

    for end in batch_ends {
        let is_done = log[..end].iter().any(|record| record.key == b"done");
        let (done, members) = if is_done { ("1", 11) } else { ("nil", 600) };

        leader.log = log[..end].to_vec();
        leader.load(false);
        assert_eq!(leader.region.caught_up(), Integrity::Exact);
        leader.lead();

        assert_eq!(leader.run("GET done"), done);
        assert_lasts(&mut leader, "ZCARD $", &members.to_string());
        assert_eq!(live_records(&leader, "__raftline/zset/"), members);
    }
}

#[test]
fn an_element_that_is_added_again_survives_the_sweep() {
    let mut leader = with_sorted_set();
    leader.run(&long("ZREMRANGEBYRANK $ 10 -1"));
    leader.run(&long("ZADD $ 7.5 %300"));

    assert_lasts(&mut leader, "ZSCORE $ %300", "7.5");
}

#[test]
fn a_removal_that_fails_after_its_first_list_changes_nothing() {
    let mut leader = with_sorted_set();
    leader.send(command(&long("ZREMRANGEBYRANK $ 10 -1")));

    // The first batch is one list and the summary. A sweep must not discard that list while the rest may commit.
    let rest = leader.planned.split_off(2);
    leader.commit();
    leader.call(|region, now, outputs| region.tick(now, Expiry::Allowed, outputs));
    assert!(!rest.is_empty() && leader.planned.is_empty() && leader.answers.is_empty());

    leader.call(|region, now, outputs| region.roll_back(now, Abort::DiskFull, outputs));
    assert_eq!(leader.answers.pop().unwrap().0, Err(TableError::DiskFull));
    assert_eq!(live_records(&leader, REMOVALS), 1);

    assert_eq!(leader.run(&long("ZREMRANGEBYRANK $ 0 589")), "590");
    assert_lasts(&mut leader, "ZCOUNT $ 590 599", "10");
}

#[test]
fn the_writes_of_a_transaction_with_a_large_removal_are_still_limited() {
    let mut leader = with_sorted_set();
    let digest = leader.region.digest();
    let reply = leader.step(long_transaction(&[
        "ZREMRANGEBYRANK $ 10 -1",
        "SETRANGE a 6000000 x",
        "SETRANGE b 6000000 x",
    ]));

    assert!(text(&reply.unwrap()).contains("may write at most 10 MiB"));
    assert_eq!(leader.region.digest(), digest);
}

#[test]
fn consumers_get_an_ordinary_tombstone_for_each_removed_key_and_element() {
    let mut leader = Leader::new(0, "0");
    fill(&mut leader, "ZADD set", "# $#");
    leader.ask(Operation::Commands(Commands {
        database: 3,
        ..request(encoded("SET gone 1"))
    }));

    let start = leader.log.len();
    leader.ask(long_transaction(&[
        "ZREMRANGEBYRANK set 10 -1",
        "SELECT 3",
        "DEL gone",
    ]));
    leader.settle();

    let count = |prefix: &str, headers: &[(&'static str, Vec<u8>)]| {
        let is_counted = |record: &&EncodedRecord| {
            record.key.starts_with(prefix.as_bytes())
                && record.value.is_none()
                && record.headers == headers
        };
        leader.log[start..].iter().filter(is_counted).count()
    };
    assert_eq!(count("__raftline/zset/", &[("key", b"set".to_vec())]), 590);
    assert_eq!(count("__raftline/db/3/gone", &[]), 1);
}

#[test]
fn a_removal_counts_against_the_memory_limit_until_it_is_swept() {
    let budget = Arc::new(MemoryBudget::new(u64::MAX));
    let mut leader = Leader::new(0, "0");
    leader.region = Region::new(leader.partition, Arc::clone(&budget));
    leader.region.configure(&leader.configs);
    leader.lead();
    fill(&mut leader, "ZADD $", "# %#");

    let used_bytes = |leader: &mut Leader| {
        leader.call(|region, _, outputs| region.state_changed(outputs));
        budget.used_bytes()
    };
    let full_bytes = used_bytes(&mut leader);

    leader.send(command(&long("ZREMRANGEBYRANK $ 10 -1")));
    assert!(used_bytes(&mut leader) > full_bytes);

    leader.commit();
    assert!((590 * 2000..full_bytes).contains(&used_bytes(&mut leader)));

    leader.settle();
    assert!(used_bytes(&mut leader) < full_bytes / 10);
}

#[test]
fn a_split_copies_a_large_removal_without_starting_again() {
    let split = Split {
        source: PartitionIndex(0),
        target: PartitionIndex(1),
        slots: 8192..SLOTS,
    };

    for changes_leader in [false, true] {
        let mut source = with_sorted_set();
        let mut target = Leader::new(1, "0,8192+");
        source.configure(REGIONS, "0,8192+");

        let mut step = SplitStep::probe();
        for round in 0.. {
            step = match step {
                SplitStep::AskSource(request) => SplitStep::after(&split, source.ask(request)),
                SplitStep::AskTarget(request) => SplitStep::after(&split, target.ask(request)),
                SplitStep::Wait => panic!("the copy started again in round {round}"),
                SplitStep::Commit => break,
            };

            if round == 100 {
                assert_eq!(source.run(&long("ZREMRANGEBYRANK $ 10 -1")), "590");
                if changes_leader {
                    source.fail_over(false);
                }
            }
        }

        source.configure(REGIONS, "0,8192");
        target.configure(REGIONS, "0,8192");
        assert_lasts(&mut target, "ZCARD $", "10");
        assert_lasts(&mut source, "ZCARD $", "skipped");
        assert_eq!(live_records(&source, "__raftline/zset/"), 0);
    }
}
