//! Tests the permissions of every Kafka API and gRPC method. Each is tried in four ways: without a login,
//! without permissions, with exactly the permissions that Kafka specifies, and with every permission except one that is
//! required. The lists of APIs come from the server's own definitions, so a new API fails this test until it has an
//! entry here.

use super::SecuredBroker;
use crate::common::batch;
use crate::kafka::client::{Connection, fetch, name, only_fetched, produce, text};
use crate::kafka::extended_versions::{commit, committed};
use crate::kafka::gate::methods;
use crate::kafka::samples::samples;
use kafka_protocol::messages as m;
use prost::Message;
use raftline_kafka::api::Api;
use raftline_proto::access::Permission::{Allow, Deny};
use raftline_proto::api as pb;
use raftline_wait::eventually_async;
use tokio_stream::StreamExt;
use tower::ServiceExt;

pub(super) const SCHEMA: &str = r#"{"schema": "\"int\""}"#;

/// Starts a secured broker with the subject `t-value` and the group `g`, which has offsets for `t` and `hidden`.
pub(super) async fn start_with_resources() -> SecuredBroker {
    let secured = SecuredBroker::start("--audit=false").await;
    secured.create("hidden").await;
    let commit = pb::CommitOffsetsRequest {
        group: "g".into(),
        offsets: vec![offset("t"), offset("hidden")],
        ..<_>::default()
    };

    // Retry until the coordinators have started.
    eventually_async("the commit", async || {
        secured
            .grpc()
            .commit_offsets(secured.request_as("root", commit.clone()))
            .await
            .ok()
            .filter(|it| *it.get_ref() == <_>::default())
    })
    .await;

    eventually_async("the list of groups", async || {
        secured
            .grpc()
            .list_consumer_groups(secured.request_as("root", <_>::default()))
            .await
            .ok()
            .filter(|it| it.get_ref().error.is_none())
    })
    .await;
    assert!(
        secured
            .http(
                &secured.bearer("root"),
                "POST /subjects/t-value/versions",
                SCHEMA
            )
            .await
            .contains(r#""id":1"#)
    );

    crate::kafka::transactions::init(&mut secured.connect("root").await, "x").await;
    secured
}

fn offset(topic: &str) -> pb::CommittedOffset {
    pb::CommittedOffset {
        topic: topic.into(),
        offset: Some(0),
        ..<_>::default()
    }
}

/// Creates the users for testing the permissions in `rights`. Returns each user with the permission that it lacks, if
/// any. In `rights`, `|` separates alternative permissions.
pub(super) async fn users<'a>(
    secured: &SecuredBroker,
    rights: &'a str,
) -> Vec<(String, Option<&'a str>)> {
    let mut users = vec![("nobody".to_owned(), rights.split_terminator(", ").next())];
    for enough in rights.split_terminator(" | ") {
        secured.grant(Allow, enough, enough).await;
        users.push((enough.to_owned(), None));
    }

    for right in rights.split_terminator(", ") {
        let user = format!("all but {right}");
        secured
            .grant(
                Allow,
                &user,
                "all topic:*, all group:*, all transactional-id:*, all cluster",
            )
            .await;

        secured
            .grant(Deny, &user, &right.replace(" | ", ", "))
            .await;
        users.push((user, Some(right)));
    }

    users
}

const fn kafka_permissions(api: Api) -> &'static str {
    use Api::*;

    match api {
        ApiVersions | SaslHandshake | SaslAuthenticate | DescribeCluster => "",
        Produce => "write topic:t",
        InitProducerId => "idempotent-write cluster | write topic:*",
        AddPartitionsToTxn => "write transactional-id:x, write topic:t",
        AddOffsetsToTxn => "write transactional-id:x, read group:g",
        TxnOffsetCommit => "write transactional-id:x, read group:g, read topic:t",
        EndTxn => "write transactional-id:x",
        DescribeTransactions | ListTransactions => "describe transactional-id:x",
        Fetch | DescribeProducers => "read topic:t",
        ListOffsets | Metadata | OffsetForLeaderEpoch | DescribeTopicPartitions => {
            "describe topic:t"
        }
        CreateTopics => "create topic:t | create cluster",
        DeleteTopics => "delete topic:gone | delete cluster",
        DeleteRecords => "delete topic:t",
        CreatePartitions => "alter topic:t",
        DescribeConfigs => "describe-configs topic:t",
        AlterConfigs | IncrementalAlterConfigs => "alter-configs topic:t",
        OffsetCommit | ShareFetch | AlterShareGroupOffsets => "read group:g, read topic:t",
        OffsetFetch | DescribeShareGroupOffsets => "describe group:g, describe topic:t",
        OffsetDelete | DeleteShareGroupOffsets => "delete group:g, read topic:t",
        JoinGroup | Heartbeat | LeaveGroup | SyncGroup | ShareAcknowledge => "read group:g",
        ConsumerGroupHeartbeat | ShareGroupHeartbeat => "read group:g, describe topic:t",
        FindCoordinator | DescribeGroups | ConsumerGroupDescribe | ShareGroupDescribe => {
            "describe group:g"
        }
        ListGroups => "describe group:g | describe cluster",
        DeleteGroups => "delete group:gone",
        DescribeAcls
        | DescribeLogDirs
        | DescribeQuorum
        | ListPartitionReassignments
        | DescribeUserScramCredentials => "describe cluster",
        CreateAcls
        | DeleteAcls
        | ElectLeaders
        | AlterPartitionReassignments
        | AlterUserScramCredentials
        | WriteTxnMarkers
        | UpdateFeatures
        | UnregisterBroker => "alter cluster",
        DescribeClientQuotas | ListConfigResources => "describe-configs cluster",
        AlterClientQuotas => "alter-configs cluster",
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kafka_api_requires_its_permissions() {
    let secured = start_with_resources().await;
    let all = samples(secured.connect("root").await.topic_id("t").await);
    for versions in all.chunk_by(|one, next| one.api == next.api) {
        let api = versions[0].api;
        let users = users(&secured, kafka_permissions(api)).await;
        for sample in versions {
            let answered = sample
                .ask(&mut Connection::open(&secured.kafka("sasl")).await)
                .await;
            assert_eq!(
                answered.is_some(),
                matches!(api, Api::ApiVersions | Api::SaslHandshake),
                "{api} without a login"
            );

            let mut connections = vec![(
                "anonymous",
                users[0].1,
                Connection::open(&secured.kafka("open")).await,
            )];
            for (user, lacking) in &users {
                connections.push((user, *lacking, secured.connect(user).await));
            }

            for (user, lacking, mut connection) in connections {
                let said = sample.ask(&mut connection).await.unwrap();
                let found = match api {
                    Api::ListTransactions => {
                        (!said.contains(r#""x""#)).then_some("transactional-id")
                    }
                    Api::ListGroups => (!said.contains(r#""g""#)).then_some("group"),
                    _ => [
                        (29, "topic"),
                        (30, "group"),
                        (31, "cluster"),
                        (53, "transactional-id"),
                    ]
                    .into_iter()
                    .find_map(|(code, of)| {
                        said.contains(&format!("error_code: {code}")).then_some(of)
                    }),
                };

                let expected = lacking.and_then(|right| right.split([' ', ':']).nth(1));
                assert_eq!(
                    found, expected,
                    "{api} version {} by `{user}`: {said}",
                    sample.version
                );
            }
        }
    }

    secured.stop().await;
}

/// Returns the permissions that a gRPC method needs, and an encoded request for it.
fn grpc_permissions(method: &str) -> (&'static str, Vec<u8>) {
    macro_rules! request {
        ($type:ident $(, $field:ident: $value:expr)*) => {{
            let mut request = pb::$type::default();
            $(request.$field = $value.into();)*
            request.encode_to_vec()
        }};
    }

    let of_t = || {
        [pb::TopicPartitions {
            topic: "t".into(),
            partitions: vec![0],
        }]
    };

    let naming = || pb::SchemaText {
        references: vec![pb::SchemaReference {
            subject: "named".into(),
            ..<_>::default()
        }],
        ..<_>::default()
    };

    match method {
        "Authenticate" | "Check" | "Watch" => ("", Vec::new()),
        "Produce" | "TraceProduce" => ("write topic:t", request!(ProduceRequest, topic: "t")),
        "ProduceAt" => {
            let produce = pb::ProduceRequest {
                topic: "t".into(),
                ..<_>::default()
            };
            (
                "write topic:t",
                request!(ProduceAtRequest, produce: produce),
            )
        }
        "InitProducer" => (kafka_permissions(Api::InitProducerId), Vec::new()),
        "Fetch" | "Subscribe" => ("read topic:t", request!(FetchRequest, topic: "t")),
        "ListOffset" => ("describe topic:t", request!(ListOffsetRequest, topic: "t")),
        "Metadata" => (
            "describe topic:t",
            request!(MetadataRequest, topics: ["t".to_owned()]),
        ),
        "DescribeTopic" => (
            "describe topic:t",
            request!(DescribeTopicRequest, name: "t"),
        ),
        "CreateTopic" => (
            kafka_permissions(Api::CreateTopics),
            request!(CreateTopicRequest, name: "t"),
        ),
        "DeleteRecords" => ("delete topic:t", request!(DeleteRecordsRequest, topic: "t")),
        "HoldHeartbeat" => ("read group:g", request!(HoldHeartbeatRequest, group: "g")),
        "DeleteTopic" => (
            kafka_permissions(Api::DeleteTopics),
            request!(DeleteTopicRequest, name: "gone"),
        ),
        "AlterTopic" => (
            "alter-configs topic:t",
            request!(AlterTopicRequest, name: "t"),
        ),
        "AddPartitions" => ("alter topic:t", request!(AddPartitionsRequest, name: "t")),
        "ListConsumerGroups" => (kafka_permissions(Api::ListGroups), Vec::new()),
        "DescribeConsumerGroup" => (
            "describe group:g",
            request!(DescribeConsumerGroupRequest, group: "g"),
        ),
        "ConsumerGroupHeartbeat" => (
            kafka_permissions(Api::ConsumerGroupHeartbeat),
            request!(ConsumerGroupHeartbeatRequest, group: "g", subscribed_topics: ["t".to_owned()]),
        ),
        "CommitOffsets" => (
            kafka_permissions(Api::OffsetCommit),
            request!(CommitOffsetsRequest, group: "g", offsets: [offset("t")]),
        ),
        "FetchOffsets" => (
            kafka_permissions(Api::OffsetFetch),
            request!(FetchOffsetsRequest, group: "g", partitions: of_t()),
        ),
        "DeleteOffsets" => (
            kafka_permissions(Api::OffsetDelete),
            request!(DeleteOffsetsRequest, group: "g", partitions: of_t()),
        ),
        "InitTransactions" => (
            "write transactional-id:x",
            request!(InitTransactionsRequest, transactional_id: "x"),
        ),
        "EndTransaction" => (
            "write transactional-id:x",
            request!(EndTransactionRequest, transactional_id: "x"),
        ),
        "AbortTransaction" => (
            "write transactional-id:x",
            request!(AbortTransactionRequest, transactional_id: "x"),
        ),
        "CommitTransactionOffsets" => {
            let commit = pb::CommitOffsetsRequest {
                group: "g".into(),
                offsets: vec![offset("t")],
                ..<_>::default()
            };
            (
                kafka_permissions(Api::TxnOffsetCommit),
                request!(CommitTransactionOffsetsRequest, transactional_id: "x", commit: commit),
            )
        }
        "DescribeTransaction" => (
            "describe transactional-id:x",
            request!(DescribeTransactionRequest, transactional_id: "x"),
        ),
        "ListTransactions" => ("describe transactional-id:x", Vec::new()),
        "DescribeProducers" => (
            "read topic:t",
            request!(DescribeProducersRequest, topic: "t"),
        ),
        "AbortPartitionTransaction" => ("alter cluster", Vec::new()),
        "DeleteConsumerGroup" => (
            "delete group:gone",
            request!(DeleteConsumerGroupRequest, group: "gone"),
        ),
        "RegisterSchema" => (
            "write topic:t, describe topic:named",
            request!(RegisterSchemaRequest, subject: "t-value", schema: naming()),
        ),
        "CheckSchema" => (
            "describe topic:t, describe topic:named",
            request!(CheckSchemaRequest, subject: "t-value", schema: naming()),
        ),
        "GetSchema" => ("describe topic:t", request!(GetSchemaRequest, id: 1_u32)),
        "ListSubjects" => ("describe topic:t", Vec::new()),
        "DeleteSchema" => (
            "delete topic:gone",
            request!(DeleteSchemaRequest, subject: "gone-key"),
        ),
        "DescribeSubject" => (
            "describe-configs topic:t",
            request!(DescribeSubjectRequest, subject: "t-value"),
        ),
        "AlterSubject" => (
            "alter-configs topic:t",
            request!(AlterSubjectRequest, subject: "t-value"),
        ),
        "NodeStatus" | "ReadMetrics" | "ListUsers" | "ListAcls" | "TestAcl"
        | "ListTableBindings" => ("describe cluster", Vec::new()),
        "ListQuotas" | "GetLogLevel" => ("describe-configs cluster", Vec::new()),
        "CordonBroker" | "PrioritizeBroker" | "AlterQuotas" | "SetLogLevel" => {
            ("alter-configs cluster", Vec::new())
        }
        "MovePartition" | "Transfer" | "TrustClock" | "FinalizeUpgrade" | "RemoveBroker"
        | "CountVoters" | "SnapshotMetadata" | "RecoverPartition" | "RecoverMetadata"
        | "SetUser" | "ReadDiagnostics" | "AlterAcls" | "ListClients" | "BindTable" => {
            ("alter cluster", Vec::new())
        }
        _ => panic!("add the permissions that {method} needs"),
    }
}

/// Calls a method. Returns the status code if the call fails at once, and otherwise the first reply.
pub(super) async fn call(
    secured: &SecuredBroker,
    user: Option<&str>,
    method: &str,
    message: &[u8],
) -> Result<String, tonic::Code> {
    let address = format!("http://{}", secured.broker.address);
    let channel = tonic::transport::Endpoint::from_shared(address.clone())
        .unwrap()
        .connect()
        .await
        .unwrap();

    let body = axum::body::Body::from([&[0][..], &crate::kafka::client::sized(message)].concat());
    let mut request = hyper::Request::post(format!("{address}/{method}"))
        .header("content-type", "application/grpc");
    if let Some(user) = user {
        request = request.header("authorization", secured.bearer(user));
    }

    let answer = channel
        .clone()
        .oneshot(request.body(tonic::body::Body::new(body)).unwrap())
        .await
        .unwrap();
    if let Some(status) = tonic::Status::from_header_map(answer.headers()) {
        return Err(status.code());
    }

    let first = axum::body::Body::new(answer.into_body())
        .into_data_stream()
        .next()
        .await;
    Ok(String::from_utf8_lossy(&first.transpose().unwrap().unwrap_or_default()).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_grpc_method_requires_its_permissions() {
    let secured = start_with_resources().await;
    let health = ["Check", "Watch"].map(|method| format!("grpc.health.v1.Health/{method}"));
    for path in methods(include_str!("../../../../../../proto/proto/api.proto"))
        .iter()
        .chain(&health)
    {
        let method = path.rsplit('/').next().unwrap();
        let (rights, message) = grpc_permissions(method);
        let refused = call(&secured, None, path, &message).await.err();
        assert_eq!(
            refused,
            (!rights.is_empty()).then_some(tonic::Code::Unauthenticated),
            "{method} without a login"
        );

        for (user, lacking) in users(&secured, rights).await {
            let said = call(&secured, Some(&user), path, &message).await;
            let is_denied = match (&said, method) {
                (Err(tonic::Code::PermissionDenied), _) => true,
                (Err(code), _) => panic!("{method} by `{user}`: {code}"),
                (Ok(said), "ListConsumerGroups") => !said.contains("Empty"),
                (Ok(said), "ListTransactions") => !said.contains("Empty"),
                (Ok(said), "ListSubjects") => !said.contains("t-value"),
                (Ok(said), _) => said.contains("lacks the permission"),
            };
            assert_eq!(
                is_denied,
                lacking.is_some(),
                "{method} by `{user}`: {said:?}"
            );
        }
    }

    let large = pb::FetchOffsetsRequest {
        group: "g".repeat(5 << 20),
        partitions: Vec::new(),
        require_stable: false,
    };
    assert!(
        secured
            .grpc()
            .fetch_offsets(secured.request_as("nobody", large))
            .await
            .unwrap_err()
            .message()
            .contains("length limit")
    );

    let by_subject = pb::GetSchemaRequest {
        subject: "t-value".into(),
        ..<_>::default()
    };
    assert_eq!(
        secured
            .grpc()
            .get_schema(secured.request_as("nobody", by_subject))
            .await
            .unwrap_err()
            .code(),
        tonic::Code::PermissionDenied
    );

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_permission_lets_a_client_call_peer_methods() {
    for flags in [
        "",
        "--peer-tls=plaintext --acls=off",
        "--peer-tls=optional --grpc=optional+sasl://#",
    ] {
        let secured = SecuredBroker::start(flags).await;
        // With ACLs off, every client has all permissions.
        if !flags.contains("--acls=off") {
            secured.grant(Allow, "*", "all cluster").await;
        }

        for path in methods(include_str!("../../../../../../proto/proto/peer.proto")) {
            for user in [None, Some("ann"), Some("root")] {
                assert_eq!(
                    call(&secured, user, &path, &[]).await,
                    Err(tonic::Code::Unauthenticated),
                    "{path} by {user:?} with {flags}"
                );
            }
        }

        secured.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_without_describe_permission_are_hidden() {
    let secured = start_with_resources().await;
    secured
        .grant(
            Allow,
            "ann",
            "write topic:t, describe group:g, describe topic:new",
        )
        .await;

    let id = secured.connect("root").await.topic_id("hidden").await;
    let mut ann = secured.connect("ann").await;
    let all = ann
        .ask(
            12,
            &m::MetadataRequest::default()
                .with_topics(None)
                .with_include_topic_authorized_operations(true),
        )
        .await;
    assert_eq!(all.topics[0].topic_authorized_operations, 1 << 4 | 1 << 8);

    let offsets = pb::FetchOffsetsRequest {
        group: "g".into(),
        partitions: Vec::new(),
        require_stable: false,
    };

    for said in [
        format!("{all:?}"),
        format!(
            "{:?}",
            ann.ask(0, &m::DescribeTopicPartitionsRequest::default())
                .await
        ),
        format!(
            "{:?}",
            ann.ask(
                7,
                &m::OffsetFetchRequest::default()
                    .with_group_id(text("g").into())
                    .with_topics(None)
            )
            .await
        ),
        format!(
            "{:?}",
            secured
                .grpc()
                .metadata(secured.request_as("ann", <_>::default()))
                .await
        ),
        format!(
            "{:?}",
            secured
                .grpc()
                .fetch_offsets(secured.request_as("ann", offsets))
                .await
        ),
    ] {
        assert!(
            said.contains(r#""t""#) && !said.contains("hidden") && !said.contains("__consumer"),
            "{said}"
        );
    }

    let named = |topic: Option<&str>| {
        m::metadata_request::MetadataRequestTopic::default().with_name(topic.map(name))
    };
    let asked = vec![
        named(None).with_topic_id(id),
        named(Some("hidden")),
        named(Some("missing")),
        named(Some("new")),
    ];
    let told = ann
        .ask(12, &m::MetadataRequest::default().with_topics(Some(asked)))
        .await
        .topics;

    assert!(
        told.iter().all(|topic| topic.error_code == 29)
            && told[0].name.is_none()
            && told[1].topic_id.is_nil(),
        "{told:?}"
    );

    secured
        .http(
            &secured.bearer("root"),
            "POST /subjects/:.hidden:x/versions",
            SCHEMA,
        )
        .await;

    for (user, is_told) in [("root", true), ("ann", false)] {
        assert_eq!(
            secured
                .http(&secured.bearer(user), "GET /contexts", "")
                .await
                .contains("hidden"),
            is_told
        );
    }

    secured.grant(Allow, "ann", "read group:r").await;
    let joining = m::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("r").into())
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(9000);
    let joining = joining
        .with_subscribed_topic_regex(Some(text(".*")))
        .with_topic_partitions(Some(Vec::new()));
    let joined = eventually_async("an assignment", async || {
        Some(ann.ask(1, &joining).await).filter(|it| {
            it.assignment
                .as_ref()
                .is_some_and(|it| !it.topic_partitions.is_empty())
        })
    })
    .await;

    assert_eq!(joined.assignment.unwrap().topic_partitions.len(), 1);
    let beat = pb::ConsumerGroupHeartbeatRequest {
        group: "r".into(),
        member_id: "m".into(),
        member_epoch: joined.member_epoch,
        rebalance_timeout_ms: 9000,
        ..<_>::default()
    };
    assert_eq!(
        secured
            .grpc()
            .consumer_group_heartbeat(secured.request_as("ann", beat))
            .await
            .unwrap()
            .into_inner()
            .assignment
            .len(),
        1
    );

    let mut both = produce(-1, "hidden", 0, batch(0, &["a"]));
    both.topic_data
        .extend(produce(-1, "t", 0, batch(0, &["a"])).topic_data);

    let codes = |answer: m::ProduceResponse| {
        answer
            .responses
            .iter()
            .map(|topic| topic.partition_responses[0].error_code)
            .collect::<Vec<_>>()
    };
    assert_eq!(codes(ann.ask(9, &both).await), [29, 0]);
    assert_eq!(
        codes(
            ann.ask(9, &both.with_transactional_id(Some(text("x").into())))
                .await
        ),
        [53, 53]
    );

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acl_applies_only_to_its_hosts_and_until_it_is_revoked() {
    let secured = SecuredBroker::start("").await;
    secured.grant(Allow, "ann", "read topic:t").await;
    let mut ann = secured.connect("ann").await;
    let session = ann
        .ask(
            12,
            &fetch("t", &[(0, 0, 100)])
                .with_max_wait_ms(0)
                .with_session_epoch(0),
        )
        .await;

    let from = Some(pb::fetch_request::From::Start(true));
    let request = secured.request_as(
        "ann",
        pb::FetchRequest {
            topic: "t".into(),
            from,
            ..<_>::default()
        },
    );

    let mut subscription = secured
        .grpc()
        .subscribe(request)
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        (
            only_fetched(session.clone()).error_code,
            subscription.message().await.unwrap().unwrap().error
        ),
        (0, None)
    );

    let mut elsewhere = Connection::open_from("127.0.0.2", &secured.kafka("sasl")).await;
    elsewhere.log_in_with_token(&secured.bearer("ann")).await;
    assert_eq!(elsewhere.fetch(12, "t", 0, 0).await.error_code, 29);

    secured.grant(Deny, "*", "read topic:*").await;

    // Check this first: any new ACL query would clear the cached decisions anyway.
    assert_eq!(ann.fetch(12, "t", 0, 0).await.error_code, 29);
    secured
        .connect("root")
        .await
        .produce(9, "t", 0, batch(0, &["a"]))
        .await;

    let next = m::FetchRequest::default()
        .with_session_id(session.session_id)
        .with_session_epoch(1);
    assert_eq!(only_fetched(ann.ask(12, &next).await).error_code, 29);
    assert_eq!(
        subscription
            .message()
            .await
            .unwrap()
            .unwrap()
            .error
            .unwrap()
            .code(),
        pb::ErrorCode::NotAuthorized
    );

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn allow_everyone_opens_uncovered_resources_but_not_the_audit_log() {
    let secured = SecuredBroker::start("--allow-everyone-if-no-acl-found").await;
    let mut ann = secured.connect("ann").await;
    assert_eq!(
        (
            ann.described("t").await.error_code,
            ann.described("__audit").await.error_code
        ),
        (0, 29)
    );

    secured.grant(Allow, "bob", "write topic:t").await;
    assert_eq!(ann.described("t").await.error_code, 29);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_fetch_waits_end_with_their_permission() {
    let secured = SecuredBroker::start("").await;
    secured.grant(Allow, "ann", "read topic:t").await;
    let mut ann = secured.connect("ann").await;
    let request = fetch("t", &[(0, 0, 100)]).with_max_wait_ms(20);
    for _ in 0..2 {
        assert_eq!(only_fetched(ann.ask(12, &request).await).error_code, 0);
    }

    secured.grant(Deny, "*", "read topic:*").await;
    assert_eq!(only_fetched(ann.ask(12, &request).await).error_code, 29);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_link_method_requires_its_permissions() {
    let secured = start_with_resources().await;
    let verification = raftline_proto::link_api::VerifyLinkRequest {
        topic: "t".into(),
        ..<_>::default()
    };

    for path in methods(include_str!("../../../../../../proto/proto/links.proto")) {
        let (permissions, message) = match path.rsplit('/').next().unwrap() {
            "ListLinks" | "DescribeLink" => ("describe cluster", Vec::new()),
            "VerifyLink" => ("alter cluster, read topic:t", verification.encode_to_vec()),
            _ => ("alter cluster", Vec::new()),
        };

        assert_status_requires(&secured, &path, &message, permissions).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_backup_method_requires_its_permissions() {
    let secured = start_with_resources().await;
    let restore = raftline_proto::backup_api::RestoreTopicRequest {
        topic: "t".into(),
        new_name: "copy".into(),
        ..<_>::default()
    };

    for path in methods(include_str!("../../../../../../proto/proto/backups.proto")) {
        let (permissions, message) = match path.rsplit('/').next().unwrap() {
            "ListBackups"
            | "DescribeBackup"
            | "DescribeBucket"
            | "DescribeTopicRestore"
            | "DescribeBackupSettings" => ("describe cluster", Vec::new()),
            "RestoreTopic" => ("alter cluster, read topic:t", restore.encode_to_vec()),
            _ => ("alter cluster", Vec::new()),
        };

        assert_status_requires(&secured, &path, &message, permissions).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_balancer_method_requires_its_permissions() {
    let secured = start_with_resources().await;
    let describe = raftline_proto::balancer_api::DescribeRequest {
        topic: "t".into(),
        moves_max: None,
    };

    for path in methods(include_str!("../../../../../../proto/proto/balancer.proto")) {
        let (permissions, message) = match path.rsplit('/').next().unwrap() {
            "Describe" => (
                "describe cluster, describe topic:t",
                describe.encode_to_vec(),
            ),
            "Plan" => ("describe cluster", Vec::new()),
            _ => ("alter cluster", Vec::new()),
        };

        assert_status_requires(&secured, &path, &message, permissions).await;
    }
}

/// Checks the permissions of a method that reports a denial as its gRPC status.
async fn assert_status_requires(
    secured: &SecuredBroker,
    path: &str,
    message: &[u8],
    permissions: &str,
) {
    let anonymous = call(secured, None, path, message).await;
    assert_eq!(anonymous, Err(tonic::Code::Unauthenticated), "{path}");

    for (user, lacking) in users(secured, permissions).await {
        let outcome = call(secured, Some(&user), path, message).await;
        let is_denied = outcome == Err(tonic::Code::PermissionDenied);
        assert_eq!(
            is_denied,
            lacking.is_some(),
            "{path} by `{user}`: {outcome:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_by_topic_id_need_the_permissions_of_the_topics_name() {
    let secured = start_with_resources().await;
    secured
        .grant(Allow, "ann", "read group:g, read topic:t")
        .await;
    let mut root = secured.connect("root").await;
    let mut ann = secured.connect("ann").await;

    for (topic, code, offset) in [("t", 0, 7), ("hidden", 29, -1)] {
        let id = root.topic_id(topic).await;
        assert_eq!(commit(&mut ann, id).await, code);
        assert_eq!(committed(&mut ann, id).await, (code, offset));
        assert_eq!(commit(&mut secured.connect("nobody").await, id).await, 30);
    }

    secured.stop().await;
}
