//! Tests the gRPC API's handling of transactional batches and markers, without the client library.

use crate::transactions::{committed, in_time, start};
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::api::produce_reply::Result as Reply;
use raftline_proto::api::*;
use raftline_proto::batch::{self, BatchHeader, Builder, Codec};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::ProducerId;
use raftline_proto::time::Timestamp;
use raftline_wait::eventually_async;

fn request(id: &str, producer: Option<ProducerIdentity>, base_sequence: u32) -> ProduceRequest {
    let mut builder = Builder::new(Codec::None);
    builder
        .push(
            Timestamp(1),
            None,
            Some(base_sequence.to_string().as_bytes()),
            &[],
        )
        .unwrap();

    if let Some(ProducerIdentity { id, epoch }) = producer {
        builder.set_producer(ProducerBatch {
            id: ProducerId(id),
            epoch: epoch.try_into().unwrap(),
            base_sequence,
        });
        builder.set_transactional();
    }

    ProduceRequest {
        topic: "t".into(),
        batch: builder.build(),
        transactional_id: id.into(),
        ..<_>::default()
    }
}

#[tokio::test]
async fn batches_keep_their_order_and_markers_are_hidden() {
    in_time(async {
        let (broker, client) = start(1).await;
        let channel =
            tonic::transport::Endpoint::from_shared(format!("http://{}", broker.address)).unwrap();
        let mut stub = BrokerClient::new(channel.connect().await.unwrap());
        let init = InitTransactionsRequest {
            transactional_id: "x".into(),
            timeout_ms: 900_000,
            resumes: None,
        };
        let producer = eventually_async("a producer id", async || {
            stub.init_transactions(init.clone())
                .await
                .unwrap()
                .into_inner()
                .producer
        })
        .await;
        let producer = Some(producer);

        for (invalid, code) in [
            (request("", producer, 0), ErrorCode::InvalidBatch),
            (request("x", None, 0), ErrorCode::InvalidBatch),
            (
                request(&"x".repeat(1025), None, 0),
                ErrorCode::InvalidRequest,
            ),
            (request("other", producer, 0), ErrorCode::UnknownProducerId),
        ] {
            assert_eq!(
                stub.trace_produce(invalid)
                    .await
                    .unwrap()
                    .into_inner()
                    .error
                    .unwrap()
                    .code(),
                code
            );
        }

        let requests = (0..5)
            .map(|sequence| request("x", producer, sequence))
            .chain([request("", None, 5)]);
        let requests: Vec<_> = requests
            .zip(0..)
            .map(|(it, correlation_id)| ProduceRequest {
                correlation_id,
                ..it
            })
            .collect();

        let mut replies = stub
            .produce(futures_util::stream::iter(requests))
            .await
            .unwrap()
            .into_inner();

        for _ in 0..6 {
            let ProduceReply {
                correlation_id,
                result,
            } = replies.message().await.unwrap().unwrap();
            assert!(
                matches!(&result, Some(Reply::Produced(it)) if it.base_offset == correlation_id),
                "{result:?}"
            );
        }

        let fetch = |isolation: Isolation| FetchRequest {
            topic: "t".into(),
            from: Some(fetch_request::From::Start(true)),
            isolation: isolation.into(),
            ..<_>::default()
        };
        let held = stub
            .fetch(fetch(Isolation::ReadCommitted))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(
            (
                held.batches.len(),
                held.last_stable_offset,
                held.high_watermark
            ),
            (0, Some(0), 6)
        );

        let end = EndTransactionRequest {
            transactional_id: "x".into(),
            producer,
            commit: false,
        };
        assert_eq!(
            stub.end_transaction(end).await.unwrap().into_inner().error,
            None
        );
        assert_eq!(committed(&client, ("t", 0)).await, ["5"]);

        for (isolation, records) in [
            (Isolation::ReadUncommitted, 6),
            (Isolation::ReadCommitted, 1),
        ] {
            let mut rest = stub
                .fetch(fetch(isolation))
                .await
                .unwrap()
                .into_inner()
                .batches;

            let mut headers = Vec::new();
            while let Some(found) = batch::next(&rest) {
                let found = found.unwrap();
                headers.push(BatchHeader::decode(&found).unwrap());
                rest = rest.slice(found.len()..);
            }

            assert!(headers.iter().all(|header| !header.attributes.is_control()));
            assert_eq!(
                headers
                    .iter()
                    .map(|header| header.record_count)
                    .sum::<u32>(),
                records
            );
            assert_eq!(headers.last().unwrap().next_offset().0, 7);
        }

        let late = stub
            .trace_produce(request("x", producer, 5))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(late.error.unwrap().code(), ErrorCode::ProducerFenced);
    })
    .await;
}
