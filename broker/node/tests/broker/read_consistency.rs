//! Read consistency levels of the gRPC API, on leaders and followers.

use crate::common::cluster::Cluster;
use crate::common::{Client, ProduceStream, batch, create, leaders, values};
use raftline_proto::api::{
    Consistency, FetchReply, FetchRequest, ListOffsetReply, ListOffsetRequest, MetadataRequest,
    fetch_request, list_offset_request,
};
use raftline_wait::eventually_async;

async fn fetch(client: &mut Client, consistency: Consistency) -> FetchReply {
    let request = FetchRequest {
        topic: "t".into(),
        from: Some(fetch_request::From::Start(true)),
        consistency: consistency.into(),
        ..FetchRequest::default()
    };
    client.fetch(request).await.unwrap().into_inner()
}

async fn end(client: &mut Client, consistency: Consistency) -> ListOffsetReply {
    let request = ListOffsetRequest {
        topic: "t".into(),
        partition: 0,
        at: Some(list_offset_request::At::End(true)),
        consistency: consistency.into(),
        ..ListOffsetRequest::default()
    };
    client.list_offset(request).await.unwrap().into_inner()
}

/// Repeats an offset query until the reply provides this consistency level.
async fn until_fresh(client: &mut Client, consistency: Consistency) {
    eventually_async("the consistency level", async || {
        end(client, consistency).await.freshness() == consistency
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_serves_linearizable_reads_and_reports_the_level_reached() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster =
        Cluster::start_with(directory.path(), &["--lease-clock-drift-percent", "10"]).await;
    create(&mut cluster.client(1), "t", 1, &[]).await;
    for node in 1..=3 {
        until_fresh(&mut cluster.client(node), Consistency::Linearizable).await;
    }

    let leader = leaders(&mut cluster.client(1), "t").await[0] as usize;
    let mut follower = cluster.client(leader % 3 + 1);
    let mut producing = ProduceStream::open(&mut cluster.client(leader)).await;
    for count in 1..=20 {
        producing.produce("t", 0, batch(1, &["x"])).await;
        let reply = fetch(&mut follower, Consistency::Linearizable).await;
        assert_eq!(
            (values(&reply).len(), reply.freshness()),
            (count, Consistency::Linearizable)
        );
    }

    drop(producing);
    assert!(
        fetch(&mut follower, Consistency::Default)
            .await
            .error
            .is_some(),
        "it does not lead"
    );
    assert_eq!(
        end(&mut follower, Consistency::Lease).await.freshness(),
        Consistency::Linearizable
    );

    until_fresh(&mut cluster.client(leader), Consistency::Lease).await;
    let metadata = |consistency: Consistency| MetadataRequest {
        consistency: consistency.into(),
        ..MetadataRequest::default()
    };
    assert_eq!(
        follower
            .metadata(metadata(Consistency::Linearizable))
            .await
            .unwrap()
            .into_inner()
            .freshness(),
        Consistency::Linearizable
    );

    cluster.stop_node((leader + 1) % 3 + 1).await;
    cluster.stop_node(leader).await;
    assert!(
        end(&mut follower, Consistency::Linearizable)
            .await
            .error
            .is_some(),
        "no majority confirms it"
    );
    assert!(
        follower
            .metadata(metadata(Consistency::Linearizable))
            .await
            .is_err()
    );

    let local = end(&mut follower, Consistency::Local).await;
    assert_eq!((local.offset, local.freshness()), (20, Consistency::Local));
    cluster.stop().await;
}
