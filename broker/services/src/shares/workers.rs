//! Tracks the records that each worker holds across partitions and brokers, so that a queue can give it a suspect
//! record alone (docs/internals/share-groups.md#isolating-a-bad-record).

use super::ShareGroups;
use super::queues::QueueHandle;
use crate::limits::{
    SHARE_DRAIN_TIME_MAX, SHARE_LOOKUP_WAIT, SHARE_PAUSE_INTERVAL, SHARE_PAUSE_TIME,
    SHARE_RETRY_PAUSE,
};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use parking_lot::Mutex;
use raftline_coordinators::shares::limits::NAME_BYTES_MAX;
use raftline_coordinators::shares::queue::{Company, Holder, Workload};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::shares::call::Call;
use raftline_proto::shares::reply::Response;
use raftline_proto::shares::{Empty, Partition, Pause};
use raftline_proto::time::Monotonic;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The workers that have a session on this broker or are paused on it, by group and member id.
#[derive(Default)]
pub(super) struct Workers(Mutex<HashMap<(String, String), Arc<Worker>>>);

/// One member of a share group, as this broker sees it.
#[derive(Default)]
pub(super) struct Worker {
    /// The group and the member id. `None` if the client has not named its member, so other brokers cannot pause it.
    name: Option<(String, String)>,
    /// Locked while the worker acquires records, and before any queue.
    pub state: Mutex<WorkerState>,
}

#[derive(Default)]
pub(super) struct WorkerState {
    /// The queues in which the worker may hold records, in the order in which it acquired them.
    sources: Vec<(Arc<QueueHandle>, Holder)>,
    /// The end of each pause that another broker has requested.
    pauses: HashMap<NodeId, Monotonic>,
    /// When a suspect last needed the other brokers to pause. `Some` while a task asks them to.
    isolation_needed_at: Option<Monotonic>,
    /// Whether all other brokers have paused the worker, and it holds none of their records.
    is_isolated: bool,
    drain: Option<Drain>,
    limit_waived_until: Option<Monotonic>,
}

/// A suspect's wait for the worker to finish its other records.
#[derive(Clone, Copy)]
pub(super) struct Drain {
    pub partition: Partition,
    /// The time that the worker has spent in fetches that got nothing.
    waited: Duration,
    checked_at: Monotonic,
}

impl Workers {
    /// Returns a member's worker, and creates it if necessary.
    pub fn get(&self, group: &str, member_id: &str, now: Monotonic) -> Arc<Worker> {
        if member_id.is_empty() || member_id.len().max(group.len()) > NAME_BYTES_MAX {
            return Arc::default();
        }

        let mut workers = self.0.lock();
        if workers.len() == workers.capacity() {
            workers.retain(|_, worker| {
                Arc::strong_count(worker) > 1 || worker.state.lock().is_paused(now)
            });
            // The spare capacity keeps sweeps rare.
            let in_use = workers.len();
            workers.reserve(in_use);
        }

        let worker = workers
            .entry((group.into(), member_id.into()))
            .or_insert_with_key(|name| {
                Arc::new(Worker {
                    name: Some(name.clone()),
                    state: Mutex::default(),
                })
            });
        Arc::clone(worker)
    }
}

impl WorkerState {
    pub fn is_paused(&self, now: Monotonic) -> bool {
        self.pauses.values().any(|until| now < *until)
    }

    /// Ends the wait for a suspect. The caller passes it to [`ShareGroups::await_suspect`] if the suspect still waits.
    pub const fn take_drain(&mut self) -> Option<Drain> {
        self.drain.take()
    }

    /// Notes that the worker has acquired records from a queue, which the caller must have unlocked.
    pub fn add_source(&mut self, handle: &Arc<QueueHandle>, holder: Holder) {
        if !self
            .sources
            .iter()
            .any(|(known, by)| Arc::ptr_eq(known, handle) && *by == holder)
        {
            self.note_company();
            self.sources.push((Arc::clone(handle), holder));
        }
    }

    /// Notes that a record that the worker has held alone may get company.
    fn note_company(&self) {
        if let [(handle, holder)] = &self.sources[..]
            && let Some(queue) = &mut handle.state.lock().queue
        {
            queue.note_company(*holder);
        }
    }

    fn held(&mut self) -> Workload {
        let mut workload = Workload::default();
        self.sources.retain(|(handle, holder)| {
            let state = handle.state.lock();
            state
                .queue
                .as_ref()
                .is_some_and(|queue| queue.add_workload(*holder, &mut workload))
        });
        workload
    }
}

impl ShareGroups {
    /// Returns the records that a worker holds, and the rules for its next fetch.
    pub(super) fn workload(
        &self,
        worker: &Worker,
        state: &mut WorkerState,
        now: Monotonic,
    ) -> Workload {
        let has_peers = self.links.view.with_image(|image| image.brokers.len() > 1);
        Workload {
            has_other_sources: has_peers && worker.name.is_some() && !state.is_isolated,
            is_limit_waived: Some(now) < state.limit_waived_until,
            ..state.held()
        }
    }

    /// Makes a worker drain for a suspect in `handle`'s queue. If that takes too long, as behind a job that renews its
    /// lock, suspects are delivered without a limit for a while.
    pub(super) fn await_suspect(
        self: &Arc<Self>,
        (worker, state): (&Arc<Worker>, &mut WorkerState),
        handle: &QueueHandle,
        workload: &Workload,
        earlier: Option<Drain>,
    ) {
        let now = self.links.clock.monotonic();
        let patience = self
            .group_settings(&handle.group)
            .lock_duration
            .min(SHARE_DRAIN_TIME_MAX);
        // A longer gap means that the worker was not fetching.
        let waited = earlier.map_or(Duration::ZERO, |drain| {
            drain.waited + now.since(drain.checked_at).min(2 * SHARE_RETRY_PAUSE)
        });
        if waited >= patience {
            state.limit_waived_until = Some(now + patience);
            return;
        }

        state.drain = Some(Drain {
            partition: handle.partition,
            waited,
            checked_at: now,
        });
        let needs_peers = workload.awaited == Some(Company::Alone)
            && (workload.has_other_sources || state.is_isolated);
        if needs_peers && state.isolation_needed_at.replace(now).is_none() {
            tokio::spawn(
                Arc::clone(self)
                    .isolate(Arc::clone(worker), handle.raft_group)
                    .boxed(),
            );
        }
    }

    /// Handles another broker's request to pause a worker.
    pub(super) fn pause_worker(&self, pause: &Pause) -> Response {
        let now = self.links.clock.monotonic();
        let sender = NodeId(pause.broker);
        let worker = self.workers.get(&pause.group, &pause.member_id, now);
        let mut state = worker.state.lock();
        if pause.ends {
            state.pauses.remove(&sender);
            return Response::Done(Empty {});
        }

        // Two brokers that paused each other would both wait, so the lower id goes first.
        if state.isolation_needed_at.is_some() && self.links.own < sender {
            return Response::Busy(Empty {});
        }

        state.pauses.insert(sender, now + SHARE_PAUSE_TIME);
        match state.held().records {
            0 => Response::Done(Empty {}),
            _ => Response::Busy(Empty {}),
        }
    }

    /// Keeps a worker paused on the other brokers while it awaits or holds a record that must be alone.
    async fn isolate(self: Arc<Self>, worker: Arc<Worker>, target: GroupId) {
        let Some((group, member_id)) = worker.name.clone() else {
            return;
        };
        let mut pause = Pause {
            group,
            member_id,
            broker: self.links.own.0,
            ends: false,
        };

        while !pause.ends {
            let is_isolated = self.send_pause(target, &pause).await;
            worker.state.lock().is_isolated = is_isolated;
            sleep(if is_isolated {
                SHARE_PAUSE_INTERVAL
            } else {
                SHARE_RETRY_PAUSE
            })
            .await;

            let now = self.links.clock.monotonic();
            let mut state = worker.state.lock();
            if state.held().company == Company::Alone {
                state.isolation_needed_at = Some(now);
            } else if state
                .isolation_needed_at
                .is_none_or(|at| now.since(at) >= SHARE_PAUSE_INTERVAL)
            {
                state.is_isolated = false;
                state.note_company();
                pause.ends = true;
            }
        }

        self.send_pause(target, &pause).await;
        worker.state.lock().isolation_needed_at = None;
    }

    /// Returns whether no other broker reports the worker as busy. A broker that does not answer cannot hold up a queue.
    async fn send_pause(&self, target: GroupId, pause: &Pause) -> bool {
        let mut peers = self.links.view.alive();
        peers.remove(&self.links.own);

        let mut calls = Vec::new();
        for peer in peers {
            calls.push(timeout(
                SHARE_LOOKUP_WAIT,
                self.ask_broker(peer, target, Call::Pause(pause.clone())),
            ));
        }

        let answers = join_all(calls).await;
        !answers
            .iter()
            .any(|answer| matches!(answer, Ok(Ok(Response::Busy(_)))))
    }
}
