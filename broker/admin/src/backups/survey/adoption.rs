//! Makes a bucket the cluster's own: by itself if the cluster has none, and otherwise at an operator's request.

use super::comparison::{Answers, Comparison};
use super::ownership::Ownership;
use super::warnings::{first_failure, named, split_cause};
use super::{Memory, Verdict};
use crate::OperationError;
use crate::backups::Destination;
use crate::backups::host::Host;
use crate::backups::limits::{ADOPTION_RETRY_PAUSE, SURVEY_WAIT};
use futures_util::{StreamExt, stream};
use raftline_proto::backup_api as api;
use raftline_proto::backups::BucketId;
use raftline_proto::ids::{GroupId, Offset};
use raftline_services::inquiry::survey::Origin;
use raftline_tiering::backup::catalog::Catalog;
use raftline_tiering::backup::cut::{BackupHost, Interruption};
use raftline_tiering::backup::inspection::Findings;
use raftline_tiering::bucket::Bucket;
use raftline_tiering::cleanup::CleanupHost;
use raftline_tiering::folder::{Folder, parse_name};
use raftline_tiering::inventory::{Inventory, Lookup};
use raftline_tiering::limits::{CAUSES_MAX, INSPECTIONS_AT_ONCE};
use raftline_tiering::reader::RemoteLog;
use std::sync::Arc;

/// The outcome of comparing the controller's bucket with the manifests of all partitions.
#[derive(Default)]
struct Holdings {
    has_uploads: bool,
    missing_objects: u64,
    /// The first few ranges of records that no replica has either, for people.
    losses: Vec<String>,
    /// A partition whose leader did not answer.
    unknown: Option<String>,
}

impl Host<'_> {
    /// Adopts the bucket of most brokers, if that loses nothing. Earlier uploads may be in the bucket of any broker, so a
    /// cluster that has some needs all brokers to agree.
    pub(super) async fn adopt_first_bucket(
        &self,
        memory: &mut Memory,
        answers: &Answers,
        comparison: &Comparison,
    ) -> Result<Verdict, OperationError> {
        let node = self.service.node;
        let Some(sighting) = answers
            .sighting(node)
            .filter(|_| comparison.sharing.contains(&node))
        else {
            let cause = format!(
                "the controller, broker {node}, does not use the bucket of the other brokers"
            );
            return Ok(Verdict::Undecided(cause));
        };

        // The marker is written before the metadata names the bucket, and old metadata never does.
        let marker = sighting.markers.last().copied().map(BucketId);
        let was_adopted = marker.is_some() && comparison.apart.is_empty();

        if !was_adopted {
            if let Some((cause, retry_at)) = &memory.refusal
                && self.now().monotonic < *retry_at
            {
                return Ok(Verdict::Refused(cause.clone()));
            }

            // A broker may stay down for days, and each survey would list the objects of all partitions again.
            if memory.has_intact_uploads
                && comparison.apart.is_empty()
                && let Some(cause) = self.reason_to_wait(comparison)
            {
                return Ok(Verdict::Undecided(cause));
            }

            memory.has_intact_uploads = false;
            let holdings = self.holdings().await?;
            if let Some(cause) = refusal(&holdings, answers, comparison) {
                memory.refusal = Some((
                    cause.clone(),
                    self.service.clock.after(ADOPTION_RETRY_PAUSE),
                ));
                return Ok(Verdict::Refused(cause));
            }

            memory.has_intact_uploads = holdings.has_uploads;
            if let Some(partition) = holdings.unknown {
                return Ok(Verdict::Undecided(leaderless_cause(&partition)));
            }
            if holdings.has_uploads && !comparison.is_unanimous {
                return Ok(Verdict::Undecided(UNCONFIRMED_CAUSE.to_owned()));
            }
        }

        self.establish(memory, marker).await?;
        Ok(Verdict::Agreed)
    }

    /// Adopts the bucket of the running brokers under a new id, so that its earlier owner stops writing to it.
    pub(in crate::backups) async fn adopt_bucket(
        &self,
        accept_loss: bool,
    ) -> Result<api::AdoptBucketResponse, OperationError> {
        let service = self.service;
        let mut memory = self.memory().await?;

        memory.question.search.is_adopting = true;
        memory.search_again(self.now().monotonic);
        let answers = self
            .gather(&mut memory, service.clock.after(SURVEY_WAIT))
            .await;
        let comparison = answers.compare(&memory.question.search);
        memory.question.search.is_adopting = false;

        // This term may have had no survey yet, or only one that too few brokers answered. A copy would then pass for
        // the original, adopt its bucket unchecked, and delete its newer objects.
        let ownership = memory.note_origin(&answers, self.now().monotonic);

        let refuse = |cause: String| {
            OperationError::Invalid(format!("the bucket was not adopted, because {cause}"))
        };
        if let Some(cause) = disagreement(&answers, &comparison) {
            return Err(refuse(cause));
        }

        let holdings = self.holdings().await?;
        let mut risk = holdings.risk();
        if risk.is_none()
            && ownership != Ownership::Proven
            && Box::pin(self.has_unknown_uploads()).await?
        {
            risk = Some(UNKNOWN_UPLOADS_CAUSE.to_owned());
        }

        let Destination {
            bucket, cluster, ..
        } = service.destination()?;
        let catalog = Catalog::read(&bucket, cluster).await?;
        if risk.is_none() && ownership == Ownership::Proven && self.is_contested(&catalog).await? {
            risk = Some(CONTESTED_CAUSE.to_owned());
        }

        if !accept_loss && let Some(cause) = risk {
            return Err(refuse(format!(
                "{cause}. To continue regardless, add --accept-loss"
            )));
        }

        memory
            .excluded
            .retain(|node| !comparison.sharing.contains(node));
        let id = self.establish(&mut memory, None).await?;
        memory.question.origin = Some(Origin::Original);
        Box::pin(self.survey(&mut memory)).await;

        let folder = service.guard()?.folder()?;
        for earlier in folder.list().await?.markers {
            if earlier != id {
                folder.delete_marker(earlier).await?;
            }
        }

        // The earlier owner may have finished a backup meanwhile.
        self.take_over(&Catalog::read(&bucket, cluster).await?)
            .await?;

        Ok(api::AdoptBucketResponse {
            url: service.destination()?.options.location.to_string(),
            missing_objects: holdings.missing_objects,
            losses: holdings.losses,
            ..<_>::default()
        })
    }

    /// Returns the reason why a cluster with uploads cannot adopt its first bucket yet, without any request.
    fn reason_to_wait(&self, comparison: &Comparison) -> Option<String> {
        let image = self.service.view.image();
        let mut groups = self.service.uploaded_partitions(&image).into_values();
        if let Some(group) = groups.find(|group| !self.has_leader(*group)) {
            return Some(leaderless_cause(&self.service.view.name_of(group)));
        }

        (!comparison.is_unanimous).then(|| UNCONFIRMED_CAUSE.to_owned())
    }

    /// Writes a marker unless there is one, and then makes its id the cluster's.
    async fn establish(
        &self,
        memory: &mut Memory,
        marker: Option<BucketId>,
    ) -> Result<BucketId, OperationError> {
        let guard = self.service.guard()?;
        let id = marker.unwrap_or_else(|| BucketId(rand::random()));
        if marker.is_none() {
            guard.folder()?.put_marker(id).await?;
        }

        self.store_conclusions(memory, Some(id)).await?;
        memory.refusal = None;
        Ok(id)
    }

    async fn holdings(&self) -> Result<Holdings, OperationError> {
        let Destination { bucket, .. } = self.service.destination()?;
        let image = self.confirmed_image().await.ok_or(Interruption::Deposed)?;
        let bucket = &bucket;

        let mut inventories = stream::iter(self.service.uploaded_partitions(&image))
            .map(|(folder, group)| async move {
                (folder, group, self.inventory(bucket, folder, group).await)
            })
            .buffer_unordered(INSPECTIONS_AT_ONCE);

        let mut holdings = Holdings::default();
        let mut lost = Findings::default();

        while let Some((folder, group, inventory)) = inventories.next().await {
            let Some((mut inventory, local_start)) = inventory? else {
                holdings.unknown = Some(self.service.view.name_of(group));
                continue;
            };

            holdings.has_uploads |= inventory.objects > 0;
            holdings.missing_objects += inventory.losses.len() as u64;

            inventory
                .losses
                .retain(|loss| loss.offsets.start < local_start);
            if lost.losses.len() < CAUSES_MAX {
                lost.add_losses(folder, inventory.losses);
            }
        }

        holdings.losses = lost.describe(|id| Some(image.topics.get(id)?.name.clone()));
        Ok(holdings)
    }

    /// Returns whether the bucket has objects that this cluster's logs do not account for. A deleted topic's objects
    /// count too, because they look like those of a topic that the original created after the copy.
    async fn has_unknown_uploads(&self) -> Result<bool, OperationError> {
        let Destination {
            bucket, cluster, ..
        } = self.service.destination()?;
        let partitions = self.service.uploaded_partitions(&self.service.view.image());

        for folder in Folder::list(&bucket, cluster).await? {
            let mut known = None;
            if let Some(group) = partitions.get(&folder)
                && let Some(live) = Box::pin(self.live_partition(*group)).await
            {
                known = Some(live.manifest.revision.number);
            }

            let objects = bucket.list(&folder.key_in(cluster)).await?.objects;
            let ids = objects
                .iter()
                .filter_map(|object| parse_name(cluster, &object.name));
            if ids.map(|id| id.revision.number).max() > known {
                return Ok(true);
            }
        }

        Ok(false)
    }

    /// Looks up a partition's objects, and also returns its local start offset. Returns `None` if it has no leader.
    async fn inventory(
        &self,
        bucket: &Arc<dyn Bucket>,
        folder: Folder,
        group: GroupId,
    ) -> Result<Option<(Inventory, Offset)>, OperationError> {
        let Some(live) = Box::pin(self.live_partition(group)).await else {
            return Ok(None);
        };

        let remote = RemoteLog {
            source: bucket,
            folder,
        };
        let offsets = live.manifest.start_offset..Offset(u64::MAX);
        let inventory = remote
            .inventory(&live.manifest, &offsets, Lookup::Listing, &[])
            .await?;
        Ok(Some((inventory, live.manifest.local_start)))
    }
}

impl Holdings {
    /// Returns the reason why adopting the bucket may lose records.
    fn risk(&self) -> Option<String> {
        if let Some(loss) = self.losses.first() {
            return Some(format!(
                "it lacks records that no replica has: {loss}. Copy the old bucket's objects into it"
            ));
        }

        self.unknown.as_deref().map(leaderless_cause)
    }
}

fn leaderless_cause(partition: &str) -> String {
    format!("{partition} has no leader, so its objects cannot be checked")
}

/// Returns the reason why a first bucket needs an operator.
fn refusal(holdings: &Holdings, answers: &Answers, comparison: &Comparison) -> Option<String> {
    if holdings.has_uploads && !comparison.apart.is_empty() {
        return Some(split_cause(answers, comparison));
    }

    (holdings.missing_objects > 0).then(|| {
        "the brokers' bucket lacks objects that the cluster has uploaded. Correct --bucket, or run `raftline bucket \
         adopt` to keep this bucket and upload them again"
            .to_owned()
    })
}

/// Returns the reason why the running brokers do not all share one bucket.
fn disagreement(answers: &Answers, comparison: &Comparison) -> Option<String> {
    if !comparison.without_bucket.is_empty() {
        return Some(format!(
            "{} started without --bucket",
            named(&comparison.without_bucket)
        ));
    }
    if !comparison.apart.is_empty() {
        return Some(split_cause(answers, comparison));
    }
    if let Some(failure) = first_failure(answers) {
        return Some(failure);
    }

    (!comparison.has_majority).then(|| "most brokers are down".to_owned())
}

const UNCONFIRMED_CAUSE: &str =
    "not all brokers have confirmed the bucket yet. Start those that are down, or remove them";

const UNKNOWN_UPLOADS_CAUSE: &str = "the original cluster has uploaded records that this copy does not have, and the \
    clean-up would delete them. They are newer than the copy, or belong to deleted topics. Give a test system a bucket \
    of its own";

const CONTESTED_CAUSE: &str = "another cluster with the same id has used it, and the clean-up would delete that \
    cluster's objects. Give a clone a bucket of its own";
