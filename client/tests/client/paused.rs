//! Tests that clients quickly switch away from a frozen broker, which keeps its connections open but never responds.

use crate::mock::Mock;
use expect_test::expect;
use raftline_client::PartitionIndex;
use raftline_client::{
    AdminError, Client, ClientConfig, ConnectError, NewTopic, ProducerConfig, Record,
};
use std::time::Duration;

/// The time within which a client must switch brokers: well above the expected duration, and well below the request and
/// connection timeouts.
const SOON: Duration = Duration::from_secs(5);

/// How often each test repeats its scenario. A client picks the frozen broker only half of the time, so one attempt
/// would prove little.
const TIMES: usize = 12;

async fn send(client: &Client, value: usize) {
    let producer = client.producer(ProducerConfig::default());
    let record = Record::to("t")
        .partition(PartitionIndex(0))
        .value(value.to_string());
    producer
        .send(record)
        .await
        .expect("taken")
        .await
        .expect("stored");
}

/// A metadata request has its own timeout of two seconds. A shorter connect timeout must still take effect.
#[tokio::test]
async fn connect_respects_its_timeout() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let config = ClientConfig::default().connect_timeout(Duration::from_millis(100));
    let connecting = Client::connect([address], config);
    let ended = tokio::time::timeout(Duration::from_millis(1500), connecting)
        .await
        .expect("in time");
    let error = ended.expect_err("nobody answers");
    let ConnectError::Unreachable { tried } = error else {
        panic!("{error}")
    };
    expect!["no answer within 100ms"].assert_eq(&tried.0[0].reason);
}

#[tokio::test]
async fn requests_bypass_a_frozen_broker() {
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
    tokio::time::timeout(SOON * 4, all)
        .await
        .expect("no request waits for the frozen broker");
    assert_eq!(mock.values(0).len(), TIMES);
}

#[tokio::test]
async fn producer_id_request_does_not_wait_for_a_frozen_broker() {
    let mock = Mock::start(2, 1).await;
    let client = mock.client().await;
    mock.pause(2);
    // Reject the first request, as during a controller election.
    mock.shared.state.lock().identity_refusals = 1;
    tokio::time::timeout(SOON, send(&client, 0))
        .await
        .expect("the other one is asked again");
}

#[tokio::test]
async fn clients_switch_from_a_frozen_leader_to_the_new_one() {
    let mock = Mock::start(2, 1).await;
    let client = mock.client().await;
    let producer = client.producer(ProducerConfig::default());
    let record = |value: usize| {
        Record::to("t")
            .partition(PartitionIndex(0))
            .value(value.to_string())
    };

    producer
        .send(record(0))
        .await
        .expect("taken")
        .await
        .expect("stored");

    let mut consumer = client.consumer(raftline_client::ConsumerConfig::default());
    consumer.assign("t", PartitionIndex(0), raftline_client::StartAt::Start);
    consumer.next().await.expect("readable");
    mock.pause(1);

    // Send one record on the existing stream, and one from a producer that has no stream yet.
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
    tokio::time::timeout(SOON, all)
        .await
        .expect("the new leader is found");

    let mut values = mock.values(0);
    values.sort();
    assert_eq!(values, ["0", "1", "2"], "each once");
}

#[tokio::test]
async fn only_a_timed_out_write_says_that_it_may_have_taken_effect() {
    let mock = Mock::start(1, 1).await;
    let config = ClientConfig::default().request_timeout(Duration::from_millis(100));
    let addresses: Vec<String> = mock.shared.state.lock().brokers.values().cloned().collect();
    let admin = Client::connect(addresses, config)
        .await
        .expect("the mock answers")
        .admin();

    mock.pause(1);
    let read = admin
        .committed_offsets("g", &[])
        .await
        .expect_err("nobody answers");

    let topic = NewTopic::new("u");
    let change = admin
        .create_topic(&topic)
        .await
        .expect_err("nobody answers");

    for (mut error, is_write, message) in [
        (
            read,
            false,
            expect![
                "the request to get the committed offsets of group `g` timed out after 100ms. Last attempt: CAUSE"
            ],
        ),
        (
            change,
            true,
            expect![
                "the request to create topic `u` timed out after 100ms, and may or may not have taken effect. Before you retry, check the current state and `raftline cluster health`. Last attempt: CAUSE"
            ],
        ),
    ] {
        let AdminError::TimedOut {
            may_be_done,
            waited,
            last_failure,
            ..
        } = &mut error
        else {
            panic!("{error}")
        };
        assert_eq!(*may_be_done, is_write);

        // These fields depend on timing.
        *waited = Duration::from_millis(100);
        *last_failure = "CAUSE".to_owned();
        message.assert_eq(&error.to_string());
    }
}
