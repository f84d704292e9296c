//! ACLs for the groups that OAuth tokens list.

use super::tables::RedisConnection;
use super::{READS_GROUPS, SecuredBroker, with_header};
use crate::common::batch;
use crate::common::cluster::Cluster;
use crate::kafka::client::{Connection, fetch, only_fetched};
use raftline_broker::clock::Clock;
use raftline_proto::access::Permission::{Allow, Deny};
use raftline_proto::api;
use raftline_proto::etcdserverpb::RangeRequest;
use raftline_proto::etcdserverpb::kv_client::KvClient;
use raftline_proto::ids::NodeId;
use raftline_security::dev::{Authority, TokenIssuer};
use raftline_wait::eventually_async;
use serde_json::json;
use tonic::Code;
use tonic::transport::Channel;

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const SASL_AUTHENTICATION_FAILED: i16 = 58;

/// A page of the console that needs `describe` on the topic `t`.
const PAGE: &str = "GET /console/api/partitions?name=t";

async fn kafka_allows(secured: &SecuredBroker, bearer: &str) -> bool {
    let mut connection = secured.connect_with(bearer).await;
    match connection.described("t").await.error_code {
        0 => true,
        TOPIC_AUTHORIZATION_FAILED => false,
        other => panic!("error {other}"),
    }
}

async fn grpc_allows(secured: &SecuredBroker, bearer: &str) -> bool {
    let request = with_header(bearer, api::MetadataRequest::default());
    let reply = secured.grpc().metadata(request).await.unwrap().into_inner();
    reply.topics.iter().any(|topic| topic.name == "t")
}

async fn http_allows(secured: &SecuredBroker, bearer: &str) -> bool {
    is_http_success(&secured.http(bearer, PAGE, "").await)
}

async fn console_session_allows(secured: &SecuredBroker, bearer: &str) -> bool {
    let login = secured.http(bearer, "PUT /console/api/session", "").await;
    let (_, rest) = login.split_once("set-cookie: ").expect(&login);
    let (cookie, _) = rest.split_once(';').unwrap();

    let request = format!("{PAGE} HTTP/1.1\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n");
    let http = secured.broker.http.as_ref().unwrap();
    is_http_success(&http.raw(request.as_bytes()).await)
}

fn is_http_success(response: &str) -> bool {
    match response.split(' ').nth(1) {
        Some("200") => true,
        Some("403") => false,
        _ => panic!("{response}"),
    }
}

async fn etcd_allows(secured: &SecuredBroker, bearer: &str) -> bool {
    let address = std::fs::read_to_string(secured.path("data/etcd.addr")).unwrap();
    let endpoint = Channel::from_shared(format!("http://{}", address.trim())).unwrap();
    let range = RangeRequest {
        key: "k".into(),
        ..<_>::default()
    };

    let mut client = KvClient::new(endpoint.connect_lazy());
    match client.range(with_header(bearer, range)).await {
        Ok(_) => true,
        Err(status) if status.code() == Code::PermissionDenied => false,
        Err(status) => panic!("{status:?}"),
    }
}

async fn redis_allows(secured: &SecuredBroker, bearer: &str) -> bool {
    let mut connection = RedisConnection::anonymous(secured).await;
    assert_eq!(connection.ask(&["AUTH", token(bearer)]).await, "+OK");

    let reply = connection.ask(&["SET", "k", "v"]).await;
    assert!(reply == "+OK" || reply.starts_with("-NOPERM"), "{reply}");
    reply == "+OK"
}

fn token(bearer: &str) -> &str {
    bearer.strip_prefix("Bearer ").unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_api_follows_the_groups_of_each_token() {
    let flags = format!("{READS_GROUPS} --etcd=sasl://# --redis=sasl://#");
    let secured = SecuredBroker::start(&flags).await;
    secured.grant(Allow, "Group:eng", "all topic:*").await;
    secured.grant(Deny, "Group:guests", "all topic:*").await;

    // All tokens are of one user, so a decision that was cached for the user alone would be wrong for the next.
    for (groups, expected) in [
        (vec!["other", "eng"], true),
        (vec![], false),
        (vec!["eng"], true),
        (vec!["eng", "guests"], false),
    ] {
        let bearer = secured.member("ann", &groups);
        let found = [
            kafka_allows(&secured, &bearer).await,
            grpc_allows(&secured, &bearer).await,
            http_allows(&secured, &bearer).await,
            console_session_allows(&secured, &bearer).await,
            etcd_allows(&secured, &bearer).await,
            redis_allows(&secured, &bearer).await,
        ];
        assert_eq!(found, [expected; 6], "{groups:?}");

        if !expected {
            let denial = secured.http(&bearer, PAGE, "").await;
            let mentions_groups = denial.contains("one of the token's groups");
            assert_eq!(mentions_groups, !groups.is_empty(), "{denial}");
        }
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_connection_has_only_the_groups_of_its_last_login() {
    let secured = SecuredBroker::start(&format!("{READS_GROUPS} --redis=sasl://#")).await;
    secured.grant(Allow, "Group:eng", "all topic:redis").await;
    let bearer = secured.member("ann", &["eng"]);
    let mut redis = RedisConnection::anonymous(&secured).await;

    for (command, expected) in [
        (vec!["AUTH", "root", token(&bearer)], "-WRONGPASS"),
        (vec!["AUTH", "ann", token(&bearer)], "+OK"),
        (vec!["SET", "k", "v"], "+OK"),
        (vec!["AUTH", "ann", "pencil"], "+OK"),
        (vec!["SET", "k", "v"], "-NOPERM"),
    ] {
        let reply = redis.ask(&command).await;
        assert!(reply.starts_with(expected), "{command:?}: {reply}");
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reauthentication_replaces_the_groups_of_a_kafka_connection() {
    let secured = SecuredBroker::start(READS_GROUPS).await;
    secured.grant(Allow, "Group:eng", "all topic:t").await;
    let mut connection = secured.connect_with(&secured.member("ann", &["eng"])).await;

    // A connection keeps the permission checks of its previous fetch, but only if both fetches may wait.
    let request = fetch("t", &[(0, 0, i32::MAX)]).with_max_wait_ms(1);
    eventually_async("the partition's leader", async || {
        only_fetched(connection.ask(11, &request).await).error_code == 0
    })
    .await;

    for (group, expected) in [("other", TOPIC_AUTHORIZATION_FAILED), ("eng", 0)] {
        let bearer = secured.member("ann", &[group]);
        assert_eq!(connection.log_in_with_token(&bearer).await.error_code, 0);

        let fetched = only_fetched(connection.ask(11, &request).await);
        let produced = connection.produce(9, "t", 0, batch(0, &["a"])).await;
        assert_eq!([fetched.error_code, produced.error_code], [expected; 2]);
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_acls_have_no_effect_without_the_option() {
    let secured = SecuredBroker::start("").await;
    secured.grant(Allow, "Group:eng", "all topic:t").await;
    secured.grant(Deny, "Group:guests", "all topic:t").await;
    secured.grant(Allow, "bob", "all topic:t").await;

    assert!(!kafka_allows(&secured, &secured.member("ann", &["eng"])).await);
    assert!(kafka_allows(&secured, &secured.member("bob", &["guests"])).await);

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_refused_unless_all_its_groups_can_be_kept() {
    let secured = SecuredBroker::start(READS_GROUPS).await;
    let names: Vec<String> = (0..257).map(|number| format!("{number:036}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();

    // Microsoft Entra lists up to 200 ids of this length.
    let most = secured.member("ann", &names[..200]);
    let last = format!("Group:{}", names[199]);
    secured.grant(Allow, &last, "all topic:t").await;
    assert!(kafka_allows(&secured, &most).await);
    assert!(grpc_allows(&secured, &most).await);

    let overflowed = json!({"iss": "i", "aud": "a", "sub": "ann", "exp": 99_999_999_999_u64, "_claim_names": {"groups": "src1"}});
    for bearer in [
        secured.member("ann", &names),
        secured.member("ann", &["other\nGroup:eng"]),
        format!("Bearer {}", secured.issuer.sign(&overflowed.to_string())),
    ] {
        let mut connection = Connection::open(&secured.kafka("sasl")).await;
        let response = connection.log_in_with_token(&bearer).await;
        assert_eq!(response.error_code, SASL_AUTHENTICATION_FAILED);
    }

    secured.stop().await;
}

/// Starts three brokers, of which only the first reads groups. Returns that one apart from the others.
async fn start_mixed_cluster() -> (SecuredBroker, Cluster) {
    let directory = tempfile::tempdir().unwrap();
    let issuer = TokenIssuer::new("k");
    std::fs::write(directory.path().join("jwks"), issuer.jwks()).unwrap();

    let authority = Authority::create(directory.path(), Clock::start().now().wall, 365).unwrap();
    for node in 1..=3 {
        let hosts = ["127.0.0.1".to_owned()];
        authority.issue_node("test", NodeId(node), &hosts).unwrap();
    }

    let cluster = Cluster::unstarted(directory.path(), 3, &[]);
    let addresses = cluster.fixture.addresses();
    let folder = directory.path().to_str().unwrap();
    let args = |node: usize| -> Vec<String> {
        let own = if node == 1 { READS_GROUPS } else { "" };
        let flags = format!(
            "--grpc=sasl://{} --acls=enforce --super-users=User:root --peer-tls=required --tls-ca=@/ca.pem \
             --tls-cert=@/node-{node}.pem --tls-key=@/node-{node}.key --oauth-jwks=@/jwks --oauth-issuer=i \
             --oauth-audience=a {own}",
            addresses[node - 1]
        );
        flags
            .split_whitespace()
            .map(|flag| flag.replace('@', folder))
            .collect()
    };

    let mut cluster = cluster.with_args(args).start_all().await;
    let first = SecuredBroker {
        broker: cluster.nodes[0].take().unwrap(),
        issuer,
        directory,
    };
    (first, cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_reach_the_coordinator_of_a_forwarded_regex_subscription() {
    let (first, others) = start_mixed_cluster().await;
    first.create("t").await;
    first.create("t2").await;
    first
        .grant(Allow, "ann", "read group:*, read topic:t2")
        .await;
    first.grant(Allow, "Group:eng", "read topic:t").await;
    first.grant(Deny, "Group:guests", "all topic:t2").await;
    let bearer = first.member("ann", &["eng", "guests"]);

    let mut number = 0;
    let members = eventually_async("a group with another coordinator", async || {
        number += 1;
        let group = format!("g{number}");
        let join = api::ConsumerGroupHeartbeatRequest {
            group: group.clone(),
            member_id: "m".into(),
            rebalance_timeout_ms: 10_000,
            subscribed_regex: Some("t.*".into()),
            ..<_>::default()
        };

        let mut client = first.grpc();
        let joined = client
            .consumer_group_heartbeat(with_header(&bearer, join))
            .await;
        if joined.ok()?.into_inner().error.is_some() {
            return None;
        }

        let describe = first.request_as("root", api::DescribeConsumerGroupRequest { group });
        let described = client
            .describe_consumer_group(describe)
            .await
            .ok()?
            .into_inner();
        if described.group?.coordinator_node == 1 {
            return None;
        }

        Some(described.members)
    })
    .await;

    let topics: Vec<&str> = members[0]
        .assignment
        .iter()
        .map(|it| it.topic.as_str())
        .collect();
    assert_eq!(topics, ["t"]);

    others.stop().await;
    first.stop().await;
}
