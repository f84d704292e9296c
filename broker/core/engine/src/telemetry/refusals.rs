//! Counts the requests that partitions reject, by reason.

use crate::telemetry::counters::Count;
use raftline_shard::types::{DeleteError, FetchError, ProduceError, Reply};

/// The number of rejections for each of `REASONS` since the process started.
#[derive(Debug, Default)]
pub struct Refusals([Count; REASONS.len()]);

const REASONS: [&str; 14] = [
    "busy",
    "disk_full",
    "not_leader",
    "offset_out_of_range",
    "out_of_order_sequence",
    "outcome_unknown",
    "policy",
    "producer_fenced",
    "stopping",
    "storage",
    "too_large",
    "transaction_state",
    "unexpected_offset",
    "unknown_partition",
];

impl Refusals {
    /// Counts the reply if it is a rejection.
    pub(crate) fn count(&self, reply: &Reply) {
        let Some(reason) = reason(reply) else { return };
        let known = REASONS
            .iter()
            .zip(&self.0)
            .find(|(known, _)| **known == reason);
        debug_assert!(known.is_some(), "{reason} is missing from REASONS");
        if let Some((_, count)) = known {
            count.add(1);
        }
    }

    /// Returns each reason with its count.
    pub fn by_reason(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        REASONS.into_iter().zip(self.0.iter().map(Count::get))
    }
}

/// Returns the reason for a rejection, or `None` for a success or an error that is retried automatically.
fn reason(reply: &Reply) -> Option<&'static str> {
    Some(match reply {
        Reply::Produced(Err(error)) => match error {
            ProduceError::UnknownGroup => "unknown_partition",
            ProduceError::NotLeader { .. } => "not_leader",
            ProduceError::LeadershipLost { .. } | ProduceError::TimedOut => "outcome_unknown",
            ProduceError::Busy
            | ProduceError::TooManyProducers
            | ProduceError::ReadOnly
            | ProduceError::StaleMetadata => "busy",
            ProduceError::DiskFull { .. } => "disk_full",
            ProduceError::TooLarge { .. } => "too_large",
            ProduceError::OutOfOrderSequence { .. } => "out_of_order_sequence",
            ProduceError::ProducerFenced { .. } => "producer_fenced",
            ProduceError::Stopping => "stopping",
            ProduceError::Unverified | ProduceError::TransactionState => "transaction_state",
            ProduceError::UnexpectedOffset { .. } => "unexpected_offset",
        },
        Reply::Fetched(Err(error)) | Reply::Offset(Err(error)) => match error {
            FetchError::UnknownGroup => "unknown_partition",
            FetchError::NotLeader { .. } => "not_leader",
            FetchError::OffsetOutOfRange { .. } | FetchError::UnknownTerm { .. } => {
                "offset_out_of_range"
            }
            FetchError::NotYet => return None,
            FetchError::Busy => "busy",
            FetchError::Storage(_) => "storage",
        },
        Reply::RecordsDeleted(Err(error)) => match error {
            DeleteError::UnknownGroup => "unknown_partition",
            DeleteError::NotLeader { .. } => "not_leader",
            DeleteError::OffsetOutOfRange { .. } => "offset_out_of_range",
            DeleteError::CompactedOnly => "policy",
            DeleteError::LeadershipLost { .. } | DeleteError::TimedOut => "outcome_unknown",
            DeleteError::Busy | DeleteError::StaleMetadata => "busy",
            DeleteError::Stopping => "stopping",
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::Offset;

    #[test]
    fn only_rejections_are_counted_by_reason() {
        let refusals = Refusals::default();
        refusals.count(&Reply::Produced(Err(ProduceError::TimedOut)));
        refusals.count(&Reply::RecordsDeleted(Err(DeleteError::LeadershipLost {
            leader: None,
        })));
        refusals.count(&Reply::Fetched(Err(FetchError::Storage("torn".to_owned()))));
        refusals.count(&Reply::Offset(Err(FetchError::NotYet)));
        refusals.count(&Reply::Offset(Ok(Offset(7))));

        let told: Vec<_> = refusals
            .by_reason()
            .filter(|(_, count)| *count > 0)
            .collect();
        assert_eq!(told, [("outcome_unknown", 2), ("storage", 1)]);
    }
}
