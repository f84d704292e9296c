//! Applies random plans to three brokers. No plan deletes more than it announced, and a refused one changes nothing.

use crate::common::three::ThreeBrokers;
use raftline_client::{Admin, Client, ClientConfig, PartitionIndex, StartAt, TopicPartition};
use raftline_proto::management::change::Kind;
use raftline_proto::management::selection::Position;
use raftline_proto::management::{self as pb, Change, Outcome, Plan};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

const TOPICS: [&str; 3] = ["a", "b", "c"];
const ROUNDS: usize = 120;

const CONFIGS: [(&str, &str); 8] = [
    ("retention.ms", "1"),
    ("retention.ms", "30d"),
    ("retention.ms", "1M"),
    ("retention.bytes", "1"),
    ("retention.bytes", "-1"),
    ("segment.ms", "1h"),
    ("max.message.bytes", "2MiB"),
    ("cleanup.policy", "shred"),
];

/// The state of the cluster that plans change.
#[derive(Debug, Default)]
struct State {
    /// The topics' ids, partitions and configs, and the group's offsets.
    metadata: String,
    /// The number of records of each topic, by id.
    records: BTreeMap<String, u64>,
    ids: BTreeMap<String, String>,
}

async fn observe(admin: &Admin) -> State {
    let mut state = State::default();

    for name in TOPICS {
        let Ok(described) = admin.describe_topic(name).await else {
            continue;
        };

        let topic = described.topic.unwrap();
        let indexes = topic
            .partitions
            .iter()
            .map(|it| PartitionIndex(it.partition));
        let partitions: Vec<_> = indexes
            .map(|index| TopicPartition::new(name, index))
            .collect();
        let starts = admin
            .list_offsets(&partitions, StartAt::Start)
            .await
            .unwrap();
        let ends = admin.list_offsets(&partitions, StartAt::End).await.unwrap();
        let offsets = admin.committed_offsets("g", &partitions).await.unwrap();

        state.metadata += &format!("{} {:?} {offsets:?}\n", topic.id, topic.configs);
        state.records.insert(
            topic.id.clone(),
            starts
                .iter()
                .zip(ends)
                .map(|(start, end)| end.since(*start))
                .sum(),
        );
        state.ids.insert(name.to_owned(), topic.id);
    }

    state
}

fn random_change(random: &mut StdRng, name: &str) -> Change {
    let name = name.to_owned();
    let selections = vec![pb::Selection {
        topics: vec![name.clone()],
        partitions: if random.random() {
            Vec::new()
        } else {
            vec![random.random_range(0..4)]
        },
        position: Some(match random.random_range(0..8) {
            0 => Position::End(true),
            1 => Position::TimeMs(0),
            _ => Position::Offset(random.random_range(0..40)),
        }),
    }];

    let (config, value) = CONFIGS.choose(random).unwrap();
    let set = [(config.to_string(), value.to_string())].into();

    Change::from(match random.random_range(0..10) {
        0 => Kind::DeleteTopic(pb::DeleteTopic {
            name,
            if_exists: false,
        }),
        1 => Kind::AddPartitions(pb::AddPartitions {
            name,
            total: random.random_range(2..6),
        }),
        2 => Kind::ResetOffsets(pb::ResetOffsets {
            group: "g".to_owned(),
            is_share: false,
            is_new: true,
            selections,
        }),
        3..6 => Kind::AlterTopic(pb::ChangeConfigs {
            name,
            set,
            reset: Vec::new(),
        }),
        _ => Kind::DeleteRecords(pb::DeleteRecords { selections }),
    })
}

/// The fewest records that each topic may have after the plans so far, by id.
#[derive(Default)]
struct Floors(BTreeMap<String, u64>);

impl Floors {
    /// Confirms the plans for some topics, and checks the result. Returns whether they were accepted.
    async fn confirm(&mut self, admin: &Admin, topics: &[&str], plans: &[Plan]) -> bool {
        let before = observe(admin).await;
        let changes = plans
            .iter()
            .map(|plan| plan.change.clone().unwrap())
            .collect();
        let result = admin.apply_changes("apply the plans", changes).await;
        let after = observe(admin).await;

        match &result {
            Err(error) => assert_eq!(before.metadata, after.metadata, "{error:?}"),
            Ok(results) => {
                for ((topic, plan), result) in topics.iter().zip(plans).zip(results) {
                    assert!(
                        matches!(result.outcome(), Outcome::Done | Outcome::NothingToDo),
                        "{result:?}"
                    );

                    if let Some(floor) = before.ids.get(*topic).and_then(|id| self.0.get_mut(id)) {
                        *floor = floor.saturating_sub(plan.records());
                    }
                }
            }
        }

        for (id, floor) in &self.0 {
            let records = after.records.get(id).copied().unwrap_or(0);
            assert!(
                records >= *floor,
                "{id} has {records} of {floor} records after {plans:?}"
            );
        }

        result.is_ok()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_plans_keep_their_word() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let random = &mut StdRng::seed_from_u64(seed);

    let three = ThreeBrokers::start(1);
    let admin = Client::connect(&three.addresses, ClientConfig::default())
        .await
        .unwrap()
        .admin();
    let mut floors = Floors::default();
    let mut outcomes = [0; 2];

    for _ in 0..ROUNDS {
        let state = observe(&admin).await;
        for name in TOPICS
            .into_iter()
            .filter(|name| !state.ids.contains_key(*name))
        {
            three.until_ok(&["topic", "create", name, "-p", "3"]);
            for (partition, records) in [("0", 60), ("1", 20), ("2", 60)] {
                let output = three.cli().run(
                    &["produce", name, "--partition", partition],
                    "v\n".repeat(records).as_bytes(),
                );
                assert!(output.status.success(), "{output:?}");
            }

            floors
                .0
                .insert(observe(&admin).await.ids[name].clone(), 140);
        }

        let count = random.random_range(1..=2);
        let topics: Vec<&str> = TOPICS.sample(random, count).copied().collect();
        let changes: Vec<Change> = topics
            .iter()
            .map(|name| random_change(random, name))
            .collect();

        // Without a plan, the request is checked in the same way, and announces nothing.
        let plans = match admin.plan_changes("plan", changes.clone()).await {
            Ok(plans) => plans,
            Err(_) => changes
                .into_iter()
                .map(|change| Plan {
                    change: Some(change),
                    ..Plan::default()
                })
                .collect(),
        };

        // Another user may come between the plan and its confirmation.
        let is_planned = plans.iter().all(|plan| !plan.summary.is_empty());
        if is_planned
            && random.random_bool(0.4)
            && let Ok(other) = admin
                .plan_changes("plan", vec![random_change(random, topics[0])])
                .await
        {
            floors.confirm(&admin, &topics[..1], &other).await;
        }

        outcomes[usize::from(floors.confirm(&admin, &topics, &plans).await)] += 1;
    }

    assert!(
        outcomes.iter().all(|count| *count >= 5),
        "refused and accepted: {outcomes:?}"
    );
}
