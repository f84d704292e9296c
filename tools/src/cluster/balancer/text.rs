//! The text output of the balancer's commands.

use crate::output::{brokers, bytes, count, counted, nodes, table};
use crate::time::format_time;
use crate::units::format_millis;
use raftline_proto::balancer_api as pb;

/// Describes a dry run.
pub(super) fn plan(plan: &pb::PlanResponse) -> String {
    let summary = match (plan.moves_total, plan.obstacles_total) {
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
    let mut summary = format!("Automatic balancing is {mode}.\n");
    if !drained.is_empty() {
        summary += &format!(
            "The balancer moves no replica to the drained {}. To undo that, run `raftline cluster add NODE`.",
            brokers(drained)
        );
    }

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
    let phase = match rebalance.state.as_str() {
        "running" if state.pause.is_some() => "paused",
        phase => phase,
    };

    let mut progress = match rebalance.moves_total {
        0 => "no moves".to_owned(),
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
        let before = load_cells(&forecast.before.unwrap_or_default());
        let after = load_cells(&forecast.after.unwrap_or_default());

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
            "LEADERS",
            "TRAFFIC",
            "DISK",
            "TABLE MEMORY",
        ],
        &rows,
    )
}

fn load_cells(load: &pb::BrokerLoad) -> [String; 5] {
    [
        count(load.replicas),
        count(load.leaders),
        format!("{}/s", bytes(load.traffic)),
        usage(load.disk_used_bytes, load.disk_limit_bytes),
        usage(load.memory_used_bytes, load.memory_limit_bytes),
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
