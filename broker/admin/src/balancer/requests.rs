//! Answers operators' requests on the controller's broker.

use super::BalancerService;
use super::descriptions::{self, ids};
use super::limits::{QUEUE_WAIT, UPDATE_ATTEMPTS};
use crate::OperationError;
use raftline_balancer::plan::Task;
use raftline_balancer::status::RebalanceState;
use raftline_proto::balancer::{BalancerSettings, BalancerState};
use raftline_proto::balancer_api as api;
use raftline_proto::balancer_api::plan_request::Task as TaskKind;
use raftline_proto::ids::NodeId;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{BalancerCommand, ControllerCommand};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

impl BalancerService {
    /// Returns the balancer's settings and progress.
    pub(crate) async fn describe(
        &self,
        request: api::DescribeRequest,
    ) -> Result<api::DescribeResponse, OperationError> {
        let driver = self.own_driver()?;

        // The metadata is read first, so that the status includes the end of a rebalance that it shows as ended.
        let image = self.broker.view.image();
        Ok(descriptions::description(
            self.node,
            &image,
            &self.alive(),
            &driver.status(),
            &request,
        ))
    }

    /// Returns the moves for a task.
    pub(crate) async fn plan(
        &self,
        request: api::PlanRequest,
    ) -> Result<api::PlanResponse, OperationError> {
        let driver = self.own_driver()?;
        let task = task(&request, &self.broker.view.image())?;

        let _turn = take_turn(&driver.previews).await?;
        let unreported = self.refresh_reports(&driver).await;

        let preview = self.with_balancer(&driver, move |balancer, observation| api::PlanResponse {
            pause: balancer.status().pause.as_ref().map(descriptions::pause),
            unreported: ids(&unreported),
            ..descriptions::plan(&balancer.preview(observation, &task), request.moves_max)
        });
        Ok(preview.await)
    }

    /// Requests a rebalance, unless one is already requested.
    pub(crate) async fn start(&self) -> Result<api::StartResponse, OperationError> {
        let driver = self.own_driver()?;
        self.refresh_reports(&driver).await;

        let now = self.broker.clock.now().wall.0;
        let previous = self
            .update(|state| {
                state.requested_at.get_or_insert(now);
                state.cancelled_at = None;
            })
            .await?;
        tracing::info!(
            event_type = "rebalance_requested",
            "an operator requested a rebalance"
        );

        Ok(api::StartResponse {
            requested_at_ms: previous.requested_at.unwrap_or(now),
            already_requested: previous.requested_at.is_some(),
        })
    }

    /// Cancels the rebalance, and delays the automatic mode for one cooldown.
    pub(crate) async fn cancel(&self) -> Result<api::CancelResponse, OperationError> {
        let status = self.own_driver()?.status();
        let is_running = status
            .rebalance
            .as_ref()
            .is_some_and(|rebalance| rebalance.state == RebalanceState::Running);

        let now = self.broker.clock.now().wall.0;
        let previous = self
            .update(|state| {
                state.requested_at = None;
                state.cancelled_at = Some(now);
            })
            .await?;
        tracing::info!(
            event_type = "rebalance_cancelled",
            "an operator cancelled the rebalance"
        );

        Ok(api::CancelResponse {
            was_running: is_running || previous.requested_at.is_some(),
        })
    }

    /// Changes the settings and the drained brokers.
    pub(crate) async fn configure(
        &self,
        request: api::ConfigureRequest,
    ) -> Result<api::ConfigureResponse, OperationError> {
        self.update(|state| configure(state, &request, &self.broker.view.image()))
            .await?;
        let changes = changed_fields(&request);
        tracing::info!(event_type = "balancer_configured", %changes, "an operator configured the balancer");

        let image = self.broker.view.image();
        Ok(api::ConfigureResponse {
            settings: Some(descriptions::settings(&image.balancer.settings)),
            drained: ids(&image.balancer.drained),
        })
    }

    /// Changes the balancer's state in the metadata, and causes a tick. Returns the previous state.
    async fn update(
        &self,
        change: impl Fn(&mut BalancerState),
    ) -> Result<BalancerState, OperationError> {
        let driver = self.own_driver()?;
        let _turn = take_turn(&driver.updates).await?;

        for _ in 0..UPDATE_ATTEMPTS {
            let expected = BalancerState::clone(&self.broker.view.image().balancer);
            let mut state = expected.clone();
            change(&mut state);

            let command = ControllerCommand::Balancer(BalancerCommand::Update {
                expected: expected.clone(),
                state,
            });
            let result = Box::pin(self.broker.cluster.execute_locally(command)).await;
            driver.wake.notify_one();

            match result {
                Ok(_) => return Ok(expected),
                Err(_) if *self.broker.view.image().balancer != expected => {}
                Err(refused) => return Err(refused.into()),
            }
        }

        Err(busy())
    }
}

/// Returns the fields that a request sets, for the audit log.
pub(crate) fn changed_fields(request: &api::ConfigureRequest) -> Value {
    let mut changes = json!(request);
    if let Value::Object(fields) = &mut changes {
        fields.retain(|_, value| !value.is_null());
    }

    changes
}

/// Applies a request to the state. The controller validates the result.
fn configure(state: &mut BalancerState, request: &api::ConfigureRequest, image: &MetadataImage) {
    let old = state.settings;
    state.settings = BalancerSettings {
        is_automatic: request.automatic.unwrap_or(old.is_automatic),
        report_interval: request
            .report_interval_ms
            .map_or(old.report_interval, Duration::from_millis),
        replace_after: request
            .replace_after_ms
            .map_or(old.replace_after, Duration::from_millis),
        cooldown: request
            .cooldown_ms
            .map_or(old.cooldown, Duration::from_millis),
        usage_percent_max: request.usage_percent_max.unwrap_or(old.usage_percent_max),
        traffic_min: request.traffic_min.unwrap_or(old.traffic_min),
        copies_per_broker: request.copies_per_broker.unwrap_or(old.copies_per_broker),
    };

    if request.automatic == Some(true) {
        state.cancelled_at = None;
    }

    // A broker that was removed with its replicas can still be drained, but needs no mark.
    state.drained.extend(request.mark_drained.map(NodeId));
    state
        .drained
        .retain(|node| Some(node.0) != request.unmark_drained && image.brokers.contains_key(node));
}

fn task(request: &api::PlanRequest, image: &MetadataImage) -> Result<Task, OperationError> {
    let node = NodeId(request.broker);
    let topic = &request.topic;

    match TaskKind::try_from(request.task) {
        Ok(TaskKind::Unspecified | TaskKind::Rebalance) => Ok(Task::Rebalance),
        Ok(TaskKind::Add) if !image.brokers.contains_key(&node) => Err(OperationError::NotFound(
            format!("broker {node} is not in the cluster"),
        )),
        Ok(TaskKind::Add) => Ok(Task::Add(node)),
        Ok(TaskKind::Drain) => Ok(Task::Drain(node)),
        Ok(TaskKind::Replicate) if image.topics.named(topic).is_none() => Err(
            OperationError::NotFound(format!("topic {topic} does not exist")),
        ),
        Ok(TaskKind::Replicate) if request.replicas == 0 => Err(OperationError::Invalid(
            "a partition needs at least one replica".to_owned(),
        )),
        Ok(TaskKind::Replicate) => Ok(Task::Replicate {
            topic: topic.clone(),
            count: request.replicas as usize,
        }),
        Err(_) => Err(OperationError::Invalid(format!(
            "the controller does not know task {}",
            request.task
        ))),
    }
}

async fn take_turn(queue: &Mutex<()>) -> Result<MutexGuard<'_, ()>, OperationError> {
    timeout(QUEUE_WAIT, queue.lock()).await.map_err(|_| busy())
}

fn busy() -> OperationError {
    OperationError::Unavailable("the balancer is busy with other requests: try again".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_set_fields_are_changed_and_audited() {
        let request = api::ConfigureRequest {
            traffic_min: Some(0),
            mark_drained: Some(9),
            ..<_>::default()
        };
        let mut state = BalancerState::default();
        configure(&mut state, &request, &MetadataImage::default());

        assert_eq!(
            state.settings,
            BalancerSettings {
                traffic_min: 0,
                ..<_>::default()
            }
        );
        assert!(state.drained.is_empty(), "broker 9 is unknown");
        assert_eq!(
            changed_fields(&request),
            json!({ "traffic_min": 0, "mark_drained": 9 })
        );
    }
}
