//! Chooses a hot Redis region to split at its traffic median.

use crate::action::Action;
use crate::layout::{Layout, Liveness};
use crate::limits::{GAIN_PERCENT, REGIONS_PER_BROKER_MAX};
use crate::observation::Observation;
use crate::plan::{Obstacle, Plan};
use raftline_shard::limits::REGIONS_MAX;
use raftline_shard::topic_configs::regions::RegionMap;

/// Returns a split after which the least busy broker could take half of a hot region, with the required gain.
pub(super) fn load_split(
    observation: &Observation<'_>,
    layout: &Layout,
    plan: &Plan,
) -> Option<Action> {
    let traffic_of = |node| {
        let forecast = plan.brokers.iter().find(|forecast| forecast.node == node)?;
        Some(forecast.after.traffic)
    };

    let open_brokers = layout.brokers.iter().filter(|broker| {
        broker.liveness == Liveness::Up && !broker.is_closed && !broker.is_unsteady
    });
    let least_traffic = open_brokers
        .clone()
        .filter_map(|broker| traffic_of(broker.node))
        .min()?;
    let regions_max = (open_brokers.count() * REGIONS_PER_BROKER_MAX).min(REGIONS_MAX.into());

    plan.obstacles.iter().find_map(|obstacle| {
        let Obstacle::HotPartition {
            partition,
            node,
            traffic,
            slots,
            ..
        } = obstacle
        else {
            return None;
        };

        let slot = slots.as_ref()?.median?;
        let topic = observation.partition(partition)?.topic;
        let regions = RegionMap::of(&topic.configs);
        let owned = regions.slots_of(partition.index)?;

        let is_useful =
            least_traffic + traffic / 2 <= traffic_of(*node)? * (100 - GAIN_PERCENT) / 100;
        let is_allowed = topic.partitions.len() < regions_max
            && regions.splits().is_empty()
            && !topic.pinned.contains(&partition.index);
        let is_inside = owned.start < slot && slot < owned.end;

        (is_useful && is_allowed && is_inside).then(|| Action::Split {
            partition: partition.clone(),
            slot,
        })
    })
}
