//! `raftline link promote` and `failover`, which make linked topics writable.

use super::{CutoverArgs, DRY_RUN, ENDING_WAIT, POLL_INTERVAL, problems, status};
use crate::support::failure::{Code, fail, require, verdict};
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::support::output::{self, counted, table};
use crate::support::progress::Progress;
use raftline_client::LinkCalls;
use raftline_proto::link_api::{self as pb, CutoverState};
use raftline_proto::links::Cutover;
use serde_json::json;
use std::collections::HashMap;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Promotes the topics as soon as nothing blocks it, unless that takes longer than `wait`.
pub(super) async fn promote(
    common: &GlobalOptions,
    links: &LinkCalls,
    args: &CutoverArgs,
    wait: Duration,
    accept_missing: bool,
) -> anyhow::Result<ExitCode> {
    let request = pb::CutoverRequest {
        accept_missing,
        ..request(args)
    };
    let response = poll(common, links, &request, Cutover::Promotion, wait).await?;

    report(common, args, Cutover::Promotion, &response)
}

pub(super) async fn failover(
    common: &GlobalOptions,
    links: &LinkCalls,
    args: &CutoverArgs,
    is_confirmed: bool,
) -> anyhow::Result<ExitCode> {
    let mut last_lags = HashMap::new();

    if !args.dry_run {
        let request = pb::CutoverRequest {
            dry_run: true,
            ..request(args)
        };
        let preview = links.failover_link(&request).await?;
        if preview.state() == CutoverState::Blocked {
            return report(common, args, Cutover::Failover, &preview);
        }

        let summary = format!("{LOSS}\n{}", status::topics_table(&preview.topics));
        match preview.state() {
            CutoverState::Done => {}
            _ if is_confirmed => output::note(&summary),
            _ => {
                let warnings = problems::text(&preview.warnings);
                input::confirm(&format!("{summary}{warnings}"), "nothing was changed").await?;
            }
        }

        last_lags.extend(
            preview
                .topics
                .into_iter()
                .map(|topic| (topic.name, topic.lag_ms)),
        );
    }

    let mut response = poll(
        common,
        links,
        &request(args),
        Cutover::Failover,
        Duration::ZERO,
    )
    .await?;

    // A closed topic has no lag, but the report must show for how long the source's records may be lost.
    for topic in &mut response.topics {
        topic.lag_ms = topic.lag_ms.or(last_lags.remove(&topic.name).flatten());
    }

    report(common, args, Cutover::Failover, &response)
}

fn request(args: &CutoverArgs) -> pb::CutoverRequest {
    pb::CutoverRequest {
        name: args.selection.name.clone(),
        topics: args.selection.topic_names.clone(),
        dry_run: args.dry_run,
        accept_missing: false,
    }
}

/// Repeats the request until the cutover is done or the time is up. Returns the last response, with the warnings of
/// all responses since the cutover began.
async fn poll(
    common: &GlobalOptions,
    links: &LinkCalls,
    request: &pb::CutoverRequest,
    cutover: Cutover,
    wait: Duration,
) -> anyhow::Result<pb::CutoverResponse> {
    let progress = Progress::start("Checking the link");
    let blocked_deadline = Instant::now() + wait;
    let mut ending_since = None;
    let mut warnings = Vec::new();

    loop {
        let mut response = match cutover {
            Cutover::Promotion => links.promote_link(request).await?,
            Cutover::Failover => links.failover_link(request).await?,
        };

        if ending_since.is_none() {
            warnings.clear();
        }
        response
            .warnings
            .retain(|warning| !warnings.contains(warning));
        warnings.append(&mut response.warnings);

        let deadline = if response.state() == CutoverState::Blocked {
            progress.show(&format!(
                "Waiting: {}",
                problems::summary(&response.blockers)
            ));
            blocked_deadline
        } else {
            progress.show(&format!("Copying has ended in {}", closed_share(&response)));
            *ending_since.get_or_insert_with(Instant::now) + ENDING_WAIT + common.timeout()
        };

        if request.dry_run || response.state() == CutoverState::Done || Instant::now() >= deadline {
            return Ok(pb::CutoverResponse {
                warnings,
                ..response
            });
        }

        sleep(POLL_INTERVAL).await;
    }
}

fn report(
    common: &GlobalOptions,
    args: &CutoverArgs,
    cutover: Cutover,
    response: &pb::CutoverResponse,
) -> anyhow::Result<ExitCode> {
    let name = &args.selection.name;
    let state = response.state();
    let document = json!({
        "link": name,
        "state": state.to_string(),
        "dry_run": args.dry_run,
        "topics": status::topic_documents(&response.topics),
        "partition_count": response.partitions,
        "closed_partitions": response.closed_partitions,
        "blockers": response.blockers,
        "warnings": response.warnings,
        "aborted_transactions": response.aborted_transactions,
        "late_records": response.late_records,
    });
    common.print(&text(args, cutover, response), &document)?;

    if !args.dry_run && state != CutoverState::Done {
        require!(
            state != CutoverState::Blocked,
            Code::InvalidState,
            "the topics of link {name} are still read-only: {}",
            problems::summary(&response.blockers)
        );
        fail!(
            Code::TimedOut,
            "the topics of link {name} are not all writable yet, and the cluster continues by itself. Check \
             `raftline cluster health`, and repeat the command to see the result"
        );
    }

    Ok(verdict(
        state != CutoverState::Blocked && response.late_records.is_empty(),
    ))
}

fn text(args: &CutoverArgs, cutover: Cutover, response: &pb::CutoverResponse) -> String {
    let topics = format!(
        "{} of link {}",
        counted(response.topics.len(), "topic"),
        args.selection.name
    );
    let operation = match cutover {
        Cutover::Promotion => "promotion",
        Cutover::Failover => "failover",
    };

    let mut text = if args.dry_run {
        format!("{DRY_RUN} ")
    } else {
        String::new()
    };
    text += &match response.state() {
        CutoverState::Done => format!(
            "The {operation} of {topics} is complete. Restart the clients with this cluster's addresses.\n"
        ),
        CutoverState::Blocked => format!("The {operation} of {topics} is blocked.\n"),
        CutoverState::Ready => format!("The {operation} of {topics} can begin.\n"),
        CutoverState::Ending | CutoverState::Unspecified => {
            format!(
                "The {operation} of {topics} is under way. Copying has ended in {}.\n",
                closed_share(response)
            )
        }
    };

    if response.state() == CutoverState::Ready {
        if cutover == Cutover::Failover {
            text += &format!("{LOSS}\n");
        }
        text += &status::topics_table(&response.topics);
    }

    text += &problems::text(&response.blockers);
    text += &problems::text(&response.warnings);
    text += &counts_table(
        "These open transactions were aborted here, but may have committed on the source",
        ">TRANSACTIONS",
        &response.aborted_transactions,
    );
    text += &counts_table(
        "The source received records after copying ended, which are missing here. Stop its producers",
        ">RECORDS",
        &response.late_records,
    );

    text
}

fn closed_share(response: &pb::CutoverResponse) -> String {
    format!(
        "{} of {}",
        output::count(response.closed_partitions.into()),
        counted(response.partitions, "partition")
    )
}

fn counts_table(caption: &str, heading: &str, counts: &[pb::PartitionCount]) -> String {
    if counts.is_empty() {
        return String::new();
    }

    let rows: Vec<_> = counts
        .iter()
        .map(|entry| {
            vec![
                entry.topic.clone(),
                entry.partition.to_string(),
                output::count(entry.count),
            ]
        })
        .collect();

    format!(
        "\n{caption}:\n\n{}",
        table(&["TOPIC", ">PARTITION", heading], &rows)
    )
}

const LOSS: &str = "A failover loses the records that are not copied yet, and aborts open transactions.\n\
    LAG dates from the last contact with the source, which may have received more records since.";
