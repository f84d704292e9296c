//! Derives health warnings from one broker's knowledge of the links.

use super::report::{BrokerLinks, Severity};
use super::status::{CopyState, PartitionStatus};
use raftline_proto::api::LinkWarning;
use raftline_proto::time::Timestamp;
use std::collections::BTreeMap;

/// Returns at most four warnings for each link, however many partitions are affected.
pub(crate) fn of(links: &BrokerLinks, now: Timestamp) -> Vec<LinkWarning> {
    let mut affected = BTreeMap::new();
    for status in &links.partitions {
        if let Some((kind, text)) = of_partition(status, now) {
            let (count, _) = affected
                .entry((&status.link, kind))
                .or_insert((0_u64, text));
            *count += 1;
        }
    }

    let mut warnings = Vec::new();
    for ((link, kind), (partitions, text)) in affected {
        let others = match partitions - 1 {
            0 => String::new(),
            more => format!(". `raftline link describe {link}` shows {more} more"),
        };

        warnings.push(LinkWarning {
            link: link.clone(),
            kind: kind.to_owned(),
            message: format!("link {link} {text}{others}"),
            partitions,
        });
    }

    for (link, report) in &links.reports {
        let Some(error) = report
            .problems
            .iter()
            .find(|problem| problem.severity == Severity::Error)
        else {
            continue;
        };

        let resource = if error.resource.is_empty() {
            "its metadata"
        } else {
            error.resource.as_str()
        };
        let message = format!(
            "link {link} cannot copy {resource}: {}",
            with_next_step(&error.message, &error.next_step)
        );

        warnings.push(LinkWarning {
            link: link.clone(),
            kind: "failing".to_owned(),
            message,
            partitions: 0,
        });
    }

    warnings
}

/// Returns the time since the partition was last caught up, or 0 if that is unknown.
pub(crate) fn lag_seconds(status: &PartitionStatus, now: Timestamp) -> u64 {
    let lag_ms = status
        .synced_at_ms
        .map_or(0, |synced| now.0.saturating_sub(synced));

    u64::try_from(lag_ms / 1000).unwrap_or(0)
}

/// Returns the kind and the text of a partition's warning. The text omits the growing lag, because
/// `cluster health --watch` prints every change.
fn of_partition(status: &PartitionStatus, now: Timestamp) -> Option<(&'static str, String)> {
    let PartitionStatus {
        link,
        topic,
        partition,
        ..
    } = status;
    let is_lagging = lag_seconds(status, now) > LAG_SECONDS_MAX;

    match &status.state {
        CopyState::Stopped(stop) => {
            let cause = with_next_step(&stop.cause, &stop.next_step);
            Some((
                "stopped",
                format!("stopped copying {topic}/{partition}: {cause}"),
            ))
        }
        CopyState::Retrying { message } => {
            let cause = with_next_step(
                message,
                "check the source, the network and the link's credentials",
            );
            Some((
                "failing",
                format!("keeps trying to copy {topic}/{partition}: {cause}"),
            ))
        }
        CopyState::Paused if is_lagging => {
            let text = format!(
                "is paused, and {topic}/{partition} is over {LAG_SECONDS_MAX} s behind. Run `raftline link resume {link}`"
            );
            Some(("lagging", text))
        }
        CopyState::Copying if is_lagging => {
            let text = format!(
                "is over {LAG_SECONDS_MAX} s behind in {topic}/{partition}. Unless this is the first copy, check \
                 the link's rate limit and the network"
            );
            Some(("lagging", text))
        }
        CopyState::Copying | CopyState::Paused | CopyState::Closed { .. } => None,
    }
}

fn with_next_step(cause: &str, next_step: &str) -> String {
    format!(
        "{}. Next step: {}",
        cause.trim_end_matches('.'),
        next_step.trim_end_matches('.')
    )
}

/// The longest lag without a warning. The alert `RaftlineLinkLagging` uses the same value.
const LAG_SECONDS_MAX: u64 = 60;

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings_at(now_ms: i64, state: &CopyState) -> Vec<(String, u64)> {
        let status = |partition: u32| PartitionStatus {
            link: "old".into(),
            topic: "orders".into(),
            partition,
            group: partition.into(),
            term: 1,
            generation: 1,
            state: state.clone(),
            copied_end: 1,
            stable_end: 1,
            source_end: Some(9),
            synced_at_ms: Some(0),
            source_epoch: None,
        };
        let links = BrokerLinks {
            partitions: (0..1000).map(status).collect(),
            ..BrokerLinks::default()
        };

        of(&links, Timestamp(now_ms))
            .into_iter()
            .map(|warning| (warning.kind, warning.partitions))
            .collect()
    }

    #[test]
    fn failing_partitions_share_one_warning() {
        let retrying = CopyState::Retrying {
            message: "connection refused".into(),
        };

        assert_eq!(
            warnings_at(90_000, &retrying),
            [("failing".to_owned(), 1000)]
        );
    }

    #[test]
    fn only_open_partitions_lag() {
        let closed = CopyState::Closed {
            aborted_transactions: 0,
        };

        let lagging = [("lagging".to_owned(), 1000)];
        assert_eq!(warnings_at(61_000, &CopyState::Copying), lagging);
        assert_eq!(warnings_at(61_000, &CopyState::Paused), lagging);
        assert!(warnings_at(60_000, &CopyState::Copying).is_empty());
        assert!(warnings_at(-90_000, &CopyState::Copying).is_empty());
        assert!(warnings_at(61_000, &closed).is_empty());
    }
}
