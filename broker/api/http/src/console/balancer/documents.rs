//! The JSON of the console's balancer page.

use crate::limits::OBSTACLES_SHOWN_MAX;
use raftline_proto::balancer_api as pb;
use serde::Serialize;

/// The balancer's mode and activity.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct BalancerState {
    automatic: bool,
    /// Whether an operator's rebalance is unfinished. It may not be planned yet.
    requested: bool,
    delay: Option<String>,
    drained: Vec<u32>,
    brokers: Vec<Forecast>,
    rebalance: Option<Rebalance>,
    #[serde(flatten)]
    caveats: Caveats,
}

/// The result of a dry run.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct RebalancePreview {
    unreported: Vec<u32>,
    #[serde(flatten)]
    plan: Plan,
    #[serde(flatten)]
    caveats: Caveats,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Rebalance {
    started_at: i64,
    requested: bool,
    state: String,
    moves_done: u64,
    bytes_done: u64,
    #[serde(flatten)]
    plan: Plan,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "RebalancePlan"))]
pub(super) struct Plan {
    moves: Vec<Move>,
    moves_total: u64,
    bytes_total: u64,
    brokers: Vec<Forecast>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Caveats {
    pause: Option<String>,
    obstacles: Vec<String>,
    obstacles_total: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Move {
    /// Empty if the user may not describe the topic.
    topic: String,
    partition: u32,
    from: Vec<u32>,
    to: Vec<u32>,
    bytes: u64,
    reason: String,
    state: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Forecast {
    node: u32,
    liveness: String,
    before: Load,
    after: Load,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Load {
    replicas: u64,
    leaders: u64,
    traffic: u64,
    disk: Usage,
    memory: Usage,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Usage {
    used: u64,
    /// Zero if unknown or unlimited.
    limit: u64,
}

impl From<pb::DescribeResponse> for BalancerState {
    fn from(state: pb::DescribeResponse) -> Self {
        Self {
            automatic: state.settings.is_some_and(|settings| settings.automatic),
            requested: state.requested_at_ms.is_some(),
            delay: state.delay.map(|delay| delay.text),
            drained: state.drained,
            brokers: convert_all(state.brokers),
            rebalance: state.rebalance.map(Rebalance::from),
            caveats: Caveats::new(state.pause, state.obstacles, state.obstacles_total),
        }
    }
}

impl From<pb::PlanResponse> for RebalancePreview {
    fn from(plan: pb::PlanResponse) -> Self {
        Self {
            unreported: plan.unreported,
            plan: Plan {
                moves: convert_all(plan.moves),
                moves_total: plan.moves_total,
                bytes_total: plan.bytes_total,
                brokers: convert_all(plan.brokers),
            },
            caveats: Caveats::new(plan.pause, plan.obstacles, plan.obstacles_total),
        }
    }
}

impl From<pb::Rebalance> for Rebalance {
    fn from(rebalance: pb::Rebalance) -> Self {
        Self {
            started_at: rebalance.started_at_ms,
            requested: rebalance.requested,
            state: rebalance.state,
            moves_done: rebalance.moves_done,
            bytes_done: rebalance.bytes_done,
            plan: Plan {
                moves: convert_all(rebalance.moves),
                moves_total: rebalance.moves_total,
                bytes_total: rebalance.bytes_total,
                brokers: convert_all(rebalance.brokers),
            },
        }
    }
}

impl Caveats {
    fn new(pause: Option<pb::Pause>, obstacles: Vec<pb::Obstacle>, obstacles_total: u64) -> Self {
        let shown = obstacles.into_iter().take(OBSTACLES_SHOWN_MAX);

        Self {
            pause: pause.map(|pause| pause.text),
            obstacles: shown.map(|obstacle| obstacle.text).collect(),
            obstacles_total,
        }
    }
}

impl From<pb::Move> for Move {
    fn from(step: pb::Move) -> Self {
        Self {
            topic: step.topic,
            partition: step.partition,
            from: step.from,
            to: step.to,
            bytes: step.bytes,
            reason: step.reason_text,
            state: step.state,
        }
    }
}

impl From<pb::BrokerForecast> for Forecast {
    fn from(forecast: pb::BrokerForecast) -> Self {
        Self {
            node: forecast.broker,
            liveness: forecast.liveness,
            before: forecast.before.unwrap_or_default().into(),
            after: forecast.after.unwrap_or_default().into(),
        }
    }
}

impl From<pb::BrokerLoad> for Load {
    fn from(load: pb::BrokerLoad) -> Self {
        Self {
            replicas: load.replicas,
            leaders: load.leaders,
            traffic: load.traffic,
            disk: Usage {
                used: load.disk_used_bytes,
                limit: load.disk_limit_bytes,
            },
            memory: Usage {
                used: load.memory_used_bytes,
                limit: load.memory_limit_bytes,
            },
        }
    }
}

fn convert_all<Message, Document: From<Message>>(messages: Vec<Message>) -> Vec<Document> {
    messages.into_iter().map(Document::from).collect()
}
