//! A broker's side of a feed, with one subscriber and one blocked client.
//!
//! In each round, the client blocks on a new key, pushes to that key, and pops only after a wake-up. A lost wake-up
//! therefore leaves it unserved, which fails the run. The checker verifies the messages that its polls receive.

use raftline_proto::ids::PartitionIndex;
use raftline_proto::redis::feed_event::Event;
use raftline_proto::redis::{
    Commands, FeedEvents, FeedPoll, FeedUpdate, SubscriptionChange, SubscriptionKind, Waiter,
};
use raftline_proto::resp::request::encode_command;
use raftline_proto::resp::slots::slot_of;
use raftline_shard::topic_configs::regions::RegionMap;
use raftline_tables::redis::commands::AttemptResult;
use raftline_tables::redis::{Operation, Outcome};

use super::redis_commands::CHANNEL;

/// The progress of a feed's user. A request without an answer is repeated.
#[derive(Debug, Default)]
pub(super) struct FeedSession {
    partition: Option<PartitionIndex>,
    stage: FeedStage,
    feed: u64,
    received: u64,
    round: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FeedStage {
    #[default]
    Open,
    Subscribe,
    Pop,
    Push,
    Poll,
}

impl FeedSession {
    pub fn next_request(&mut self, map: &RegionMap, hash_tag: u64) -> (PartitionIndex, Operation) {
        let key = format!("{{{hash_tag}}}jobs{}", self.round);
        let partition = map.owner(slot_of(key.as_bytes())).partition;
        if self.partition.replace(partition) != Some(partition) {
            self.stage = FeedStage::Open;
        }

        let feed = self.feed;
        let command = |words: &[&str], waiter| {
            Operation::Commands(Commands {
                steps: encode_command(words).into(),
                needs_leader: true,
                waiter,
                ..Commands::default()
            })
        };

        let operation = match self.stage {
            FeedStage::Open => Operation::Poll(FeedPoll::default()),
            FeedStage::Subscribe => Operation::Update(FeedUpdate {
                feed,
                number: 1,
                departed_waiters: Vec::new(),
                changes: vec![SubscriptionChange {
                    kind: SubscriptionKind::Channel.into(),
                    names: vec![CHANNEL.into()],
                    is_added: true,
                }],
            }),
            FeedStage::Pop => command(
                &["BLPOP", &key, "0"],
                Some(Waiter {
                    feed,
                    id: self.round,
                }),
            ),
            FeedStage::Push => command(&["RPUSH", &key, "job"], None),
            FeedStage::Poll => Operation::Poll(FeedPoll {
                feed,
                received: self.received,
            }),
        };

        (partition, operation)
    }

    /// Handles the answer to the last request. Returns true if it completes a round.
    pub fn advance(&mut self, outcome: &Outcome) -> bool {
        match outcome {
            Outcome::Events(answer) => self.note_events(answer),
            Outcome::Replies(answer) if !answer.replies.is_empty() => {
                return self.note_reply(&answer.replies);
            }
            _ => {}
        }

        false
    }

    fn note_events(&mut self, answer: &FeedEvents) {
        let wake = Some(Event::Wake(self.round));
        self.received += answer.events.len() as u64;

        self.stage = match self.stage {
            _ if answer.feed == 0 => FeedStage::Open,
            FeedStage::Open => {
                self.feed = answer.feed;
                self.received = 0;
                self.round += 1;
                FeedStage::Subscribe
            }
            FeedStage::Poll if answer.events.iter().all(|item| item.event != wake) => {
                FeedStage::Poll
            }
            _ => FeedStage::Pop,
        };
    }

    fn note_reply(&mut self, reply: &[u8]) -> bool {
        self.stage = match AttemptResult::of(reply, &[]) {
            AttemptResult::UnknownFeed => FeedStage::Open,
            AttemptResult::Blocked(_) => FeedStage::Push,
            AttemptResult::Answered if self.stage == FeedStage::Push => FeedStage::Poll,
            AttemptResult::Answered => FeedStage::Pop,
        };

        let has_popped = reply.ends_with(b"\r\njob\r\n");
        self.round += u64::from(has_popped);
        has_popped
    }
}
