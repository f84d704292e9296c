//! Turns a promoted link around. It runs on the old source, which adopts its own topics as copies.

mod histories;
mod tombstones;

use crate::context::{LinkContext, Mode, concurrently};
use crate::limits::{CUTOVER_INTERVAL, READ_ONLY_TIMEOUT};
use crate::problems::{Problem, Problems, error, source_error, unreachable_source};
use crate::settings::{Selection, identify_source, to_record};
use raftline_admin::links::LinkError;
use raftline_common::untrusted::excerpt;
use raftline_coordinators::consumer_groups::limits::EXPRESSION_BYTES_MAX;
use raftline_kafka_client::Source;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::limits::TEXT_BYTES_MAX;
use raftline_proto::link_api::{
    CutoverState, LinkedTopic, ReverseLinkRequest, ReverseLinkResponse,
};
use raftline_proto::time::Timestamp;
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::documents::ReplicaLogState;
use raftline_services::limits::ROWS_MAX;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::LINK_COMMAND_TOPICS_MAX;
use raftline_shard::topic_configs::links::READ_ONLY;
use raftline_shard::types::{Adoption, ControllerCommand, LinkAction};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) async fn run(
    context: &LinkContext,
    mut request: ReverseLinkRequest,
) -> Result<ReverseLinkResponse, LinkError> {
    let image = context.confirmed_image().await?;
    if request.old_source_cluster != context.cluster_id() {
        return Err(LinkError::Invalid(
            "this cluster is not the source of the promoted link: give the old source's address"
                .to_owned(),
        ));
    }

    let locals = local_topics(&image, &request.topics)?;
    if let Some(spec) = request.link.as_mut().filter(|spec| spec.topics.is_empty()) {
        spec.topics = exact_patterns(locals.iter().map(|topic| topic.name.as_str()));
    }

    let mut link = to_record(request.link)?;
    link.source_cluster = request.promoted_cluster;
    let mut problems = Problems::default();
    if let Some(existing) = image.links.get(&link.name) {
        let is_done = **existing == link
            && locals
                .iter()
                .all(|topic| topic.linked_by() == Some(link.name.as_str()));
        return if is_done {
            Ok(response(CutoverState::Done, &problems))
        } else {
            Err(LinkError::Exists(link.name))
        };
    }

    // Check the new link before any topic becomes read-only.
    Selection::of(&link).await?;
    let (source, _) = identify_source(context, &mut link)
        .await
        .map_err(source_error)?;
    let adopted = adoptions(&source, &locals, &request.topics, context.now_ms()).await?;
    let creation = |adopted| LinkAction::Create {
        record: Box::new(link.clone()),
        adopted,
    };
    context
        .change(&link, creation(Vec::new()), Mode::DryRun)
        .await?;

    let groups = locals
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.group.0)
        .collect::<Vec<_>>();
    let ends = if request.dry_run {
        local_ends(context, &groups).await
    } else {
        make_read_only(context, &locals).await?;
        final_ends(context, groups).await
    };

    for (local, promoted) in locals.iter().zip(&request.topics) {
        for (index, (partition, recorded)) in local
            .partitions
            .iter()
            .zip(&promoted.end_offsets)
            .enumerate()
        {
            let name = format!("{}/{index}", local.name);
            problems.note(compare_end(
                &name,
                ends.get(&partition.group.0).copied(),
                *recorded,
            ));
        }
    }

    if !problems.has_errors() {
        histories::compare(context, &locals, &request.topics, &mut problems).await;
    }

    if problems.has_errors() {
        return Ok(response(CutoverState::Blocked, &problems));
    }

    Box::pin(tombstones::warn_of_expired(
        &source,
        &locals,
        &request.topics,
        context.now_ms(),
        &mut problems,
    ))
    .await;
    if request.dry_run {
        return Ok(response(CutoverState::Ready, &problems));
    }

    context
        .change(&link, creation(adopted), Mode::Apply)
        .await?;
    Ok(response(CutoverState::Done, &problems))
}

/// Returns the topics from which the promoted ones were copied.
fn local_topics(
    image: &MetadataImage,
    promoted: &[LinkedTopic],
) -> Result<Vec<Arc<TopicImage>>, LinkError> {
    if !(1..=LINK_COMMAND_TOPICS_MAX).contains(&promoted.len()) {
        return Err(LinkError::Invalid(format!(
            "a reversal needs from 1 to {LINK_COMMAND_TOPICS_MAX} promoted topics"
        )));
    }

    let mut locals = Vec::new();
    for topic in promoted {
        let invalid = |cause: &str| {
            LinkError::Invalid(format!(
                "topic {} cannot be reversed: {cause}",
                excerpt(&topic.name)
            ))
        };
        let local = image
            .topics
            .named(&topic.name)
            .filter(|local| topic.source_id[..] == local.id.0.to_be_bytes())
            .ok_or_else(|| invalid("it was deleted or recreated on the old source"))?;

        if topic.end_offsets.is_empty() {
            return Err(invalid("promote it first"));
        }
        if topic.end_offsets.len() != local.partitions.len() && !local.is_linked() {
            return Err(invalid(
                "the old source has partitions that were not copied",
            ));
        }
        locals.push(Arc::clone(local));
    }

    Ok(locals)
}

async fn adoptions(
    source: &Source,
    locals: &[Arc<TopicImage>],
    promoted: &[LinkedTopic],
    now_ms: i64,
) -> Result<Vec<Adoption>, LinkError> {
    let names: Vec<_> = locals.iter().map(|topic| topic.name.clone()).collect();
    let metadata = source
        .metadata(Some(&names))
        .await
        .map_err(unreachable_source)
        .map_err(source_error)?;

    let mut adopted = Vec::new();
    for (local, promoted) in locals.iter().zip(promoted) {
        let name = &local.name;
        if let Some(other) = local.linked_by() {
            return Err(LinkError::Invalid(format!(
                "topic {name} is already copied by link {other}"
            )));
        }

        let Some(remote) = metadata
            .topics
            .iter()
            .find(|topic| topic.name == *name && topic.error.is_none())
        else {
            return Err(LinkError::Source(format!(
                "the promoted cluster does not show topic {name}: check the permissions of the link's user"
            )));
        };
        adopted.push(Adoption {
            topic: local.linked_topic(),
            source_id: remote.id,
            synced_at: synced_at_ms(promoted).map(|time| Timestamp(time.min(now_ms))),
        });
    }

    Ok(adopted)
}

/// Returns a time before which the promoted cluster wrote no record of its own to a topic, if every partition has one.
fn synced_at_ms(promoted: &LinkedTopic) -> Option<i64> {
    if promoted.copy_ends.len() != promoted.end_offsets.len() {
        return None;
    }

    // `None` is less than every time.
    promoted
        .copy_ends
        .iter()
        .map(|end| end.synced_at_ms)
        .min()?
}

async fn make_read_only(
    context: &LinkContext,
    topics: &[Arc<TopicImage>],
) -> Result<(), LinkError> {
    let names: Vec<_> = topics
        .iter()
        .filter(|topic| !topic.is_read_only())
        .map(|topic| topic.name.clone())
        .collect();
    let altering = concurrently(names, move |name| {
        let configs = [(READ_ONLY.to_owned(), Some("true".to_owned()))].into();
        context
            .broker
            .cluster
            .execute(ControllerCommand::AlterTopic { name, configs }, None)
    });
    for outcome in altering.await {
        outcome?;
    }

    Ok(())
}

/// Waits until the partitions can no longer grow, and returns their ends. It omits those that take too long.
async fn final_ends(context: &LinkContext, mut groups: Vec<u64>) -> BTreeMap<u64, u64> {
    let clock = context.broker.clock;
    let deadline = clock.after(READ_ONLY_TIMEOUT);
    let mut ends = BTreeMap::new();

    loop {
        for chunk in groups.chunks(ROWS_MAX) {
            let read_only = read_only_groups(context, chunk).await;
            ends.extend(local_ends(context, &read_only).await);
        }

        groups.retain(|group| !ends.contains_key(group));
        if groups.is_empty() || clock.monotonic() >= deadline {
            return ends;
        }
        tokio::time::sleep(CUTOVER_INTERVAL).await;
    }
}

/// Returns the groups that are read-only on their leader, and on every reachable replica that could succeed it.
async fn read_only_groups(context: &LinkContext, groups: &[u64]) -> Vec<u64> {
    let broker = &context.broker;
    let nodes: Vec<_> = broker.view.image().brokers.keys().copied().collect();
    let inquiry = Inquiry::Writable(groups.to_vec());
    let answers = broker
        .forwarder
        .inquire_all::<BTreeSet<u64>>(nodes, &inquiry)
        .await;

    let is_read_only = |group: &u64| {
        let of_leader = context
            .leader_of(GroupId(*group))
            .and_then(|leader| answers.get(&leader));
        of_leader.is_some_and(Result::is_ok)
            && answers
                .values()
                .flatten()
                .all(|writable| !writable.contains(group))
    };
    groups.iter().copied().filter(is_read_only).collect()
}

/// Returns the high watermarks by Raft group id, for the partitions whose leaders answer and have no entry in flight.
/// An open transaction counts as one, because a read-only partition still accepts its marker.
async fn local_ends(context: &LinkContext, groups: &[u64]) -> BTreeMap<u64, u64> {
    let broker = &context.broker;
    let mut by_leader: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
    for group in groups {
        if let Some(leader) = context.leader_of(GroupId(*group)) {
            by_leader.entry(leader).or_default().push(*group);
        }
    }

    let mut ends = BTreeMap::new();
    for (leader, groups) in by_leader {
        for chunk in groups.chunks(ROWS_MAX) {
            let inquiry = Inquiry::Replicas(chunk.to_vec());
            let answer = broker
                .forwarder
                .inquire::<Vec<Option<ReplicaLogState>>>(leader, inquiry)
                .await;
            let (states, _) = answer.unwrap_or_default();

            for (group, state) in chunk.iter().zip(states) {
                if let Some(ReplicaLogState::Open {
                    last,
                    commit,
                    end,
                    stable,
                    ..
                }) = state
                    && last == commit
                    && stable == Some(end)
                {
                    ends.insert(*group, end);
                }
            }
        }
    }

    ends
}

fn compare_end(name: &str, end: Option<u64>, recorded: u64) -> Result<(), Problem> {
    match end {
        Some(end) if end == recorded => Ok(()),
        Some(end) => {
            let message =
                format!("the old source ends at offset {end}, but copying ended at {recorded}");
            Err(error("end_offset_differs", name, message, COPY_AGAIN))
        }
        None => Err(error(
            "no_status",
            name,
            "the partition's leader has not reported a final end offset",
            "Wait until its open transactions have ended, and check the old source's health",
        )),
    }
}

/// Builds the response. Its `blockers` also carry the warnings, which differ in their severity.
fn response(state: CutoverState, problems: &Problems) -> ReverseLinkResponse {
    ReverseLinkResponse {
        state: state.into(),
        blockers: problems.to_api(),
    }
}

/// Returns patterns that match only these topics. Each holds several names, because a link has few patterns.
fn exact_patterns<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let bytes_max = TEXT_BYTES_MAX.min(EXPRESSION_BYTES_MAX);

    let mut patterns: Vec<String> = Vec::new();
    for name in names {
        let escaped = name.replace('.', r"\.");
        match patterns.last_mut() {
            Some(last) if last.len() + escaped.len() < bytes_max => {
                last.push('|');
                last.push_str(&escaped);
            }
            Some(_) | None => patterns.push(escaped),
        }
    }

    patterns
}

const COPY_AGAIN: &str =
    "Export any surplus records, delete the topic on the old source, and copy it with a new link";

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::limits::LINK_LIST_ITEMS_MAX;
    use raftline_proto::link_api::CopyEnd;

    #[test]
    fn a_topic_has_the_earliest_time_of_its_partitions_only_if_all_are_known() {
        let of = |times: &[Option<i64>]| {
            let copy_ends = times.iter().map(|time| CopyEnd {
                synced_at_ms: *time,
                ..CopyEnd::default()
            });

            synced_at_ms(&LinkedTopic {
                end_offsets: vec![0, 0],
                copy_ends: copy_ends.collect(),
                ..LinkedTopic::default()
            })
        };

        assert_eq!(of(&[Some(9), Some(7)]), Some(7));
        assert_eq!(of(&[Some(9), None]), None);
        assert_eq!(of(&[Some(9)]), None);
    }

    #[test]
    fn a_thousand_topics_fit_into_the_patterns_of_a_link() {
        assert_eq!(exact_patterns(["a.b", "c"]), [r"a\.b|c"]);

        let patterns = exact_patterns(["orders.europe"; 1000]);
        assert!(patterns.len() <= LINK_LIST_ITEMS_MAX);
        assert!(
            patterns
                .iter()
                .all(|pattern| pattern.len() <= TEXT_BYTES_MAX)
        );
    }
}
