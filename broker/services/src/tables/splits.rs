//! Begins the splits of oversized regions, and carries out all splits of the regions that this broker leads.

use super::Tables;
use super::pipeline::RedisTable;
use crate::cluster::Refused;
use crate::limits::{REGION_CHECK_INTERVAL, REPEATED_LOG_INTERVAL, SPLIT_PAUSE};
use futures_util::FutureExt as _;
use raftline_collections::Order;
use raftline_common::log_fields::milliseconds;
use raftline_common::log_limit::LogLimit;
use raftline_machines::machine::Freshness;
use raftline_proto::ids::{GroupId, PartitionIndex};
use raftline_proto::time::Monotonic;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::regions::Split;
use raftline_shard::topic_configs::tables::region_bytes;
use raftline_shard::types::{ControllerCommand, SplitPhase};
use raftline_tables::redis::split::SplitStep;
use raftline_tables::redis::{Operation, Outcome};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

impl Tables {
    /// Asks the controller to split a region, so that a new one starts at `slot`. The region's leader does the rest.
    ///
    /// # Errors
    /// Fails if the controller rejects the split or cannot be reached.
    pub async fn begin_split(
        &self,
        topic: &TopicImage,
        slot: u16,
        deadline: Option<Monotonic>,
    ) -> Result<(), Refused> {
        self.cluster
            .execute(split_command(topic, slot, SplitPhase::Begin), deadline)
            .await
            .map(drop)
    }

    /// Runs until the broker stops.
    pub(super) async fn run_splits(self: Arc<Self>) {
        let mut changes = self.regions.view.changes();
        let mut checks = interval(REGION_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut tasks = JoinSet::new();
        let mut busy = BTreeSet::new();
        let warnings = Arc::new(LogLimit::once_in(REPEATED_LOG_INTERVAL));
        loop {
            let checks_sizes = tokio::select! {
                () = self.stop.cancelled() => return,
                _ = checks.tick() => true,
                Ok(()) = changes.changed() => false,
                Some(Ok(group)) = tasks.join_next() => {
                    busy.remove(&group);
                    false
                }
            };

            for (table, partition) in self.led_regions() {
                let group = table.partition(partition).group;
                let split = table.map.split_of(partition).cloned();
                if (checks_sizes || split.is_some()) && busy.insert(group) {
                    let tables = Arc::clone(&self);
                    let warnings = Arc::clone(&warnings);
                    tasks.spawn(
                        async move {
                            match split {
                                Some(split) => tables.carry_out(table, &split, &warnings).await,
                                None => {
                                    tables
                                        .split_if_oversized(&table.topic, group, &warnings)
                                        .await
                                }
                            }
                            group
                        }
                        .boxed(),
                    );
                }
            }
        }
    }

    /// Returns the regions of sharded tables that this broker leads.
    fn led_regions(&self) -> Vec<(Arc<RedisTable>, PartitionIndex)> {
        let mut running = self.regions.machines.running();
        let mut last = None;
        running.retain(|(_, group)| self.leader(*group) == Some(self.regions.own));
        running.order();

        let region = |(name, group): (String, GroupId)| {
            last = self.redis_table(&name, last.as_ref()).ok();
            let table = last.clone().filter(|table| table.is_sharded)?;
            let found = table
                .map
                .regions()
                .iter()
                .find(|it| table.partition(it.partition).group == group)?
                .partition;
            Some((table, found))
        };

        running.into_iter().filter_map(region).collect()
    }

    async fn split_if_oversized(&self, topic: &TopicImage, group: GroupId, warnings: &LogLimit) {
        let asked = self.regions.machines.ask(
            group,
            Operation::Usage(<_>::default()),
            Freshness::ReplicaLocal,
        );
        let Ok(Ok(Outcome::Usage(usage))) = asked.await else {
            return;
        };
        if usage.has_garbage || usage.bytes <= region_bytes(&topic.configs) {
            return;
        }

        let begun = match usage.middle_slot.and_then(|slot| u16::try_from(slot).ok()) {
            Some(slot) => self.begin_split(topic, slot, None).await.map_err(|refused| refused.text),
            None => {
                Err("all its keys are in one hash slot. Use more distinct hash tags, or store less data in \
                    each key"
                    .to_owned())
            }
        };

        if let Err(why) = begun
            && warnings.admit(self.regions.clock.monotonic()).is_some()
        {
            let partition = self.regions.view.name_of(group);
            let bytes = usage.bytes;
            tracing::warn!(
                partition,
                bytes,
                why,
                "a partition with Redis keys exceeds raftline.table.region.bytes, but cannot be split, so \
                 it keeps growing"
            );
        }
    }

    /// Advances a split until it has committed, or until another broker leads its source.
    async fn carry_out(&self, table: Arc<RedisTable>, split: &Split, warnings: &LogLimit) {
        let [source, target] =
            [split.source, split.target].map(|partition| table.partition(partition).group);
        let partition = self.regions.view.name_of(source);
        let slot = split.slots.start;
        let clock = self.regions.clock;
        let target_index = split.target.0;
        tracing::info!(
            partition,
            slot,
            target = target_index,
            "splitting a partition with Redis keys: moving its hash slots {slot} and higher to the new \
             partition {target_index}"
        );

        let is_running = || {
            let current = self.redis_table(&table.topic.name, Some(&table)).ok();
            current.is_some_and(|it| {
                it.topic.id == table.topic.id && it.map.split_of(split.source) == Some(split)
            })
        };

        let began = clock.monotonic();
        let mut step = SplitStep::probe();
        while self.leader(source) == Some(self.regions.own) && is_running() {
            let ask = async |group, request| {
                let answer = self.regions.ask(group, request, None, Duration::ZERO).await;
                answer
                    .map(|outcome| SplitStep::after(split, outcome))
                    .map_err(|error| {
                        let asked = self.regions.view.name_of(group);
                        let cause = error.as_str_name().to_lowercase().replace('_', " ");
                        format!("a request to partition {asked} failed ({cause})")
                    })
            };

            let next = match step {
                SplitStep::AskSource(request) => ask(source, request).await,
                SplitStep::AskTarget(request) => ask(target, request).await,
                SplitStep::Wait => {
                    sleep(SPLIT_PAUSE).await;
                    Ok(SplitStep::probe())
                }
                SplitStep::Commit => {
                    let committed = self
                        .cluster
                        .execute(split_command(&table.topic, slot, SplitPhase::Commit), None)
                        .await;

                    if committed.is_ok() {
                        self.splits.add(1);
                        let took = clock.monotonic().since(began);
                        tracing::info!(
                            partition,
                            slot,
                            took = %milliseconds(took),
                            "finished splitting a partition with Redis keys"
                        );
                    }

                    committed
                        .map(|_| SplitStep::Wait)
                        .map_err(|refused| refused.text)
                }
            };

            step = next.unwrap_or_else(|why| {
                if warnings.admit(clock.monotonic()).is_some() {
                    tracing::warn!(
                        partition,
                        slot,
                        why,
                        "splitting a partition with Redis keys at hash slot {slot} is delayed. The broker \
                         retries automatically. If this persists, run `raftline cluster health`"
                    );
                }

                SplitStep::Wait
            });
        }
    }
}

fn split_command(topic: &TopicImage, slot: u16, phase: SplitPhase) -> ControllerCommand {
    ControllerCommand::SplitRegion {
        name: topic.name.clone(),
        id: topic.id,
        slot,
        phase,
    }
}
