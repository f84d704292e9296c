//! Tells an operator why a partition does not advance, and what to do.

use raftline_admin::links::status::Stop;
use raftline_executor::link_copy::StopCause;
use raftline_shard::types::ProduceError;

pub(super) fn stop(cause: &StopCause, link: &str, topic: &str) -> Stop {
    let copy_again = format!("copy the topic again with `raftline topic delete {topic}`");
    let fail_over = format!(
        "keep the copy and make it writable with `raftline link failover {link} --topic {topic}`"
    );
    let accept_gap = format!("skip those records with `raftline link resume {link} --accept-gap`");

    let next_step = match cause {
        StopCause::Diverged | StopCause::TopicRecreated | StopCause::AlreadyClosed => {
            format!("Either {copy_again}, or {fail_over}")
        }
        StopCause::ClusterChanged => {
            format!(
                "Correct the address with `raftline link update {link} --source HOST:PORT`, or {fail_over}"
            )
        }
        StopCause::TopicDeleted => {
            format!("Delete the copy with `raftline topic delete {topic}`, or {fail_over}")
        }
        StopCause::Overtaken { .. } => format!("Raise the source's retention, and {accept_gap}"),
        StopCause::CompactionLag | StopCause::LostMarker => {
            format!("Raise delete.retention.ms on the source, and {copy_again}")
        }
        StopCause::InvalidBatch(_) | StopCause::InvalidResponse(_) => {
            format!("Fix the source and run `raftline link resume {link}`, or {accept_gap}")
        }
        StopCause::TooManyTransactions | StopCause::GapTooShort => {
            format!("Wait until the source has deleted those records, and {copy_again}")
        }
    };

    Stop {
        code: cause.code().to_owned(),
        cause: cause.to_string(),
        next_step,
        can_accept_gap: cause.can_accept_gap(),
    }
}

pub(super) const fn append_failure(error: &ProduceError) -> &'static str {
    if matches!(error, ProduceError::DiskFull { .. }) {
        "the disk of the partition's leader is full: free some space"
    } else {
        "the partition cannot commit the copied records: run `raftline cluster health`"
    }
}
