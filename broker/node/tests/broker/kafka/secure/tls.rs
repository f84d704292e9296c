//! TLS certificates of listeners, clients and brokers.

use super::{SecuredBroker, config};
use crate::common::{Fixture, RunningBroker};
use crate::kafka::client::Connection;
use expect_test::expect;
use hyper_util::rt::TokioIo;
use prost::Message;
use raftline_proto::access::Permission::Allow;
use raftline_proto::peer::peer_verdict::Verdict;
use raftline_proto::peer::{
    CoordinateRequest, Hello, PeerFrame, PeerVerdict, peer_client::PeerClient,
};
use raftline_security::tls::{Duplex, client_config, connect};
use raftline_wait::eventually_async;
use std::os::unix::fs::PermissionsExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Opens a TLS connection that trusts `authority`. Presents the certificate `own` and requests the ALPN `protocol`,
/// unless they are empty.
pub(super) async fn dial(
    secured: &SecuredBroker,
    address: &str,
    [authority, own, protocol]: [&str; 3],
) -> std::io::Result<Box<dyn Duplex>> {
    let [certificate, key] = ["pem", "key"].map(|kind| secured.path(&format!("{own}.{kind}")));
    let mut config = client_config(
        Some(&secured.path(authority)),
        (!own.is_empty()).then_some((&certificate, &key)),
    )
    .unwrap();
    config
        .alpn_protocols
        .extend((!protocol.is_empty()).then(|| protocol.into()));
    connect(address, Some(config.into())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_listener_enforces_its_scheme() {
    let secured =
        SecuredBroker::start("--tls-principal-rules=RULE:CN=(A.*)/$1/L --http=sasl+tls://#").await;
    secured.grant(Allow, "ann", "describe topic:t").await;

    let open = async |listener, own| {
        Connection::over(
            dial(&secured, &secured.kafka(listener), ["ca.pem", own, ""])
                .await
                .unwrap(),
        )
    };
    assert_eq!(open("mtls", "Ann").await.described("t").await.error_code, 0);
    assert_eq!(
        open("optional", "Ann")
            .await
            .described("t")
            .await
            .error_code,
        29
    );

    for (listener, own) in [
        ("mtls", ""),
        ("mtls", "other/Ann"),
        ("mtls", "node-1"),
        ("tls", "Ann"),
    ] {
        assert!(
            !open(listener, own).await.is_served().await,
            "{listener} with `{own}`"
        );
    }

    for listener in ["tls", "optional"] {
        let mut connection = open(listener, "").await;
        assert_eq!(
            (
                connection
                    .log_in_with_password("ann", "pencil")
                    .await
                    .error_code,
                connection.described("t").await.error_code
            ),
            (0, 0)
        );
    }

    for listener in ["tls", "mtls"] {
        let mut plain = Connection::open(&secured.kafka(listener)).await;
        plain
            .send(0, &kafka_protocol::messages::ApiVersionsRequest::default())
            .await;
        plain.assert_closed().await;
    }

    assert!(
        dial(&secured, &secured.kafka("sasl"), ["ca.pem", "", ""])
            .await
            .is_err()
    );
    let response = secured
        .http(&secured.bearer("root"), "GET /subjects", "")
        .await;
    expect![[r#"{"error_code":40301,"message":"this listener needs TLS, but the client connected without it"}"#]].assert_eq(response.split_once("\r\n\r\n").unwrap().1);

    for (own, status) in [("Ann", b"HTTP/1.1 200"), ("", b"HTTP/1.1 401")] {
        let mut stream = dial(
            &secured,
            &secured.broker.http.as_ref().unwrap().0,
            ["ca.pem", own, ""],
        )
        .await
        .unwrap();

        let mut said = [0; 12];
        stream
            .write_all(b"GET /subjects HTTP/1.1\r\n\r\n")
            .await
            .unwrap();
        stream.read_exact(&mut said).await.unwrap();
        assert_eq!(&said, status);
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_are_reloaded_without_closing_connections() {
    let secured = SecuredBroker::start("").await;
    let address = secured.kafka("optional");
    let expiry = r#"certificate_expiry_timestamp_seconds{file="server"}"#;
    let warnings = async || {
        let response = secured
            .http(&secured.bearer("root"), "GET /health/ready", "")
            .await;
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        let health: serde_json::Value = serde_json::from_str(body).unwrap();
        health["warnings"]
            .to_string()
            .replace(secured.path("").to_str().unwrap(), "DIR/")
    };

    let before = secured.metric(expiry).await;
    assert!(!warnings().await.contains("certificate"));
    std::fs::rename(secured.path("other/node-1.pem"), secured.path("node-1.pem")).unwrap();
    let warning = eventually_async("a warning about the certificate", async || {
        Some(warnings().await).filter(|text| text.contains("DIR/node-1."))
    })
    .await;
    expect![[r#"["failed to reload the certificates, so the former ones stay in use: DIR/node-1.key: the file is not a usable key for DIR/node-1.pem: the key does not belong to that certificate"]"#]].assert_eq(&warning);

    let mut earlier = Connection::over(dial(&secured, &address, ["ca.pem", "", ""]).await.unwrap());
    std::fs::rename(secured.path("other/node-1.key"), secured.path("node-1.key")).unwrap();
    eventually_async("the new certificate", async || {
        dial(&secured, &address, ["other/ca.pem", "", ""])
            .await
            .ok()
    })
    .await;
    assert!(earlier.is_served().await);
    assert_eq!(
        ((before - secured.metric(expiry).await) / 86_400.0).round(),
        362.0
    );
    expect![[r#"["a certificate in DIR/node-1.pem expires within 3 days: replace the file; the broker reloads it without a restart","new connections between brokers will fail, because the CAs in DIR/ca.pem do not accept this broker's certificate DIR/node-1.pem (invalid peer certificate: UnknownIssuer). Replace the certificate, or add its CA to --tls-ca on every broker"]"#]].assert_eq(&warnings().await);
    assert!(
        !secured
            .http("", "GET /health/ready", "")
            .await
            .contains("node-1.pem"),
        "an anonymous probe gets no details"
    );

    secured.stop().await;
}

/// Opens a broker-to-broker control connection and claims to be node 3. Returns whether the broker accepts that claim.
async fn introduce_as_node_3(mut stream: Box<dyn Duplex>) -> PeerVerdict {
    let hello = Hello {
        from_node: 3,
        to_node: 1,
        cluster_name: "dev".into(),
        ..<_>::default()
    };
    let head = PeerFrame { hello: Some(hello) }.encode_to_vec();
    let sizes = [head.len() + 4, head.len()].map(|size| u32::try_from(size).unwrap().to_le_bytes());

    stream
        .write_all(&[b"\xb7RAFTL1C", sizes.as_flattened(), &head].concat())
        .await
        .unwrap();
    stream.flush().await.unwrap();

    // The preface and the frame's size come first.
    stream.read_exact(&mut [0; 12]).await.unwrap();
    let mut head = vec![0; stream.read_u32_le().await.unwrap() as usize];
    stream.read_exact(&mut head).await.unwrap();
    PeerVerdict::decode(&*head).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_identity_comes_only_from_its_certificate() {
    let secured =
        SecuredBroker::start("--grpc=optional+sasl+tls://# --tls-client-ca=@/other/ca.pem").await;
    let address = &secured.broker.address;
    let stream = dial(&secured, address, ["ca.pem", "node-2", "raftline-frames"])
        .await
        .unwrap();
    let verdict = introduce_as_node_3(stream).await.verdict;
    let Some(Verdict::Refusal(refusal)) = verdict else {
        panic!("{verdict:?}")
    };
    expect!["broker 1 refuses connections from broker 3: broker 3 presented the certificate of broker 2. Give broker 3 its own certificate, or correct its --node-id"].assert_eq(&refusal.message);

    for (own, expected) in [
        ("node-3", "ProtocolVersion"),
        ("Ann", "reason: Certificate"),
        ("", "reason: Certificate"),
    ] {
        let stream = dial(&secured, address, ["ca.pem", own, "raftline-frames"])
            .await
            .unwrap();
        let verdict = format!("{:?}", introduce_as_node_3(stream).await);
        assert!(verdict.contains(expected), "`{own}`: {verdict}");
    }

    for (own, protocol, expected) in [
        ("node-3", "raftline-brokers", "Ok(Response"),
        ("Ann", "raftline-brokers", "Unauthenticated"),
        ("", "raftline-brokers", "Unauthenticated"),
        // A certificate from the clients' CA cannot identify a broker.
        ("other/node-3", "h2", "Unauthenticated"),
        (
            "other/node-3",
            "raftline-brokers",
            "tonic::transport::Error",
        ),
    ] {
        let mut stream = dial(&secured, address, ["ca.pem", own, protocol])
            .await
            .ok();
        let once = tower::service_fn(move |_| {
            std::future::ready(stream.take().map(TokioIo::new).ok_or("closed"))
        });
        let mut peer = PeerClient::new(
            tonic::transport::Endpoint::from_static("http://broker")
                .connect_with_connector_lazy(once),
        );
        let said = format!("{:?}", peer.coordinate(CoordinateRequest::default()).await);
        assert!(said.contains(expected), "`{own}` by {protocol}: {said}");
    }

    for (peer, tls, expected) in [
        (2, "required", "belongs to broker 1, not to broker 2"),
        (
            1,
            "plaintext",
            "broker 1 refuses connections from broker 3: the connecting side presented no certificate",
        ),
    ] {
        let own = raftline_broker::free_addresses::free_addresses(1)
            .unwrap()
            .remove(0);
        let flags = format!(
            "--node-id=3 --data-dir=@/{tls} --tls-cert=@/node-3.pem --tls-key=@/node-3.key --peer-tls={tls} --grpc={own} --acls=off --peer=3={own} --peer={peer}={address}"
        );
        let mut third = RunningBroker::start(config(&secured.path(""), &flags)).await;

        eventually_async("the rejection of the peer", async || {
            format!(
                "{:?}",
                third
                    .client
                    .node_status(raftline_proto::api::NodeStatusRequest::default())
                    .await
            )
            .contains(expected)
            .then_some(())
        })
        .await;

        third.stop().await.unwrap();
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_security_settings_prevent_startup() {
    let secured = SecuredBroker::start("").await;
    let startup_error = async |flags: &str| {
        let config = config(&secured.path(""), flags);
        Fixture::startup_error(config).await.to_string()
    };

    std::fs::set_permissions(secured.path("node-3.key"), PermissionsExt::from_mode(0o644)).unwrap();
    for (flags, expected) in [
        ("--http=0.0.0.0:0", "--insecure-listen"),
        (
            "--kafka=optional+mtls://0.0.0.0:0 --advertise-kafka=a:1",
            "--insecure-listen",
        ),
        (
            "--grpc=tls://0.0.0.0:0 --advertise-grpc=a:1 --acls=log",
            "--insecure-listen",
        ),
        (
            "--http=tls://0.0.0.0:0 --allow-everyone-if-no-acl-found",
            "--insecure-listen",
        ),
        // These pass the security checks, and fail only because the other broker has locked the directory.
        ("--http=0.0.0.0:0 --insecure-listen", "/data"),
        ("--http=sasl+tls://0.0.0.0:0", "/data"),
        (
            "--tls-cert=@/node-3.pem --tls-key=@/node-3.key",
            "chmod 600",
        ),
        ("--node-id=2", "URI:raftline://dev/node/2"),
    ] {
        let said = startup_error(flags).await;
        assert!(said.contains(expected), "{flags}: {said}");
    }

    let wrong_key = startup_error("--tls-key=@/node-2.key").await;
    expect!["DIR//node-2.key: the file is not a usable key for DIR//node-1.pem: the key does not belong to that certificate"].assert_eq(&wrong_key.replace(secured.path("").to_str().unwrap(), "DIR/"));

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_in_the_trust_file_is_accepted_without_its_ca() {
    let secured = SecuredBroker::start(
        "--tls-client-ca=@/other/Ann.pem --tls-principal-rules=RULE:^CN=(?<cn>[^,]*).*$/${cn}/L",
    )
    .await;
    secured.grant(Allow, "ann", "describe topic:t").await;

    let open = async |own| {
        Connection::over(
            dial(&secured, &secured.kafka("mtls"), ["node-1.pem", own, ""])
                .await
                .unwrap(),
        )
    };
    assert_eq!(open("other/Ann").await.described("t").await.error_code, 0);

    for own in ["Ann", "other/node-1"] {
        assert!(!open(own).await.is_served().await, "{own}");
    }
    secured.stop().await;
}
