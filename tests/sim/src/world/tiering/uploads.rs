//! Runs the broker's [`Archiver`] on a partition's leader.

use std::ops::Range;
use std::time::Duration;

use raftline_executor::payload::{FetchedBatches, OutReply};
use raftline_proto::ids::Offset;
use raftline_proto::manifest::{Chunk, Row};
use raftline_proto::time::Now;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{
    Event, FetchError, FetchRequest, ProduceError, Reply, ServedBy, TierAction, TierRequest,
    TierStatus,
};
use raftline_tiering::archiver::{Activity, Archiver, LeaderLog, UploadError};
use raftline_tiering::bucket::Bucket;
use raftline_tiering::folder::parse_name;

use super::faulty_bucket::complete;
use super::{CLUSTER, Leader};
use crate::marks::Mark;
use crate::plan::BucketLoad;
use crate::random::Odds;
use crate::trace::Place;
use crate::world::World;
use crate::world::tasks::{Promise, Runtime};

/// A backup's request for [`Archiver::store_cut`].
pub(super) struct CutOrder {
    pub cut: Range<Offset>,
    pub previous: Option<Chunk>,
    pub outcome: Promise<Result<(Option<Chunk>, Offset), UploadError>>,
}

/// A task's connection to a leader's shard.
pub(super) struct ShardLog {
    pub runtime: Runtime,
    pub leader: Leader,
}

enum Job {
    Step,
    Store(CutOrder),
    /// Replaces an object, as `bucket verify` does with a corrupt one.
    Repair(Offset),
}

impl World {
    pub(super) fn start_uploads(&mut self, leader: Leader, load: BucketLoad) {
        if self.tiering.failing.contains(&leader.group) {
            self.mark(Mark::ElectedAfterFailedUpload);
        }

        let log = ShardLog {
            runtime: self.tasks.runtime.clone(),
            leader,
        };
        let folder = self.tiering.folders[&leader.group];
        let archiver = Archiver::new(
            log,
            self.faulty_bucket(),
            CLUSTER,
            folder,
            load.policy,
            self.rng.any(),
        );
        self.spawn(Some(leader.life), upload(archiver));
    }

    /// Notes whether another leader has uploaded an object for the same place in the manifest's history.
    pub(super) fn note_rival_upload(&mut self, key: &str) {
        let (folder, name) = key.rsplit_once('/').expect("every object is in a folder");
        let Some(own) = parse_name(CLUSTER, name).map(|object| object.revision) else {
            return;
        };

        let listing = complete(self.tiering.store.list(folder)).unwrap_or_default();
        let mut others = listing
            .objects
            .iter()
            .filter_map(|object| parse_name(CLUSTER, &object.name));
        if others
            .any(|other| other.revision.number == own.number && other.revision.term != own.term)
        {
            self.mark(Mark::TwoLeadersUploaded);
        }
    }

    /// Returns `None` once the leader is deposed.
    fn next_upload_job(&mut self, leader: Leader) -> Option<Job> {
        if let Some(order) = self.tiering.leaders.get_mut(&leader)?.pop_front() {
            return Some(Job::Store(order));
        }

        if self.faults_ended_at.is_none() && self.rng.hit(Odds::percent(3)) {
            let end = self
                .judge
                .checks
                .ledger()
                .tiers(leader.group)?
                .uploaded_up_to();
            return Some(Job::Repair(Offset(self.rng.between(end.0 / 2, end.0))));
        }

        Some(Job::Step)
    }

    fn note_upload(
        &mut self,
        leader: Leader,
        before: &TierStatus,
        outcome: &Result<Activity, UploadError>,
    ) {
        let manifest = &before.tiers.manifest;
        self.trace(
            Place::at(leader.life.node, leader.group),
            "archived",
            manifest.revision.number,
            || {
                format!(
                    "{outcome:?} after {:?}, local from {}",
                    manifest.offsets(),
                    before.tiers.local_start
                )
            },
        );

        if matches!(outcome, Err(UploadError::Bucket(_))) {
            self.tiering.failing.insert(leader.group);
        }
        if outcome.is_err() {
            return;
        }

        self.tiering.failing.remove(&leader.group);
        if manifest.rows.is_empty() && manifest.revision.number > 0 {
            self.mark(Mark::UploadAfterEmptyManifest);
        }
        if manifest.rows.iter().any(Row::is_page) {
            self.mark(Mark::RowsPaged);
        }
    }
}

impl LeaderLog for ShardLog {
    type Reservation = ();

    async fn request(&self, action: TierAction) -> Result<TierStatus, ProduceError> {
        let Leader { group, term, life } = self.leader;
        let event = move |request, deadline| {
            Event::Tier(Box::new(TierRequest {
                request,
                group,
                in_term: term,
                action,
                deadline,
            }))
        };

        match self.runtime.ask(life, group, event).await {
            Some(OutReply::Shard(Reply::TierStatus(outcome))) => outcome.map(|status| *status),
            _ => Err(ProduceError::Busy),
        }
    }

    async fn read(&self, from: Offset, bytes_max: u64) -> Result<FetchedBatches, FetchError> {
        let Leader { group, term, life } = self.leader;
        let event = move |request, deadline| {
            Event::Fetch(FetchRequest {
                request,
                group,
                from,
                bytes_min: 0,
                bytes_max: bytes_max.min(READ_BYTES_MAX),
                deadline,
                served_by: ServedBy::Leader,
                isolation: Isolation::ReadUncommitted,
                known_term: Some(term),
                known_offsets: None,
            })
        };

        match self.runtime.ask(life, group, event).await {
            Some(OutReply::Fetched(fetched)) => Ok(fetched),
            Some(OutReply::Shard(Reply::Fetched(outcome))) => {
                outcome.map(|offsets| FetchedBatches {
                    batches: Vec::new(),
                    aborted: Vec::new(),
                    start_offset: offsets.start_offset,
                    high_watermark: offsets.high_watermark,
                    last_stable_offset: offsets.last_stable_offset,
                })
            }
            _ => Err(FetchError::Busy),
        }
    }

    async fn reserve(&self, _: u64) {}

    fn now(&self) -> Now {
        self.runtime.now()
    }
}

async fn upload(mut archiver: Archiver<ShardLog>) {
    let runtime = archiver.log.runtime.clone();
    let leader = archiver.log.leader;

    while let Some(job) = runtime
        .with(move |world| world.next_upload_job(leader))
        .await
    {
        match job {
            Job::Store(order) => order
                .outcome
                .send(archiver.store_cut(order.cut, order.previous).await),
            Job::Repair(offset) => {
                if archiver.repair(offset).await.is_ok() {
                    runtime.with(|world| world.mark(Mark::ObjectReplaced)).await;
                }
            }
            Job::Step => {
                if step(&mut archiver).await != Ok(Activity::Changed) {
                    runtime.sleep_around(CHECK_PAUSE).await;
                }
            }
        }
    }
}

async fn step(archiver: &mut Archiver<ShardLog>) -> Result<Activity, UploadError> {
    let status = archiver.status().await?;
    let outcome = archiver.step(&status).await;

    if outcome != Ok(Activity::Idle) {
        let leader = archiver.log.leader;
        let outcome = outcome.clone();
        archiver
            .log
            .runtime
            .with(move |world| world.note_upload(leader, &status, &outcome))
            .await;
    }

    outcome
}

/// The size limit of a read. It is small, so that the log can change while an object is built.
const READ_BYTES_MAX: u64 = 4 << 10;
const CHECK_PAUSE: Duration = Duration::from_millis(50);
