//! The keyspace notifications that a leader publishes.

use super::feeds::{Feed, pass};
use super::*;
use raftline_proto::redis::{FeedUpdate, SubscriptionChange, SubscriptionKind, Waiter};
use raftline_shard::topic_configs::notifications::NOTIFICATIONS;

/// Returns a leader with these notifications, and a feed that is subscribed to all of them.
fn subscribed(letters: &str) -> (Leader, Feed) {
    let mut leader = Leader::new(0, "0");
    leader.configure(NOTIFICATIONS, letters);

    let mut feed = Feed::open(&mut leader);
    subscribe(&mut leader, &mut feed, ["__key*".to_owned()]);
    (leader, feed)
}

fn subscribe(leader: &mut Leader, feed: &mut Feed, patterns: impl IntoIterator<Item = String>) {
    let change = SubscriptionChange {
        kind: SubscriptionKind::Pattern.into(),
        names: patterns.into_iter().map(Into::into).collect(),
        is_added: true,
    };
    let update = FeedUpdate {
        changes: vec![change],
        ..FeedUpdate::default()
    };

    feed.update(leader, update);
    assert_eq!(feed.events(leader), "updated");
}

/// Returns the new events. Those of a database other than 0 start with its number.
fn events(leader: &mut Leader, feed: &mut Feed) -> String {
    feed.events(leader)
        .replace("__keyevent@0__:", "")
        .replace("__keyevent@", "")
        .replace("__:", ":")
}

#[test]
fn commands_have_the_events_that_valkey_sends() {
    let (mut leader, mut feed) = subscribed("EA");

    for case in VALKEY_EVENTS.lines() {
        let (line, expected) = case.trim().split_once(" =>").unwrap();
        leader.execute(command(line));
        assert_eq!(events(&mut leader, &mut feed), expected.trim(), "{line}");
    }
}

#[test]
fn letters_select_the_classes_and_the_channels() {
    let lines = [
        "SET a 1",
        "HSET h f 1",
        "RPUSH l 1",
        "SADD s 1",
        "ZADD z 1 m",
        "XADD t 1-1 f 1",
        "HDEL h f",
        "EXPIRE a 0",
    ];

    for (letters, expected) in [
        ("A", ""),
        ("KE", ""),
        ("E$", "set a"),
        ("Eh", "hset h, hdel h"),
        ("El", "rpush l"),
        ("Es", "sadd s"),
        ("Ez", "zadd z"),
        ("Et", "xadd t"),
        ("Egx", "del h, expired a"),
        ("Kg", "__keyspace@0:h del"),
        ("KEx", "__keyspace@0:a expired, expired a"),
    ] {
        let (mut leader, mut feed) = subscribed(letters);
        for line in lines {
            leader.execute(command(line));
        }
        assert_eq!(events(&mut leader, &mut feed), expected, "{letters}");
    }
}

#[test]
fn a_key_expires_once_whether_or_not_a_client_reads_it() {
    let (mut leader, mut feed) = subscribed("Ex");
    leader.execute(command("SET read 1 PX 100"));
    leader.execute(command("SET unread 1 PX 100"));
    leader.now.wall.0 += 100;

    leader.execute(command("MGET read read"));
    assert_eq!(events(&mut leader, &mut feed), "expired read");

    pass(&mut leader, Duration::from_millis(100));
    assert_eq!(events(&mut leader, &mut feed), "");
    leader.commit();
    assert_eq!(events(&mut leader, &mut feed), "expired unread");
}

#[test]
fn the_pop_of_a_waiting_client_has_an_event() {
    let (mut leader, mut feed) = subscribed("El");
    leader.execute(command("RPUSH jobs a"));

    let waiter = Waiter {
        feed: feed.poll.feed,
        id: 1,
    };
    leader.execute(Operation::Commands(Commands {
        waiter: Some(waiter),
        ..request(encoded("BLPOP jobs 0"))
    }));
    assert_eq!(events(&mut leader, &mut feed), "rpush jobs, lpop jobs");
}

#[test]
fn a_change_that_is_undone_has_no_event() {
    let (mut leader, mut feed) = subscribed("EA");
    leader.send(command("SET rejected 1"));
    leader.planned.clear();
    leader.call(|region, now, outputs| region.roll_back(now, Abort::Rejected, outputs));

    leader.configure("raftline.table.quota.bytes", "1000");
    let too_large = encoded(&format!("SET large {}", "x".repeat(1000)));
    let undone = transaction(&[encoded("SET undone 1"), too_large]);
    let steps = [encoded("SET kept 1"), undone.steps.to_vec()].concat();

    leader.execute(Operation::Commands(request(steps)));
    assert_eq!(events(&mut leader, &mut feed), "set kept");
}

#[test]
fn a_feed_ends_instead_of_missing_events_when_its_patterns_take_too_long() {
    let (mut leader, mut costly) = subscribed("E$");
    let patterns = (0..5000).map(|number| format!("other{number}*"));
    subscribe(&mut leader, &mut costly, patterns);

    let mut cheap = Feed::open(&mut leader);
    subscribe(&mut leader, &mut cheap, ["*".to_owned()]);

    leader.execute(command(&format!("MSET {}", numbered("k# #", 1000))));
    assert_eq!(costly.events(&mut leader), "ended");
    assert_eq!(cheap.events(&mut leader).split(", ").count(), 1000);
}

/// Consecutive commands, each with the events that Valkey 9.1 has sent for it.
const VALKEY_EVENTS: &str = "\
    SET s 1 => set s
    SET s 2 EX 100 => set s, expire s
    SET s 3 KEEPTTL => set s
    SET s 4 NX =>
    SETEX s 100 5 => set s, expire s
    MSET s 6 t 7 => set s, set t
    SETNX u 1 => set u
    GETSET s 8 => set s
    INCR s => incrby s
    DECR s => incrby s
    DECRBY s 2 => incrby s
    INCRBYFLOAT s 1.5 => incrbyfloat s
    APPEND s 0 => append s
    SETRANGE s 0 1 => setrange s
    SETBIT s 100 1 => setbit s
    BITFIELD s SET u8 0 7 => setbit s
    BITOP OR t s => set t
    BITOP OR t none => del t
    PEXPIRE s 100000 => expire s
    PERSIST s => persist s
    GETEX s EX 100 => expire s
    GETEX s PERSIST => persist s
    RENAME s t => rename_from s, rename_to t
    COPY t s => copy_to s
    MOVE t 1 => move_from t, 1:move_to t
    COPY s u DB 2 => 2:copy_to u
    GETDEL s => del s
    EXPIRE u 0 => expired u
    SET u 1 => set u
    GETEX u PXAT 1 => expired u
    SET u 1 => set u
    SET u 2 PXAT 1 => expired u
    MSET s 1 t 1 => set s, set t
    DELIFEQ s 1 => del s
    UNLINK s t => del t
    PFADD p a => pfadd p
    PFMERGE q p => pfadd q
    HMSET h a 1 b 2 => hset h
    HSETNX h c 3 => hset h
    HINCRBY h a 1 => hincrby h
    HINCRBYFLOAT h a 1 => hincrbyfloat h
    HDEL h a b c => hdel h, del h
    RPUSH l a b c d e f g h i j => rpush l
    LPUSHX l k => lpush l
    LINSERT l BEFORE a x => linsert l
    LSET l 0 y => lset l
    LREM l 0 y => lrem l
    LTRIM l 1 -1 => ltrim l
    LPOP l => lpop l
    BRPOP l 0 => rpop l
    LMPOP 2 none l RIGHT => rpop l
    BLMPOP 0 1 l left => lpop l
    RPOPLPUSH l l => lpush l, rpop l
    LMOVE l m LEFT RIGHT => rpush m, lpop l
    BLMOVE m l RIGHT LEFT 0 => lpush l, rpop m, del m
    SORT l ALPHA STORE m => sortstore m
    LTRIM m 1 0 => ltrim m, del m
    SADD a 1 2 3 => sadd a
    SADD a 1 =>
    SREM a 1 => srem a
    SMOVE a b 2 => srem a, sadd b
    SUNIONSTORE c a b => sunionstore c
    SINTERSTORE c a b => del c
    SPOP a => spop a, del a
    ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g => zadd z
    ZADD z INCR 1 g => zincr z
    ZINCRBY z 1 g => zincr z
    ZRANGESTORE y z 0 0 => zrangestore y
    ZUNIONSTORE y 1 z => zunionstore y
    ZDIFFSTORE y 2 z z => del y
    ZREM z a => zrem z
    ZPOPMIN z => zpopmin z
    BZPOPMAX z 0 => zpopmax z
    ZMPOP 1 z MAX => zpopmax z
    ZREMRANGEBYRANK z 0 0 => zremrangebyrank z
    ZREMRANGEBYSCORE z -inf inf => zremrangebyscore z, del z
    XADD x 1-1 f v => xadd x
    XADD x MAXLEN 1 2-1 f v => xadd x, xtrim x
    XGROUP CREATE x g 0 => xgroup-create x
    XREADGROUP GROUP g c STREAMS x > => xgroup-createconsumer x
    XACK x g 2-1 =>
    XGROUP CREATECONSUMER x g d => xgroup-createconsumer x
    XGROUP DELCONSUMER x g d => xgroup-delconsumer x
    XGROUP SETID x g 0 => xgroup-setid x
    XGROUP DESTROY x g => xgroup-destroy x
    XSETID x 3-1 => xsetid x
    XADD x 4-1 f v => xadd x
    XDEL x 2-1 => xdel x
    XTRIM x MAXLEN 0 => xtrim x
    XTRIM x MAXLEN 0 =>
    FLUSHALL =>";
