//! `raftline cluster health`: checks once, waits until the cluster is healthy, or watches it continuously.

use super::broker_health;
use crate::support::failure::verdict;
use crate::support::global_options::{GlobalOptions, is_access_error};
use crate::support::health::{Health, HealthReport};
use crate::support::snapshot::take_snapshot;
use crate::support::{clock, time, timeouts};
use clap::Args;
use raftline_admin::findings::{Finding, FindingCode};
use raftline_proto::ids::NodeId;
use serde_json::json;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The options of `raftline cluster health`.
#[derive(Clone, Debug, Args)]
pub struct HealthArgs {
    /// Check only this broker: whether it is live (responsive), ready for clients and safe to stop. A healthy broker
    /// gives exit code 0 even if it is not safe to stop.
    #[arg(long, value_name = "NODE")]
    broker: Option<u32>,
    /// Retry until the cluster is healthy or --timeout expires.
    #[arg(long)]
    wait: bool,
    /// Check every second until Ctrl-C, and print each change with its time.
    #[arg(long, conflicts_with = "wait")]
    watch: bool,
}

pub(super) async fn run(common: &GlobalOptions, args: &HealthArgs) -> anyhow::Result<ExitCode> {
    // Fail early on a missing credential file, which says nothing about the cluster's health.
    common.login.client_config()?;
    let report = match args {
        HealthArgs { watch: true, .. } => return watch(common, args).await,
        HealthArgs { wait: true, .. } => wait(common, args).await?,
        _ => check(common, args).await?,
    };
    common.print(&report.text, &report.document)?;

    Ok(verdict(report.is_healthy))
}

/// Checks repeatedly until the report is healthy or the timeout expires, and returns the last result.
async fn wait(common: &GlobalOptions, args: &HealthArgs) -> anyhow::Result<HealthReport> {
    let mut last = check(&with_fresh_timeout(common), args).await;
    // Retry errors too: a broker that has not joined yet is reported as unknown.
    while !last.as_ref().is_ok_and(|report| report.is_healthy) {
        let again = async {
            sleep(PAUSE / 4).await;
            check(&with_fresh_timeout(common), args).await
        };
        let Ok(answer) = timeout_at(common.deadline(), again).await else {
            break;
        };
        last = answer;
    }

    last
}

async fn watch(common: &GlobalOptions, args: &HealthArgs) -> anyhow::Result<ExitCode> {
    let mut told = None;
    loop {
        let HealthReport {
            text, mut document, ..
        } = match check(&with_fresh_timeout(common), args).await {
            Err(error) if told.is_some() && !is_access_error(&error) => unreached(error).report(),
            answer => answer?,
        };

        if told.as_ref() != Some(&text) {
            let now = clock::wall_ms();
            document["time_ms"] = json!(now);
            common.print(&format!("{} {text}", time::format_time(now)), &document)?;
            told = Some(text);
        }

        sleep(PAUSE).await;
    }
}

/// Returns a copy of the options whose timeout starts now and is capped. Each check under `--wait` gets such a copy, so
/// that one unresponsive broker cannot use up the whole wait.
fn with_fresh_timeout(common: &GlobalOptions) -> GlobalOptions {
    GlobalOptions {
        began: Instant::now(),
        timeout: common.timeout.min(CHECK_SECONDS_MAX),
        ..common.clone()
    }
}

async fn check(common: &GlobalOptions, args: &HealthArgs) -> anyhow::Result<HealthReport> {
    match args.broker {
        Some(node) => broker_health::health(common, NodeId(node)).await,
        None => Ok(of_cluster(common).await?.report()),
    }
}

/// Checks the whole cluster's health. If the cluster is unreachable or slow, the result is "unhealthy". If it rejects
/// the login, the result is an error.
async fn of_cluster(common: &GlobalOptions) -> anyhow::Result<Health> {
    // Reserve time to report the brokers that did not respond.
    let until = common.deadline() - common.time_left() / 6;
    let looked = timeouts::within(common, async {
        take_snapshot(&common.client().await?.admin(), until).await
    })
    .await;
    let looked = looked.unwrap_or_else(|| {
        Err(anyhow::anyhow!(
            "the brokers did not report their health within --timeout {} s: check their \
                logs, and the network connection to {}",
            common.timeout,
            common.brokers.join(", ")
        ))
    });

    match looked {
        Err(error) if is_access_error(&error) => Err(error),
        looked => Ok(looked.map_or_else(unreached, |sight| Health::of(&sight))),
    }
}

fn unreached(error: anyhow::Error) -> Health {
    Health {
        problems: vec![Finding::problem(
            FindingCode::Unreachable,
            format!("{error:#}"),
        )],
        ..Health::default()
    }
}

const PAUSE: Duration = Duration::from_secs(1);
const CHECK_SECONDS_MAX: f64 = 10.0;
