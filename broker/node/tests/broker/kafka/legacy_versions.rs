//! The admin APIs' versions that only Kafka 3 serves, which the `kafka-protocol` crate cannot encode.

use crate::kafka::client::{Connection, SingleBroker, sized};
use kafka_protocol::messages::ApiKey;

const ZERO: &[u8] = b"\0\0\0\0";
const ONE: &[u8] = b"\0\0\0\x01";
const TIMEOUT: &[u8] = b"\0\0\x27\x10";
const TOPIC: &[u8] = b"\0\x01t";
const TOPIC_RESOURCE: &[u8] = b"\x02\0\x01t";
const SUCCESS: &[u8] = b"\0\0";
const NULL: &[u8] = b"\xff\xff";

/// Sends the concatenated `parts` as a request's body, and returns the response's body.
async fn ask(connection: &mut Connection, key: ApiKey, version: i16, parts: &[&[u8]]) -> Vec<u8> {
    let mut request = [key as i16, version].map(i16::to_be_bytes).concat();
    request.extend([ONE, NULL].concat());
    request.extend(parts.concat());
    connection.send_bytes(&sized(&request)).await;

    let response = connection.frame().await.expect("the version is served");
    response.strip_prefix(ONE).unwrap().to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_and_its_acl_are_managed_with_the_oldest_versions() {
    let flags = ["--acls", "enforce", "--super-users", "User:ANONYMOUS"];
    let lone = SingleBroker::with_flags(&flags).await;
    let mut connection = lone.connect().await;

    let one_replica: &[u8] = b"\0\x01";
    let retention: &[u8] = b"\0\x0cretention.ms";
    let value: &[u8] = b"\0\x045000";
    let topic = [TOPIC, ONE, one_replica, ZERO, ONE, retention, value].concat();
    let validate_only = [ONE, topic.as_slice(), TIMEOUT, b"\x01"];
    let validated = ask(&mut connection, ApiKey::CreateTopics, 1, &validate_only).await;
    assert_eq!(validated, [ONE, TOPIC, SUCCESS, NULL].concat());

    let creation = [ONE, topic.as_slice(), TIMEOUT];
    let created = ask(&mut connection, ApiKey::CreateTopics, 0, &creation).await;
    assert_eq!(created, [ONE, TOPIC, SUCCESS].concat());

    let query = [ONE, TOPIC_RESOURCE, ONE, retention];
    let configs = ask(&mut connection, ApiKey::DescribeConfigs, 0, &query).await;
    let config = [retention, value, b"\0\0\0"].concat();
    let result = [SUCCESS, NULL, TOPIC_RESOURCE, ONE, config.as_slice()].concat();
    assert_eq!(configs, [ZERO, ONE, result.as_slice()].concat());

    let directories = ask(&mut connection, ApiKey::DescribeLogDirs, 0, &[ZERO]).await;
    assert!(directories.starts_with(&[ZERO, ONE, SUCCESS].concat()));

    let may_read: &[u8] = b"\0\x06User:a\0\x01*\x03\x03";
    let acls = [ONE, TOPIC_RESOURCE, may_read];
    let granted = ask(&mut connection, ApiKey::CreateAcls, 0, &acls).await;
    assert_eq!(granted, [ZERO, ONE, SUCCESS, NULL].concat());

    let listed = ask(&mut connection, ApiKey::DescribeAcls, 0, &acls[1..]).await;
    let expected = [ZERO, SUCCESS, NULL, ONE, TOPIC_RESOURCE, ONE, may_read];
    assert_eq!(listed, expected.concat());

    let revoked = ask(&mut connection, ApiKey::DeleteAcls, 0, &acls).await;
    let matches = [ONE, SUCCESS, NULL, TOPIC_RESOURCE, may_read].concat();
    let expected = [ZERO, ONE, SUCCESS, NULL, matches.as_slice()];
    assert_eq!(revoked, expected.concat());

    let deletion = [ONE, TOPIC, TIMEOUT];
    let deleted = ask(&mut connection, ApiKey::DeleteTopics, 0, &deletion).await;
    assert_eq!(deleted, [ONE, TOPIC, SUCCESS].concat());
    assert_eq!(connection.described("t").await.error_code, 3);

    lone.stop().await;
}
