//! From a broker's queue of events into the audit topic, on whichever broker leads it: in order, and at least once.

use crate::engine::handle::ReplySink;
use crate::limits;
use crate::limits::security::{AUDIT_BATCH_MAX, AUDIT_WAIT};
use crate::services::broker::Broker;
use crate::services::forward::LeaderRoute;
use crate::services::gate::Arrival;
use crate::services::partitions::{Append, Writable, produced};
use bytes::Bytes;
use raftline_proto::batch::{self, Builder, Codec};
use raftline_shard::coordinator::internal::AUDIT;
use raftline_shard::limits::ACCESS_LEVEL;
use raftline_shard::types::Durability;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::oneshot;

/// Makes the topic, and appends what is queued until the process stops.
pub(crate) async fn write_all(broker: Arc<Broker>) {
    let log = &broker.audit;
    let (mut queued, mut events) = (log.queued.lock().await, Vec::new());
    broker.view.current().await;
    while log.queue.is_some() && broker.cluster.topic(AUDIT.name).is_none() {
        let is_possible = broker.view.image().feature_level >= ACCESS_LEVEL;
        if !is_possible || broker.cluster.make_internal_topic(&AUDIT).await.is_err() {
            log.is_stalled.store(true, Relaxed);
            tokio::time::sleep(AUDIT_WAIT).await;
        }
    }
    log.is_stalled.store(false, Relaxed);
    while queued.recv_many(&mut events, AUDIT_BATCH_MAX).await > 0 {
        loop {
            let mut batch = Builder::new(Codec::None);
            for event in &events {
                batch
                    .push(broker.clock.now().wall, None, Some(event.json.as_bytes()), &[])
                    .expect("events are few and short");
            }
            let is_written = broker.deliver_audit(batch.build()).await.is_some();
            log.is_stalled.store(!is_written, Relaxed);
            if is_written {
                break;
            }
            tokio::time::sleep(AUDIT_WAIT / 5).await;
        }
        events.clear();
    }
}

impl Broker {
    async fn deliver_audit(&self, batch: Bytes) -> Option<()> {
        let group = self.cluster.topic(AUDIT.name)?.partitions.first()?.group;
        match self.forwarder.leader(group, AUDIT_WAIT).await.ok()? {
            LeaderRoute::Here => self.append_audit(batch).await,
            LeaderRoute::There(node, leader) => {
                self.forwarder.unless_down(node, leader.append_audit(batch)).await?.ok()
            }
        }
    }

    /// `None` unless this broker leads the topic and a majority has the batch.
    pub(crate) async fn append_audit(&self, bytes: Bytes) -> Option<()> {
        let topic = self.cluster.topic(AUDIT.name)?;
        let (writable, group) = (Writable::by_brokers(&topic), self.partitions.find(&topic, 0).ok()?.group);
        let (info, deadline) = (batch::validate(&bytes).ok()?, self.clock.after(limits::FORWARD_TIMEOUT));
        let (sender, reply) = oneshot::channel();
        let arrival = Arrival { at: self.clock.monotonic(), trace: None };
        let append = Append { group, arrival, bytes, info, durability: Durability::Quorum, deadline };
        self.partitions.append(writable, append, ReplySink::One(sender)).await.ok()?;
        produced(reply.await.ok()?).ok().map(drop)
    }

    /// What needs an operator though the broker serves.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.security.warnings(self.clock.now().wall);
        if self.audit.is_stalled.load(Relaxed) {
            warnings.push(format!(
                "audit events are queued in memory: {} needs a majority of its replicas, and feature level \
             {ACCESS_LEVEL}",
                AUDIT.name
            ));
        }
        warnings.extend(self.view.alarms().repaired_tail.map(|group| {
            format!(
                "a damaged log tail of {} was replicated again from the leader: check the disk, and that it honours fsync",
                self.view.place_of(group)
            )
        }));
        warnings
    }
}
