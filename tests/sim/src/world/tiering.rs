//! Runs tiered storage: uploads on each partition's leader, remote reads, and the controller's backups and clean-ups.

mod backups;
mod faulty_bucket;
mod remote_reads;
mod uploads;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use raftline_executor::payload::Payload;
use raftline_proto::command::Command;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{ClusterId, GroupId, PartitionIndex, Term, TopicId};
use raftline_proto::time::Monotonic;
use raftline_shard::types::{Effect, FetchRequest, RequestId};
use raftline_tiering::folder::Folder;

use super::World;
use super::tasks::Runtime;
use crate::facts::bucket::BucketFact;
use crate::facts::{Fact, Life};
use crate::node::Node;
use crate::object_store::ObjectStore;
use crate::plan::BucketLoad;

/// The bucket, and the state of the tasks that use it. It stays empty in a run without a bucket.
#[derive(Default)]
pub(super) struct Tiering {
    store: Arc<ObjectStore>,
    outage_until: Monotonic,
    folders: BTreeMap<GroupId, Folder>,
    /// The leaders that have a task, each with the cuts that it has yet to store.
    leaders: BTreeMap<Leader, VecDeque<uploads::CutOrder>>,
    /// The partitions whose last upload failed because of the bucket.
    failing: BTreeSet<GroupId>,
    /// The unanswered fetches of tiered partitions.
    fetches: BTreeMap<RequestId, FetchRequest>,
    is_final_cleanup_due: bool,
}

/// A process that believes that it leads a Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Leader {
    group: GroupId,
    term: Term,
    life: Life,
}

impl World {
    /// Has a new partition of the workload uploaded, if the run has a bucket.
    pub(super) fn start_tiering(&mut self, group: GroupId, topic: TopicId) {
        let Some(load) = self.plan.upkeep.bucket else {
            return;
        };

        if self.tiering.folders.is_empty() {
            self.spawn(None, supervise(self.tasks.runtime.clone(), load));
            self.spawn(
                None,
                faulty_bucket::inject_outages(self.tasks.runtime.clone(), load),
            );
        }

        // A topic's partitions are discovered in order.
        let earlier = self
            .tiering
            .folders
            .values()
            .filter(|folder| folder.topic == topic);
        let partition = PartitionIndex(u32::try_from(earlier.count()).expect("few partitions"));
        let folder = Folder { topic, partition };

        self.tiering.folders.insert(group, folder);
        self.judge.fact(&Fact::Bucket(BucketFact::Tiered {
            store: &self.tiering.store,
            cluster: CLUSTER,
            group,
            folder,
        }));
    }

    /// Reports the change of a manifest that `effect` appends, if any.
    pub(super) fn report_manifest_change(&mut self, effect: &Effect<Payload>) {
        if let Effect::Append { entry, .. } = effect
            && let EntryBody::Command(Command::Manifest(change)) = &entry.body
        {
            let header = entry.header;
            self.judge.fact(&Fact::Bucket(BucketFact::Proposed {
                group: header.group,
                entry: header.id,
                change,
            }));
        }
    }

    /// Describes a partition whose uploads have not caught up.
    pub(super) fn unfinished_upload(&self) -> Option<String> {
        let ledger = self.judge.checks.ledger();

        self.tiering.folders.keys().find_map(|&group| {
            let uploaded = ledger.tiers(group)?.uploaded_up_to();
            let end = ledger.next_offset(group);
            (uploaded < end)
                .then(|| format!("group {group} is uploaded up to offset {uploaded} of {end}"))
        })
    }

    /// Has the idle cluster's controller take a backup and clean the bucket, which must then have no leak.
    pub(super) fn check_final_cleanup(&mut self) {
        if self.tiering.folders.is_empty() {
            return;
        }

        let deadline = self.heap.now() + FINAL_CLEANUP_WAIT;
        self.tiering.is_final_cleanup_due = true;

        while self.tiering.is_final_cleanup_due && self.judge.violation.is_none() {
            if self.heap.now() >= deadline {
                self.judge.fact(&Fact::NotLive {
                    what: "the final clean-up of the bucket does not finish",
                });
            }
            self.advance(SUPERVISION_PAUSE);
        }

        self.judge.fact(&Fact::Bucket(BucketFact::Cleaned));
    }

    /// Starts a task for each new leader. A deposed leader's task first finishes its current step.
    fn follow_leaders(&mut self, load: BucketLoad) {
        let mut earlier = std::mem::take(&mut self.tiering.leaders);
        let lives: Vec<Life> = self.nodes.values().filter_map(Node::life).collect();
        let groups: Vec<GroupId> = self
            .tiering
            .folders
            .keys()
            .copied()
            .chain([GroupId::METADATA])
            .collect();

        for group in groups {
            for &life in &lives {
                let Some(term) = self.leads_in(life, group) else {
                    continue;
                };
                let leader = Leader { group, term, life };

                let orders = earlier.remove(&leader);
                match orders {
                    Some(_) => {}
                    None if group == GroupId::METADATA => self.start_backups(leader, load),
                    None => self.start_uploads(leader, load),
                }
                self.tiering
                    .leaders
                    .insert(leader, orders.unwrap_or_default());
            }
        }
    }
}

/// Follows the elections. Its wake-ups also resume the tasks of processes that were paused.
async fn supervise(runtime: Runtime, load: BucketLoad) {
    loop {
        runtime.with(move |world| world.follow_leaders(load)).await;
        runtime.sleep_around(SUPERVISION_PAUSE).await;
    }
}

/// The name of the cluster's folder.
const CLUSTER: ClusterId = ClusterId(7);
const SUPERVISION_PAUSE: Duration = Duration::from_millis(20);
const FINAL_CLEANUP_WAIT: Duration = Duration::from_secs(10);
