//! Tests that consume-transform-produce loops write each result exactly once.

use crate::common::three::ThreeBrokers;
use crate::transactions::{POLL, committed, in_time, producer, record, start, write};
use raftline_client::*;
use raftline_wait::TEST_TIMEOUT;
use raftline_wait::eventually_async;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

async fn copy(batch: &PipelineBatch<'_>) -> Result<(), TransactionError> {
    for input in batch.records() {
        drop(
            batch
                .send(
                    Record::to("out")
                        .partition(input.partition)
                        .value(input.value.clone().unwrap()),
                )
                .await?,
        );
    }

    Ok(())
}

/// Copies `t` to `out` until told to stop, and drops every third batch.
async fn run_member(client: Client, id: &str, stop: Arc<AtomicBool>) {
    let producer = producer(&client, id).await;
    let mut pipeline = client.pipeline(producer, "g", ["t"], GroupConsumerConfig::default());
    let mut batches = 0;
    while !stop.load(Ordering::Relaxed) {
        let step = async {
            let Some(batch) = pipeline.next_batch_within(7, POLL).await? else {
                return Ok(());
            };

            copy(&batch).await?;
            batches += 1;
            if batches % 3 == 0 {
                Ok(())
            } else {
                batch.commit().await
            }
        };

        if let Err(error) = step.await {
            assert!(!matches!(error, TransactionError::Fenced { .. }), "{error}");
            println!("{id}: {error}");
        }
    }

    pipeline.close().await.unwrap();
}

/// Waits until the group's offsets add up to `sum`.
async fn until_committed(client: &Client, sum: u64) {
    eventually_async("the group's commits", async || {
        client
            .admin()
            .committed_offsets("g", &[])
            .await
            .unwrap()
            .iter()
            .filter_map(|it| it.offset)
            .sum::<u64>()
            >= sum
    })
    .await;

    println!("the group has committed {sum} records");
}

/// Returns the state of the group, its transactions and the brokers, which shows why a test stalled.
fn diagnosis(three: &ThreeBrokers) -> String {
    let commands = [
        "group describe g",
        "transaction list",
        "transaction find-hanging",
        "partition list",
    ];
    let outputs = commands.map(|command| three.text(&command.split(' ').collect::<Vec<_>>()));
    [outputs.join("\n"), three.log(1), three.log(2), three.log(3)].join("\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_is_exact_despite_aborts_a_crash_a_rebalance_and_a_killed_broker() {
    const EACH: u64 = 150;

    let mut three = ThreeBrokers::start(3);
    let scenario = Box::pin(async {
        let client = Client::connect(&three.addresses, ClientConfig::default())
            .await
            .unwrap();
        client
            .admin()
            .create_topic(&NewTopic::new("out").partitions(3))
            .await
            .unwrap();

        let plain = client.producer(ProducerConfig::default());
        let values = (0..EACH).map(|it| it.to_string());
        let values: Vec<_> = values.collect();
        let stop: Arc<AtomicBool> = Arc::default();
        for (partition, value) in
            (0..3).flat_map(|partition| values.iter().map(move |value| (partition, value)))
        {
            drop(plain.send(record(partition, value)).await.unwrap());
        }

        plain.close().await.unwrap();

        let spawn = |id| tokio::spawn(run_member(client.clone(), id, Arc::clone(&stop)));
        let first = spawn("a");
        until_committed(&client, EACH / 3).await;

        let second = spawn("b");
        until_committed(&client, EACH).await;
        let coordinator = client
            .admin()
            .group_members("g")
            .await
            .unwrap()
            .group
            .unwrap()
            .coordinator_node;

        three.kill(coordinator as usize);
        until_committed(&client, 2 * EACH).await;
        first.abort();
        assert!(first.await.unwrap_err().is_cancelled());

        let restarted = spawn("a");
        until_committed(&client, 3 * EACH).await;
        stop.store(true, Ordering::Relaxed);
        second.await.unwrap();
        restarted.await.unwrap();
        println!("both members have left");

        for partition in 0..3 {
            assert_eq!(committed(&client, ("out", partition)).await, values);
        }
    });
    let ended = tokio::time::timeout(2 * TEST_TIMEOUT, scenario).await;

    assert!(ended.is_ok(), "the copy stalled:\n{}", diagnosis(&three));
}

#[tokio::test]
async fn member_that_lost_its_partitions_cannot_commit() {
    in_time(async {
        let (_broker, client) = start(2).await;
        let mut source = producer(&client, "source").await;
        let transaction = source.begin().await.unwrap();
        write(&transaction, 0, "zero").await;
        write(&transaction, 1, "one").await;
        transaction.commit().await.unwrap();

        let hasty = GroupConsumerConfig::default().rebalance_timeout(Duration::from_millis(200));
        let mut zombie = client.pipeline(producer(&client, "a").await, "g", ["t"], hasty);
        let stale = zombie.next_batch(1).await.unwrap();
        copy(&stale).await.unwrap();

        // The first member does not release a partition in time, so the group removes it.
        let mut successor = client.pipeline(
            producer(&client, "b").await,
            "g",
            ["t"],
            GroupConsumerConfig::default(),
        );

        for _ in 0..2 {
            let batch = successor.next_batch(1).await.unwrap();
            copy(&batch).await.unwrap();
            batch.commit().await.unwrap();
        }

        let error = stale.commit().await.unwrap_err();
        assert!(
            matches!(
                error,
                TransactionError::Aborted(AbortCause::Offsets(CommitError::NotAMember { .. }))
            ),
            "{error}"
        );
        assert_eq!(committed(&client, ("out", 0)).await, ["zero"]);
        assert_eq!(committed(&client, ("out", 1)).await, ["one"]);
    })
    .await;
}
