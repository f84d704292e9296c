//! `raftline link reverse`, the only command that talks to both clusters.

use super::settings::SettingsArgs;
use super::{CutoverArgs, DRY_RUN, ENDING_WAIT, POLL_INTERVAL, problems, status};
use crate::local::context;
use crate::support::failure::{Code, fail, require, verdict};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, counted};
use crate::support::progress::Progress;
use anyhow::Context as _;
use clap::{Args, FromArgMatches as _};
use raftline_client::Admin;
use raftline_proto::link_api::{self as pb, CutoverState, TopicPhase};
use serde_json::json;
use std::process::ExitCode;
use tokio::time::{Instant, sleep};

/// The options of `raftline link reverse`.
#[derive(Debug, Args)]
pub struct ReverseArgs {
    #[command(flatten)]
    cutover: CutoverArgs,
    /// gRPC addresses of the old source. The command logs in there as it does on this cluster.
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        required_unless_present = "to_context"
    )]
    to: Vec<String>,
    /// Saved context of the old source (see `raftline context`).
    #[arg(long, value_name = "NAME", conflicts_with = "to", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    to_context: Option<String>,
    /// Name of the new link on the old source [default: the same name].
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    #[command(flatten)]
    settings: SettingsArgs,
}

pub(super) async fn run(
    common: &GlobalOptions,
    admin: &Admin,
    args: ReverseArgs,
) -> anyhow::Result<ExitCode> {
    let options = match &args.to_context {
        Some(name) => options_of_context(common, name)?,
        None => GlobalOptions {
            brokers: args.to.clone(),
            ..common.clone()
        },
    };

    let request = plan(admin, args).await?;
    let old_source = options
        .client()
        .await
        .context("cannot connect to the old source")?;
    let links = old_source.admin().link_calls();

    let progress = Progress::start("Comparing the end offsets");
    let deadline = Instant::now() + ENDING_WAIT + common.timeout();
    let response = loop {
        let response = links
            .reverse_link(&request)
            .await
            .context("the old source did not reverse the link")?;
        if request.dry_run || response.state() != CutoverState::Ending || Instant::now() >= deadline
        {
            break response;
        }

        progress.show("Waiting for the old source");
        sleep(POLL_INTERVAL).await;
    };
    drop(progress);

    report(common, &request, &response)
}

/// Builds the request to the old source from the promoted link.
async fn plan(admin: &Admin, args: ReverseArgs) -> anyhow::Result<pb::ReverseLinkRequest> {
    let CutoverArgs { selection, dry_run } = args.cutover;
    let name = &selection.name;
    let mut described = status::fetch(&admin.link_calls(), &selection).await?;
    require!(
        !described.topics.is_empty(),
        Code::NothingToDo,
        "link {name} has no topics to reverse"
    );

    for topic in &mut described.topics {
        require!(
            matches!(topic.phase(), TopicPhase::Promoted | TopicPhase::FailedOver),
            Code::InvalidState,
            "link {name} still copies topic {}: run `raftline link promote {name}` first, or select topics with --topic",
            topic.name
        );
        topic.partitions.clear();
    }

    let old = described.link.unwrap_or_default();
    let brokers = admin.cluster(Vec::new()).await?.brokers;

    if old
        .spec
        .as_ref()
        .is_some_and(|spec| spec.registry.is_some())
    {
        output::note(
            "The reversed link copies schemas only if --registry names this cluster's registry.",
        );
    }

    // Credentials and the registry's URL describe the other direction, so they are never inherited.
    let mut defaults = pb::LinkSpec {
        name: args.new_name.unwrap_or_else(|| name.clone()),
        source: brokers
            .into_iter()
            .filter_map(|broker| broker.kafka_address)
            .take(BOOTSTRAP_BROKERS_MAX)
            .collect(),
        credentials: None,
        registry: None,
        ..old.spec.unwrap_or_default()
    };

    // In a reversal, no pattern means "only the reversed topics".
    if !selection.topic_names.is_empty() {
        defaults.topics.clear();
    } else if defaults.topics.is_empty() {
        defaults.topics.push(".*".to_owned());
    }

    Ok(pb::ReverseLinkRequest {
        link: Some(args.settings.applied_to(defaults)),
        promoted_cluster: described.cluster_id,
        old_source_cluster: old.source_cluster,
        topics: described.topics,
        dry_run,
    })
}

/// Returns the options that `raftline --context NAME` would use, with this command's timeout.
fn options_of_context(common: &GlobalOptions, name: &str) -> anyhow::Result<GlobalOptions> {
    let flag = format!("--context={name}");
    let line = ["raftline", flag.as_str()];
    let new_grammar = || GlobalOptions::augment_args(clap::Command::new("raftline"));
    let matches = new_grammar().try_get_matches_from(line)?;
    let bare = GlobalOptions::from_arg_matches(&matches)?;

    let Some(grammar) = context::command_with_defaults(new_grammar, &bare, &matches)? else {
        fail!(
            Code::NotFound,
            "context `{name}` does not exist: see `raftline context list`"
        );
    };

    let mut options = GlobalOptions::from_arg_matches(&grammar.try_get_matches_from(line)?)?;
    options.login.is_from_context = true;
    options.timeout = common.timeout;

    Ok(options)
}

fn report(
    common: &GlobalOptions,
    request: &pb::ReverseLinkRequest,
    response: &pb::ReverseLinkResponse,
) -> anyhow::Result<ExitCode> {
    let spec = request.link.clone().unwrap_or_default();
    let name = &spec.name;
    let topics = counted(request.topics.len(), "topic");
    let state = response.state();
    let (warnings, blockers): (Vec<pb::Problem>, Vec<pb::Problem>) = response
        .blockers
        .iter()
        .cloned()
        .partition(|problem| problem.severity() == pb::Severity::Warning);

    let mut text = if request.dry_run {
        format!("{DRY_RUN} ")
    } else {
        String::new()
    };
    text += &match state {
        CutoverState::Done => {
            format!("Link {name} on the old source now copies {topics} from this cluster.\n")
        }
        CutoverState::Ready => {
            format!("Link {name} on the old source would copy {topics} from this cluster.\n")
        }
        CutoverState::Blocked => format!("The reversal of {topics} is blocked.\n"),
        CutoverState::Ending | CutoverState::Unspecified => {
            format!("The reversal of {topics} is under way.\n")
        }
    };
    text += &problems::text(&response.blockers);

    let document = json!({
        "link": name,
        "state": state.to_string(),
        "dry_run": request.dry_run,
        "settings": spec,
        "topics": status::topic_documents(&request.topics),
        "blockers": blockers,
        "warnings": warnings,
    });
    common.print(&text, &document)?;

    if !request.dry_run && state != CutoverState::Done {
        require!(
            state != CutoverState::Blocked,
            Code::InvalidState,
            "the link was not reversed, and the old source's topics may stay read-only (raftline.read.only): {}",
            problems::summary(&blockers)
        );
        fail!(
            Code::TimedOut,
            "the reversal is not complete: check the old source's health, and repeat the command"
        );
    }

    Ok(verdict(state != CutoverState::Blocked))
}

const BOOTSTRAP_BROKERS_MAX: usize = 5;
