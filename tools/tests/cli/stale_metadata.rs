//! A broker that restarts while the cluster has no controller.

use crate::common::three::ThreeBrokers;
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::api::produce_reply::Result as Reply;
use raftline_proto::api::{ErrorCode, ProduceRequest};
use raftline_proto::batch::{Builder, Codec};
use raftline_proto::time::Timestamp;
use raftline_wait::eventually;

/// Sends one record to each partition of the topic `solo` on broker 3, of which it holds one.
fn produce(cluster: &ThreeBrokers) -> Vec<Reply> {
    let mut builder = Builder::new(Codec::None);
    builder.push(Timestamp(-1), None, Some(b"v"), &[]).unwrap();
    let batch = builder.build();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let send = async |partition| {
        let url = format!("http://{}", cluster.addresses[2]);
        let endpoint = tonic::transport::Endpoint::from_shared(url).unwrap();
        let mut stub = BrokerClient::new(endpoint.connect().await.ok()?);
        let request = ProduceRequest {
            topic: "solo".into(),
            partition,
            batch: batch.clone(),
            ..<_>::default()
        };

        let replies = stub.produce(futures_util::stream::iter([request])).await;
        replies.ok()?.into_inner().message().await.ok()??.result
    };

    (0..3)
        .filter_map(|partition| runtime.block_on(send(partition)))
        .collect()
}

fn is_acknowledged(reply: &Reply) -> bool {
    matches!(reply, Reply::Produced(_))
}

fn until_acknowledged(cluster: &ThreeBrokers) {
    eventually("broker 3 to take a record", || {
        produce(cluster).iter().any(is_acknowledged)
    });
}

#[test]
fn a_restarted_broker_acknowledges_nothing_for_a_topic_that_may_be_deleted() {
    let mut cluster = ThreeBrokers::start(1);
    cluster.until_ok(&["topic", "create", "solo", "-p", "3", "--replication", "1"]);
    until_acknowledged(&cluster);

    // A broker that keeps running needs no controller.
    cluster.kill(1);
    cluster.kill(2);
    until_acknowledged(&cluster);

    cluster.stop(3);
    cluster.start_one(3, &[]);
    eventually("the leader to reject the record", || {
        let replies = produce(&cluster);
        assert!(!replies.iter().any(is_acknowledged), "{replies:?}");

        replies
            .iter()
            .any(|reply| matches!(reply, Reply::Error(error) if error.code() == ErrorCode::Busy))
    });

    cluster.stop(3);
    cluster.start_one(3, &["--stale-metadata-writes", "true"]);
    until_acknowledged(&cluster);

    cluster.stop(3);
    cluster.start_one(3, &[]);
    cluster.start_one(1, &[]);
    until_acknowledged(&cluster);
}
