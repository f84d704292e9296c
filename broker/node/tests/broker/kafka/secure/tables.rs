//! Logins, ACLs, quotas and memory budgets on the open streams and connections of tables.

use super::admin_apis::quota;
use super::{SecuredBroker, bearer, with_header};
use crate::common::TEST_TIMEOUT;
use raftline_proto::access::Permission;
use raftline_proto::etcdserverpb::kv_client::KvClient;
use raftline_proto::etcdserverpb::lease_client::LeaseClient;
use raftline_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use raftline_proto::etcdserverpb::watch_client::WatchClient;
use raftline_proto::etcdserverpb::watch_request::RequestUnion;
use raftline_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, SnapshotRequest,
    TableChunk, WatchCreateRequest, WatchRequest, WatchResponse,
};
use raftline_proto::resp::request::encode_command;
use raftline_proto::v3electionpb::election_client::ElectionClient;
use raftline_proto::v3electionpb::{CampaignRequest, LeaderRequest};
use raftline_proto::{TABLE_HEADER, api};
use raftline_wait::eventually_async;
use std::ops::Range;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

/// The Basic credentials `ann:pencil`.
const ANN: &str = "Basic YW5uOnBlbmNpbA==";

/// Starts a broker on which `ann` may use the etcd table `kv` and the Redis listener.
async fn start() -> (SecuredBroker, Channel) {
    let secured = SecuredBroker::start("--redis=sasl://#").await;
    let table = api::CreateTopicRequest {
        name: "kv".into(),
        partitions: 1,
        configs: [("raftline.table".into(), "etcd".into())].into(),
        ..<_>::default()
    };
    let created = secured
        .grpc()
        .create_topic(secured.request_as("root", table))
        .await;
    assert_eq!(created.unwrap().into_inner().error, None);
    secured
        .grant(Permission::Allow, "ann", "all topic:kv, all topic:redis")
        .await;

    let endpoint = Channel::from_shared(format!("http://{}", secured.broker.address)).unwrap();
    (secured, endpoint.connect().await.unwrap())
}

async fn delete_ann(secured: &SecuredBroker) {
    let user = api::SetUserRequest {
        name: "ann".into(),
        ..<_>::default()
    };
    let deleted = secured
        .grpc()
        .set_user(secured.request_as("root", user))
        .await;
    assert_eq!(deleted.unwrap().into_inner().error, None);
}

fn request<T>(login: &str, message: T) -> Request<T> {
    let mut request = with_header(login, message);
    request
        .metadata_mut()
        .insert(TABLE_HEADER, "kv".parse().unwrap());
    request
}

async fn next<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    timeout(TEST_TIMEOUT, stream.next())
        .await
        .expect("a message or an error")
        .expect("the stream is open")
}

async fn watch(
    channel: &Channel,
    login: &str,
    create: WatchCreateRequest,
    count: usize,
) -> Streaming<WatchResponse> {
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = request(login, tokio_stream::iter(vec![create; count]));
    let mut stream = WatchClient::new(channel.clone())
        .watch(requests)
        .await
        .unwrap()
        .into_inner();
    for _ in 0..count {
        assert!(next(&mut stream).await.unwrap().created);
    }
    stream
}

/// A connection to the Redis listener.
pub(super) struct RedisConnection(BufReader<TcpStream>);

impl RedisConnection {
    pub(super) async fn anonymous(secured: &SecuredBroker) -> Self {
        let address = std::fs::read_to_string(secured.path("data/redis.addr")).unwrap();
        Self(BufReader::new(
            TcpStream::connect(address.trim()).await.unwrap(),
        ))
    }

    /// Connects, and logs in as `ann`.
    async fn open(secured: &SecuredBroker) -> Self {
        let mut connection = Self::anonymous(secured).await;
        assert_eq!(connection.ask(&["AUTH", "ann", "pencil"]).await, "+OK");
        connection
    }

    /// Sends a command, and returns the first line of its reply.
    pub(super) async fn ask(&mut self, command: &[&str]) -> String {
        self.0.write_all(&encode_command(command)).await.unwrap();
        self.line().await
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(
            timeout(TEST_TIMEOUT, self.0.read_line(&mut line))
                .await
                .unwrap()
                .unwrap()
                > 0
        );
        line.trim_end().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_streams_end_with_their_user_password_permission_or_token() {
    for ended in ["user", "password", "permission", "token"] {
        let (secured, channel) = start().await;
        let login = if ended == "token" {
            bearer(&secured.issuer, "ann", 6.0)
        } else {
            ANN.to_owned()
        };

        let mut events = watch(&channel, &login, <_>::default(), 1).await;
        let renewals = request(&login, tokio_stream::pending::<LeaseKeepAliveRequest>());
        let mut renewals = LeaseClient::new(channel.clone())
            .lease_keep_alive(renewals)
            .await
            .unwrap()
            .into_inner();
        let election = request(&login, LeaderRequest { name: "e".into() });
        let mut leaders = ElectionClient::new(channel)
            .observe(election)
            .await
            .unwrap()
            .into_inner();

        let mut expected = Code::Unauthenticated;
        match ended {
            "user" => delete_ann(&secured).await,
            "password" => secured.set_password("pen").await,
            "permission" => {
                secured.grant(Permission::Deny, "ann", "all topic:kv").await;
                expected = Code::PermissionDenied;
            }
            _ => {}
        }

        let errors = [
            next(&mut events).await.unwrap_err(),
            next(&mut renewals).await.unwrap_err(),
            next(&mut leaders).await.unwrap_err(),
        ];
        assert_eq!(errors.map(|error| error.code()), [expected; 3], "{ended}");
        secured.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rewritten_values_count_against_the_quota_and_a_throttled_pipeline_ends_with_its_user() {
    let (secured, _) = start().await;
    let mut connection = RedisConnection::open(&secured).await;
    assert_eq!(
        connection.ask(&["SETBIT", "bits", "16000000", "1"]).await,
        ":0"
    );
    let mut root = secured.connect("root").await;
    root.ask(1, &quota("user=ann", "producer_byte_rate", 2e6))
        .await;

    let pipeline: String = (0..100)
        .map(|bit| format!("SETBIT bits {bit} 1\n"))
        .collect();
    connection.0.write_all(pipeline.as_bytes()).await.unwrap();
    eventually_async("the client to be throttled", async || {
        secured.metric("quota_throttled_seconds_total").await > 0.0
    })
    .await;
    delete_ann(&secured).await;

    let mut last = String::new();
    for _ in 0..100 {
        last = connection.line().await;
    }
    assert!(last.starts_with("-NOAUTH"), "{last}");
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_transactions_and_identical_unread_replies_take_only_their_real_size() {
    let (secured, _) = start().await;
    let used = async |budget: &str| {
        secured
            .metric(&format!("memory_budget_used_bytes{{budget=\"{budget}\"}}"))
            .await
    };
    let mut connections = Vec::new();
    for _ in 0..12 {
        let mut connection = RedisConnection::open(&secured).await;
        connection.ask(&["MULTI"]).await;
        assert_eq!(
            connection.ask(&["SET", "a", &"v".repeat(140_000)]).await,
            "+QUEUED"
        );
        connections.push(connection);
    }
    assert!(used("redis_buffers").await + used("redis_commands").await < 2e6);

    // The values differ only in the middle, which a reply's fingerprint does not cover.
    let values = ["a", "b"].map(|middle| format!("{0}{middle}{0}", "v".repeat(4_000_000)));
    for (value, readers) in values.iter().zip(connections.chunks_mut(6)) {
        let mut writer = RedisConnection::open(&secured).await;
        assert_eq!(writer.ask(&["SET", "large", value]).await, "+OK");
        for reader in readers {
            reader.ask(&["DISCARD"]).await;
            assert_eq!(reader.ask(&["GET", "large"]).await, "$8000001");
        }
    }
    assert!(used("redis_replies").await + used("responses").await < 20e6);

    for (index, mut reader) in connections.into_iter().enumerate() {
        assert!(reader.line().await == values[index / 6]);
    }
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_responses_and_announced_events_arrive_whole() {
    let (secured, channel) = start().await;
    let mut keys = KvClient::new(channel.clone());
    let value = bytes::Bytes::from(vec![7; 1_000_000]);
    for key in ["a", "b", "c"] {
        let put = PutRequest {
            key: key.into(),
            value: value.clone(),
            ..<_>::default()
        };
        keys.put(request(ANN, put)).await.unwrap();
    }

    let range = RangeRequest {
        key: "a".into(),
        range_end: "d".into(),
        ..<_>::default()
    };
    let found = keys.range(request(ANN, range)).await.unwrap().into_inner();
    assert_eq!((found.header.unwrap().revision, found.kvs.len()), (4, 3));

    let create = WatchCreateRequest {
        key: "a".into(),
        range_end: "d".into(),
        prev_kv: true,
        fragment: true,
        ..<_>::default()
    };
    let mut events = watch(&channel, ANN, create, 2).await;
    let delete = DeleteRangeRequest {
        key: "a".into(),
        range_end: "d".into(),
        prev_kv: true,
    };
    let deleted = keys
        .delete_range(request(ANN, delete))
        .await
        .unwrap()
        .into_inner();
    assert!(deleted.prev_kvs == found.kvs);

    for old in found.kvs.iter().cycle().take(6) {
        let response = next(&mut events).await.unwrap();
        assert_eq!(
            (response.events.len(), response.fragment),
            (1, old.key != "c")
        );
        assert!(response.events[0].prev_kv.as_ref() == Some(old));
    }

    let mut election = ElectionClient::new(channel);
    let mut leaders = election
        .observe(request(ANN, LeaderRequest { name: "e".into() }))
        .await
        .unwrap()
        .into_inner();
    let campaign = CampaignRequest {
        name: "e".into(),
        lease: 0,
        value: value.clone(),
    };
    election.campaign(request(ANN, campaign)).await.unwrap();
    assert!(next(&mut leaders).await.unwrap().kv.unwrap().value == value);
    secured.stop().await;
}

#[tokio::test]
async fn a_snapshot_needs_read_and_an_import_needs_write_and_alter() {
    let denied = Some(Code::PermissionDenied);
    for (right, expected) in [
        ("read topic:kv", [denied, None]),
        ("write topic:kv", [None, denied]),
        ("alter topic:kv", [None, denied]),
    ] {
        let (secured, channel) = start().await;
        let mut maintenance = MaintenanceClient::new(channel);
        secured.grant(Permission::Deny, "ann", right).await;

        let snapshot = maintenance
            .snapshot(request(ANN, SnapshotRequest {}))
            .await
            .err();
        let import = maintenance
            .import(request(ANN, TableChunk::default()))
            .await
            .err();

        let codes = [snapshot, import].map(|error| error.as_ref().map(Status::code));
        assert_eq!(codes, expected, "without {right}");
        secured.stop().await;
    }
}

#[tokio::test]
async fn a_script_acts_with_its_callers_permissions() {
    let (secured, _) = start().await;
    let mut redis = RedisConnection::open(&secured).await;
    let write = ["EVAL", "return redis.call('incr', 'n')", "0"];
    assert_eq!(redis.ask(&write).await, ":1");

    secured
        .grant(Permission::Deny, "ann", "write topic:redis")
        .await;
    for command in [
        &write[..],
        &["EVAL", "return redis.call('publish', 'a', 'b')", "0"],
        &["BLPOP", "q", "0"],
        &["SCRIPT", "FLUSH"],
    ] {
        let reply = redis.ask(command).await;
        assert!(reply.starts_with("-NOPERM"), "{reply}");
    }
    assert_eq!(
        redis
            .ask(&["EVAL", "return redis.call('get', 'n') + 0", "0"])
            .await,
        ":1"
    );
}

#[tokio::test]
async fn only_the_subcommand_decides_which_permission_script_needs() {
    let (secured, _) = start().await;
    let mut redis = RedisConnection::open(&secured).await;
    secured
        .grant(Permission::Deny, "ann", "read topic:redis")
        .await;

    let reply = redis.ask(&["SCRIPT", "EXISTS", "flush"]).await;
    assert!(reply.starts_with("-NOPERM"), "{reply}");
    secured.stop().await;
}

#[tokio::test]
async fn a_subscriber_that_loses_its_permission_gets_no_further_message() {
    let (secured, _) = start().await;
    let mut publisher = RedisConnection::open(&secured).await;
    let mut subscriber = RedisConnection::open(&secured).await;
    assert_eq!(subscriber.ask(&["SUBSCRIBE", "news"]).await, "*3");
    while subscriber.line().await != ":1" {}

    secured
        .grant(Permission::Deny, "ann", "read topic:redis")
        .await;
    assert_eq!(publisher.ask(&["PUBLISH", "news", "secret"]).await, ":1");

    let rest = timeout(TEST_TIMEOUT, subscriber.0.fill_buf())
        .await
        .unwrap()
        .unwrap();
    assert!(rest.is_empty());
}

#[tokio::test]
async fn a_caching_client_that_loses_its_permission_is_disconnected_without_the_keys_name() {
    let (secured, _) = start().await;
    let mut writer = RedisConnection::open(&secured).await;
    let mut reader = RedisConnection::open(&secured).await;
    assert_eq!(reader.ask(&["HELLO", "3"]).await, "%7");
    while reader.line().await != "*0" {}
    assert_eq!(reader.ask(&["CLIENT", "TRACKING", "ON"]).await, "+OK");
    assert_eq!(reader.ask(&["GET", "key"]).await, "_");

    secured
        .grant(Permission::Deny, "ann", "read topic:redis")
        .await;
    assert_eq!(writer.ask(&["SET", "key", "1"]).await, "+OK");

    let rest = timeout(TEST_TIMEOUT, reader.0.fill_buf())
        .await
        .unwrap()
        .unwrap();
    assert!(rest.is_empty());
}

#[tokio::test]
async fn only_a_change_of_the_keyspace_notifications_needs_permission() {
    let (secured, _) = start().await;
    let mut redis = RedisConnection::open(&secured).await;
    let set = |letters: &'static str| ["CONFIG", "SET", "notify-keyspace-events", letters];
    assert_eq!(redis.ask(&set("Egx")).await, "+OK");

    secured
        .grant(Permission::Deny, "ann", "alter-configs topic:redis")
        .await;
    assert!(redis.ask(&set("KEA")).await.starts_with("-NOPERM"));
    assert_eq!(redis.ask(&set("gxE")).await, "+OK");
}

#[tokio::test]
async fn a_bound_users_keys_channels_and_connections_are_apart_from_others() {
    let (secured, _) = start().await;
    add_bob(&secured).await;
    let mut ann = RedisConnection::open(&secured).await;
    let mut bob = RedisConnection::open(&secured).await;
    assert_eq!(bob.ask(&["AUTH", "bob", "pencil"]).await, "+OK");

    assert_eq!(ann.ask(&["SET", "key", "1"]).await, "+OK");
    assert_eq!(ann.ask(&["SUBSCRIBE", "news"]).await, "*3");
    while ann.line().await != ":1" {}

    let kill = ["CLIENT", "KILL", "USER", "ann"];
    for command in [
        &kill[..],
        &["CLIENT", "LIST"],
        &["SLOWLOG", "LEN"],
        &["CONFIG", "RESETSTAT"],
    ] {
        assert!(bob.ask(command).await.starts_with("-NOPERM"), "{command:?}");
    }

    let binding = api::TableBinding {
        user: "bob".into(),
        api: "redis".into(),
        table: Some("jobs".into()),
    };
    let bound = secured
        .grpc()
        .bind_table(secured.request_as("root", binding))
        .await;
    assert_eq!(bound.unwrap().into_inner().error, None);
    eventually_async("the binding", async || {
        bob.ask(&["EXISTS", "key"]).await == ":0"
    })
    .await;

    assert_eq!(bob.ask(&["PUBLISH", "news", "hello"]).await, ":0");
    assert_eq!(bob.ask(&kill).await, ":0");
    assert_eq!(secured.metric("redis_subscribers").await, 1.0);

    bob.ask(&["CLIENT", "LIST"]).await;
    assert!(bob.line().await.contains(" user=bob "));
    assert_eq!(bob.line().await, "");
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_users_slow_scripts_wait_while_other_commands_continue() {
    let (secured, _) = start().await;
    let mut other = bound_bob(&secured).await;
    let mut scripts = RedisConnection::open(&secured).await;
    let mut same_user = RedisConnection::open(&secured).await;
    assert_eq!(same_user.ask(&["SET", "key", "1"]).await, "+OK");

    let script = encode_command(&["EVAL", "for i = 1, 2e7 do end return 1", "0"]);
    scripts.0.write_all(&script.repeat(12)).await.unwrap();

    // Without shares, each write would wait for another script, and all scripts would have ended by now.
    for _ in 0..10 {
        assert_eq!(other.ask(&["SET", "key", "1"]).await, "+OK");
        assert_eq!(same_user.ask(&["SET", "key", "1"]).await, "+OK");
    }

    assert_eq!(scripts.line().await, ":1");
    let further_replies = String::from_utf8_lossy(scripts.0.buffer()).lines().count();
    assert!(further_replies < 10, "{further_replies}");

    // A delayed script runs in the end.
    for _ in 0..=further_replies {
        assert_eq!(scripts.line().await, ":1");
    }
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_user_cannot_take_all_subscriptions_or_patterns() {
    let (secured, _) = start().await;
    let mut other = bound_bob(&secured).await;

    // Each name takes 4,352 bytes of subscriptions, and as a pattern 4,224 bytes of patterns.
    let mut first = RedisConnection::open(&secured).await;
    let mut second = RedisConnection::open(&secured).await;
    assert_eq!(subscribe(&mut first, "PSUBSCRIBE", 0..240).await, ":240");
    let refusal = subscribe(&mut second, "PSUBSCRIBE", 0..10).await;
    assert!(refusal.contains("one user's patterns"), "{refusal}");
    assert_eq!(subscribe(&mut other, "PSUBSCRIBE", 0..10).await, ":10");

    assert_eq!(subscribe(&mut first, "PUNSUBSCRIBE", 0..10).await, ":230");
    assert_eq!(subscribe(&mut second, "PSUBSCRIBE", 0..10).await, ":10");

    for connection in [&mut first, &mut second] {
        for start in (0..7400).step_by(1850) {
            let reply = subscribe(connection, "SUBSCRIBE", start..start + 1850).await;
            assert!(reply.starts_with(':'), "{reply}");
        }
    }

    let mut third = RedisConnection::open(&secured).await;
    let refusal = subscribe(&mut third, "SUBSCRIBE", 0..500).await;
    assert!(refusal.contains("one user's subscriptions"), "{refusal}");
    assert_eq!(subscribe(&mut other, "SUBSCRIBE", 0..500).await, ":510");
    secured.stop().await;
}

/// Sends a command with one name of 4,096 bytes for each number. Returns the last line of its replies.
async fn subscribe(redis: &mut RedisConnection, command: &str, numbers: Range<usize>) -> String {
    let padding = "x".repeat(4090);
    let names: Vec<_> = numbers
        .map(|number| format!("*{number:05}{padding}"))
        .collect();
    let mut words = vec![command];
    words.extend(names.iter().map(String::as_str));

    // Each confirmation has six lines.
    let mut line = redis.ask(&words).await;
    if line == "*3" {
        for _ in 1..6 * names.len() {
            line = redis.line().await;
        }
    }
    line
}

/// Creates `bob` with his own Redis table, and returns a connection of his.
async fn bound_bob(secured: &SecuredBroker) -> RedisConnection {
    add_bob(secured).await;
    let binding = api::TableBinding {
        user: "bob".into(),
        api: "redis".into(),
        table: Some("jobs".into()),
    };
    let bound = secured
        .grpc()
        .bind_table(secured.request_as("root", binding))
        .await;
    assert_eq!(bound.unwrap().into_inner().error, None);

    let mut bob = RedisConnection::open(secured).await;
    assert_eq!(bob.ask(&["AUTH", "bob", "pencil"]).await, "+OK");
    eventually_async("the binding", async || {
        bob.ask(&["EXISTS", "key"]).await == ":0"
    })
    .await;
    bob
}

/// Creates the user `bob`, who may use only the new Redis table `jobs`.
async fn add_bob(secured: &SecuredBroker) {
    let table = api::CreateTopicRequest {
        name: "jobs".into(),
        partitions: 1,
        configs: [("raftline.table".into(), "redis".into())].into(),
        ..<_>::default()
    };
    let created = secured
        .grpc()
        .create_topic(secured.request_as("root", table))
        .await;
    assert_eq!(created.unwrap().into_inner().error, None);

    secured.set_user("bob", "pencil").await;
    secured
        .grant(Permission::Allow, "bob", "all topic:jobs")
        .await;
}
