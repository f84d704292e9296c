//! The client's reads, writes, scans, transactions, counters and watches.

use crate::common::Broker;
use crate::tables::{in_time, start};
use futures_util::{StreamExt as _, TryStreamExt as _};
use raftline_client::*;
use std::collections::BTreeSet;

async fn keys(table: &Table, range: KeyRange, options: ScanOptions) -> Vec<String> {
    let entries = table
        .scan(range, options)
        .await
        .unwrap()
        .collect()
        .await
        .unwrap();

    entries
        .iter()
        .map(|entry| String::from_utf8_lossy(&entry.key).into_owned())
        .collect()
}

#[tokio::test]
async fn keys_are_written_read_and_deleted() {
    let (_broker, client, table) = start().await;
    assert_eq!(
        (table.get("a").await, table.revision().await),
        (Ok(None), Ok(Revision(1)))
    );
    assert_eq!(
        (table.put("a", "1").await, table.put("a", "2").await),
        (Ok(Revision(2)), Ok(Revision(3)))
    );

    let entry = table.get("a").await.unwrap().unwrap();
    assert_eq!(
        (entry.create_revision, entry.mod_revision, entry.version),
        (Revision(2), Revision(3), 2)
    );
    assert_eq!((&entry.value[..], entry.lease), (&b"2"[..], None));
    assert_eq!(
        table.get_with("a", Consistency::Serializable).await,
        Ok(Some(entry.clone()))
    );

    assert_eq!(
        table.compare_and_swap("a", Some(b"1"), "3").await,
        Ok(Swap::Conflict(Some(entry)))
    );
    assert_eq!(
        table.compare_and_swap("b", Some(b""), "3").await,
        Ok(Swap::Conflict(None))
    );
    assert_eq!(
        table.compare_and_swap("a", Some(b"2"), "3").await,
        Ok(Swap::Written(Revision(4)))
    );
    assert_eq!(
        table.compare_and_swap("b", None, "1").await,
        Ok(Swap::Written(Revision(5)))
    );

    let status = table.status().await.unwrap();
    assert_eq!(
        (status.revision, status.quota_bytes),
        (Revision(5), 1 << 30)
    );
    assert!(
        status.leader.is_some() && status.size_bytes > 0,
        "{status:?}"
    );
    assert_eq!(table.delete_range(KeyRange::between("a", "")).await, Ok(0));
    assert_eq!(
        (table.delete("a").await, table.delete("a").await),
        (Ok(true), Ok(false))
    );
    assert_eq!(table.delete_range(KeyRange::all()).await, Ok(1));

    client
        .admin()
        .create_topic(&NewTopic::new("plain"))
        .await
        .unwrap();

    let tables = client.admin().list_tables().await.unwrap();
    assert!(
        tables.iter().any(|topic| topic.name == "kv")
            && tables.iter().all(|topic| topic.name != "plain")
    );
}

#[tokio::test]
async fn errors_name_their_cause() {
    let (_broker, client, table) = start().await;
    client
        .admin()
        .create_topic(&NewTopic::new("plain"))
        .await
        .unwrap();
    assert_eq!(
        client.table("plain").get("a").await,
        Err(TableError::NotATable {
            table: "plain".into()
        })
    );

    for name in ["nosuch", "no\nsuch"] {
        assert_eq!(
            client.table(name).put("a", "1").await,
            Err(TableError::NotFound { table: name.into() })
        );
    }

    let code = |result| match result {
        Err(TableError::Refused { refusal, .. }) => refusal.code,
        other => panic!("{other:?}"),
    };
    assert_eq!(code(table.put("", "1").await), ErrorCode::InvalidRequest);
    assert_eq!(
        code(table.put("a", vec![0; 1600 << 10]).await),
        ErrorCode::LimitExceeded
    );
    assert!(matches!(
        table.put_with_lease("a", "1", LeaseId(7)).await,
        Err(TableError::LeaseEnded { .. })
    ));

    client
        .admin()
        .create_table(&NewTable::new("small").quota_bytes(1 << 20))
        .await
        .unwrap();

    let small = client.table("small");
    small.put("a", vec![0; 700 << 10]).await.unwrap();
    let full = small.put("b", vec![0; 700 << 10]).await;
    assert!(
        matches!(full, Err(TableError::QuotaExceeded { .. })),
        "{full:?}"
    );
    assert_eq!(small.delete("a").await, Ok(true));
}

#[tokio::test]
async fn scans_page_through_one_revision_in_both_directions() {
    let (_broker, _, table) = start().await;
    let mut all: Vec<String> = (0..100).map(|number| format!("k/{number:03}")).collect();
    let txn = all
        .iter()
        .fold(Txn::new(), |txn, key| txn.then(Operation::put(key, "v")));
    let written = table
        .commit(txn.then(Operation::put("k0", "outside")))
        .await
        .unwrap()
        .revision;

    let range = || KeyRange::prefix("k/");
    let options = ScanOptions::default;
    let descending = || options().direction(Direction::Descending);

    assert_eq!(keys(&table, range(), options()).await, all);
    assert_eq!(keys(&table, range(), options().limit(41)).await, all[..41]);
    assert_eq!(keys(&table, range(), options().limit(0)).await, all[..0]);
    assert_eq!(
        keys(&table, KeyRange::between("k/010", "k/012"), options()).await,
        all[10..12]
    );
    assert_eq!(
        keys(
            &table,
            range(),
            options().consistency(Consistency::Serializable)
        )
        .await,
        all
    );
    assert_eq!(keys(&table, KeyRange::all(), descending()).await.len(), 101);

    all.reverse();
    assert_eq!(
        keys(&table, range(), descending().limit(60)).await,
        all[..60]
    );

    let started = table.scan(range(), options()).await.unwrap();
    let overtaken = table.scan(range(), options()).await.unwrap();
    assert_eq!(
        (started.revision(), table.delete_range(range()).await),
        (written, Ok(100))
    );
    assert_eq!(started.collect().await.unwrap().len(), 100);
    assert_eq!(
        keys(&table, range(), descending().revision(written)).await,
        all
    );
    assert_eq!(table.count(KeyRange::all()).await, Ok(1));

    table.compact(written.next()).await.unwrap();
    assert!(matches!(
        overtaken.collect().await,
        Err(TableError::Compacted { .. })
    ));
}

#[tokio::test]
async fn transactions_run_one_branch_atomically() {
    let (_broker, _, table) = start().await;
    let first = table.put("a", "5").await.unwrap();
    let txn = Txn::new()
        .when(Compare::exists("a"))
        .when(Compare::absent("b"))
        .when(Compare::value("a", Relation::Greater, "4"))
        .when(Compare::version("a", Relation::Less, 2))
        .when(Compare::create_revision("a", Relation::Equal, first))
        .when(Compare::mod_revision("a", Relation::NotEqual, first.next()))
        .then(Operation::delete(KeyRange::key("a")))
        .then(Operation::nested(Txn::new().then(Operation::put("b", "6"))))
        .otherwise(Operation::get(KeyRange::all()));
    let outcome = table.commit(txn.clone()).await.unwrap();

    assert!(
        outcome.succeeded && outcome.revision == first.next(),
        "{outcome:?}"
    );

    let [OperationResult::Delete(1), OperationResult::Nested(nested)] = &outcome.results[..] else {
        panic!("{outcome:?}")
    };

    assert_eq!(nested.results, [OperationResult::Put]);

    let outcome = table.commit(txn).await.unwrap();
    assert!(!outcome.succeeded);
    assert_eq!(
        outcome.results,
        [OperationResult::Get(vec![
            table.get("b").await.unwrap().unwrap()
        ])]
    );
}

#[tokio::test]
async fn concurrent_counters_and_sequences_lose_no_update() {
    let (_broker, _, table) = start().await;
    let workers = (0..4).map(|_| async {
        let mut sequence = table.sequence("ids", 3);
        let mut ids = Vec::new();
        for _ in 0..6 {
            table.increment("count", 2).await.unwrap();
            ids.push(sequence.next().await.unwrap());
        }
        assert!(ids.is_sorted());
        ids
    });

    let ids = in_time(futures_util::future::join_all(workers))
        .await
        .concat();
    assert_eq!(BTreeSet::from_iter(ids), (1..=24).collect());
    assert_eq!(table.increment("count", -50).await, Ok(-2));
    assert_eq!(table.get("count").await.unwrap().unwrap().value, "-2");

    table.put("text", "many").await.unwrap();
    for error in [
        table.increment("text", 1).await.unwrap_err(),
        table.increment("count", i64::MIN).await.unwrap_err(),
        table.sequence("count", 5).next().await.unwrap_err(),
    ] {
        assert!(
            matches!(error, TableError::InvalidCounter { .. }),
            "{error}"
        );
    }
}

#[tokio::test]
async fn watches_report_changes_compaction_and_deletion() {
    let (_broker, client, table) = start().await;
    table.put("w/old", "0").await.unwrap();
    let watch = table.watch(KeyRange::prefix("w/")).await.unwrap();
    table.put("w/a", "1").await.unwrap();
    table.put("other", "2").await.unwrap();
    table.delete_range(KeyRange::prefix("w/")).await.unwrap();

    let events: Vec<WatchEvent> = in_time(watch.take(3).try_collect()).await.unwrap();
    assert!(
        matches!(&events[0], WatchEvent::Put(entry) if entry.key == "w/a" && entry.value == "1")
    );

    let deleted = |key: &'static str| WatchEvent::Delete {
        key: key.into(),
        revision: Revision(5),
    };
    assert_eq!(events[1..], [deleted("w/a"), deleted("w/old")]);

    table.compact(Revision(4)).await.unwrap();
    let mut late = table.watch_from(KeyRange::all(), Revision(2));
    let compacted = Err(TableError::Compacted {
        table: "kv".into(),
        oldest: Some(Revision(4)),
    });
    assert_eq!(in_time(late.next()).await, compacted);
    assert_eq!((late.next().await, late.count().await), (compacted, 0));

    let mut open = table.watch_from(KeyRange::key("w/a"), Revision(5));
    assert_eq!(in_time(open.next()).await, Ok(deleted("w/a")));
    client.admin().delete_topic("kv").await.unwrap();
    assert_eq!(
        in_time(open.next()).await,
        Err(TableError::NotFound { table: "kv".into() })
    );
}

#[tokio::test]
async fn dropped_watches_free_their_streams() {
    let (_broker, _, table) = start().await;
    let written = table.put("a", "1").await.unwrap();
    // A connection carries at most 256 streams at a time.
    for _ in 0..300 {
        in_time(table.watch_from(KeyRange::all(), written).next())
            .await
            .unwrap();
    }
}

#[test]
fn the_blocking_client_reaches_tables() {
    let broker = Broker::start();
    let client = blocking::connect([&broker.address], ClientConfig::default()).unwrap();
    client
        .admin()
        .call(async |admin| admin.create_table(&NewTable::new("kv")).await)
        .unwrap();
    assert_eq!(
        client
            .table("kv")
            .call(async |table| table.increment("a", 3).await),
        Ok(3)
    );
}
