//! Responses and deletions that exceed one reply or one batch.

use crate::tables::{in_time, start};
use raftline_client::{KeyRange, WatchEvent};
use raftline_proto::TABLE_HEADER;
use raftline_proto::etcdserverpb::kv_client::KvClient;
use raftline_proto::etcdserverpb::watch_client::WatchClient;
use raftline_proto::etcdserverpb::watch_request::RequestUnion;
use raftline_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest};
use tonic::Request;
use tonic::transport::Endpoint;

const KEYS: usize = 70;
const VALUE_BYTES: usize = 850_000;

fn addressed<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert(TABLE_HEADER, "kv".parse().unwrap());
    request
}

#[tokio::test]
async fn seventy_megabytes_are_listed_deleted_and_watched_at_once() {
    let (broker, _client, table) = start().await;
    let prefix = "k".repeat(160_000);
    for number in 0..KEYS {
        table
            .put(format!("{prefix}{number}"), "v".repeat(VALUE_BYTES))
            .await
            .unwrap();
    }

    let endpoint = Endpoint::from_shared(format!("http://{}", broker.address)).unwrap();
    let channel = endpoint.connect().await.unwrap();
    let mut keys = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let range = RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        limit: 10_000,
        ..RangeRequest::default()
    };
    let listed = in_time(keys.range(addressed(range)))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(listed.kvs.len(), KEYS);
    assert!(
        listed
            .kvs
            .iter()
            .all(|entry| entry.value.len() == VALUE_BYTES)
    );

    let mut watches = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let creations = [false, true].map(|fragment| WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: "k".into(),
            range_end: "l".into(),
            prev_kv: true,
            fragment,
            ..WatchCreateRequest::default()
        })),
    });
    let requests = addressed(futures_util::stream::iter(creations));
    let mut responses = watches.watch(requests).await.unwrap().into_inner();
    for _ in 0..2 {
        assert!(in_time(responses.message()).await.unwrap().unwrap().created);
    }

    assert_eq!(table.delete_range(KeyRange::all()).await, Ok(KEYS as u64));
    for _ in 0..2 {
        let mut deleted = Vec::new();
        loop {
            let response = in_time(responses.message()).await.unwrap().unwrap();
            deleted.extend(
                response
                    .events
                    .into_iter()
                    .filter_map(|event| event.prev_kv),
            );
            if !response.fragment {
                break;
            }
            assert_eq!(response.watch_id, 1);
        }
        assert!(
            deleted == listed.kvs,
            "the events differ from the listed keys"
        );
    }

    // The tombstones follow the deletion in the log, but are no events of a later revision.
    let mut watch = table.watch(KeyRange::all()).await.unwrap();
    table.put("a", "1").await.unwrap();
    assert!(matches!(
        in_time(watch.next()).await,
        Ok(WatchEvent::Put(_))
    ));
}
