//! `raftline cluster rebalance` and `raftline cluster balancer` (docs/balancing.md).

mod options;
mod text;

pub use options::{BalancerArgs, RebalanceArgs};

use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::note;
use crate::support::progress::Progress;
use crate::support::timeouts;
use options::Mode;
use raftline_client::{Admin, AdminError, BalancerCallError};
use raftline_proto::balancer_api as pb;
use serde_json::json;
use std::time::Duration;

/// Previews, starts, shows, follows or cancels a rebalance. `--timeout` applies to each request.
pub(super) async fn rebalance(common: &GlobalOptions, args: RebalanceArgs) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let calls = admin.balancer_calls();

    if args.dry_run {
        let plan = calls.plan(&pb::PlanRequest::default()).await?;
        let state = calls.describe(&pb::DescribeRequest::default()).await?;
        return common.print(&text::plan(&plan, &state), &json!(plan));
    }

    if args.cancel {
        let was_running = calls.cancel(&pb::CancelRequest {}).await?.was_running;
        let outcome = if was_running {
            "Cancelled the rebalance. Finished moves stay, and copies that restore lost replicas continue.\n"
        } else {
            "No rebalance was running.\n"
        };

        // The cancellation has succeeded, even if this request fails.
        let state = calls
            .describe(&pb::DescribeRequest::default())
            .await
            .unwrap_or_default();
        return common.print(
            &format!("{outcome}{}", text::suspension(&state)),
            &json!({ "cancelled": was_running }),
        );
    }

    if args.status || args.follow {
        let state = calls.describe(&pb::DescribeRequest::default()).await?;
        if args.follow && is_active(&state) {
            return follow(common, &admin, state.requested_at_ms).await;
        }
        return common.print(&text::rebalance(&state), &json!(state));
    }

    let started = calls.start(&pb::StartRequest {}).await?;
    let outcome = if started.already_requested {
        "A rebalance is already running"
    } else {
        "Started a rebalance"
    };

    if args.no_wait {
        return common.print(
            &format!("{outcome}. Follow it with `raftline cluster rebalance --follow`.\n"),
            &json!({ "requested_at_ms": started.requested_at_ms, "already_requested": started.already_requested }),
        );
    }

    note(&format!(
        "{outcome}. It continues after Ctrl-C; to stop it, run `raftline cluster rebalance --cancel`."
    ));
    follow(common, &admin, Some(started.requested_at_ms)).await
}

/// Changes the given settings. Without any, shows the settings and the balancer's state.
pub(super) async fn configure(common: &GlobalOptions, args: BalancerArgs) -> anyhow::Result<()> {
    let calls = timeouts::bounded(common, common.client())
        .await?
        .admin()
        .balancer_calls();

    if args == BalancerArgs::default() {
        let state = calls.describe(&pb::DescribeRequest::default()).await?;
        return common.print(&text::state(&state), &json!(state));
    }

    let request = pb::ConfigureRequest {
        automatic: args.mode.map(|mode| mode == Mode::On),
        report_interval_ms: args.report_interval,
        replace_after_ms: args.replace_after,
        cooldown_ms: args.cooldown,
        usage_percent_max: args.usage_percent_max,
        traffic_min: args.traffic_min,
        copies_per_broker: args.copies_per_broker,
        ..pb::ConfigureRequest::default()
    };
    let response = calls.configure(&request).await?;
    let settings = response.settings.unwrap_or_default();

    common.print(
        &text::settings(&settings, &response.drained),
        &json!({ "settings": settings, "drained": response.drained }),
    )
}

/// Warns of each broker that a plan fills beyond the usage limit.
pub(super) async fn warn_of_overfilling(admin: &Admin, forecasts: &[pb::BrokerForecast]) {
    if forecasts.is_empty() {
        return;
    }

    if let Ok(state) = admin
        .balancer_calls()
        .describe(&pb::DescribeRequest::default())
        .await
        && let Some(settings) = state.settings
    {
        for warning in text::overfilling(forecasts, settings.usage_percent_max) {
            note(&warning);
        }
    }
}

/// Stops the balancer from moving replicas to a broker.
pub(super) async fn mark_drained(admin: &Admin, node: u32) {
    let request = pb::ConfigureRequest {
        mark_drained: Some(node),
        ..pb::ConfigureRequest::default()
    };

    if let Some(error) = change_mark(admin, &request).await {
        note(&format!(
            "warning: the balancer may move replicas back to broker {node}. Cause: {error}"
        ));
    }
}

/// Lets the balancer move replicas to a broker again.
pub(super) async fn unmark_drained(admin: &Admin, node: u32) {
    let request = pb::ConfigureRequest {
        unmark_drained: Some(node),
        ..pb::ConfigureRequest::default()
    };

    if let Some(error) = change_mark(admin, &request).await {
        note(&format!(
            "warning: if broker {node} was drained, the balancer may still avoid it. Cause: {error}"
        ));
    }
}

/// Returns the error, if it deserves a warning. A removed broker needs no mark, and the
/// caller's own requests report a missing permission.
async fn change_mark(admin: &Admin, request: &pb::ConfigureRequest) -> Option<AdminError> {
    match admin.balancer_calls().configure(request).await.err()? {
        BalancerCallError::Request(error) => {
            (Code::of(&error) != Code::NotAuthorized).then_some(error)
        }
        BalancerCallError::Disabled(_) | BalancerCallError::NotFound(_) => None,
    }
}

/// Waits for a requested rebalance, or with `None` for the automatic one, and prints its moves.
async fn follow(
    common: &GlobalOptions,
    admin: &Admin,
    requested_at: Option<i64>,
) -> anyhow::Result<()> {
    let progress = Progress::start("Planning the moves");
    let mut reported_pause = None;

    let state = loop {
        let state = describe_patiently(admin, &progress).await?;
        if has_ended(&state, requested_at) {
            break state;
        }

        progress.show(&text::headline(&state));
        if state.pause != reported_pause {
            if let Some(pause) = &state.pause {
                progress.note(&pause.text);
            }
            reported_pause = state.pause;
        }

        tokio::time::sleep(POLL).await;
    };
    drop(progress);

    common.print(&text::rebalance(&state), &json!(state))?;
    require!(
        !was_cancelled(&state, requested_at),
        Code::Cancelled,
        "the rebalance was cancelled before it finished"
    );
    Ok(())
}

/// Describes the balancer. Waits for a controller as long as any broker answers.
async fn describe_patiently(
    admin: &Admin,
    progress: &Progress,
) -> anyhow::Result<pb::DescribeResponse> {
    loop {
        match admin
            .balancer_calls()
            .describe(&pb::DescribeRequest::default())
            .await
        {
            Err(BalancerCallError::Request(AdminError::TimedOut { last_failure, .. })) => {
                admin.cluster(Vec::new()).await?;
                progress.show(&format!("Waiting for a controller: {last_failure}"));
            }
            answer => return Ok(answer?),
        }
    }
}

fn running(state: &pb::DescribeResponse) -> Option<&pb::Rebalance> {
    state
        .rebalance
        .as_ref()
        .filter(|rebalance| rebalance.state == "running")
}

fn is_active(state: &pb::DescribeResponse) -> bool {
    state.requested_at_ms.is_some() || running(state).is_some()
}

/// Relies on the request in the metadata, because a new controller describes no rebalance until it has planned one.
fn has_ended(state: &pb::DescribeResponse, requested_at: Option<i64>) -> bool {
    let Some(at) = requested_at else {
        return !is_active(state);
    };

    state.requested_at_ms != Some(at)
        && running(state).is_none_or(|rebalance| rebalance.started_at_ms != at)
}

fn was_cancelled(state: &pb::DescribeResponse, requested_at: Option<i64>) -> bool {
    match &state.rebalance {
        Some(rebalance) if requested_at.is_none_or(|at| at == rebalance.started_at_ms) => {
            rebalance.state == "cancelled"
        }
        // A request clears the time of the previous cancellation.
        _ => requested_at.is_some() && state.cancelled_at_ms.is_some(),
    }
}

const POLL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_followed_rebalance_outlives_its_controller() {
        let mut state = pb::DescribeResponse {
            requested_at_ms: Some(7),
            ..pb::DescribeResponse::default()
        };
        assert!(!has_ended(&state, Some(7)));

        state.requested_at_ms = None;
        assert!(has_ended(&state, Some(7)));
        assert!(!was_cancelled(&state, Some(7)));

        state.cancelled_at_ms = Some(8);
        assert!(was_cancelled(&state, Some(7)));
    }

    #[test]
    fn a_later_automatic_rebalance_is_not_awaited() {
        let rebalance = pb::Rebalance {
            started_at_ms: 9,
            state: "running".to_owned(),
            ..pb::Rebalance::default()
        };
        let state = pb::DescribeResponse {
            rebalance: Some(rebalance),
            ..pb::DescribeResponse::default()
        };

        assert!(has_ended(&state, Some(7)));
        assert!(!has_ended(&state, Some(9)));
        assert!(!has_ended(&state, None));
    }
}
