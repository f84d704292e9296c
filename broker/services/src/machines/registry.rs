//! The types of state machine that a broker runs. Registering a type gives it replicas that follow the metadata, threads,
//! health reports, and a route for requests from other brokers.

use super::threads::MachineThreads;
use super::{EngineHandles, MachineKind, Machines};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use raftline_machines::machine::Machine;
use raftline_peer::machine_stream::CallKind;
use raftline_proto::ids::GroupId;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The built-in state machines and those of an embedding program. Each service registers in its constructor.
pub struct MachineRegistry {
    pub(crate) links: EngineHandles,
    pub threads: Arc<MachineThreads>,
    sets: Vec<Arc<dyn MachineSet>>,
    handlers: BTreeMap<CallKind, CallHandler>,
    stop: CancellationToken,
}

type CallHandler = Box<dyn Fn(GroupId, Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// The running state machines of any one type.
pub(crate) trait MachineSet: Send + Sync {
    fn follow_metadata(&self);
    fn stop_all(&self);
}

impl MachineRegistry {
    pub(crate) fn new(links: EngineHandles, stop: CancellationToken) -> Self {
        Self {
            links,
            threads: Arc::new(MachineThreads::new(stop.clone())),
            sets: Vec::new(),
            handlers: BTreeMap::new(),
            stop,
        }
    }

    /// Adds a type of state machine, and returns the handle for sending requests to its local replicas.
    pub(crate) fn register<M>(&mut self, kind: MachineKind<M>) -> Arc<Machines<M>>
    where
        M: Machine<Request: Send, Answer: Send, Record: Send, Cursor: Send> + Send + 'static,
    {
        let machines = Arc::new(Machines::new(self.links.clone(), kind, &self.threads));
        self.sets.push(machines.clone());

        machines
    }

    /// Routes one kind of forwarded request to a method of `service`, and returns the service.
    pub(crate) fn route<S, F>(
        &mut self,
        kind: CallKind,
        service: S,
        method: fn(Arc<S>, GroupId, Bytes) -> F,
    ) -> Arc<S>
    where
        S: Send + Sync + 'static,
        F: Future<Output = Option<Bytes>> + Send + 'static,
    {
        let service = Arc::new(service);
        let receiver = Arc::clone(&service);
        let handler = move |group, request| method(Arc::clone(&receiver), group, request).boxed();
        self.handlers.insert(kind, Box::new(handler));

        service
    }

    /// Handles a request that another broker forwarded. The future returns the encoded answer, or `None` if the request
    /// did not reach a state machine.
    pub fn answer_forwarded(
        &self,
        kind: CallKind,
        group: GroupId,
        request: Bytes,
    ) -> BoxFuture<'static, Option<Bytes>> {
        match self.handlers.get(&kind) {
            Some(handler) => handler(group, request),
            None => std::future::ready(None).boxed(),
        }
    }

    /// Returns the task that starts and stops state machines as this broker gains and loses replicas. All of them stop
    /// when the task ends or is aborted.
    pub(crate) fn follow_metadata(&self) -> impl Future<Output = ()> + use<> {
        let running = RunningSets(self.sets.clone());
        let stop = self.stop.clone();
        let view = Arc::clone(&self.links.view);
        let monitor = Arc::clone(&self.threads.monitor);
        let mut changes = view.changes();
        changes.mark_changed();

        async move {
            while let Some(Ok(())) = stop.run_until_cancelled(changes.changed()).await {
                let metadata = view.image().applied;
                for set in &running.0 {
                    set.follow_metadata();
                }
                monitor.note_followed(metadata);
            }
        }
    }

    /// Waits until the applications' state machines are dropped, after the broker has stopped. Never returns while one
    /// of them is blocked.
    pub async fn applications_dropped(&self) {
        self.threads.applications.emptied().await;
    }
}

struct RunningSets(Vec<Arc<dyn MachineSet>>);

impl Drop for RunningSets {
    fn drop(&mut self) {
        for set in &self.0 {
            set.stop_all();
        }
    }
}

impl<M> MachineSet for Machines<M>
where
    M: Machine<Request: Send, Answer: Send, Record: Send, Cursor: Send> + Send + 'static,
{
    fn follow_metadata(&self) {
        self.reconcile();
    }

    fn stop_all(&self) {
        self.running.write().clear();
    }
}
