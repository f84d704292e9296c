//! Delivers transaction markers to the leaders of their partitions.

use crate::groups::GroupCoordinators;
use crate::machines::router::MachineRouter;
use crate::machines::{Caller, EngineHandles};
use crate::partitions::produced;
use futures_util::FutureExt as _;
use raftline_coordinators::consumer_groups::types::{GroupError, GroupRequest};
use raftline_coordinators::transactions::types::TransactionError;
use raftline_executor::machine_log::marker_event;
use raftline_machines::limits::CALL_TIMEOUT;
use raftline_machines::machine::{Call, CallRequest};
use raftline_peer::machine_stream::CallKind;
use raftline_peer::transaction_calls::{MarkerAnswer, TransactionCall, decode_marker_answer};
use raftline_proto::ids::GroupId;
use raftline_shard::types::ProduceError;
use std::sync::{Arc, OnceLock};
use tokio::runtime::Handle;

/// The sender and receiver of markers on this broker.
pub(super) struct Markers {
    links: EngineHandles,
    router: Arc<MachineRouter>,
    groups: Arc<GroupCoordinators>,
    /// The runtime on which markers are sent. The state machines' threads cannot open connections.
    runtime: OnceLock<Handle>,
}

impl Markers {
    pub fn new(
        links: EngineHandles,
        router: &Arc<MachineRouter>,
        groups: &Arc<GroupCoordinators>,
    ) -> Self {
        Self {
            links,
            router: Arc::clone(router),
            groups: Arc::clone(groups),
            runtime: OnceLock::new(),
        }
    }

    pub fn use_current_runtime(&self) {
        self.runtime.get_or_init(Handle::current);
    }

    /// Returns the function with which coordinators send their markers.
    pub fn caller(self: &Arc<Self>) -> Caller {
        let markers = Arc::clone(self);
        Arc::new(move |call, ticket, results| {
            let sender = Arc::clone(&markers);
            // The coordinator may have stopped meanwhile.
            let sending =
                async move { results.send((ticket, sender.send(call).await.is_ok())).ok() };
            drop(
                markers
                    .runtime
                    .get()
                    .map(|runtime| runtime.spawn(sending.boxed())),
            );
        })
    }

    /// Makes one attempt to get a marker committed, on whichever broker leads its partition.
    pub async fn send(&self, Call { target, request }: Call) -> MarkerAnswer {
        let sending = async {
            let leader = self
                .links
                .view
                .leader(target)
                .and_then(|known| known.leader);
            let leader = leader.ok_or(TransactionError::Unavailable)?;
            if leader == self.links.own {
                return self.write(target, request).await;
            }

            let encoded = (
                CallKind::TRANSACTION,
                TransactionCall::Participant(request).encode(),
            );
            let answer = self.router.forward(leader, target, encoded).await;
            decode_marker_answer(answer.or(Err(TransactionError::Unavailable))?)
        };

        let answer = tokio::time::timeout(CALL_TIMEOUT, sending)
            .await
            .unwrap_or(Err(TransactionError::Unavailable));
        answer.or_else(|error| {
            if self.links.view.image().is_deleted(target) {
                Ok(())
            } else {
                Err(error)
            }
        })
    }

    /// Passes a marker to a partition that this broker leads, and waits until it is committed.
    pub async fn write(&self, group: GroupId, request: CallRequest) -> MarkerAnswer {
        match request {
            CallRequest::Marker(write) => {
                let reply = self
                    .links
                    .shards
                    .ask(marker_event(write, group, self.links.clock.now()))
                    .await;

                match reply.map(produced) {
                    Ok(Ok(_)) => Ok(()),
                    Ok(Err(ProduceError::TransactionState)) => Err(TransactionError::InvalidState),
                    Ok(Err(ProduceError::ProducerFenced { .. })) => Err(TransactionError::Fenced),
                    Ok(Err(_)) | Err(_) => Err(TransactionError::Unavailable),
                }
            }
            CallRequest::OffsetsMarker(write) => {
                let request = GroupRequest::Marker(write);
                let freshness = request.freshness();
                self.groups
                    .ask_one(group, request, freshness)
                    .await
                    .map(drop)
                    .map_err(|error| match error {
                        GroupError::InvalidTxnState => TransactionError::InvalidState,
                        _ => TransactionError::Unavailable,
                    })
            }
        }
    }
}
