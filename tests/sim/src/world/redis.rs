//! Connects the regions of a sharded Redis table to their clients and to the checker, and fails leaders at each step
//! of a split.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftline_lua::LuaEngine;
use raftline_machines::machine::RuntimeConfig;
use raftline_machines::runtime::RuntimeEvent;
use raftline_proto::ids::{GroupId, PartitionIndex, TopicId};
use raftline_proto::redis::feed_event::Event;
use raftline_proto::time::Monotonic;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::regions::RegionMap;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_shard::types::{ControllerCommand, RequestId, SplitPhase};
use raftline_tables::redis::split::SCAN_ENDED;
use raftline_tables::redis::{Operation, Outcome, Region, RegionAnswer, freshness};
use raftline_tables::tables::MemoryBudget;

use super::machines::{HostedMachine, Machines, Simulated};
use super::requests::Requester;
use super::tables::table_creation;
use super::{Step, World};
use crate::clients::redis_user::{RedisRole, RedisUser, RegionCall};
use crate::clients::{Client, Response};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::plan::Plan;
use crate::random::Odds;
use crate::trace::Place;

pub(super) const REDIS_TOPIC: TopicId = TopicId(1003);

/// A hash tag in slot 0, which stays in the region that has the channels.
const FIRST_SLOT_TAG: u64 = 3560;

impl Simulated for Region {
    fn running(machines: &mut Machines) -> &mut BTreeMap<GroupId, HostedMachine<Self>> {
        &mut machines.regions
    }

    fn is_bound_to(topic: &TopicImage) -> bool {
        topic.id == REDIS_TOPIC
    }

    fn create(
        plan: &Plan,
        _: &MetadataImage,
        partition: PartitionIndex,
        _: &Machines,
    ) -> Option<(Self, RuntimeConfig)> {
        let region = Self::new(partition, Arc::new(MemoryBudget::new(u64::MAX)))
            .with_engine(Box::<LuaEngine>::default())
            .with_page_bytes(plan.upkeep.redis?.page_bytes);
        Some((
            region,
            RuntimeConfig {
                append_timeout: plan.load.patience / 2,
                snapshot_after: u64::MAX,
            },
        ))
    }

    fn respond(world: &mut World, life: Life, request: RequestId, answer: RegionAnswer) {
        let Some(Requester::Client { number, tag, .. }) = world.take_pending(request) else {
            return;
        };

        world.trace(Place::on(life.node), "answered", request.0, || {
            format!("{answer:?}")
        });

        match &answer {
            Ok(Outcome::Replies(replies)) if replies.replies.is_empty() => {
                world.mark(Mark::SlotNotOwned)
            }
            Ok(Outcome::Page(page)) if page.next.is_none() => world.mark(Mark::SplitRestarted),
            Ok(Outcome::Events(feed)) => {
                for item in &feed.events {
                    match item.event {
                        Some(Event::Publication(_)) => world.mark(Mark::FeedDelivered),
                        Some(Event::Wake(_)) => world.mark(Mark::WaiterWoken),
                        Some(Event::Invalidation(_) | Event::Updated(_)) | None => {}
                    }
                }
            }
            _ => {}
        }

        world.judge.fact(&Fact::RedisAnswered {
            life,
            request,
            answer: &answer,
        });
        world.send_back(number, life.node, tag, Some(Response::Region(answer)));
    }

    fn mark(world: &mut World, event: &RuntimeEvent) {
        // The digest would hide a wrong copy from the checker, by starting the copy again.
        if matches!(event, RuntimeEvent::Anomaly(_)) {
            world.judge.fact(&Fact::NotLive {
                what: "a split's copy differs from its source",
            });
        }
    }
}

impl World {
    pub(super) fn redis_creation(&self, replication: u32) -> Option<ControllerCommand> {
        let tombstone_ms = self.plan.upkeep.redis?.tombstone_ms;
        Some(table_creation(
            (REDIS_TOPIC, "redis"),
            TableKind::ShardedRedis,
            replication,
            tombstone_ms,
        ))
    }

    pub(super) fn add_redis_users(&mut self) {
        let Some(load) = self.plan.upkeep.redis else {
            return;
        };
        let roles = [RedisRole::Writer, RedisRole::Reader, RedisRole::Splitter];
        let listeners = [FIRST_SLOT_TAG, 0].map(RedisRole::Listener);

        for (role, name) in roles.into_iter().chain(roles).chain(listeners).zip(1..) {
            self.add_client(Client::RedisUser(Box::new(RedisUser::new(
                role, name, load,
            ))));
        }
    }

    pub(super) fn ask_region(&mut self, life: Life, request: RequestId, call: RegionCall) {
        let RegionCall {
            group,
            operation,
            intent,
        } = call;
        self.trace(Place::at(life.node, group), "asked", request.0, || {
            format!("{operation:?}")
        });

        if let Some(intent) = intent {
            self.judge.fact(&Fact::RedisAsked { request, intent });
        }

        if let Operation::Poll(poll) = &operation {
            self.judge.fact(&Fact::RedisPolled {
                request,
                received: poll.received,
            });
        }

        let step = match &operation {
            Operation::Poll(_) | Operation::Update(_) => None,
            Operation::Export(export)
                if export.after.is_some_and(|it| it.collection == SCAN_ENDED) =>
            {
                Some(Mark::SplitFenceFailed)
            }
            Operation::Export(_) => Some(Mark::SplitExportFailed),
            Operation::Import(import) => import.page.as_ref().map(|page| match page.digest {
                Some(_) => Mark::SplitCompletionFailed,
                None => Mark::SplitImportFailed,
            }),
            Operation::Commands(_) | Operation::Usage(_) => {
                let is_cleaning = self
                    .hosted::<Region>(life, group)
                    .is_some_and(|it| it.runtime.machine().usage().has_garbage);
                is_cleaning.then_some(Mark::SplitCleanupFailed)
            }
        };

        if let Some(step) = step {
            self.maybe_fail_split(life, group, step);
        }

        let freshness = freshness(&operation);
        self.ask_machine_of::<Region>(life, Some(group), request, operation, freshness);
    }

    /// Notes a command for the controller, which may be the last step of a split.
    pub(super) fn note_split_command(&mut self, life: Life, command: &ControllerCommand) {
        if matches!(
            command,
            ControllerCommand::SplitRegion {
                phase: SplitPhase::Commit,
                ..
            }
        ) {
            self.maybe_fail_split(life, GroupId::METADATA, Mark::SplitCommitFailed);
        }
    }

    /// Describes a split that is still running, or a replica that has not reached its region's final state.
    pub(super) fn unsettled_region(&self) -> Option<String> {
        let map = RegionMap::of(&self.users.image().topics.get(REDIS_TOPIC)?.configs);
        if let Some(split) = map.splits().first() {
            return Some(format!("{split:?} has not ended"));
        }

        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let mut digests = BTreeMap::new();
        let all = processes.flat_map(|it| {
            it.machines
                .regions
                .iter()
                .map(|(group, hosted)| (it.life, *group, hosted))
        });

        all.filter(|(life, group, _)| self.views.contains_key(&(life.node, *group))).find_map(
            |(life, group, hosted)| {
                let applied = hosted.runtime.applied();
                let end = self.judge.checks.ledger().next_offset(group);
                let region = hosted.runtime.machine();
                let usage = hosted.runtime.machine().usage();
                let is_equal = *digests.entry(group).or_insert(region.digest()) == region.digest();

                (applied != Some(end)
                    || !is_equal
                    || usage.has_garbage
                    || region.has_orphans()
                    || usage.expiring_keys > 0)
                    .then(|| {
                        format!("{life}'s region {group} has applied {applied:?} of {end}, and has {usage:?}")
                    })
            },
        )
    }

    /// Sometimes fails the leader that performs a step of a split, shortly before or after the step commits.
    fn maybe_fail_split(&mut self, life: Life, group: GroupId, step: Mark) {
        let Some(load) = self.plan.upkeep.redis else {
            return;
        };

        let leads = self
            .views
            .get(&(life.node, group))
            .is_some_and(|view| view.leads);
        let is_allowed =
            self.faults_ended_at.is_none() && self.heap.now() > Monotonic::ZERO + self.plan.grace;

        // A split has many steps of the other kinds, but only one of each of these.
        let is_single = matches!(step, Mark::SplitCompletionFailed | Mark::SplitCommitFailed);
        if leads
            && is_allowed
            && load.fails_leaders
            && self.rng.hit(Odds::percent(if is_single { 50 } else { 5 }))
        {
            self.mark(step);
            let at = self.heap.now() + self.rng.span(Duration::ZERO, Duration::from_millis(10));
            self.heap.push(at, Step::FailLeader(life, group));
        }
    }
}
