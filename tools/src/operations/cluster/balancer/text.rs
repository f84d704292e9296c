//! The text output of the balancer's commands.

use crate::support::output::{brokers, bytes, count, counted, nodes, table};
use crate::support::time::format_time;
use crate::support::units::format_millis;
use raftline_balancer::limits::OPTIONAL_TARGET_MARGIN;
use raftline_balancer::report::Usage;
use raftline_proto::balancer_api as pb;

/// Describes a dry run.
pub(super) fn plan(plan: &pb::PlanResponse, state: &pb::DescribeResponse) -> String {
    let exclusions =
        down_brokers(state) + &drained_brokers(&state.drained) + &crowded_brokers(plan, state);
    let summary = match (plan.moves_total, plan.obstacles_total) {
        (0, 0) if !exclusions.is_empty() => {
            "Nothing to move among the available brokers.".to_owned()
        }
        (0, 0) => "Nothing to move: no move would improve the balance enough.".to_owned(),
        (0, _) => "Nothing to move, but the problems below remain.".to_owned(),
        (total, _) => format!(
            "A rebalance would perform {} and copy {}. Nothing was changed.",
            counted(total, "move"),
            bytes(plan.bytes_total)
        ),
    };

    let mut caveats = obstacles(&plan.obstacles, plan.obstacles_total);
    if !plan.unreported.is_empty() {
        caveats += &format!(
            "warning: the plan lacks a fresh load report from {}.\n",
            brokers(&plan.unreported)
        );
    }
    if let Some(pause) = &plan.pause {
        caveats += &pause.text;
    }

    paragraphs(&[
        summary,
        exclusions,
        moves(&plan.moves, plan.moves_total),
        loads(&plan.brokers),
        caveats,
    ])
}

/// Describes the running or last rebalance.
pub(super) fn rebalance(state: &pb::DescribeResponse) -> String {
    let mut parts = vec![headline(state)];
    parts.extend(state.pause.iter().map(|pause| pause.text.clone()));
    if let Some(rebalance) = current(state) {
        parts.push(moves(&rebalance.moves, rebalance.moves_total));
        parts.push(loads(&rebalance.brokers));
    }
    parts.push(obstacles(&state.obstacles, state.obstacles_total));

    paragraphs(&parts)
}

/// Describes the settings, the brokers' current load and the balancer's activity.
pub(super) fn state(state: &pb::DescribeResponse) -> String {
    let mut current_loads = state.brokers.clone();
    for broker in &mut current_loads {
        broker.after = broker.before;
    }

    paragraphs(&[
        settings(&state.settings.unwrap_or_default(), &state.drained),
        loads(&current_loads),
        headline(state),
        hindrance(state),
        obstacles(&state.obstacles, state.obstacles_total),
    ])
}

pub(super) fn settings(settings: &pb::Settings, drained: &[u32]) -> String {
    let mode = if settings.automatic { "on" } else { "off" };
    let summary = format!(
        "Automatic balancing is {mode}.\n{}",
        drained_brokers(drained)
    );

    let values = [
        ("--replace-after", format_millis(settings.replace_after_ms)),
        ("--cooldown", format_millis(settings.cooldown_ms)),
        (
            "--report-interval",
            format_millis(settings.report_interval_ms),
        ),
        (
            "--usage-percent-max",
            settings.usage_percent_max.to_string(),
        ),
        ("--traffic-min", bytes(settings.traffic_min)),
        (
            "--copies-per-broker",
            settings.copies_per_broker.to_string(),
        ),
    ];
    let rows = values.map(|(flag, value)| vec![flag.to_owned(), value]);

    paragraphs(&[summary, table(&["SETTING", "VALUE"], &rows)])
}

/// Summarises the progress of the running or last rebalance in one line.
pub(super) fn headline(state: &pb::DescribeResponse) -> String {
    let Some(rebalance) = current(state) else {
        return match state.requested_at_ms {
            Some(_) => "A rebalance is requested, but its moves are not planned yet.".to_owned(),
            None => "No rebalance is running.".to_owned(),
        };
    };

    let kind = if rebalance.requested {
        "requested"
    } else {
        "automatic"
    };
    let is_idle = rebalance.moves_running == 0 && rebalance.moves_waiting == 0;
    let down_broker = state.delay.as_ref().and_then(|delay| delay.broker);
    let phase = match (rebalance.state.as_str(), down_broker) {
        ("running", _) if state.pause.is_some() => "paused",
        ("running", Some(broker)) if is_idle => &format!("waiting for broker {broker}"),
        (phase, _) => phase,
    };

    let mut progress = match rebalance.moves_total {
        0 => "no moves".to_owned(),
        // `bytes_total` leaves out the dropped moves, so it is not the planned amount.
        total if rebalance.moves_dropped > 0 => format!(
            "{} of {} done, {} copied",
            count(rebalance.moves_done),
            counted(total, "move"),
            bytes(rebalance.bytes_done)
        ),
        total => format!(
            "{} of {} done, {} of {} copied",
            count(rebalance.moves_done),
            counted(total, "move"),
            bytes(rebalance.bytes_done),
            bytes(rebalance.bytes_total)
        ),
    };
    if rebalance.moves_dropped > 0 {
        progress += &format!(", {} dropped", counted(rebalance.moves_dropped, "move"));
    }

    format!(
        "The {kind} rebalance of {} is {phase}: {progress}.",
        format_time(rebalance.started_at_ms)
    )
}

/// Describes the effect of a cancellation on the automatic mode, if that is on.
pub(super) fn suspension(state: &pb::DescribeResponse) -> String {
    let settings = state.settings.unwrap_or_default();
    let Some(start) = state.cancelled_at_ms.filter(|_| settings.automatic) else {
        return String::new();
    };

    format!(
        "Until {}, automatic balancing only restores lost replicas, and relieves disks and memory. To resume it \
         sooner, run `raftline cluster balancer on` or `raftline cluster rebalance`.\n",
        format_time(start.saturating_add_unsigned(settings.cooldown_ms))
    )
}

/// Returns a warning for each disk or table memory that a plan fills beyond `percent_max`.
pub(super) fn overfilling(forecasts: &[pb::BrokerForecast], percent_max: u32) -> Vec<String> {
    let mut warnings = Vec::new();
    for forecast in forecasts {
        let before = forecast.before.unwrap_or_default();
        let after = forecast.after.unwrap_or_default();
        let resources = [
            (
                "disk",
                before.disk_used_bytes,
                after.disk_used_bytes,
                after.disk_limit_bytes,
            ),
            (
                "table memory",
                before.memory_used_bytes,
                after.memory_used_bytes,
                after.memory_limit_bytes,
            ),
        ];

        for (name, old, used, limit) in resources {
            if used > old && (Usage { used, limit }).excess(percent_max) > 0 {
                warnings.push(format!(
                    "warning: the moves fill the {name} of broker {} to {}, which exceeds --usage-percent-max \
                     ({percent_max}). Free some space there, or add a broker",
                    forecast.broker,
                    usage(used, limit)
                ));
            }
        }
    }

    warnings
}

/// Returns a line about the brokers whose disks are too full for traffic and fill moves.
fn crowded_brokers(plan: &pb::PlanResponse, state: &pb::DescribeResponse) -> String {
    let percent_max = state.settings.unwrap_or_default().usage_percent_max;
    let percent = percent_max.saturating_sub(OPTIONAL_TARGET_MARGIN);

    let mut crowded = Vec::new();
    for forecast in &plan.brokers {
        let load = forecast.before.unwrap_or_default();
        let disk = Usage {
            used: load.disk_used_bytes,
            limit: load.disk_limit_bytes,
        };

        if disk.excess(percent) > 0 {
            crowded.push(forecast.broker);
        }
    }

    if crowded.is_empty() {
        return String::new();
    }

    format!(
        "No traffic or fill move goes to {}, where the disk is over {percent} % full. Free some space, or raise \
         --usage-percent-max.\n",
        brokers(&crowded)
    )
}

/// Returns a line for each broker that is down but not lost.
fn down_brokers(state: &pb::DescribeResponse) -> String {
    let replace_after = format_millis(state.settings.unwrap_or_default().replace_after_ms);

    let mut lines = String::new();
    for broker in state
        .brokers
        .iter()
        .filter(|broker| broker.liveness == "down")
    {
        let node = broker.broker;
        let time = match &state.delay {
            Some(delay) if delay.broker == Some(node) => format!(
                "in {}",
                format_millis(delay.remaining_ms.next_multiple_of(1000))
            ),
            _ => format!("once it has been down for {replace_after}"),
        };

        lines += &format!("Broker {node} is down. Its replicas can be replaced {time}.");
        // A pause names its own next step.
        if state.pause.is_none() {
            lines += &format!(" Start it, or move them now with `raftline cluster drain {node}`.");
        }
        lines.push('\n');
    }

    lines
}

fn drained_brokers(drained: &[u32]) -> String {
    if drained.is_empty() {
        return String::new();
    }

    format!(
        "The balancer moves no replica to the drained {}. To undo that, run `raftline cluster add NODE`.\n",
        brokers(drained)
    )
}

/// Returns the rebalance to show. One that has ended is hidden while a new request awaits its plan.
fn current(state: &pb::DescribeResponse) -> Option<&pb::Rebalance> {
    match state.requested_at_ms {
        Some(_) => super::running(state),
        None => state.rebalance.as_ref(),
    }
}

fn hindrance(state: &pb::DescribeResponse) -> String {
    let is_automatic = state.settings.is_some_and(|settings| settings.automatic);

    match (&state.pause, &state.delay) {
        (Some(pause), _) => pause.text.clone(),
        (None, Some(delay)) if is_automatic => delay.text.clone(),
        (None, _) => String::new(),
    }
}

fn moves(moves: &[pb::Move], total: u64) -> String {
    let Some(first) = moves.first() else {
        return String::new();
    };

    let mut headings = vec!["PARTITION", "FROM", "TO", ">COPY"];
    let has_states = !first.state.is_empty();
    headings.extend(has_states.then_some("STATE"));
    headings.push("REASON");

    let mut rows = Vec::new();
    for step in moves {
        let name = match step.topic.as_str() {
            "" => "(hidden)".to_owned(),
            topic => format!("{topic}/{}", step.partition),
        };
        let is_transfer = step.to.iter().all(|node| step.from.contains(node));
        let copy = if is_transfer {
            "leader only".to_owned()
        } else {
            bytes(step.bytes)
        };

        let mut row = vec![name, nodes(&step.from), nodes(&step.to), copy];
        row.extend(has_states.then(|| step.state.clone()));
        row.push(step.reason_text.clone());
        rows.push(row);
    }

    table(&headings, &rows) + &remainder(total, moves.len())
}

/// Formats the brokers' load, with an arrow in each value that the moves change.
fn loads(forecasts: &[pb::BrokerForecast]) -> String {
    if forecasts.is_empty() {
        return String::new();
    }

    let mut rows = Vec::new();
    for forecast in forecasts {
        let is_up = forecast.liveness == "up";
        let before = load_cells(&forecast.before.unwrap_or_default(), is_up);
        let after = load_cells(&forecast.after.unwrap_or_default(), is_up);

        let mut row = vec![forecast.broker.to_string(), forecast.liveness.clone()];
        for (old, new) in before.into_iter().zip(after) {
            row.push(if old == new {
                old
            } else {
                format!("{old} -> {new}")
            });
        }
        rows.push(row);
    }

    table(
        &[
            ">BROKER",
            "STATE",
            "REPLICAS",
            "PREFERRED LEADERS",
            "TRAFFIC",
            "DISK",
            "TABLE MEMORY",
        ],
        &rows,
    )
}

fn load_cells(load: &pb::BrokerLoad, is_up: bool) -> [String; 5] {
    let measured = |cell: String| if is_up { cell } else { "unknown".to_owned() };

    [
        count(load.replicas),
        count(load.leaders),
        measured(format!("{}/s", bytes(load.traffic))),
        measured(usage(load.disk_used_bytes, load.disk_limit_bytes)),
        measured(usage(load.memory_used_bytes, load.memory_limit_bytes)),
    ]
}

fn usage(used: u64, limit: u64) -> String {
    match used.saturating_mul(100).checked_div(limit) {
        Some(percent) => format!("{percent} %"),
        None => bytes(used),
    }
}

fn obstacles(obstacles: &[pb::Obstacle], total: u64) -> String {
    let shown = &obstacles[..obstacles.len().min(OBSTACLES_SHOWN_MAX)];
    let lines: String = shown
        .iter()
        .map(|obstacle| format!("warning: {}\n", obstacle.text))
        .collect();

    lines + &remainder(total, shown.len())
}

fn remainder(total: u64, shown: usize) -> String {
    match total.saturating_sub(shown as u64) {
        0 => String::new(),
        more => format!("and {} more\n", count(more)),
    }
}

/// Joins the non-empty parts with blank lines.
fn paragraphs(parts: &[String]) -> String {
    let trimmed = parts.iter().map(|part| part.trim_end());
    let filled: Vec<&str> = trimmed.filter(|part| !part.is_empty()).collect();

    filled.join("\n\n") + "\n"
}

const OBSTACLES_SHOWN_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_names_down_and_drained_brokers() {
        let broker = pb::BrokerForecast {
            broker: 3,
            liveness: "down".to_owned(),
            ..<_>::default()
        };
        let delay = pb::Delay {
            broker: Some(3),
            remaining_ms: 29_500,
            ..<_>::default()
        };
        let state = pb::DescribeResponse {
            brokers: vec![broker],
            delay: Some(delay),
            drained: vec![4],
            ..<_>::default()
        };

        let text = plan(&pb::PlanResponse::default(), &state);
        for part in ["replaced in 30s", "cluster drain 3", "drained broker 4"] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(loads(&state.brokers).matches("unknown").count(), 3);
    }

    #[test]
    fn dropped_moves_do_not_make_the_copying_look_complete() {
        let rebalance = pb::Rebalance {
            moves_total: 7,
            moves_dropped: 5,
            bytes_total: 9,
            bytes_done: 9,
            ..<_>::default()
        };
        let state = pb::DescribeResponse {
            rebalance: Some(rebalance),
            ..<_>::default()
        };

        assert!(headline(&state).contains(&format!("done, {} copied", bytes(9))));
    }

    #[test]
    fn only_growth_beyond_the_limit_causes_a_warning() {
        let load = |disk_used_bytes| pb::BrokerLoad {
            disk_used_bytes,
            disk_limit_bytes: 100,
            ..<_>::default()
        };

        for (before, after, expected) in [(70, 80, 0), (70, 85, 1), (85, 85, 0)] {
            let forecast = pb::BrokerForecast {
                before: Some(load(before)),
                after: Some(load(after)),
                ..<_>::default()
            };
            assert_eq!(overfilling(&[forecast], 80).len(), expected);
        }
    }
}
