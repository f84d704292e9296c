//! A client of a sharded Redis table. It sends one request at a time, and routes by a region map that is often stale.
//!
//! Each hash tag has a counter and one key of several types. A write increments the counter and puts a unique token into
//! the other keys, all in one transaction or script. Every request ends by reading them, and the checker verifies those
//! replies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex};
use raftline_proto::resp::slots::slot_of;
use raftline_proto::time::Monotonic;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::regions::{RegionMap, Split};
use raftline_shard::types::{ControllerCommand, Reply, SplitPhase};
use raftline_tables::redis::split::SplitStep;
use raftline_tables::redis::{Operation, Outcome};

use super::redis_feed::FeedSession;
use super::{Call, ClientEnv, ClientOutput, Request, Response, redis_commands};
use crate::facts::RedisIntent;
use crate::plan::RedisLoad;
use crate::random::Odds;

/// The kind of requests that a [`RedisUser`] sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisRole {
    Writer,
    /// After the faults, it reads every hash tag once more.
    Reader,
    /// Begins splits and carries them out, as a region's leader does in a broker. Several run at once.
    Splitter,
    /// Uses a feed of the region that owns this hash tag.
    Listener(u64),
}

/// A request to one region, with its meaning for the checker if it has commands.
#[derive(Clone, Debug)]
pub struct RegionCall {
    pub group: GroupId,
    pub operation: Operation,
    pub intent: Option<RedisIntent>,
}

/// A simulated application or broker task that uses a Redis table.
#[derive(Debug)]
pub struct RedisUser {
    role: RedisRole,
    /// A number that makes this client's tokens unique.
    name: u64,
    load: RedisLoad,
    tag: u64,
    /// The node, the Raft group and the time of the request in flight.
    in_flight: Option<(NodeId, GroupId, Monotonic)>,
    /// The node that last answered for each Raft group.
    leaders: BTreeMap<GroupId, NodeId>,
    table: Option<Arc<TopicImage>>,
    split: Option<(Split, SplitStep)>,
    feed: FeedSession,
    /// The number of requests that have succeeded since the faults stopped.
    served: u64,
}

impl RedisUser {
    #[must_use]
    pub fn new(role: RedisRole, name: u64, load: RedisLoad) -> Self {
        let leaders = BTreeMap::new();
        Self {
            role,
            name,
            load,
            tag: 0,
            in_flight: None,
            leaders,
            table: None,
            split: None,
            feed: FeedSession::default(),
            served: 0,
        }
    }

    /// Returns whether the client has been served since the faults stopped.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        match self.role {
            RedisRole::Writer | RedisRole::Listener(_) => self.served > 0,
            RedisRole::Reader => self.served > self.load.tags,
            RedisRole::Splitter => true,
        }
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self.role != RedisRole::Splitter && self.is_done() {
            return;
        }

        if self
            .in_flight
            .is_none_or(|(.., since)| since + around.timeout <= around.now)
        {
            if self.table.is_none() || around.faults_ended || around.rng.hit(Odds::percent(25)) {
                self.table.clone_from(&around.redis_table);
            }
            self.tag += 1;
            self.in_flight = None;

            let Some((group, ask)) = self
                .table
                .clone()
                .and_then(|table| self.next_request(&table, around))
            else {
                return output.wake_at(around.now + self.load.pause * 4);
            };

            let follows = self.role != RedisRole::Reader || around.rng.coin();
            let to = around.node_or_any(self.leaders.remove(&group).filter(|_| follows));
            self.in_flight = Some((to, group, around.now));
            output.calls.push(Call {
                tag: self.tag,
                to,
                ask,
            });
        }

        output.wake_at(around.now + around.timeout);
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        response: Option<Response>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        let Some((node, group, _)) = self.in_flight.take_if(|_| tag == self.tag) else {
            return;
        };

        let is_answered = matches!(
            response,
            Some(
                Response::Region(Ok(_))
                    | Response::Shard(OutReply::Shard(Reply::Controller(Ok(_))))
            )
        );

        let mut pause = around.rng.around(self.load.pause / 8);
        match response {
            Some(Response::Region(Ok(outcome))) if matches!(self.role, RedisRole::Listener(_)) => {
                let has_popped = self.feed.advance(&outcome);
                self.served += u64::from(around.faults_ended && has_popped);
                pause *= if around.faults_ended { 1 } else { 8 };
            }
            Some(Response::Region(Ok(Outcome::Replies(replies)))) => {
                self.served += u64::from(around.faults_ended && !replies.replies.is_empty());
                pause *= if around.faults_ended { 1 } else { 8 };
            }
            Some(Response::Region(Ok(outcome))) => {
                self.split = self
                    .split
                    .take()
                    .map(|(split, _)| (split.clone(), SplitStep::after(&split, outcome)));
            }
            // A failed step is repeated at another node, or the split is probed again.
            _ if is_answered || around.rng.hit(Odds::percent(10)) => self.split = None,
            _ => {}
        }

        self.leaders.extend(is_answered.then_some((group, node)));
        output.wake_at(around.now + pause.max(Duration::from_millis(1)));
    }

    fn next_request(
        &mut self,
        table: &TopicImage,
        around: &mut ClientEnv<'_>,
    ) -> Option<(GroupId, Request)> {
        let map = RegionMap::of(&table.configs);
        let sweeps = self.role == RedisRole::Reader && around.faults_ended;
        let hash_tag = if sweeps {
            self.served
        } else {
            around.rng.between(0, self.load.tags)
        };
        let slot = slot_of(hash_tag.to_string().as_bytes());

        let to_region = |partition: PartitionIndex, operation, intent| {
            let group = table.partitions[partition.0 as usize].group;
            Some((
                group,
                Request::Region(Box::new(RegionCall {
                    group,
                    operation,
                    intent,
                })),
            ))
        };

        let to_controller = |slot, phase| {
            let command = ControllerCommand::SplitRegion {
                name: table.name.clone(),
                id: table.id,
                slot,
                phase,
            };
            Some((GroupId::METADATA, Request::Controller(command)))
        };

        if let RedisRole::Listener(own_tag) = self.role {
            let (partition, operation) = self.feed.next_request(&map, own_tag);
            return to_region(partition, operation, None);
        }

        if self.role != RedisRole::Splitter {
            // Some requests go to the target of a running split, which must not serve the slot before it is complete.
            let target = map
                .split_of(map.owner(slot).partition)
                .filter(|_| around.rng.hit(Odds::percent(30)));
            let token = (self.role == RedisRole::Writer).then_some(self.name << 32 | self.tag);
            let intent = RedisIntent { hash_tag, token };
            let commands = redis_commands::request(intent, self.load.has_expiry, around.rng);
            let partition = target.map_or(map.owner(slot).partition, |split| split.target);
            return to_region(partition, Operation::Commands(commands), Some(intent));
        }

        if self.split.is_none() {
            self.split = around
                .rng
                .pick(map.splits())
                .map(|split| (split.clone(), SplitStep::probe()));
        }

        match self.split.clone() {
            Some((split, SplitStep::AskSource(operation))) => {
                to_region(split.source, operation, None)
            }
            Some((split, SplitStep::AskTarget(operation))) => {
                to_region(split.target, operation, None)
            }
            Some((split, SplitStep::Commit)) => {
                to_controller(split.slots.start, SplitPhase::Commit)
            }
            Some((_, SplitStep::Wait)) => self.split.take().and(None),
            None if around.faults_ended || table.partitions.len() >= REGIONS_MAX => None,
            None => {
                to_controller(slot, SplitPhase::Begin).filter(|_| around.rng.hit(Odds::percent(25)))
            }
        }
    }
}

const REGIONS_MAX: usize = 4;
