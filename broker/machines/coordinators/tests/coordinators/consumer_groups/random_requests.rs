//! Sends random requests of both protocols at random times. The coordinator must never panic, must answer every
//! request, must keep replicas equal, and must never assign a partition to two members.

use crate::consumer_groups::random::{Random, SeedReporter, seeds};
use crate::consumer_groups::world::*;
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::consumer_groups::record::{Assignment, GroupRecord};
use raftline_coordinators::consumer_groups::types::{
    Answer, ConsumerHeartbeat, GroupError, GroupRequest, GroupResponse, Heartbeat, JoinGroup,
    LeaveGroup, LeavingMember, ListGroups, MemberIdRule, OffsetCommit, OffsetDelete, OffsetFetch,
    SyncGroup,
};
use raftline_machines::machine::Machine;
use std::collections::BTreeMap;
use std::time::Duration;

/// A mix of valid and invalid regular expressions.
const EXPRESSIONS: [Option<&str>; 10] = [
    None,
    None,
    None,
    Some(""),
    Some("t"),
    Some("t|u"),
    Some(".*"),
    Some("[t"),
    Some("(((("),
    Some("*"),
];

/// Expressions that exceed the size limit. Each takes as long to refuse as hundreds of other requests take together.
const OVERSIZED_EXPRESSIONS: [&str; 2] = ["(a{1000}){1000}", ".*t.{30}"];

struct Fuzz {
    world: World,
    rng: Random,
    /// Member ids from responses, plus a few that the coordinator never issued.
    ids: Vec<String>,
    owners: BTreeMap<(String, String), Assignment>,
    looked_at: usize,
}

impl Fuzz {
    fn new(seed: u64) -> Self {
        let mut rng = Random::new(seed);
        let initial_rebalance_delay = Duration::from_secs(rng.below(4));
        let members_max = 2 + rng.index(4);
        let config = GroupsConfig {
            initial_rebalance_delay,
            members_max,
            ..GroupsConfig::default()
        };

        let ids = ["", "a", "b", "c"].map(String::from).to_vec();
        Self {
            world: World::new(config),
            rng,
            ids,
            owners: BTreeMap::new(),
            looked_at: 0,
        }
    }

    fn group(&mut self) -> String {
        ["g", "h"][self.rng.index(2)].into()
    }

    fn id(&mut self) -> String {
        let recent = self.ids.len().saturating_sub(6);
        let at = if self.rng.percent_chance(70) {
            recent
        } else {
            0
        };
        self.ids[at + self.rng.index(self.ids.len() - at)].clone()
    }

    fn instance(&mut self) -> Option<String> {
        [None, None, Some("i".into()), Some("j".into())][self.rng.index(4)].clone()
    }

    /// Returns a random generation or epoch.
    fn number(&mut self) -> i32 {
        i32::try_from(self.rng.below(9)).expect("small") - 2
    }

    fn expression(&mut self) -> Option<&'static str> {
        if self.rng.percent_chance(2) {
            return Some(OVERSIZED_EXPRESSIONS[self.rng.index(OVERSIZED_EXPRESSIONS.len())]);
        }

        EXPRESSIONS[self.rng.index(EXPRESSIONS.len())]
    }

    fn owned(&mut self) -> Option<Assignment> {
        let partitions = (0..4).filter(|_| self.rng.percent_chance(40)).collect();
        [
            None,
            Some(Assignment::new()),
            Some([("t".into(), partitions)].into()),
        ][self.rng.index(3)]
        .clone()
    }

    fn request(&mut self) -> GroupRequest {
        let group = self.group();
        let member_id = self.id();
        let instance_id = self.instance();
        let generation = self.number();
        let partition = self.number();
        let partitions = vec![at("t", partition), at("u", 0)];

        match self.rng.below(16) {
            0..3 => {
                let rule = [MemberIdRule::Required, MemberIdRule::NotRequired][self.rng.index(2)];
                let names = [["range", "sticky"], ["sticky", "range"]][self.rng.index(2)];
                let join = JoinGroup {
                    group,
                    instance_id,
                    protocols: names.iter().map(|name| protocol(name, &["t"])).collect(),
                    member_id_rule: rule,
                    can_skip_assignment: self.rng.percent_chance(50),
                    fresh_id: u128::from(self.world.fresh()),
                    ..join(&member_id)
                };

                GroupRequest::Join(join)
            }
            3..5 => {
                let parts = [(member_id.as_str(), "part")];
                let sync = sync(&member_id, generation, &parts);
                GroupRequest::Sync(SyncGroup {
                    group,
                    instance_id,
                    ..sync
                })
            }
            5 => GroupRequest::Heartbeat(Heartbeat {
                group,
                member_id,
                instance_id,
                generation,
            }),
            6 => {
                let members = vec![LeavingMember {
                    member_id,
                    instance_id,
                }];
                GroupRequest::Leave(LeaveGroup { group, members })
            }
            7 => {
                let commit = commit(&member_id, generation, partition, 5);
                GroupRequest::OffsetCommit(OffsetCommit {
                    group,
                    instance_id,
                    ..commit
                })
            }
            8 => {
                let fetch = OffsetFetch {
                    group,
                    member_id: Some(member_id),
                    member_epoch: generation,
                    partitions: Some(partitions),
                    require_stable: false,
                };
                GroupRequest::OffsetFetch(fetch)
            }
            9 => GroupRequest::OffsetDelete(OffsetDelete { group, partitions }),
            10 => match self.rng.below(4) {
                0 => GroupRequest::DeleteGroup { group },
                1 => GroupRequest::Describe { group },
                2 => GroupRequest::ConsumerDescribe { group },
                _ => GroupRequest::List(ListGroups::default()),
            },
            _ => {
                let joins = self.rng.percent_chance(40);
                let subscribed =
                    [vec!["t".into()], vec!["t".into(), "u".into()]][self.rng.index(2)].clone();
                let beat = ConsumerHeartbeat {
                    group,
                    member_id,
                    member_epoch: if joins { 0 } else { generation },
                    instance_id,
                    rack_id: None,
                    rebalance_timeout_ms: if joins { 10_000 } else { -1 },
                    subscribed_topics: (joins || self.rng.percent_chance(10)).then_some(subscribed),
                    subscribed_regex: self.expression().map(String::from),
                    topic_filter: None,
                    server_assignor: [None, Some("range".into())][self.rng.index(2)].clone(),
                    owned: if joins {
                        Some(Assignment::new())
                    } else {
                        self.owned()
                    },
                    client_id: "client".into(),
                    client_host: "/127.0.0.1".into(),
                    fresh_id: u128::from(self.world.fresh()),
                };

                GroupRequest::ConsumerHeartbeat(beat)
            }
        }
    }

    fn step(&mut self) {
        self.world.commits = self.rng.percent_chance(50);
        match self.rng.below(100) {
            0..75 => {
                let request = self.request();
                self.world.ask(request);
            }
            75..85 => {
                self.world.commit_one();
            }
            85..94 => {
                let ms = [10, 3_000, 20_000, 700_000][self.rng.index(4)];
                self.world.pass(Duration::from_millis(ms));
            }
            94..96 => self.world.fail_over(),
            96 => self.world.refuse(),
            _ => {
                let partitions = i32::try_from(self.rng.below(6)).expect("small");
                let id = 1 + u128::from(self.rng.percent_chance(10));
                self.world.topics(&[("t", partitions, id), ("u", 2, 7)]);
            }
        }

        self.learn_ids();
        self.check();
    }

    fn learn_ids(&mut self) {
        let answers = std::mem::take(&mut self.world.answers);
        let id = |answer: Answer| match answer {
            Err(GroupError::MemberIdRequired { member_id }) => Some(member_id),
            Ok(GroupResponse::Joined(joined)) => Some(joined.member_id),
            Ok(GroupResponse::ConsumerHeartbeat(answer)) => Some(answer.member_id),
            _ => None,
        };
        self.ids.extend(answers.into_values().filter_map(id));
    }

    fn check(&mut self) {
        while let Some(record) = self.world.log.get(self.looked_at) {
            self.looked_at += 1;
            let GroupRecord::ConsumerCurrent {
                group,
                member_id,
                value,
            } = record
            else {
                continue;
            };

            let key = (group.clone(), member_id.clone());
            let Some(value) = value else {
                self.owners.remove(&key);
                continue;
            };

            let mut all = value.assigned.clone();
            for (topic, partitions) in &value.revoking {
                all.entry(topic.clone()).or_default().extend(partitions);
            }

            for ((other_group, other), owned) in &self.owners {
                let same = other_group != group || other == member_id;
                let apart = |(topic, partitions): (&String, &std::collections::BTreeSet<i32>)| {
                    owned
                        .get(topic)
                        .is_none_or(|owned| owned.is_disjoint(partitions))
                };
                assert!(
                    same || all.iter().all(apart),
                    "{member_id} and {other} of {group}: {all:?}"
                );
            }

            self.owners.insert(key, all);
        }

        let waits = self.world.unanswered > 0;
        assert!(
            !waits || self.world.groups.next_deadline().is_some(),
            "a wait without a deadline"
        );
    }
}

#[test]
fn random_requests_never_violate_invariants() {
    for seed in seeds(300) {
        let _failing = SeedReporter(seed);
        let mut fuzz = Fuzz::new(seed);
        fuzz.world.topics(&[("t", 4, 1), ("u", 2, 7)]);
        for _ in 0..300 {
            fuzz.step();
        }

        fuzz.world.commits = true;
        fuzz.world.commit_all();
        fuzz.world.pass(Duration::from_secs(3_600));
        assert_eq!(fuzz.world.unanswered, 0, "requests without an answer");

        fuzz.world.fail_over();

        // All members have timed out, and the retention period removes all remaining state.
        fuzz.world.pass(Duration::from_secs(9 * 24 * 3_600));
        assert_eq!(fuzz.world.groups.next_deadline(), None);
        assert_eq!(fuzz.world.groups.records().count(), 0);
    }
}
