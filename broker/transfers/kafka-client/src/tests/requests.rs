//! Routing, versions, fetch sessions and malformed responses.

use super::server::{Call, KAFKA_2_1, KAFKA_2_8, LATEST, Server};
use crate::*;
use parking_lot::Mutex;
use raftline_kafka::api::Api;
use raftline_kafka::kafka_protocol::messages as kafka;
use raftline_proto::batch::{Builder, Codec};
use raftline_proto::ids::{Offset, TopicId};
use raftline_proto::time::Timestamp;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test]
async fn a_thousand_partitions_take_one_request_and_only_failures_are_repeated() {
    use kafka::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};

    for release in [KAFKA_2_1, LATEST] {
        let server = Server::start(release, None, |call| {
            let topic = call.request::<kafka::ListOffsetsRequest>().topics.remove(0);
            let partitions = topic.partitions.iter().map(|wanted| {
                let has_moved = wanted.partition_index == 7 && topic.partitions.len() > 1;
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(wanted.partition_index)
                    .with_offset(wanted.partition_index.into())
                    .with_error_code(if has_moved {
                        ErrorCode::NotLeaderOrFollower.code()
                    } else {
                        0
                    })
            });
            let topic = ListOffsetsTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect());
            call.reply(kafka::ListOffsetsResponse::default().with_topics(vec![topic]))
        })
        .await;

        let source = server.source(Credentials::default());
        let partitions: Vec<_> = (0..=1000)
            .map(|index| TopicPartition::new("orders", index))
            .collect();
        let task = tokio::spawn(async move {
            source
                .list_offsets(&partitions, OffsetKind::HighWatermark)
                .await
        });
        let mut offsets = task.await.unwrap().unwrap();

        assert_eq!(
            offsets.pop_last().unwrap().1,
            Err(ErrorCode::UnknownTopicOrPartition.into())
        );
        assert!(
            offsets
                .into_values()
                .eq((0..1000).map(|offset| Ok(Offset(offset))))
        );
        assert_eq!(server.count(Api::ListOffsets), 2);
        assert_eq!(server.count(Api::ApiVersions), 1);
    }
}

/// Answers each partition's query with its timestamp plus 10 as the offset. Partition 1 has no such record.
fn echoed_timestamps(call: &Call) -> Vec<u8> {
    use kafka::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};

    let topic = call.request::<kafka::ListOffsetsRequest>().topics.remove(0);
    let partitions = topic.partitions.iter().map(|wanted| {
        let offset = match wanted.partition_index {
            1 => -1,
            _ => wanted.timestamp + 10,
        };

        ListOffsetsPartitionResponse::default()
            .with_partition_index(wanted.partition_index)
            .with_timestamp(wanted.timestamp)
            .with_offset(offset)
    });
    let topic = ListOffsetsTopicResponse::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect());

    call.reply(kafka::ListOffsetsResponse::default().with_topics(vec![topic]))
}

#[tokio::test]
async fn each_partition_is_searched_for_its_own_time() {
    let server = Server::start(KAFKA_2_1, None, echoed_timestamps).await;
    let source = server.source(Credentials::default());
    let queries = [(0, 5), (1, 5), (2, -2)]
        .map(|(index, time)| (TopicPartition::new("orders", index), Timestamp(time)));

    let found = source.search_by_time(&queries).await.unwrap();

    let record = |offset, time| {
        Ok(Some(TimedOffset {
            offset: Offset(offset),
            timestamp: Timestamp(time),
        }))
    };
    assert_eq!(
        Vec::from_iter(found.into_values()),
        [record(15, 5), Ok(None), record(10, 0)]
    );
}

#[tokio::test]
async fn only_a_source_with_tiered_storage_is_asked_for_local_starts() {
    let partitions = [TopicPartition::new("orders", 0)];

    for (release, expected) in [(LATEST, Some(Offset(6))), (KAFKA_2_1, None)] {
        let server = Server::start(release, None, echoed_timestamps).await;
        let source = server.source(Credentials::default());

        let mut starts = source.local_starts(&partitions).await.unwrap();
        assert_eq!(starts.remove(&partitions[0]).unwrap().ok(), expected);
    }
}

fn coordinator(call: &Call) -> Vec<u8> {
    use kafka::find_coordinator_response::Coordinator;
    use kafka::offset_fetch_response::*;

    match (call.api, call.version) {
        (Api::FindCoordinator, version) => {
            let request: kafka::FindCoordinatorRequest = call.request();
            let response = kafka::FindCoordinatorResponse::default();
            if version < 4 {
                return call.reply(response.with_host("127.0.0.1".into()).with_port(call.port));
            }

            let own = Coordinator::default()
                .with_host("127.0.0.1".into())
                .with_port(call.port);
            let found = request
                .coordinator_keys
                .into_iter()
                .map(|key| own.clone().with_key(key));
            call.reply(response.with_coordinators(found.collect()))
        }
        (_, ..8) => {
            let request: kafka::OffsetFetchRequest = call.request();
            assert_eq!(request.require_stable, call.version == 7);

            let partition = OffsetFetchResponsePartition::default()
                .with_committed_offset(request.group_id.parse().unwrap());
            let topic = OffsetFetchResponseTopic::default().with_partitions(vec![partition]);
            call.reply(kafka::OffsetFetchResponse::default().with_topics(vec![topic]))
        }
        _ => {
            let groups = call
                .request::<kafka::OffsetFetchRequest>()
                .groups
                .into_iter()
                .map(|group| {
                    let partition = OffsetFetchResponsePartitions::default()
                        .with_committed_offset(group.group_id.parse().unwrap());
                    let topic =
                        OffsetFetchResponseTopics::default().with_partitions(vec![partition]);
                    OffsetFetchResponseGroup::default()
                        .with_group_id(group.group_id)
                        .with_topics(vec![topic])
                });
            call.reply(kafka::OffsetFetchResponse::default().with_groups(groups.collect()))
        }
    }
}

#[tokio::test]
async fn a_thousand_groups_get_their_own_offsets_in_every_release() {
    for (release, frames) in [(KAFKA_2_1, 1000), (KAFKA_2_8, 1000), (LATEST, 4)] {
        let server = Server::start(release, None, coordinator).await;
        let source = server.source(Credentials::default());
        let groups: Vec<_> = (0..1000).map(|group| format!("{group}")).collect();
        let task =
            tokio::spawn(
                async move { source.committed_offsets(&groups, Stability::Required).await },
            );

        for (group, offsets) in task.await.unwrap().unwrap() {
            assert_eq!(offsets.unwrap()[0].offset.0.to_string(), group);
        }
        assert_eq!(server.count(Api::OffsetFetch), frames);
    }
}

fn fetch_of(positions: &[(u32, u64)]) -> FetchRequest {
    let partitions = positions.iter().map(|&(index, offset)| FetchPartition {
        partition: TopicPartition::new("orders", index),
        topic_id: Some(TopicId(9)),
        offset: Offset(offset),
        current_leader_epoch: Some(3),
        bytes_max: 1000,
    });

    FetchRequest {
        partitions: partitions.collect(),
        wait: Duration::ZERO,
        bytes_max: 1000,
        isolation: Isolation::ReadUncommitted,
    }
}

/// Returns one batch for the request's first partition.
fn serve_first(request: &kafka::FetchRequest) -> kafka::FetchResponse {
    use kafka::fetch_response::{FetchableTopicResponse, PartitionData};

    let mut batch = Builder::new(Codec::None);
    batch.push(Timestamp(1), None, Some(b"value"), &[]).unwrap();

    let wanted = &request.topics[0];
    let partition = PartitionData::default()
        .with_partition_index(wanted.partitions[0].partition)
        .with_records(Some(batch.build()));
    let topic = FetchableTopicResponse::default()
        .with_topic(wanted.topic.clone())
        .with_topic_id(wanted.topic_id)
        .with_partitions(vec![partition]);
    kafka::FetchResponse::default().with_responses(vec![topic])
}

#[tokio::test]
async fn a_session_sends_only_changes_and_starts_again_when_it_is_lost() {
    for release in [KAFKA_2_1, KAFKA_2_8, LATEST] {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        let server = Server::start(release, None, move |call| {
            let request: kafka::FetchRequest = call.request();
            let sent = request
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .count();
            seen.lock().push((
                request.session_id,
                request.session_epoch,
                sent,
                request.forgotten_topics_data.len(),
            ));

            call.reply(match request.session_epoch {
                2 => kafka::FetchResponse::default()
                    .with_error_code(ErrorCode::FetchSessionIdNotFound.code()),
                _ => serve_first(&request).with_session_id(5),
            })
        })
        .await;

        let mut connection = server
            .source(Credentials::default())
            .connect(0)
            .await
            .unwrap();
        let size = connection
            .send_fetch(&fetch_of(&[(0, 0), (1, 0), (2, 0)]))
            .await
            .unwrap();
        assert!((1..size).contains(&connection.read_fetch().await.unwrap()[0].records.len()));

        for expected in [1, 0, 1] {
            assert_eq!(
                connection
                    .fetch(&fetch_of(&[(0, 1), (1, 0)]))
                    .await
                    .unwrap()
                    .len(),
                expected
            );
        }
        assert_eq!(
            *requests.lock(),
            [(0, 0, 3, 0), (5, 1, 1, 1), (5, 2, 0, 0), (0, 0, 2, 0)]
        );
    }
}

#[tokio::test]
async fn partitions_take_turns_without_a_session_and_an_abandoned_response_is_dropped() {
    let server = Server::start(LATEST, None, |call| {
        call.reply(serve_first(&call.request()))
    })
    .await;
    let mut connection = server
        .source(Credentials::default())
        .connect(0)
        .await
        .unwrap();
    connection.send_fetch(&fetch_of(&[(9, 0)])).await.unwrap();

    for expected in [0, 1, 2, 0] {
        let fetched = connection
            .fetch(&fetch_of(&[(0, 0), (1, 0), (2, 0)]))
            .await
            .unwrap();
        assert_eq!(fetched[0].partition.index, expected);
    }
}

#[tokio::test]
async fn every_truncated_fetch_response_is_malformed() {
    let server = Server::start(LATEST, None, |call| {
        let request: kafka::FetchRequest = call.request();
        let mut body = call.reply(serve_first(&request));
        body.truncate(
            request.topics[0].partitions[0]
                .fetch_offset
                .try_into()
                .unwrap(),
        );
        body
    })
    .await;
    let mut connection = server
        .source(Credentials::default())
        .connect(0)
        .await
        .unwrap();

    let header_bytes = 5;
    let size = connection
        .send_fetch(&fetch_of(&[(0, 1000)]))
        .await
        .unwrap() as u64;
    for length in 0..size - header_bytes {
        let outcome = connection.fetch(&fetch_of(&[(0, length)])).await;
        assert!(
            matches!(outcome, Err(ClientError::Malformed(_))),
            "{length}: {outcome:?}"
        );
    }
}

#[tokio::test]
async fn large_frames_and_large_decoded_responses_are_rejected() {
    let server = Server::start(KAFKA_2_1, None, |call| match call.api {
        // A million groups with empty names, in 4 MB.
        Api::ListGroups => [
            &[0; 6][..],
            &1_000_000_i32.to_be_bytes(),
            &vec![0; 4_000_000],
        ]
        .concat(),
        _ => vec![0; 18 << 20],
    })
    .await;
    let source = server.source(Credentials::default());
    let mut connection = source.connect(0).await.unwrap();

    assert!(matches!(
        source.list_groups().await,
        Err(ClientError::Oversized { .. })
    ));
    assert!(matches!(
        source.acls().await,
        Err(ClientError::Oversized { .. })
    ));
    assert!(matches!(
        connection.send_fetch(&fetch_of(&[(0, 0)])).await,
        Err(ClientError::Oversized { .. })
    ));
    assert_eq!(
        source.quotas().await,
        Err(ClientError::Unsupported {
            api: "DescribeClientQuotas"
        })
    );
}

#[tokio::test]
async fn a_silent_address_is_skipped_and_another_cluster_is_rejected() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server::start(LATEST, None, |_| Vec::new()).await;

    let addresses = vec![silent.local_addr().unwrap().to_string(), server.address()];
    let source = Source::new(addresses, Credentials::default(), None);
    assert_eq!(source.metadata(None).await.unwrap().cluster_id, "one");

    let source = Source::new(
        vec![server.address()],
        Credentials::default(),
        Some("two".to_owned()),
    );
    assert!(matches!(
        source.acls().await,
        Err(ClientError::ClusterChanged { .. })
    ));
    assert_eq!(server.count(Api::DescribeAcls), 0);
}

#[tokio::test]
async fn errors_are_named_and_their_text_is_escaped_and_truncated() {
    let server = Server::start(LATEST, None, |call| {
        let message = format!("\x1b[2J\n{}", "x".repeat(9000));
        call.reply(
            kafka::DescribeAclsResponse::default()
                .with_error_code(54)
                .with_error_message(Some(message.into())),
        )
    })
    .await;

    let text = server
        .source(Credentials::default())
        .acls()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        text.starts_with(r"the source returned SECURITY_DISABLED: \u{1b}[2J\nxx"),
        "{text}"
    );
    assert!(text.len() < 500);
}

/// Returns responses with one element in every array, after checking that the request decodes.
fn administrator(call: &Call) -> Vec<u8> {
    fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
        list.push(T::default());
        &mut list[0]
    }

    match call.api {
        Api::DescribeAcls => {
            assert_eq!(call.request::<kafka::DescribeAclsRequest>().operation, 1);
            let mut response = kafka::DescribeAclsResponse::default();
            add(&mut add(&mut response.resources).acls).operation = 3;
            call.reply(response)
        }
        Api::DescribeClientQuotas => {
            assert!(!call.request::<kafka::DescribeClientQuotasRequest>().strict);
            let mut response = kafka::DescribeClientQuotasResponse::default();
            let entry = add(response.entries.get_or_insert_default());
            add(&mut entry.entity);
            add(&mut entry.values).value = 1.5;
            call.reply(response)
        }
        Api::DescribeUserScramCredentials => {
            assert_eq!(
                call.request::<kafka::DescribeUserScramCredentialsRequest>()
                    .users,
                Some(Vec::new())
            );
            let mut response = kafka::DescribeUserScramCredentialsResponse::default();
            add(&mut response.results).user = "ann".into();
            add(&mut response.results[0].credential_infos);
            call.reply(response)
        }
        Api::DescribeLogDirs => {
            assert_eq!(call.request::<kafka::DescribeLogDirsRequest>().topics, None);
            let mut response = kafka::DescribeLogDirsResponse::default();
            add(&mut add(&mut add(&mut response.results).topics).partitions).partition_size = 77;
            call.reply(response)
        }
        Api::DescribeConfigs => {
            let mut response = kafka::DescribeConfigsResponse::default();
            let result = add(&mut response.results);
            result.resource_name = call
                .request::<kafka::DescribeConfigsRequest>()
                .resources
                .remove(0)
                .resource_name;
            add(&mut result.configs).config_source = 4;
            call.reply(response)
        }
        Api::IncrementalAlterConfigs => {
            let request: kafka::IncrementalAlterConfigsRequest = call.request();
            assert_eq!(
                request.resources[0].configs[0].value.as_deref(),
                Some("true")
            );
            call.reply(
                kafka::IncrementalAlterConfigsResponse::default()
                    .with_responses(vec![Default::default()]),
            )
        }
        Api::ListGroups => {
            assert!(
                call.request::<kafka::ListGroupsRequest>()
                    .states_filter
                    .is_empty()
            );
            let mut response = kafka::ListGroupsResponse::default();
            add(&mut response.groups).group_type = "Share".into();
            call.reply(response)
        }
        Api::OffsetForLeaderEpoch => {
            let request: kafka::OffsetForLeaderEpochRequest = call.request();
            let mut response = kafka::OffsetForLeaderEpochResponse::default();
            let end = add(&mut add(&mut response.topics).partitions);
            end.leader_epoch = request.topics[0].partitions[0].leader_epoch;
            end.end_offset = 8;
            call.reply(response)
        }
        Api::DescribeShareGroupOffsets => {
            assert_eq!(
                call.request::<kafka::DescribeShareGroupOffsetsRequest>()
                    .groups[0]
                    .topics,
                None
            );
            let mut response = kafka::DescribeShareGroupOffsetsResponse::default();
            add(&mut add(&mut add(&mut response.groups).topics).partitions).start_offset = 6;
            call.reply(response)
        }
        _ => coordinator(call),
    }
}

#[tokio::test]
async fn the_administrative_messages_agree_with_another_implementation() {
    // The other implementation has only this version.
    let release = &[(Api::DescribeShareGroupOffsets, 0)];
    let source = Server::start(release, None, administrator)
        .await
        .source(Credentials::default());
    let partition = TopicPartition::new("", 0);
    let query = EpochQuery {
        partition: partition.clone(),
        epoch: 4,
        current_leader_epoch: Some(5),
    };

    // Spawning also checks that every call's future is `Send`.
    let task = tokio::spawn(async move {
        assert_eq!(source.acls().await?[0].operation, 3);
        assert_eq!(source.quotas().await?[0].values, [(String::new(), 1.5)]);
        assert_eq!(source.scram_users().await?, ["ann"]);
        assert_eq!(source.partition_sizes().await?[&partition], 77);
        assert_eq!(
            source.broker_configs(0).await?[0].source,
            ConfigSource::StaticBroker
        );
        assert!(!source.is_raftline().await?);
        assert!(source.list_groups().await?[0].is_share());

        let queries = [query];
        let ends = source.epoch_ends(&queries).await?;
        assert_eq!(
            ends[&partition],
            Ok(Some(EpochEnd {
                epoch: 4,
                end_offset: Offset(8)
            }))
        );
        assert_eq!(source.connect(0).await?.epoch_ends(&queries).await?, ends);

        assert_eq!(
            source.share_offsets(&[String::new()]).await?[""],
            Ok(vec![(partition, Offset(6))])
        );
        source
            .set_topic_config("orders", "raftline.read.only", Some("true"))
            .await
    });
    task.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_share_group_resumes_at_the_end_only_if_it_has_no_lag_after_the_end_was_read() {
    use kafka::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    use raftline_kafka::shares::offsets::{self, GroupOffsets, PartitionOffset, TopicOffsets};

    const HEADER_BYTES: usize = 9;

    for (later_lag, expected) in [(Some(0), 30), (Some(1), 6), (None, 6)] {
        let mut lag = Some(0);
        let server = Server::start(LATEST, None, move |call| {
            if call.api == Api::ListOffsets {
                lag = later_lag;
                let end = ListOffsetsPartitionResponse::default().with_offset(30);
                let topic = ListOffsetsTopicResponse::default().with_partitions(vec![end]);
                call.reply(kafka::ListOffsetsResponse::default().with_topics(vec![topic]))
            } else if call.api == Api::DescribeShareGroupOffsets {
                let start = PartitionOffset {
                    start_offset: Some(Offset(6)),
                    lag,
                    ..Default::default()
                };
                let topic = TopicOffsets {
                    partitions: vec![start],
                    ..Default::default()
                };
                let group = GroupOffsets {
                    topics: vec![topic],
                    ..Default::default()
                };
                offsets::encode(call.version, 0, 0, &[group])[HEADER_BYTES..].to_vec()
            } else {
                coordinator(call)
            }
        })
        .await;

        let source = server.source(Credentials::default());
        let starts = source.share_offsets(&[String::new()]).await.unwrap();
        assert_eq!(
            starts[""],
            Ok(vec![(TopicPartition::new("", 0), Offset(expected))])
        );
    }
}
