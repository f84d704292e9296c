//! Performs the steps of a backup on the partitions that this broker leads.

use super::limits::{
    CUT_HOLD, POLL_WAIT, REQUESTS_AT_ONCE, STEP_WAIT, STORE_FAILURES_MAX, STORES_AT_ONCE,
};
use futures_util::FutureExt as _;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_common::clock::Clock;
use raftline_coordinators::transactions::types::TransactionRequest;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_services::inquiry::backups::{Packed, StepAnswer};
use raftline_services::local_node::LocalNode;
use raftline_services::partitions::Partitions;
use raftline_services::tiering::Tiering;
use raftline_services::transactions::TransactionCoordinators;
use raftline_shard::types::{Assurance, Hold, TierAction, TierStatus};
use raftline_tiering::archiver::UploadError;
use raftline_tiering::backup::PartitionBackup;
use raftline_tiering::backup::cut::{Answer, Parts, Step};
use raftline_tiering::limits::BACKUP_POLL_PAUSE;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// This broker's side of the controller's backups.
pub(super) struct Leader {
    clock: Clock,
    stop: CancellationToken,
    partitions: Arc<Partitions>,
    tiering: Arc<Tiering>,
    transactions: Arc<TransactionCoordinators>,
    session: Mutex<Session>,
    hold_requests: Semaphore,
    starting_stores: Semaphore,
}

/// The uploads of the latest attempt. They outlast the inquiry that starts them.
#[derive(Default)]
struct Session {
    attempt: u64,
    asked_at: Monotonic,
    uploads: HashMap<GroupId, Upload>,
}

/// The task that stores one cut. Dropping it cancels the task.
struct Upload {
    /// `None` if the partition was unavailable.
    answer: watch::Receiver<Option<Answer>>,
    _cancellation: DropGuard,
}

impl Leader {
    pub fn new(
        node: &LocalNode,
        partitions: &Arc<Partitions>,
        tiering: &Arc<Tiering>,
        transactions: &Arc<TransactionCoordinators>,
    ) -> Self {
        Self {
            clock: node.clock,
            stop: node.stop.clone(),
            partitions: Arc::clone(partitions),
            tiering: Arc::clone(tiering),
            transactions: Arc::clone(transactions),
            session: Mutex::default(),
            hold_requests: Semaphore::new(REQUESTS_AT_ONCE),
            starting_stores: Semaphore::new(STORES_AT_ONCE),
        }
    }

    /// Performs a step, and omits the partitions that do not answer in time.
    pub async fn perform(
        self: &Arc<Self>,
        attempt: u64,
        step: Step,
        parts: Vec<(u64, Packed)>,
    ) -> Vec<(u64, StepAnswer)> {
        let parts: Parts = parts
            .into_iter()
            .filter_map(|(group, part)| {
                Some((GroupId(group), part.decode(PartitionBackup::decode)?))
            })
            .collect_map();

        if step == Step::Store {
            let uploads = self.start_uploads(attempt, &parts);
            let finished = async {
                for mut upload in uploads {
                    let _ = upload.changed().await;
                }
            };
            let _ = timeout(POLL_WAIT, finished).await;
        }

        let answers: Vec<_> = stream::iter(parts.into_keys())
            .map(|group| async move {
                Some((
                    group.0,
                    StepAnswer::new(self.answer(attempt, step, group).await?),
                ))
            })
            .buffer_unordered(REQUESTS_AT_ONCE)
            .take_until(sleep(STEP_WAIT))
            .collect()
            .await;

        answers.into_iter().flatten().collect()
    }

    /// Returns a state that includes everything that any leader committed before the call.
    pub async fn confirmed_status(&self, group: GroupId) -> Option<TierStatus> {
        self.after_barrier(group, TierAction::Query).await
    }

    async fn after_barrier(&self, group: GroupId, action: TierAction) -> Option<TierStatus> {
        self.partitions
            .barrier(group, Assurance::ReadIndex)
            .await
            .ok()?;
        self.tiering.request(group, action).await.ok()
    }

    async fn answer(&self, attempt: u64, step: Step, group: GroupId) -> Option<Answer> {
        let status = match step {
            Step::PauseCommits => {
                return self
                    .ask_coordinator(group, TransactionRequest::PauseCommits(attempt))
                    .await;
            }
            Step::ResumeCommits => {
                return self
                    .ask_coordinator(group, TransactionRequest::ResumeCommits(attempt))
                    .await;
            }
            Step::Store => return self.upload_answer(attempt, group),
            Step::Measure => self.confirmed_status(group).await?,
            Step::Cut => {
                self.after_barrier(group, TierAction::Hold(Hold::Cut, CUT_HOLD))
                    .await?
            }
            Step::Release => {
                self.session.lock().uploads.remove(&group);
                self.hold(group, Duration::ZERO).await?
            }
        };

        let offsets = status.tiers.offsets;
        Some(Answer::Done(PartitionBackup {
            cut: offsets.start_offset..offsets.high_watermark,
            term: status.term,
            link: status.link,
            manifest: None,
        }))
    }

    async fn ask_coordinator(&self, group: GroupId, request: TransactionRequest) -> Option<Answer> {
        self.transactions.ask_here(group, request).await.ok()?;
        Some(Answer::Done(PartitionBackup::default()))
    }

    /// Starts the uploads that are not running yet, and cancels those of any other attempt.
    fn start_uploads(
        self: &Arc<Self>,
        attempt: u64,
        parts: &Parts,
    ) -> Vec<watch::Receiver<Option<Answer>>> {
        let mut session = self.session.lock();
        if session.attempt != attempt {
            session.attempt = attempt;
            session.uploads.clear();
        }
        session.asked_at = self.clock.monotonic();

        let mut answers = Vec::new();
        for (group, part) in parts {
            let upload = session
                .uploads
                .entry(*group)
                .or_insert_with(|| self.spawn_upload(*group, part.clone()));
            answers.push(upload.answer.clone());
        }

        answers
    }

    /// Returns an upload's state, and forgets a finished upload.
    fn upload_answer(&self, attempt: u64, group: GroupId) -> Option<Answer> {
        let mut session = self.session.lock();
        if session.attempt != attempt {
            return None;
        }

        let answer = session.uploads.get(&group)?.answer.borrow().clone();
        if answer != Some(Answer::Pending) {
            session.uploads.remove(&group);
        }

        answer
    }

    fn spawn_upload(self: &Arc<Self>, group: GroupId, part: PartitionBackup) -> Upload {
        let (sender, answer) = watch::channel(Some(Answer::Pending));
        let cancellation = self.stop.child_token();
        let upload = Upload {
            answer,
            _cancellation: cancellation.clone().drop_guard(),
        };

        let leader = Arc::clone(self);
        tokio::spawn(
            async move {
                let answer = tokio::select! {
                    answer = leader.store_in_turn(group, part) => answer,
                    () = leader.renew_hold(group) => None,
                    () = cancellation.cancelled() => None,
                };
                sender.send_replace(answer);
            }
            .boxed(),
        );

        upload
    }

    /// Renews the hold until the controller stops asking.
    async fn renew_hold(&self, group: GroupId) {
        loop {
            sleep(CUT_HOLD / 4).await;

            let asked_at = self.session.lock().asked_at;
            let left = (asked_at + CUT_HOLD).since(self.clock.monotonic());
            if left.is_zero() {
                return;
            }

            self.hold(group, left).await;
        }
    }

    async fn store_in_turn(&self, group: GroupId, part: PartitionBackup) -> Option<Answer> {
        let permit = self.starting_stores.acquire().await;
        let mut storing = Box::pin(self.store(group, part));
        if let Ok(answer) = timeout(POLL_WAIT, &mut storing).await {
            return answer;
        }

        // The first upload of a large topic must not keep the other partitions waiting.
        drop(permit);
        storing.await
    }

    async fn store(&self, group: GroupId, part: PartitionBackup) -> Option<Answer> {
        let mut failures = 0;
        let (manifest, start) = loop {
            match self
                .tiering
                .store_cut(group, part.cut.clone(), part.manifest)
                .await
            {
                Ok(stored) => break stored,
                Err(UploadError::Compacting) => {}
                Err(error @ (UploadError::Removed | UploadError::Batch(_))) => {
                    return Some(Answer::Failed(error.to_string()));
                }
                Err(UploadError::Request(_) | UploadError::Read(_)) => return None,
                Err(UploadError::Bucket(error)) => {
                    failures += 1;
                    if failures == STORE_FAILURES_MAX {
                        return Some(Answer::BucketFailed(error.to_string()));
                    }
                }
            }

            sleep(BACKUP_POLL_PAUSE).await;
        };

        // A new leader had no hold. A consumer may have deleted records that it had not yet processed at the cut.
        let status = self.hold(group, Duration::ZERO).await;
        if start > part.cut.start && status.is_none_or(|status| status.term != part.term) {
            return Some(Answer::Failed(UploadError::Removed.to_string()));
        }

        Some(Answer::Done(PartitionBackup {
            cut: start..part.cut.end,
            manifest,
            ..part
        }))
    }

    async fn hold(&self, group: GroupId, duration: Duration) -> Option<TierStatus> {
        let _permit = self.hold_requests.acquire().await;
        self.tiering
            .request(group, TierAction::Hold(Hold::Cut, duration))
            .await
            .ok()
    }
}
