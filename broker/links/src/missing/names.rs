//! Compares a link's patterns with the source's topics and groups.

use super::{GROUP_MISSING, TOPIC_MISSING};
use crate::limits::NAMES_AT_ONCE;
use crate::pattern::Pattern;
use crate::problems::{Problem, Problems, Severity, problem, warning};
use crate::settings::{Job, Selection, is_reserved};
use crate::{groups, topics};
use raftline_collections::CollectOrdered;
use raftline_kafka_client::{ErrorCode, Stability, TopicMetadata};
use std::collections::BTreeSet;

/// Reports with `severity` the named topics that the source does not show. Warns of patterns that match nothing.
pub(crate) async fn check_topics(
    job: Job<'_>,
    severity: Severity,
    problems: &mut Problems,
) -> Result<(), Problem> {
    if job.selection.topics.iter().all(Pattern::is_default) {
        return Ok(());
    }

    let listed = topics::list(job).await?;
    check_listed_topics(job, &listed, severity, problems).await;
    Ok(())
}

/// Does the same as [`check_topics`], with the result of an earlier [`topics::list`].
pub(crate) async fn check_listed_topics(
    job: Job<'_>,
    listed: &[TopicMetadata],
    severity: Severity,
    problems: &mut Problems,
) {
    let mut existing = BTreeSet::new();
    for topic in listed {
        if !is_reserved(topic) {
            existing.insert(topic.name.as_str());
        }
    }

    // A topic may be deleted on the source after its promotion. Before that, its partitions stop.
    let image = job.context.broker.view.image();
    let copies = topics::of_link(&image, job.link);
    if image.links.get(&job.link.name).is_some() {
        existing.extend(copies.iter().map(|topic| topic.name.as_str()));
    }

    warn_of_unmatched(&job.selection.topics, &existing, "topic", problems);
    let absent = absent_topics(job.selection, &existing);
    if absent.is_empty() {
        return;
    }

    // A listing omits the topics that the user may not describe. Only a request by name is refused.
    let described = job.source.metadata(Some(&absent)).await.unwrap_or_default();
    for name in &absent {
        let is_denied = described.topics.iter().any(|topic| {
            topic.name == *name
                && topic
                    .error
                    .is_some_and(|code| code == ErrorCode::TopicAuthorizationFailed)
        });

        let (message, next_step) = if is_denied {
            (
                "the link names this topic, but its user may not describe it",
                "Grant `read` and `describe-configs` on the source, or promote without it with --accept-missing",
            )
        } else {
            (
                "the link names this topic, but the source has no such topic that a link can copy",
                "Correct the link's --topics, or promote without it with --accept-missing",
            )
        };
        problems.add(problem(severity, TOPIC_MISSING, name, message, next_step));
    }
}

/// Reports with `severity` the named groups that the source does not show. Warns of patterns that match nothing.
pub(crate) async fn check_groups(
    job: Job<'_>,
    severity: Severity,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let patterns = &job.selection.groups;
    if patterns.iter().all(Pattern::is_default) {
        return Ok(());
    }

    let listed = groups::list(job).await?;
    let existing: BTreeSet<&str> = listed.iter().map(|group| group.name.as_str()).collect_set();
    warn_of_unmatched(patterns, &existing, "group", problems);

    let mut absent = absent_names(patterns, &existing);
    cap_groups(&mut absent, severity, problems);
    let answers = job
        .source
        .committed_offsets(&absent, Stability::Any)
        .await
        .unwrap_or_default();

    for name in &absent {
        let answer = answers.get(name);
        let code = answer.and_then(|answer| answer.as_ref().err()?.code());
        let is_denied = code == Some(ErrorCode::GroupAuthorizationFailed);
        let is_visible =
            answer.is_some_and(Result::is_ok) || code == Some(ErrorCode::GroupIdNotFound);

        let (message, next_step) = if is_denied {
            (
                "the link names this group, but its user may not describe it",
                "Grant `describe` on the source, or promote without it with --accept-missing",
            )
        } else if is_visible && Box::pin(groups::has_local_offsets(job, name)).await {
            // The group has moved to this cluster, or has expired on the source since it was copied.
            continue;
        } else {
            (
                "the link names this group, but the source has no such group",
                "Correct the link's --groups, or promote without it with --accept-missing",
            )
        };
        problems.add(problem(severity, GROUP_MISSING, name, message, next_step));
    }

    Ok(())
}

/// Warns of the source's topics and partitions that the link selects, but lacks. A named topic is an error.
pub(crate) async fn check_copies(job: Job<'_>, problems: &mut Problems) -> Result<(), Problem> {
    let listed = topics::list(job).await?;
    let image = job.context.broker.view.image();

    for topic in &listed {
        let is_copied = image.topics.named(&topic.name).is_some_and(|local| {
            topics::belongs(local, job.link) && local.partitions.len() >= topic.partitions.len()
        });
        if is_copied || !job.selection.has_topic(topic) {
            continue;
        }

        let patterns = &job.selection.topics;
        let severity = if patterns.iter().any(|pattern| pattern.has_name(&topic.name)) {
            Severity::Error
        } else {
            Severity::Warning
        };
        problems.add(problem(
            severity,
            "not_copied",
            &topic.name,
            "the topic or some of its partitions are not copied",
            "Wait for the link, or resolve the problem that `raftline link describe` shows",
        ));
    }

    Ok(())
}

/// Returns the first of the named topics that are neither in `existing` nor excluded.
pub(super) fn absent_topics(selection: &Selection, existing: &BTreeSet<&str>) -> Vec<String> {
    let mut absent = absent_names(&selection.topics, existing);
    absent.retain(|name| !selection.excludes_topic(name));
    absent.truncate(NAMES_AT_ONCE);
    absent
}

/// Keeps the groups that fit into one request, and reports the others as missing, because nothing has excused them.
fn cap_groups(absent: &mut Vec<String>, severity: Severity, problems: &mut Problems) {
    for name in absent.iter().skip(NAMES_AT_ONCE) {
        problems.add(problem(
            severity,
            GROUP_MISSING,
            name,
            "the link names this group, but the source does not list it, and too many groups are absent to check each",
            "Remove the groups that have moved from the link's --groups, or promote with --accept-missing",
        ));
    }

    absent.truncate(NAMES_AT_ONCE);
}

fn absent_names(patterns: &[Pattern], existing: &BTreeSet<&str>) -> Vec<String> {
    let absent: BTreeSet<String> = patterns
        .iter()
        .flat_map(|pattern| pattern.absent_names(existing))
        .collect_set();

    absent.into_iter().collect()
}

/// Skips the patterns with plain names, each of which is reported by itself.
fn warn_of_unmatched(
    patterns: &[Pattern],
    existing: &BTreeSet<&str>,
    kind: &str,
    problems: &mut Problems,
) {
    for pattern in patterns {
        if pattern.is_default() || existing.iter().any(|name| pattern.matches(name)) {
            continue;
        }

        if pattern.absent_names(existing).is_empty() {
            problems.add(warning(
                "pattern_unmatched",
                &pattern.text,
                format!("the pattern matches no {kind} that the link's user may describe"),
                "Check the pattern, and the user's permissions on the source",
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_beyond_the_cap_blocks_a_promotion() {
        for (count, is_blocked) in [(NAMES_AT_ONCE, false), (NAMES_AT_ONCE + 1, true)] {
            let mut absent: Vec<String> = (0..count).map(|number| number.to_string()).collect();
            let mut problems = Problems::default();

            cap_groups(&mut absent, Severity::Error, &mut problems);

            assert_eq!(absent.len(), NAMES_AT_ONCE);
            assert_eq!(problems.has_errors(), is_blocked);
        }
    }
}
