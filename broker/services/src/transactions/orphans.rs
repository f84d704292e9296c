//! Aborts the *orphans*: transactions that are open in a partition, but that no coordinator will end, because a restore
//! or an unsafe recovery lost their marker or their coordinator's record (docs/internals/setbacks.md).
//!
//! A partition's leader first notes the open transactions, and then asks all coordinators for theirs. Each abort names
//! the transaction that was noted, so it has no effect if that transaction ended in between.

use super::TransactionCoordinators;
use crate::limits::{ORPHAN_CHECK_PAUSE, TRANSACTION_REQUEST_TIMEOUT};
use crate::partitions::{OutReply, produced};
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::types::{GroupRequest, GroupResponse};
use raftline_coordinators::transactions::record::TransactionState;
use raftline_coordinators::transactions::types::{
    TransactionListing, TransactionRequest, TransactionResponse,
};
use raftline_executor::machine_log::conditional_marker_event;
use raftline_machines::machine::{CallRequest, Freshness, MarkerWrite};
use raftline_proto::ids::{GroupId, Offset, ProducerId, Term};
use raftline_proto::metadata::{HistoryStamp, PartitionRecord};
use raftline_proto::transactions::{Marker, Outcome, Producer, Serial};
use raftline_shard::controller::internal_topics::{GROUPS, TRANSACTIONS};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{Event, OffsetQuery, Precondition, Reply};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The search for orphans in one partition that this broker leads.
struct Search {
    term: Term,
    /// The last setback that can have left orphans in the partition.
    stamp: HistoryStamp,
    /// The transactions that have been open ever since the search began. `None` until they are known.
    suspects: Option<BTreeSet<Suspect>>,
}

/// A transaction that is open in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Suspect {
    producer: Producer,
    part: Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// Records, of which the first has the offset `start`. They are inherited if they precede the partition's setback.
    Records { start: Offset, is_inherited: bool },
    /// A group's pending offsets.
    Offsets { serial: u32 },
}

impl Suspect {
    /// Decides from the producer's open transaction at its coordinator, if it has one.
    fn is_orphan(&self, listed: Option<&TransactionListing>) -> bool {
        let Some(listed) = listed else {
            return true;
        };

        // The coordinator has aborted any ongoing transaction that wrote the inherited records. Only a commit that was
        // decided earlier can still apply to them.
        let may_commit = listed.state == TransactionState::Prepare(Outcome::Commit)
            && listed.producer == self.producer;
        matches!(
            self.part,
            Part::Records {
                is_inherited: true,
                ..
            }
        ) && !may_commit
    }
}

impl TransactionCoordinators {
    /// Searches each affected partition whenever this broker becomes its leader, until the broker stops. A cluster
    /// that never had a setback has no such partition.
    pub(crate) async fn abort_orphans(self: Arc<Self>) {
        let mut changes = self.links.view.changes();
        let mut searches = BTreeMap::new();
        loop {
            changes.mark_unchanged();
            let image = self.links.view.image();
            searches = self.update_searches(&image, searches).await;
            self.judge_suspects(&image, &searches).await;
            drop(image);

            let is_done = searches.values().all(Search::is_done);
            if is_done && changes.changed().await.is_err() {
                return;
            }
            tokio::time::sleep(ORPHAN_CHECK_PAUSE).await;
        }
    }

    /// Starts the searches that are due, and drops the suspects that have ended.
    async fn update_searches(
        &self,
        image: &MetadataImage,
        mut before: BTreeMap<GroupId, Search>,
    ) -> BTreeMap<GroupId, Search> {
        let last_stamp = |partition: &PartitionRecord| Some(partition.setbacks().last()?.stamp);
        let coordinators = image.topics.named(TRANSACTIONS.name);
        let of_coordinators =
            coordinators.and_then(|topic| topic.partitions.iter().filter_map(last_stamp).max());
        let of_cluster = of_coordinators.max(image.era_start());

        let mut searches = BTreeMap::new();
        // A linked topic's transactions belong to the source's coordinators.
        for topic in image.topics.iter().filter(|topic| !topic.is_linked()) {
            for partition in &topic.partitions {
                let Some(stamp) = last_stamp(partition).max(of_cluster) else {
                    continue;
                };
                let leader = self.links.view.leader(partition.group);
                let Some(term) = leader
                    .filter(|known| known.leader == Some(self.links.own))
                    .map(|known| known.term)
                else {
                    continue;
                };

                let mut search = before
                    .remove(&partition.group)
                    .filter(|search| search.term == term && search.stamp == stamp)
                    .unwrap_or(Search {
                        term,
                        stamp,
                        suspects: None,
                    });
                if !search.is_done()
                    && let Some(open) = self.open_in(&topic.name, partition, term).await
                {
                    search.retain(open);
                }
                searches.insert(partition.group, search);
            }
        }

        searches
    }

    /// Returns the open transactions of a partition that this broker leads in `term`, or `None` if it is not ready.
    async fn open_in(
        &self,
        topic: &str,
        partition: &PartitionRecord,
        term: Term,
    ) -> Option<BTreeSet<Suspect>> {
        let group = partition.group;
        if topic == GROUPS.name {
            return self.pending_offsets(group).await;
        }

        // A new leader knows all open transactions only after it has committed the earlier leaders' entries.
        let query = OffsetQuery::LatestIn(term);
        let asked = self.links.shards.ask(move |request| Event::ListOffset {
            request,
            group,
            query,
        });
        let Ok(OutReply::Shard(Reply::Offset(Ok(_)))) = asked.await else {
            return None;
        };

        let producers = self.describe_producers(topic, group).await.ok()?;
        let suspects = producers.into_iter().filter_map(|state| {
            let (start, _) = state.open?;
            let is_inherited = partition
                .setbacks()
                .last()
                .is_some_and(|setback| start < setback.end);
            Some(Suspect {
                producer: state.producer,
                part: Part::Records {
                    start,
                    is_inherited,
                },
            })
        });
        Some(suspects.collect_set())
    }

    async fn pending_offsets(&self, group: GroupId) -> Option<BTreeSet<Suspect>> {
        let asked = self
            .groups
            .ask_one(group, GroupRequest::PendingProducers, Freshness::Local);
        let Ok(GroupResponse::PendingProducers(pending)) = asked.await else {
            return None;
        };

        let suspects = pending.into_iter().map(|open| Suspect {
            producer: open.producer,
            part: Part::Offsets {
                serial: open.serial.0,
            },
        });
        Some(suspects.collect_set())
    }

    async fn judge_suspects(&self, image: &MetadataImage, searches: &BTreeMap<GroupId, Search>) {
        let mut suspects = Vec::new();
        for (group, search) in searches {
            suspects.extend(
                search
                    .suspects
                    .iter()
                    .flatten()
                    .map(|suspect| (*group, *suspect)),
            );
        }
        if suspects.is_empty() {
            return;
        }

        let Some(open) = self.open_at_coordinators(image).await else {
            return;
        };
        for (group, suspect) in suspects {
            if suspect.is_orphan(open.get(&suspect.producer.id)) {
                self.abort_orphan(group, suspect).await;
            }
        }
    }

    /// Returns the open transactions of all coordinators, or `None` unless all answer.
    async fn open_at_coordinators(
        &self,
        image: &MetadataImage,
    ) -> Option<HashMap<ProducerId, TransactionListing>> {
        let groups = self.coordinator_groups();
        if groups.is_empty() {
            let confirmed = self.cluster.confirmed_image(None).await.ok()??;
            return confirmed
                .topics
                .named(TRANSACTIONS.name)
                .is_none()
                .then(HashMap::new);
        }

        let request = TransactionRequest::ListOpen(image.stamp()?);
        let deadline = self.links.clock.after(TRANSACTION_REQUEST_TIMEOUT);
        let mut open = HashMap::new();
        for group in groups {
            let Ok(TransactionResponse::Listed(listed)) =
                self.deliver(group, &request, deadline).await
            else {
                return None;
            };
            open.extend(
                listed
                    .into_iter()
                    .map(|listing| (listing.producer.id, listing)),
            );
        }

        Some(open)
    }

    /// Makes one attempt. After a failure, the transaction remains a suspect.
    async fn abort_orphan(&self, group: GroupId, suspect: Suspect) {
        let Suspect { producer, part } = suspect;
        let write = |serial| MarkerWrite {
            producer,
            marker: Marker {
                outcome: Outcome::Abort,
                serial,
                coordinator_epoch: 0,
            },
            raises_epoch: false,
        };

        let is_aborted = match part {
            Part::Records { start, .. } => {
                let now = self.links.clock.now();
                let event = conditional_marker_event(
                    write(Serial::NONE),
                    Precondition::OpenAt(start),
                    group,
                    now,
                );
                let reply = self.links.shards.ask(event).await;
                reply.is_ok_and(|reply| produced(reply).is_ok())
            }
            Part::Offsets { serial } => {
                let request = CallRequest::OffsetsMarker(write(Serial(serial)));
                let pending = self.pending_offsets(group).await.unwrap_or_default();
                pending.contains(&suspect) && self.markers.write(group, request).await.is_ok()
            }
        };

        if is_aborted {
            tracing::info!(
                event_type = "orphan_aborted",
                partition = self.links.view.name_of(group),
                producer_id = producer.id.0,
                "ended a transaction that was open in this partition after a restore or an unsafe recovery. Its \
                 remaining part here was aborted, but other partitions may show it as committed"
            );
        }
    }
}

impl Search {
    fn is_done(&self) -> bool {
        self.suspects.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Keeps the suspects that are still open.
    fn retain(&mut self, open: BTreeSet<Suspect>) {
        match &mut self.suspects {
            Some(suspects) => suspects.retain(|suspect| open.contains(suspect)),
            None => self.suspects = Some(open),
        }
    }
}
