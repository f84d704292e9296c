//! Completes the requests that a partition refers to the bucket, as the partition service does. The checkers judge
//! the results like those from a disk.

use std::sync::Arc;

use raftline_executor::payload::{FetchedBatches, OutReply, Payload};
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, Offset, Term};
use raftline_shard::types::{
    Event, FetchError, FetchRequest, FindBy, OffsetQuery, Reply, RequestId, Tiers,
};
use raftline_tiering::bucket::Bucket;
use raftline_tiering::folder::Folder;
use raftline_tiering::reader::RemoteLog;

use crate::facts::Life;
use crate::marks::Mark;
use crate::world::World;
use crate::world::requests::{RequestInfo, Requester};
use crate::world::tasks::Runtime;

/// A request whose answer needs the bucket.
struct RemoteRead {
    runtime: Runtime,
    bucket: Arc<dyn Bucket>,
    folder: Folder,
    life: Life,
    group: GroupId,
    tiers: Tiers,
}

impl World {
    /// Remembers a fetch that may have to be served from the bucket.
    pub(in crate::world) fn note_fetch(&mut self, event: &Event<Payload>) {
        if let Event::Fetch(fetch) = event
            && self.tiering.folders.contains_key(&fetch.group)
        {
            self.tiering.fetches.insert(fetch.request, *fetch);
        }
    }

    /// Returns whether `reply` refers a client to the bucket. If so, a new task answers the request later.
    pub(in crate::world) fn reads_remotely(
        &mut self,
        life: Life,
        request: RequestId,
        reply: &OutReply,
    ) -> bool {
        let fetch = self.tiering.fetches.remove(&request);
        let OutReply::Shard(Reply::Remote(tiers)) = reply else {
            return false;
        };
        let pending = self.users.pending.get(&request);
        let Some(pending) = pending.filter(|pending| !matches!(pending.asker, Requester::Task(_)))
        else {
            return false;
        };

        let read = |group| RemoteRead {
            runtime: self.tasks.runtime.clone(),
            bucket: self.faulty_bucket(),
            folder: self.tiering.folders[&group],
            life,
            group,
            tiers: Tiers::clone(tiers),
        };

        match (fetch, &pending.asked) {
            (Some(fetch), _) => {
                let read = read(fetch.group);
                let term = self.leads_in(life, fetch.group);
                self.spawn(Some(life), read.answer_fetch(fetch, term));
            }
            (
                None,
                &RequestInfo::Offset {
                    group,
                    query: OffsetQuery::EndOfTerm(term),
                },
            ) => {
                let read = read(group);
                self.spawn(Some(life), read.answer_query(request, term));
            }
            (None, _) => unreachable!("no client searches by time"),
        }

        true
    }
}

impl RemoteRead {
    async fn answer_fetch(self, fetch: FetchRequest, term: Option<Term>) {
        let outcome = self
            .log()
            .fetch(&self.tiers, fetch.from, fetch.bytes_max, fetch.isolation)
            .await;
        let runtime = self.runtime.clone();

        let answer = move |world: &mut World| {
            let refusal = |error| OutReply::Shard(Reply::Fetched(Err(error)));
            let reply = match outcome {
                Err(error) => refusal(FetchError::Storage(error.to_string())),
                // The checkers would take the response's high watermark for that of the later term.
                Ok(_) if world.leads_in(self.life, self.group) > term => {
                    refusal(FetchError::NotYet)
                }
                Ok(fetched) => {
                    self.note_coverage(world, fetch.from, &fetched);
                    if fetched.batches.is_empty() {
                        let local = FetchRequest {
                            from: self.tiers.local_start,
                            ..fetch
                        };
                        return world.deliver(
                            self.life.node,
                            world.shard_of(self.group),
                            Event::Fetch(local),
                        );
                    }
                    OutReply::Fetched(fetched)
                }
            };

            world.replied(self.life, fetch.request, reply);
        };
        runtime.with(answer).await;
    }

    async fn answer_query(self, request: RequestId, term: Term) {
        let life = self.life;
        let reply = self
            .end_of_term(term)
            .await
            .unwrap_or(OutReply::Shard(Reply::Offset(Err(FetchError::Busy))));

        self.runtime
            .with(move |world| world.replied(life, request, reply))
            .await;
    }

    /// Searches both tiers. Returns `None` if the bucket fails, or if the local start offset moves meanwhile.
    async fn end_of_term(&self, term: Term) -> Option<OutReply> {
        let local = self
            .peek(OffsetQuery::Local(FindBy::EndOfTerm(term)))
            .await?;
        let later = self.peek(OffsetQuery::Tiers).await?;
        if !matches!(later, OutReply::Shard(Reply::Remote(later)) if later.local_start == self.tiers.local_start)
        {
            return None;
        }

        Some(match local {
            OutReply::EndOfTerm { found: None, .. } => OutReply::EndOfTerm {
                found: self.log().end_of_term(&self.tiers, term).await.ok()?,
                start: self.tiers.offsets.start_offset,
            },
            local => local,
        })
    }

    async fn peek(&self, query: OffsetQuery) -> Option<OutReply> {
        let group = self.group;
        self.runtime
            .ask(self.life, group, move |request, _| Event::PeekOffset {
                request,
                group,
                query,
            })
            .await
    }

    fn note_coverage(&self, world: &mut World, from: Offset, fetched: &FetchedBatches) {
        let Tiers {
            local_start,
            ref manifest,
            ..
        } = self.tiers;
        world.mark(Mark::ServedFromBucket);

        if self.life.start > 0
            && fetched
                .aborted
                .iter()
                .any(|range| range.marker >= local_start)
        {
            world.mark(Mark::AbortSpansTiers);
        }

        let first = fetched
            .batches
            .first()
            .and_then(|batch| BatchHeader::decode(batch).ok());
        let skipped_to = first.map_or(local_start, |header| header.base_offset);
        if manifest
            .rows
            .iter()
            .any(|row| from < row.up_to && row.up_to <= skipped_to)
        {
            world.mark(Mark::ObjectEndedInGap);
        }
    }

    const fn log(&self) -> RemoteLog<'_, Arc<dyn Bucket>> {
        RemoteLog {
            source: &self.bucket,
            folder: self.folder,
        }
    }
}
