//! Connects a table's state machines to their clients and to the checker.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftline_machines::machine::{EncodedRecord, RuntimeConfig};
use raftline_machines::runtime::{OVERTAKEN_BY_COMPACTION, RuntimeEvent};
use raftline_proto::ids::{GroupId, PartitionIndex, TopicId};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::tables::TableKind;
use raftline_shard::types::{ControllerCommand, RequestId};
use raftline_tables::tables::{
    MemoryBudget, Operation, Outcome, Table, TableAnswer, TableError, freshness,
};

use super::World;
use super::machines::{HostedMachine, Machines, Simulated};
use super::requests::Requester;
use crate::clients::table_user::{TableUser, UserRole};
use crate::clients::{Client, Response};
use crate::facts::{Fact, Life, TableFact};
use crate::marks::Mark;
use crate::plan::Plan;
use crate::trace::Place;

impl Simulated for Table {
    fn running(machines: &mut Machines) -> &mut BTreeMap<GroupId, HostedMachine<Self>> {
        &mut machines.tables
    }

    fn is_bound_to(topic: &TopicImage) -> bool {
        TableKind::of(&topic.configs) == Some(TableKind::Etcd)
    }

    fn create(
        plan: &Plan,
        image: &MetadataImage,
        _: PartitionIndex,
        _: &Machines,
    ) -> Option<(Self, RuntimeConfig)> {
        let mut table = Self::new(
            image.cluster.as_ref()?.0.0,
            Arc::new(MemoryBudget::new(u64::MAX)),
        );
        // One key is deleted directly, and several keys in bulk.
        table.lower_bulk_threshold(150);

        Some((
            table,
            RuntimeConfig {
                append_timeout: plan.load.patience / 2,
                snapshot_after: u64::MAX,
            },
        ))
    }

    fn respond(world: &mut World, life: Life, request: RequestId, answer: TableAnswer) {
        let Some(Requester::Client { number, tag, .. }) = world.take_pending(request) else {
            return;
        };

        world.trace(Place::on(life.node), "answered", request.0, || {
            format!("{answer:?}")
        });

        let follows = world.machines(life).is_some_and(|machines| {
            machines
                .tables
                .values()
                .all(|hosted| hosted.runtime.leads_in().is_none())
        });

        match &answer {
            Ok(Outcome::Range(_)) if follows => world.mark(Mark::TableReadAtFollower),
            Ok(Outcome::Txn(txn)) if !txn.succeeded => world.mark(Mark::TableCompareFailed),
            Ok(Outcome::Poll(found)) if found.compact_revision > 0 => {
                world.mark(Mark::TableWatchCompacted)
            }
            Ok(Outcome::KeepAlive(renewal)) if renewal.ttl == 0 => {
                world.mark(Mark::TableLeaseEnded)
            }
            Err(TableError::OutcomeUnknown) => world.mark(Mark::TableOutcomeUnknown),
            _ => {}
        }

        world.judge.fact(&Fact::Table(TableFact::Answered {
            life,
            request,
            answer: &answer,
        }));
        world.send_back(number, life.node, tag, Some(Response::Table(answer)));
    }

    fn mark(world: &mut World, event: &RuntimeEvent) {
        if matches!(event, RuntimeEvent::Reloads(OVERTAKEN_BY_COMPACTION)) {
            world.mark(Mark::TableReloaded);
        }
    }

    fn appends(world: &mut World, content: u64, records: &[EncodedRecord]) {
        world.judge.fact(&Fact::Table(TableFact::Appended {
            at: world.heap.now(),
            content,
            records,
        }));
    }
}

/// Returns the command that creates a table whose log is compacted as early as possible.
pub(super) fn table_creation(
    (id, name): (TopicId, &str),
    kind: TableKind,
    replication: u32,
    tombstone_ms: u64,
) -> ControllerCommand {
    let configs = [
        ("segment.bytes", "4096".to_owned()),
        ("delete.retention.ms", tombstone_ms.to_string()),
        ("min.compaction.lag.ms", "0".to_owned()),
        ("min.cleanable.dirty.ratio", "0".to_owned()),
    ];

    ControllerCommand::CreateTopic {
        id,
        name: name.to_owned(),
        partitions: None,
        replication: Some(replication),
        configs: configs
            .map(|(name, value)| (name.to_owned(), value))
            .into_iter()
            .chain(kind.configs())
            .collect(),
        assignment: Vec::new(),
    }
}

impl World {
    /// Returns the command that creates the run's etcd table, if it has one.
    pub(super) fn table_creation(&self, replication: u32) -> Option<ControllerCommand> {
        Some(table_creation(
            (TopicId(1001), "table"),
            TableKind::Etcd,
            replication,
            self.plan.upkeep.table?.tombstone_ms,
        ))
    }

    pub(super) fn add_table_users(&mut self) {
        let Some(load) = self.plan.upkeep.table else {
            return;
        };

        let roles = [
            UserRole::Writer,
            UserRole::Writer,
            UserRole::Reader,
            UserRole::Watcher,
            UserRole::LeaseHolder,
        ];

        for (role, name) in roles.into_iter().zip(1..) {
            self.add_client(Client::TableUser(TableUser::new(role, name, load)));
        }
    }

    pub(super) fn ask_table(&mut self, life: Life, request: RequestId, operation: Operation) {
        self.trace(Place::on(life.node), "asked", request.0, || {
            format!("{operation:?}")
        });
        self.judge.fact(&Fact::Table(TableFact::Asked {
            at: self.heap.now(),
            request,
            operation: &operation,
        }));
        let freshness = freshness(&operation);
        self.ask_machine::<Table>(life, request, operation.into(), freshness);
    }

    fn table_replicas(&self) -> impl Iterator<Item = (Life, GroupId, &HostedMachine<Table>)> {
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let all = processes.flat_map(|it| {
            it.machines
                .tables
                .iter()
                .map(|(group, hosted)| (it.life, *group, hosted))
        });
        // A replica that stays offline after corruption cannot feed its machine.
        all.filter(|(life, group, _)| self.views.contains_key(&(life.node, *group)))
    }

    /// Describes a table replica that has not applied the whole log, or that still has a lease, if there is one.
    pub(super) fn unsettled_table(&self) -> Option<String> {
        self.table_replicas().find_map(|(life, group, hosted)| {
            let applied = hosted.runtime.applied();
            let end = self.judge.checks.ledger().next_offset(group);
            let leases = hosted.runtime.machine().usage().leases;
            (applied != Some(end) || leases > 0).then(|| {
                format!("{life}'s table has applied {applied:?} of {end}, and has {leases} leases")
            })
        })
    }

    /// Reports the contents of every table replica to the checker.
    pub(super) fn report_tables(&mut self) {
        let contents = |(life, _, hosted): (_, _, &HostedMachine<Table>)| {
            (life, hosted.runtime.machine().records().collect())
        };
        for (life, records) in self
            .table_replicas()
            .map(contents)
            .collect::<Vec<(Life, Vec<_>)>>()
        {
            self.judge.fact(&Fact::Table(TableFact::Final {
                life,
                records: &records,
            }));
        }
    }
}
