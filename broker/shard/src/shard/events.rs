//! Routes each event to the group or shard method that handles it.

use super::Shard;
use crate::controller::Controller;
use crate::group::context::Context;
use crate::partition::fetch::refuse_fetch;
use crate::partition::produce::refuse;
use crate::partition::{Partition, copies, delete_records, tiers};
use crate::types::{
    ControllerError, DeleteError, Effect, Event, FetchError, LogRead, ProduceError, RepairOutcome,
    Reply,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Now;
use raftline_raft::types::Input;

impl Shard {
    /// Handles one event, appending the resulting effects.
    pub(super) fn handle<P>(&mut self, now: Now, event: Event<P>, effects: &mut Vec<Effect<P>>) {
        match event {
            Event::Tick => self.tick(now, effects),
            Event::Produce { produce, payload } => {
                let is_busy = self.produce_rate.count(now.monotonic)
                    >= self.config.timings.busy_batches_per_second;

                // The followers of a state machine apply every commit.
                let holds = is_busy && produce.in_term.is_none();
                let ask = |partition: &mut Partition, context: &mut Context<'_, '_, P>| {
                    partition.produce(produce, payload, context);
                    if holds {
                        context.hold_commit_notices();
                    }
                };

                let mut is_partition = false;
                self.advance(now, produce.group, effects, |replica, turn| {
                    is_partition = replica.with_partition(turn, ask)
                });
                if !is_partition {
                    effects.push(refuse(produce.request, ProduceError::UnknownGroup));
                }
            }
            Event::Copy(copy) => {
                let request = copy.request;
                if !self.with_partition(now, copy.group, effects, |partition, context| {
                    partition.copy(*copy, context);
                }) {
                    effects.push(copies::answer(request, Err(ProduceError::UnknownGroup)));
                }
            }
            Event::Tier(tier) => {
                let request = tier.request;
                if !self.with_partition(now, tier.group, effects, |partition, context| {
                    partition.tier_request(*tier, context);
                }) {
                    effects.push(tiers::answer(request, Err(ProduceError::UnknownGroup)));
                }
            }
            Event::LocalMeasured { group, extent } => {
                self.partition_answered(now, group, effects, |partition, context| {
                    partition.local_measured(extent, context);
                });
            }
            Event::Fetch(fetch) => {
                if !self.with_partition(now, fetch.group, effects, |partition, context| {
                    partition.fetch(fetch, context);
                    context.announce_readers();
                }) {
                    effects.push(refuse_fetch(fetch.request, FetchError::UnknownGroup));
                }
            }
            Event::ListOffset {
                request,
                group,
                query,
            } => {
                if !self.with_partition(now, group, effects, |partition, context| {
                    partition.list_offset(request, query, context);
                }) {
                    let reply = Reply::Offset(Err(FetchError::UnknownGroup));
                    effects.push(Effect::Reply { request, reply });
                }
            }
            Event::CheckTransaction {
                request,
                group,
                producer,
            } => {
                if !self.with_partition(now, group, effects, |partition, context| {
                    partition.check_transaction(request, producer, context);
                }) {
                    let reply = Reply::TransactionChecked(Err(ProduceError::UnknownGroup));
                    effects.push(Effect::Reply { request, reply });
                }
            }
            Event::DescribeProducers { request, group } => {
                if !self.with_partition(now, group, effects, |partition, context| {
                    partition.describe_producers(request, context);
                }) {
                    let reply = Reply::Producers(Err(FetchError::UnknownGroup));
                    effects.push(Effect::Reply { request, reply });
                }
            }
            Event::PeekOffset {
                request,
                group,
                query,
            } => {
                if !self.with_partition(now, group, effects, |partition, context| {
                    partition.peek_offset(request, query, context);
                }) {
                    effects.push(Effect::Reply {
                        request,
                        reply: Reply::Offset(Err(FetchError::UnknownGroup)),
                    });
                }
            }
            Event::Barrier {
                request,
                group,
                assurance,
            } => {
                if !self.touch(now, group, effects, |replica, turn| {
                    replica.group.barrier(request, assurance, turn)
                }) {
                    effects.push(Effect::Reply {
                        request,
                        reply: Reply::Assured(Err(FetchError::UnknownGroup)),
                    });
                }
            }
            Event::DeleteRecords {
                request,
                group,
                up_to,
                deadline,
            } => {
                if !self.with_partition(now, group, effects, |partition, context| {
                    partition.delete_records(request, up_to, deadline, context);
                }) {
                    effects.push(delete_records::answer(
                        request,
                        Err(DeleteError::UnknownGroup),
                    ));
                }
            }
            Event::Compact { group, below } => {
                self.with_partition(now, group, effects, |partition, context| {
                    partition.demand_compaction(below, context);
                });
            }
            Event::WriteSnapshot(write) => {
                let request = write.request;
                if !self.with_partition(now, write.group, effects, |partition, context| {
                    partition.write_snapshot(write, context);
                }) {
                    effects.push(refuse(request, ProduceError::UnknownGroup));
                }
            }
            Event::ReadSnapshot {
                request,
                group,
                part,
            } => {
                if !self.with_partition(now, group, effects, |partition, context| {
                    partition.read_snapshot(request, part, context);
                }) {
                    effects.push(Effect::Reply {
                        request,
                        reply: Reply::NoSnapshot,
                    });
                }
            }
            Event::ControllerCommand {
                request,
                command,
                deadline,
            } => {
                let handle = |controller: &mut Controller, context: &mut Context<'_, '_, P>| {
                    controller.handle_command(request, &command, deadline, context);
                };
                let mut is_here = false;
                self.touch(now, GroupId::METADATA, effects, |replica, turn| {
                    is_here = replica.with_controller(turn, handle);
                });

                if !is_here {
                    let error = ControllerError::NotLeader { leader: None };
                    effects.push(crate::controller::answer(request, Err(error)));
                }
            }
            Event::Describe { request, group } => {
                let described = self.describe(group);
                effects.push(Effect::Reply {
                    request,
                    reply: Reply::Described(described.map(Box::new)),
                });
            }
            Event::Transfer { request, group, to } => {
                self.transfer(now, request, group, to, effects)
            }
            Event::Peer {
                from,
                group,
                message,
                entries,
                payload,
            } => {
                if self.is_outdated_campaign(from, group, &message) {
                    return;
                }

                self.observe_message(from, group, &message);
                self.advance(now, group, effects, |replica, turn| {
                    replica.message(from, message, entries, payload, turn);
                });
            }
            Event::Side {
                from,
                group,
                message,
                payload,
            } => {
                self.touch(now, group, effects, |replica, turn| {
                    replica.side_message(from, message, payload, turn)
                });
            }
            Event::Liveness { peer, change } => self.follow_liveness(now, peer, change, effects),
            Event::Replay {
                group,
                commit_hint,
                entries,
            } => {
                self.touch(now, group, effects, |replica, turn| {
                    replica.replay(&entries, commit_hint, turn);
                });
            }
            Event::Opened { group, recovered } => {
                self.touch(now, group, effects, |replica, turn| {
                    replica.opened(*recovered, turn)
                });
            }
            Event::Failed {
                group,
                cause,
                reason,
            } => {
                self.touch(now, group, effects, |replica, turn| {
                    replica.close(cause, &reason, turn)
                });
            }
            Event::Repaired {
                group,
                outcome: RepairOutcome::Done,
            } => self.reopen(now, group, effects),
            Event::Repaired { group, outcome } => {
                let wait = self.config.timings.election_max;
                self.touch(now, group, effects, |replica, _| {
                    replica
                        .group
                        .on_repair_outcome(outcome, now.monotonic, wait)
                });
            }
            Event::Sealed { group, peer, found } => {
                self.touch(now, group, effects, |replica, _| {
                    replica.group.on_sealed(peer, found)
                });
            }
            Event::LogDurable { group, last } => {
                let input = Input::LogDurable { last };
                self.advance(now, group, effects, |replica, turn| {
                    replica.step(input, turn)
                });
            }
            Event::HardStateDurable { group, hard_state } => {
                let input = Input::HardStateDurable { hard_state };
                self.touch(now, group, effects, |replica, turn| {
                    replica.step(input, turn)
                });
            }
            Event::Replicated { group, replicated } => {
                self.advance(now, group, effects, |replica, turn| {
                    replica.replicated(replicated, turn)
                });
            }
            Event::AppendFailed {
                group,
                last,
                next_offset,
            } => {
                self.touch(now, group, effects, |replica, turn| {
                    replica.append_failed(last, next_offset, turn);
                });
            }
            Event::CompleteFetch { group, request } => {
                // A missing group has no parked fetch to complete.
                let _ = self.with_partition(now, group, effects, |partition, context| {
                    partition.complete_fetch(request, context);
                });
            }
            Event::ReadShort { read, bytes } => {
                let LogRead { fetch, .. } = read;
                if !self.with_partition(now, fetch.group, effects, |partition, context| {
                    partition.read_short(&read, bytes, context);
                }) {
                    effects.push(refuse_fetch(fetch.request, FetchError::UnknownGroup));
                }
            }
            Event::Trimmed { group, start } => {
                self.touch(now, group, effects, |replica, turn| {
                    replica.trimmed(start, turn)
                });
            }
            Event::ExpiredFound { group, outlived } => {
                self.partition_answered(now, group, effects, |partition, context| {
                    partition.appraised(outlived, context);
                });
            }
            Event::TimesScanned { group } => {
                self.partition_answered(now, group, effects, |partition, context| {
                    partition.times_scanned(context);
                });
            }
            Event::TrimHeld { group, up_to } => {
                self.partition_answered(now, group, effects, |partition, context| {
                    partition.trim_held(up_to, context);
                });
            }
            Event::Surveyed { group, facts } => {
                self.partition_answered(now, group, effects, |partition, context| {
                    partition.surveyed(&facts, context);
                });
            }
            Event::Compacted { group, rule } => {
                self.partition_answered(now, group, effects, |partition, _| {
                    partition.compacted(rule)
                });
            }
            Event::CompactionFailed { group } => {
                self.partition_answered(now, group, effects, |partition, context| {
                    partition.compaction_failed(context);
                });
            }
            Event::CopiesVerified { group, assignment } => {
                self.touch(now, group, effects, |replica, _| {
                    replica.group.copies_verified(assignment)
                });
            }
            Event::DiskSpace(disk) => self.disk_space(now, disk, effects),
            Event::Image(image) => self.follow_image(now, image, effects),
            Event::GroupsKnown { followed } => {
                self.followed = followed;
                if let Some(image) = self.ignored_image.take() {
                    self.follow_image(now, image, effects);
                }
            }
            Event::Drain => self.begin_drain(now, effects),
        }
    }
}
