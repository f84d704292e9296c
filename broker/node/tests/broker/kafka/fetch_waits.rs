//! The waits that a connection keeps between its Fetch requests: the work that they save, and the changes that end them.

use crate::common::{batch, create};
use crate::kafka::client::{Connection, SingleBroker, batches, fetch, name};
use crate::kafka::delete_records::delete;
use crate::kafka::fetch::counters;
use crate::kafka::fetch_sessions::found;
use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::{DeleteTopicsRequest, FetchRequest, FetchResponse};
use raftline_wait::eventually_async;

/// A wait that outlasts the test.
const LONG_MS: i32 = 60_000;
const SHORT_MS: i32 = 20;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Style {
    /// Incremental fetches, like the Java client's.
    Session,
    /// Full fetches in a rotating order, like librdkafka's.
    Full,
}

const STYLES: [Style; 2] = [Style::Session, Style::Full];

/// A consumer of topic `t`.
struct Consumer {
    connection: Connection,
    style: Style,
    /// Each partition's index, offset and byte limit.
    positions: Vec<(i32, i64, i32)>,
    /// The positions that the broker's session has.
    sent: Vec<(i32, i64, i32)>,
    session_id: i32,
    epoch: i32,
}

impl Consumer {
    /// Starts a broker with an empty topic, and a consumer whose waits are registered.
    async fn start(style: Style, partitions: u32) -> (SingleBroker, Self) {
        let broker = SingleBroker::with_topic("t", partitions).await;
        let mut consumer = Self {
            connection: broker.connect().await,
            style,
            positions: (0..partitions.cast_signed())
                .map(|index| (index, 0, i32::MAX))
                .collect(),
            sent: Vec::new(),
            session_id: 0,
            epoch: 0,
        };

        eventually_async("a fetch that asks no partition", async || {
            let before = partition_fetches(&broker).await;
            consumer.poll(SHORT_MS).await;
            (partition_fetches(&broker).await == before).then_some(())
        })
        .await;

        (broker, consumer)
    }

    fn request(&mut self, wait_ms: i32) -> FetchRequest {
        if self.style == Style::Full {
            self.positions.rotate_left(1);
            return fetch("t", &self.positions).with_max_wait_ms(wait_ms);
        }

        let mut changed = self.positions.clone();
        changed.retain(|position| !self.sent.contains(position));

        let mut removed: Vec<_> = self.sent.iter().map(|position| position.0).collect();
        removed.retain(|index| self.positions.iter().all(|kept| kept.0 != *index));
        let forgotten = ForgottenTopic::default()
            .with_topic(name("t"))
            .with_partitions(removed);

        self.sent.clone_from(&self.positions);
        self.epoch += 1;
        fetch("t", &changed)
            .with_forgotten_topics_data(vec![forgotten])
            .with_max_wait_ms(wait_ms)
            .with_session_id(self.session_id)
            .with_session_epoch(self.epoch - 1)
    }

    async fn send(&mut self, wait_ms: i32) -> i32 {
        let request = self.request(wait_ms);
        self.connection.send(12, &request).await
    }

    /// Receives a response, and advances past its records.
    async fn receive(&mut self, number: i32) -> FetchResponse {
        let answer = self.connection.answer::<FetchRequest>(12, number).await;
        assert_eq!(answer.error_code, 0);
        self.session_id = answer.session_id;

        for partition in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            if let Some((offset, _)) = batches(partition).last() {
                self.seek(partition.partition_index, offset.cast_signed() + 1);
            }
        }

        answer
    }

    async fn poll(&mut self, wait_ms: i32) -> FetchResponse {
        let number = self.send(wait_ms).await;
        self.receive(number).await
    }

    fn seek(&mut self, index: i32, offset: i64) {
        let position = self.positions.iter_mut().find(|it| it.0 == index);
        position.expect("the partition is assigned").1 = offset;
    }
}

/// Returns the partition and the offset of each record.
fn records(answer: &FetchResponse) -> Vec<(i32, u64)> {
    found(answer)
        .into_iter()
        .flat_map(|(index, _, offsets)| offsets.into_iter().map(move |offset| (index, offset)))
        .collect()
}

async fn produce(broker: &SingleBroker, partition: i32) {
    let mut producer = broker.connect().await;
    let produced = producer.produce(9, "t", partition, batch(0, &["a"])).await;
    assert_eq!(produced.error_code, 0);
}

async fn partition_fetches(broker: &SingleBroker) -> usize {
    counters(broker, ["raftline_partition_fetches"]).await[0]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_costs_no_work_on_other_partitions() {
    for style in STYLES {
        let (broker, mut consumer) = Consumer::start(style, 64).await;
        let mut offset = 0;

        // A change of the metadata renews all 64 waits, and a new broker makes several such changes in its first
        // seconds. So repeat until a round has none.
        eventually_async("a round with two fetches per record at most", async || {
            let before = partition_fetches(&broker).await;
            for partition in 0..64 {
                let number = consumer.send(LONG_MS).await;
                produce(&broker, partition).await;

                let answer = consumer.receive(number).await;
                assert_eq!(records(&answer), [(partition, offset)], "{style:?}");
                assert_eq!(
                    found(&answer).len(),
                    if style == Style::Full { 64 } else { 1 }
                );
            }
            offset += 1;

            // A record needs one wait, and one read if it arrives before the request. Asking every partition in every
            // request would count 64 * 64.
            let count = partition_fetches(&broker).await - before;
            if (63..=2 * 64).contains(&count) {
                Ok(())
            } else {
                Err((style, count))
            }
        })
        .await;

        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_records_are_read_between_requests() {
    for style in STYLES {
        let (broker, mut consumer) = Consumer::start(style, 2).await;
        produce(&broker, 1).await;
        produce(&broker, 1).await;
        assert_eq!(counters(&broker, ["raftline_log_fetched_bytes"]).await, [0]);

        assert_eq!(records(&consumer.poll(LONG_MS).await), [(1, 0), (1, 1)]);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_follow_seeks_assignments_and_connections() {
    for style in STYLES {
        let (broker, mut consumer) = Consumer::start(style, 3).await;
        produce(&broker, 0).await;
        for _ in 0..2 {
            consumer.seek(0, 0);
            assert_eq!(records(&consumer.poll(LONG_MS).await), [(0, 0)]);
            assert_eq!(records(&consumer.poll(SHORT_MS).await), []);
        }

        consumer.seek(1, 5);
        assert!(found(&consumer.poll(LONG_MS).await).contains(&(1, 1, vec![])));

        consumer.positions.retain(|position| position.0 != 1);
        produce(&broker, 1).await;
        assert_eq!(records(&consumer.poll(SHORT_MS).await), []);

        // The first connection misses the request that adds the partition again.
        let first = std::mem::replace(&mut consumer.connection, broker.connect().await);
        consumer.positions.push((1, 1, i32::MAX));
        assert_eq!(records(&consumer.poll(SHORT_MS).await), []);

        consumer.connection = first;
        produce(&broker, 1).await;
        assert_eq!(records(&consumer.poll(LONG_MS).await), [(1, 1)]);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_partition_reports_a_new_log_start() {
    for style in STYLES {
        let (broker, mut consumer) = Consumer::start(style, 1).await;
        produce(&broker, 0).await;
        consumer.poll(LONG_MS).await;
        consumer.poll(SHORT_MS).await;

        // The second deletion returns only after the shard has sent all replies that the first one caused.
        let mut admin = broker.connect().await;
        for _ in 0..2 {
            assert_eq!(delete(&mut admin, 2, "t", &[(0, 1)]).await, [(0, 1)]);
        }

        let answer = consumer.poll(SHORT_MS).await;
        assert_eq!(answer.responses[0].partitions[0].log_start_offset, 1);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_move_to_a_recreated_topic() {
    for style in STYLES {
        let (mut broker, mut consumer) = Consumer::start(style, 2).await;
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![name("t")])
            .with_timeout_ms(10_000);
        let deleted = broker.connect().await.ask(5, &request).await;
        assert_eq!(deleted.responses[0].error_code, 0);

        create(&mut broker.broker.client, "t", 2, &[]).await;
        produce(&broker, 1).await;
        assert_eq!(records(&consumer.poll(LONG_MS).await), [(1, 0)]);
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_responses_starve_no_partition() {
    let (broker, mut consumer) = Consumer::start(Style::Session, 3).await;
    for partition in [0, 1, 2].repeat(2) {
        produce(&broker, partition).await;
    }

    for partition in [0, 1, 2].repeat(2) {
        let request = consumer.request(LONG_MS).with_max_bytes(1);
        let answer = consumer.connection.ask(12, &request).await;
        assert_eq!(records(&answer), [(partition, 0)]);
    }

    broker.stop().await;
}
