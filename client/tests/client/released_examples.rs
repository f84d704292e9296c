//! Programs written for earlier releases still compile.
//!
//! The files in `released/` are those releases' examples, byte for byte. Never edit them: if one stops compiling, fix the client.
#![allow(
    dead_code,
    deprecated,
    reason = "the examples are only compiled, and may use deprecated paths"
)]

use raftline_client::{
    ClientConfig, ConsumerConfig, GroupConsumerConfig, MoveOptions, NewTopic, ProducerConfig,
};
use std::time::Duration;

#[rustfmt::skip]
#[allow(clippy::all, reason = "released code cannot follow newer lints")]
#[path = "../released/b2ea973"]
mod release_b2ea973 {
    mod hello;
}

#[rustfmt::skip]
#[allow(clippy::all, reason = "released code cannot follow newer lints")]
#[path = "../released/0887b714"]
mod release_0887b714 {
    #[cfg(feature = "blocking")]
    mod blocking;
    mod fan_out;
    mod group_member;
    mod hello;
    mod hooks;
    mod idempotent_writes;
    mod replay;
    #[cfg(feature = "security")]
    mod secured;
    mod worker_pool;
}

#[rustfmt::skip]
#[allow(clippy::all, reason = "released code cannot follow newer lints")]
#[path = "../released/35f1a8a0"]
mod release_35f1a8a0 {
    #[cfg(feature = "blocking")]
    mod blocking;
    mod exactly_once;
    mod fan_out;
    mod fenced_lock;
    mod group_member;
    mod hello;
    mod hooks;
    mod idempotent_writes;
    mod job_queue;
    mod leader_election;
    mod replay;
    #[cfg(feature = "security")]
    mod secured;
    mod service_registry;
    mod worker_pool;
}

#[rustfmt::skip]
#[allow(clippy::all, reason = "released code cannot follow newer lints")]
#[path = "../released/afb9fc2e"]
mod release_afb9fc2e {
    #[cfg(feature = "blocking")]
    mod blocking;
    mod exactly_once;
    mod fan_out;
    mod fenced_lock;
    mod group_member;
    mod hello;
    mod hooks;
    mod idempotent_writes;
    mod job_queue;
    mod leader_election;
    mod replay;
    #[cfg(feature = "security")]
    mod secured;
    mod service_registry;
    mod worker_pool;
}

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

#[test]
fn deprecated_paths_name_the_current_types() {
    use raftline_client::proto::{ids, time};
    assert_eq!(ids::Offset(7), raftline_client::Offset(7));
    assert_eq!(time::Timestamp(7), raftline_client::Timestamp(7));
}
