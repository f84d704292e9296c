//! Signalling broker processes, and observing their exits.

use std::process::{Child, ExitStatus};

use raftline_proto::ids::NodeId;
use raftline_wait::eventually;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::Cluster;

impl Cluster {
    /// Sends SIGKILL to a broker and waits for it to exit.
    pub fn kill(&mut self, node: NodeId) {
        if let Some(mut process) = self.broker_mut(node).process.take() {
            process.kill().expect("a process of ours can be killed");
            process.wait().expect("a process of ours can be waited for");
        }
    }

    /// Kills all brokers. All are signalled before any is awaited, so that they die together.
    pub fn kill_all(&mut self) {
        for node in self.nodes() {
            self.signal(node, Signal::KILL);
        }
        for node in self.nodes() {
            self.kill(node);
        }
    }

    /// Sends SIGTERM to a broker and waits for it to exit.
    ///
    /// # Panics
    /// Panics if the broker is not running.
    pub fn stop(&mut self, node: NodeId) -> ExitStatus {
        self.signal(node, Signal::TERM);
        self.wait_for_exit(node)
    }

    /// Waits until a broker exits.
    ///
    /// # Panics
    /// Panics if the broker was not started, or keeps running.
    #[track_caller]
    pub fn wait_for_exit(&mut self, node: NodeId) -> ExitStatus {
        assert!(
            self.process_id(node).is_some(),
            "broker {node} was not started"
        );

        let status = eventually(&format!("broker {node} to exit"), || self.exit_status(node));
        self.broker_mut(node).process = None;
        status
    }

    /// Sends SIGTERM to a broker without waiting.
    pub fn request_stop(&self, node: NodeId) {
        self.signal(node, Signal::TERM);
    }

    /// Sends SIGSTOP to a broker, to simulate a hung machine.
    pub fn pause(&self, node: NodeId) {
        self.signal(node, Signal::STOP);
    }

    /// Sends SIGCONT to a paused broker.
    pub fn resume(&self, node: NodeId) {
        self.signal(node, Signal::CONT);
    }

    /// Returns a broker's exit status, or `None` while it is running.
    pub fn exit_status(&mut self, node: NodeId) -> Option<ExitStatus> {
        self.broker_mut(node)
            .process
            .as_mut()?
            .try_wait()
            .expect("a process of ours can be asked after")
    }

    /// Returns a broker's process id, or `None` if it is not running.
    #[must_use]
    pub fn process_id(&self, node: NodeId) -> Option<u32> {
        self.broker(node).process.as_ref().map(Child::id)
    }

    /// Sends a signal to a broker, if it is running. After SIGSTOP, waits until it has stopped.
    pub fn signal(&self, node: NodeId, signal: Signal) {
        if let Some(process) = &self.broker(node).process {
            // If the process has already exited, a later wait reports that.
            let _ = kill_process(Pid::from_child(process), signal);

            if signal == Signal::STOP {
                wait_until_stopped(process);
            }
        }
    }
}

/// One thread receives SIGSTOP, and the others keep serving requests until that thread is scheduled.
fn wait_until_stopped(process: &Child) {
    let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
    let options = events | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;

    eventually("all threads of the broker to stop", || {
        let event = waitid(WaitId::Pid(Pid::from_child(process)), options);
        !matches!(event, Ok(None))
    });
}
