//! A broker that stands still keeps its connections and answers nothing: whoever can be served by another one is, soon.

mod mock;

use mock::Mock;
use raftline_client::PartitionIndex;
use raftline_client::{Client, ClientConfig, NewTopic, ProducerConfig, Record};
use std::time::Duration;

/// Well below any time after which a question or a connection is given up for good, and well above what this takes.
const SOON: Duration = Duration::from_secs(5);

/// Each would meet the silent broker every other time.
const TIMES: usize = 12;

async fn send(client: &Client, value: usize) {
    let producer = client.producer(ProducerConfig::default());
    let record = Record::to("t").partition(PartitionIndex(0)).value(value.to_string());
    producer.send(record).await.expect("taken").await.expect("stored");
}

/// One question alone may wait for two seconds.
#[tokio::test]
async fn connecting_takes_no_longer_than_it_may() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let config = ClientConfig::default().connect_timeout(Duration::from_millis(100));
    let connecting = Client::connect([address], config);
    let ended = tokio::time::timeout(Duration::from_millis(1500), connecting).await.expect("in time");
    let error = ended.expect_err("nobody answers");
    assert!(error.to_string().contains("no answer within 100ms"), "{error}");
}

#[tokio::test]
async fn others_are_asked_beside_a_silent_broker() {
    let mock = Mock::start(2, 1).await;
    let client = mock.client().await;
    mock.pause(2);
    let all = async {
        for value in 0..TIMES {
            let admin = client.admin();
            let offsets = tokio::spawn(async move { admin.committed_offsets("g", &[]).await });
            send(&client, value).await;
            offsets.await.expect("joined").expect("answered");
        }
    };
    tokio::time::timeout(SOON * 4, all).await.expect("nobody waits for the silent one");
    assert_eq!(mock.values(0).len(), TIMES);
}

#[tokio::test]
async fn a_producer_id_is_not_waited_for_where_nobody_answers() {
    let mock = Mock::start(2, 1).await;
    let client = mock.client().await;
    mock.pause(2);
    // As while another coordinator is elected.
    mock.shared.state.lock().identity_refusals = 1;
    tokio::time::timeout(SOON, send(&client, 0)).await.expect("the other one is asked again");
}

#[tokio::test]
async fn a_leader_that_stands_still_is_left_once_another_leads() {
    let mock = Mock::start(2, 1).await;
    let client = mock.client().await;
    let producer = client.producer(ProducerConfig::default());
    let record = |value: usize| Record::to("t").partition(PartitionIndex(0)).value(value.to_string());
    producer.send(record(0)).await.expect("taken").await.expect("stored");
    let mut consumer = client.consumer(raftline_client::ConsumerConfig::default());
    consumer.assign("t", PartitionIndex(0), raftline_client::StartAt::Start);
    consumer.next().await.expect("readable");
    mock.pause(1);
    // One on the stream that there is, and one of a producer that has none yet.
    let under_way = producer.send(record(1)).await.expect("taken");
    let late = tokio::spawn(async move { send(&client, 2).await });
    mock.lead(0, 2);
    let all = async {
        under_way.await.expect("stored");
        late.await.expect("joined");
        for _ in 0..2 {
            consumer.next().await.expect("readable");
        }
    };
    tokio::time::timeout(SOON, all).await.expect("the new leader is found");
    let mut values = mock.values(0);
    values.sort();
    assert_eq!(values, ["0", "1", "2"], "each once");
}

#[tokio::test]
async fn a_question_without_an_answer_speaks_of_no_change() {
    let mock = Mock::start(1, 1).await;
    let config = ClientConfig::default().request_timeout(Duration::from_millis(100));
    let addresses: Vec<String> = mock.shared.state.lock().brokers.values().cloned().collect();
    let admin = Client::connect(addresses, config).await.expect("the mock answers").admin();
    mock.pause(1);
    let read = admin.committed_offsets("g", &[]).await.expect_err("nobody answers").to_string();
    let topic = NewTopic::new("u");
    let change = admin.create_topic(&topic).await.expect_err("nobody answers").to_string();
    let speaks = |said: &str| said.contains("the change may have been made");
    assert!(!speaks(&read) && speaks(&change), "{read}; {change}");
}
