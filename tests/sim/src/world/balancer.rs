//! Runs a balancer on each node that believes that it is the controller, as the broker's service does.

mod disturbances;
mod reachability;
mod reports;
mod scenarios;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use raftline_balancer::plan::Move;
use raftline_balancer::report::Reports;
use raftline_balancer::{Action, Balancer, Observation};
use raftline_executor::payload::OutReply;
use raftline_proto::balancer::{BalancerState, MoveReason};
use raftline_proto::ids::{GroupId, NodeId, Term, TopicId};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{BalancerCommand, ControllerCommand, ControllerReply, Event, Reply};

use super::World;
use super::tasks::Runtime;
use crate::clients::topic_admin::FIRST_EXTRA_TOPIC;
use crate::facts::balancer::BalancerFact;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::Node;
use crate::plan::BalancerLoad;
use crate::trace::Place;

/// The balancers and their environment. It stays empty in a run without a balancer.
#[derive(Default)]
pub(super) struct Balancing {
    drivers: BTreeMap<Controller, Driver>,
    reporters: BTreeMap<Life, reports::Reporter>,
    load: reports::SyntheticLoad,
    /// The time since which each pair of running nodes has been connected.
    connected_since: BTreeMap<(Life, Life), Monotonic>,
    /// The node that must not restart yet.
    pub held_down: Option<NodeId>,
}

/// A process that believes that it is the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Controller {
    term: Term,
    life: Life,
}

/// The state of one controller term.
#[derive(Default)]
struct Driver {
    balancer: Balancer,
    reports: Reports,
    /// The error of the node's wall clock, or `None` once that clock has jumped.
    wall_skew: Option<i64>,
}

impl World {
    /// Starts the balancer's tasks, if the run has a balancer.
    pub(super) fn start_balancing(&mut self) {
        let Some(load) = self.plan.upkeep.balancer else {
            return;
        };

        self.balancing.load.traffic_seed = self.rng.any();
        self.spawn(None, supervise(self.tasks.runtime.clone(), load));

        if load.scenario.is_none() {
            self.start_disturbances(load);
        }
    }

    /// Returns the commands that create the spare partitions and turn the automatic mode on.
    pub(super) fn balancer_setup(&self, replication: u32) -> Vec<ControllerCommand> {
        let Some(load) = self.plan.upkeep.balancer else {
            return Vec::new();
        };

        vec![
            ControllerCommand::CreateTopic {
                id: SPARE_TOPIC,
                name: "spare".to_owned(),
                partitions: Some(load.spare_partitions),
                replication: Some(replication),
                configs: [(
                    "segment.bytes".to_owned(),
                    self.plan.segment_bytes.to_string(),
                )]
                .into(),
                assignment: Vec::new(),
            },
            ControllerCommand::Balancer(BalancerCommand::Update {
                expected: BalancerState::default(),
                state: BalancerState {
                    settings: load.settings,
                    ..BalancerState::default()
                },
            }),
        ]
    }

    pub(super) fn lives(&self) -> Vec<Life> {
        self.nodes.values().filter_map(Node::life).collect()
    }

    fn published_image(&self, life: Life) -> Option<Arc<MetadataImage>> {
        let process = self.nodes[&life.node].process.as_ref();
        process
            .filter(|process| process.life == life)?
            .machines
            .image
            .clone()
    }

    fn is_controller(&mut self, controller: Controller) -> bool {
        self.leads_in(controller.life, GroupId::METADATA) == Some(controller.term)
    }

    /// Starts a balancer for each new controller, and drops those of deposed controllers.
    fn follow_controllers(&mut self) {
        let mut earlier = std::mem::take(&mut self.balancing.drivers);

        for life in self.lives() {
            let Some(term) = self.leads_in(life, GroupId::METADATA) else {
                continue;
            };

            let controller = Controller { term, life };
            let driver = earlier.remove(&controller).unwrap_or_else(|| {
                self.spawn(Some(life), drive(self.tasks.runtime.clone(), controller));
                Driver {
                    wall_skew: Some(self.nodes[&life.node].wall_skew),
                    ..Driver::default()
                }
            });
            self.balancing.drivers.insert(controller, driver);
        }
    }

    /// Returns the balancer's decisions and the time until its next tick, or `None` if its term has ended.
    fn tick_balancer(&mut self, controller: Controller) -> Option<(Vec<Action>, Duration)> {
        if !self.is_controller(controller) {
            return None;
        }

        let life = controller.life;
        let now = self.clocks(life)?;
        let image = self.published_image(life)?;
        let reporter = self.balancing.reporters.get(&life)?;
        let driver = self.balancing.drivers.get_mut(&controller)?;

        let actions = driver.balancer.tick(&Observation {
            now,
            image: &image,
            alive: &reporter.alive,
            conditions: &reporter.conditions,
            reports: &driver.reports,
        });
        let interval = driver.balancer.tick_interval(&image.balancer.settings);

        driver
            .wall_skew
            .take_if(|skew| *skew != self.nodes[&life.node].wall_skew);
        let wall = driver.wall_skew.map(|_| now.wall);

        for action in &actions {
            self.trace(Place::on(life.node), "balancer", image.applied.0, || {
                format!("{action:?}")
            });

            if let Action::Start(planned) = action {
                self.judge.fact(&Fact::Balancer(BalancerFact::Decided {
                    controller: life.node,
                    at: self.heap.now(),
                    wall,
                    image: &image,
                    planned,
                }));
            }
        }

        Some((actions, interval))
    }

    fn mark_accepted(&mut self, action: &Action) {
        match action {
            Action::Start(planned) => self.mark_move(planned),
            Action::Cancel(_) => self.mark(Mark::MoveCancelled),
            Action::Finish(_) => self.mark(Mark::RebalanceFinished),
            Action::Split { .. } => unreachable!("no report has the traffic of slots"),
        }
    }

    fn mark_move(&mut self, planned: &Move) {
        self.mark(match planned.reason {
            MoveReason::LostReplica => Mark::MovedForLostReplica,
            MoveReason::Rack => Mark::MovedForRack,
            MoveReason::Disk => Mark::MovedForDisk,
            MoveReason::Memory => Mark::MovedForMemory,
            MoveReason::Traffic if planned.targets().next().is_none() => {
                Mark::LeaderMovedForTraffic
            }
            MoveReason::Traffic => Mark::MovedForTraffic,
            MoveReason::Fill => Mark::MovedToFill,
            MoveReason::Operator => unreachable!("a rebalance drains no broker"),
        });
    }
}

/// Follows the elections and sends the reports. Its wake-ups also resume the tasks of processes that were paused.
async fn supervise(runtime: Runtime, load: BalancerLoad) {
    loop {
        runtime
            .with(move |world| {
                world.follow_controllers();
                world.send_load_reports(load.settings.report_interval);
                world.report_reachability();
            })
            .await;
        runtime.sleep(SUPERVISION_PAUSE).await;
    }
}

/// Runs the balancer of one term.
async fn drive(runtime: Runtime, controller: Controller) {
    catch_up(&runtime, controller).await;

    while let Some((actions, interval)) = runtime
        .with(move |world| world.tick_balancer(controller))
        .await
    {
        if !actions.is_empty() {
            let now = runtime.now();
            join_all(
                actions
                    .into_iter()
                    .map(|action| carry_out(&runtime, controller.life, action, now)),
            )
            .await;
            catch_up(&runtime, controller).await;
        }

        runtime.sleep(interval).await;
    }
}

async fn carry_out(runtime: &Runtime, life: Life, action: Action, now: Now) {
    if submit(runtime, life, action.command(now)).await.is_some() {
        runtime
            .with(move |world| world.mark_accepted(&action))
            .await;
    }
}

/// Waits until the process has published every committed change of the metadata, or its term has ended.
async fn catch_up(runtime: &Runtime, controller: Controller) {
    let life = controller.life;

    while runtime
        .with(move |world| world.is_controller(controller))
        .await
    {
        let reply = submit(runtime, life, ControllerCommand::ConfirmMetadata).await;
        let image = runtime.with(move |world| world.published_image(life)).await;
        if let Some(ControllerReply::Through(index)) = reply
            && image.is_some_and(|image| image.applied >= index)
        {
            return;
        }

        runtime.sleep(SUPERVISION_PAUSE).await;
    }
}

/// Sends a command to the process's own controller. Returns `None` if it is rejected or its outcome is unknown.
async fn submit(
    runtime: &Runtime,
    life: Life,
    command: ControllerCommand,
) -> Option<ControllerReply> {
    let event = |request, deadline| Event::ControllerCommand {
        request,
        command: Box::new(command),
        deadline,
    };

    match runtime.ask(life, GroupId::METADATA, event).await? {
        OutReply::Shard(Reply::Controller(outcome)) => outcome.ok(),
        _ => None,
    }
}

/// A topic with such a high id gets no clients.
const SPARE_TOPIC: TopicId = TopicId(FIRST_EXTRA_TOPIC.0 * 2);

const SUPERVISION_PAUSE: Duration = Duration::from_millis(20);
