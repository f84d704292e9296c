//! The work and memory that commands use.

use super::*;
use raftline_tables::tables::limits::work_max;

fn work_of(leader: &mut Leader, line: &str) -> u64 {
    let before = leader.region.work();
    let reply = leader.run(line);
    assert!(!reply.starts_with("ERR"), "{reply}");
    leader.region.work() - before
}

#[test]
fn combining_ten_times_as_many_sets_takes_about_ten_times_the_work() {
    let commands = [
        "ZUNION #",
        "ZUNIONSTORE out #",
        "ZINTER #",
        "ZDIFF #",
        "SUNION",
        "SDIFF",
        "SINTER",
        "SDIFFSTORE out",
    ];
    let [small, large] = [200, 2000].map(|count| {
        let mut leader = Leader::new(0, "0");
        leader.run(&format!(
            "SADD first common {}",
            numbered("a# kept#", count)
        ));
        for set in 0..count {
            leader.run(&format!("SADD s{set} common a{set} b{set}"));
        }

        let sets = numbered("s#", count);
        assert_eq!(
            leader.run(&format!("SDIFFSTORE out first {sets}")),
            count.to_string()
        );
        assert_eq!(
            leader.run(&format!("ZUNIONSTORE out {count} {sets}")),
            (2 * count + 1).to_string()
        );
        assert_eq!(leader.run("ZSCORE out common"), count.to_string());

        commands.map(|command| {
            let command = command.replace('#', &(count + 1).to_string());
            work_of(&mut leader, &format!("{command} first {sets}"))
        })
    });

    for ((command, small), large) in commands.into_iter().zip(small).zip(large) {
        assert!(
            (small * 5..small * 15).contains(&large),
            "{command}: {small}, then {large}"
        );
    }
}

#[test]
fn a_command_with_a_limit_or_a_range_examines_only_that_part() {
    let mut leader = Leader::new(0, "0");
    leader.run(&format!("SADD set {}", numbered("#", 5000)));
    leader.run("SETBIT bits 8000000 1");

    for (line, reply) in [
        ("SINTERCARD 2 set set LIMIT 3", "3"),
        ("ZINTERCARD 2 set set LIMIT 3", "3"),
        ("BITCOUNT bits -2 -1", "1"),
    ] {
        assert_eq!(leader.run(line), reply);
        assert!(work_of(&mut leader, line) < 30, "{line}");
    }
}

#[test]
fn a_command_that_examines_much_and_returns_little_counts_its_work() {
    let mut leader = Leader::new(0, "0");
    for (command, pattern) in [("MSET", "k# 1"), ("SADD set", "#"), ("RPUSH list", "#")] {
        leader.run(&format!("{command} {}", numbered(pattern, 2000)));
    }
    leader.run("SETBIT bits 8000000 1");

    for line in [
        "KEYS none",
        "SCAN 0 COUNT 9999 TYPE hash",
        "SSCAN set 0 COUNT 9999 MATCH none",
        "MEMORY USAGE set",
        "SDIFF set set",
        "SINTERCARD 1 set",
        "LPOS list none",
        "LREM list 0 none",
        "LINSERT list BEFORE none x",
        "BITCOUNT bits",
        "SETBIT bits 0 1",
    ] {
        assert!(work_of(&mut leader, line) >= 2000, "{line}");
    }
}

#[test]
fn costly_commands_fail_a_transaction_and_share_a_pipeline_with_other_clients() {
    let mut leader = Leader::new(0, "0");
    leader.run(&format!("MSET {}", numbered("k# 1", 10_000)));
    let scans = encoded("KEYS none").repeat(5000);

    let Outcome::Replies(part) = leader.ask(Operation::Commands(request(scans.clone()))) else {
        panic!("no replies")
    };
    assert!((1..50).contains(&part.ends.len()), "{}", part.ends.len());

    let before = leader.region.work();
    let reply = leader.step(Operation::Commands(transaction(&[scans])));
    assert!(matches!(reply, Some(RedisReply::Error(_))));
    assert_eq!(
        leader.region.work(),
        before,
        "the cost was known in advance"
    );

    let scans = encoded("SCAN 0 COUNT 10000 MATCH none").repeat(5000);
    let reply = leader.step(Operation::Commands(transaction(&[
        encoded("DEL k0"),
        scans,
    ])));
    assert!(matches!(reply, Some(RedisReply::Error(_))));
    assert!(leader.region.work() < work_max(0) / 10 * 11);
    assert_eq!(leader.run("GET k0"), "1");
}

#[test]
fn one_slow_match_of_a_pattern_is_cut_short() {
    let mut leader = Leader::new(0, "0");
    leader.run(&format!("SET {} 1", "a".repeat(1 << 20)));

    let reply = leader.step(command(&format!("KEYS *{}b*", "a".repeat(4000))));
    assert!(matches!(reply, Some(RedisReply::Error(_))));
    assert!(leader.region.work() < work_max(0) / 10 * 11);
}

#[test]
fn small_collections_count_their_containers_against_the_memory_limit() {
    let budget = Arc::new(MemoryBudget::new(400_000));
    let mut leader = Leader::new(0, "0");
    leader.region = Region::new(leader.partition, Arc::clone(&budget));
    leader.region.configure(&leader.configs);
    leader.call(|region, now, outputs| region.lead(now, Term(1), outputs));

    // Such a sorted set occupies about 360 bytes, of which the quota counts 230.
    let stored = (0..2000)
        .take_while(|key| leader.run(&format!("ZADD {key} 1 a")) == "1")
        .count();
    assert!((500..750).contains(&stored), "{stored}");

    leader.run("FLUSHALL");
    leader.settle();
    assert_eq!(budget.used_bytes(), 0);
}

#[test]
fn a_step_has_no_effect_until_its_reply_is_reserved() {
    let mut leader = Leader::new(0, "0");
    let value = "v".repeat(5000);
    leader.run(&format!("SET a {value}"));
    leader.run(&format!("RPUSH list {value}"));
    let mut ask = |reserved_bytes, commands: &Commands| {
        leader.ask(Operation::Commands(Commands {
            reserved_bytes,
            ..commands.clone()
        }))
    };

    let pipeline = request(["INCR n", "GETDEL a", "INCR n"].map(encoded).concat());
    assert!(
        matches!(ask(1000, &pipeline), Outcome::Replies(part) if part.replies == ":1\r\n" && part.ends == [4])
    );

    // The move fails after it has written its reply.
    let commands = transaction(&["GETDEL a", "RPOPLPUSH list n", "INCR n"].map(encoded));
    let Outcome::NeededBytes(needed) = ask(1000, &commands) else {
        panic!("the transaction was answered")
    };
    let Outcome::Replies(whole) = ask(needed, &commands) else {
        panic!("{needed} bytes were too few")
    };

    let reply = text(&decode_replies(&whole.replies).unwrap()[0]);
    assert!(
        reply.starts_with(&format!("{value} WRONGTYPE")) && reply.ends_with(" 2"),
        "{reply}"
    );
    assert_eq!(whole.replies.len() as u64, needed);
}
