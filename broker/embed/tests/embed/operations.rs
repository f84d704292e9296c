//! Snapshots, moves and placement.

use crate::cluster::{Cluster, GROUP};
use crate::ledger::{Ledger, Padding};
use futures_util::FutureExt;
use raftline_embed::client::{ProducerConfig, Record};
use raftline_embed::{Consistency, Error, GroupOptions, Node};
use raftline_wait::eventually_async;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test]
async fn a_new_replica_gets_a_snapshot_and_the_commands_written_meanwhile() {
    let cluster = Cluster::start().await;
    let group = cluster.create(&[1]).await;

    cluster.faults(1).snapshot_blocks.set(true);
    let mut expected: String = (0..150_000).map(|number| number.to_string()).collect();
    let mut first = group.proposal(expected.clone()).unwrap();
    assert_eq!(first.send().await, Ok(1));

    for number in 2..=200 {
        assert_eq!(group.propose(number.to_string()).await, Ok(number));
        expected += &number.to_string();
    }
    cluster.faults(1).snapshot_blocks.set(false);
    cluster.wait_for_truncation(1).await;
    assert_eq!(cluster.faults(1).snapshots.load(Ordering::SeqCst), 1);

    group.set_replicas([2]).await.unwrap();
    assert_eq!(group.replicas(), Ok(vec![2]));
    assert_eq!(first.send().await, Ok(1));
    assert!(group.query(expected.len(), Consistency::Linearizable).await == Ok((200, expected)));
    assert_eq!(cluster.faults(2).restores.load(Ordering::SeqCst), 1);

    let metrics = cluster.node(2).metrics().await;
    assert!(
        metrics.contains(r#"raftline_machine_restores_total{machine="ledger"} 1"#),
        "{metrics}"
    );

    cluster.finish().await;
}

#[tokio::test]
async fn a_snapshot_on_demand_truncates_the_log_or_reports_its_failure() {
    let cluster = Cluster::start().await;
    cluster.create(&[1, 2, 3]).await;
    let follower = cluster.group(2).await;
    follower.propose("a".into()).await.unwrap();

    follower.snapshot().await.unwrap();
    cluster.wait_for_truncation(1).await;

    for id in 1..=3 {
        cluster.faults(id).snapshot_fails.set(true);
    }
    assert_eq!(
        follower.snapshot().await,
        Err(Error::Machine("switched on".into()))
    );

    cluster.finish().await;
}

#[tokio::test]
async fn a_node_waits_until_its_replica_has_applied_a_command() {
    let cluster = Cluster::start().await;
    let leader = cluster.create(&[1, 2]).await;
    let follower = cluster.group(2).await;

    leader.propose("a".into()).await.unwrap();

    // After an election, the reply may arrive before node 1 has applied the command.
    eventually_async("node 1 to apply the command", async || {
        leader.query(0, Consistency::Local).await == Ok((1, String::new()))
    })
    .await;

    let next = leader.applied_offset().await.unwrap();
    let impatient = follower.with_timeout(Duration::from_millis(50));
    assert_eq!(
        impatient.wait_until_applied(next).await,
        Err(Error::Timeout)
    );

    let (waited, proposed) = tokio::join!(
        follower.wait_until_applied(next),
        leader.propose("b".into())
    );
    assert_eq!((waited, proposed), (Ok(()), Ok(2)));
    assert_eq!(
        follower.query(2, Consistency::Local).await,
        Ok((2, "ab".into()))
    );

    let stranger = cluster.group(3).await;
    eventually_async("node 3 to know of the move", async || {
        stranger.applied_offset().await == Err(Error::NoReplica(GROUP.into()))
    })
    .await;

    cluster.finish().await;
}

#[tokio::test]
async fn a_group_is_placed_only_where_its_machine_is() {
    let cluster = Cluster::start_with(|id, builder| match id {
        2 => builder.machine::<Padding>(),
        _ => builder,
    })
    .await;
    let node = cluster.node(1);

    for name in ["a", "b", "c"] {
        let group = node
            .open_or_create_with::<Padding>(name, GroupOptions::default().replicas(1))
            .await
            .unwrap();
        assert_eq!(group.replicas(), Ok(vec![2]));
        assert_eq!(group.propose(1).await, Ok(" ".into()));
        assert!(matches!(
            group.set_replicas([2, 3]).await,
            Err(Error::Rejected(_))
        ));
        assert!(matches!(
            group.transfer_leadership(3).await,
            Err(Error::Rejected(_))
        ));
    }

    assert_eq!(node.groups::<Padding>().len(), 3);
    assert_eq!(
        node.open_or_create::<Ledger>("a").await.unwrap_err(),
        Error::WrongMachine("a".into())
    );
    assert!(matches!(
        node.open_or_create::<Ledger>("../a").await,
        Err(Error::Rejected(_))
    ));

    cluster.finish().await;
}

#[tokio::test]
async fn a_group_that_keeps_one_replica_in_a_grown_cluster_is_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let builder =
        |id: u32| Node::builder(id, directory.path().join(id.to_string())).machine::<Ledger>();

    let first = builder(1).start().await.unwrap();
    let group = first.open_or_create::<Ledger>(GROUP).await.unwrap();
    let is_warned = || {
        let warnings = first.health().warnings.concat();
        warnings.contains("the group books has only one replica")
    };
    assert!(!is_warned());

    let second = builder(2).join(first.address()).start().await.unwrap();
    eventually_async("health has the warning", async || is_warned()).await;

    group.set_replicas([1, 2]).await.unwrap();
    eventually_async("the warning ends", async || !is_warned()).await;

    let stopped = tokio::join!(first.shutdown(), second.shutdown());
    assert_eq!(stopped, (Ok(()), Ok(())));
}

#[tokio::test]
async fn a_client_cannot_write_to_a_groups_log() {
    let cluster = Cluster::start().await;
    let group = cluster.create(&[1, 2, 3]).await;

    let client = cluster.node(1).client().await.unwrap();
    let producer = client.producer(ProducerConfig::default());
    let ticket = producer
        .send(Record::to(GROUP).value("no command"))
        .await
        .unwrap();
    ticket.await.unwrap_err();
    assert_eq!(group.propose("a".into()).await, Ok(1));

    cluster.finish().await;
}

#[tokio::test]
async fn a_node_can_replace_another_as_soon_as_it_has_started() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create(&[1, 2, 3]).await;
    group.propose("a".into()).await.unwrap();
    cluster.stop(3).await;

    let joined = cluster
        .nodes
        .builder(4)
        .machine::<Ledger>()
        .start()
        .await
        .unwrap();
    cluster.nodes.add_node(joined);
    group.set_replicas([1, 2, 4]).await.unwrap();
    assert_eq!(cluster.count(4).await, 1);

    cluster.finish().await;
}

/// Returns a cluster whose group was deleted after node 3 stopped. That node is still down.
async fn cluster_whose_node_3_missed_a_deletion() -> Cluster {
    let mut cluster = Cluster::start().await;
    let group = cluster.create(&[1, 2, 3]).await;
    assert_eq!(group.propose("old".to_owned()).await, Ok(1));
    assert_eq!(cluster.count(3).await, 1);

    cluster.stop(3).await;
    group.delete().await.unwrap();

    cluster
}

#[tokio::test]
async fn a_restarted_node_does_not_open_a_group_that_was_deleted_meanwhile() {
    let mut cluster = cluster_whose_node_3_missed_a_deletion().await;
    cluster.resume(3).await;

    let options = GroupOptions::default().replicas(2);
    let group = cluster
        .node(3)
        .open_or_create_with::<Ledger>(GROUP, options)
        .await
        .unwrap();
    assert_eq!(group.propose("new".to_owned()).await, Ok(1));

    cluster.finish().await;
}

#[tokio::test]
async fn a_node_that_restarts_long_before_the_others_does_not_open_a_deleted_group() {
    let mut cluster = cluster_whose_node_3_missed_a_deletion().await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    let node = cluster.builder(3).start().await.unwrap();

    // `open` gives up waiting for the other nodes much sooner than `open_or_create`.
    let options = GroupOptions::default().replicas(2);
    let mut opening = Box::pin(node.open_or_create_with::<Ledger>(GROUP, options));
    assert!((&mut opening).now_or_never().is_none());
    node.open::<Ledger>(GROUP).await.unwrap();
    assert!((&mut opening).now_or_never().is_none());

    cluster.resume(1).await;
    cluster.resume(2).await;
    let group = opening.await.unwrap();
    assert_eq!(group.propose("new".to_owned()).await, Ok(1));

    cluster.nodes.add_node(node);
    cluster.finish().await;
}

#[tokio::test]
async fn a_restarted_node_lists_the_groups_that_were_created_meanwhile() {
    let mut cluster = Cluster::start().await;
    cluster.create(&[1, 2, 3]).await;

    cluster.stop(3).await;
    for number in 0..5 {
        let name = format!("later-{number}");
        cluster
            .node(1)
            .open_or_create::<Ledger>(&name)
            .await
            .unwrap();
    }

    cluster.resume(3).await;
    assert_eq!(cluster.node(3).groups::<Ledger>().len(), 6);
    cluster.finish().await;
}
