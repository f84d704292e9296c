//! Partition reassignments and leader elections through the Kafka API, and related admin APIs.

use crate::common::cluster::Cluster;
use crate::common::create;
use crate::kafka::client::{Connection, SingleBroker, name, text};
use crate::kafka::every_version::served;
use crate::kafka::internal_topic::{INTERNAL, commit, committed};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, ApiKey, BrokerId, DescribeTopicPartitionsRequest,
    ElectLeadersRequest, FindCoordinatorRequest, ListPartitionReassignmentsRequest,
    UnregisterBrokerRequest, elect_leaders_request, elect_leaders_response,
};
use raftline_proto::api::PrioritizeBrokerRequest;
use raftline_wait::eventually_async;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unregister_broker_rejects_unknown_brokers_and_brokers_with_replicas() {
    let lone = SingleBroker::with_topic("t", 2).await;
    let mut connection = lone.connect().await;
    for version in served(&mut connection, ApiKey::UnregisterBroker).await {
        for (broker, error, told) in [(9, 102, "broker 9"), (1, 42, "drain 1")] {
            let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(broker));
            let answer = connection.ask(version, &request).await;
            let why = answer.error_message.unwrap_or_default();
            assert!(
                answer.error_code == error && why.contains(told),
                "{}: {why}",
                answer.error_code
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elect_leaders_works_in_every_version() {
    let lone = SingleBroker::with_topic("t", 2).await;
    let mut connection = lone.connect().await;
    for version in served(&mut connection, ApiKey::ElectLeaders).await {
        let topic = |called, index| {
            elect_leaders_request::TopicPartitions::default()
                .with_topic(name(called))
                .with_partitions(vec![index])
        };
        let request = ElectLeadersRequest::default().with_timeout_ms(10_000);
        let all = connection
            .ask(version, &request.clone().with_topic_partitions(None))
            .await;
        assert_eq!(
            (all.error_code, all.replica_election_results.len()),
            (0, 0),
            "version {version}: {all:?}"
        );

        let request =
            request.with_topic_partitions(Some(vec![topic("t", 1), topic("t", 2), topic("u", 0)]));
        let mut kinds = vec![request.clone()];
        if version >= 1 {
            kinds.push(request.clone().with_election_type(1));
            let unknown = connection
                .ask(version, &request.with_election_type(2))
                .await;
            assert_eq!(unknown.error_code, 42);
        }

        for request in kinds {
            let answer = connection.ask(version, &request).await;
            let told = answer.replica_election_results.iter().flat_map(|topic| {
                let told = |partition: &elect_leaders_response::PartitionResult| {
                    (
                        topic.topic.to_string(),
                        partition.partition_id,
                        partition.error_code,
                    )
                };
                topic.partition_result.iter().map(told).collect::<Vec<_>>()
            });
            let told: Vec<_> = told.collect();
            let expected = [
                ("t".to_owned(), 1, 84),
                ("t".to_owned(), 2, 3),
                ("u".to_owned(), 0, 3),
            ];

            assert_eq!(
                (answer.error_code, told),
                (0, expected.to_vec()),
                "version {version}"
            );
        }
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alter_partition_reassignments_validates_each_partition() {
    let lone = SingleBroker::with_topic("t", 2).await;
    let mut connection = lone.connect().await;
    let brokers = |numbers: &[i32]| Some(numbers.iter().copied().map(BrokerId).collect::<Vec<_>>());
    let cases = [
        ("t", 0, brokers(&[1]), 0),
        ("t", 1, brokers(&[2]), 39),
        ("t", 1, brokers(&[1, 1]), 39),
        ("t", 1, brokers(&[]), 39),
        ("t", 1, brokers(&[-1]), 39),
        ("t", 1, None, 85),
        ("t", 2, brokers(&[1]), 3),
        ("t", -1, brokers(&[1]), 3),
        ("u", 0, brokers(&[1]), 3),
    ];

    for version in served(&mut connection, ApiKey::AlterPartitionReassignments).await {
        for (topic, index, replicas, expected) in cases.clone() {
            let partition = ReassignablePartition::default()
                .with_partition_index(index)
                .with_replicas(replicas.clone());
            let topic = ReassignableTopic::default()
                .with_name(name(topic))
                .with_partitions(vec![partition]);
            let request = AlterPartitionReassignmentsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(10_000);
            let answer = connection.ask(version, &request).await;
            let partition = &answer.responses[0].partitions[0];
            let found = (
                answer.error_code,
                partition.partition_index,
                partition.error_code,
            );

            assert_eq!(
                found,
                (0, index, expected),
                "version {version}, {replicas:?}: {partition:?}"
            );

            let why = partition.error_message.as_ref().map(|why| why.len());
            assert_eq!(
                why.is_some_and(|length| length > 0),
                expected != 0,
                "{partition:?}"
            );
        }
    }

    let partition = ReassignablePartition::default().with_replicas(brokers(&[1, 2]));
    let topic = ReassignableTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_topics(vec![topic])
        .with_allow_replication_factor_change(false);
    let answer = connection.ask(1, &request).await;
    assert_eq!(
        answer.responses[0].partitions[0].error_code, 38,
        "it would have two replicas"
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_partition_reassignments_is_empty_without_reassignments() {
    let lone = SingleBroker::with_topic("t", 2).await;
    let mut connection = lone.connect().await;
    for version in served(&mut connection, ApiKey::ListPartitionReassignments).await {
        let answer = connection
            .ask(version, &ListPartitionReassignmentsRequest::default())
            .await;
        assert_eq!(
            (answer.error_code, answer.topics.len()),
            (0, 0),
            "version {version}"
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describe_topic_partitions_paginates() {
    let lone = SingleBroker::with_topic("t", 3).await;
    create(&mut lone.broker.client.clone(), "u", 1, &[]).await;
    let mut connection = lone.connect().await;

    // Each case is the request's names, limit and cursor, then each topic's expected error and partitions, and the next
    // cursor.
    let cases = [
        (vec![], 2000, None, "t 0 [0, 1, 2], u 0 [0]", None),
        (vec!["u", "t", "u"], 2, None, "t 0 [0, 1]", Some(("t", 2))),
        (vec![], 0, Some(("t", 2)), "t 0 [2]", Some(("u", 0))),
        (vec![], 2, Some(("t", 2)), "t 0 [2], u 0 [0]", None),
        (vec![], 9, Some(("t", 7)), "t 0 [], u 0 [0]", None),
        (
            vec!["missing", "?", "u"],
            9,
            None,
            "? 17 [], missing 3 [], u 0 [0]",
            None,
        ),
        (vec!["u"], 9, Some(("t", 0)), "u 42 []", None),
        (vec!["u"], 9, Some(("u", -1)), "u 42 []", None),
    ];

    for version in served(&mut connection, ApiKey::DescribeTopicPartitions).await {
        for (names, limit, cursor, expected, next) in cases.clone() {
            let cursor = cursor.map(|(topic, index)| {
                Cursor::default()
                    .with_topic_name(name(topic))
                    .with_partition_index(index)
            });
            let request = DescribeTopicPartitionsRequest::default()
                .with_topics(
                    names
                        .iter()
                        .map(|topic| TopicRequest::default().with_name(name(topic)))
                        .collect(),
                )
                .with_response_partition_limit(limit)
                .with_cursor(cursor);
            let answer = connection.ask(version, &request).await;
            let told = answer.topics.iter().map(|topic| {
                let indexes: Vec<i32> = topic
                    .partitions
                    .iter()
                    .map(|it| it.partition_index)
                    .collect();

                format!(
                    "{} {} {indexes:?}",
                    topic.name.as_ref().unwrap().as_str(),
                    topic.error_code
                )
            });

            assert_eq!(told.collect::<Vec<_>>().join(", "), expected, "{request:?}");
            assert_eq!(
                answer
                    .next_cursor
                    .as_ref()
                    .map(|at| (at.topic_name.as_str(), at.partition_index)),
                next
            );
        }
    }

    lone.stop().await;
}

/// Reassigns all partitions of a topic to these brokers, and waits until the reassignment completes.
async fn move_to(connection: &mut Connection, topic: &str, partitions: i32, replicas: &[i32]) {
    let wanted: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
    let to = |index| {
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(Some(wanted.clone()))
    };

    let asked = ReassignableTopic::default().with_name(name(topic));
    let asked = asked.with_partitions((0..partitions).map(to).collect());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![asked]);
    let answer = connection.ask(1, &request.with_timeout_ms(10_000)).await;
    assert!(
        answer.responses[0]
            .partitions
            .iter()
            .all(|partition| partition.error_code == 0),
        "{answer:?}"
    );

    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    eventually_async("the reassignments to end", async || {
        connection.ask(0, &request).await.topics.is_empty()
    })
    .await;

    for partition in connection.described(topic).await.partitions {
        assert_eq!(partition.replica_nodes, wanted);
    }

    let request = DescribeTopicPartitionsRequest::default()
        .with_topics(vec![TopicRequest::default().with_name(name(topic))]);
    let paged = connection
        .ask(0, &request)
        .await
        .topics
        .remove(0)
        .partitions;
    assert!(
        !paged.is_empty()
            && paged
                .iter()
                .all(|partition| partition.replica_nodes == wanted),
        "{paged:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elect_leaders_picks_the_preferred_replica_after_each_reassignment() {
    let directory = tempfile::tempdir().unwrap();
    let three = Cluster::start_kafka(directory.path(), 3, &[]).await;
    create(&mut three.client(1), "t", 1, &[]).await;

    let (leader, _, _) = three.leader().await;
    let mut connection = three.connect(leader).await;
    let others: Vec<i32> = (1..=3).filter(|node| *node != leader).collect();

    // The first leader moves to the end of the list and is then removed, so another replica must take over first.
    for replicas in [
        vec![others[0], others[1], leader],
        vec![others[1], others[0]],
        vec![others[0]],
    ] {
        move_to(&mut connection, "t", 1, &replicas).await;
        let topic = TopicPartitions::default()
            .with_topic(name("t"))
            .with_partitions(vec![0]);
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
        eventually_async("the preferred replica to lead", async || {
            let answer = connection.ask(2, &request).await;
            let error = answer.replica_election_results[0].partition_result[0].error_code;
            // `PREFERRED_LEADER_NOT_AVAILABLE` (80): the replica lags briefly, or there is no leader.
            assert!(matches!(error, 0 | 80 | 84), "{answer:?}");
            error == 84
        })
        .await;
        assert_eq!(
            three.leader().await.0,
            replicas[0],
            "and every broker knows, with a replica or without"
        );
    }

    three.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elect_leaders_skips_a_broker_with_leader_priority_zero() {
    let directory = tempfile::tempdir().unwrap();
    let three = Cluster::start_kafka(directory.path(), 3, &[]).await;
    let mut client = three.client(1);
    create(&mut client, "t", 1, &[]).await;

    let mut connection = three.connect(1).await;
    move_to(&mut connection, "t", 1, &[1, 2, 3]).await;
    client
        .prioritize_broker(PrioritizeBrokerRequest {
            node: 1,
            leader_priority: 0,
        })
        .await
        .unwrap();

    let topic = TopicPartitions::default()
        .with_topic(name("t"))
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
    eventually_async("the next replica to be preferred", async || {
        let answer = connection.ask(2, &request).await;
        let leader = connection.described("t").await.partitions[0].leader_id.0;
        (
            answer.replica_election_results[0].partition_result[0].error_code,
            leader,
        ) == (84, 2)
    })
    .await;
    three.stop().await;
}

/// Waits until the group has a coordinator, and returns its broker id.
async fn coordinator(connection: &mut Connection, group: &str) -> i32 {
    let request = FindCoordinatorRequest::default().with_key(text(group));
    eventually_async("a coordinator", async || {
        let answer = connection.ask(3, &request).await;
        if answer.error_code == 0 {
            return Some(answer.node_id.0);
        }
        assert_eq!(answer.error_code, 15, "{answer:?}");

        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_coordinator_moves_with_its_offsets_partition() {
    const GROUP: &str = "g";

    let directory = tempfile::tempdir().unwrap();
    let three = Cluster::start_kafka(directory.path(), 3, &[]).await;
    create(&mut three.client(1), "t", 1, &[]).await;

    let mut any = three.connect(1).await;
    let first = coordinator(&mut any, GROUP).await;
    let other = first % 3 + 1;
    let partitions = i32::try_from(any.described(INTERNAL).await.partitions.len()).unwrap();

    let mut offset = 0;
    for node in [other, first, other] {
        let before = coordinator(&mut any, GROUP).await;
        let mut at = three.connect(before).await;
        eventually_async("the commit", async || {
            commit(&mut at, GROUP, offset + 1).await == 0
        })
        .await;
        offset += 1;
        move_to(&mut any, INTERNAL, partitions, &[node]).await;

        eventually_async("the coordinator to follow its partition", async || {
            coordinator(&mut any, GROUP).await == node
        })
        .await;

        let mut there = three.connect(node).await;
        let stored = eventually_async("the committed offset", async || {
            // The coordinator is loading, or has not confirmed its leadership yet.
            committed(&mut there, GROUP)
                .await
                .inspect_err(|error| assert!(matches!(error, 14..=16), "{error}"))
        })
        .await;
        assert_eq!(stored, offset);
    }

    three.stop().await;
}
