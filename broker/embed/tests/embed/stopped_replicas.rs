//! A replica that has the log but not the state counts neither as ready nor as a substitute for another replica.

use crate::cluster::Cluster;
use raftline_embed::client::NodeId;
use raftline_wait::eventually_async;

#[tokio::test]
async fn a_restarted_node_is_ready_only_once_it_has_loaded_its_state() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create(&[1, 2, 3]).await;
    assert_eq!(group.propose("a".into()).await, Ok(1));
    assert_eq!(cluster.count(3).await, 1);

    cluster.stop(3).await;
    cluster.faults(3).apply_blocks.set(true);
    cluster.resume(3).await;
    eventually_async("health names the loading replica", async || {
        let health = cluster.node(3).health();
        let problems = health.problems.concat();
        !health.is_ready && problems.contains("books/0 (loading its state, at offset")
    })
    .await;

    cluster.faults(3).apply_blocks.set(false);
    eventually_async("the node is ready", async || {
        cluster.node(3).health().is_ready
    })
    .await;

    cluster.finish().await;
}

#[tokio::test]
async fn a_replica_is_no_substitute_in_the_first_moments_after_its_start() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create(&[3, 1, 2]).await;
    assert_eq!(group.propose("a".into()).await, Ok(1));
    let client = cluster.node(3).client().await.unwrap();

    for id in [1, 2] {
        assert_eq!(cluster.count(id).await, 1);
        cluster.stop(id).await;
        cluster.faults(id).apply_blocks.set(true);
        cluster.resume(id).await;
    }

    eventually_async("both replicas are known to load", async || {
        let status = client.admin().node_health(NodeId(3)).await;
        let Some(health) = status.ok().and_then(|status| status.health) else {
            return false;
        };

        let reasons = health.not_safe_to_stop.concat();
        assert!(!reasons.is_empty(), "node 3 was safe to stop");
        reasons.contains("is still loading there or has failed: books/0")
    })
    .await;

    for id in [1, 2] {
        cluster.faults(id).apply_blocks.set(false);
    }
    cluster.finish().await;
}

#[tokio::test]
async fn the_only_replica_stays_until_its_replacement_has_restored_the_snapshot() {
    let cluster = Cluster::start().await;
    let group = cluster.create(&[1]).await;
    group.propose("x".repeat(600_000)).await.unwrap();
    cluster.wait_for_truncation(1).await;

    cluster.faults(2).restore_fails.set(true);
    let impatient = group.with_timeout(std::time::Duration::from_secs(2));
    assert_eq!(
        impatient.set_replicas([2]).await,
        Err(raftline_embed::Error::Timeout)
    );
    cluster
        .wait_for_stopped_groups(2, &[crate::cluster::GROUP])
        .await;
    assert_eq!(group.propose("a".into()).await, Ok(2));

    group.set_replicas([1]).await.unwrap();
    group.set_replicas([3]).await.unwrap();
    assert_eq!(cluster.count(3).await, 2);

    cluster.finish().await;
}

#[tokio::test]
async fn the_last_replica_that_can_read_the_snapshot_is_not_safe_to_stop() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create(&[3, 1, 2]).await;
    group.propose("x".repeat(600_000)).await.unwrap();
    cluster.wait_for_truncation(3).await;

    // New replicas cannot replay the deleted records, so they need the snapshot.
    group.set_replicas([3]).await.unwrap();
    for id in [1, 2] {
        cluster.stop(id).await;
        cluster.faults(id).restore_fails.set(true);
        cluster.resume(id).await;
    }
    group.set_replicas([3, 1, 2]).await.unwrap();

    let client = cluster.node(3).client().await.unwrap();
    eventually_async("the last working replica is not safe to stop", async || {
        let status = client.admin().node_health(NodeId(3)).await;
        let health = status.ok().and_then(|status| status.health);
        health.is_some_and(|health| {
            let reasons = health.not_safe_to_stop.concat();
            reasons.contains("is still loading there or has failed: books/0")
        })
    })
    .await;

    cluster.finish().await;
}
