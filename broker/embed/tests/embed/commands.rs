//! Commands and queries, and the errors that describe their fate.

use crate::cluster::{Cluster, GROUP};
use crate::ledger::{Ledger, Padding};
use futures_util::FutureExt;
use futures_util::future::join_all;
use raftline_embed::{Consistency, Error, MESSAGE_BYTES_MAX, ProposeError};
use raftline_wait::{TEST_TIMEOUT, eventually_async};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

#[tokio::test]
async fn commands_are_applied_once_while_leaders_stop() {
    let mut cluster = Cluster::start().await;
    cluster.create(&[1, 2, 3]).await;
    let group = cluster.group(3).await;

    let is_done = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for _ in 0..16 {
        let group = group.clone();
        let is_done = Arc::clone(&is_done);

        writers.push(tokio::spawn(async move {
            let mut replies = Vec::new();
            while !is_done.load(Ordering::SeqCst) {
                let reply = group.propose("x".into()).await.unwrap();
                let (count, _) = group.query(0, Consistency::Linearizable).await.unwrap();
                assert!(count >= reply);
                replies.push(reply);
            }
            replies
        }));
    }

    cluster.wait_for_truncation(3).await;
    for id in [1, 2] {
        group.transfer_leadership(id).await.unwrap();
        cluster.stop(id).await;
        cluster.resume(id).await;
    }
    is_done.store(true, Ordering::SeqCst);

    let mut replies: Vec<u64> = join_all(writers)
        .await
        .into_iter()
        .flat_map(Result::unwrap)
        .collect();
    replies.sort_unstable();
    for id in 1..=3 {
        assert!(replies.iter().copied().eq(1..=cluster.count(id).await));
    }

    cluster.finish().await;
}

#[tokio::test]
async fn a_proposal_with_an_unknown_outcome_can_be_sent_again() {
    let cluster = Cluster::start().await;
    let group = cluster.create(&[1]).await;
    assert_eq!(group.propose("a".into()).await, Ok(1));

    cluster.faults(1).apply_blocks.set(true);
    let mut proposal = group
        .with_timeout(Duration::from_millis(300))
        .proposal("b".into())
        .unwrap();
    for _ in 0..2 {
        assert_eq!(
            proposal.send().await,
            Err(ProposeError::OutcomeUnknown(Error::Timeout))
        );
    }

    cluster.faults(1).apply_blocks.set(false);
    assert_eq!(
        eventually_async("the reply arrives", async || proposal.send().await).await,
        2
    );

    // Node 2 has no replica.
    let remote = cluster.group(2).await;
    assert_eq!(remote.propose("c".into()).await, Ok(3));
    assert_eq!(
        remote.query(3, Consistency::Local).await,
        Ok((3, "abc".into()))
    );

    cluster.finish().await;
}

#[tokio::test]
async fn only_local_queries_work_without_a_majority() {
    let mut cluster = Cluster::start_with(|_, builder| builder.leader_leases(10)).await;
    let group = cluster.create(&[1, 2, 3]).await;
    group.propose("a".into()).await.unwrap();
    assert_eq!(
        group.query(1, Consistency::Lease).await,
        Ok((1, "a".into()))
    );

    cluster.stop(2).await;
    cluster.stop(3).await;
    let hasty = group.with_timeout(Duration::from_millis(300));
    assert_eq!(
        hasty.query(1, Consistency::Linearizable).await,
        Err(Error::Timeout)
    );
    assert_eq!(
        group.query(1, Consistency::Local).await,
        Ok((1, "a".into()))
    );

    let mut watch = group.watch_leadership();
    while watch.changed().await.unwrap().leader.is_some() {}
    assert_eq!(
        hasty.query(1, Consistency::Lease).await,
        Err(Error::Timeout)
    );
    assert_eq!(
        hasty.propose("b".into()).await,
        Err(ProposeError::NotApplied(Error::Timeout))
    );

    cluster.resume(2).await;
    assert_eq!(cluster.count(2).await, 1);

    cluster.finish().await;
    assert_eq!(
        group.propose("c".into()).await,
        Err(ProposeError::NotApplied(Error::Stopped))
    );
    assert_eq!(watch.changed().await, Err(Error::Stopped));
}

#[tokio::test]
async fn sizes_and_bursts_are_bounded_and_lose_nothing() {
    let cluster = Cluster::start_with(|_, builder| builder.machine::<Padding>()).await;
    cluster.create(&[1, 2, 3]).await;
    let group = cluster.group(2).await;

    // A string's length takes three bytes.
    let longest = MESSAGE_BYTES_MAX - 3;
    let too_large = Error::TooLarge(MESSAGE_BYTES_MAX as u64 + 1);
    assert_eq!(
        group.propose("x".repeat(longest + 1)).await,
        Err(ProposeError::NotApplied(too_large.clone()))
    );
    assert_eq!(group.propose("x".repeat(longest)).await, Ok(1));

    let padding = cluster
        .node(2)
        .open_or_create::<Padding>("padding")
        .await
        .unwrap();
    assert_eq!(padding.propose(longest).await.unwrap().len(), longest);
    assert_eq!(
        padding.propose(longest + 1).await,
        Err(ProposeError::ReplyLost(too_large.clone()))
    );
    assert_eq!(
        padding.query(longest + 1, Consistency::Local).await,
        Err(too_large)
    );

    // Each burst exceeds the 1,024 operations that a node has in flight for one group.
    let group = group.with_timeout(TEST_TIMEOUT);
    let burst = join_all((0..2000).map(|_| group.propose(String::new()))).await;
    assert_eq!(burst.iter().find(|reply| reply.is_err()), None);
    assert_eq!(cluster.count(3).await, 2001);

    for consistency in [Consistency::Linearizable, Consistency::Local] {
        let burst = join_all((0..2000).map(|_| group.query(1, consistency))).await;
        assert_eq!(burst.iter().find(|answer| answer.is_err()), None);
    }

    cluster.finish().await;
}

#[tokio::test]
async fn a_command_beyond_the_limit_in_flight_waits_unsent() {
    let cluster = Cluster::start().await;
    cluster.create(&[1, 2, 3]).await;
    let group = cluster.group(2).await;
    let mut count = group.propose(String::new()).await.unwrap();

    // A command stays in flight until its future is polled again.
    let mut in_flight = Vec::new();
    while in_flight.len() < 1024 {
        let mut command = Box::pin(group.propose(String::new()));
        count += 1;

        if command.as_mut().now_or_never().is_none() {
            in_flight.push(command);
        }
    }

    let impatient = group.with_timeout(Duration::from_millis(100));
    assert_eq!(
        impatient.propose(String::new()).await,
        Err(ProposeError::NotApplied(Error::Timeout))
    );
    group.query(0, Consistency::Linearizable).await.unwrap();

    assert!(join_all(in_flight).await.iter().all(Result::is_ok));
    assert_eq!(group.propose(String::new()).await, Ok(count + 1));

    cluster.finish().await;
}

#[tokio::test]
async fn an_old_handle_never_reaches_a_group_recreated_during_a_failover() {
    let mut cluster = Cluster::start().await;
    cluster.create(&[1, 2, 3]).await;
    let old = cluster.group(2).await;
    old.propose("old".into()).await.unwrap();

    cluster.stop(1).await;
    old.clone().delete().await.unwrap();
    let unknown = Error::UnknownGroup(GROUP.into());
    assert_eq!(
        cluster.node(2).open::<Ledger>(GROUP).await.unwrap_err(),
        unknown
    );

    cluster.resume(1).await;
    let new = cluster.create(&[2, 1, 3]).await;
    assert_eq!(
        old.propose("old".into()).await,
        Err(ProposeError::NotApplied(unknown.clone()))
    );
    assert_eq!(old.set_replicas([2]).await, Err(unknown));
    old.delete().await.unwrap();

    assert_eq!(new.propose("new".into()).await, Ok(1));
    assert_eq!(
        cluster
            .group(1)
            .await
            .query(3, Consistency::Linearizable)
            .await,
        Ok((1, "new".into()))
    );

    cluster.finish().await;
}
