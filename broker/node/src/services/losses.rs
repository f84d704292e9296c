//! Whether a broker's disk may be struck off. The coordinator only counts replicas; whether the others hold all that was acknowledged,
//! their leaders know (docs/decisions/0020).

use super::cluster::Cluster;
use super::forward::Forwarder;
use super::local_node::LocalNode;
use super::replicas::ReplicaQueries;
use crate::clock::Clock;
use crate::engine::coordinator::Refused;
use crate::engine::readmission::Survey;
use crate::engine::view::NodeView;
use crate::identity::Identity;
use raftline_proto::ids::{Incarnation, Index, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::coordinator::losses::why_irreplaceable;
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, Removal};
use std::sync::Arc;
use std::time::Duration;

/// How long elections that are under way are waited for.
const LEADERS_WAIT: Duration = Duration::from_secs(3);

/// The service that checks whether a broker can be removed without losing acknowledged records.
pub(crate) struct DiskLossCheck {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    clock: Clock,
    forwarder: Arc<Forwarder>,
    cluster: Arc<Cluster>,
    replicas: Arc<ReplicaQueries>,
}

impl DiskLossCheck {
    pub(super) fn new(
        node: &LocalNode,
        forwarder: &Arc<Forwarder>,
        cluster: &Arc<Cluster>,
        replicas: &Arc<ReplicaQueries>,
    ) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            clock: node.clock,
            forwarder: Arc::clone(forwarder),
            cluster: Arc::clone(cluster),
            replicas: Arc::clone(replicas),
        }
    }

    /// Whether others lead all partitions of a disk that is lost: a leader holds all that is committed.
    ///
    /// # Errors
    /// Some have no other leader, or this broker cannot tell which partitions there are.
    pub(crate) async fn check_loss(
        &self,
        disk: (NodeId, Incarnation),
        deadline: Option<Monotonic>,
    ) -> Result<(), Refused> {
        // What is against it by what is known here says more than that the coordinator has no leader.
        self.until_others_lead(disk).await?;
        // A broker that has just started may not know the partition yet of which the disk has the last copy.
        self.cluster.confirmed_image(deadline).await?.ok_or(CoordinatorError::Busy)?;
        self.until_others_lead(disk).await
    }

    async fn until_others_lead(&self, (node, incarnation): (NodeId, Incarnation)) -> Result<(), Refused> {
        let until = self.clock.after(LEADERS_WAIT);
        while let Some(why) = self.why_irreplaceable(node, incarnation).await {
            // The coordinator's own reasons say more.
            let removal = Removal::LostWithRecords;
            self.cluster.validate(&CoordinatorCommand::RemoveBroker { node, incarnation, removal })?;
            if self.clock.monotonic() >= until {
                return Err(CoordinatorError::InvalidRemoval { node, why }.into());
            }
            self.forwarder.news().await;
        }
        Ok(())
    }

    /// By what the brokers say now: one that stood still takes itself for the leader of what the lost one has led since.
    async fn why_irreplaceable(&self, node: NodeId, incarnation: Incarnation) -> Option<String> {
        let image = self.view.image();
        image.brokers.get(&node).filter(|broker| broker.incarnation == incarnation)?;
        let mut survey = Survey::default();
        let others =
            self.replicas.terms_on(self.view.alive().into_iter().filter(|other| *other != node)).await;
        let others = others.into_iter().filter_map(|(other, told)| Some((other, told.ok()?)));
        let own = self.replicas.terms_here(Index::ZERO).await.map(|told| (self.identity.node(), told));
        others.chain(own).for_each(|(from, told)| survey.add(from, told));
        why_irreplaceable(&image, node, |partition| survey.is_led_without(partition.group, node))
    }
}
