//! Tests the commands and console views that show or end transactions.

use crate::common::{Broker, eventually_contains};
use crate::released_data::start_recovered;
use crate::transactions::{committed, in_time, producer, start, write};
use crate::wording::{assert_wording, masked, without_numbers};
use raftline_client::*;
use serde_json::{Value, json};
use std::io::{Read, Write};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn console(broker: &Broker, view: &str) -> Value {
    let address = std::fs::read_to_string(broker.data().join("data/http.addr")).unwrap();
    let mut stream = std::net::TcpStream::connect(address.trim()).unwrap();
    let mut answer = String::new();
    write!(
        stream,
        "GET /console/api/{view} HTTP/1.0\r\nHost: {}\r\n\r\n",
        address.trim()
    )
    .unwrap();

    stream.read_to_string(&mut answer).unwrap();
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).expect(&answer)
}

/// Returns the cause and the advice of `explain lag`, without numbers.
fn lag_advice(explained: &Value) -> String {
    let sentence = explained["sentence"].as_str().unwrap();
    let (_, advice) = sentence.split_once(": ").expect(sentence);
    without_numbers(advice)
}

/// Commits one record to `t` and aborts another, which takes offsets 0 to 3.
async fn commit_and_abort(client: &Client, producer: &mut TransactionalProducer) {
    let transaction = producer.begin().await.unwrap();
    write(&transaction, 0, "committed").await;
    transaction.commit().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    write(&transaction, 0, "aborted").await;
    transaction.abort().await.unwrap();
    committed(client, ("t", 0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_pass_markers_and_stop_at_an_open_transaction() {
    in_time(async {
        let (broker, client) = start(1).await;
        let mut producer = producer(&client, "x").await;
        let run = |line| broker.text(&words(line), b"");
        commit_and_abort(&client, &mut producer).await;
        assert_eq!(run("consume t --until-end"), "committed\naborted\n");

        let open = producer.begin().await.unwrap();
        write(&open, 0, "open").await;
        assert_eq!(run("consume t --until-end"), "committed\naborted\nopen\n");
        assert_eq!(
            run("consume t --until-end --isolation read-committed"),
            "committed\n"
        );
        assert_eq!(
            run("consume t --until-end --isolation read-committed --from 5"),
            ""
        );
        assert_eq!(
            run("consume t --until-end --isolation read-committed --group g"),
            "committed\n"
        );
        assert_eq!(
            run("group export g"),
            "t,0,4\n",
            "the group has passed the markers"
        );

        let explained = broker.json(&words("explain lag g"), b"");
        assert_eq!(explained["cause"], "no-members");
        assert_wording("lag without members", &lag_advice(&explained));

        for (transactions, offsets, next) in
            [("all", vec![0, 2, 4], ":5"), ("committed", vec![0], ":4")]
        {
            let page = console(
                &broker,
                &format!("records?name=t&from=start&transactions={transactions}"),
            );
            assert!(
                page["rows"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|row| &row["offset"])
                    .eq(&offsets),
                "{page}"
            );
            assert!(
                page["is_at_end"] == true && page["cursor"].as_str().unwrap().ends_with(next),
                "{page}"
            );
        }

        let row = &console(&broker, "partitions?name=t")["rows"][0];
        assert_eq!((&row["stable"], &row["end"]), (&json!(4), &json!(5)));

        let mut member = broker.spawn(&words("consume t --group g --isolation read-committed"));
        let said = eventually_contains("open-transaction", || {
            run("explain lag g --window 1 -o json")
        });
        member.kill().unwrap();
        member.wait().unwrap();

        let explained: Value = serde_json::from_str(&said).unwrap();
        assert_eq!(explained["cause"], "open-transaction", "{said}");
        assert_wording("lag behind an open transaction", &lag_advice(&explained));

        let dump = broker.text(
            &[
                "log",
                "dump",
                broker.data().join("data").to_str().unwrap(),
                "--records",
            ],
            b"",
        );

        for line in [
            "offset 1, commit marker of producer",
            "offset 3, abort marker",
            "transactional, epoch",
        ] {
            assert!(dump.contains(line), "no `{line}` in {dump}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_that_consists_of_markers_is_no_problem() {
    in_time(async {
        let (broker, client) = start(1).await;
        commit_and_abort(&client, &mut producer(&client, "x").await).await;
        assert_eq!(committed(&client, ("t", 0)).await, ["committed"]);

        broker.text(&words("consume t --until-end --group g"), b"");
        for (offset, cause) in [(0, "no-members"), (1, "none")] {
            broker.text(
                &words(&format!("group reset g --all-topics --to-offset {offset}")),
                b"",
            );
            assert_eq!(broker.json(&words("explain lag g"), b"")["cause"], cause);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_lists_describes_and_aborts_a_transaction() {
    const ID: &str = "bill\u{1b}[2J\ning";

    in_time(async {
        let (broker, client) = start(1).await;
        let json = |line: &str| broker.json(&words(line), b"");
        assert_eq!(json("transaction list"), json!([]));
        broker.assert_fails(
            &words("transaction describe none"),
            b"",
            "transaction_not_found",
        );

        let (mut producer, _idle) = (producer(&client, ID).await, producer(&client, "idle").await);
        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "open").await;

        assert_eq!(json("transaction list").as_array().unwrap().len(), 2);
        let listed = json("transaction list --state ongoing");
        assert_eq!(
            (
                listed.as_array().unwrap().len(),
                &listed[0]["transactional_id"]
            ),
            (1, &json!(ID))
        );

        let described = json(&format!("transaction describe {ID}"));
        assert_eq!(
            described["partitions"],
            json!([{ "topic": "t", "partition": 0 }])
        );
        assert_eq!(
            (&described["state"], &described["timeout_ms"]),
            (&json!("Ongoing"), &json!(900_000))
        );
        assert_eq!(json("transaction find-hanging"), json!([]));

        let in_partition = format!(
            "transaction abort --topic t --partition 0 --producer-id {}",
            listed[0]["producer_id"]
        );
        let refusal = broker.failure(&words(&in_partition), b"", "invalid_transaction_state");
        assert_wording(
            "abort of an active transaction in one partition",
            &without_numbers(&refusal),
        );

        for line in [
            "transaction list".to_owned(),
            format!("transaction describe {ID}"),
            format!("transaction abort {ID}"),
        ] {
            let text = broker.text(&words(&line), b"");
            assert!(text.contains("bill?[2J?ing"), "{text}");
        }

        assert!(matches!(
            transaction.commit().await,
            Err(TransactionError::TimedOut { .. })
        ));

        let refusal = broker.failure(
            &["transaction", "abort", ID],
            b"",
            "invalid_transaction_state",
        );
        assert_wording("second abort", &masked(&refusal, "`bill.*ing`"));

        let printed = broker.refused(&["transaction", "abort", ID], b"");
        assert_eq!(printed.lines().count(), 1, "{printed}");

        let transaction = producer.begin().await.unwrap();
        write(&transaction, 0, "forced out").await;
        assert_eq!(json(&format!("{in_partition} --force"))["aborted"], true);
        assert_eq!(committed(&client, ("t", 0)).await, [""; 0]);
        let refusal = broker.failure(&words(&in_partition), b"", "invalid_transaction_state");
        assert_wording(
            "abort without an open transaction",
            &without_numbers(&refusal),
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_that_a_recovery_at_feature_level_15_lost_is_found_and_aborted() {
    let broker = start_recovered();
    let text = |line: &str| broker.text(&words(line), b"");
    let hanging = || broker.json(&words("transaction find-hanging"), b"");

    in_time(async {
        let client = Client::connect([broker.address.clone()], ClientConfig::default())
            .await
            .unwrap();
        let place = [TopicPartition::new("t", PartitionIndex(0))];

        let found = eventually_contains("raftline transaction abort", || {
            let output = broker.run(&words("transaction find-hanging"), b"");
            String::from_utf8(output.stdout).unwrap()
        });
        let commands: Vec<_> = found
            .lines()
            .filter_map(|line| line.strip_prefix("  raftline "))
            .collect();
        assert!(
            commands.len() == 2 && found.contains("--topic __consumer_offsets"),
            "{found}"
        );

        let (introduction, _) = found.split_once("\n  raftline ").unwrap();
        assert_wording("find-hanging advises", introduction.lines().last().unwrap());

        for command in commands {
            let aborted = without_numbers(text(command).lines().next().unwrap());
            assert_wording("abort in one partition", &masked(&aborted, r"\w+/N"));
        }

        assert_eq!(hanging(), json!([]));
        assert_eq!(committed(&client, ("t", 0)).await, ["behind"]);

        let stable = client.admin().with_isolation(Isolation::ReadCommitted);
        assert_eq!(
            stable.committed_offsets("g", &place).await.unwrap()[0].offset,
            None
        );
    })
    .await;
}
