//! Writes this broker's audit events to the leader of the audit topic, in order and at least once.

use super::audit::AuditLog;
use super::cluster::Cluster;
use super::forward::Forwarder;
use super::local_node::LocalNode;
use super::partitions::Partitions;
use crate::forward::LeaderRoute;
use crate::limits;
use crate::limits::{AUDIT_BATCH_MAX, AUDIT_WAIT};
use crate::partitions::{Append, Writable, produced};
use crate::request::Arrival;
use bytes::Bytes;
use raftline_common::clock::Clock;
use raftline_engine::threads::handle::ReplySink;
use raftline_engine::view::NodeView;
use raftline_proto::batch::{self, Builder, Codec};
use raftline_shard::controller::internal_topics::AUDIT;
use raftline_shard::types::Durability;
use raftline_shard::types::Precondition;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The service that appends queued audit events to the audit topic.
pub struct AuditWriter {
    view: Arc<NodeView>,
    clock: Clock,
    audit: Arc<AuditLog>,
    forwarder: Arc<Forwarder>,
    cluster: Arc<Cluster>,
    partitions: Arc<Partitions>,
}

impl AuditWriter {
    pub(crate) fn new(
        node: &LocalNode,
        audit: &Arc<AuditLog>,
        forwarder: &Arc<Forwarder>,
        cluster: &Arc<Cluster>,
        partitions: &Arc<Partitions>,
    ) -> Self {
        Self {
            view: Arc::clone(&node.view),
            clock: node.clock,
            audit: Arc::clone(audit),
            forwarder: Arc::clone(forwarder),
            cluster: Arc::clone(cluster),
            partitions: Arc::clone(partitions),
        }
    }

    /// Creates the audit topic, then appends queued events until the process stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let log = &self.audit;
        let mut queued = log.queued.lock().await;
        let mut events = Vec::new();
        self.view.current().await;

        while log.has_topic() && self.cluster.topic(AUDIT.name).is_none() {
            if self.cluster.create_internal_topic(&AUDIT).await.is_err() {
                log.set_stalled(true);
                tokio::time::sleep(AUDIT_WAIT).await;
            }
        }

        log.set_stalled(false);
        while queued.recv_many(&mut events, AUDIT_BATCH_MAX).await > 0 {
            loop {
                let mut batch = Builder::new(Codec::None);
                for event in &events {
                    batch
                        .push(
                            self.clock.now().wall,
                            None,
                            Some(event.json.as_bytes()),
                            &[],
                        )
                        .expect("events are few and short");
                }

                let is_written = self.deliver_audit(batch.build()).await.is_some();
                log.set_stalled(!is_written);
                if is_written {
                    break;
                }

                tokio::time::sleep(AUDIT_WAIT / 5).await;
            }

            events.clear();
        }
    }

    async fn deliver_audit(&self, batch: Bytes) -> Option<()> {
        let group = self.cluster.topic(AUDIT.name)?.partitions.first()?.group;
        match self.forwarder.leader(group, AUDIT_WAIT).await.ok()? {
            LeaderRoute::Here => self.append_audit(batch).await,
            LeaderRoute::There(node, leader) => self
                .forwarder
                .unless_down(node, leader.append_audit(batch))
                .await?
                .ok(),
        }
    }

    /// Appends a batch of events on this broker. Returns `None` unless it leads the audit topic and the batch commits.
    pub async fn append_audit(&self, bytes: Bytes) -> Option<()> {
        let topic = self.cluster.topic(AUDIT.name)?;
        let writable = Writable::by_brokers(&topic);
        let group = self.partitions.find(&topic, 0).ok()?.group;
        let info = batch::validate(&bytes).ok()?;
        let deadline = self.clock.after(limits::FORWARD_TIMEOUT);
        let (sender, reply) = oneshot::channel();
        let arrival = Arrival {
            at: self.clock.monotonic(),
            trace: None,
        };

        let append = Append {
            group,
            arrival,
            bytes,
            info,
            durability: Durability::Quorum,
            deadline,
            precondition: Precondition::None,
        };

        self.partitions
            .append(writable, append, ReplySink::One(sender))
            .await
            .ok()?;
        produced(reply.await.ok()?).ok().map(drop)
    }
}
