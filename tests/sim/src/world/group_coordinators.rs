//! Connects the consumer group coordinators to their clients and to the checkers.

use crate::clients::group_member::TOPIC;
use std::collections::BTreeMap;
use std::time::Duration;

use raftline_coordinators::consumer_groups::Groups;
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::consumer_groups::types::{
    Answer, GroupRequest, GroupResponse, OffsetFetch,
};
use raftline_machines::machine::RuntimeConfig;
use raftline_machines::runtime::RuntimeEvent;
use raftline_proto::ids::{GroupId, PartitionIndex};
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::RequestId;

use super::client_traffic::REPORTER;
use super::machines::{HostedMachine, Machines, Simulated};
use super::requests::{GroupCommit, Requester};
use super::{Step, World};
use crate::clients::{Call, Request, Response};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::Process;
use crate::plan::{Grouping, Plan};
use crate::trace::Place;

impl Simulated for Groups {
    fn running(machines: &mut Machines) -> &mut BTreeMap<GroupId, HostedMachine<Self>> {
        &mut machines.groups
    }

    fn is_bound_to(topic: &TopicImage) -> bool {
        topic.name == GROUPS.name
    }

    fn create(
        plan: &Plan,
        _: &MetadataImage,
        _: PartitionIndex,
        _: &Machines,
    ) -> Option<(Self, RuntimeConfig)> {
        let config = config(plan.grouping?);
        let pace = config.runtime_config();
        Some((Self::new(config), pace))
    }

    fn respond(world: &mut World, life: Life, request: RequestId, answer: Answer) {
        world.respond_to_member(life, request, answer);
    }

    fn mark(world: &mut World, event: &RuntimeEvent) {
        match event {
            RuntimeEvent::Leads { restored: 1.., .. } => world.mark(Mark::GroupsRestored),
            RuntimeEvent::Leads { records: 1.., .. } => world.mark(Mark::GroupsTakenOver),
            RuntimeEvent::CannotWrite { .. } => world.mark(Mark::GroupsRefused),
            _ => {}
        }
    }

    /// Reports the committed state of a coordinator that leads its partition.
    fn inspect(world: &mut World, life: Life, of: GroupId) {
        let Some(runtime) = world.hosted::<Self>(life, of).map(|hosted| &hosted.runtime) else {
            return;
        };
        let Some(term) = runtime.leads_in() else {
            return;
        };

        let records: Vec<_> = runtime.machine().records().collect();
        world.judge.fact(&Fact::Groups {
            life,
            of,
            term,
            records: &records,
        });
    }
}

impl World {
    /// Reports the ends to which a group coordinator with this metadata may lower offsets.
    pub(super) fn report_consumed_setbacks(&mut self, image: &MetadataImage) {
        let Some(topic) = image.topics.named(TOPIC) else {
            return;
        };

        for (record, partition) in topic.partitions.iter().zip(0..) {
            for setback in record.changes.iter().flat_map(|changes| &changes.setbacks) {
                let end = setback.end.0.cast_signed();
                self.judge
                    .fact(&Fact::ConsumedLogSetBack { partition, end });
            }
        }
    }

    /// Handles a client's consumer group request. A node that does not lead responds with `NotCoordinator`.
    pub(super) fn ask_coordinator(&mut self, life: Life, id: RequestId, request: GroupRequest) {
        self.trace(Place::on(life.node), "asked", id.0, || {
            format!("{request:?}")
        });

        if let GroupRequest::OffsetFetch(fetch) = &request {
            self.judge.fact(&Fact::GroupFetchAsked {
                request: id,
                group: &fetch.group,
            });
        }

        let freshness = request.freshness();
        self.ask_machine::<Groups>(life, id, request, freshness);
    }

    /// Sends a coordinator's response, if the request is still pending.
    fn respond_to_member(&mut self, life: Life, request: RequestId, answer: Answer) {
        let Some(asker) = self.take_pending(request) else {
            return;
        };

        self.trace(Place::on(life.node), "answered", request.0, || {
            format!("{answer:?}")
        });

        let (number, tag, commits) = match asker {
            Requester::Client {
                number,
                tag,
                commits,
            } => (number, tag, commits),
            Requester::Relay(relay) => return self.relay_group_answer(*relay, answer),
            Requester::Machine { .. }
            | Requester::Share(_)
            | Requester::FinalRead(_)
            | Requester::Task(_)
            | Requester::Link => return,
        };

        if let (Some(commit), Ok(GroupResponse::Partitions(outcomes))) = (&commits, &answer)
            && outcomes.iter().all(|outcome| outcome.error.is_none())
        {
            self.mark(Mark::GroupCommitted);
            let GroupCommit {
                group,
                partition,
                offset,
                ..
            } = commit;
            let partition = *partition;
            let offset = *offset;

            self.trace(
                Place::on(life.node),
                "committed",
                offset.cast_unsigned(),
                || format!("{offset} of partition {partition} by group {group}"),
            );
            self.judge.fact(&Fact::GroupCommitted {
                life,
                request,
                group,
                partition,
                offset,
            });

            self.ask_deposed(life, group);
        }

        if let Ok(GroupResponse::Offsets(offsets)) = &answer {
            let offsets: Vec<_> = offsets
                .iter()
                .map(|it| (it.topic_partition.partition, it.offset))
                .collect();
            self.judge.fact(&Fact::GroupFetched {
                life,
                request,
                offsets: &offsets,
            });
        }

        self.send_back(number, life.node, tag, Some(Response::Group(answer)));
    }

    /// Fetches a consumer group's offsets from every leading coordinator other than `successor`. Those coordinators
    /// have not yet noticed that they were replaced, and the check is that they do not return stale offsets.
    fn ask_deposed(&mut self, successor: Life, group: &str) {
        let leads = |it: &Process| {
            it.machines
                .groups
                .values()
                .any(|hosted| hosted.runtime.leads_in().is_some())
        };

        let others = self.nodes.values().filter_map(|node| node.process.as_ref());
        for process in others.filter(|it| it.life != successor && leads(it)) {
            let fetch = OffsetFetch {
                group: group.to_owned(),
                member_id: None,
                member_epoch: -1,
                partitions: None,
                require_stable: false,
            };
            let ask = Request::Group(Box::new(GroupRequest::OffsetFetch(fetch)));
            let call = Box::new(Call {
                tag: u64::MAX,
                to: process.life.node,
                ask,
            });

            self.heap.push(
                self.heap.now(),
                Step::Request {
                    client: REPORTER,
                    call,
                    straggles: false,
                },
            );
        }
    }
}

/// Returns coordinator settings whose timeouts suit the length of a run.
fn config(grouping: Grouping) -> GroupsConfig {
    GroupsConfig {
        session_timeout_min: Duration::ZERO,
        initial_rebalance_delay: Duration::ZERO,
        commit_timeout: grouping.session / 2,
        consumer_session_timeout: grouping.session,
        consumer_heartbeat_interval: grouping.heartbeats,
        snapshot_after: grouping.snapshot_after,
        ..GroupsConfig::default()
    }
}
