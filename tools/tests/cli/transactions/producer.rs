//! Tests the transactional producer's outcomes and errors.

use crate::common::three::ThreeBrokers;
use crate::transactions::{committed, end, in_time, producer, read, record, start, write};
use raftline_client::Isolation::{ReadCommitted, ReadUncommitted};
use raftline_client::*;
use std::collections::BTreeMap;
use std::time::Duration;

#[tokio::test]
async fn only_committed_transactions_are_read() {
    in_time(async {
        let (_broker, client) = start(2).await;
        let mut producer = producer(&client, "x").await;
        producer.begin().await.unwrap().commit().await.unwrap();

        for value in ["committed", "aborted", "dropped", "last"] {
            let transaction = producer.begin().await.unwrap();
            write(&transaction, 0, value).await;
            write(&transaction, 1, value).await;
            assert!(
                !read(&client, ("t", 0), ReadCommitted)
                    .await
                    .contains(&value.to_owned())
            );

            match value {
                "aborted" => transaction.abort().await.unwrap(),
                "dropped" => {
                    drop(transaction);
                    assert_eq!(
                        committed(&client, ("t", 0)).await,
                        ["committed"],
                        "the abort needs no further call"
                    );
                }
                _ => transaction.commit().await.unwrap(),
            }
        }

        for place in [("t", 0), ("t", 1)] {
            assert_eq!(committed(&client, place).await, ["committed", "last"]);
            assert_eq!(
                read(&client, place, ReadUncommitted).await,
                ["committed", "aborted", "dropped", "last"]
            );
            assert_eq!(end(&client, place, ReadCommitted).await, Offset(8));
        }
    })
    .await;
}

#[tokio::test]
async fn unacknowledged_records_stay_in_their_own_transaction() {
    in_time(async {
        let (_broker, client) = start(3).await;
        let config =
            TransactionConfig::default().producer(ProducerConfig::default().batch_bytes(200));
        let mut producer = client.transactional_producer("x", config).await.unwrap();
        let mut expected = [Vec::new(), Vec::new(), Vec::new()];

        for round in 0..20 {
            let transaction = producer.begin().await.unwrap();
            for number in 0..60 {
                let value = format!("{round}-{number}");
                drop(transaction.send(record(number % 3, &value)).await.unwrap());
                if round % 2 == 0 {
                    expected[number as usize % 3].push(value);
                }
                tokio::task::yield_now().await;
            }

            if round % 2 == 0 {
                transaction.commit().await.unwrap();
            }
        }

        producer.close().await.unwrap();
        for (partition, expected) in (0..).zip(expected) {
            assert_eq!(committed(&client, ("t", partition)).await, expected);
        }
    })
    .await;
}

#[tokio::test]
async fn failed_record_aborts_the_commit() {
    in_time(async {
        let (_broker, client) = start(1).await;
        let compacted = NewTopic::new("keyed")
            .partitions(1)
            .config("cleanup.policy", "compact");
        client.admin().create_topic(&compacted).await.unwrap();

        let mut producer = producer(&client, "x").await;

        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "beside a rejected record").await;
        drop(
            transaction
                .send(Record::to("keyed").value("no key"))
                .await
                .unwrap(),
        );

        let error = transaction.commit().await.unwrap_err();
        assert!(
            matches!(error, TransactionError::Aborted(AbortCause::Delivery(_))),
            "{error}"
        );

        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "beside an unsent record").await;
        for partition in [9, 0] {
            let error = transaction
                .send(record(partition, "unsent"))
                .await
                .unwrap_err();
            assert!(
                matches!(error, TransactionError::MustAbort(AbortCause::Send(_))),
                "{error}"
            );
        }

        assert!(matches!(
            transaction.commit().await,
            Err(TransactionError::Aborted(_))
        ));

        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "good").await;
        transaction.commit().await.unwrap();
        assert_eq!(committed(&client, ("t", 0)).await, ["good"]);
    })
    .await;
}

#[tokio::test]
async fn new_producer_fences_the_old_one() {
    in_time(async {
        let (_broker, client) = start(1).await;
        let fenced = TransactionError::Fenced {
            transactional_id: "x".into(),
        };

        for writes_again in [false, true] {
            let mut old = producer(&client, "x").await;
            let zombie = old.begin().await.unwrap();
            write(&zombie, 0, "old").await;

            let mut new = producer(&client, "x").await;
            if writes_again {
                zombie
                    .send(record(0, "late"))
                    .await
                    .unwrap()
                    .await
                    .unwrap_err();
            }

            assert_eq!(zombie.commit().await.unwrap_err(), fenced);
            assert_eq!(old.begin().await.unwrap_err(), fenced);

            let transaction = new.begin().await.unwrap();
            write(&transaction, 0, "new").await;
            transaction.commit().await.unwrap();
        }

        assert_eq!(committed(&client, ("t", 0)).await, ["new", "new"]);
    })
    .await;
}

#[tokio::test]
async fn producer_continues_after_a_timeout() {
    in_time(async {
        let (_broker, client) = start(1).await;
        let timeout = Duration::from_secs(3);
        let mut producer = client
            .transactional_producer("x", TransactionConfig::default().timeout(timeout))
            .await
            .unwrap();

        for writes_again in [false, true] {
            let transaction = producer.begin().await.unwrap();
            write(&transaction, 0, "slow").await;
            assert_eq!(committed(&client, ("t", 0)).await, [""; 0]);

            if writes_again {
                drop(transaction.send(record(0, "late")).await.unwrap());
            }

            assert_eq!(
                transaction.commit().await,
                Err(TransactionError::TimedOut { timeout })
            );
        }

        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "fast").await;
        transaction.commit().await.unwrap();
        assert_eq!(committed(&client, ("t", 0)).await, ["fast"]);

        let too_long = TransactionConfig::default().timeout(Duration::from_secs(901));
        let error = client
            .transactional_producer("y", too_long)
            .await
            .unwrap_err();
        assert!(
            error.to_string().contains("--transaction-timeout-max-ms"),
            "{error}"
        );
    })
    .await;
}

#[tokio::test]
async fn offsets_take_effect_with_their_transaction() {
    in_time(async {
        let (broker, client) = start(1).await;
        let mut producer = producer(&client, "x").await;
        let place = [TopicPartition::new("t", PartitionIndex(0))];
        let stable = client.admin().with_isolation(ReadCommitted);
        let impatient = ClientConfig::default().request_timeout(Duration::from_secs(1));
        let impatient = Client::connect([&broker.address], impatient)
            .await
            .unwrap()
            .admin()
            .with_isolation(ReadCommitted);

        for (offset, before, after) in [(5, None, Some(5)), (9, Some(5), Some(5))] {
            let transaction = producer.begin().await.unwrap();
            transaction
                .send_offsets("g", &BTreeMap::from([(place[0].clone(), Offset(offset))]))
                .await
                .unwrap();
            assert_eq!(
                client.admin().committed_offsets("g", &place).await.unwrap()[0].offset,
                before
            );
            assert!(matches!(
                impatient.committed_offsets("g", &place).await,
                Err(AdminError::TimedOut { .. })
            ));

            if offset == 5 {
                transaction.commit().await
            } else {
                transaction.abort().await
            }
            .unwrap();
            assert_eq!(
                stable.committed_offsets("g", &place).await.unwrap()[0].offset,
                after
            );
        }
    })
    .await;
}

#[tokio::test]
async fn commit_without_an_answer_has_an_unknown_outcome() {
    in_time(async {
        let (broker, _) = start(1).await;
        let config = ClientConfig::default().request_timeout(Duration::from_secs(5));
        let client = Client::connect([&broker.address], config).await.unwrap();
        let mut producer = producer(&client, "x").await;
        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "maybe").await;
        broker.pause();

        let error = transaction.commit().await.unwrap_err();
        assert!(
            matches!(error, TransactionError::OutcomeUnknown { .. }),
            "{error}"
        );
    })
    .await;
}

#[tokio::test]
async fn transaction_survives_the_loss_of_its_leader_and_its_coordinator() {
    let mut three = ThreeBrokers::start(3);
    in_time(async {
        let client = Client::connect(&three.addresses, ClientConfig::default())
            .await
            .unwrap();
        let mut producer = producer(&client, "x").await;
        let admin = client.admin();

        for kills_coordinator in [false, true] {
            let transaction = producer.begin().await.unwrap();
            for partition in 0..3 {
                write(&transaction, partition, "before").await;
            }

            let victim = match kills_coordinator {
                true => {
                    admin
                        .describe_transaction("x")
                        .await
                        .unwrap()
                        .coordinator_node
                }
                false => {
                    admin.overview(vec!["t".into()]).await.unwrap().topics[0].partitions[0]
                        .leader_node
                }
            };
            let victim = victim.unwrap() as usize;

            three.kill(victim);
            for partition in 0..3 {
                drop(transaction.send(record(partition, "after")).await.unwrap());
            }
            transaction.commit().await.unwrap();
            three.start_one(victim, &[]);
            three.until_healthy();
        }

        for partition in 0..3 {
            assert_eq!(
                committed(&client, ("t", partition)).await,
                ["before", "after", "before", "after"]
            );
        }
    })
    .await;
}

#[tokio::test]
async fn each_batch_needs_the_permission_on_its_transactional_id() {
    in_time(async {
        let (mut broker, client) = start(1).await;
        broker.kill();
        broker.start_again(&["--acls", "log"]);
        for resource in ["cluster", "topic:*", "transactional-id:x"] {
            broker.ok(&["acl", "create", "ANONYMOUS", "all", resource], b"");
        }
        broker.kill();
        broker.start_again(&["--acls", "enforce"]);

        let mut producer = producer(&client, "x").await;
        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "allowed").await;
        broker.ok(&["acl", "delete", "ANONYMOUS", "all", "transactional-id:x"], b"");

        let error = transaction.send(record(0, "denied")).await.unwrap().await.unwrap_err();
        assert!(matches!(&error, DeliveryError::Refused { refusal, .. } if refusal.code == ErrorCode::NotAuthorized), "{error}");
    })
    .await;
}
