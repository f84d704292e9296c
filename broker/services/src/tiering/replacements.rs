//! Uploads the objects that have vanished from the bucket again, for a partition that this broker leads.

use super::Tiering;
use super::limits::{LOSSES_NAMED_MAX, REPLACEMENT_WAIT};
use super::uploader::Uploader;
use super::warnings::DamagedObject;
use crate::inquiry::backups::Replacements;
use futures_util::FutureExt as _;
use raftline_proto::ids::GroupId;
use raftline_tiering::archiver::UploadError;
use raftline_tiering::backup::inspection::Findings;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::timeout;

type Outcome = Result<Replacements, UploadError>;

/// A partition's last or running replacement. It outlasts the request that starts it.
pub(super) struct Replacement {
    attempt: u64,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Tiering {
    /// Starts a replacement, unless one is running or has the same `attempt`. Returns `None` until it has ended.
    pub async fn replace_missing(
        self: &Arc<Self>,
        group: GroupId,
        attempt: u64,
    ) -> Result<Option<Replacements>, UploadError> {
        let uploader = self.uploader(group)?;
        let mut outcome = {
            let mut last = uploader.replacement.lock();
            last.take_if(|last| last.attempt != attempt && last.outcome.borrow().is_some());

            let current =
                last.get_or_insert_with(|| self.start_replacement(group, &uploader, attempt));
            current.outcome.clone()
        };

        let _ = timeout(REPLACEMENT_WAIT, outcome.wait_for(Option::is_some))
            .await
            .is_ok();
        Option::clone(&outcome.borrow()).transpose()
    }

    fn start_replacement(
        self: &Arc<Self>,
        group: GroupId,
        uploader: &Arc<Uploader>,
        attempt: u64,
    ) -> Replacement {
        let (sender, outcome) = watch::channel(None);
        let tiering = Arc::clone(self);
        let uploader = Arc::clone(uploader);

        // The task ends when the leader's term does, because the partition then rejects its requests.
        let task = async move {
            sender.send_replace(Some(tiering.replace_all(group, &uploader).await));
        };
        tokio::spawn(task.boxed());

        Replacement { attempt, outcome }
    }

    /// Takes the archiver for one object at a time, so that new uploads and backups continue.
    async fn replace_all(&self, group: GroupId, uploader: &Uploader) -> Outcome {
        let missing = uploader.archiver.lock().await.find_losses().await?;
        if !missing.is_empty()
            && let Some(guard) = self.guard()
        {
            guard.verify().await?;
        }

        let mut objects = 0;
        let mut lost = Vec::new();
        for loss in missing {
            let replaced = Box::pin(uploader.archiver.lock().await.replace_lost(&loss)).await;
            match replaced {
                Ok(is_replaced) => objects += u64::from(is_replaced),
                Err(UploadError::Removed) => lost.push(loss),
                Err(error) => return Err(error),
            }
        }

        let folder = uploader.folder;
        self.report_missing(
            group,
            lost.first().map(|loss| DamagedObject::of(folder, loss)),
        );

        let mut findings = Findings::default();
        findings.add_losses(folder, lost);

        let image = self.view.image();
        let mut losses = findings.describe(|id| Some(image.topics.get(id)?.name.clone()));
        losses.truncate(LOSSES_NAMED_MAX);
        Ok(Replacements { objects, losses })
    }
}
