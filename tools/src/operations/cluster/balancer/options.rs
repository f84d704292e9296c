//! The options of `raftline cluster rebalance` and `raftline cluster balancer`.

use crate::support::units;
use clap::{Args, ValueEnum};

/// The options of `raftline cluster rebalance`, which exclude each other.
#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
pub struct RebalanceArgs {
    /// Show the moves and their effect, without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Start the rebalance, but do not wait for it.
    #[arg(long)]
    pub(super) no_wait: bool,
    /// Show the running or last rebalance.
    #[arg(long)]
    pub(super) status: bool,
    /// Wait for the running rebalance, without starting one.
    #[arg(long)]
    pub(super) follow: bool,
    /// Cancel the running rebalance. Finished moves stay, and optional moves wait for one cooldown.
    #[arg(long)]
    pub(super) cancel: bool,
}

/// The options of `raftline cluster balancer`. An absent setting keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct BalancerArgs {
    /// Turn automatic balancing on or off. `on` also ends the wait after a cancelled rebalance.
    #[arg(value_enum)]
    pub(super) mode: Option<Mode>,
    /// Replace the replicas of a broker that has been down for this long (initially 15m).
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    pub(super) replace_after: Option<u64>,
    /// Leave a moved partition alone for this long (initially 1h).
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    pub(super) cooldown: Option<u64>,
    /// Time between the brokers' load reports (initially 10s).
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    pub(super) report_interval: Option<u64>,
    /// Move replicas off a broker whose disk or table memory is fuller than this (initially 80).
    #[arg(long, value_name = "PERCENT")]
    pub(super) usage_percent_max: Option<u32>,
    /// Traffic per second below which a broker never counts as busy (initially 1MiB).
    #[arg(long, value_name = "BYTES", value_parser = units::bytes::<u64>)]
    pub(super) traffic_min: Option<u64>,
    /// Number of replicas to copy to one broker at a time (initially 2).
    #[arg(long, value_name = "COUNT")]
    pub(super) copies_per_broker: Option<u32>,
}

/// Whether the balancer starts moves by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Mode {
    On,
    Off,
}

/// Parses a duration. It needs a unit, because `--replace-after 15` must not mean 15 milliseconds.
fn duration_ms(text: &str) -> Result<u64, &'static str> {
    raftline_broker::config::units::millis(text)
        .ok_or("expected a duration with a unit, such as 500ms, 30s, 15m or 1h")
}
