//! Kafka's APIs for ACLs, users and quotas.

use super::SecuredBroker;
use super::authentication::scram;
use crate::kafka::client::{Connection, text};
use expect_test::expect;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::*;
use raftline_proto::access::ScramMechanism::Sha512;
use raftline_security::Secret;
use raftline_security::scram::salted_password;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acls_are_created_described_and_deleted_in_every_version() {
    let secured = SecuredBroker::start("").await;
    let mut root = secured.connect("root").await;
    let asked = [
        (2, "orders", 3, "*"),
        (2, "ord", 4, "10.0.0.0/8"),
        (2, "*", 3, "::1"),
        (5, "orders", 3, "*"),
        (2, "t", 3, "10.0.0.0/33"),
        (2, "t", 2, "*"),
        (4, "mine", 3, "*"),
        (6, "token", 3, "*"),
    ];

    let creations = asked.map(|(resource_type, name, pattern, host)| {
        let acl = AclCreation::default()
            .with_resource_type(resource_type)
            .with_resource_name(text(name))
            .with_resource_pattern_type(pattern);
        acl.with_principal(text("User:ann"))
            .with_host(text(host))
            .with_operation(3)
            .with_permission_type(3)
    });

    let mut token_errors = Vec::new();
    for version in 1..=3 {
        let results = root
            .ask(
                version,
                &CreateAclsRequest::default().with_creations(creations.to_vec()),
            )
            .await
            .results;
        assert_eq!(
            results
                .iter()
                .map(|result| result.error_code)
                .collect::<Vec<_>>(),
            [0, 0, 0, 0, 42, 42, 42, 42]
        );
        token_errors.push(results[7].error_message.as_ref().unwrap().to_string());

        let any = DescribeAclsRequest::default()
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(1)
            .with_permission_type(1);
        let filter = |of, name: Option<&str>, pattern| {
            any.clone()
                .with_resource_type_filter(of)
                .with_resource_name_filter(name.map(text))
                .with_pattern_type_filter(pattern)
        };

        for (of, name, pattern, count) in [
            (1, None, 1, 4),
            (1, Some("orders"), 1, 2),
            (2, Some("orders"), 2, 3),
            (2, None, 4, 1),
            (6, None, 1, 0),
        ] {
            let found = root.ask(version, &filter(of, name, pattern)).await;
            assert_eq!(
                (found.error_code, found.resources.len()),
                (0, count),
                "{of} {name:?} {pattern}"
            );
        }

        let of_host = DeleteAclsFilter::default()
            .with_resource_type_filter(1)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(1)
            .with_principal_filter(None);
        let of_host = of_host
            .with_host_filter(Some(text("*")))
            .with_operation(3)
            .with_permission_type(1);
        let deleted = root
            .ask(
                version,
                &DeleteAclsRequest::default().with_filters(vec![of_host, <_>::default()]),
            )
            .await
            .filter_results;

        assert_eq!(
            (deleted[0].matching_acls.len(), deleted[1].error_code),
            (2, 42)
        );
        assert_eq!(
            root.ask(version, &filter(1, None, 1)).await.resources.len(),
            2
        );
    }

    token_errors.dedup();
    expect!["delegation tokens are not supported, so an ACL cannot use the resource types DelegationToken and User, or the operations CreateTokens and DescribeTokens"].assert_eq(&token_errors.join("\n"));

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_set_described_and_deleted() {
    let secured = SecuredBroker::start("").await;
    let mut root = secured.connect("root").await;
    let salted = salted_password(Sha512, &Secret::new("pen"), b"s", 8192);
    let upsertions = [
        ("bob", 2, 8192),
        ("c", 2, 4095),
        ("d", 2, 16_385),
        ("e", 1, 8192),
        ("f", 3, 8192),
        ("g", 2, 8192),
        ("g", 2, 8192),
    ]
    .map(|(user, mechanism, iterations)| {
        ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism)
            .with_iterations(iterations)
            .with_salt("s".into())
            .with_salted_password(salted.clone().into())
    });

    let deletions = ["ann", "h"].map(|user| {
        ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(2)
    });
    let results = root
        .ask(
            0,
            &AlterUserScramCredentialsRequest::default()
                .with_upsertions(upsertions.into())
                .with_deletions(deletions.into()),
        )
        .await
        .results;

    assert_eq!(
        results
            .iter()
            .map(|result| result.error_code)
            .collect::<Vec<_>>(),
        [0, 0, 93, 93, 93, 33, 92, 91]
    );

    let mut described = async |users: &[&str]| {
        let users = users
            .iter()
            .map(|user| UserName::default().with_name(text(user)))
            .collect();
        let results = root
            .ask(
                0,
                &DescribeUserScramCredentialsRequest::default().with_users(Some(users)),
            )
            .await
            .results;

        results
            .iter()
            .map(|it| {
                (
                    it.error_code,
                    it.credential_infos
                        .iter()
                        .map(|it| (it.mechanism, it.iterations))
                        .collect(),
                )
            })
            .collect::<Vec<(_, Vec<_>)>>()
    };

    assert_eq!(
        described(&[]).await,
        [(0, vec![(1, 4096)]), (0, vec![(2, 8192)])]
    );
    assert_eq!(
        described(&["bob", "bob", "g"]).await,
        [(92, vec![]), (91, vec![])]
    );

    for (login, is_taken) in [(("bob", "pen"), true), (("ann", "pencil"), false)] {
        assert_eq!(
            scram(
                &mut Connection::open(&secured.kafka("sasl")).await,
                2,
                Sha512,
                login
            )
            .await
            .is_ok(),
            is_taken
        );
    }

    secured.stop().await;
}

/// Builds a quota change. The entity has the form `user=ann,client-id`, where a missing name means the default. A rate
/// of 0 removes the quota.
pub fn quota(entity: &str, key: &str, rate: f64) -> AlterClientQuotasRequest {
    let parts = entity.split(',').map(|part| {
        let mut words = part.split('=').map(text);
        EntityData::default()
            .with_entity_type(words.next().unwrap())
            .with_entity_name(words.next())
    });

    let change = OpData::default()
        .with_key(text(key))
        .with_value(rate)
        .with_remove(rate == 0.0);

    AlterClientQuotasRequest::default().with_entries(vec![
        EntryData::default()
            .with_entity(parts.collect())
            .with_ops(vec![change]),
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_are_set_and_described_in_every_version() {
    const KEY: &str = "producer_byte_rate";

    let secured = SecuredBroker::start("").await;
    let mut root = secured.connect("root").await;
    for version in 0..=1 {
        for (request, code) in [
            (quota("user=ann", KEY, 1.0), 0),
            (quota("client-id,user=ann", KEY, 2.0), 0),
            (quota("user", KEY, 4.0), 0),
            (quota("ip=10.0.0.1", "connection_creation_rate", 8.0), 0),
            (quota("user=bob", KEY, 16.0), 0),
            (quota("user=bob", KEY, 0.0), 0),
            (quota("user=c", KEY, 32.0).with_validate_only(true), 0),
            (quota("user", KEY, f64::NAN), 42),
            (quota("user", "controller_mutation_rate", -1.0), 42),
            (quota("ip", "controller_mutation_rate", 1.0), 42),
            (quota("user", "no_such_rate", 1.0), 42),
            (quota("user,ip", KEY, 1.0), 42),
            (quota("group", KEY, 1.0), 42),
        ] {
            assert_eq!(
                root.ask(version, &request).await.entries[0].error_code,
                code,
                "{request:?}"
            );
        }

        for (match_type, is_strict, sum) in [
            (None, false, 15.0),
            (Some(0), false, 3.0),
            (Some(0), true, 1.0),
            (Some(1), false, 4.0),
            (Some(2), true, 5.0),
        ] {
            let part = match_type.map(|how| {
                ComponentData::default()
                    .with_entity_type(text("user"))
                    .with_match_type(how)
                    .with_match((how == 0).then(|| text("ann")))
            });
            let found = root
                .ask(
                    version,
                    &DescribeClientQuotasRequest::default()
                        .with_components(part.into_iter().collect())
                        .with_strict(is_strict),
                )
                .await;

            assert_eq!(
                found
                    .entries
                    .unwrap()
                    .iter()
                    .map(|entry| entry.values[0].value)
                    .sum::<f64>(),
                sum,
                "{match_type:?} {is_strict}"
            );
        }
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_reflection_needs_describe_on_the_cluster() {
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest::ListServices;
    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    };

    let secured = SecuredBroker::start("").await;
    let endpoint =
        tonic::transport::Endpoint::try_from(format!("http://{}", secured.broker.address)).unwrap();
    let mut client = ServerReflectionClient::new(endpoint.connect().await.unwrap());
    let list = || {
        tokio_stream::once(ServerReflectionRequest {
            message_request: Some(ListServices("".into())),
            ..<_>::default()
        })
    };

    let mut ask = async |request| {
        client
            .server_reflection_info(request)
            .await
            .map_err(|status| status.code())
    };
    assert_eq!(
        ask(tonic::Request::new(list())).await.unwrap_err(),
        tonic::Code::Unauthenticated
    );
    assert_eq!(
        ask(secured.request_as("ann", list())).await.unwrap_err(),
        tonic::Code::PermissionDenied
    );

    let said = format!(
        "{:?}",
        ask(secured.request_as("root", list()))
            .await
            .unwrap()
            .get_mut()
            .message()
            .await
    );
    assert!(
        said.contains("raftline.api.v1.Broker") && !said.contains("peer"),
        "{said}"
    );
    assert!(said.contains("raftline.queues.v1.Queues"), "{said}");

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mutation_rate_does_not_fail_the_other_quotas_of_a_change() {
    let secured = SecuredBroker::start("").await;
    let mut root = secured.connect("root").await;
    for (rate, mutation_rate) in [(1000.0, 5.0), (2000.0, 0.0)] {
        let mut request = quota("user=ann", "controller_mutation_rate", mutation_rate);
        assert_eq!(root.ask(1, &request).await.entries[0].error_code, 0);
        request.entries[0].ops.push(
            OpData::default()
                .with_key(text("producer_byte_rate"))
                .with_value(rate),
        );
        assert_eq!(root.ask(1, &request).await.entries[0].error_code, 0);

        let entries = root
            .ask(1, &DescribeClientQuotasRequest::default())
            .await
            .entries
            .unwrap();
        let values: Vec<_> = entries[0]
            .values
            .iter()
            .map(|value| (&*value.key, value.value))
            .collect();
        assert_eq!(values, [("producer_byte_rate", rate)]);
    }

    secured.stop().await;
}
