//! Checks the replicas that will remain for corruption, before a partition's replication factor is lowered.
//!
//! The partition's leader asks each remaining broker to scrub its log, that is, to verify all checksums. A corrupt
//! replica goes offline and repairs itself from the replicas that are about to be deleted, and is then scrubbed again.
//! The reassignment continues once every remaining broker that is up reports an intact log.
//!
//! Before a replica of a state machine is replaced, the leader instead asks each new broker whether its machine serves.

use crate::blocking::spawn_blocking;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raftline_common::backoff::Backoff;
use raftline_engine::threads::handle::Shards;
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Role;
use raftline_services::broker::Broker;
use raftline_services::inquiry::{Inquiry, InquiryError};
use raftline_services::local_node::LocalNode;
use raftline_shard::types::{CopyCheck, CopyCheckKind, Event};
use raftline_storage::{RealDisk, Scrub, Suspect, logs_dir};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The state of one requested scrub (a check of all of a log's checksums). The variant names are part of the protocol
/// between brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ScrubState {
    Running,
    Intact,
    /// The replica is offline, corrupt or unreadable. The next request starts another check of its checksums.
    Failed,
}

/// The service that verifies replicas' checksums before a replication factor is lowered. It requests these checks for
/// the partitions that this broker leads, and runs those that other leaders request.
pub(crate) struct CopyChecks {
    broker: Arc<Broker>,
    shards: Shards,
    /// The requested checksum checks, by Raft group and assignment epoch (the number of changes to the partition's
    /// desired replicas).
    states: Mutex<HashMap<(GroupId, u64), watch::Receiver<ScrubState>>>,
    /// A semaphore that allows only one log to be verified at a time.
    disk: Semaphore,
}

impl CopyChecks {
    pub(crate) fn new(node: &LocalNode, broker: &Arc<Broker>) -> Self {
        Self {
            broker: Arc::clone(broker),
            shards: node.shards.clone(),
            states: Mutex::default(),
            disk: Semaphore::new(1),
        }
    }

    /// Verifies the remaining replicas of each partition led here that is about to lower its replication factor.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut running = JoinSet::new();
        let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
        loop {
            for check in self.broker.view.copy_checks.take().await {
                running.spawn(
                    Arc::clone(&self)
                        .verify_copies(check, Arc::clone(&requests))
                        .boxed(),
                );
            }
            while running.try_join_next().is_some() {}
        }
    }

    async fn verify_copies(self: Arc<Self>, check: CopyCheck, requests: Arc<Semaphore>) {
        let CopyCheck {
            group, assignment, ..
        } = check;
        let mut unverified = check.nodes.clone();
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);

        while self.is_awaited(&check) {
            let permit = requests.acquire().await;
            for node in std::mem::take(&mut unverified) {
                match self.passes_on(node, &check).await {
                    Ok(true) => {}
                    // Moves have to keep working during a rolling upgrade.
                    Err(InquiryError::Unsupported) => {
                        tracing::warn!(
                        %node, partition = self.broker.view.name_of(group),
                            "the reassignment continues without verifying broker {node}'s \
                             replica, because that broker's version of Raftline is too old for this check"
                        );
                    }
                    Ok(false) | Err(_) => unverified.push(node),
                }
            }

            drop(permit);
            let is_down = |node: &NodeId| {
                *node != self.broker.identity.node() && !self.broker.view.is_alive(*node)
            };
            let may_skip_the_rest = check.kind == CopyCheckKind::Checksums
                && unverified.len() * 2 < check.nodes.len()
                && unverified.iter().all(is_down);
            if unverified.is_empty() || may_skip_the_rest {
                // This fails only when the broker is stopping.
                let _ = self
                    .shards
                    .submit_when_room(Event::CopiesVerified { group, assignment })
                    .await;
            }

            sleep(backoff.next_pause()).await;
        }
    }

    /// Asks any broker, including this one, to check its replica. Returns whether the replica has passed the check.
    async fn passes_on(
        self: &Arc<Self>,
        node: NodeId,
        check: &CopyCheck,
    ) -> Result<bool, InquiryError> {
        let CopyCheck {
            group, assignment, ..
        } = *check;
        let is_local = node == self.broker.identity.node();
        let forwarder = &self.broker.forwarder;

        match check.kind {
            CopyCheckKind::Checksums if is_local => {
                Ok(self.scrub_state(group, assignment).await == ScrubState::Intact)
            }
            CopyCheckKind::Checksums => {
                let inquiry = Inquiry::Scrub {
                    group: group.0,
                    assignment,
                };
                let (state, _): (ScrubState, _) = forwarder.inquire(node, inquiry).await?;
                Ok(state == ScrubState::Intact)
            }
            CopyCheckKind::State { end } if is_local => Ok(self.serves(group, end).await),
            CopyCheckKind::State { end } => {
                let inquiry = Inquiry::Serves {
                    group: group.0,
                    end: end.0,
                };
                let (serves, _) = forwarder.inquire(node, inquiry).await?;
                Ok(serves)
            }
        }
    }

    /// Returns whether this broker's state machine has loaded the records below `end`, and serves. Waits briefly for that.
    pub(crate) async fn serves(&self, group: GroupId, end: Offset) -> bool {
        let monitor = &self.broker.machines.threads.monitor;
        let loaded = async {
            while !monitor.serves(group, end, self.broker.clock.monotonic()) {
                sleep(RESULT_WAIT / 10).await;
            }
        };

        timeout(RESULT_WAIT, loaded).await.is_ok()
    }

    /// Returns true while a requested check is still needed: this broker leads the partition in the same term, and the
    /// reassignment is unfinished.
    fn is_awaited(&self, check: &CopyCheck) -> bool {
        let image = self.broker.view.image();
        let partition = image
            .topics
            .get(check.topic)
            .and_then(|topic| topic.partitions.get(check.index.0 as usize));

        // Another shard may act on new metadata a moment before the view has it.
        let is_current = |partition: &PartitionRecord| {
            let assignment = partition
                .changes
                .as_ref()
                .map_or(0, |changes| changes.assignment_epoch);
            assignment < check.assignment
                || (assignment == check.assignment && partition.is_moving())
        };

        partition.is_some_and(is_current)
            && self
                .broker
                .view
                .leader(check.group)
                .is_some_and(|known| known.role == Role::Leader && known.term == check.term)
    }

    /// Starts verifying the checksums of this broker's replica, unless that was already started for this reassignment.
    /// Waits briefly for the result.
    pub(crate) async fn scrub_state(
        self: &Arc<Self>,
        group: GroupId,
        assignment: u64,
    ) -> ScrubState {
        if self.broker.view.failure(group).is_some() {
            return ScrubState::Failed;
        }

        let key = (group, assignment);
        let mut state = self
            .states
            .lock()
            .entry(key)
            .or_insert_with(|| self.start_scrub(key))
            .clone();
        let finished = timeout(
            RESULT_WAIT,
            state.wait_for(|state| *state != ScrubState::Running),
        )
        .await;

        finished.map_or(ScrubState::Running, |state| {
            state.map_or(ScrubState::Failed, |state| *state)
        })
    }

    fn start_scrub(
        self: &Arc<Self>,
        key @ (group, _): (GroupId, u64),
    ) -> watch::Receiver<ScrubState> {
        let (sender, state) = watch::channel(ScrubState::Running);
        let checks = Arc::clone(self);
        tokio::spawn(self.broker.stop.clone().run_until_cancelled_owned(async move {
            match checks.scrub(group).await {
                Ok(true) => {
                    sender.send_replace(ScrubState::Intact);
                    sleep(RESULT_KEPT).await;
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(partition = checks.broker.view.name_of(group), %error,
                    "failed to verify the checksums of this broker's replica. The partition's reassignment \
                     waits until they are verified. If this repeats, check the disk"),
            }

            checks.states.lock().remove(&key);
        }).map(drop).boxed());

        state
    }

    /// Reads the whole log to verify its checksums. Returns false if the log is corrupt or the replica is not running.
    async fn scrub(&self, group: GroupId) -> io::Result<bool> {
        let _turn = self.disk.acquire().await;
        let directory = self.broker.identity.directory().to_owned();
        let open = move || {
            RealDisk::new(&directory).map(|disk| Scrub::of_group(disk, logs_dir(&directory), group))
        };

        let mut scrub = spawn_blocking(open).await??;
        loop {
            let (returned, step) = spawn_blocking(move || {
                let step = scrub.step(STEP_BYTES);
                (scrub, step)
            })
            .await?;
            let step = step?;

            scrub = returned;

            // No segment has sequence 0, so the final query only checks that the log is open.
            let suspect = step.suspect.or(step.is_end.then_some(Suspect {
                group,
                sequence: 0,
                at: 0,
            }));
            if let Some(suspect) = suspect
                && !self.shards.is_intact_at(suspect).await
            {
                return Ok(false);
            }

            if step.is_end {
                return Ok(true);
            }
        }
    }
}

/// The number of partitions for which a leader polls the checksum checks concurrently.
const REQUESTS_MAX: usize = 16;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How long a broker waits for its log's checksum check to finish before it answers the leader that asked for the
/// check. It must be shorter than `INQUIRY_WAIT`, after which that leader gives up.
const RESULT_WAIT: Duration = Duration::from_millis(300);

/// How long a broker remembers that its replica passed a checksum check. The leader that requested the check may have
/// thousands of partitions, and must have time to ask for the result again.
const RESULT_KEPT: Duration = Duration::from_secs(600);

/// The maximum number of bytes that one blocking call reads.
const STEP_BYTES: u64 = 4 << 20;
