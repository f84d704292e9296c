//! Hides markers and aborted records from a `read_committed` reader, in the way that Kafka's Java client does.
//!
//! The client knows only the producer and first offset of each aborted transaction. It skips that producer's
//! transactional batches from there until the next abort marker in the same response.

use std::collections::BTreeSet;

use raftline_executor::payload::FetchedBatches;
use raftline_proto::batch::{self, BatchError, BatchHeader, marker};
use raftline_proto::transactions::Outcome;

use crate::facts::transactions::FilteredBatch;

/// Returns the batches of a response that still have records, each with the client's decision.
///
/// # Errors
/// Fails if a batch is malformed.
pub fn filter(fetched: &FetchedBatches) -> Result<Vec<FilteredBatch>, BatchError> {
    let mut upcoming: BTreeSet<_> = fetched
        .aborted
        .iter()
        .map(|range| (range.first, range.producer))
        .collect();
    let mut aborting = BTreeSet::new();
    let mut filtered = Vec::new();

    for part in &fetched.batches {
        let mut rest = part.clone();
        while let Some(one) = batch::next(&rest).transpose()? {
            rest = rest.slice(one.len()..);
            let header = BatchHeader::decode(&one)?;
            while upcoming
                .first()
                .is_some_and(|(first, _)| *first < header.next_offset())
            {
                aborting.extend(upcoming.pop_first().map(|(_, producer)| producer));
            }

            let is_visible = match header.producer {
                Some(producer) if header.attributes.is_control() => {
                    if marker::decode(&header, &one)?.outcome == Outcome::Abort {
                        aborting.remove(&producer.id);
                    }
                    false
                }
                Some(producer) => {
                    !(header.attributes.is_transactional() && aborting.contains(&producer.id))
                }
                None => true,
            };

            if header.record_count > 0 {
                filtered.push(FilteredBatch {
                    base_offset: header.base_offset,
                    is_visible,
                });
            }
        }
    }

    Ok(filtered)
}
