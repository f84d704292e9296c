//! Programs build the configs with struct update syntax, so these must keep public fields only.

use raftline_client::{
    ClientConfig, ConsumerConfig, GroupConsumerConfig, MoveOptions, NewTopic, ProducerConfig,
};
use std::time::Duration;

#[test]
fn configs_allow_struct_update_syntax() {
    let second = Duration::from_secs(1);
    let client = ClientConfig {
        request_timeout: second,
        ..Default::default()
    };
    let producer = ProducerConfig {
        linger: second,
        ..Default::default()
    };

    let consumer = ConsumerConfig {
        unknown_timeout: second,
        ..Default::default()
    };
    let group = GroupConsumerConfig {
        consumer,
        ..Default::default()
    };
    assert_eq!(
        [
            client.request_timeout,
            producer.linger,
            group.consumer.unknown_timeout
        ],
        [second; 3]
    );
    assert_eq!(
        NewTopic {
            partitions: 3,
            ..NewTopic::new("orders")
        }
        .name,
        "orders"
    );
    assert_eq!(
        MoveOptions {
            witness: None,
            ..Default::default()
        }
        .witness,
        None
    );
}
