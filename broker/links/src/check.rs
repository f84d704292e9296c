//! Reports the problems that a link would have, without changing either cluster.

mod disk_space;

use crate::context::{LinkContext, Mode};
use crate::limits::{NAMES_AT_ONCE, SCHEMA_CHECK_TIMEOUT};
use crate::missing::names;
use crate::problems::{Problem, Problems, Severity, error, problem, unreadable, warning};
use crate::schemas::SchemaCache;
use crate::settings::{Job, Selection, identify_source, to_record};
use crate::topics::count;
use crate::{access, groups, schemas, topics};
use raftline_admin::links::LinkError;
use raftline_collections::{CollectOrdered, Order};
use raftline_coordinators::consumer_groups::types::ListGroups;
use raftline_kafka_client::{ClientError, CommittedOffset, ConfigSource, GroupListing, Stability};
use raftline_proto::access::ScramMechanism;
use raftline_proto::link_api::{CheckLinkRequest, CheckLinkResponse, SourceTopic};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(crate) async fn run(
    context: &LinkContext,
    request: CheckLinkRequest,
) -> Result<CheckLinkResponse, LinkError> {
    let mut link = to_record(request.link)?;
    let selection = Selection::of(&link).await?;
    context.confirmed_image().await?;

    let mut problems = Problems::default();

    let mut response = CheckLinkResponse::default();
    if let Some((source, metadata)) = problems.note(identify_source(context, &mut link).await) {
        let job = Job {
            context,
            link: &link,
            selection: &selection,
            source: &source,
        };
        response = Box::pin(survey(job, &mut problems)).await;
        response.source_brokers = count(metadata.brokers.len());

        if let Some(broker) = metadata.brokers.keys().next() {
            let outcome = check_mechanisms(job, *broker, &mut problems).await;
            problems.note(outcome);
        }
    }

    response.problems = problems.to_api();
    Ok(response)
}

/// Returns the topics that a link would copy, sorted by name. Reports those that it would not, and missing names.
pub(crate) async fn check_topics(
    job: Job<'_>,
    problems: &mut Problems,
) -> Result<Vec<SourceTopic>, Problem> {
    let mut found = topics::discover(job, problems).await?;
    found.order_by(|one, other| one.name.cmp(&other.name));
    if found.is_empty() {
        problems.add(warning(
            "no_topics",
            "",
            "the link has no topic to copy",
            "Check the patterns, and that the link's user may describe the topics",
        ));
    }

    let outcome = topics::copy(job, &found, Mode::DryRun, problems).await;
    problems.note(outcome);

    let outcome = Box::pin(names::check_topics(job, Severity::Warning, problems)).await;
    problems.note(outcome);

    let outcome = Box::pin(names::check_groups(job, Severity::Warning, problems)).await;
    problems.note(outcome);

    Ok(found
        .into_iter()
        .map(|topic| SourceTopic {
            partitions: count(topic.partitions.len()),
            name: topic.name,
            bytes: None,
        })
        .collect())
}

async fn survey(job: Job<'_>, problems: &mut Problems) -> CheckLinkResponse {
    let mut response = CheckLinkResponse {
        source_cluster: job.link.source_cluster.clone(),
        ..CheckLinkResponse::default()
    };

    let topics = check_topics(job, problems).await;
    response.topics = problems.note(topics).unwrap_or_default();

    let required_bytes = Box::pin(disk_space::check(job, &mut response.topics, problems)).await;
    response.required_bytes = problems.note(required_bytes);

    let groups = check_groups(job, &response.topics, problems).await;
    response.groups = problems.note(groups).map_or(0, count);

    let subjects = check_schemas(job, problems).await;
    response.subjects = problems.note(subjects).map_or(0, count);

    let access = access::copy(job, Mode::DryRun, problems).await;
    problems.note(access);

    let users = check_users(job, problems).await;
    problems.note(users);

    check_omissions(job, problems).await;
    response
}

async fn check_schemas(job: Job<'_>, problems: &mut Problems) -> Result<usize, Problem> {
    let cache = SchemaCache::default();
    let comparing = schemas::copy(job, &cache, Mode::DryRun, problems);

    tokio::time::timeout(SCHEMA_CHECK_TIMEOUT, comparing)
        .await
        .map_err(|_| {
            warning(
                "not_checked",
                "",
                "the registry is too large or too slow to check all of its schemas",
                "Create the link, and look for schema errors in `raftline link describe`",
            )
        })?
}

async fn check_groups(
    job: Job<'_>,
    topics: &[SourceTopic],
    problems: &mut Problems,
) -> Result<usize, Problem> {
    let listings = groups::list(job).await?;
    let local = job
        .context
        .broker
        .group_router
        .list_groups(&ListGroups::default(), None)
        .await;
    for group in &listings {
        problems.note(check_group_type(group));

        if local
            .groups
            .get(&group.name)
            .is_some_and(|(listing, _)| listing.members > 0)
        {
            let message =
                "the offsets cannot be copied while the group has members on this cluster";
            problems.add(warning(
                "group_has_members",
                &group.name,
                message,
                "Stop those members",
            ));
        }
    }

    let selected: BTreeSet<&str> = topics.iter().map(|topic| topic.name.as_str()).collect_set();
    let bytes_max = job.context.broker.groups.config().offset_metadata_bytes_max;
    for chunk in listings.chunks(NAMES_AT_ONCE) {
        for (name, offsets) in groups::source_offsets(job, chunk, Stability::Any).await {
            let offsets = offsets.map_err(|cause| unreadable("the group's offsets", &name, &cause));
            let mut offsets = problems.note(offsets).unwrap_or_default();

            offsets.retain(|offset| selected.contains(&*offset.partition.topic));
            problems.note(check_metadata(&name, &offsets, bytes_max));
        }
    }

    Ok(listings.len())
}

fn check_metadata(
    group: &str,
    offsets: &[CommittedOffset],
    bytes_max: usize,
) -> Result<(), Problem> {
    let sizes = offsets.iter().map(|offset| offset.metadata.len());
    let bytes = sizes.max().unwrap_or(0);
    if bytes <= bytes_max {
        return Ok(());
    }

    Err(error(
        "offset_metadata",
        group,
        format!(
            "an offset has {bytes} bytes of metadata, but this cluster accepts only {bytes_max}"
        ),
        "Raise --offset-metadata-max-bytes on every broker, or remove the group from the link's patterns",
    ))
}

fn check_group_type(group: &GroupListing) -> Result<(), Problem> {
    let group_type = group.group_type.as_str();
    if matches!(group_type, "" | "classic" | "consumer" | "share") {
        return Ok(());
    }

    let message = format!(
        "the group's offsets are copied, but Raftline does not serve the {group_type} protocol"
    );
    Err(warning(
        "group_type",
        &group.name,
        message,
        "Set group.protocol=classic when the application moves",
    ))
}

async fn check_users(job: Job<'_>, problems: &mut Problems) -> Result<(), Problem> {
    let users = job
        .source
        .scram_users()
        .await
        .map_err(|cause| unchecked("the users", &cause))?;
    let image = job.context.broker.view.image();

    for user in users {
        let name: Arc<str> = user.into();
        let has_password = ScramMechanism::ALL.iter().any(|mechanism| {
            image
                .access
                .credentials
                .contains_key(&(Arc::clone(&name), *mechanism))
        });
        if !has_password {
            problems.add(warning(
                "password_needed",
                &name,
                "the user's password cannot be read from the source",
                "Create the user on this cluster",
            ));
        }
    }

    Ok(())
}

async fn check_mechanisms(
    job: Job<'_>,
    broker: i32,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let configs = job
        .source
        .broker_configs(broker)
        .await
        .map_err(|cause| unchecked("the login mechanisms", &cause))?;

    // Kafka's default is GSSAPI, even on a cluster without SASL.
    let lists = configs.iter().filter(|entry| {
        entry.name.ends_with("sasl.enabled.mechanisms") && entry.source != ConfigSource::Default
    });
    for mechanism in lists
        .filter_map(|entry| entry.value.as_deref())
        .flat_map(|list| list.split(','))
        .map(str::trim)
    {
        let (message, next_step) = match mechanism {
            "" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => continue,
            "PLAIN" => (
                "the source cannot list the users of this mechanism",
                "Create those users on this cluster",
            ),
            "OAUTHBEARER" => (
                "the source's OAuth settings are not copied",
                "Configure OAuth on this cluster",
            ),
            _ => (
                "Raftline does not support this login mechanism",
                "Move its clients to SCRAM, OAuth or certificates",
            ),
        };
        problems.add(warning("login_mechanism", mechanism, message, next_step));
    }

    Ok(())
}

/// Reports the source's schemas, ACLs and quotas if the link is not set to copy them.
async fn check_omissions(job: Job<'_>, problems: &mut Problems) {
    if schemas::registry_url(job).is_none()
        && let Ok(metadata) = job.source.metadata(Some(&["_schemas".to_owned()])).await
        && metadata.topics.iter().any(|topic| topic.error.is_none())
    {
        problems.add(warning(
            "schemas_not_copied",
            "",
            "the source has a schema registry, but the link has no URL for it",
            "Add the registry to the link",
        ));
    }

    if !job.link.copies_acls && job.source.acls().await.is_ok_and(|acls| !acls.is_empty()) {
        problems.add(warning(
            "acls_not_copied",
            "",
            "the source has ACLs",
            "Let the link copy them, or create them on this cluster",
        ));
    }

    if !job.link.copies_quotas
        && job
            .source
            .quotas()
            .await
            .is_ok_and(|quotas| !quotas.is_empty())
    {
        problems.add(warning(
            "quotas_not_copied",
            "",
            "the source has quotas",
            "Let the link copy them, or set them on this cluster",
        ));
    }
}

/// Describes a failed request that the link itself does not need.
fn unchecked(what: &str, cause: &ClientError) -> Problem {
    problem(
        Severity::Note,
        "not_checked",
        "",
        format!("{what} were not checked: {cause}"),
        "",
    )
}
