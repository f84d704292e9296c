//! Produces and consumes with the blocking API, without `async`.
//!
//! `cargo run -p raftline-client --example blocking [HOST:PORT]`

use raftline_client::{
    ClientConfig, GroupConsumerConfig, NewTopic, ProducerConfig, Record, blocking,
};
use std::error::Error;
use std::time::Duration;

fn main() -> Result<(), Box<dyn Error>> {
    run(&std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:9192".to_owned()))
}

/// Runs the example on a topic that it creates and then deletes.
pub fn run(address: &str) -> Result<(), Box<dyn Error>> {
    let client = blocking::connect([address], ClientConfig::default())?;
    client
        .admin()
        .call(async |admin| admin.create_topic(&NewTopic::new("notes")).await)?;

    let delivery = client
        .producer(ProducerConfig::default())
        .send(Record::to("notes").value("hello"))?
        .wait()?;

    let mut consumer = client.group_consumer("readers", ["notes"], GroupConsumerConfig::default());
    let notes = consumer.poll(100, Duration::from_secs(60))?;
    assert_eq!(notes[0].offset, delivery.offset);

    println!("{notes:?}");
    consumer.close()?;
    Ok(client
        .admin()
        .call(async |admin| admin.delete_topic("notes").await)?)
}
