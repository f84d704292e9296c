//! Looks up offsets and statuses at the partitions' leaders, with one request to each broker.

use crate::Admin;
use crate::operations::cluster::NodeStatus;
use crate::table::{self, Operation as _};
use futures_util::future::join_all;
use raftline_proto::api::{NodeStatusReply, NodeStatusRequest, ReplicaStatus};
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::Isolation;
use raftline_services::broker::Broker;
use raftline_services::inquiry::{BrowseFrom, Inquiry};
use raftline_services::limits::ENDS_WAIT;
use raftline_services::request::RequestContext;
use std::collections::BTreeMap;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Groups the indexes of partitions by their leader, and omits those that have none.
pub fn by_leader<'a>(
    broker: &Broker,
    records: impl IntoIterator<Item = &'a PartitionRecord>,
) -> BTreeMap<NodeId, Vec<usize>> {
    let liveness = broker.liveness.snapshot();
    let mut led = BTreeMap::<_, Vec<_>>::new();

    for (nth, record) in records.into_iter().enumerate() {
        if let (Some(leader), _) = broker.liveness.leader_and_in_sync(&liveness, record) {
            led.entry(leader).or_default().push(nth);
        }
    }

    led
}

impl Admin {
    /// Returns the status that each partition's leader has of its replica, or `None` if it does not answer in time.
    pub async fn leader_statuses(
        &self,
        client: &Arc<RequestContext>,
        records: &[&PartitionRecord],
    ) -> Vec<Option<ReplicaStatus>> {
        let mut requests = Vec::new();

        for (leader, indexes) in by_leader(&self.broker, records.iter().copied()) {
            let request = NodeStatus(NodeStatusRequest {
                groups: indexes.iter().map(|nth| records[*nth].group.0).collect(),
                without_safe_to_stop: true,
            });
            let answer = self.run_on(leader, client, request.row(), request.encode());
            requests.push(tokio::time::timeout(ENDS_WAIT, answer));
        }

        let mut statuses = HashMap::new();
        for reply in join_all(requests).await.into_iter().flatten().flatten() {
            let status: NodeStatusReply = table::decode(reply.message).unwrap_or_default();
            statuses.extend(
                status
                    .replicas
                    .into_iter()
                    .map(|replica| (replica.group, replica)),
            );
        }

        records
            .iter()
            .map(|record| statuses.remove(&record.group.0))
            .collect()
    }
}

/// Returns each partition's log start offset and end, or `None` if its leader does not answer in time.
pub async fn bounds(
    broker: &Broker,
    records: &[&PartitionRecord],
    isolation: Isolation,
    patience: Duration,
) -> Vec<Option<Range<u64>>> {
    let places: Vec<_> = records
        .iter()
        .map(|record| (*record, BrowseFrom::Offset(0)))
        .collect();
    resolve(broker, &places, isolation, patience).await
}

/// Returns the offsets from each position to the end of its partition, or `None` if the leader does not answer in time.
pub async fn resolve(
    broker: &Broker,
    places: &[(&PartitionRecord, BrowseFrom)],
    isolation: Isolation,
    patience: Duration,
) -> Vec<Option<Range<u64>>> {
    let led = by_leader(broker, places.iter().map(|(record, _)| *record));
    let mut requests = Vec::new();

    for (leader, indexes) in &led {
        let inquiry = Inquiry::Offsets {
            places: indexes
                .iter()
                .map(|nth| (places[*nth].0.group.0, places[*nth].1))
                .collect(),
            only_committed: isolation == Isolation::ReadCommitted,
        };
        let answer = broker.forwarder.inquire::<Vec<_>>(*leader, inquiry);
        requests.push(tokio::time::timeout(patience, answer));
    }

    let answers = join_all(requests).await;
    let mut found = vec![None; places.len()];

    for (indexes, answer) in led.into_values().zip(answers) {
        if let Ok(Ok((ranges, _))) = answer {
            for (nth, range) in indexes.into_iter().zip(ranges) {
                found[nth] = range;
            }
        }
    }

    found
}
