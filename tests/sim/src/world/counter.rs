//! Connects the replicated counter to its clients and to the checker.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use raftline_applications::limits::RUNTIME;
use raftline_applications::messages::{Answer, Request};
use raftline_applications::record::LogRecord;
use raftline_applications::replica::Replica;
use raftline_machines::machine::{EncodedRecord, Machine, RuntimeConfig};
use raftline_machines::runtime::{LogRequest, RuntimeEvent};
use raftline_proto::ids::{GroupId, PartitionIndex, TopicId};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::machines::{configs, machine_of};
use raftline_shard::types::{ControllerCommand, RequestId};

use super::World;
use super::machines::{HostedMachine, Machines, Simulated};
use super::requests::Requester;
use crate::clients::counter_user::CounterUser;
use crate::clients::{Client, Response};
use crate::counter::{COUNTER, Counter};
use crate::facts::counter::CounterFact;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::plan::Plan;
use crate::trace::Place;

impl Simulated for Replica {
    fn running(machines: &mut Machines) -> &mut BTreeMap<GroupId, HostedMachine<Self>> {
        &mut machines.counters
    }

    fn is_bound_to(topic: &TopicImage) -> bool {
        machine_of(&topic.configs) == Some(COUNTER)
    }

    fn create(
        plan: &Plan,
        _: &MetadataImage,
        _: PartitionIndex,
        machines: &Machines,
    ) -> Option<(Self, RuntimeConfig)> {
        let probe = &machines.counter_probe;
        let file = if plan.seed % 2 == 1 {
            Some(machines.counter_file.clone())
        } else {
            None
        };
        let counter = Counter::new(probe.clone(), file, plan.seed);
        let config = RuntimeConfig {
            append_timeout: plan.load.patience / 2,
            ..RUNTIME
        };

        Some((Self::new(Box::new(counter), probe.counts.clone()), config))
    }

    fn respond(world: &mut World, life: Life, request: RequestId, answer: Answer) {
        let Some(Requester::Client { number, tag, .. }) = world.take_pending(request) else {
            return;
        };

        world.trace(Place::on(life.node), "answered", request.0, || {
            format!("{answer:?}")
        });
        if answer == Answer::Unknown {
            world.mark(Mark::CounterOutcomeUnknown);
        }

        world.report_counter(CounterFact::Answered(request, &answer));
        world.send_back(number, life.node, tag, Some(Response::Counter(answer)));
    }

    fn mark(world: &mut World, event: &RuntimeEvent) {
        if matches!(
            event,
            RuntimeEvent::CannotLoad(_) | RuntimeEvent::Salvaged | RuntimeEvent::Anomaly(_)
        ) {
            world.report_counter(CounterFact::Failed(&format!("{event:?}")));
        }
    }

    fn appends(world: &mut World, content: u64, records: &[EncodedRecord]) {
        let records: Vec<LogRecord> = records.iter().map(decode).collect();
        world.report_counter(CounterFact::Appended {
            content,
            records: &records,
        });
    }

    fn submitted(world: &mut World, life: Life, request: RequestId, question: &LogRequest) {
        let step = match question {
            LogRequest::Trim { .. } => Some(Mark::CrashDuringTrim),
            LogRequest::Append { records, .. } => records.iter().find_map(step_of),
            _ => None,
        };

        if let Some(step) = step {
            world.aim_crash(life, step, Some(request));
        }
    }

    fn inspect(world: &mut World, life: Life, group: GroupId) {
        let Some(probe) = world
            .machines(life)
            .map(|machines| machines.counter_probe.clone())
        else {
            return;
        };

        if let Some(applied) = world
            .hosted::<Self>(life, group)
            .and_then(|hosted| hosted.runtime.applied())
        {
            let tally = probe.reading().tally;
            world.report_counter(CounterFact::State {
                life,
                applied,
                tally,
            });
        }

        let hosted = world.hosted::<Self>(life, group);
        if let Some(warning) =
            hosted.and_then(|it| it.runtime.machine().warning().map(str::to_owned))
        {
            world.report_counter(CounterFact::Failed(&warning));
        }
        if probe.counts.resumes.swap(0, Ordering::Relaxed) > 0 {
            world.mark(Mark::CounterResumed);
        }

        let step = probe.reading().step.take();
        if let Some(step) = step {
            world.aim_crash(life, step, None);
        }

        if probe.counts.snapshots.swap(0, Ordering::Relaxed) > 0 {
            world.aim_crash(life, Mark::CrashAfterLastPart, None);
            world.aim_crash(life, Mark::CrashBeforeTrim, None);
        }
    }
}

impl World {
    /// Returns the command that creates the counter's group, if the run has one. Its segments are small, so that a new
    /// replica receives a trimmed log.
    pub(super) fn counter_creation(&self, replication: u32) -> Option<ControllerCommand> {
        let mut configs = configs(COUNTER, Some(self.plan.upkeep.counter?.snapshot_bytes));
        configs.insert("segment.bytes".to_owned(), "4096".to_owned());

        Some(ControllerCommand::CreateTopic {
            id: TopicId(1006),
            name: COUNTER.to_owned(),
            partitions: Some(1),
            replication: Some(replication),
            configs,
            assignment: Vec::new(),
        })
    }

    pub(super) fn add_counter_users(&mut self) {
        let Some(load) = self.plan.upkeep.counter else {
            return;
        };

        for _ in 0..USERS {
            self.add_client(Client::CounterUser(CounterUser::new(load.pause)));
        }
    }

    pub(super) fn ask_counter(&mut self, life: Life, id: RequestId, request: Request) {
        self.trace(Place::on(life.node), "asked", id.0, || {
            format!("{request:?}")
        });
        self.report_counter(CounterFact::Asked(id, &request));

        let freshness = request.freshness();
        self.ask_machine::<Replica>(life, id, request, freshness);
    }

    /// Describes a replica of the counter that has not applied the whole log, if there is one.
    pub(super) fn unsettled_counter(&self) -> Option<String> {
        for process in self.nodes.values().filter_map(|node| node.process.as_ref()) {
            for (group, hosted) in &process.machines.counters {
                let life = process.life;
                let applied = hosted.runtime.applied();
                let end = self.judge.checks.ledger().next_offset(*group);

                // A replica that stays offline after corruption cannot feed its machine.
                if applied != Some(end) && self.views.contains_key(&(life.node, *group)) {
                    return Some(format!("{life}'s counter has applied {applied:?} of {end}"));
                }
            }
        }

        None
    }

    fn report_counter(&mut self, fact: CounterFact<'_>) {
        self.judge.fact(&Fact::Counter(fact));
    }
}

fn decode(record: &EncodedRecord) -> LogRecord {
    record
        .value
        .as_deref()
        .and_then(LogRecord::decode)
        .expect("a replica writes valid records")
}

/// Returns the step that a snapshot is in while this record is appended, if it is a part of one.
fn step_of(record: &EncodedRecord) -> Option<Mark> {
    let LogRecord::Part(part) = decode(record) else {
        return None;
    };

    Some(match part.number {
        0 => Mark::CrashDuringFirstPart,
        _ if part.is_last() => Mark::CrashDuringLastPart,
        _ => Mark::CrashDuringMiddlePart,
    })
}

const USERS: usize = 4;
