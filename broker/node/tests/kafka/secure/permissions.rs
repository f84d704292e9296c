//! Tests the permissions of every Kafka API, gRPC method and HTTP route. Each is tried in four ways: without a login,
//! without permissions, with exactly the permissions that Kafka specifies, and with every permission except one that is
//! required. The lists of APIs come from the server's own definitions, so a new API fails this test until it has an
//! entry here.

use super::{SecuredBroker, until};
use crate::client::{Connection, fetch, name, only_fetched, produce, text};
use crate::common::batch;
use crate::gate::methods;
use crate::samples::samples;
use kafka_protocol::messages as m;
use prost::Message;
use raftline_kafka::api::Api;
use raftline_proto::access::Permission::{Allow, Deny};
use raftline_proto::api as pb;
use tokio_stream::StreamExt;
use tower::ServiceExt;

const SCHEMA: &str = r#"{"schema": "\"int\""}"#;

/// Starts a secured broker with the subject `t-value` and the group `g`, which has offsets for `t` and `hidden`.
async fn start_with_resources() -> SecuredBroker {
    let secured = SecuredBroker::start("--audit=false").await;
    secured.create("hidden").await;
    let commit = pb::CommitOffsetsRequest {
        group: "g".into(),
        offsets: vec![offset("t"), offset("hidden")],
        ..<_>::default()
    };
    // Retry until the coordinators have started.
    until(async || {
        secured
            .grpc()
            .commit_offsets(secured.request_as("root", commit.clone()))
            .await
            .ok()
            .filter(|it| *it.get_ref() == <_>::default())
    })
    .await;
    until(async || {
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
            .http(&secured.bearer("root"), "POST /subjects/t-value/versions", SCHEMA)
            .await
            .contains(r#""id":1"#)
    );
    crate::transactions::init(&mut secured.connect("root").await, "x").await;
    secured
}

fn offset(topic: &str) -> pb::CommittedOffset {
    pb::CommittedOffset { topic: topic.into(), offset: Some(0), ..<_>::default() }
}

/// Creates the users for testing the permissions in `rights`. Returns each user with the permission that it lacks, if
/// any. In `rights`, `|` separates alternative permissions.
async fn users<'a>(secured: &SecuredBroker, rights: &'a str) -> Vec<(String, Option<&'a str>)> {
    let mut users = vec![("nobody".to_owned(), rights.split_terminator(", ").next())];
    for enough in rights.split_terminator(" | ") {
        secured.grant(Allow, enough, enough).await;
        users.push((enough.to_owned(), None));
    }
    for right in rights.split_terminator(", ") {
        let user = format!("all but {right}");
        secured.grant(Allow, &user, "all topic:*, all group:*, all transactional-id:*, all cluster").await;
        secured.grant(Deny, &user, &right.replace(" | ", ", ")).await;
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
        ListOffsets | Metadata | OffsetForLeaderEpoch | DescribeTopicPartitions => "describe topic:t",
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
        FindCoordinator | DescribeGroups | ConsumerGroupDescribe | ShareGroupDescribe => "describe group:g",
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
            let answered = sample.ask(&mut Connection::open(&secured.kafka("sasl")).await).await;
            assert_eq!(
                answered.is_some(),
                matches!(api, Api::ApiVersions | Api::SaslHandshake),
                "{api} without a login"
            );
            let mut connections =
                vec![("anonymous", users[0].1, Connection::open(&secured.kafka("open")).await)];
            for (user, lacking) in &users {
                connections.push((user, *lacking, secured.connect(user).await));
            }
            for (user, lacking, mut connection) in connections {
                let said = sample.ask(&mut connection).await.unwrap();
                let found = match api {
                    Api::ListTransactions => (!said.contains(r#""x""#)).then_some("transactional-id"),
                    Api::ListGroups => (!said.contains(r#""g""#)).then_some("group"),
                    _ => [(29, "topic"), (30, "group"), (31, "cluster"), (53, "transactional-id")]
                        .into_iter()
                        .find_map(|(code, of)| said.contains(&format!("error_code: {code}")).then_some(of)),
                };
                let expected = lacking.and_then(|right| right.split([' ', ':']).nth(1));
                assert_eq!(found, expected, "{api} version {} by `{user}`: {said}", sample.version);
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
    let of_t = || [pb::TopicPartitions { topic: "t".into(), partitions: vec![0] }];
    let naming = || pb::SchemaText {
        references: vec![pb::SchemaReference { subject: "named".into(), ..<_>::default() }],
        ..<_>::default()
    };
    match method {
        "Authenticate" | "Check" | "Watch" => ("", Vec::new()),
        "Produce" | "TraceProduce" => ("write topic:t", request!(ProduceRequest, topic: "t")),
        "ProduceAt" => {
            let produce = pb::ProduceRequest { topic: "t".into(), ..<_>::default() };
            ("write topic:t", request!(ProduceAtRequest, produce: produce))
        }
        "InitProducer" => (kafka_permissions(Api::InitProducerId), Vec::new()),
        "Fetch" | "Subscribe" => ("read topic:t", request!(FetchRequest, topic: "t")),
        "ListOffset" => ("describe topic:t", request!(ListOffsetRequest, topic: "t")),
        "Metadata" => ("describe topic:t", request!(MetadataRequest, topics: ["t".to_owned()])),
        "DescribeTopic" => ("describe topic:t", request!(DescribeTopicRequest, name: "t")),
        "CreateTopic" => (kafka_permissions(Api::CreateTopics), request!(CreateTopicRequest, name: "t")),
        "DeleteRecords" => ("delete topic:t", request!(DeleteRecordsRequest, topic: "t")),
        "HoldHeartbeat" => ("read group:g", request!(HoldHeartbeatRequest, group: "g")),
        "DeleteTopic" => (kafka_permissions(Api::DeleteTopics), request!(DeleteTopicRequest, name: "gone")),
        "AlterTopic" => ("alter-configs topic:t", request!(AlterTopicRequest, name: "t")),
        "AddPartitions" => ("alter topic:t", request!(AddPartitionsRequest, name: "t")),
        "ListConsumerGroups" => (kafka_permissions(Api::ListGroups), Vec::new()),
        "DescribeConsumerGroup" => ("describe group:g", request!(DescribeConsumerGroupRequest, group: "g")),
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
        "InitTransactions" => {
            ("write transactional-id:x", request!(InitTransactionsRequest, transactional_id: "x"))
        }
        "EndTransaction" => {
            ("write transactional-id:x", request!(EndTransactionRequest, transactional_id: "x"))
        }
        "AbortTransaction" => {
            ("write transactional-id:x", request!(AbortTransactionRequest, transactional_id: "x"))
        }
        "CommitTransactionOffsets" => {
            let commit =
                pb::CommitOffsetsRequest { group: "g".into(), offsets: vec![offset("t")], ..<_>::default() };
            (
                kafka_permissions(Api::TxnOffsetCommit),
                request!(CommitTransactionOffsetsRequest, transactional_id: "x", commit: commit),
            )
        }
        "DescribeTransaction" => {
            ("describe transactional-id:x", request!(DescribeTransactionRequest, transactional_id: "x"))
        }
        "ListTransactions" => ("describe transactional-id:x", Vec::new()),
        "DescribeProducers" => ("read topic:t", request!(DescribeProducersRequest, topic: "t")),
        "AbortPartitionTransaction" => ("alter cluster", Vec::new()),
        "DeleteConsumerGroup" => ("delete group:gone", request!(DeleteConsumerGroupRequest, group: "gone")),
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
        "DeleteSchema" => ("delete topic:gone", request!(DeleteSchemaRequest, subject: "gone-key")),
        "DescribeSubject" => {
            ("describe-configs topic:t", request!(DescribeSubjectRequest, subject: "t-value"))
        }
        "AlterSubject" => ("alter-configs topic:t", request!(AlterSubjectRequest, subject: "t-value")),
        "NodeStatus" | "ReadMetrics" | "ListUsers" | "ListAcls" | "TestAcl" => {
            ("describe cluster", Vec::new())
        }
        "ListQuotas" | "GetLogLevel" => ("describe-configs cluster", Vec::new()),
        "CordonBroker" | "PrioritizeBroker" | "AlterQuotas" | "SetLogLevel" => {
            ("alter-configs cluster", Vec::new())
        }
        "MovePartition" | "Transfer" | "TrustClock" | "FinalizeUpgrade" | "RemoveBroker" | "CountVoters"
        | "SnapshotMetadata" | "RecoverPartition" | "RecoverMetadata" | "SetUser" | "ReadDiagnostics"
        | "AlterAcls" | "ListClients" => ("alter cluster", Vec::new()),
        _ => panic!("add the permissions that {method} needs"),
    }
}

/// Calls a method. Returns the status code if the call fails at once, and otherwise the first reply.
async fn call(
    secured: &SecuredBroker,
    user: Option<&str>,
    method: &str,
    message: &[u8],
) -> Result<String, tonic::Code> {
    let address = format!("http://{}", secured.broker.address);
    let channel = tonic::transport::Endpoint::from_shared(address.clone()).unwrap().connect().await.unwrap();
    let body = axum::body::Body::from([&[0][..], &crate::client::sized(message)].concat());
    let mut request =
        hyper::Request::post(format!("{address}/{method}")).header("content-type", "application/grpc");
    if let Some(user) = user {
        request = request.header("authorization", secured.bearer(user));
    }
    let answer = channel.clone().oneshot(request.body(tonic::body::Body::new(body)).unwrap()).await.unwrap();
    if let Some(status) = tonic::Status::from_header_map(answer.headers()) {
        return Err(status.code());
    }
    let first = axum::body::Body::new(answer.into_body()).into_data_stream().next().await;
    Ok(String::from_utf8_lossy(&first.transpose().unwrap().unwrap_or_default()).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_grpc_method_requires_its_permissions() {
    let secured = start_with_resources().await;
    let health = ["Check", "Watch"].map(|method| format!("grpc.health.v1.Health/{method}"));
    for path in methods(include_str!("../../../../../proto/proto/api.proto")).iter().chain(&health) {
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
            assert_eq!(is_denied, lacking.is_some(), "{method} by `{user}`: {said:?}");
        }
    }
    let large =
        pb::FetchOffsetsRequest { group: "g".repeat(5 << 20), partitions: Vec::new(), require_stable: false };
    assert!(
        secured
            .grpc()
            .fetch_offsets(secured.request_as("nobody", large))
            .await
            .unwrap_err()
            .message()
            .contains("length limit")
    );
    let by_subject = pb::GetSchemaRequest { subject: "t-value".into(), ..<_>::default() };
    assert_eq!(
        secured.grpc().get_schema(secured.request_as("nobody", by_subject)).await.unwrap_err().code(),
        tonic::Code::PermissionDenied
    );
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_permission_lets_a_client_call_peer_methods() {
    for flags in ["", "--peer-tls=plaintext --acls=off", "--peer-tls=optional --grpc=optional+sasl://#"] {
        let secured = SecuredBroker::start(flags).await;
        secured.grant(Allow, "*", "all cluster").await;
        for path in methods(include_str!("../../../../../proto/proto/peer.proto")) {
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

/// One line per route: its API name, a request, and the permissions that it needs. A denied listing omits `t-value`
/// instead of failing.
const HTTP_PERMISSIONS: &str = "\
DescribeHealth GET /health/live
DescribeHealth GET /health/ready
DescribeHealth GET /health/safe-to-stop describe cluster
DescribeMetrics GET /metrics describe cluster
ConsoleFile GET /console
ConsoleFile GET /console/main.js
ConsoleSession GET /console/api/session
ConsoleLogIn PUT /console/api/session
ConsoleLogOut DELETE /console/api/session
ConsoleOverview GET /console/api/overview describe cluster
ConsoleTopics GET /console/api/topics?filter=hidden describe topic:hidden
ConsolePartitions GET /console/api/partitions?name=t describe topic:t
ConsoleRecords GET /console/api/records?name=t read topic:t
ConsoleTopicConfigs GET /console/api/topic-configs?name=t describe-configs topic:t
ConsoleBrokerConfigs GET /console/api/broker-configs describe-configs cluster
ConsoleGroups GET /console/api/groups describe group:g | describe cluster
ConsoleGroup GET /console/api/group?name=g describe group:g
ConsoleSubjects GET /console/api/subjects describe topic:t
ConsoleSubject GET /console/api/subject?name=t-value describe topic:t
ConsoleSchema GET /console/api/schema?number=1 describe topic:t
ConsoleUsers GET /console/api/users describe cluster
ConsoleAcls GET /console/api/acls describe cluster
ConsoleAlterTopic PUT /console/api/topic-configs?name=t alter-configs topic:t
ConsoleTransfer PUT /console/api/leader alter cluster
ConsoleTopic GET /console/api/topic?name=t describe topic:t
ConsoleCreateTopic PUT /console/api/topic?name=t create topic:t | create cluster
ConsoleDeleteTopic DELETE /console/api/topic?name=gone delete topic:gone | delete cluster
ConsoleAddPartitions PUT /console/api/partitions?name=t alter topic:t
ConsoleMessages GET /console/api/messages?name=t&ranges=0:0:1 read topic:t
ConsoleProduce PUT /console/api/records?name=t write topic:t
ConsoleDeleteRecords DELETE /console/api/records?name=t delete topic:t
ConsoleOffsets GET /console/api/offsets?name=t describe topic:t
ConsoleReaders GET /console/api/readers?name=t describe topic:t
ConsolePreviewReset GET /console/api/reset?name=g&topic=t describe group:g, describe topic:t
ConsoleResetOffsets PUT /console/api/reset?name=g read group:g
ConsoleDeleteGroup DELETE /console/api/group?name=gone delete group:gone
ConsoleSetUser PUT /console/api/users?name=gone alter cluster
ConsoleDeleteUser DELETE /console/api/users?name=gone alter cluster
ConsoleCreateAcl PUT /console/api/acls alter cluster
ConsoleDeleteAcl DELETE /console/api/acls alter cluster
ConsoleQuotas GET /console/api/quotas describe-configs cluster
ConsoleSetQuota PUT /console/api/quotas alter-configs cluster
ConsoleHistory GET /console/api/history describe cluster
ConsoleAlterBroker PUT /console/api/broker alter-configs cluster
ConsolePreviewDrain GET /console/api/drain describe cluster
ConsoleDrain PUT /console/api/drain alter cluster
ConsoleMoves GET /console/api/moves describe cluster
ConsoleCancelMove DELETE /console/api/moves alter cluster
ConsoleTransactions GET /console/api/transactions describe transactional-id:x
ConsoleTransaction GET /console/api/transaction?name=x describe transactional-id:x
ConsoleAbort DELETE /console/api/transaction?name=x write transactional-id:x
ConsoleShareGroups GET /console/api/share-groups?filter=workers describe group:workers | describe cluster
ConsoleShareGroup GET /console/api/share-group?name=missing describe group:missing
ConsoleDeleteShareGroup DELETE /console/api/share-group?name=gone delete group:gone
ConsoleTables GET /console/api/tables describe topic:table
ConsoleKeys GET /console/api/keys?name=table read topic:table
ConsoleLeases GET /console/api/leases?name=t read topic:t
ConsoleLocks GET /console/api/locks?name=t read topic:t
ConsoleRegisterSchema PUT /console/api/subjects/t-value write topic:t
ConsoleDeleteSubject DELETE /console/api/subjects/gone-key delete topic:gone
ConsoleDeleteVersion DELETE /console/api/subjects/gone/1 delete topic:gone
ConsoleCheckSchema PUT /console/api/subjects/t-value/check describe topic:t
ConsoleSetCompatibility PUT /console/api/subjects/t-value/config alter-configs topic:t
DescribeRegistry GET /
DescribeRegistry GET /v1/metadata/id
DescribeRegistry GET /v1/metadata/version
ListSchemaTypes GET /schemas/types
ListContexts GET /contexts
ListSchemas GET /schemas describe topic:t
ListSubjects GET /subjects describe topic:t
ListSchemaSubjects GET /schemas/ids/1/subjects describe topic:t
ListSchemaVersions GET /schemas/ids/1/versions describe topic:t
GetSchema GET /schemas/ids/1 describe topic:t
GetSchema GET /schemas/ids/1/schema describe topic:t
GetSchema GET /schemas/guids/GUID describe topic:t
ListSchemaIds GET /schemas/guids/GUID/ids describe topic:t
LookUpSchema POST /subjects/t-value describe topic:t
ListVersions GET /subjects/%74-value/versions describe topic:t
GetVersion GET /subjects/t-value/metadata describe topic:t
GetVersion GET /contexts/.x/subjects/t-value/versions/1 describe topic:t
GetVersion GET /subjects/:.:t-value/versions/1/schema describe topic:t
ListReferrers GET /subjects/t-value/versions/1/referencedby describe topic:t
CheckCompatibility POST /compatibility/subjects/t-value/versions describe topic:t
CheckCompatibility POST /compatibility/subjects/t-value/versions/1 describe topic:t
RegisterSchema POST /subjects/t-value/versions write topic:t
DeleteSubject DELETE /subjects/gone-key delete topic:gone
DeleteVersion DELETE /subjects/gone/versions/1 delete topic:gone
GetCompatibility GET /config describe-configs cluster
GetCompatibility GET /config/t-value describe-configs topic:t
SetCompatibility PUT /config alter-configs cluster
SetCompatibility PUT /config/t-value alter-configs topic:t
ResetCompatibility DELETE /config/:.x: alter-configs cluster
ResetCompatibility DELETE /config/t-value alter-configs topic:t
GetMode GET /mode describe-configs cluster
GetMode GET /mode/t-value describe-configs topic:t
SetMode PUT /mode/__GLOBAL alter-configs cluster
SetMode PUT /mode/t-value alter-configs topic:t
ResetMode DELETE /mode alter-configs cluster
ResetMode DELETE /mode/t-value alter-configs topic:t";

#[test]
fn permission_table_covers_every_http_route() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../api-http/src")).unwrap();
    // The crate root defines `serve` and declares no routes.
    let files = files.map(|file| file.unwrap().path()).filter(|path| !path.ends_with("lib.rs"));
    let sources: String = files.filter_map(|path| std::fs::read_to_string(path).ok()).collect();
    let named = sources.split(".serve(").skip(1).map(|call| {
        call.split('"').skip(1).step_by(2).find(|text| text.chars().all(char::is_alphabetic)).unwrap()
    });
    let mut lines: Vec<_> = HTTP_PERMISSIONS.lines().collect();
    for api in named {
        let at = lines.iter().position(|line| line.starts_with(&format!("{api} ")));
        lines.remove(at.unwrap_or_else(|| panic!("add the permissions that each route of {api} needs")));
    }
    assert_eq!(lines.len(), 6, "only the routes with an optional subject have two lines: {lines:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_http_route_requires_its_permissions() {
    let secured = start_with_resources().await;
    let configs = [("raftline.table".to_owned(), "etcd".to_owned())].into();
    let table = pb::CreateTopicRequest { name: "table".into(), partitions: 1, configs, ..<_>::default() };
    let created = secured.grpc().create_topic(secured.request_as("root", table)).await.unwrap();
    assert_eq!(created.into_inner().error, None);
    let join = m::ShareGroupHeartbeatRequest::default()
        .with_group_id(text("workers").into())
        .with_member_id(text("worker"))
        .with_subscribed_topic_names(Some(vec![name("t")]));
    until(async || (secured.connect("root").await.ask(1, &join).await.error_code == 0).then_some(())).await;
    let registered = secured.http(&secured.bearer("root"), "POST /subjects/t-value/versions", SCHEMA).await;
    let table = HTTP_PERMISSIONS.replace("GUID", &registered.split_once(r#""guid":""#).unwrap().1[..36]);
    for line in table.lines() {
        let words: Vec<_> = line.splitn(4, ' ').chain([""]).collect();
        let (api, request, rights) = (words[0], words[1..3].join(" "), words[3]);
        let is_refused = secured.http("", &request, SCHEMA).await.starts_with("HTTP/1.1 401");
        let is_public = matches!((api, rights), ("DescribeHealth" | "ConsoleFile" | "ConsoleSession", ""));
        assert_eq!(is_refused, !is_public, "{request} without a login");
        for (user, lacking) in users(&secured, rights).await {
            let said = secured.http(&secured.bearer(&user), &request, SCHEMA).await;
            let lists = api.starts_with("ListS") && !["ListSchemaTypes", "ListSchemaIds"].contains(&api);
            let is_denied = if lists {
                !said.contains("t-value")
            } else {
                said.starts_with("HTTP/1.1 403")
                    || (rights.contains(':')
                        && said.contains(r#""total":0"#)
                        && !matches!(api, "ConsoleGroup" | "ConsoleTransaction"))
            };
            assert!(
                is_denied == lacking.is_some() && !said.starts_with("HTTP/1.1 401"),
                "{request} by `{user}`: {said}"
            );
        }
    }
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resources_without_describe_permission_are_hidden() {
    let secured = start_with_resources().await;
    secured.grant(Allow, "ann", "write topic:t, describe group:g, describe topic:new").await;
    let (id, mut ann) =
        (secured.connect("root").await.topic_id("hidden").await, secured.connect("ann").await);
    let all = ann
        .ask(
            12,
            &m::MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true),
        )
        .await;
    assert_eq!(all.topics[0].topic_authorized_operations, 1 << 4 | 1 << 8);
    let offsets =
        pb::FetchOffsetsRequest { group: "g".into(), partitions: Vec::new(), require_stable: false };
    for said in [
        format!("{all:?}"),
        format!("{:?}", ann.ask(0, &m::DescribeTopicPartitionsRequest::default()).await),
        format!(
            "{:?}",
            ann.ask(7, &m::OffsetFetchRequest::default().with_group_id(text("g").into()).with_topics(None))
                .await
        ),
        format!("{:?}", secured.grpc().metadata(secured.request_as("ann", <_>::default())).await),
        format!("{:?}", secured.grpc().fetch_offsets(secured.request_as("ann", offsets)).await),
    ] {
        assert!(
            said.contains(r#""t""#) && !said.contains("hidden") && !said.contains("__consumer"),
            "{said}"
        );
    }
    let named =
        |topic: Option<&str>| m::metadata_request::MetadataRequestTopic::default().with_name(topic.map(name));
    let asked = vec![
        named(None).with_topic_id(id),
        named(Some("hidden")),
        named(Some("missing")),
        named(Some("new")),
    ];
    let told = ann.ask(12, &m::MetadataRequest::default().with_topics(Some(asked))).await.topics;
    assert!(
        told.iter().all(|topic| topic.error_code == 29)
            && told[0].name.is_none()
            && told[1].topic_id.is_nil(),
        "{told:?}"
    );

    secured.http(&secured.bearer("root"), "POST /subjects/:.hidden:x/versions", SCHEMA).await;
    for (user, is_told) in [("root", true), ("ann", false)] {
        assert_eq!(
            secured.http(&secured.bearer(user), "GET /contexts", "").await.contains("hidden"),
            is_told
        );
    }
    secured.grant(Allow, "ann", "read group:r").await;
    let joining = m::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("r").into())
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(9000);
    let joining =
        joining.with_subscribed_topic_regex(Some(text(".*"))).with_topic_partitions(Some(Vec::new()));
    let joined = until(async || {
        Some(ann.ask(1, &joining).await)
            .filter(|it| it.assignment.as_ref().is_some_and(|it| !it.topic_partitions.is_empty()))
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
    both.topic_data.extend(produce(-1, "t", 0, batch(0, &["a"])).topic_data);
    let codes = |answer: m::ProduceResponse| {
        answer.responses.iter().map(|topic| topic.partition_responses[0].error_code).collect::<Vec<_>>()
    };
    assert_eq!(codes(ann.ask(9, &both).await), [29, 0]);
    assert_eq!(codes(ann.ask(9, &both.with_transactional_id(Some(text("x").into()))).await), [53, 53]);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acl_applies_only_to_its_hosts_and_until_it_is_revoked() {
    let secured = SecuredBroker::start("").await;
    secured.grant(Allow, "ann", "read topic:t").await;
    let mut ann = secured.connect("ann").await;
    let session = ann.ask(12, &fetch("t", &[(0, 0, 100)]).with_max_wait_ms(0).with_session_epoch(0)).await;
    let from = Some(pb::fetch_request::From::Start(true));
    let request = secured.request_as("ann", pb::FetchRequest { topic: "t".into(), from, ..<_>::default() });
    let mut subscription = secured.grpc().subscribe(request).await.unwrap().into_inner();
    assert_eq!(
        (only_fetched(session.clone()).error_code, subscription.message().await.unwrap().unwrap().error),
        (0, None)
    );

    let mut elsewhere = Connection::open_from("127.0.0.2", &secured.kafka("sasl")).await;
    elsewhere.log_in_with_token(&secured.bearer("ann")).await;
    assert_eq!(elsewhere.fetch(12, "t", 0, 0).await.error_code, 29);

    secured.grant(Deny, "*", "read topic:*").await;
    // Check this first: any new ACL query would clear the cached decisions anyway.
    assert_eq!(ann.fetch(12, "t", 0, 0).await.error_code, 29);
    secured.connect("root").await.produce(9, "t", 0, batch(0, &["a"])).await;
    let next = m::FetchRequest::default().with_session_id(session.session_id).with_session_epoch(1);
    assert_eq!(only_fetched(ann.ask(12, &next).await).error_code, 29);
    assert_eq!(
        subscription.message().await.unwrap().unwrap().error.unwrap().code(),
        pb::ErrorCode::NotAuthorized
    );
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn allow_everyone_opens_uncovered_resources_but_not_the_audit_log() {
    let secured = SecuredBroker::start("--allow-everyone-if-no-acl-found").await;
    let mut ann = secured.connect("ann").await;
    assert_eq!((ann.described("t").await.error_code, ann.described("__audit").await.error_code), (0, 29));
    secured.grant(Allow, "bob", "write topic:t").await;
    assert_eq!(ann.described("t").await.error_code, 29);
    secured.stop().await;
}
