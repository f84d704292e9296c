//! The events in the `__audit` topic.

use super::SecuredBroker;
use super::admin_apis::quota;
use super::permissions::call;
use crate::common::{batch, values};
use crate::kafka::client::{Connection, text};
use crate::kafka::samples::samples;
use expect_test::expect;
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use prost::Message as _;
use raftline_proto::access::Permission::Allow;
use raftline_proto::{api, backup_api, link_api};
use raftline_wait::eventually_async;
use serde_json::Value;

/// Returns all audit events so far. Events are written in order, so this causes one more event and waits for it, which
/// proves that no earlier event is missing.
async fn events(secured: &SecuredBroker) -> Vec<Value> {
    secured.grant(Allow, "auditor", "read topic:__audit").await;
    let request = api::FetchRequest {
        topic: "__audit".into(),
        from: Some(api::fetch_request::From::Start(true)),
        ..<_>::default()
    };

    eventually_async("the audit events", async || {
        let found = values(
            secured
                .grpc()
                .fetch(secured.request_as("auditor", request.clone()))
                .await
                .unwrap()
                .get_ref(),
        );

        found
            .last()?
            .contains("auditor")
            .then(|| found.iter().map(|event| event.parse().unwrap()).collect())
    })
    .await
}

fn line(event: &Value) -> String {
    ["principal", "listener", "action", "resource", "outcome"]
        .map(|field| event[field].as_str().unwrap())
        .join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_through_every_api_are_audited_and_clients_cannot_write_the_log() {
    let secured = SecuredBroker::start("").await;
    let mut root = secured.connect("root").await;
    let mut grpc = secured.grpc();
    for sample in samples(root.topic_id("t").await)
        .iter()
        .filter(|sample| sample.version == sample.api.last_version())
    {
        sample.ask(&mut secured.connect("root").await).await;
    }

    root.ask(1, &quota("user=ann", "request_percentage", 50.0))
        .await;
    secured
        .http(
            &secured.bearer("root"),
            "PUT /config/t-key",
            r#"{"compatibility": "NONE"}"#,
        )
        .await;

    let set = [
        ("retention.ms".into(), "77".into()),
        ("ssl.key.password".into(), "planted".into()),
    ]
    .into();
    grpc.alter_topic(secured.request_as(
        "root",
        api::AlterTopicRequest {
            name: "t".into(),
            set,
            reset: Vec::new(),
        },
    ))
    .await
    .unwrap();

    grpc.metadata(secured.request_as(
        "root",
        api::MetadataRequest {
            topics: vec!["new".into()],
            auto_create: true,
            consistency: 0,
        },
    ))
    .await
    .unwrap();

    grpc.transfer(secured.request_as(
        "root",
        api::TransferRequest {
            topic: "t".into(),
            ..<_>::default()
        },
    ))
    .await
    .unwrap();

    grpc.count_voters(secured.request_as("root", api::CountVotersRequest { wanted: 1 }))
        .await
        .unwrap();
    grpc.recover_partition(secured.request_as(
        "root",
        api::RecoverPartitionRequest {
            topic: "t".into(),
            node: 7,
            ..<_>::default()
        },
    ))
    .await
    .unwrap();

    grpc.delete_topic(secured.request_as(
        "root",
        api::DeleteTopicRequest {
            name: "__audit".into(),
            id: String::new(),
        },
    ))
    .await
    .unwrap();

    let events = events(&secured).await;
    assert_eq!(
        root.produce(9, "__audit", 0, batch(0, &["forged"]))
            .await
            .error_code,
        17
    );

    secured.grant(Allow, "ann", "all topic:*").await;
    let erasing = secured.request_as(
        "ann",
        api::AlterTopicRequest {
            name: "__audit".into(),
            ..<_>::default()
        },
    );
    assert_eq!(
        grpc.alter_topic(erasing).await.unwrap_err().code(),
        tonic::Code::PermissionDenied
    );

    let lines: Vec<_> = events.iter().map(line).collect();
    for expected in [
        "GRPC create-topic topic:t done",
        "GRPC set-credential user:ann done",
        "SASL delete-records topic:t done",
        "SASL delete-topic topic:gone failed",
        "SASL delete-group group:gone failed",
        "SASL alter-quota quota:user=ann done",
        "HTTP alter-configs subject:t-key done",
        "GRPC alter-configs topic:t failed",
        "GRPC create-topic topic:new done",
        "GRPC transfer-leadership partition:t/0 failed",
        "GRPC count-voters cluster done",
        "GRPC unsafe-recovery topic:t failed",
        "GRPC delete-topic topic:__audit failed",
        "GRPC create-acl topic:__audit done",
    ] {
        assert!(
            lines.contains(&format!("User:root {expected}")),
            "{expected} is not in {lines:#?}"
        );
    }

    assert!(events.iter().all(
        |event| event["address"].as_str().unwrap().starts_with("127.0.0.1:")
            && event["time_ms"].is_u64()
    ));
    assert!(
        Value::from(events)
            .to_string()
            .contains(r#"{"retention.ms":"77","ssl.key.password":"(hidden)"}"#)
    );

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denials_are_audited_and_rate_limited() {
    for (mode, code, outcome) in [("enforce", 29, "denied"), ("log", 0, "would-be-denied")] {
        let secured = SecuredBroker::start(&format!("--acls={mode}")).await;
        for user in ["ann", "planted"] {
            Connection::open(&secured.kafka("sasl"))
                .await
                .log_in_with_password(user, "planted")
                .await;
        }

        let mut ann = secured.connect("ann").await;
        for nth in 0..300 {
            assert_eq!(ann.described("t").await.error_code, code);
            ann.described(&format!("t{nth}")).await;
        }

        let refusals: Vec<_> = events(&secured)
            .await
            .into_iter()
            .filter(|event| event["outcome"] != "done")
            .collect();
        assert_eq!(
            line(&refusals[0]),
            "User:ANONYMOUS SASL login user:ann unauthenticated"
        );
        assert_eq!(
            line(&refusals[2]),
            format!("User:ann SASL describe topic:t {outcome}")
        );
        assert_eq!(refusals[4]["details"]["left_out"], 1);
        assert!(refusals.len() <= 22 && !Value::from(refusals).to_string().contains("planted"));
        assert_eq!(
            secured
                .metric(r#"requests_denied_total{door="kafka"}"#)
                .await,
            600.0
        );

        secured.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_changes_are_rate_limited_in_the_audit_log() {
    let secured = SecuredBroker::start("").await;
    for nth in 0..200 {
        let request = api::DeleteTopicRequest {
            name: format!("gone{nth}"),
            id: String::new(),
        };
        secured
            .grpc()
            .delete_topic(secured.request_as("root", request))
            .await
            .unwrap();
    }

    let failures = events(&secured)
        .await
        .into_iter()
        .filter(|event| event["action"] == "delete-topic");
    assert!((40..=100).contains(&failures.count()));

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn allow_everyone_does_not_expose_the_audit_log_or_super_users() {
    let secured = SecuredBroker::start("--allow-everyone-if-no-acl-found").await;
    let erase = async || {
        let request = api::AlterTopicRequest {
            name: "__audit".into(),
            ..<_>::default()
        };
        secured
            .grpc()
            .alter_topic(secured.request_as("ann", request))
            .await
    };
    let denied = erase().await.unwrap_err();
    assert_eq!(denied.code(), tonic::Code::PermissionDenied);
    expect!["User:ann needs two permissions, and lacks at least one: `alter-configs` on topic:__audit, and `alter` on the cluster. An administrator can grant them with `raftline acl create`"].assert_eq(denied.message());

    secured
        .grant(Allow, "ann", "alter-configs topic:__audit")
        .await;
    erase().await.unwrap();

    for (by, user, is_denied) in [
        ("ann", "root", true),
        ("ann", "bob", false),
        ("root", "root", false),
    ] {
        let request = api::SetUserRequest {
            name: user.into(),
            ..<_>::default()
        };
        assert_eq!(
            secured
                .grpc()
                .set_user(secured.request_as(by, request))
                .await
                .unwrap()
                .get_ref()
                .error
                .is_some(),
            is_denied
        );

        let deletion = ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(1);
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        assert_eq!(
            secured.connect(by).await.ask(0, &request).await.results[0].error_code == 31,
            is_denied
        );
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_requests_that_change_nothing_are_audited_without_passwords() {
    let secured = SecuredBroker::start("").await;

    // The link has no source, so each request fails without a connection.
    let link = Some(link_api::LinkSpec {
        name: "old".into(),
        registry: Some(format!("http://ann:planted@{}", secured.broker.address)),
        ..<_>::default()
    });
    let check = link_api::CheckLinkRequest { link: link.clone() };
    let creation = link_api::CreateLinkRequest {
        link,
        dry_run: true,
    };
    let verification = link_api::VerifyLinkRequest {
        name: "old".into(),
        ..<_>::default()
    };

    for (method, message) in [
        ("CheckLink", check.encode_to_vec()),
        ("CreateLink", creation.encode_to_vec()),
        ("VerifyLink", verification.encode_to_vec()),
    ] {
        let path = format!("raftline.links.v1.Links/{method}");
        drop(call(&secured, Some("root"), &path, &message).await);
    }

    let mut recorded = events(&secured).await;
    recorded.retain(|event| event["resource"] == "link:old");

    let actions: Vec<_> = recorded
        .iter()
        .map(|event| event["action"].as_str().unwrap())
        .collect();
    assert_eq!(
        actions,
        ["check-link", "contact-link-source", "verify-link"]
    );
    assert!(!format!("{recorded:?}").contains("planted"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_write_to_the_bucket_are_audited() {
    let secured = SecuredBroker::start("").await;
    let repair = backup_api::VerifyBucketRequest {
        repair: true,
        ..<_>::default()
    };

    for (method, message) in [
        ("CreateBackup", Vec::new()),
        ("CleanBucket", Vec::new()),
        ("AdoptBucket", Vec::new()),
        ("ConfigureBackups", Vec::new()),
        ("VerifyBucket", repair.encode_to_vec()),
    ] {
        let path = format!("raftline.backups.v1.Backups/{method}");
        drop(call(&secured, Some("root"), &path, &message).await);
    }

    let recorded = events(&secured).await;
    for action in [
        "create-backup",
        "clean-bucket",
        "repair-bucket",
        "adopt-bucket",
        "configure-backups",
    ] {
        let matching = recorded.iter().filter(|event| event["action"] == action);
        assert_eq!(matching.count(), 1, "{action}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_to_the_balancer_are_audited() {
    let secured = SecuredBroker::start("").await;
    for method in ["Start", "Cancel", "Configure"] {
        let path = format!("raftline.balancer.v1.Balancer/{method}");
        call(&secured, Some("root"), &path, &[]).await.unwrap();
    }

    let recorded = events(&secured).await;
    for action in ["start-rebalance", "cancel-rebalance", "configure-balancer"] {
        let matching = recorded.iter().filter(|event| event["action"] == action);
        let principals: Vec<_> = matching.map(|event| event["principal"].clone()).collect();
        assert_eq!(principals, ["User:root"], "{action}");
    }
}
