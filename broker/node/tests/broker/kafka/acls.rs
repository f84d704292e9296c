//! The ACL APIs on a broker without an authorizer.

use crate::kafka::client::{SingleBroker, text};
use crate::kafka::every_version::served;
use expect_test::expect;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{ApiKey, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

const SECURITY_DISABLED: i16 = 54;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const ANY: i8 = 1;
const READ: i8 = 3;
const ALLOW: i8 = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acl_apis_return_security_disabled() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    let mut tried = 0;
    let mut messages = Vec::new();
    for version in served(&mut connection, ApiKey::DescribeAcls).await {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_pattern_type_filter(ANY)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let answer = connection.ask(version, &request).await;
        assert_eq!(
            (answer.error_code, answer.resources.len()),
            (SECURITY_DISABLED, 0),
            "version {version}"
        );
        messages.push(answer.error_message.unwrap().to_string());

        tried += 1;
    }

    messages.dedup();
    expect!["ACLs are off, so there is no authorizer: start the brokers with `--acls enforce` or `--acls log`"].assert_eq(&messages.join("\n"));

    for version in served(&mut connection, ApiKey::CreateAcls).await {
        let creation = AclCreation::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text("t"))
            .with_resource_pattern_type(LITERAL)
            .with_principal(text("User:a"))
            .with_host(text("*"))
            .with_operation(READ)
            .with_permission_type(ALLOW);
        let request = CreateAclsRequest::default().with_creations(vec![creation; 2]);
        let answer = connection.ask(version, &request).await;
        assert_eq!(answer.results.len(), 2, "version {version}");
        assert!(
            answer
                .results
                .iter()
                .all(|result| result.error_code == SECURITY_DISABLED)
        );

        tried += 1;
    }

    for version in served(&mut connection, ApiKey::DeleteAcls).await {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(TOPIC)
            .with_resource_name_filter(Some(text("t")))
            .with_pattern_type_filter(ANY)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let request = DeleteAclsRequest::default().with_filters(vec![filter; 3]);
        let answer = connection.ask(version, &request).await;
        assert_eq!(answer.filter_results.len(), 3, "version {version}");
        assert!(
            answer
                .filter_results
                .iter()
                .all(|result| result.error_code == SECURITY_DISABLED)
        );

        tried += 1;
    }

    assert_eq!(tried, 9, "three versions of three APIs");
    lone.stop().await;
}
