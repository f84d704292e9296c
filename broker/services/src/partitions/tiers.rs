//! Completes the fetches and offset queries that a partition has referred to the bucket.

use super::{Busy, Fetch, FetchedBatches, OutReply, Partitions, fetch_error, fetch_event, fetched};
use crate::limits::{REMOTE_ATTEMPTS_MAX, REMOTE_FAILURE_PAUSE};
use raftline_proto::ids::GroupId;
use raftline_shard::types::{Event, FetchError, FindBy, OffsetQuery, Reply, Tiers};

impl Partitions {
    /// Returns the state of both tiers from a confirmed leader. The inner result is the partition's answer.
    ///
    /// # Errors
    /// Fails like [`Partitions::offset`].
    pub async fn tiers(&self, group: GroupId) -> Result<Result<Tiers, FetchError>, Busy> {
        self.ask(group, OffsetQuery::Tiers).await.map(tiers_of)
    }

    /// Reads remote records. As with a read from disk, the fetch's deadline does not apply to records that exist.
    pub(super) async fn fetch_remote(
        &self,
        mut fetch: Fetch,
        mut tiers: Tiers,
    ) -> Result<FetchedBatches, FetchError> {
        for _ in 0..REMOTE_ATTEMPTS_MAX {
            let found = self
                .downloads
                .fetch(
                    fetch.group,
                    &tiers,
                    fetch.from,
                    fetch.bytes_max,
                    fetch.isolation,
                )
                .await;
            // The responses of these callers are charged whole.
            let (found, _) = pause_on_failure(found).await?;
            if !found.batches.is_empty() {
                return Ok(found);
            }

            // There are only gaps up to the local start offset.
            fetch.from = tiers.local_start;
            let reply = self
                .shards
                .ask(|request| fetch_event(request, fetch, None))
                .await;
            match reply.map_err(|Busy| FetchError::Busy)? {
                OutReply::Shard(Reply::Remote(later)) => tiers = *later,
                reply => return fetched(reply),
            }
        }

        Err(FetchError::Busy)
    }

    /// Returns the reply that the partition would give to `query` if all its records were local.
    pub(super) async fn across_tiers(
        &self,
        group: GroupId,
        query: OffsetQuery,
        reply: OutReply,
    ) -> OutReply {
        let (by, tiers) = match (search_of(query), reply) {
            (Some(by), OutReply::Shard(Reply::Remote(tiers))) => (by, tiers),
            (_, reply) => return reply,
        };

        let search =
            Box::pin(async move { pause_on_failure(self.search(group, by, *tiers).await).await });
        search
            .await
            .unwrap_or_else(|error| OutReply::Shard(Reply::Offset(Err(error))))
    }

    async fn search(
        &self,
        group: GroupId,
        by: FindBy,
        mut tiers: Tiers,
    ) -> Result<OutReply, FetchError> {
        let log = self.downloads.log(group)?;

        for _ in 0..REMOTE_ATTEMPTS_MAX {
            if let FindBy::AtOrAfter(time) = by {
                let found = self
                    .downloads
                    .finish(group, Box::pin(log.offset_at(&tiers, time)))
                    .await?;
                if found.is_some() {
                    return Ok(OutReply::FoundOffset {
                        found,
                        high_watermark: tiers.offsets.high_watermark,
                    });
                }
            }

            // If the local start offset has moved, neither search covers the records that it has passed.
            let local = self.ask_replica(group, OffsetQuery::Local(by)).await?;
            let local_start = tiers.local_start;
            let later = tiers_of(self.ask_replica(group, OffsetQuery::Tiers).await?)?;
            if later.local_start != local_start {
                tiers = later;
                continue;
            }

            return Ok(match (by, local) {
                (
                    FindBy::MaxTimestamp,
                    OutReply::FoundOffset {
                        found,
                        high_watermark,
                    },
                ) => {
                    let found = self
                        .downloads
                        .finish(group, Box::pin(log.newest(&tiers, found)))
                        .await?;
                    OutReply::FoundOffset {
                        found,
                        high_watermark,
                    }
                }
                (FindBy::EndOfTerm(term), OutReply::EndOfTerm { found: None, .. }) => {
                    let found = self
                        .downloads
                        .finish(group, Box::pin(log.end_of_term(&tiers, term)))
                        .await?;
                    OutReply::EndOfTerm {
                        found,
                        start: tiers.offsets.start_offset,
                    }
                }
                (_, local) => local,
            });
        }

        Err(FetchError::Busy)
    }

    /// Queries this broker's replica without confirming its leadership.
    pub(super) async fn ask_replica(
        &self,
        group: GroupId,
        query: OffsetQuery,
    ) -> Result<OutReply, FetchError> {
        let reply = self
            .shards
            .ask(|request| Event::PeekOffset {
                request,
                group,
                query,
            })
            .await;
        reply.map_err(|Busy| FetchError::Busy)
    }
}

const fn search_of(query: OffsetQuery) -> Option<FindBy> {
    match query {
        OffsetQuery::AtOrAfter(time) => Some(FindBy::AtOrAfter(time)),
        OffsetQuery::MaxTimestamp => Some(FindBy::MaxTimestamp),
        OffsetQuery::EndOfTerm(term) => Some(FindBy::EndOfTerm(term)),
        OffsetQuery::Earliest
        | OffsetQuery::Latest
        | OffsetQuery::LastStable
        | OffsetQuery::LatestIn(_)
        | OffsetQuery::Tiers
        | OffsetQuery::Local(_) => None,
    }
}

fn tiers_of(reply: OutReply) -> Result<Tiers, FetchError> {
    match reply {
        OutReply::Shard(Reply::Remote(tiers)) => Ok(*tiers),
        other => Err(fetch_error(other)),
    }
}

async fn pause_on_failure<T>(outcome: Result<T, FetchError>) -> Result<T, FetchError> {
    if matches!(outcome, Err(FetchError::Storage(_))) {
        tokio::time::sleep(REMOTE_FAILURE_PAUSE).await;
    }
    outcome
}
