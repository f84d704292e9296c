//! Connects the steps of backups and clean-ups to the cluster.

use super::Backups;
use super::survey::Survey;
use crate::OperationError;
use futures_util::future::join_all;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::manifest::Manifest;
use raftline_proto::time::Now;
use raftline_services::inquiry::backups::{BackupInquiry, Packed, StepAnswer};
use raftline_shard::image::MetadataImage;
use raftline_tiering::backup::BackupId;
use raftline_tiering::backup::cut::{Answer, BackupHost, Parts, Step};
use raftline_tiering::cleanup::{CleanupHost, LivePartition};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::RwLock;

/// The cluster, as this broker sees it during one term as the controller.
pub(super) struct Host<'a> {
    pub service: &'a Backups,
    /// The last allocated id. It is locked during a backup, and while a clean-up begins.
    pub last_id: RwLock<BackupId>,
    pub survey: Arc<Survey>,
    pub term: Term,
}

impl<'a> Host<'a> {
    pub fn new(service: &'a Backups, term: Term) -> Self {
        Self {
            service,
            last_id: RwLock::new(BackupId { term, number: 0 }),
            survey: Arc::default(),
            term,
        }
    }

    async fn ask_broker(
        &self,
        node: NodeId,
        attempt: u64,
        step: Step,
        asked: Parts,
    ) -> Vec<(GroupId, Answer)> {
        let parts = asked
            .iter()
            .map(|(group, part)| (group.0, Packed::new(|writer| part.encode(writer))))
            .collect();
        let inquiry = BackupInquiry::Step {
            attempt,
            step,
            parts,
        };

        match self
            .service
            .ask::<Vec<(u64, StepAnswer)>>(node, inquiry)
            .await
        {
            Ok(answers) => answers
                .into_iter()
                .filter_map(|(group, answer)| Some((GroupId(group), answer.decode()?)))
                .collect(),
            Err(OperationError::Disabled(reason)) => asked
                .into_keys()
                .map(|group| (group, Answer::BucketFailed(reason.clone())))
                .collect(),
            Err(_) => Vec::new(),
        }
    }
}

impl BackupHost for Host<'_> {
    async fn confirmed_image(&self) -> Option<Arc<MetadataImage>> {
        let image = Box::pin(self.service.cluster.confirmed_image(None))
            .await
            .ok()??;

        // A successor may have confirmed the metadata, which then ends with an entry of its term.
        (image.term <= self.term && self.service.forwarder.controller_term() == Some(self.term))
            .then_some(image)
    }

    async fn ask(&self, attempt: u64, step: Step, parts: Parts) -> BTreeMap<GroupId, Answer> {
        let mut by_leader: BTreeMap<NodeId, Parts> = BTreeMap::new();
        for (group, part) in parts {
            if let Some(node) = self.service.forwarder.live_leader(group) {
                by_leader.entry(node).or_default().insert(group, part);
            }
        }

        let calls = by_leader
            .into_iter()
            .map(|(node, parts)| self.ask_broker(node, attempt, step, parts));
        join_all(calls).await.into_iter().flatten().collect_map()
    }

    async fn uploaded_up_to(&self, group: GroupId) -> Option<Offset> {
        let live = Box::pin(self.live_partition(group)).await?;
        Some(
            live.manifest
                .offsets()
                .map_or(Offset::ZERO, |rows| rows.end),
        )
    }

    fn has_leader(&self, group: GroupId) -> bool {
        self.service.forwarder.live_leader(group).is_some()
    }

    fn new_attempt(&self) -> u64 {
        rand::random()
    }

    fn now(&self) -> Now {
        self.service.clock.now()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

impl CleanupHost for Host<'_> {
    async fn settled_image(&self) -> Option<Arc<MetadataImage>> {
        drop(self.last_id.read().await);
        self.confirmed_image().await
    }

    async fn live_partition(&self, group: GroupId) -> Option<LivePartition> {
        let inquiry = BackupInquiry::Manifest(group.0);
        let (term, manifest): (u64, Packed) = self.service.ask_leader(group, inquiry).await.ok()?;

        Some(LivePartition {
            term: Term(term),
            manifest: Arc::new(manifest.decode(Manifest::decode)?),
        })
    }

    fn needed_backups(&self, image: &MetadataImage) -> BTreeSet<BackupId> {
        needed_backups(image)
    }
}

/// Returns this cluster's backups that running restores read. The clean-up keeps them.
fn needed_backups(image: &MetadataImage) -> BTreeSet<BackupId> {
    let cluster = image.cluster.as_ref().map(|(id, _)| *id);
    image
        .topics
        .iter()
        .filter_map(|topic| topic.running_restore())
        .filter(|restore| Some(restore.cluster) == cluster)
        .filter_map(|restore| BackupId::parse(&restore.backup))
        .collect_set()
}
