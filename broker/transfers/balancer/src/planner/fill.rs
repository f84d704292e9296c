//! Gives a broker its share of the replicas and of the preferred leaders, topic by topic.

use super::draft::Draft;
use super::replacement::{OPERATOR_USAGE_PERCENT, most_redundant_replica};
use crate::layout::Mobility;
use crate::limits::{GAIN_PERCENT, OPTIONAL_TARGET_MARGIN, UNDERFILLED_PERCENT};
use core::ops::Range;
use raftline_proto::balancer::MoveReason;
use raftline_proto::ids::NodeId;

/// The restrictions on one broker's new replicas.
#[derive(Clone, Copy)]
struct Fill {
    target: usize,
    is_requested: bool,
    usage_percent: u32,
    traffic_max: u64,
}

/// One walk over all partitions.
#[derive(Clone, Copy)]
struct Pass {
    /// The number of replicas of a topic that the broker may have beyond its share of that topic, rounded down.
    topic_surplus: u64,
    /// Whether a donor keeps at least the mean number of replicas. In a rack with more brokers, none reaches the mean.
    spares_donors: bool,
}

/// The passes, from the strictest to the most lenient.
const PASSES: [Pass; 3] = [
    Pass {
        topic_surplus: 0,
        spares_donors: true,
    },
    Pass {
        topic_surplus: 1,
        spares_donors: true,
    },
    Pass {
        topic_surplus: u64::MAX,
        spares_donors: false,
    },
];

pub(super) fn add(draft: &mut Draft<'_>, node: NodeId) {
    let Some(target) = draft.host_of(node) else {
        return;
    };

    // The controller rejects a move to a cordoned broker, and its error tells the operator what to do.
    draft.hosts[target].broker.is_closed = false;
    draft.update_means();

    // On a disk that is already above the limit, the operator's wish wins over the limit.
    let usage_percent = draft.usage_percent(0);
    let is_full = draft.hosts[target].load.disk.excess(usage_percent) > 0;
    let fill = Fill {
        target,
        is_requested: true,
        usage_percent: if is_full {
            OPERATOR_USAGE_PERCENT
        } else {
            usage_percent
        },
        traffic_max: u64::MAX,
    };

    fill.spread_racks(draft);
    fill.run(draft);
}

pub(super) fn fill_underfilled_brokers(draft: &mut Draft<'_>) {
    let usage_percent = draft.usage_percent(OPTIONAL_TARGET_MARGIN);
    let traffic_max = draft.tolerated_traffic().max(draft.settings.traffic_min);

    for target in 0..draft.hosts.len() {
        let host = &draft.hosts[target];
        let before = host.load.replicas;
        let is_filling = host.broker.is_filling;
        let is_underfilled = is_filling || before * 100 < draft.mean_replicas * UNDERFILLED_PERCENT;
        if !is_underfilled || !host.is_open() || !host.load.disk.has_space(1, usage_percent) {
            continue;
        }

        let checkpoint = draft.checkpoint();
        let fill = Fill {
            target,
            is_requested: false,
            usage_percent,
            traffic_max,
        };
        fill.run(draft);

        let gain = draft.hosts[target].load.replicas - before;
        if !is_filling && gain * 100 < draft.mean_replicas * GAIN_PERCENT {
            draft.roll_back(checkpoint);
        }
    }
}

impl Fill {
    /// Takes the replicas that are in a more crowded rack than the broker's. The only open broker of a rack takes them
    /// all, even beyond its share.
    fn spread_racks(self, draft: &mut Draft<'_>) {
        let rack = &draft.hosts[self.target].broker.rack;
        let rack_size = draft
            .hosts
            .iter()
            .filter(|host| host.is_open() && host.broker.rack == *rack)
            .count();

        for partition in 0..draft.partitions.len() {
            if rack_size > 1 && self.is_complete(draft) {
                return;
            }

            let Some(donor) = most_redundant_replica(draft, partition) else {
                continue;
            };
            let neighbours = |host| draft.rack_neighbours(partition, Some(donor), host);

            if draft.partitions[partition].mobility != Mobility::Pinned
                && neighbours(self.target) < neighbours(donor)
                && draft.accepts(partition, Some(donor), self.target, self.usage_percent)
            {
                draft.move_replica(partition, donor, self.target, MoveReason::Rack);
            }
        }
    }

    fn run(self, draft: &mut Draft<'_>) {
        for pass in PASSES {
            let mut start = 0;

            for topic in draft
                .partitions
                .chunk_by(|one, other| one.name.topic == other.name.topic)
            {
                if self.is_complete(draft) {
                    return;
                }

                self.take_from_topic(draft, start..start + topic.len(), pass);
                start += topic.len();
            }
        }
    }

    fn is_complete(self, draft: &Draft<'_>) -> bool {
        draft.hosts[self.target].load.replicas >= draft.mean_replicas
    }

    fn take_from_topic(self, draft: &mut Draft<'_>, partitions: Range<usize>, pass: Pass) {
        let mut total = 0;
        let mut held = 0;
        for partition in partitions.clone() {
            let replicas = &draft.placement(partition).replicas;
            total += replicas.len() as u64;
            held += u64::from(replicas.contains(&self.target));
        }

        let share = (total / draft.active_hosts).saturating_add(pass.topic_surplus);
        for partition in partitions {
            if held >= share || self.is_complete(draft) {
                return;
            }

            let Some(donor) = self.donor(draft, partition, pass) else {
                continue;
            };

            let placement = draft
                .placement(partition)
                .with_replacement(donor, self.target);
            if draft.try_change(
                partition,
                placement,
                (MoveReason::Fill, self.target),
                self.traffic_max,
            ) {
                held += 1;
            }
        }
    }

    /// Chooses the replica to take: the leader's while the broker lacks leaderships, else the fullest broker's.
    fn donor(self, draft: &Draft<'_>, partition: usize, pass: Pass) -> Option<usize> {
        let is_movable = if self.is_requested {
            draft.partitions[partition].mobility != Mobility::Pinned
        } else {
            draft.is_movable(partition)
        };
        if !is_movable {
            return None;
        }

        let load = &draft.hosts[self.target].load;
        let spare_traffic = self.traffic_max.saturating_sub(load.traffic);
        let kept_replicas = if pass.spares_donors {
            draft.mean_replicas
        } else {
            load.replicas + 1
        };

        let mean_leaders = draft.partitions.len() as u64 / draft.active_hosts;
        let lacks_leaders = load.leaders * draft.mean_replicas < (load.replicas + 1) * mean_leaders;

        draft
            .placement(partition)
            .full_replicas()
            .filter(|donor| {
                draft.hosts[*donor].load.replicas > kept_replicas
                    && draft.replica_traffic(partition, *donor) <= spare_traffic
                    && draft.accepts_within_racks(
                        partition,
                        *donor,
                        self.target,
                        self.usage_percent,
                    )
            })
            .max_by_key(|donor| {
                let is_leader = draft.leader(partition) == Some(*donor);
                (
                    is_leader == lacks_leaders,
                    draft.hosts[*donor].load.replicas,
                )
            })
    }
}
