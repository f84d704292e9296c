//! Checks whether a broker with a lost disk can be removed. The controller only counts replicas; only the partition
//! leaders know whether the other replicas hold every acknowledged record (docs/decisions/0020).

use raftline_engine::threads::controller::Refused;
use raftline_executor::readmission::Survey;
use raftline_proto::ids::{Incarnation, Index, NodeId};
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use raftline_shard::controller::rebuilds::why_irreplaceable;
use raftline_shard::types::{ControllerCommand, ControllerError, Removal};
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for leader elections that are in progress, when checking that every partition of a lost broker has
/// a leader elsewhere.
const LEADERS_WAIT: Duration = Duration::from_secs(3);

/// The service that checks whether a broker can be removed without losing acknowledged records.
pub struct DiskLossCheck {
    broker: Arc<Broker>,
}

impl DiskLossCheck {
    pub(crate) fn new(broker: &Arc<Broker>) -> Self {
        Self {
            broker: Arc::clone(broker),
        }
    }

    /// Checks that every partition with a replica on the lost disk has a leader on another broker. A leader holds every
    /// committed record, so removing the disk then loses none.
    ///
    /// # Errors
    /// Fails if a partition has no other leader, or this broker cannot confirm the list of partitions.
    pub async fn check_loss(
        &self,
        disk: (NodeId, Incarnation),
        deadline: Option<Monotonic>,
    ) -> Result<(), Refused> {
        // Check locally first: that error is more useful than "there is no controller".
        self.until_others_lead(disk).await?;
        // A broker that has just started may not yet know a partition whose last copy is on the disk.
        self.broker
            .cluster
            .confirmed_image(deadline)
            .await?
            .ok_or(ControllerError::Busy)?;
        self.until_others_lead(disk).await
    }

    async fn until_others_lead(
        &self,
        (node, incarnation): (NodeId, Incarnation),
    ) -> Result<(), Refused> {
        let until = self.broker.clock.after(LEADERS_WAIT);
        while let Some(why) = self.why_irreplaceable(node, incarnation).await {
            // If the controller would reject the removal anyway, its error is more useful.
            let command = ControllerCommand::RemoveBroker {
                node,
                incarnation,
                removal: Removal::LostWithRecords,
            };
            self.broker.cluster.validate(&command)?;

            if self.broker.clock.monotonic() >= until {
                return Err(ControllerError::InvalidRemoval { node, why }.into());
            }

            self.broker.forwarder.wait_for_change().await;
        }

        Ok(())
    }

    /// Returns the reason why the lost disk cannot be given up, or `None` if it can. Asks the brokers directly instead
    /// of trusting this broker's list of leaders. That list may be stale: a broker that was paused may still claim to
    /// lead a partition that the lost broker has led since.
    async fn why_irreplaceable(&self, node: NodeId, incarnation: Incarnation) -> Option<String> {
        let image = self.broker.view.image();
        image
            .brokers
            .get(&node)
            .filter(|broker| broker.incarnation == incarnation)?;

        let mut survey = Survey::default();
        let alive = self.broker.view.alive();
        let others = alive.into_iter().filter(|other| *other != node);
        let others = self.broker.replicas.terms_on(others).await;
        let others = others
            .into_iter()
            .filter_map(|(other, told)| Some((other, told.ok()?)));
        let own = self
            .broker
            .replicas
            .terms_here(Index::ZERO)
            .await
            .map(|told| (self.broker.identity.node(), told));

        for (from, told) in others.chain(own) {
            survey.add(from, told);
        }

        why_irreplaceable(&image, node, |partition| {
            survey.is_led_without(partition.group, node)
        })
    }
}
