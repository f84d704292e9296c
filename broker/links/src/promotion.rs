//! Checks that a promotion would lose nothing, and copies the metadata one last time.

use crate::context::Mode;
use crate::description::partition_problem;
use crate::groups::{OffsetSnapshot, source_ends};
use crate::limits::QUIET_TIME;
use crate::missing::{log_starts, names};
use crate::problems::{Problem, Problems, Severity, WAIT, error, warning};
use crate::settings::Job;
use crate::statuses::Statuses;
use crate::{access, final_schemas, topics};
use raftline_admin::links::status::PartitionStatus;
use raftline_collections::Order;
use raftline_kafka_client::{GroupListing, OffsetKind, Stability};
use raftline_proto::ids::Offset;
use raftline_shard::image::{MetadataImage, TopicImage};
use std::sync::Arc;

/// The topics that a promotion or a failover moves out of the phase `Copying`.
pub(crate) struct Scope<'a> {
    pub(crate) image: &'a MetadataImage,
    /// Sorted by name.
    pub(crate) topics: Vec<Arc<TopicImage>>,
    pub(crate) ends_link: bool,
    /// Whether the operator accepts that named topics, named groups or the first records are missing.
    pub(crate) accepts_missing: bool,
}

impl Scope<'_> {
    const fn missing_severity(&self) -> Severity {
        if self.accepts_missing {
            Severity::Warning
        } else {
            Severity::Error
        }
    }
}

/// Prepares a promotion. Each error, whether returned or added to `problems`, blocks it.
pub(crate) async fn prepare(
    job: Job<'_>,
    scope: &Scope<'_>,
    mode: Mode,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let clock = job.context.broker.clock;
    copy_topics(job, scope, mode, problems).await?;

    let ends = source_ends(job, &scope.topics, OffsetKind::HighWatermark).await?;
    let quiet_end = clock.after(QUIET_TIME);
    let stable_ends = source_ends(job, &scope.topics, OffsetKind::LastStable).await?;
    let statuses = Statuses::gather(job.context, scope.image, Some(&job.link.name)).await;
    for topic in &scope.topics {
        for ((index, status), copy) in statuses.of_topic(topic).into_iter().zip(&topic.partitions) {
            let source = stable_ends[&copy.group].zip(ends[&copy.group]);
            problems.note(check_partition(
                &format!("{}/{index}", topic.name),
                status,
                source,
            ));
        }
    }

    Box::pin(check_missing(job, scope, problems)).await?;

    if !problems.has_errors() {
        final_schemas::copy(job, &ends, &statuses, mode, problems).await?;
        access::copy(job, mode, problems).await?;
        tokio::time::sleep(quiet_end.since(clock.monotonic())).await;
    }

    let snapshot = OffsetSnapshot::read(job, &scope.topics, Stability::Required, problems).await?;
    for group in &snapshot.groups {
        problems.note(check_group(&group.listing));
    }

    // These watermarks are read after the offsets. If they equal the copied ones, the offsets' barrier is passed.
    let later_ends = source_ends(job, &scope.topics, OffsetKind::HighWatermark).await?;
    for topic in &scope.topics {
        if topic
            .partitions
            .iter()
            .any(|copy| later_ends[&copy.group] != ends[&copy.group])
        {
            problems.add(still_written(&topic.name));
        }
    }

    if mode == Mode::Apply && !problems.has_errors() {
        snapshot.commit(job, &statuses, problems).await;
    }
    Ok(())
}

/// Copies the configs, and requires that the scope has all of the source's topics and partitions.
async fn copy_topics(
    job: Job<'_>,
    scope: &Scope<'_>,
    mode: Mode,
    problems: &mut Problems,
) -> Result<(), Problem> {
    // Both checks use one listing. With two, a named topic could pass both without a copy:
    // 1. The first listing hides it, so it is not reported as uncopied.
    // 2. The operator grants the permission while `link promote` waits.
    // 3. The second listing shows it, so it is not reported as missing.
    let listed = topics::list(job).await?;
    if scope.ends_link {
        let severity = scope.missing_severity();
        Box::pin(names::check_listed_topics(job, &listed, severity, problems)).await;
    }

    let mut unrelated = Problems::default();
    let conflicts = if scope.ends_link {
        &mut *problems
    } else {
        &mut unrelated
    };
    let mut found = topics::select(job, listed, conflicts);

    found.retain(|topic| {
        scope.ends_link
            || scope
                .topics
                .binary_search_by(|local| local.name.cmp(&topic.name))
                .is_ok()
    });
    found.order_by(|one, other| one.name.cmp(&other.name));
    for topic in &found {
        if topics::is_incomplete(scope.image, topic) {
            problems.add(error(
                "not_copied",
                &topic.name,
                "the topic or some of its partitions are not copied yet",
                "Wait for the link",
            ));
        }
    }

    for local in &scope.topics {
        if found
            .binary_search_by(|topic| topic.name.cmp(&local.name))
            .is_err()
        {
            problems.add(error(
                "topic_missing",
                &local.name,
                "the source no longer lists the copied topic",
                "Delete the copy, or fail over",
            ));
        }
    }

    topics::copy(job, &found, mode, problems).await
}

/// Looks for the groups and records that the link has never copied.
async fn check_missing(
    job: Job<'_>,
    scope: &Scope<'_>,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let severity = scope.missing_severity();

    // A hidden group may have offsets in any topic.
    names::check_groups(job, severity, problems).await?;
    log_starts::check(job, &scope.topics, severity, problems).await
}

/// Compares a copy with the source's last stable offset and high watermark.
fn check_partition(
    name: &str,
    status: Option<&PartitionStatus>,
    source: Option<(Offset, Offset)>,
) -> Result<(), Problem> {
    let status = status.ok_or_else(|| {
        error(
            "no_status",
            name,
            "the partition's leader has not reported",
            WAIT,
        )
    })?;

    // A retrying partition may not have compared its log with the source's new leader yet.
    if let Some(problem) = partition_problem(status) {
        return Err(Problem {
            severity: Severity::Error,
            ..problem
        });
    }

    let (stable_end, end) = source.ok_or_else(|| {
        error(
            "source_failed",
            name,
            "the source does not report the partition's end",
            WAIT,
        )
    })?;
    if status.copied_end < end.0 {
        let message = format!("{} offsets are not copied yet", end.0 - status.copied_end);
        Err(error(
            "lagging",
            name,
            message,
            "Stop the producers on the source, and wait for the link",
        ))
    } else if status.copied_end > end.0 {
        Err(still_written(name))
    } else if stable_end < end || status.stable_end < end.0 {
        Err(error(
            "open_transaction",
            name,
            "a transaction is open on the source",
            "Wait until it commits or times out",
        ))
    } else {
        Ok(())
    }
}

fn check_group(group: &GroupListing) -> Result<(), Problem> {
    match group.has_members() {
        Some(false) => Ok(()),
        Some(true) => Err(error(
            "group_active",
            &group.name,
            "the group has members on the source",
            "Stop its consumers, and wait until their sessions have expired",
        )),
        None => Err(warning(
            "group_state_unknown",
            &group.name,
            "the source does not report whether the group has members",
            "Make sure that its consumers are stopped",
        )),
    }
}

fn still_written(name: &str) -> Problem {
    error(
        "source_written",
        name,
        "the source's end offsets are still moving",
        "Stop the producers on the source",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statuses::tests::status;
    use raftline_admin::links::status::CopyState;

    #[test]
    fn only_a_complete_and_stable_copy_is_promoted() {
        let copied = status(1, 10);
        let retrying = PartitionStatus {
            state: CopyState::Retrying {
                message: String::new(),
            },
            ..copied.clone()
        };

        for (status, source, code) in [
            (Some(&copied), Some((10, 10)), None),
            (Some(&copied), Some((12, 12)), Some("lagging")),
            (Some(&copied), Some((8, 8)), Some("source_written")),
            (Some(&copied), Some((8, 10)), Some("open_transaction")),
            (Some(&copied), None, Some("source_failed")),
            (Some(&retrying), Some((10, 10)), Some("retrying")),
            (None, Some((10, 10)), Some("no_status")),
        ] {
            let source = source.map(|(stable_end, end)| (Offset(stable_end), Offset(end)));
            let blocker = check_partition("orders/0", status, source).err();

            assert_eq!(blocker.as_ref().map(|problem| problem.code.as_str()), code);
            assert!(blocker.is_none_or(|problem| problem.severity == Severity::Error));
        }
    }
}
