//! A machine that blocks, panics or fails stops only its own replica.

use crate::cluster::{Cluster, GROUP};
use crate::ledger::Ledger;
use raftline_embed::{Consistency, Error, Node};
use raftline_wait::eventually_async;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[tokio::test]
async fn a_blocked_leader_hands_over_and_delays_no_other_group() {
    let cluster = Cluster::start().await;
    let group = cluster.create(&[1, 2, 3]).await;
    let other = cluster
        .node(1)
        .open_or_create::<Ledger>("other")
        .await
        .unwrap();
    other.set_replicas([1]).await.unwrap();

    cluster.faults(1).apply_blocks.set(true);
    assert_eq!(group.propose("a".into()).await, Ok(1));
    assert_eq!(cluster.count(1).await, 1);
    assert_eq!(other.propose("b".into()).await, Ok(1));
    cluster.wait_for_stopped_groups(1, &[GROUP]).await;

    cluster.faults(1).apply_blocks.set(false);
    cluster.wait_for_stopped_groups(1, &[]).await;
    group.transfer_leadership(1).await.unwrap();
    assert_eq!(group.propose("c".into()).await, Ok(2));

    cluster.finish().await;
}

#[tokio::test]
async fn a_panic_stops_one_replica_until_it_is_rebuilt() {
    let cluster = Cluster::start().await;
    let group = cluster.create(&[1, 2, 3]).await;

    cluster.faults(1).apply_panics.set(true);
    assert_eq!(group.propose("two\nlines".into()).await, Ok(1));
    cluster.wait_for_stopped_groups(1, &[GROUP]).await;

    // While the panic's backtrace is printed, health may report the replica as blocked.
    eventually_async("health quotes the panic on one line", async || {
        let problems = cluster.node(1).health().problems.concat();
        problems.contains(r"cannot apply two\nlines")
    })
    .await;
    cluster.faults(1).apply_panics.set(false);

    // A query that panics is not repeated on another replica.
    let answer = cluster
        .group(2)
        .await
        .query(100, Consistency::Linearizable)
        .await;
    assert!(matches!(answer, Err(Error::Machine(_))), "{answer:?}");
    assert_eq!(group.propose("b".into()).await, Ok(2));

    for id in 1..=3 {
        cluster.wait_for_stopped_groups(id, &[]).await;
        assert_eq!(cluster.count(id).await, 2);
    }

    cluster.finish().await;
}

#[tokio::test]
async fn a_panicking_query_fails_only_itself() {
    let directory = tempfile::tempdir().unwrap();
    let builds = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&builds);
    let builder = Node::builder(1, directory.path()).machine_with(move |_| {
        counter.fetch_add(1, Ordering::SeqCst);
        Ok(Ledger::default())
    });

    let node = builder.start().await.unwrap();
    let group = node.open_or_create::<Ledger>(GROUP).await.unwrap();
    assert_eq!(group.propose("a".into()).await, Ok(1));
    let builds_before = builds.load(Ordering::SeqCst);

    let answer = group.query(100, Consistency::Linearizable).await;
    assert!(
        matches!(&answer, Err(Error::Machine(why)) if why.contains("the query panicked")),
        "{answer:?}"
    );

    assert_eq!(group.propose("b".into()).await, Ok(2));
    assert_eq!(builds.load(Ordering::SeqCst), builds_before);

    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_failed_restore_or_a_missing_machine_stops_one_replica() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create(&[3, 1, 2]).await;
    group.propose("x".repeat(600_000)).await.unwrap();
    cluster.wait_for_truncation(3).await;
    group.set_replicas([3, 2]).await.unwrap();

    cluster.faults(1).restore_fails.set(true);
    group.set_replicas([3, 1, 2]).await.unwrap();
    cluster.wait_for_stopped_groups(1, &[GROUP]).await;

    cluster.stop(2).await;
    let bare = cluster.nodes.builder(2).start().await.unwrap();
    cluster.nodes.add_node(bare);
    cluster.wait_for_stopped_groups(2, &[GROUP]).await;

    // Both stopped replicas still vote, and forward requests.
    assert_eq!(cluster.group(1).await.propose("a".into()).await, Ok(2));
    assert_eq!(cluster.count(2).await, 2);

    cluster.finish().await;
}

#[tokio::test]
async fn a_failed_snapshot_is_a_warning_and_keeps_the_log() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create(&[1]).await;
    assert!(cluster.node(1).health().warnings.is_empty());

    cluster.faults(1).snapshot_fails.set(true);
    group.propose("x".repeat(600_000)).await.unwrap();
    eventually_async("health has a warning", async || {
        cluster.node(1).health().warnings.len() == 1
    })
    .await;
    assert_eq!(group.propose("a".into()).await, Ok(2));

    cluster.stop(1).await;
    cluster.faults(1).snapshot_fails.set(false);
    cluster.resume(1).await;
    cluster.wait_for_truncation(1).await;
    assert_eq!(cluster.count(1).await, 2);

    cluster.finish().await;
}

#[tokio::test]
async fn a_slow_query_is_answered_and_stops_no_second_replica() {
    let cluster = Cluster::start().await;
    let group = cluster.create(&[1, 2, 3]).await;
    group.propose("a".into()).await.unwrap();
    for id in 1..=3 {
        cluster.faults(id).query_blocks.set(true);
    }

    let releasing = async {
        let mut watch = group.watch_leadership();
        while !matches!(watch.changed().await.unwrap().leader, Some(2 | 3)) {}

        assert_eq!(group.propose("b".into()).await, Ok(2));
        cluster.faults(1).query_blocks.set(false);
    };
    let (answer, ()) = tokio::join!(group.query(1, Consistency::Linearizable), releasing);
    assert_eq!(answer, Ok((1, "a".into())));

    cluster.finish().await;
}
