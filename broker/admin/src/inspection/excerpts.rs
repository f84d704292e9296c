//! Reads a few batches from several partitions in one request between brokers, for the console's message browser.

use super::Inspection;
use crate::limits::{BROWSED_BYTES, EXCERPTS_MAX, RECORD_BYTES_GUESS};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::Isolation;
use raftline_services::broker_liveness::PARTITIONS_AT_ONCE;
use raftline_services::inquiry::BrowseFrom;
use raftline_services::partitions::{Fetch, FoundOffset};
use raftline_shard::types::{FetchError, OffsetQuery, ServedBy};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The result of reading one partition.
#[derive(Debug, Serialize, Deserialize)]
pub struct Excerpt {
    /// The range from the first offset that was read to the end of the partition.
    pub offsets: Range<u64>,
    /// The number of record batches in the response that belong to this partition. One response carries the batches of
    /// several partitions.
    pub batches: usize,
}

impl Inspection {
    /// Reads records from the first partition in `places`, and from further partitions while the answer is below its
    /// size limit.
    pub(super) async fn own_excerpts(
        &self,
        places: &[(u64, BrowseFrom)],
        records_max: u64,
        isolation: Isolation,
    ) -> (Vec<Result<Excerpt, String>>, Vec<Bytes>) {
        let groups: Vec<_> = places
            .iter()
            .take(EXCERPTS_MAX)
            .map(|(group, _)| GroupId(*group))
            .collect();
        let peek = |query| self.broker.partitions.peek_offsets(&groups, query);
        let end = match isolation {
            Isolation::ReadUncommitted => OffsetQuery::Latest,
            Isolation::ReadCommitted => OffsetQuery::LastStable,
        };
        let (starts, ends) = tokio::join!(peek(OffsetQuery::Earliest), peek(end));
        let mut excerpts = Vec::new();
        let mut all = Vec::new();

        for ((&(group, from), start), end) in places.iter().zip(starts).zip(ends) {
            let read = async {
                let offsets = self
                    .narrowed(GroupId(group), number(start?)..number(end?), from)
                    .await?;
                let batches = self
                    .first_batches(GroupId(group), offsets.clone(), records_max, isolation)
                    .await?;
                let excerpt = Excerpt {
                    offsets,
                    batches: batches.len(),
                };

                all.extend(batches);
                Ok(excerpt)
            };

            excerpts.push(read.await.map_err(|why| {
                match why {
                    FetchError::Storage(why) => why,
                    _ => "the records cannot be read at the moment, usually because of a leader change: try \
                        again"
                        .to_owned(),
                }
            }));

            if size(&all) >= BROWSED_BYTES {
                break;
            }
        }

        (excerpts, all)
    }

    /// Returns the offsets from each position to the end of its partition, or `None` if the replica does not answer.
    pub(super) async fn own_offsets(
        &self,
        places: &[(u64, BrowseFrom)],
        end: OffsetQuery,
    ) -> Vec<Option<Range<u64>>> {
        let mut found = Vec::new();
        for some in places.chunks(PARTITIONS_AT_ONCE) {
            let groups: Vec<_> = some.iter().map(|(group, _)| GroupId(*group)).collect();
            let starts = self
                .broker
                .partitions
                .peek_offsets(&groups, OffsetQuery::Earliest)
                .await;
            let ends = self.broker.partitions.peek_offsets(&groups, end).await;

            // The lookup of a time may read from the bucket.
            let mut lookups = Vec::new();
            for ((&(group, from), start), end) in some.iter().zip(starts).zip(ends) {
                lookups.push(async move {
                    self.narrowed(GroupId(group), number(start?)..number(end?), from)
                        .await
                });
            }

            let results: Vec<_> = stream::iter(lookups)
                .buffered(LOOKUPS_AT_ONCE)
                .collect()
                .await;
            found.extend(results.into_iter().map(Result::ok));
        }

        found
    }

    async fn narrowed(
        &self,
        group: GroupId,
        all: Range<u64>,
        from: BrowseFrom,
    ) -> Result<Range<u64>, FetchError> {
        let from = match from {
            BrowseFrom::Offset(offset) => offset,
            BrowseFrom::Last(count) => all.end.saturating_sub(count),
            BrowseFrom::Time(time) => number(
                self.broker
                    .partitions
                    .peek_offset(group, OffsetQuery::AtOrAfter(Timestamp(time)))
                    .await?,
            ),
        };
        Ok(from.min(all.end).max(all.start)..all.end)
    }

    /// Reads batches until they hold `wanted` records or [`BROWSED_BYTES`]. A fetch is limited in bytes and not in
    /// records, so each fetch asks for twice as many bytes as the previous one.
    async fn first_batches(
        &self,
        group: GroupId,
        mut offsets: Range<u64>,
        mut wanted: u64,
        isolation: Isolation,
    ) -> Result<Vec<Bytes>, FetchError> {
        let mut batches = Vec::new();
        let mut guess = wanted.saturating_mul(RECORD_BYTES_GUESS);
        while !offsets.is_empty() && size(&batches) < BROWSED_BYTES {
            let from = Offset(offsets.start);
            let fetch = Fetch {
                group,
                from,
                bytes_min: 1,
                bytes_max: guess.clamp(1, BROWSED_BYTES - size(&batches)),
                deadline: self.broker.clock.monotonic(),
                served_by: ServedBy::Leader,
                known_term: None,
                isolation,
            };

            let found = match self.broker.partitions.peek(fetch).await {
                Ok(found) => found.batches,
                Err(why) if batches.is_empty() => return Err(why),
                // The next page starts at this offset and reports the error.
                Err(_) => break,
            };

            for batch in found {
                let header = BatchHeader::decode(&batch)
                    .map_err(|why| FetchError::Storage(why.to_string()))?;

                // The batch may start before the wanted offset, and compaction may have removed some of its records.
                let ahead = header.next_offset().0.saturating_sub(offsets.start);
                wanted = wanted.saturating_sub(ahead.min(header.record_count.into()));
                offsets.start += ahead;
                batches.push(batch);

                if wanted == 0 {
                    return Ok(batches);
                }
            }

            if offsets.start == from.0 {
                break;
            }

            guess = guess.saturating_mul(2);
        }

        Ok(batches)
    }
}

const fn number(found: FoundOffset) -> u64 {
    let (FoundOffset::End(offset)
    | FoundOffset::Record(offset, _)
    | FoundOffset::None { next: offset }) = found;
    offset.0
}

fn size(batches: &[Bytes]) -> u64 {
    batches.iter().map(|batch| batch.len() as u64).sum()
}

const LOOKUPS_AT_ONCE: usize = 16;
