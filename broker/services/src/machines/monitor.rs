//! The conditions of all state machines on this broker. They can be read while a machine's thread is blocked.

use crate::limits::{MACHINE_LOAD_TIME, MACHINE_STALL_TIME, SNAPSHOT_STALL_TIME};
use parking_lot::Mutex;
use raftline_balancer::report::Traffic;
use raftline_collections::CollectOrdered;
use raftline_machines::footprint::Footprint;
use raftline_machines::progress::{Activity, Progress};
use raftline_machines::runtime::LoadProgress;
use raftline_proto::ids::{GroupId, Index, Offset};
use raftline_proto::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// The statuses of the running state machines.
#[derive(Default)]
pub struct MachineMonitor {
    statuses: Mutex<BTreeMap<GroupId, Weak<Mutex<MachineStatus>>>>,
    /// The version of the metadata for which all machines have been started.
    followed: watch::Sender<Index>,
}

/// The conditions of a state machine that the broker's health reports.
#[derive(Clone, Debug, Default)]
pub(crate) struct MachineStatus {
    /// The reason why the machine cannot load its log, while there is one.
    pub(crate) failure: Option<String>,
    pub(crate) is_nearly_full: bool,
    /// The machine's progress, while it has yet to reach the end of its log.
    pub(crate) loading: Option<LoadProgress>,
    /// When the current load began, or when its partition got a leader if that was later. A replica may be unable to
    /// read its log without a leader.
    pub(crate) loading_since: Option<Monotonic>,
    /// The offset after the last record in the state, while the state is known to be correct.
    pub(crate) applied: Option<Offset>,
    /// A problem that needs an operator, although the machine serves requests.
    pub(crate) warning: Option<String>,
    /// When the machine's current step began. `None` while its task waits.
    pub(crate) busy_since: Option<Monotonic>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) footprint: Footprint,
    /// The traffic that the load report has not counted yet.
    pub(crate) traffic: Traffic,
    /// The number of completed calls at the last check.
    calls_seen: u64,
}

/// The reason why a state machine serves no requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineProblem {
    /// The log cannot be loaded, for this reason, which includes the next step.
    CannotLoad(String),
    /// One step has taken this long so far.
    Stalled(Duration),
}

impl MachineMonitor {
    /// Returns a new status for a partition's machine. It is reported until it is dropped.
    pub(crate) fn register(&self, group: GroupId) -> Arc<Mutex<MachineStatus>> {
        let status = Arc::default();
        let mut statuses = self.statuses.lock();
        statuses.retain(|_, other| other.strong_count() > 0);
        statuses.insert(group, Arc::downgrade(&status));
        status
    }

    pub(crate) fn note_followed(&self, metadata: Index) {
        self.followed.send_replace(metadata);
    }

    /// Waits until every machine that this version of the metadata assigns to the broker has a status.
    pub async fn wait_until_followed(&self, metadata: Index) {
        // The sender lives as long as this monitor.
        let _ = self
            .followed
            .subscribe()
            .wait_for(|followed| *followed >= metadata)
            .await;
    }

    pub fn problems(&self, now: Monotonic) -> BTreeMap<GroupId, MachineProblem> {
        let statuses = self.statuses.lock();
        statuses
            .iter()
            .filter_map(|(group, status)| Some((*group, status.upgrade()?.lock().problem(now)?)))
            .collect_map()
    }

    /// Returns the Raft groups whose machine is stopped, as `MachineStatus::is_stopped` defines it.
    pub fn stopped(&self, now: Monotonic) -> BTreeSet<GroupId> {
        self.read_each(|status| status.is_stopped(now))
            .into_iter()
            .filter(|(_, is_stopped)| *is_stopped)
            .map(|(group, _)| group)
            .collect_set()
    }

    /// Returns the progress of the machines that are stopped because they are loading.
    pub fn long_loads(&self, now: Monotonic) -> BTreeMap<GroupId, LoadProgress> {
        self.read_each(|status| status.long_load(now))
            .into_iter()
            .filter_map(|(group, progress)| Some((group, progress?)))
            .collect_map()
    }

    /// Returns the progress of a partition's machine if it is loading, however briefly, or lacks records below `end`.
    /// Returns `None` for a machine that has failed.
    pub fn load_progress(&self, group: GroupId, end: Offset) -> Option<LoadProgress> {
        let status = self.statuses.lock().get(&group)?.upgrade()?;
        let status = status.lock();
        if status.failure.is_some() {
            return None;
        }

        let Some(next) = status.applied else {
            return status.loading;
        };

        // After a start, a machine reaches the last known commit index, which may be far from the end of the log.
        let end = status.loading.map_or(end, |loading| loading.end.max(end));
        (next < end).then_some(LoadProgress {
            next,
            end,
            has_reached_end: false,
        })
    }

    /// Returns whether a partition's machine has a correct state with all records below `end`, and has no problem.
    pub fn serves(&self, group: GroupId, end: Offset, now: Monotonic) -> bool {
        let Some(status) = self.statuses.lock().get(&group).and_then(Weak::upgrade) else {
            return false;
        };

        let mut status = status.lock();
        status.applied >= Some(end) && status.problem(now).is_none()
    }

    /// Returns the Raft group of each machine, with the machine's progress if it is loading.
    pub fn loads(&self) -> Vec<(GroupId, Option<LoadProgress>)> {
        self.read_each(|status| status.loading)
    }

    pub fn is_empty(&self) -> bool {
        self.statuses
            .lock()
            .values()
            .all(|status| status.strong_count() == 0)
    }

    pub fn warnings(&self) -> Vec<(GroupId, String)> {
        let statuses = self.statuses.lock();
        statuses
            .iter()
            .filter_map(|(group, status)| Some((*group, status.upgrade()?.lock().warning.clone()?)))
            .collect()
    }

    /// Returns each machine's traffic since the last call.
    pub fn take_traffic(&self) -> Vec<(GroupId, Traffic)> {
        self.read_each(|status| std::mem::take(&mut status.traffic))
    }

    pub fn footprints(&self) -> BTreeMap<GroupId, Footprint> {
        self.read_each(|status| status.footprint)
            .into_iter()
            .collect_map()
    }

    fn read_each<T>(&self, read: impl Fn(&mut MachineStatus) -> T) -> Vec<(GroupId, T)> {
        let statuses = self.statuses.lock();
        statuses
            .iter()
            .filter_map(|(group, status)| Some((*group, read(&mut status.upgrade()?.lock()))))
            .collect()
    }
}

impl MachineStatus {
    /// Returns whether the machine has failed, is blocked or is loading. Its replica then votes and stores the log,
    /// but no decision may rely on it to serve requests.
    pub(crate) fn is_stopped(&mut self, now: Monotonic) -> bool {
        self.problem(now).is_some() || self.long_load(now).is_some()
    }

    fn long_load(&self, now: Monotonic) -> Option<LoadProgress> {
        if self.failure.is_some() || now.since(self.loading_since?) < MACHINE_LOAD_TIME {
            return None;
        }

        self.loading
    }

    pub(crate) fn problem(&mut self, now: Monotonic) -> Option<MachineProblem> {
        if let Some(why) = &self.failure {
            return Some(MachineProblem::CannotLoad(why.clone()));
        }

        // A step of many calls is not stalled for as long as they return.
        let since = self.busy_since.as_mut()?;
        let calls = self.progress.completed();
        if std::mem::replace(&mut self.calls_seen, calls) != calls {
            *since = now;
        }

        let busy = now.since(*since);
        let limit = match self.progress.is_in(Activity::Snapshot) {
            true => SNAPSHOT_STALL_TIME,
            false => MACHINE_STALL_TIME,
        };
        (busy >= limit).then_some(MachineProblem::Stalled(busy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_delays_readiness_at_once_but_stops_a_machine_only_if_it_lasts() {
        let group = GroupId(7);
        let progress = LoadProgress {
            next: Offset(1),
            end: Offset(9),
            has_reached_end: false,
        };
        let late = Monotonic::ZERO + MACHINE_LOAD_TIME;
        let monitor = MachineMonitor::default();
        let status = monitor.register(group);

        status.lock().loading = Some(progress);
        assert_eq!(monitor.load_progress(group, Offset::ZERO), Some(progress));
        assert!(monitor.stopped(late).is_empty());

        status.lock().loading_since = Some(Monotonic::ZERO);
        assert!(monitor.stopped(Monotonic(1)).is_empty());
        assert!(monitor.stopped(late).contains(&group));
        assert_eq!(monitor.long_loads(late)[&group], progress);

        status.lock().failure = Some("its snapshot is unreadable".to_owned());
        assert!(monitor.stopped(Monotonic(1)).contains(&group));
        assert!(monitor.long_loads(late).is_empty());
        assert_eq!(monitor.load_progress(group, Offset::ZERO), None);
    }

    #[test]
    fn a_machine_that_has_only_reached_a_stale_commit_index_is_still_loading() {
        let group = GroupId(7);
        let monitor = MachineMonitor::default();
        let status = monitor.register(group);

        status.lock().applied = Some(Offset(3));
        let progress = monitor.load_progress(group, Offset(9)).unwrap();
        assert_eq!((progress.next, progress.end), (Offset(3), Offset(9)));

        status.lock().applied = Some(Offset(9));
        assert_eq!(monitor.load_progress(group, Offset(9)), None);
    }

    #[test]
    fn a_long_step_is_reported_while_its_machine_runs() {
        let monitor = MachineMonitor::default();
        let status = monitor.register(GroupId(7));
        let late = Monotonic::ZERO + MACHINE_STALL_TIME;
        assert!(monitor.problems(late).is_empty());

        status.lock().busy_since = Some(Monotonic::ZERO);
        assert!(monitor.problems(Monotonic(1)).is_empty());
        assert_eq!(
            monitor.problems(late)[&GroupId(7)],
            MachineProblem::Stalled(MACHINE_STALL_TIME)
        );

        drop(status);
        assert!(monitor.problems(late).is_empty());
    }

    #[test]
    fn returning_calls_and_a_slow_snapshot_are_no_stall() {
        let mut status = MachineStatus {
            busy_since: Some(Monotonic::ZERO),
            ..MachineStatus::default()
        };
        let progress = Arc::clone(&status.progress);
        let later = Monotonic::ZERO + MACHINE_STALL_TIME;

        progress.track(Activity::Snapshot, || {
            assert_eq!(status.problem(later), None)
        });
        assert_eq!(status.problem(later), None);
        assert!(status.problem(later + MACHINE_STALL_TIME).is_some());
    }
}
