//! Tracks a command and all processes that it starts, so that they can be stopped together.
//!
//! The command stays in this process's group, so it can use the terminal, and job control applies to both. To find its
//! descendants, this process becomes a subreaper: the kernel then makes it the parent of any that are orphaned.
//! Only Linux has subreapers, so elsewhere an orphan is not found.

use raftline_platform::{adopt_orphans, processes};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, wait};
use std::io;
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

/// A command and its descendants.
pub(super) struct ProcessTree {
    /// The command's process, until it has been reaped and its id may be reused.
    command: Option<Pid>,
    /// Children that this process had before the command, such as the `tee` of a shell's `> >(tee log)`.
    unrelated: Vec<Pid>,
    child_exits: unix::Signal,
    /// True if `command` is a guard, which would pass SIGTERM on to a process that has already received it.
    has_guard: bool,
}

impl ProcessTree {
    pub(super) fn new() -> io::Result<Self> {
        adopt_orphans()?;
        let children = processes()
            .into_iter()
            .filter(|process| process.parent == getpid());
        let unrelated = children.map(|process| process.id).collect();
        Ok(Self {
            command: None,
            unrelated,
            child_exits: unix::signal(SignalKind::child())?,
            has_guard: false,
        })
    }

    pub(super) const fn with_guard(mut self) -> Self {
        self.has_guard = true;
        self
    }

    pub(super) fn spawn(&mut self, command: &mut Command) -> io::Result<()> {
        self.command = Some(Pid::from_child(&command.spawn()?));
        Ok(())
    }

    /// Sends a signal to the command's own process.
    pub(super) fn signal_command(&self, signal: Signal) {
        if let Some(command) = self.command {
            _ = kill_process(command, signal);
        }
    }

    /// Waits until the command's own process has exited, and reaps orphans meanwhile. Safe to cancel.
    pub(super) async fn command_exit(&mut self) -> WaitStatus {
        loop {
            if let Some(status) = self.reap() {
                return status;
            }
            self.child_exits.recv().await;
        }
    }

    /// Sends SIGTERM to all processes, and SIGKILL to those that remain after `grace`. Returns once they are gone.
    pub(super) async fn stop(&mut self, grace: Duration) {
        // A stopped process handles SIGTERM only after it has been continued.
        self.signal_all(&[Signal::TERM, Signal::CONT]);
        if timeout(grace, self.wait_until_empty(&[])).await.is_err()
            && timeout(KILL_TIMEOUT, self.wait_until_empty(&[Signal::KILL]))
                .await
                .is_err()
        {
            crate::support::output::note(
                "warning: some of the command's processes could not be killed, and may keep running without \
                 the lock. Find them with `ps`, and stop them",
            );
        }
    }

    /// Sends `signals` until no process remains. They are repeated, because a process may fork just before it is killed.
    async fn wait_until_empty(&mut self, signals: &[Signal]) {
        while self.signal_all(signals) > 0 {
            _ = timeout(RESCAN_INTERVAL, self.child_exits.recv()).await;
            self.reap();
        }
    }

    /// Sends `signals` to every process in the tree, and returns the number of processes.
    fn signal_all(&self, signals: &[Signal]) -> usize {
        let mut others = processes();
        others.retain(|process| !self.unrelated.contains(&process.id));
        let mut parents = vec![getpid()];
        let mut count = 0;

        while let Some(parent) = parents.pop() {
            for child in others.extract_if(.., |process| process.parent == parent) {
                let is_guard = self.has_guard && self.command == Some(child.id);
                for signal in signals {
                    if !is_guard || *signal != Signal::TERM {
                        // The process may have exited since the scan.
                        _ = kill_process(child.id, *signal);
                    }
                }
                parents.push(child.id);
                count += 1;
            }
        }

        count
    }

    /// Collects all children that have exited, and returns the command's status if it is among them.
    fn reap(&mut self) -> Option<WaitStatus> {
        let mut found = None;
        while let Ok(Some((id, status))) = wait(WaitOptions::NOHANG) {
            self.unrelated.retain(|other| *other != id);
            if self.command.take_if(|command| *command == id).is_some() {
                found = Some(status);
            }
        }
        found
    }
}

/// How long to wait for killed processes. One that belongs to another user, or is stuck in the kernel, may never exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time between two scans while the tree is being stopped.
const RESCAN_INTERVAL: Duration = Duration::from_millis(100);
