//! The wake-ups and messages that a leader sends to brokers.

use super::*;
use raftline_proto::redis::feed_event::Event;
use raftline_proto::redis::{FeedPoll, FeedUpdate, SubscriptionChange, Waiter};
use raftline_tables::redis::limits::{FEED_TIMEOUT, USER_WAITS_MAX, WAKE_TIMEOUT};

/// A broker's end of a feed.
pub(super) struct Feed {
    pub poll: FeedPoll,
    updates: u64,
}

impl Feed {
    pub fn open(leader: &mut Leader) -> Self {
        let Outcome::Events(events) = leader.ask(Operation::Poll(FeedPoll::default())) else {
            panic!("no feed")
        };
        Self {
            poll: FeedPoll {
                feed: events.feed,
                received: 0,
            },
            updates: 0,
        }
    }

    fn subscribed(leader: &mut Leader) -> Self {
        let mut feed = Self::open(leader);
        let changes = vec![SubscriptionChange {
            names: vec!["news".into()],
            is_added: true,
            kind: 0,
        }];
        feed.update(
            leader,
            FeedUpdate {
                changes,
                ..FeedUpdate::default()
            },
        );
        assert_eq!(feed.events(leader), "updated");
        feed
    }

    /// Sends an update twice, as a retry would.
    pub fn update(&mut self, leader: &mut Leader, update: FeedUpdate) {
        self.updates += 1;
        let update = Operation::Update(FeedUpdate {
            feed: self.poll.feed,
            number: self.updates,
            ..update
        });
        leader.send(update.clone());
        leader.send(update);
    }

    pub fn events(&mut self, leader: &mut Leader) -> String {
        leader.answers.clear();
        leader.send(Operation::Poll(self.poll));

        let Some((Ok(Outcome::Events(answer)), _)) = leader.answers.pop() else {
            return String::new();
        };
        if answer.feed == 0 {
            return "ended".into();
        }

        self.poll.received += answer.events.len() as u64;
        let names = answer
            .events
            .into_iter()
            .map(|event| match event.event.unwrap() {
                Event::Publication(message) if message.channel == "news" => {
                    String::from_utf8_lossy(&message.payload).into_owned()
                }
                Event::Publication(message) => {
                    let channel = String::from_utf8_lossy(&message.channel);
                    format!("{channel} {}", String::from_utf8_lossy(&message.payload))
                }
                Event::Invalidation(invalidation) => {
                    let key = invalidation.key.unwrap_or_else(|| "all".into());
                    let key = String::from_utf8_lossy(&key);
                    format!("{} drops {key}", invalidation.tracker)
                }
                Event::Wake(id) => format!("wake {id}"),
                Event::Updated(_) => "updated".into(),
            });
        names.collect::<Vec<_>>().join(", ")
    }

    fn attempt(&self, leader: &mut Leader, id: u64, line: &str) -> String {
        let Operation::Commands(mut commands) = command(line) else {
            unreachable!()
        };
        commands.waiter = Some(Waiter {
            feed: self.poll.feed,
            id,
        });
        text(&leader.step(Operation::Commands(commands)).unwrap())
    }
}

pub(super) fn pass(leader: &mut Leader, time: Duration) {
    leader.now.monotonic = leader.now.monotonic + time;
    leader.call(|region, now, outputs| region.tick(now, Expiry::Allowed, outputs));
}

#[test]
fn one_waiter_is_woken_at_a_time_and_a_newcomer_cannot_overtake_it() {
    for (pop, push, popped) in [
        ("BLPOP q 0", "RPUSH q a", "q a"),
        ("BZPOPMIN q 0", "ZADD q 1 a", "q a 1"),
        (
            "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
            "XADD s 1-1 f a",
            "s 1-1 f a",
        ),
    ] {
        let leader = &mut Leader::new(0, "0");
        leader.run("XGROUP CREATE s g 0 MKSTREAM");
        let mut feed = Feed::open(leader);
        for id in 1..=5000 {
            assert_eq!(feed.attempt(leader, id, pop), "BLOCKED");
        }

        leader.run(push);
        assert_eq!(feed.events(leader), "wake 1");
        assert_eq!(feed.attempt(leader, 9999, pop), "BLOCKED");

        feed.update(
            leader,
            FeedUpdate {
                departed_waiters: vec![1],
                ..FeedUpdate::default()
            },
        );
        assert_eq!(feed.events(leader), "wake 2");
        assert_eq!(feed.attempt(leader, 2, pop), popped);
    }
}

#[test]
fn one_user_cannot_take_all_waits() {
    let leader = &mut Leader::new(0, "0");
    let mut feed = Feed::open(leader);
    let feed_id = feed.poll.feed;
    let pop = request(encoded(&format!("BLPOP {} 0", numbered("q#", 1000))));
    let attempt = |leader: &mut Leader, id, user| {
        let commands = Commands {
            waiter: Some(Waiter { feed: feed_id, id }),
            user,
            ..pop.clone()
        };
        text(&leader.step(Operation::Commands(commands)).unwrap())
    };

    for id in 0..USER_WAITS_MAX as u64 / 1000 {
        assert_eq!(attempt(leader, id, 1), "BLOCKED");
    }
    assert!(attempt(leader, 1000, 1).starts_with("TRYAGAIN"));
    assert_eq!(attempt(leader, 1001, 3), "BLOCKED");

    let departure = FeedUpdate {
        departed_waiters: vec![0],
        ..FeedUpdate::default()
    };
    feed.update(leader, departure);
    assert_eq!(attempt(leader, 1000, 1), "BLOCKED");
}

#[test]
fn the_waiters_of_a_dead_broker_delay_others_once() {
    let leader = &mut Leader::new(0, "0");
    let mut dead = Feed::open(leader);
    let mut live = Feed::open(leader);
    for id in 1..100 {
        dead.attempt(leader, id, "BLPOP q 0");
    }
    live.attempt(leader, 1, "BLPOP q 0");

    leader.run("RPUSH q a");
    pass(leader, WAKE_TIMEOUT);
    assert_eq!(live.events(leader), "wake 1");

    pass(leader, FEED_TIMEOUT);
    assert_eq!(dead.events(leader), "ended");
    assert_eq!(dead.attempt(leader, 1, "BLPOP q 0"), "NOFEED");
    assert_eq!(leader.run("LLEN q"), "1");
}

#[test]
fn an_item_whose_pop_is_rolled_back_wakes_a_waiter() {
    let leader = &mut Leader::new(0, "0");
    let mut feed = Feed::open(leader);
    leader.run("RPUSH q a");
    leader.send(command("LPOP q"));

    let planned = std::mem::take(&mut leader.planned);
    assert!(!planned.is_empty());
    let Operation::Commands(commands) = command("BLPOP q 0") else {
        unreachable!()
    };
    leader.send(Operation::Commands(Commands {
        waiter: Some(Waiter {
            feed: feed.poll.feed,
            id: 1,
        }),
        ..commands
    }));

    leader.call(|region, now, outputs| region.roll_back(now, Abort::Rejected, outputs));
    assert_eq!(feed.events(leader), "wake 1");
}

#[test]
fn a_message_shares_the_fate_of_the_writes_before_it() {
    for (abort, expected) in [
        (None, "done"),
        (Some(Abort::Rejected), ""),
        (Some(Abort::Unknown), "ended"),
    ] {
        let leader = &mut Leader::new(0, "0");
        let mut feed = Feed::subscribed(leader);
        assert_eq!(leader.run("PUBSUB NUMSUB news"), "news 1");

        leader.send(command("SET result 1"));
        leader.send(command("PUBLISH news done"));
        assert_eq!(feed.events(leader), "");

        match abort {
            Some(abort) => {
                leader.call(|region, now, outputs| region.roll_back(now, abort, outputs))
            }
            None => leader.commit(),
        }
        assert_eq!(feed.events(leader), expected);
    }
}

#[test]
fn a_feed_ends_when_it_overflows_or_the_leader_changes() {
    let leader = &mut Leader::new(0, "0");
    let mut feed = Feed::subscribed(leader);
    let publish = command(&format!("PUBLISH news {}", "x".repeat(4 << 20)));
    for _ in 0..16 {
        leader.ask(publish.clone());
    }
    assert_eq!(feed.events(leader), "ended");

    let mut feed = Feed::subscribed(leader);
    leader.fail_over(true);
    Feed::open(leader);
    Feed::open(leader);
    assert_eq!(feed.events(leader), "ended");
}
