//! The client's leases, locks and elections.

use crate::tables::{LONG_TTL, in_time, next_put, queue_of, start};
use futures_util::StreamExt as _;
use raftline_client::*;
use std::time::Duration;
use tokio::task::JoinHandle;

fn wait_for_lock(table: &Table) -> JoinHandle<Result<Lock, TableError>> {
    let table = table.clone();
    tokio::spawn(async move { table.lock("job", LONG_TTL).await })
}

#[tokio::test]
async fn a_lease_is_renewed_until_it_is_revoked_or_dropped() {
    let (broker, _, table) = start().await;
    let lease = table.lease(Duration::from_millis(2500)).await.unwrap();
    assert_eq!(lease.ttl(), Duration::from_secs(3));

    table.put_with_lease("a", "1", lease.id()).await.unwrap();
    assert_eq!(table.increment("a", 1).await, Ok(2));

    // A longer lease whose holder dies serves as the clock: its end shows that the first one has been renewed.
    let mut queue = queue_of(&table, "clock");
    let mut holder = broker.spawn(&[
        "lock",
        "clock",
        "--table=kv",
        "--ttl=5",
        "--",
        "sleep",
        "60",
    ]);

    next_put(&mut queue).await;
    holder.kill().unwrap();
    assert!(matches!(
        in_time(queue.next()).await,
        Ok(WatchEvent::Delete { .. })
    ));
    assert_eq!(holder.wait().unwrap().code(), None);
    assert!(!lease.is_lost());
    assert!(
        table
            .commit(Txn::new().when(Compare::lease("a", lease.id())))
            .await
            .unwrap()
            .succeeded
    );

    let lost = lease.lost();
    lease.revoke().await.unwrap();
    assert_eq!(table.get("a").await, Ok(None));

    in_time(lost).await;

    let lease = table.lease(LONG_TTL).await.unwrap();
    table.put_with_lease("b", "1", lease.id()).await.unwrap();
    let mut watch = table.watch(KeyRange::key("b")).await.unwrap();
    drop(lease);
    assert!(matches!(
        in_time(watch.next()).await,
        Ok(WatchEvent::Delete { .. })
    ));
}

#[tokio::test]
async fn holders_and_waiters_lose_their_leases_when_no_broker_answers() {
    let (broker, _, table) = start().await;
    let ttl = Duration::from_secs(3);
    let mut queue = queue_of(&table, "job");
    let holder = table.lock("job", ttl).await.unwrap();
    let waiter = tokio::spawn(async move { table.lock("job", ttl).await });

    next_put(&mut queue).await;
    next_put(&mut queue).await;
    broker.pause();

    // The margin is for a busy machine, and is below the time after which the connection would be closed.
    tokio::time::timeout(ttl + Duration::from_secs(2), holder.lost())
        .await
        .unwrap();
    assert!(holder.lease().is_lost());

    let result = in_time(waiter).await.unwrap();
    assert!(
        matches!(
            result,
            Err(TableError::LockLost { .. } | TableError::TimedOut { .. })
        ),
        "{result:?}"
    );
}

#[tokio::test]
async fn a_lock_passes_to_waiters_in_order_and_fences_former_holders() {
    let (_broker, _, table) = start().await;
    let mut queue = queue_of(&table, "job");
    let first = table.try_lock("job", LONG_TTL).await.unwrap().unwrap();
    let entry = next_put(&mut queue).await;
    assert_eq!(
        (first.key(), first.token()),
        (
            &*format!("job/{:x}", first.lease().id().0),
            entry.create_revision
        )
    );

    let mut waiters = Vec::new();
    for _ in 0..3 {
        waiters.push(wait_for_lock(&table));
        next_put(&mut queue).await;
    }

    let [cancelled, second, third] = waiters.try_into().unwrap();
    cancelled.abort();
    assert!(matches!(
        in_time(queue.next()).await,
        Ok(WatchEvent::Delete { .. })
    ));
    assert!(table.try_lock("job", LONG_TTL).await.unwrap().is_none());
    assert_eq!(table.count(KeyRange::prefix("job/")).await, Ok(3));
    assert!(!second.is_finished(), "its predecessor was only a waiter");

    let write = Txn::new()
        .when(first.fence())
        .then(Operation::put("data", "1"));
    let token = first.token();
    assert!(table.commit(write.clone()).await.unwrap().succeeded);

    first.release().await.unwrap();
    let second = in_time(second).await.unwrap().unwrap();
    assert!(second.token() > token && !third.is_finished());
    assert!(!table.commit(write).await.unwrap().succeeded);

    drop(second);
    let third = in_time(third).await.unwrap().unwrap();
    table.delete(third.key()).await.unwrap();
    in_time(third.lost()).await;
    third.release().await.unwrap();
}

#[tokio::test]
async fn a_waiter_that_vanishes_together_with_the_holder_does_not_get_the_lock() {
    let (_broker, _, table) = start().await;
    let mut queue = queue_of(&table, "job");
    let _holder = table.lock("job", LONG_TTL).await.unwrap();
    let waiter = wait_for_lock(&table);
    next_put(&mut queue).await;
    next_put(&mut queue).await;
    assert_eq!(table.delete_range(KeyRange::prefix("job/")).await, Ok(2));

    let error = in_time(waiter).await.unwrap().unwrap_err();
    assert_eq!(
        error,
        TableError::LockLost {
            table: "kv".into(),
            name: "job".into()
        }
    );
}

#[tokio::test]
async fn observers_follow_an_election() {
    let (_broker, _, table) = start().await;
    let election = table.election("chief");
    let mut queue = queue_of(&table, "chief");
    let mut leaders = Box::pin(election.observe().into_stream());
    let mut next_value = async || {
        in_time(leaders.next())
            .await
            .unwrap()
            .unwrap()
            .map(|leader| leader.value)
    };
    assert_eq!(next_value().await, None);

    let ann = election.campaign("ann", LONG_TTL).await.unwrap();
    assert_eq!(next_value().await.unwrap(), "ann");

    let other = election.clone();
    let bob = tokio::spawn(async move { other.campaign("bob", LONG_TTL).await });
    next_put(&mut queue).await;
    next_put(&mut queue).await;
    ann.proclaim("ann again").await.unwrap();
    assert_eq!(next_value().await.unwrap(), "ann again");
    assert_eq!(
        election.leader().await.unwrap().unwrap().create_revision,
        ann.token()
    );

    ann.resign().await.unwrap();
    let bob = in_time(bob).await.unwrap().unwrap();
    assert_eq!(next_value().await.unwrap(), "bob");

    table
        .delete_range(KeyRange::prefix("chief/"))
        .await
        .unwrap();
    in_time(bob.lost()).await;
    assert!(matches!(
        bob.proclaim("too late").await,
        Err(TableError::LockLost { .. })
    ));
    assert_eq!(
        (next_value().await, election.leader().await),
        (None, Ok(None))
    );
}
