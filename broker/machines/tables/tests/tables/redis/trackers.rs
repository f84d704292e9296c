//! The invalidations that a leader sends for the keys that clients cache.

use super::feeds::{Feed, pass};
use super::*;
use raftline_proto::redis::{FeedUpdate, Tracker};
use raftline_tables::redis::limits::{BROKER_TRACKED_BYTES, TRACKER_BYTES_MAX};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

fn tracker(feed: &Feed, id: u64) -> Tracker {
    Tracker {
        feed: feed.poll.feed,
        id,
        tracks_reads: true,
        ignores_own_writes: false,
    }
}

/// Executes a transaction of a tracker. Commas separate its commands.
fn run_as(leader: &mut Leader, tracker: Tracker, lines: &str) {
    let queued: Vec<_> = lines.split(", ").map(encoded).collect();
    leader.execute(Operation::Commands(Commands {
        tracker: Some(tracker),
        ..transaction(&queued)
    }));
}

#[test]
fn the_first_change_after_a_read_is_reported_when_it_commits() {
    for (read, write, expected) in [
        ("GET missing", "SET missing 1", "1 drops missing"),
        ("HGET hash f", "HSET hash g 2", "1 drops hash"),
        ("GET hash", "DEL hash", "1 drops hash"),
        ("MGET a b", "RENAME hash b", "1 drops b"),
        ("HLEN hash", "FLUSHALL", "1 drops all"),
        ("HLEN hash", "SET other 1", ""),
        ("INCR n", "INCR n", ""),
    ] {
        let leader = &mut Leader::new(0, "0");
        leader.run("HSET hash f 1");
        let mut feed = Feed::open(leader);
        run_as(leader, tracker(&feed, 1), read);

        leader.send(command(write));
        assert_eq!(feed.events(leader), "", "{read}");
        leader.commit();
        assert_eq!(feed.events(leader), expected, "{read}");

        leader.execute(command("MSET missing 2 hash 2 b 2 n 2"));
        let is_still_tracked = write == "SET other 1";
        assert_eq!(feed.events(leader).is_empty(), !is_still_tracked, "{read}");
    }
}

#[test]
fn a_trackers_own_write_cancels_only_its_earlier_reads() {
    let leader = &mut Leader::new(0, "0");
    let mut feed = Feed::open(leader);

    run_as(leader, tracker(&feed, 1), "SET lock 1, GET lock");
    assert_eq!(feed.events(leader), "");

    run_as(leader, tracker(&feed, 1), "EXPIRE lock 9, GET lock");
    assert_eq!(feed.events(leader), "1 drops lock");

    leader.execute(command("DEL lock"));
    assert_eq!(feed.events(leader), "1 drops lock");
}

#[test]
fn noloop_hides_own_writes_but_no_expiry() {
    for is_read_after_expiry in [false, true] {
        let leader = &mut Leader::new(0, "0");
        let mut feed = Feed::open(leader);
        let holder = Tracker {
            ignores_own_writes: true,
            ..tracker(&feed, 1)
        };

        run_as(leader, tracker(&feed, 2), "GET lock");
        run_as(leader, holder, "GET lock, SET lock 1 PX 100");
        assert_eq!(feed.events(leader), "2 drops lock");

        leader.now.wall.0 += 100;
        if is_read_after_expiry {
            run_as(leader, holder, "EXISTS lock");
        } else {
            pass(leader, Duration::from_millis(100));
            leader.commit();
        }
        assert_eq!(feed.events(leader), "1 drops lock");
    }
}

#[test]
fn an_invalidation_outlives_its_lost_write_or_the_feed_ends() {
    for (abort, expected) in [(Abort::Rejected, "1 drops a"), (Abort::Unknown, "ended")] {
        let leader = &mut Leader::new(0, "0");
        let mut feed = Feed::open(leader);
        run_as(leader, tracker(&feed, 1), "GET a");

        leader.send(command("SET a 1"));
        leader.call(|region, now, outputs| region.roll_back(now, abort, outputs));
        assert_eq!(feed.events(leader), expected);
    }
}

#[test]
fn a_tracker_with_too_many_keys_drops_them_all() {
    let leader = &mut Leader::new(0, "0");
    let mut feed = Feed::open(leader);
    run_as(leader, tracker(&feed, 2), "GET small");

    let name = "x".repeat(TRACKER_BYTES_MAX / 8);
    for number in 0..8 {
        assert_eq!(feed.events(leader), "");
        run_as(leader, tracker(&feed, 1), &format!("GET {name}{number}"));
    }
    assert_eq!(feed.events(leader), "1 drops all");

    leader.execute(command("SET small 1"));
    assert_eq!(feed.events(leader), "2 drops small");
}

#[test]
fn regions_share_the_brokers_memory_for_tracked_keys_and_return_it() {
    let total = Arc::new(AtomicUsize::new(BROKER_TRACKED_BYTES));
    let leader = &mut Leader::new(0, "0");
    leader.region = empty_region(leader.partition).with_tracked_bytes(Arc::clone(&total));
    leader.region.configure(&leader.configs);
    leader.lead();

    let mut feed = Feed::open(leader);
    let large_read = format!("GET {}", "x".repeat(2 << 20));
    run_as(leader, tracker(&feed, 1), "GET small");
    run_as(leader, tracker(&feed, 2), &large_read);
    assert_eq!(feed.events(leader), "2 drops all");
    assert!(total.load(Relaxed) > BROKER_TRACKED_BYTES);

    let departure = FeedUpdate {
        departed_waiters: vec![1],
        ..FeedUpdate::default()
    };
    feed.update(leader, departure);
    assert_eq!(total.load(Relaxed), BROKER_TRACKED_BYTES);

    run_as(leader, tracker(&feed, 3), "GET small");
    leader.call(|region, _, outputs| region.resign(Abort::Unknown, outputs));
    assert_eq!(total.load(Relaxed), BROKER_TRACKED_BYTES);
}
