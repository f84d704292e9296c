//! etcd's JSON gateway, and the users' own tables on the etcd listener.

use super::SecuredBroker;
use super::tls::dial;
use crate::common::TEST_TIMEOUT;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftline_proto::access::Permission::Allow;
use raftline_proto::api;
use serde_json::{Value, json};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

/// A client that opens a TLS connection for each request.
struct Caller<'a> {
    secured: &'a SecuredBroker,
    protocol: &'static str,
    certificate: &'static str,
    headers: Vec<(&'static str, String)>,
}

impl<'a> Caller<'a> {
    fn anonymous(secured: &'a SecuredBroker) -> Self {
        Self {
            secured,
            protocol: "http/1.1",
            certificate: "",
            headers: Vec::new(),
        }
    }

    fn with_token(secured: &'a SecuredBroker, user: &str) -> Self {
        Self {
            headers: vec![("authorization", secured.bearer(user))],
            ..Self::anonymous(secured)
        }
    }

    async fn send(&self, method: &str, path: &str, body: &str) -> Response<Incoming> {
        let address = std::fs::read_to_string(self.secured.path("data/etcd.addr")).unwrap();
        let address = address.trim();
        let options = ["ca.pem", self.certificate, self.protocol];
        let stream = TokioIo::new(dial(self.secured, address, options).await.unwrap());

        let mut request = Request::builder()
            .method(method)
            .uri(format!("https://{address}{path}"));
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request
            .body(Full::new(Bytes::from(body.to_owned())))
            .unwrap();

        let response = if self.protocol == "h2" {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream)
                .await
                .unwrap();
            tokio::spawn(connection);
            timeout(TEST_TIMEOUT, sender.send_request(request)).await
        } else {
            let (mut sender, connection) = http1::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            timeout(TEST_TIMEOUT, sender.send_request(request)).await
        };
        response.unwrap().unwrap()
    }

    async fn post(&self, call: &str, body: impl ToString, status: u16) -> Value {
        let response = self
            .send("POST", &format!("/v3/{call}"), &body.to_string())
            .await;
        let (head, body) = response.into_parts();
        let body = timeout(TEST_TIMEOUT, body.collect())
            .await
            .unwrap()
            .unwrap()
            .to_bytes();

        assert_eq!(head.status, status, "{call}: {body:?}");
        serde_json::from_slice(&body).unwrap()
    }

    async fn watch(&self) -> Incoming {
        let create = r#"{"create_request": {"key": "YQ==", "filters": []}}"#;
        let mut events = self.send("POST", "/v3beta/watch", create).await.into_body();
        assert_eq!(next(&mut events).await["result"]["created"], true);
        events
    }
}

async fn next(stream: &mut Incoming) -> Value {
    let frame = timeout(TEST_TIMEOUT, stream.frame())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    serde_json::from_slice(frame.data_ref().unwrap()).unwrap()
}

/// Parses the next HTTP/1.1 chunk alone, as etcd3gw does. hyper's client does not keep the bounds of chunks.
async fn next_chunk(stream: &mut (impl AsyncBufRead + Unpin)) -> Value {
    let mut size = String::new();
    stream.read_line(&mut size).await.unwrap();

    let mut chunk = vec![0; usize::from_str_radix(size.trim(), 16).unwrap() + "\r\n".len()];
    stream.read_exact(&mut chunk).await.unwrap();
    serde_json::from_slice(&chunk).unwrap()
}

async fn start() -> SecuredBroker {
    let flags = "--etcd=sasl+tls://# --tls-principal-rules=RULE:CN=(A.*)/$1/L";
    let secured = SecuredBroker::start(flags).await;
    secured.grant(Allow, "ann", "all topic:etcd").await;
    secured
}

/// Changes the binding of `ann`, and returns whether the broker accepted that.
async fn bind(secured: &SecuredBroker, caller: &str, table: Option<&str>) -> bool {
    let binding = api::TableBinding {
        user: "ann".into(),
        api: "etcd".into(),
        table: table.map(Into::into),
    };
    let reply = secured
        .grpc()
        .bind_table(secured.request_as(caller, binding))
        .await;
    reply.is_ok_and(|reply| reply.into_inner().error.is_none())
}

const KEY: &str = r#"{"key": "YQ=="}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_logs_in_and_holds_a_leased_key_over_both_http_versions() {
    let secured = start().await;
    for protocol in ["", "http/1.1", "h2"] {
        let mut ann = Caller {
            protocol,
            ..Caller::anonymous(&secured)
        };
        let refusal = ann.post("kv/range", KEY, 400).await;
        assert_eq!(refusal["error"], "etcdserver: user name is empty");

        let login = json!({ "name": "ann", "password": "pencil", "retry": null });
        let login = ann.post("auth/authenticate", login, 200).await;
        ann.headers
            .push(("authorization", login["token"].as_str().unwrap().into()));
        let members = ann.post("cluster/member/list", "", 200).await;
        assert!(members["members"][0]["clientURLs"][0].is_string());

        let mut events = ann.watch().await;
        let lease = ann.post("lease/grant", r#"{"TTL": 600}"#, 200).await;
        let renewal = ann.post("lease/keepalive", &lease, 200).await;
        assert_eq!(renewal["result"]["TTL"], "600");

        let acquire = json!({
            "compare": [{ "key": "YQ==", "target": "CREATE", "createRevision": "0" }],
            "success": [{ "request_put": { "key": "YQ", "lease": lease["ID"] } }],
        });
        assert_eq!(ann.post("kv/txn", &acquire, 200).await["succeeded"], true);
        assert!(ann.post("kv/txn", &acquire, 200).await["succeeded"].is_null());
        let put = next(&mut events).await;
        assert_eq!(put["result"]["events"][0]["kv"]["lease"], lease["ID"]);

        let claim = json!({ "name": "bA==", "lease": lease["ID"], "value": "dg==" });
        let lock = ann.post("lock/lock", &claim, 200).await;
        ann.post("lock/unlock", lock, 200).await;
        ann.post("election/campaign", &claim, 200).await;
        let leader = ann.post("election/leader", &claim, 200).await;
        assert_eq!(leader["kv"]["value"], "dg==");

        ann.post("lease/revoke", &lease, 200).await;
        let deletion = next(&mut events).await;
        assert_eq!(deletion["result"]["events"][0]["type"], "DELETE");
        assert_eq!(ann.post("lease/revoke", &lease, 404).await["code"], 5);

        let large = json!({ "key": "Yg==", "value": "abcd".repeat(400_000) });
        ann.post("kv/put", &large, 200).await;
        let found = ann.post("kv/range", r#"{"key": "Yg=="}"#, 200).await;
        assert!(found["kvs"][0]["value"] == large["value"]);
    }
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_of_a_watch_is_one_chunk() {
    let secured = start().await;
    let ann = Caller::with_token(&secured, "ann");
    ann.post("kv/put", KEY, 200).await;

    let address = std::fs::read_to_string(secured.path("data/etcd.addr")).unwrap();
    let options = ["ca.pem", "", "http/1.1"];
    let mut stream = BufReader::new(dial(&secured, address.trim(), options).await.unwrap());

    let create = r#"{"create_request": {"key": "YQ==", "prev_kv": true}}"#;
    let request = format!(
        "POST /v3/watch HTTP/1.1\r\nhost: etcd\r\nauthorization: {}\r\ncontent-length: {}\r\n\r\n{create}",
        secured.bearer("ann"),
        create.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();

    let watching = async {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "{head}");
        }
        assert_eq!(next_chunk(&mut stream).await["result"]["created"], true);

        for repeats in [17_000, 400_000, 1] {
            let put = json!({ "key": "YQ==", "value": "abcd".repeat(repeats) });
            ann.post("kv/put", &put, 200).await;

            let message = next_chunk(&mut stream).await;
            assert!(message["result"]["events"][0]["kv"]["value"] == put["value"]);
        }
    };
    timeout(TEST_TIMEOUT, Box::pin(watching)).await.unwrap();

    drop(stream);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_and_web_pages_write_nothing() {
    let secured = start().await;
    let ann = Caller {
        protocol: "h2",
        ..Caller::with_token(&secured, "ann")
    };
    for body in ["]", "{", r#"{"key": "!"}"#, &KEY.repeat(2)] {
        assert_eq!(ann.post("kv/put", body, 400).await["code"], 3);
    }

    for padding in [json!(vec![0; 20_000]), json!("a".repeat(2304 << 10))] {
        let body = json!({ "key": "YQ==", "padding": padding });
        let refusal = ann.post("kv/put", body, 400).await;
        assert_eq!(refusal["message"], "etcdserver: request is too large");
    }

    let mut page = Caller::with_token(&secured, "ann");
    page.headers.push(("origin", "null".into()));
    page.post("kv/put", KEY, 403).await;
    assert_eq!(ann.send("GET", "/v3/kv/put", KEY).await.status(), 405);
    assert!(ann.post("kv/range", KEY, 200).await["kvs"].is_null());
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_are_public_metrics_are_not_and_unserved_calls_name_a_command() {
    let secured = start().await;
    let mut stranger = Caller::anonymous(&secured);
    for path in ["/version", "/health", "/livez", "/readyz"] {
        raftline_wait::eventually_async(path, async || {
            stranger.send("GET", path, "").await.status() == 200
        })
        .await;
    }

    assert_eq!(stranger.send("GET", "/metrics", "").await.status(), 401);
    for (user, status) in [("ann", 403), ("root", 200)] {
        let caller = Caller::with_token(&secured, user);
        assert_eq!(caller.send("GET", "/metrics", "").await.status(), status);
    }

    let refusal = stranger.post("auth/user/add", "", 501).await;
    assert!(refusal.to_string().contains("`raftline user`"));

    stranger.protocol = "h2";
    stranger
        .headers
        .push(("content-type", "application/grpc".into()));
    let response = stranger
        .send("POST", "/etcdserverpb.Auth/UserAdd", "")
        .await;
    let status = tonic::Status::from_header_map(response.headers()).unwrap();
    assert_eq!(refusal["message"], status.message());
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bound_user_gains_no_permission_and_never_falls_back_to_the_shared_table() {
    let secured = start().await;
    let table = api::CreateTopicRequest {
        name: "own".into(),
        partitions: 1,
        configs: [("raftline.table".into(), "etcd".into())].into(),
        ..<_>::default()
    };
    secured
        .grpc()
        .create_topic(secured.request_as("root", table))
        .await
        .unwrap();

    let ann = Caller::with_token(&secured, "ann");
    ann.post("kv/put", KEY, 200).await;
    let mut shared_events = ann.watch().await;

    assert!(!bind(&secured, "ann", Some("own")).await);
    for unusable in ["t", "missing", ""] {
        assert!(!bind(&secured, "root", Some(unusable)).await);
    }
    assert!(bind(&secured, "root", Some("own")).await);
    assert_eq!(next(&mut shared_events).await["error"]["code"], 9);
    ann.post("kv/range", KEY, 403).await;

    secured.grant(Allow, "ann", "all topic:own").await;
    let certified = Caller {
        certificate: "Ann",
        ..Caller::anonymous(&secured)
    };
    for caller in [&ann, &certified] {
        assert!(caller.post("kv/range", KEY, 200).await["kvs"].is_null());
    }

    let mut own_events = ann.watch().await;
    let deletion = api::DeleteTopicRequest {
        name: "own".into(),
        ..<_>::default()
    };
    secured
        .grpc()
        .delete_topic(secured.request_as("root", deletion))
        .await
        .unwrap();
    assert_eq!(next(&mut own_events).await["error"]["code"], 5);
    ann.post("kv/put", KEY, 404).await;

    assert!(bind(&secured, "root", None).await);
    assert_eq!(
        ann.post("kv/range", KEY, 200).await["kvs"][0]["version"],
        "1"
    );
    secured.stop().await;
}
