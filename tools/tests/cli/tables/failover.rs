//! Watches, locks and writes while brokers fail.

use crate::common::three::ThreeBrokers;
use crate::tables::{LONG_TTL, in_time, next_put, queue_of, start};
use raftline_client::*;
use raftline_wait::eventually_async;
use std::time::Duration;

#[tokio::test]
async fn watches_and_locks_survive_a_killed_leader() {
    let mut three = ThreeBrokers::start(1);
    let client = Client::connect(&three.addresses, ClientConfig::default())
        .await
        .unwrap();
    client
        .admin()
        .create_table(&NewTable::new("kv").replication(3))
        .await
        .unwrap();

    client.table("kv").revision().await.unwrap();

    // A new handle finds the elected leader, so that its watches are on the broker that is killed.
    let table = client.table("kv");
    let mut watch = table.watch(KeyRange::key("count")).await.unwrap();
    let mut queue = queue_of(&table, "job");
    let holder = table.lock("job", Duration::from_secs(12)).await.unwrap();
    let other = table.clone();
    let waiter = tokio::spawn(async move { other.lock("job", LONG_TTL).await });

    next_put(&mut queue).await;
    next_put(&mut queue).await;

    let mut acknowledged = Vec::new();
    for round in 0..20 {
        if round == 10 {
            assert_eq!(next_put(&mut watch).await.value, "1");

            let find_leader = async || table.status().await.unwrap().leader;
            let leader = eventually_async("a leader", find_leader).await;
            three.kill(leader.get() as usize);
        }

        match table.increment("count", 1).await {
            Ok(sum) => acknowledged.push(sum),
            Err(error) => assert!(
                matches!(error, TableError::OutcomeUnknown { .. }),
                "{error}"
            ),
        }
    }

    let total = table.increment("count", 1).await.unwrap();
    assert!(
        acknowledged.len() >= 15 && acknowledged.is_sorted_by(|a, b| a < b) && total <= 21,
        "{acknowledged:?}"
    );

    for sum in 2..=total {
        assert_eq!(next_put(&mut watch).await.value, sum.to_string());
    }

    // The lease outlives its time to live only if the new leader renews it.
    assert!(
        tokio::time::timeout(holder.lease().ttl(), holder.lost())
            .await
            .is_err()
    );
    assert!(
        table
            .commit(Txn::new().when(holder.fence()))
            .await
            .unwrap()
            .succeeded
            && !waiter.is_finished()
    );

    let token = holder.token();
    holder.release().await.unwrap();
    assert!(in_time(waiter).await.unwrap().unwrap().token() > token);
}

#[tokio::test]
async fn only_a_write_that_was_sent_has_an_unknown_outcome() {
    let (mut broker, _, _) = start().await;
    let config = ClientConfig::default().request_timeout(Duration::from_secs(3));
    let table = Client::connect([&broker.address], config)
        .await
        .unwrap()
        .table("kv");
    table.put("a", "1").await.unwrap();
    broker.pause();

    let (write, read) = tokio::join!(in_time(table.put("a", "2")), in_time(table.get("a")));
    assert!(
        matches!(write, Err(TableError::OutcomeUnknown { .. })),
        "{write:?}"
    );
    assert!(matches!(read, Err(TableError::TimedOut { .. })), "{read:?}");

    broker.kill();

    // The read makes the client notice that its connection is closed.
    table.get("a").await.unwrap_err();
    let write = table.put("a", "3").await;
    assert!(
        matches!(write, Err(TableError::TimedOut { .. })),
        "{write:?}"
    );
}

#[tokio::test]
async fn a_write_without_a_leader_has_certainly_failed() {
    let mut three = ThreeBrokers::start(1);
    // With such short pauses, a retry could start just before the deadline.
    let pause = Duration::from_micros(100);
    let config = ClientConfig::default()
        .request_timeout(Duration::from_secs(7))
        .backoff_min(pause)
        .backoff_max(pause);

    three.text(&["table", "create", "kv", "--replication", "3"]);
    three.text(&["table", "put", "kv", "a", "1"]);
    three.kill(2);
    three.kill(3);

    let table = Client::connect([&three.addresses[0]], config)
        .await
        .unwrap()
        .table("kv");

    // During this read, the remaining broker notices that the majority is gone.
    table.get("a").await.unwrap_err();
    for write in futures_util::future::join_all((0..8).map(|_| table.put("a", "2"))).await {
        assert!(
            matches!(write, Err(TableError::TimedOut { .. })),
            "{write:?}"
        );
    }
}

#[tokio::test]
async fn a_redis_read_has_no_unknown_outcome() {
    let (broker, client, _) = start().await;
    client
        .admin()
        .create_table(&NewTable::new("r").kind(TableKind::Redis))
        .await
        .unwrap();

    let config = ClientConfig::default().request_timeout(Duration::from_secs(3));
    let table = Client::connect([&broker.address], config)
        .await
        .unwrap()
        .redis_table("r");
    table.execute(&[["INCR", "a"]]).await.unwrap();
    assert_eq!(
        table.execute_idempotent(&[["EXISTS", "a"]]).await.unwrap(),
        [RedisReply::Integer(1)]
    );

    broker.pause();
    let (write, read) = tokio::join!(
        in_time(table.execute(&[["INCR", "a"]])),
        in_time(table.execute_idempotent(&[["GET", "a"]]))
    );
    assert!(
        matches!(write, Err(TableError::OutcomeUnknown { .. })),
        "{write:?}"
    );
    assert!(matches!(read, Err(TableError::TimedOut { .. })), "{read:?}");
}

#[tokio::test]
async fn tables_work_with_a_login_and_across_a_restart() {
    let (mut broker, _, table) = start().await;
    table.put("a", "1").await.unwrap();
    broker.kill();
    broker.start_again(&["--acls=log"]);
    broker.ok(&["user", "create", "ann", "--password-stdin"], b"secret\n");
    broker.ok(&["acl", "create", "ann", "read,write", "topic:kv"], b"");
    broker.kill();
    broker.start_secured(&[]);

    let config = ClientConfig::default().connect_timeout(Duration::from_secs(30));
    let config = config.credentials(Credentials::password("ann", "secret"));
    let client = Client::connect([&broker.address], config).await.unwrap();
    let table = client.table("kv");
    let mut watch = table.watch_from(KeyRange::key("a"), Revision(1));
    assert_eq!(next_put(&mut watch).await.value, "1");

    let denied = client.table("other").get("a").await;
    assert!(
        matches!(&denied, Err(TableError::Refused { refusal, .. }) if refusal.code == ErrorCode::NotAuthorized)
    );

    // The restarted broker no longer accepts the client's ticket.
    broker.kill();
    broker.start_secured(&[]);
    assert_eq!(table.increment("a", 1).await, Ok(2));
    assert_eq!(next_put(&mut watch).await.value, "2");
}

#[tokio::test]
async fn a_transaction_needs_only_its_own_permissions_and_a_denied_watch_ends() {
    let (mut broker, _, _) = start().await;
    broker.kill();
    broker.start_again(&["--acls=log"]);
    broker.ok(&["user", "create", "ann", "--password-stdin"], b"secret\n");
    broker.ok(&["acl", "create", "ann", "read,write", "topic:kv"], b"");
    broker.ok(&["acl", "create", "ann", "alter", "cluster"], b"");
    broker.kill();
    broker.start_secured(&[]);

    let config = ClientConfig::default().connect_timeout(Duration::from_secs(30));
    let config = config.credentials(Credentials::password("ann", "secret"));
    let table = Client::connect([&broker.address], config)
        .await
        .unwrap()
        .table("kv");
    table.put("a", "1").await.unwrap();

    let mut watch = table.watch_from(KeyRange::key("a"), Revision(1));
    assert_eq!(next_put(&mut watch).await.value, "1");

    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret").unwrap();
    let login = [
        "--username",
        "ann",
        "--password-file",
        password.path().to_str().unwrap(),
    ];

    broker.ok(
        &[
            &["acl", "create", "--deny", "ann", "read", "topic:kv"],
            &login[..],
        ]
        .concat(),
        b"",
    );

    let write = || Txn::new().then(Operation::put("a", "2"));
    assert!(table.commit(write()).await.unwrap().succeeded);

    let is_denied = |error| matches!(error, TableError::Refused { refusal, .. } if refusal.code == ErrorCode::NotAuthorized);
    assert!(
        table
            .commit(write().when(Compare::absent("a")))
            .await
            .is_err_and(is_denied)
    );
    assert!(in_time(watch.next()).await.is_err_and(is_denied));
}
