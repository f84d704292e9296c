//! The background work that a region's leader does.
//!
//! Two nodes can both believe that they lead. That is harmless, because a region checks each step against its state.

mod claim;
mod recovery;
mod split;

use crate::groups::{Groups, RegionGroup};
use crate::limits::{
    DRIVER_FAILURE_PAUSE, DRIVER_INTERVAL, DRIVER_TIMEOUT, REVIEW_INTERVAL, SPLIT_PAUSE_MAX,
    SPLIT_PAUSE_MIN,
};
use crate::messages::{Command, Query, Refusal, Response, Transition};
use crate::state::{Phase, RegionId, State};
use crate::survey::describe;
use crate::{Error, SplitStep};
use claim::Claim;
use futures_util::FutureExt;
use raftline_embed::{Consistency, ProposeError};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};

/// The worker for one region that this node leads.
struct Driver {
    groups: Arc<Groups>,
    id: RegionId,
    group: RegionGroup,
    reviewed_at: Instant,
    /// The earliest time for the next split, and the pause if that one fails.
    split_due_at: Instant,
    split_pause: Duration,
    _claim: Claim,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Store(#[from] Error),
    #[error(transparent)]
    Group(#[from] raftline_embed::Error),
    #[error(transparent)]
    Proposal(#[from] ProposeError),
    #[error("the controller or the groups {0:?} do not answer. Check `raftline cluster health`")]
    IncompleteSurvey(Vec<String>),
    #[error(
        "a new region's group was not created in time. Check `raftline cluster health`, and that enough nodes accept replicas"
    )]
    CreationTimeout,
}

/// Starts the task that runs a driver for each region that this node leads. Aborting it aborts the drivers.
pub(crate) fn spawn(groups: Arc<Groups>, address: String) -> JoinHandle<()> {
    tokio::spawn(supervise(groups, address).boxed())
}

async fn supervise(groups: Arc<Groups>, address: String) {
    let mut tasks = JoinSet::new();

    while !groups.catalog.is_stopped() {
        while tasks.try_join_next().is_some() {}

        for (id, group) in groups.known() {
            if group.leadership().leader != Some(groups.catalog.node_id()) {
                continue;
            }
            let Some(claim) = Claim::take(&address, group.name()) else {
                continue;
            };

            let driver = Driver {
                groups: Arc::clone(&groups),
                id,
                group: group.with_timeout(DRIVER_TIMEOUT),
                reviewed_at: Instant::now(),
                split_due_at: Instant::now(),
                split_pause: SPLIT_PAUSE_MIN,
                _claim: claim,
            };
            tasks.spawn(driver.run().boxed());
        }

        sleep(DRIVER_INTERVAL).await;
    }
}

impl Driver {
    async fn run(mut self) {
        let mut last_warning = None;

        while self.is_leader() {
            match self.step().boxed().await {
                Ok(()) => last_warning = None,
                // Another driver or a client's request came first.
                Err(Failure::Refused(_)) => {}
                Err(failure) => {
                    let is_due =
                        last_warning.is_none_or(|at: Instant| at.elapsed() > DRIVER_TIMEOUT);
                    if is_due && self.is_leader() {
                        let region = self.group.name();
                        tracing::warn!(
                            "failed to maintain the region {region}, and will retry: {failure}"
                        );
                        last_warning = Some(Instant::now());
                    }

                    sleep(DRIVER_FAILURE_PAUSE).await;
                }
            }

            sleep(DRIVER_INTERVAL).await;
        }
    }

    fn is_leader(&self) -> bool {
        let exists = self.group.replicas().is_ok();
        exists && self.group.leadership().leader == Some(self.groups.catalog.node_id())
    }

    /// Does the most urgent work that the region's state shows.
    async fn step(&mut self) -> Result<(), Failure> {
        let state = describe(&self.group, Consistency::Local).await?;

        match state.phase {
            Phase::Active => {}
            Phase::Discarded => return Ok(self.group.clone().delete().await?),
            Phase::Loading => {
                if self.is_review_due() {
                    self.discard_if_orphan().await?;
                }
                return Ok(());
            }
        }

        if state.needs_check {
            return self.check(&state).await;
        }

        // This driver runs a split to its end, so the attempt has failed or is a former leader's.
        if let Some(attempt) = state.attempt() {
            return self.abort(attempt.child).await;
        }

        for moved in &state.moves {
            if moved.finished_at.is_none() {
                self.deliver(&state, moved).await?;
            }
        }

        // None of these failures may keep the other work from running.
        let purged = self.purge(&state).await;

        let mut reviewed = Ok(());
        if self.is_review_due() {
            reviewed = self.review_moves(&state).await;
        }

        self.split_if_due(&state).await.and(purged).and(reviewed)
    }

    async fn split_if_due(&mut self, state: &State) -> Result<(), Failure> {
        if Instant::now() < self.split_due_at {
            return Ok(());
        }
        let Some(key) = self.split_key(state).await? else {
            return Ok(());
        };

        let result = self.split(key).await;
        match &result {
            Ok(()) => self.split_pause = SPLIT_PAUSE_MIN,
            Err(Failure::Refused(_)) => {}
            Err(_) => {
                self.split_due_at = Instant::now() + self.split_pause;
                self.split_pause = (self.split_pause * 2).min(SPLIT_PAUSE_MAX);
            }
        }

        result
    }

    fn is_review_due(&mut self) -> bool {
        let is_due = self.reviewed_at.elapsed() >= REVIEW_INTERVAL;
        if is_due {
            self.reviewed_at = Instant::now();
        }

        is_due
    }

    async fn purge(&self, state: &State) -> Result<(), Failure> {
        let mut has_garbage = !state.garbage.is_empty();

        while has_garbage && self.is_leader() {
            let response = propose(&self.group, Command::Purge).await?;
            has_garbage = matches!(response, Response::Rest(Some(_)));
        }

        Ok(())
    }

    async fn report(&self, step: SplitStep) {
        let Some(callback) = self.groups.options.on_split_step.clone() else {
            return;
        };

        if let Err(error) = tokio::task::spawn_blocking(move || callback(step)).await {
            tracing::warn!("the callback for the split step {step:?} failed: {error}");
        }
    }

    async fn query(&self, query: Query) -> Result<Response, Failure> {
        Ok(self.group.query(query, Consistency::Linearizable).await??)
    }

    /// Returns the group of a child, unless it does not exist.
    async fn find(&self, child: RegionId) -> Result<Option<RegionGroup>, Failure> {
        let mut found = self.groups.known().remove(&child);
        if found.is_none() {
            found = self.groups.current().await?.remove(&child);
        }

        Ok(found.map(|group| group.with_timeout(DRIVER_TIMEOUT)))
    }
}

async fn propose(group: &RegionGroup, command: Command) -> Result<Response, Failure> {
    Ok(group.propose(command).await??)
}

async fn change(group: &RegionGroup, transition: Transition) -> Result<(), Failure> {
    propose(group, Command::Transition(transition)).await?;
    Ok(())
}
