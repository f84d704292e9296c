//! Checks consumer groups, using the committed state of the group coordinator that has the latest Raft term. A
//! committed offset is never lost, and decreases only to the end of a log that was set back.
//! No partition has two owners, and epochs only grow. In a classic
//! group, a member of an older generation cannot commit offsets.

use std::collections::{BTreeMap, BTreeSet};

use raftline_coordinators::consumer_groups::record::{CurrentValue, GroupRecord};
use raftline_proto::ids::{GroupId, Term};
use raftline_shard::types::RequestId;

use super::{Check, Ledger};
use crate::facts::{Fact, Life};

#[derive(Debug, Default)]
pub(super) struct ConsumerGroupSafety {
    /// For each partition of the topic that stores consumer groups, the latest Raft term in which a group coordinator
    /// led it.
    terms: BTreeMap<GroupId, Term>,
    /// For each consumer group and partition, the highest committed offset that a group coordinator has stored or
    /// acknowledged.
    offsets: BTreeMap<(String, i32), i64>,
    /// The partition and the end offset of each setback.
    setbacks: BTreeSet<(i32, i64)>,
    /// For each pending offset fetch, the offsets that were committed when it arrived.
    fetches: BTreeMap<RequestId, BTreeMap<i32, i64>>,
    /// The latest generation or epoch of each consumer group.
    epochs: BTreeMap<String, i32>,
    /// The current generation of each classic group.
    generations: BTreeMap<String, i32>,
    /// The pending offset commits from members of an outdated generation. Each has the member's generation, and the
    /// consumer group's generation when the request arrived.
    outdated: BTreeMap<RequestId, (i32, i32)>,
}

impl Check for ConsumerGroupSafety {
    fn name(&self) -> &'static str {
        "consumer groups go on"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::ConsumedLogSetBack { partition, end } => {
                self.setbacks.insert((*partition, *end));
                Ok(())
            }
            Fact::GroupFetchAsked { request, group } => {
                let known = self.offsets.iter().filter(|((of, _), _)| of == group);
                self.fetches.insert(
                    *request,
                    known
                        .map(|((_, partition), at)| (*partition, *at))
                        .collect(),
                );
                Ok(())
            }
            Fact::GroupFetched {
                life,
                request,
                offsets,
            } => {
                let known = self.fetches.remove(request).unwrap_or_default();
                offsets.iter().try_for_each(|(partition, told)| match known.get(partition) {
                    Some(_) if self.setbacks.contains(&(*partition, *told)) => Ok(()),
                    Some(known) if told < known => Err(format!(
                        "{life} tells offset {told} of partition {partition}; {known} was committed before it was asked"
                    )),
                    _ => Ok(()),
                })
            }
            Fact::GroupCommitAsked {
                request,
                group,
                generation,
            } => {
                if let Some(live) = self
                    .generations
                    .get(*group)
                    .filter(|live| generation < live)
                {
                    self.outdated.insert(*request, (*generation, *live));
                }
                Ok(())
            }
            Fact::GroupCommitted {
                life,
                request,
                group,
                partition,
                offset,
            } => {
                if let Some((generation, live)) = self.outdated.remove(request) {
                    return Err(format!(
                        "{life} lets a member of generation {generation} commit for group {group}, which had come to \
                         generation {live}"
                    ));
                }

                let known = self
                    .offsets
                    .entry(((*group).to_owned(), *partition))
                    .or_insert(*offset);
                if offset < known {
                    return Err(format!(
                        "{life} acknowledged offset {offset} of partition {partition} to a member of group \
                         {group}, which had come to {known}"
                    ));
                }

                *known = *offset;
                Ok(())
            }
            Fact::Groups {
                life,
                of,
                term,
                records,
            } => {
                let latest = self.terms.entry(*of).or_default();
                // This coordinator was deposed without noticing, so its changes will never be committed.
                if *term < *latest {
                    return Ok(());
                }
                *latest = *term;
                check_single_owner(*life, records)?;
                self.check_offsets(*life, records)?;
                self.check_epochs(*life, records)
            }
            _ => Ok(()),
        }
    }
}

impl ConsumerGroupSafety {
    fn check_offsets(&mut self, life: Life, records: &[GroupRecord]) -> Result<(), String> {
        let mut shown = BTreeMap::new();
        for record in records {
            if let GroupRecord::Offset {
                group,
                partition,
                value: Some(value),
                ..
            } = record
            {
                shown.insert((group.clone(), *partition), value.offset);
            }
        }

        for ((group, partition), known) in &self.offsets {
            let found = shown.get(&(group.clone(), *partition));
            let is_set_back =
                found.is_some_and(|found| self.setbacks.contains(&(*partition, *found)));
            if !is_set_back && found.is_none_or(|found| found < known) {
                return Err(format!(
                    "{life} has {found:?} as what group {group} committed of partition {partition}; it was {known}"
                ));
            }
        }

        self.offsets = shown;
        Ok(())
    }

    fn check_epochs(&mut self, life: Life, records: &[GroupRecord]) -> Result<(), String> {
        for record in records {
            let epoch = match record {
                GroupRecord::Classic {
                    value: Some(value), ..
                } => value.generation,
                GroupRecord::Consumer {
                    value: Some(value), ..
                } => value.epoch,
                _ => continue,
            };

            if matches!(record, GroupRecord::Classic { .. }) {
                self.generations.insert(record.group().to_owned(), epoch);
            }

            let known = self
                .epochs
                .insert(record.group().to_owned(), epoch)
                .unwrap_or(epoch);
            if epoch < known {
                let group = record.group();
                return Err(format!(
                    "{life} has group {group} in epoch {epoch}; it was in {known}"
                ));
            }
        }

        Ok(())
    }
}

fn check_single_owner(life: Life, records: &[GroupRecord]) -> Result<(), String> {
    let mut owners = BTreeMap::new();
    let mut own = |group: &str, partition: String, member: &str| {
        let of = format!("{partition} of group {group}");
        match owners.insert(of.clone(), member.to_owned()) {
            Some(other) => Err(format!("{life} has {of} with {other} and {member}")),
            None => Ok(()),
        }
    };

    for record in records {
        match record {
            GroupRecord::Classic {
                group,
                value: Some(value),
            } => {
                for member in &value.members {
                    // The simulated group leaders encode an assignment as one byte per partition.
                    for partition in &member.assignment {
                        own(group, partition.to_string(), &member.member_id)?;
                    }
                }
            }
            GroupRecord::ConsumerCurrent {
                group,
                member_id,
                value: Some(value),
            } => {
                let CurrentValue {
                    assigned, revoking, ..
                } = value;
                for (topic, partitions) in assigned.iter().chain(revoking) {
                    for partition in partitions {
                        own(group, format!("{topic}/{partition}"), member_id)?;
                    }
                }
            }
            _ => {}
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use raftline_coordinators::consumer_groups::record::{
        ClassicMemberValue, ClassicValue, ConsumerValue, OffsetValue,
    };
    use raftline_proto::time::Timestamp;

    fn offset(offset: i64) -> GroupRecord {
        let metadata = String::new();
        let commit_timestamp = Timestamp(1);
        let value = Some(OffsetValue {
            offset,
            leader_epoch: -1,
            metadata,
            commit_timestamp,
            stamp: None,
            unsubscribed_since: None,
            expires_at: None,
        });

        GroupRecord::Offset {
            group: "g".to_owned(),
            topic: "t".to_owned(),
            partition: 0,
            value,
        }
    }

    fn epoch(epoch: i32) -> GroupRecord {
        let value = Some(ConsumerValue {
            epoch,
            topics_digest: 1,
            epoch_timestamp: Timestamp(1),
        });
        GroupRecord::Consumer {
            group: "g".to_owned(),
            value,
        }
    }

    fn owner(member: &str, partition: i32) -> GroupRecord {
        let assigned = [("t".to_owned(), [partition].into())].into();
        let value = Some(CurrentValue {
            assigned,
            ..CurrentValue::default()
        });
        GroupRecord::ConsumerCurrent {
            group: "g".to_owned(),
            member_id: member.to_owned(),
            value,
        }
    }

    fn groups(node: u32, term: u64, records: &[GroupRecord]) -> Fact<'_> {
        Fact::Groups {
            life: life(node),
            of: GROUP,
            term: Term(term),
            records,
        }
    }

    const fn committed(offset: i64) -> Fact<'static> {
        Fact::GroupCommitted {
            life: LIFE,
            request: RequestId(1),
            group: "g",
            partition: 0,
            offset,
        }
    }

    const fn asked(generation: i32) -> Fact<'static> {
        Fact::GroupCommitAsked {
            request: RequestId(1),
            group: "g",
            generation,
        }
    }

    /// Builds the record of a classic group whose two members have `assignments`.
    fn classic(generation: i32, assignments: [&[u8]; 2]) -> GroupRecord {
        let member = |(nth, assignment): (usize, &&[u8])| ClassicMemberValue {
            member_id: format!("m{nth}"),
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout_ms: 1,
            rebalance_timeout_ms: 1,
            subscription: Vec::new(),
            assignment: assignment.to_vec(),
        };

        let value = ClassicValue {
            generation,
            protocol_type: "consumer".to_owned(),
            protocol: None,
            leader: None,
            state_timestamp: Timestamp(1),
            members: assignments.iter().enumerate().map(member).collect(),
        };

        GroupRecord::Classic {
            group: "g".to_owned(),
            value: Some(value),
        }
    }

    const LIFE: Life = Life {
        node: raftline_proto::ids::NodeId(1),
        start: 0,
    };

    #[test]
    fn rejects_a_committed_offset_that_decreases_or_disappears() {
        let five = [offset(5)];
        let seven = [offset(7)];
        let check = ConsumerGroupSafety::default;
        must_fail(
            check(),
            &[committed(7), committed(5)],
            "acknowledged offset 5",
        );

        must_fail(
            check(),
            &[groups(1, 1, &seven), committed(7), groups(2, 2, &five)],
            "has Some(5)",
        );
        must_fail(
            check(),
            &[groups(1, 1, &seven), groups(2, 2, &[])],
            "has None",
        );

        must_pass(
            check(),
            &[
                groups(2, 2, &seven),
                groups(1, 1, &five),
                committed(7),
                committed(8),
            ],
        );
    }

    #[test]
    fn rejects_a_fetched_offset_that_was_stale_when_requested() {
        let asked = || Fact::GroupFetchAsked {
            request: RequestId(2),
            group: "g",
        };
        let told = || Fact::GroupFetched {
            life: LIFE,
            request: RequestId(2),
            offsets: &[(0, 10)],
        };

        must_fail(
            ConsumerGroupSafety::default(),
            &[committed(40), asked(), told()],
            "tells offset 10",
        );

        must_pass(
            ConsumerGroupSafety::default(),
            &[committed(10), asked(), committed(40), told()],
        );
    }

    #[test]
    fn accepts_an_offset_that_decreases_only_to_the_end_of_a_setback() {
        let five = [offset(5)];
        let seven = [offset(7)];

        let stored_after = |partition, end| {
            [
                groups(1, 1, &seven),
                Fact::ConsumedLogSetBack { partition, end },
                groups(1, 1, &five),
            ]
        };
        let check = ConsumerGroupSafety::default;
        must_pass(check(), &stored_after(0, 5));
        must_fail(check(), &stored_after(0, 6), "has Some(5)");
        must_fail(check(), &stored_after(1, 5), "has Some(5)");

        let fetched_after = |partition, end| {
            [
                committed(7),
                Fact::GroupFetchAsked {
                    request: RequestId(2),
                    group: "g",
                },
                Fact::ConsumedLogSetBack { partition, end },
                Fact::GroupFetched {
                    life: LIFE,
                    request: RequestId(2),
                    offsets: &[(0, 5)],
                },
            ]
        };
        must_pass(check(), &fetched_after(0, 5));
        must_fail(check(), &fetched_after(0, 6), "tells offset 5");
        must_fail(check(), &fetched_after(1, 5), "tells offset 5");
    }

    #[test]
    fn rejects_two_owners_and_a_decreasing_epoch() {
        let two = [owner("a", 1), owner("b", 1)];
        must_fail(
            ConsumerGroupSafety::default(),
            &[groups(1, 1, &two)],
            "t/1 of group g with a and b",
        );

        let two = [classic(1, [&[1, 2], &[3, 2]])];
        must_fail(
            ConsumerGroupSafety::default(),
            &[groups(1, 1, &two)],
            "2 of group g with m0 and m1",
        );
        must_pass(
            ConsumerGroupSafety::default(),
            &[groups(1, 1, &[owner("a", 1), owner("b", 2)])],
        );

        let four = [epoch(4)];
        let three = [epoch(3)];
        must_fail(
            ConsumerGroupSafety::default(),
            &[groups(1, 1, &four), groups(1, 1, &three)],
            "in epoch 3",
        );
    }

    #[test]
    fn rejects_a_commit_from_an_older_generation() {
        let four = [classic(4, [&[1], &[]])];
        let five = [classic(5, [&[], &[1]]), offset(7)];
        let first = groups(1, 1, &four);
        let second = groups(1, 1, &five);
        must_fail(
            ConsumerGroupSafety::default(),
            &[second, asked(4), committed(7)],
            "generation 4 commit",
        );

        // The commit is requested while its generation is still current.
        let second = groups(1, 1, &five);
        must_pass(
            ConsumerGroupSafety::default(),
            &[first, asked(4), committed(7), second, asked(5)],
        );
    }
}
