//! Checks, creates, updates, pauses, resumes and deletes links.

use super::selection::Selection;
use super::settings::{self, SettingsArgs, fact};
use super::{DRY_RUN, patterns, problems};
use crate::support::failure::{Code, require, verdict};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, counted, table};
use crate::support::progress::Progress;
use anyhow::Context as _;
use clap::Args;
use raftline_client::LinkCalls;
use raftline_proto::link_api::{self as pb, Severity};
use serde_json::json;
use std::process::ExitCode;

/// The options of `raftline link create` and `update`.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// Link name.
    name: String,
    #[command(flatten)]
    settings: SettingsArgs,
    /// Show the outcome without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// The options of `raftline link resume`.
#[derive(Debug, Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    selection: Selection,
    /// Let stopped partitions skip the records that cannot be copied. This aborts their open transactions.
    #[arg(long)]
    accept_gap: bool,
    /// Show the outcome without changing anything.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn check(
    common: &GlobalOptions,
    links: &LinkCalls,
    settings: SettingsArgs,
) -> anyhow::Result<ExitCode> {
    let link = settings.named("");
    let wildcards =
        patterns::wildcard_count(&link.topics) + patterns::wildcard_count(&link.excluded_topics);

    let request = pb::CheckLinkRequest { link: Some(link) };
    let progress = Progress::start("Checking the source");
    let report = links.check_link(&request).await?;
    drop(progress);

    let mut text = String::new();
    if !report.source_cluster.is_empty() {
        let cluster = format!(
            "{} ({})",
            report.source_cluster,
            counted(report.source_brokers, "broker")
        );
        let disk = report.required_bytes.map_or_else(
            || "unknown".to_owned(),
            |bytes| format!("{} for all replicas", output::bytes(bytes)),
        );

        text += &fact("Source cluster", &cluster);
        text += &fact("Selected", &topics_summary(&report.topics));
        text += &fact("Groups", &output::count(report.groups.into()));
        text += &fact("Schema subjects", &output::count(report.subjects.into()));
        text += &fact("Disk space", &disk);
        text += &topics_table(&report.topics);
    }

    let errors = problems::count(&report.problems, Severity::Error);
    let warnings = counted(
        problems::count(&report.problems, Severity::Warning) + wildcards,
        "warning",
    );
    text += &problems::text(&report.problems);
    text += &match errors {
        0 if report.topics.is_empty() => NOTHING_SELECTED.to_owned(),
        0 => format!(
            "\nReady to link, with {warnings}. Run `raftline link create NAME` with the same options.\n"
        ),
        errors => format!(
            "\nNot ready to link: {} and {warnings}.\n",
            counted(errors, "error")
        ),
    };

    let mut document = json!(report);
    document["ready"] = json!(errors == 0);

    common.print(text.trim_start(), &document)?;
    Ok(verdict(errors == 0))
}

pub(super) async fn create(
    common: &GlobalOptions,
    links: &LinkCalls,
    args: ChangeArgs,
) -> anyhow::Result<ExitCode> {
    let ChangeArgs {
        name,
        settings,
        dry_run,
    } = args;
    let request = pb::CreateLinkRequest {
        link: Some(settings.named(&name)),
        dry_run,
    };
    let progress = Progress::start("Contacting the source");
    let created = links.create_link(&request).await?;
    drop(progress);

    let selected = topics_summary(&created.topics);
    let mut text = if dry_run {
        format!(
            "{DRY_RUN} Link {name} would copy {selected}.\n{}",
            topics_table(&created.topics)
        )
    } else {
        format!(
            "Created link {name}, which copies {selected}.\nFollow it with `raftline link describe {name}`.\n"
        )
    };

    // The command has succeeded unless it is a dry run, so its findings are not printed as errors.
    let mut shown = created.problems.clone();
    for problem in &mut shown {
        if !dry_run && problem.severity() == Severity::Error {
            problem.set_severity(Severity::Warning);
        }
    }
    text += &problems::text(&shown);

    let document = json!({
        "link": name,
        "created": !dry_run,
        "dry_run": dry_run,
        "source_cluster": created.source_cluster,
        "topics": created.topics,
        "problems": created.problems,
    });

    common.print(&text, &document)?;
    Ok(verdict(
        !dry_run || problems::count(&created.problems, Severity::Error) == 0,
    ))
}

pub(super) async fn update(
    common: &GlobalOptions,
    links: &LinkCalls,
    args: ChangeArgs,
) -> anyhow::Result<ExitCode> {
    let ChangeArgs {
        name,
        settings,
        dry_run,
    } = args;
    require!(
        settings != SettingsArgs::default(),
        Code::NothingToDo,
        "nothing to change: give a setting, such as --rate 50MB or --topics REGEX"
    );

    let request = pb::DescribeLinkRequest {
        name: name.clone(),
        ..Default::default()
    };
    let described = links.describe_link(&request).await?;
    let old = described
        .link
        .and_then(|link| link.spec)
        .context("the broker did not return the link's settings")?;

    let spec = settings.applied_to(old);
    let request = pb::UpdateLinkRequest {
        link: Some(spec.clone()),
        dry_run,
    };
    links.update_link(&request).await?;

    let heading = if dry_run {
        format!("{DRY_RUN} The settings of link {name} would be")
    } else {
        format!("Updated link {name}")
    };
    let document =
        json!({ "link": name, "updated": !dry_run, "dry_run": dry_run, "settings": spec });

    common.print(
        &format!("{heading}:\n\n{}", settings::text(&spec)),
        &document,
    )?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn pause(
    common: &GlobalOptions,
    links: &LinkCalls,
    name: String,
) -> anyhow::Result<ExitCode> {
    links
        .pause_link(&pb::PauseLinkRequest { name: name.clone() })
        .await?;

    let text = format!(
        "Paused link {name}. Resume it before the source's retention deletes uncopied records.\n"
    );
    common.print(&text, &json!({ "link": name, "paused": true }))?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn resume(
    common: &GlobalOptions,
    links: &LinkCalls,
    args: ResumeArgs,
) -> anyhow::Result<ExitCode> {
    let name = args.selection.name;
    let request = pb::ResumeLinkRequest {
        name: name.clone(),
        topics: args.selection.topic_names,
        accept_gap: args.accept_gap,
        dry_run: args.dry_run,
    };
    let resumed = links.resume_link(&request).await?;

    let mut text = if args.dry_run {
        format!("{DRY_RUN} Link {name} would resume")
    } else {
        format!("Resumed link {name}")
    };
    text += &match resumed.resumed_partitions {
        0 => ".\n".to_owned(),
        count => format!(
            ", with a retry of {}.\n",
            counted(count, "stopped partition")
        ),
    };

    let mut rows = Vec::new();
    for gap in &resumed.accepted_gaps {
        rows.push(vec![
            gap.topic.clone(),
            gap.partition.to_string(),
            gap.offset.to_string(),
        ]);
    }

    if !rows.is_empty() {
        text += &format!(
            "\n{}",
            table(&["TOPIC", ">PARTITION", ">FIRST SKIPPED OFFSET"], &rows)
        );
    } else if args.accept_gap {
        text += "No partition has a gap to accept.\n";
    }

    let document = json!({
        "link": name,
        "resumed": !args.dry_run,
        "dry_run": args.dry_run,
        "resumed_partitions": resumed.resumed_partitions,
        "accepted_gaps": resumed.accepted_gaps,
    });

    common.print(&text, &document)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn delete(
    common: &GlobalOptions,
    links: &LinkCalls,
    name: String,
    dry_run: bool,
) -> anyhow::Result<ExitCode> {
    let request = pb::DeleteLinkRequest {
        name: name.clone(),
        dry_run,
    };
    links.delete_link(&request).await?;

    let text = if dry_run {
        format!("{DRY_RUN} Link {name} can be deleted.\n")
    } else {
        format!("Deleted link {name}. Its topics remain.\n")
    };

    common.print(
        &text,
        &json!({ "link": name, "deleted": !dry_run, "dry_run": dry_run }),
    )?;
    Ok(ExitCode::SUCCESS)
}

fn topics_summary(topics: &[pb::SourceTopic]) -> String {
    let partitions: u64 = topics.iter().map(|topic| u64::from(topic.partitions)).sum();

    format!(
        "{} with {}",
        counted(topics.len(), "topic"),
        counted(partitions, "partition")
    )
}

fn topics_table(topics: &[pb::SourceTopic]) -> String {
    if topics.is_empty() {
        return String::new();
    }

    let row = |topic: &pb::SourceTopic| {
        let size = topic.bytes.map_or_else(|| "?".to_owned(), output::bytes);
        vec![topic.name.clone(), topic.partitions.to_string(), size]
    };
    let rows: Vec<_> = topics.iter().map(row).collect();

    format!("\n{}", table(&["TOPIC", ">PARTITIONS", ">SIZE"], &rows))
}

const NOTHING_SELECTED: &str = "\nNo topic is selected, so a link would copy no records yet. --topics takes regular \
    expressions that must match a whole name, such as 'orders.*'.\n";
