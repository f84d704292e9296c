//! Converts between the client's records and those of a redrive.

use raftline_client as client;
use raftline_redrive as redrive;

pub(super) fn client_partition(name: &redrive::TopicPartition) -> client::TopicPartition {
    client::TopicPartition::new(name.topic.clone(), name.partition)
}

pub(super) fn redrive_partition(name: client::TopicPartition) -> redrive::TopicPartition {
    redrive::TopicPartition::new(name.topic, name.partition)
}

pub(super) fn client_record(record: redrive::Record) -> client::Record {
    let headers = record
        .headers
        .into_iter()
        .map(|redrive::Header { name, value }| client::Header { name, value });

    client::Record {
        key: record.key,
        value: record.value,
        headers: headers.collect(),
        ..client::Record::to(record.topic).partition(record.partition)
    }
}

pub(super) fn redrive_record(record: client::ConsumedRecord) -> redrive::ConsumedRecord {
    let headers = record
        .headers
        .into_iter()
        .map(|client::Header { name, value }| redrive::Header { name, value });

    redrive::ConsumedRecord {
        topic: record.topic,
        partition: record.partition,
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key,
        value: record.value,
        headers: headers.collect(),
    }
}
