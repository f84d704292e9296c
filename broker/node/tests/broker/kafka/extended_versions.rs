//! The newest versions of some requests. Each test edits the bytes of the version before, so that it also checks the
//! `kafka-protocol` crate's encoding.

use crate::kafka::client::{Connection, SingleBroker, decode, frame, name, sized, text};
use crate::kafka::topic_defaults::alter_broker;
use crate::kafka::transactions::{init, marker_request, offsets_request};
use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::Request;
use raftline_kafka::uuid::Uuid;
use raftline_wait::eventually_async;

/// A topic name whose encoding is as long as a topic id.
const PLACEHOLDER: &str = "fifteen-letters";
const UNKNOWN_ID: Uuid = Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

/// Sends a request in its newest version, and returns the response frame.
async fn ask_edited<R: Request>(
    connection: &mut Connection,
    request: &R,
    edit: impl FnOnce(&mut Vec<u8>),
) -> Bytes {
    let mut bytes = frame(R::VERSIONS.max - 1, 0, request)[4..].to_vec();
    bytes[2..4].copy_from_slice(&R::VERSIONS.max.to_be_bytes());
    edit(&mut bytes);

    connection.send_bytes(&sized(&bytes)).await;
    connection.frame().await.unwrap()
}

/// Sends `id` in place of [`PLACEHOLDER`], and reverses that in the response.
async fn ask_by_id<R: Request>(connection: &mut Connection, request: &R, id: Uuid) -> R::Response {
    fn replace(bytes: &mut [u8], old: &[u8], new: &[u8]) {
        if let Some(at) = bytes.windows(old.len()).position(|window| window == old) {
            bytes[at..at + old.len()].copy_from_slice(new);
        }
    }

    let placeholder = [&[16][..], PLACEHOLDER.as_bytes()].concat();
    let edit = |bytes: &mut Vec<u8>| replace(bytes, &placeholder, id.as_bytes());
    let mut response = ask_edited(connection, request, edit).await.to_vec();

    replace(&mut response, id.as_bytes(), &placeholder);
    decode::<R>(R::VERSIONS.max - 1, 0, response.into()).unwrap()
}

/// Commits offset 7 for group `g`, and returns the error code.
pub async fn commit(connection: &mut Connection, id: Uuid) -> i16 {
    let partition =
        m::offset_commit_request::OffsetCommitRequestPartition::default().with_committed_offset(7);
    let topic = m::offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(name(PLACEHOLDER))
        .with_partitions(vec![partition]);
    let request = m::OffsetCommitRequest::default()
        .with_group_id(text("g").into())
        .with_topics(vec![topic]);

    ask_by_id(connection, &request, id).await.topics[0].partitions[0].error_code
}

/// Returns the error code and the stable offset of group `g`.
pub async fn committed(connection: &mut Connection, id: Uuid) -> (i16, i64) {
    let topic = m::offset_fetch_request::OffsetFetchRequestTopics::default()
        .with_name(name(PLACEHOLDER))
        .with_partition_indexes(vec![0]);
    let group = m::offset_fetch_request::OffsetFetchRequestGroup::default()
        .with_group_id(text("g").into())
        .with_topics(Some(vec![topic]));
    let request = m::OffsetFetchRequest::default()
        .with_groups(vec![group])
        .with_require_stable(true);

    let response = ask_by_id(connection, &request, id).await;
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.error_code, partition.committed_offset)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_committed_and_fetched_by_topic_id() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let connection = &mut lone.connect().await;
    let id = connection.topic_id("t").await;

    let mut in_transaction = offsets_request("x", init(connection, "x").await, 9);
    in_transaction.topics[0].name = name(PLACEHOLDER);
    let code = |response: m::TxnOffsetCommitResponse| response.topics[0].partitions[0].error_code;

    // A member of a group that does not exist gets GROUP_ID_NOT_FOUND, and ILLEGAL_GENERATION before version 6.
    let of_member = in_transaction
        .clone()
        .with_generation_id_or_member_epoch(3)
        .with_member_id(text("m"));
    let find = m::FindCoordinatorRequest::default().with_key(text("g"));
    eventually_async("the group's coordinator", async || {
        connection.ask(3, &find).await;
        (code(ask_by_id(connection, &of_member, id).await) == 69).then_some(())
    })
    .await;
    assert_eq!(code(connection.ask(5, &of_member).await), 22);

    assert_eq!(commit(connection, id).await, 0);
    assert_eq!(committed(connection, id).await, (0, 7));

    assert_eq!(commit(connection, UNKNOWN_ID).await, 100);
    assert_eq!(committed(connection, UNKNOWN_ID).await, (100, -1));
    assert_eq!(
        code(ask_by_id(connection, &in_transaction, UNKNOWN_ID).await),
        100
    );

    assert_eq!(code(ask_by_id(connection, &in_transaction, id).await), 0);
    assert_eq!(committed(connection, id).await, (88, -1));

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_requests_work_in_their_newest_versions() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let connection = &mut lone.connect().await;

    // No offset is pending an upload.
    let partition = m::list_offsets_request::ListOffsetsPartition::default().with_timestamp(-6);
    let topic = m::list_offsets_request::ListOffsetsTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = m::ListOffsetsRequest::default().with_topics(vec![topic]);
    let response = ask_edited(connection, &request, |_| ()).await;
    let response = decode::<m::ListOffsetsRequest>(10, 0, response).unwrap();
    let found = &response.topics[0].partitions[0];
    assert_eq!((found.error_code, found.offset), (0, -1));

    // Each of the following new fields is followed only by two empty lists of tagged fields.
    let request = marker_request((5, 1), true);
    let response = ask_edited(connection, &request, |bytes| {
        bytes.insert(bytes.len() - 2, 1)
    })
    .await;
    assert_eq!(
        decode::<m::WriteTxnMarkersRequest>(1, 0, response).unwrap(),
        connection.ask(1, &request).await
    );

    let request = m::DeleteGroupsRequest::default().with_groups_names(vec![text("g").into()]);
    let response = ask_edited(connection, &request, |_| ()).await;
    let mut cause = &response[14..response.len() - 2];
    let size = prost::encoding::decode_varint(&mut cause).unwrap();
    assert!(
        !cause.is_empty() && size == cause.len() as u64 + 1,
        "{response:?}"
    );

    let request = m::DescribeLogDirsRequest::default().with_topics(None);
    for cordon in [None, Some("*")] {
        assert_eq!(
            alter_broker(connection, "1", "cordoned.log.dirs", cordon).await,
            0
        );

        let mut response = ask_edited(connection, &request, |_| ()).await.to_vec();
        assert_eq!(
            response.remove(response.len() - 3),
            u8::from(cordon.is_some())
        );

        let response = decode::<m::DescribeLogDirsRequest>(4, 0, response.into()).unwrap();
        assert!(
            response.results[0]
                .topics
                .iter()
                .any(|it| it.name == name("t"))
        );
    }

    lone.stop().await;
}
