//! The parts of a running node that its handles share.

use crate::Error;
use crate::limits::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use crate::node::NodeRuntime;
use crate::session::Session;
use parking_lot::Mutex;
use raftline_admin::Admin;
use raftline_common::backoff::Backoff;
use raftline_proto::ids::TopicId;
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct NodeContext {
    pub admin: Arc<Admin>,
    pub broker: Arc<Broker>,
    /// The runtime outlives the broker, because its timers would panic in a handle that is still in use.
    runtime: Arc<NodeRuntime>,
    /// This node's session with each group, which all handles of that group share.
    sessions: Mutex<BTreeMap<TopicId, Arc<Session>>>,
}

/// The pauses and the deadline of one operation.
pub(crate) struct Retries<'a> {
    broker: &'a Broker,
    pub deadline: Monotonic,
    backoff: Backoff,
}

impl NodeContext {
    pub fn new(admin: Arc<Admin>, runtime: Arc<NodeRuntime>) -> Self {
        Self {
            broker: Arc::clone(&admin.broker),
            admin,
            runtime,
            sessions: Mutex::default(),
        }
    }

    /// Polls an operation on the caller's task, but with the node's timers and sockets. The caller may therefore use
    /// any executor, and no connection between nodes depends on the caller's runtime.
    pub async fn run<T>(&self, operation: impl Future<Output = T>) -> T {
        let mut operation = pin!(operation);

        poll_fn(|context| {
            let _entered = self.runtime.handle().enter();
            operation.as_mut().poll(context)
        })
        .await
    }

    pub fn session(&self, topic: TopicId) -> Arc<Session> {
        let mut sessions = self.sessions.lock();

        if !sessions.contains_key(&topic) {
            let image = self.broker.view.image();
            sessions.retain(|known, _| image.topics.get(*known).is_some());
        }

        Arc::clone(sessions.entry(topic).or_default())
    }

    pub fn retries(&self, timeout: Duration) -> Retries<'_> {
        Retries {
            broker: &self.broker,
            deadline: self.broker.clock.after(timeout),
            backoff: Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX),
        }
    }

    pub fn check_running(&self) -> Result<(), Error> {
        if self.broker.stop.is_cancelled() {
            Err(Error::Stopped)
        } else {
            Ok(())
        }
    }
}

impl Retries<'_> {
    pub fn time_left(&self) -> Duration {
        self.deadline.since(self.broker.clock.monotonic())
    }

    /// Waits before the next attempt. Fails if there must be none.
    pub async fn pause(&mut self) -> Result<(), Error> {
        tokio::time::sleep(self.backoff.next_pause().min(self.time_left())).await;

        self.check()
    }

    /// Fails if there must be no further attempt.
    pub fn check(&self) -> Result<(), Error> {
        if self.broker.stop.is_cancelled() {
            Err(Error::Stopped)
        } else if self.broker.clock.monotonic() >= self.deadline {
            Err(Error::Timeout)
        } else {
            Ok(())
        }
    }
}
