//! The JSON output of the balancer's commands. The fields have the names and meanings of `balancer.proto`.

use raftline_proto::balancer_api as pb;
use serde_json::{Value, json};

pub(super) fn state(state: &pb::DescribeResponse) -> Value {
    json!({
        "settings": state.settings.as_ref().map(settings),
        "drained": state.drained,
        "controller": state.controller,
        "requested_at_ms": state.requested_at_ms,
        "cancelled_at_ms": state.cancelled_at_ms,
        "pause": state.pause.as_ref().map(pause),
        "delay": state.delay.as_ref().map(delay),
        "brokers": list(&state.brokers, forecast),
        "obstacles": list(&state.obstacles, obstacle),
        "obstacles_total": state.obstacles_total,
        "rebalance": state.rebalance.as_ref().map(rebalance),
    })
}

pub(super) fn plan(plan: &pb::PlanResponse) -> Value {
    json!({
        "moves": list(&plan.moves, partition_move),
        "moves_total": plan.moves_total,
        "bytes_total": plan.bytes_total,
        "brokers": list(&plan.brokers, forecast),
        "obstacles": list(&plan.obstacles, obstacle),
        "obstacles_total": plan.obstacles_total,
        "pause": plan.pause.as_ref().map(pause),
        "unreported": plan.unreported,
    })
}

pub(super) fn settings(settings: &pb::Settings) -> Value {
    json!({
        "automatic": settings.automatic,
        "report_interval_ms": settings.report_interval_ms,
        "replace_after_ms": settings.replace_after_ms,
        "cooldown_ms": settings.cooldown_ms,
        "usage_percent_max": settings.usage_percent_max,
        "traffic_min": settings.traffic_min,
        "copies_per_broker": settings.copies_per_broker,
    })
}

fn rebalance(rebalance: &pb::Rebalance) -> Value {
    json!({
        "started_at_ms": rebalance.started_at_ms,
        "requested": rebalance.requested,
        "state": rebalance.state,
        "moves_total": rebalance.moves_total,
        "moves_waiting": rebalance.moves_waiting,
        "moves_running": rebalance.moves_running,
        "moves_done": rebalance.moves_done,
        "moves_dropped": rebalance.moves_dropped,
        "bytes_total": rebalance.bytes_total,
        "bytes_done": rebalance.bytes_done,
        "moves": list(&rebalance.moves, partition_move),
        "brokers": list(&rebalance.brokers, forecast),
    })
}

fn partition_move(step: &pb::Move) -> Value {
    json!({
        "topic": non_empty(&step.topic),
        "partition": step.partition,
        "from": step.from,
        "to": step.to,
        "witness": step.witness,
        "reason": step.reason,
        "reason_text": step.reason_text,
        "bytes": step.bytes,
        "state": non_empty(&step.state),
    })
}

fn forecast(forecast: &pb::BrokerForecast) -> Value {
    json!({
        "broker": forecast.broker,
        "liveness": forecast.liveness,
        "before": forecast.before.as_ref().map(load),
        "after": forecast.after.as_ref().map(load),
    })
}

fn load(load: &pb::BrokerLoad) -> Value {
    json!({
        "replicas": load.replicas,
        "leaders": load.leaders,
        "traffic": load.traffic,
        "disk_used_bytes": load.disk_used_bytes,
        "disk_limit_bytes": load.disk_limit_bytes,
        "memory_used_bytes": load.memory_used_bytes,
        "memory_limit_bytes": load.memory_limit_bytes,
    })
}

fn obstacle(obstacle: &pb::Obstacle) -> Value {
    json!({
        "code": obstacle.code,
        "text": obstacle.text,
        "topic": non_empty(&obstacle.topic),
        "partition": obstacle.partition,
        "broker": obstacle.broker,
        "cause": non_empty(&obstacle.cause),
        "hot_slot": obstacle.hot_slot,
    })
}

fn pause(pause: &pb::Pause) -> Value {
    json!({
        "code": pause.code,
        "text": pause.text,
        "brokers": pause.brokers,
    })
}

fn delay(delay: &pb::Delay) -> Value {
    json!({
        "code": delay.code,
        "text": delay.text,
        "broker": delay.broker,
        "remaining_ms": delay.remaining_ms,
    })
}

fn list<T>(items: &[T], document: fn(&T) -> Value) -> Value {
    items.iter().map(document).collect()
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
