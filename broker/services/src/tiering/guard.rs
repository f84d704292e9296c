//! Lets this broker write to its bucket only if that is the cluster's own, and looks there for the other brokers.

use super::limits::{IDENTITY_POLL_PAUSE, IDENTITY_WAIT, SEARCH_RETRY_PAUSE, SEARCH_WAIT};
use super::standing::Standing;
use crate::inquiry::survey::{BackupOptions, BucketReport, Search, SearchOutcome, Sighting};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_config::{BucketLocation, BucketOptions};
use raftline_proto::backups::BucketId;
use raftline_tiering::bucket::{Bucket, BucketError, BucketFuture, Listing};
use raftline_tiering::identity::ClusterFolder;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// A bucket whose uploads and deletions fail unless it has the cluster's marker. Until the cluster has adopted a
/// bucket, they proceed.
pub struct GuardedBucket {
    bucket: Arc<dyn Bucket>,
    standing: Arc<Standing>,
    options: BucketOptions,
    is_private: bool,
    knowledge: Mutex<Knowledge>,
    /// The time of the first write that waited for the controller.
    waiting_since: OnceLock<Instant>,
    last_search: watch::Sender<Option<(Search, SearchOutcome)>>,
}

#[derive(Default)]
struct Knowledge {
    /// The last marker that was found since the start, and whether it was still there at the last look.
    marker: Option<(BucketId, bool)>,
    probe: Option<String>,
}

impl GuardedBucket {
    pub(super) fn new(
        bucket: Arc<dyn Bucket>,
        options: &BucketOptions,
        standing: &Arc<Standing>,
    ) -> Self {
        let is_private = match &options.location {
            BucketLocation::Directory { root, .. } => std::path::absolute(root)
                .is_ok_and(|root| root.starts_with(standing.identity.directory())),
            BucketLocation::Cloud(_) => false,
        };

        Self {
            bucket,
            standing: Arc::clone(standing),
            options: options.clone(),
            is_private,
            knowledge: Mutex::default(),
            waiting_since: OnceLock::new(),
            last_search: watch::Sender::new(None),
        }
    }

    /// Returns the cluster's folder, with unguarded access.
    pub fn folder(&self) -> Result<ClusterFolder<'_>, BucketError> {
        let Some((cluster, _)) = self.standing.view.image().cluster else {
            return Err(BucketError::Unavailable(
                "the cluster is still starting".to_owned(),
            ));
        };

        Ok(ClusterFolder {
            bucket: &*self.bucket,
            cluster,
        })
    }

    /// Returns whether the original of this data directory may still use the bucket. A private bucket was copied too.
    fn is_copy(&self) -> bool {
        self.standing.identity.is_marked_as_copy() && !self.is_private
    }

    /// Returns whether this broker is known not to share its bucket with an original cluster elsewhere.
    fn is_owner(&self) -> bool {
        self.is_private || self.standing.identity.is_original()
    }

    /// Looks for the marker now, and fails unless this broker may write.
    pub async fn verify(&self) -> Result<(), BucketError> {
        self.wait_for_controller().await;
        if self.is_copy() {
            return Err(BucketError::Misconfigured(COPY_ADVICE.to_owned()));
        }

        if !self.is_owner() {
            return Err(BucketError::Unavailable(format!(
                "broker {} is new, and waits for the controller to confirm that the cluster is no copy",
                self.standing.identity.node()
            )));
        }

        self.check_marker().await
    }

    /// Reads the marker, and fails if the bucket does not return it. Succeeds until the cluster has adopted a bucket.
    pub async fn check_marker(&self) -> Result<(), BucketError> {
        let Some(id) = self.standing.bucket() else {
            return Ok(());
        };

        let is_there = self.folder()?.has_marker(id).await?;
        self.note_marker(id, is_there);
        if is_there {
            return Ok(());
        }

        Err(BucketError::Misconfigured(format!(
            "the bucket {} of broker {} lacks the cluster's marker, so it is another bucket or was emptied. \
             {MARKER_ADVICE}",
            self.options.location,
            self.standing.identity.node()
        )))
    }

    /// Returns whether the bucket has the marker now, and is the one that the other brokers use.
    pub(super) async fn confirm(&self) -> Result<bool, BucketError> {
        let probe = self.knowledge.lock().probe.clone();
        let is_shared = match (&*self.standing.question.borrow(), probe) {
            (Some(question), Some(probe)) => question.confirmed.contains(&probe),
            _ => false,
        };

        if is_shared {
            self.verify().await?;
        }
        Ok(is_shared)
    }

    /// Returns whether the marker has vanished while this broker was running, and no other cluster has put its own.
    pub async fn is_emptied(&self) -> Result<bool, BucketError> {
        let found = self.knowledge.lock().marker.map(|(id, _)| id);
        if found.is_none() || found != self.standing.bucket() {
            return Ok(false);
        }

        Ok(self.folder()?.list().await?.markers.is_empty())
    }

    /// Waits briefly for the outcome of a search, so that a hanging bucket does not delay the answer.
    pub(super) async fn report(&self, search: &Search) -> BucketReport {
        let mut searches = self.last_search.subscribe();
        let is_done = |last: &Option<(Search, SearchOutcome)>| {
            last.as_ref().is_some_and(|(done, _)| done == search)
        };
        let outcome = match timeout(SEARCH_WAIT, searches.wait_for(is_done)).await {
            Ok(Ok(last)) => last.as_ref().map(|(_, outcome)| outcome.clone()),
            Ok(Err(_)) | Err(_) => None,
        };

        BucketReport {
            url: self.options.location.to_string(),
            backup_options: BackupOptions(self.standing.settings_of(&self.options)),
            is_private: self.is_private,
            outcome,
        }
    }

    /// Runs each new search of the controller, and repeats one that found a fault.
    pub(super) async fn run_searches(self: Arc<Self>) {
        let mut questions = self.standing.question.subscribe();

        loop {
            let search = questions
                .borrow_and_update()
                .as_ref()
                .map(|question| question.search.clone());
            let mut is_settled = true;

            if let Some(search) = search.clone() {
                let outcome = match self.look(&search).await {
                    Ok(sighting) => SearchOutcome::Seen(sighting),
                    Err(BucketError::Misconfigured(cause)) => SearchOutcome::Misconfigured(cause),
                    Err(error) => SearchOutcome::Unavailable(error.to_string()),
                };

                is_settled = matches!(
                    outcome,
                    SearchOutcome::Seen(Sighting { probe: Some(_), .. })
                );
                self.last_search.send_replace(Some((search, outcome)));
            }

            let changed = async {
                let _ = questions
                    .wait_for(|question| {
                        question.as_ref().map(|question| &question.search) != search.as_ref()
                    })
                    .await;
            };
            tokio::select! {
                () = changed => {}
                () = sleep(SEARCH_RETRY_PAUSE), if !is_settled => {}
            }
        }
    }

    async fn look(&self, search: &Search) -> Result<Sighting, BucketError> {
        let folder = self.folder()?;
        let contents = folder.list().await?;

        let mut is_own = true;
        if let Some(id) = search.marker.map(BucketId) {
            is_own = contents.markers.contains(&id);
            self.note_marker(id, is_own);
        }

        let known = self.knowledge.lock().probe.clone();
        let mut probe = known.filter(|name| contents.probes.contains(name));
        if !search.is_adopting && (!is_own || !self.is_owner()) {
            probe = None;
        } else if probe.is_none() {
            let node = self.standing.identity.node();
            probe = Some(folder.put_probe(node, rand::random()).await?);

            // The next start tries again. A copy leaves the original's probes alone.
            if self.is_owner() {
                let _ = folder.delete_probes(node, &contents.probes).await;
            }
        }
        self.knowledge.lock().probe.clone_from(&probe);

        let probes = search.probes.iter();
        let seen = probes.filter(|(_, name)| contents.probes.contains(*name));
        Ok(Sighting {
            probe,
            seen: seen.map(|(node, _)| *node).collect_set(),
            markers: contents.markers.iter().map(|id| id.0).collect_set(),
            has_data: contents.has_data,
        })
    }

    /// Relies on the last look at the marker, which every backup and clean-up renews.
    async fn check_write(&self) -> Result<(), BucketError> {
        let expected = self.standing.bucket().map(|id| (id, true));
        let is_known = expected.is_some() && self.knowledge.lock().marker == expected;
        if is_known && self.is_owner() {
            return Ok(());
        }

        self.verify().await
    }

    /// Gives the controller time to adopt a new cluster's bucket, or to vouch for a moved or new data directory.
    async fn wait_for_controller(&self) {
        let is_undecided = || {
            let awaits_adoption = self.standing.bucket().is_none();
            let is_asked = self
                .standing
                .question
                .borrow()
                .as_ref()
                .is_some_and(|question| question.origin.is_some());

            if self.is_owner() {
                awaits_adoption
            } else {
                !is_asked
            }
        };

        while is_undecided()
            && self.waiting_since.get_or_init(Instant::now).elapsed() < IDENTITY_WAIT
        {
            sleep(IDENTITY_POLL_PAUSE).await;
        }
    }

    fn note_marker(&self, id: BucketId, is_there: bool) {
        let marker = &mut self.knowledge.lock().marker;
        if is_there || marker.is_some_and(|(known, _)| known == id) {
            *marker = Some((id, is_there));
        }
    }
}

impl Bucket for GuardedBucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        Box::pin(async move {
            self.check_write().await?;
            self.bucket.put(key, parts).await
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        self.bucket.get(key, range)
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        self.bucket.list(folder)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        Box::pin(async move {
            self.check_write().await?;
            self.bucket.delete(key).await
        })
    }
}

/// The next step if a broker's bucket lacks the marker.
pub const MARKER_ADVICE: &str = "Correct --bucket, or the share's mount. To move the cluster to this bucket, \
    give it to all brokers and run `raftline bucket adopt`";

/// The cause and the next step if all brokers run on copied data directories.
pub const COPY_ADVICE: &str = "this cluster runs on copies of its data directories, so it neither writes to the \
    bucket nor deletes from it. Give a test system a bucket of its own. Then, or if the original will never run again, \
    run `raftline bucket adopt`";
