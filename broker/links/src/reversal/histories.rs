//! Checks that logs with equal end offsets also hold the same records. After a restore or an unsafe recovery on either
//! cluster, new records reuse the offsets of lost ones.

use super::COPY_AGAIN;
use crate::context::{LinkContext, concurrently};
use crate::problems::{Problem, Problems, WAIT, error};
use raftline_admin::inspection::excerpts::Excerpt;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::GroupId;
use raftline_proto::link_api::LinkedTopic;
use raftline_services::inquiry::{BrowseFrom, Inquiry};
use raftline_shard::image::TopicImage;
use std::sync::Arc;

/// A partition of the old source that has had a setback.
struct Suspect {
    name: String,
    group: GroupId,
    /// The leader epoch of the last batch that the promoted cluster copied.
    copied_epoch: u32,
}

/// Reports the partitions whose records differ. Their end offsets must be final, and equal to the recorded ones.
pub(super) async fn compare(
    context: &LinkContext,
    locals: &[Arc<TopicImage>],
    promoted: &[LinkedTopic],
    problems: &mut Problems,
) {
    let mut suspects = Vec::new();
    for (local, topic) in locals.iter().zip(promoted) {
        for end in &topic.copy_ends {
            let index = end.partition as usize;
            let name = format!("{}/{index}", local.name);

            if topic.end_offsets.get(index) != Some(&end.offset) {
                problems.add(diverged(&name, "the promoted cluster"));
            } else if let Some(partition) = local.partitions.get(index)
                && !partition.setbacks().is_empty()
                && let Some(copied_epoch) = end.source_epoch
            {
                suspects.push(Suspect {
                    name,
                    group: partition.group,
                    copied_epoch,
                });
            }
        }
    }

    let checking = concurrently(suspects, move |suspect: Suspect| {
        check_last_batch(context, suspect)
    });
    for outcome in checking.await {
        problems.note(outcome);
    }
}

/// Requires that the last batch is the copied one. A batch that was written after a setback has a higher epoch.
async fn check_last_batch(context: &LinkContext, suspect: Suspect) -> Result<(), Problem> {
    let unanswered = || {
        let message = "the partition's leader has not returned its last batch";
        error("no_status", &suspect.name, message, WAIT)
    };

    let leader = context.leader_of(suspect.group).ok_or_else(unanswered)?;
    let inquiry = Inquiry::Excerpts {
        places: vec![(suspect.group.0, BrowseFrom::Last(1))],
        records_max: 1,
        only_committed: false,
    };
    let asking = context
        .broker
        .forwarder
        .inquire::<Vec<Result<Excerpt, String>>>(leader, inquiry);
    let (excerpts, batches) = Box::pin(asking).await.map_err(|_| unanswered())?;
    if !excerpts.iter().any(Result::is_ok) {
        return Err(unanswered());
    }

    // A log without records has none that differ.
    let Some(batch) = batches.last() else {
        return Ok(());
    };
    let header = BatchHeader::decode(batch).map_err(|_| unanswered())?;
    if i64::from(header.leader_epoch) > i64::from(suspect.copied_epoch) {
        return Err(diverged(&suspect.name, "the old source"));
    }

    Ok(())
}

fn diverged(partition: &str, cluster: &str) -> Problem {
    let message = format!(
        "{cluster} lost copied records in a restore or a recovery, so the logs differ at the same offsets"
    );

    error("diverged", partition, message, COPY_AGAIN)
}
