//! Authentication with SASL, and its equivalents on gRPC and HTTP: successful, skipped, repeated, altered midway and
//! expired logins.

use super::{SecuredBroker, bearer, with_header};
use crate::common::{TEST_TIMEOUT, batch};
use crate::kafka::client::{Connection, frame, produce, sized, text};
use expect_test::expect;
use kafka_protocol::messages::{ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use raftline_proto::access::{Permission::Allow, ScramMechanism};
use raftline_proto::api::{self, authentication_client::AuthenticationClient};
use raftline_security::Secret;
use raftline_security::dev::TokenIssuer;
use raftline_security::scram::{ScramClient, nonce};
use raftline_wait::eventually_async;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;

async fn unauthenticated_connection(secured: &SecuredBroker) -> Connection {
    Connection::open(&secured.kafka("sasl")).await
}

/// Logs in with SCRAM. On failure, returns the response that the client received.
pub async fn scram(
    connection: &mut Connection,
    version: i16,
    mechanism: ScramMechanism,
    (user, password): (&str, &str),
) -> Result<(), String> {
    assert_eq!(connection.handshake(1, mechanism.name()).await, 0);
    let (client, first) = ScramClient::begin(mechanism, user, nonce());
    let (proof, expected) = client
        .prove(
            &connection.authenticate(version, &first).await.auth_bytes,
            &Secret::new(password),
        )
        .unwrap();
    let last = connection.authenticate(version, &proof).await;

    if last.error_code == 0 && expected.is(&last.auth_bytes) {
        Ok(())
    } else {
        Err(format!("{last:?}"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_mechanism_logs_in_with_every_version() {
    let secured = SecuredBroker::start("").await;
    secured.grant(Allow, "ann", "describe topic:t").await;
    for version in 0..=2 {
        for mechanism in ScramMechanism::ALL {
            let mut connection = unauthenticated_connection(&secured).await;
            scram(&mut connection, version, *mechanism, ("ann", "pencil"))
                .await
                .unwrap();
            assert_eq!(connection.described("t").await.error_code, 0);
        }
    }

    assert_eq!(secured.metric("passwords_hashed_total").await, 0.0);
    let mut bare = unauthenticated_connection(&secured).await;
    assert_eq!(bare.handshake(0, "PLAIN").await, 0);

    bare.send_bytes(&sized(b"\0ann\0pencil")).await;
    assert_eq!(
        (
            bare.frame().await.unwrap().len(),
            bare.described("t").await.error_code
        ),
        (0, 0)
    );
    assert_eq!(
        unauthenticated_connection(&secured)
            .await
            .log_in_with_password("ann", "pencil")
            .await
            .error_code,
        0
    );
    assert!(
        secured
            .http(ANN, "GET /subjects", "")
            .await
            .starts_with("HTTP/1.1 200")
    );
    assert_eq!(
        secured.metric("passwords_hashed_total").await,
        1.0,
        "the password is remembered"
    );

    secured.stop().await;
}

/// The Basic credentials `ann:pencil`.
const ANN: &str = "Basic YW5uOnBlbmNpbA==";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_password_and_unknown_user_get_the_same_delayed_failure() {
    let secured = SecuredBroker::start("").await;
    assert_eq!(
        unauthenticated_connection(&secured)
            .await
            .log_in_with_password("ann", "pencil")
            .await
            .error_code,
        0
    );

    let began = Instant::now();
    let mut told = Vec::new();
    for (user, password) in [("ann", "pen"), ("bob", "pencil")] {
        let mut one = unauthenticated_connection(&secured).await;
        let mut other = unauthenticated_connection(&secured).await;
        told.push(
            scram(&mut one, 2, ScramMechanism::Sha512, (user, password))
                .await
                .unwrap_err(),
        );
        told.push(format!(
            "{:?}",
            other.log_in_with_password(user, password).await
        ));
        assert!(!one.is_served().await && !other.is_served().await);
    }

    assert!(
        told.iter()
            .all(|said| *said == told[0] && said.contains("error_code: 58")),
        "{told:?}"
    );
    assert!(began.elapsed().as_millis() >= 100 + 200 + 400 + 800);
    assert_eq!(
        secured.metric(r#"logins_total{outcome="failed"}"#).await,
        4.0
    );

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_reaches_a_handler_before_the_login_is_complete() {
    let secured =
        SecuredBroker::start("--acls=off --sasl-mechanisms=SCRAM-SHA-256,OAUTHBEARER").await;
    let handshake = |version, mechanism| {
        frame(
            version,
            0,
            &SaslHandshakeRequest::default().with_mechanism(text(mechanism)),
        )
    };

    let message = |message: &'static str| {
        frame(
            2,
            0,
            &SaslAuthenticateRequest::default().with_auth_bytes(message.into()),
        )
    };

    let begin = handshake(1, "SCRAM-SHA-256");
    let first = message("n,,n=ann,r=1");
    for (what, frames, answers) in [
        ("skips it", vec![], 0),
        ("skips the handshake", vec![message("\0ann\0pencil")], 0),
        ("stops after the handshake", vec![begin.clone()], 1),
        (
            "stops after the challenge",
            vec![begin.clone(), first.clone()],
            2,
        ),
        (
            "repeats its first message",
            vec![begin.clone(), first.clone(), first],
            3,
        ),
        (
            "repeats the handshake",
            vec![begin.clone(), begin.clone()],
            1,
        ),
        (
            "takes a weaker mechanism",
            vec![handshake(1, "PLAIN"), message("\0ann\0pencil")],
            1,
        ),
        (
            "speaks another one than it said",
            vec![begin, message("\0ann\0pencil")],
            2,
        ),
        (
            "takes the old handshake",
            vec![handshake(0, "SCRAM-SHA-256")],
            1,
        ),
        (
            "dawdles",
            vec![frame(0, 0, &ApiVersionsRequest::default()); 20],
            8,
        ),
        (
            "announces much",
            vec![(1_i32 << 20).to_be_bytes().to_vec().into()],
            0,
        ),
    ] {
        let mut connection = unauthenticated_connection(&secured).await;
        connection
            .send_bytes(
                &[
                    &frames.concat()[..],
                    &frame(9, 0, &produce(-1, "t", 0, batch(0, &["a"]))),
                ]
                .concat(),
            )
            .await;

        for _ in 0..answers {
            assert!(connection.frame().await.is_some(), "a client that {what}");
        }
        assert_eq!(connection.frame().await, None, "a client that {what}");
    }

    let response = secured.http(ANN, "GET /subjects", "").await;
    expect![[r#"{"error_code":401,"message":"PLAIN is not among this broker's sasl-mechanisms"}"#]]
        .assert_eq(response.split_once("\r\n\r\n").unwrap().1);
    assert_eq!(
        secured
            .connect("root")
            .await
            .fetch(12, "t", 0, 0)
            .await
            .high_watermark,
        0
    );

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_cannot_change_its_user() {
    let secured = SecuredBroker::start("").await;
    let mut ann = unauthenticated_connection(&secured).await;
    let mut open = Connection::open(&secured.kafka("open")).await;
    let mut optional = Connection::open(&secured.kafka("optional")).await;
    assert_eq!(
        ann.log_in_with_password("ann", "pencil")
            .await
            .session_lifetime_ms,
        0
    );

    for connection in [&mut ann, &mut open, &mut optional] {
        assert!(connection.is_served().await);
        assert_eq!(connection.handshake(1, "OAUTHBEARER").await, 34);
        assert_eq!(
            connection
                .authenticate(
                    2,
                    &format!("n,,\x01auth={}\x01\x01", secured.bearer("root"))
                )
                .await
                .error_code,
            34
        );
        assert_eq!(connection.described("t").await.error_code, 29);
    }

    let mut one = secured.connect("ann").await;
    let mut other = secured.connect("ann").await;
    assert_eq!(
        (
            one.log_in_with_token(&secured.bearer("root"))
                .await
                .error_code,
            other.handshake(1, "PLAIN").await
        ),
        (58, 34)
    );
    assert!(!one.is_served().await && !other.is_served().await);

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_expires_unless_it_is_renewed() {
    let secured = SecuredBroker::start("--sasl-session-max-ms=600000").await;
    assert!(
        (500_000..=600_000).contains(
            &unauthenticated_connection(&secured)
                .await
                .log_in_with_password("ann", "pencil")
                .await
                .session_lifetime_ms
        )
    );

    let short = bearer(&secured.issuer, "root", 4.0);
    let (requests, outgoing) = tokio::sync::mpsc::channel(1);
    let replies = secured
        .grpc()
        .produce(with_header(&short, ReceiverStream::new(outgoing)))
        .await
        .unwrap()
        .into_inner();

    let from = Some(api::fetch_request::From::Start(true));
    let mut subscription = secured
        .grpc()
        .subscribe(with_header(
            &short,
            api::FetchRequest {
                topic: "t".into(),
                from,
                ..<_>::default()
            },
        ))
        .await
        .unwrap()
        .into_inner();

    let mut renewing = unauthenticated_connection(&secured).await;
    let mut lapsing = unauthenticated_connection(&secured).await;
    for connection in [&mut renewing, &mut lapsing] {
        assert!(
            (1..=4000).contains(
                &connection
                    .log_in_with_token(&short)
                    .await
                    .session_lifetime_ms
            )
        );
    }

    eventually_async("the Kafka session to expire", async || {
        !lapsing.is_served().await
    })
    .await;
    eventually_async("the token to expire", async || {
        secured
            .grpc()
            .metadata(with_header(&short, <_>::default()))
            .await
            .err()
    })
    .await;
    assert!(
        renewing
            .log_in_with_token(&secured.bearer("root"))
            .await
            .session_lifetime_ms
            > 4000
    );
    assert_eq!(
        renewing
            .produce(9, "t", 0, batch(0, &["a"]))
            .await
            .error_code,
        0
    );

    let mut producing = crate::common::ProduceStream { requests, replies };
    let expired = producing.produce_error(<_>::default()).await;
    assert_eq!(expired.code(), api::ErrorCode::Busy);
    expect!["this stream's login has expired, so the request was not processed. Log in again, and retry on a new stream. The code BUSY only tells clients to retry"].assert_eq(&expired.message);
    assert!(
        subscription
            .message()
            .await
            .unwrap()
            .unwrap()
            .batches
            .is_empty()
    );
    let last = subscription.message().await.unwrap().unwrap();
    assert_eq!(last.error, Some(expired));

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ticket_identifies_its_user_until_the_password_changes() {
    let secured = SecuredBroker::start("").await;
    let channel =
        tonic::transport::Endpoint::from_shared(format!("http://{}", secured.broker.address))
            .unwrap()
            .connect_lazy();
    let (client, first) = ScramClient::begin(ScramMechanism::Sha256, "ann", nonce());
    let (sender, requests) = tokio::sync::mpsc::channel(2);
    let mut replies = AuthenticationClient::new(channel)
        .authenticate(ReceiverStream::new(requests))
        .await
        .unwrap()
        .into_inner();

    let mut step = async |message: String| {
        sender
            .send(api::AuthenticateRequest {
                mechanism: "SCRAM-SHA-256".into(),
                message: message.into(),
            })
            .await
            .unwrap();
        replies.message().await.unwrap().unwrap()
    };

    let proof = client
        .prove(&step(first).await.message, &Secret::new("pencil"))
        .unwrap()
        .0;
    let ticket = step(proof).await.ticket;

    let said = async |header: &str| {
        secured
            .grpc()
            .list_users(with_header(header, <_>::default()))
            .await
            .unwrap_err()
            .message()
            .to_owned()
    };
    let invalid_ticket = said(&format!("Ticket AAAAAAAA{}", &ticket[8..])).await;
    expect!["the session from an earlier login is not valid any more: log in again"]
        .assert_eq(&invalid_ticket);

    let ticket = format!("Ticket {ticket}");
    let denied = said(&ticket).await;
    expect!["User:ann lacks the permission `describe` on cluster: an administrator can grant it with `raftline acl create`"].assert_eq(&denied);
    assert_eq!(said(ANN).await, denied);
    assert_eq!(
        secured
            .grpc()
            .metadata(api::MetadataRequest::default())
            .await
            .unwrap_err()
            .code(),
        tonic::Code::Unauthenticated,
        "the same connection"
    );

    let mut own = crate::common::connect(&secured.broker.address).await;
    own.metadata(with_header(ANN, <_>::default()))
        .await
        .unwrap();
    secured.set_password("another").await;
    assert!(
        own.metadata(with_header(ANN, <_>::default()))
            .await
            .is_err()
    );
    assert_eq!(said(&ticket).await, invalid_ticket);

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_connections_have_a_time_and_byte_limit() {
    let secured = SecuredBroker::start("--login-timeout-ms=4000").await;
    let mut known = secured.connect("ann").await;
    let grpc = &secured.broker.address;
    let mut waiting = Vec::new();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

    for (address, sent) in [
        (&secured.kafka("sasl"), &b"\0\0"[..]),
        (&secured.kafka("mtls"), b""),
        (&secured.kafka("optional"), b"\x16\x03"),
        (grpc, preface),
        (&secured.broker.http.as_ref().unwrap().0, b"GET /"),
    ] {
        waiting.push(TcpStream::connect(address).await.unwrap());
        waiting.last_mut().unwrap().write_all(sent).await.unwrap();
    }

    // Frames of an unknown type, which HTTP/2 ignores, followed by a ping, which it would answer.
    let unknown = [&[0, 0x40, 0, 0xee, 0, 0, 0, 0, 0][..], &[0; 0x4000]].concat();
    drop(
        waiting[3]
            .write_all(&[&unknown.repeat(20)[..], b"\0\0\x08\x06\0\0\0\0\0too late"].concat())
            .await,
    );

    for mut stream in waiting {
        let mut said = Vec::new();
        drop(
            timeout(TEST_TIMEOUT / 2, stream.read_to_end(&mut said))
                .await
                .expect("it is closed"),
        );
        assert!(!String::from_utf8_lossy(&said).contains("too late"));
    }

    assert!(known.is_served().await);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_with_an_unknown_key_triggers_a_jwks_fetch() {
    let old = TokenIssuer::new("old");
    let new = TokenIssuer::new("new");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let flags = format!(
        "--oauth-jwks=http://{}/keys --grpc=# --acls=off",
        listener.local_addr().unwrap()
    );

    let (publish, published) = tokio::sync::watch::channel(old.jwks());
    let issuing = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            drop(stream.read(&mut [0; 4096]).await);
            let answer = format!("HTTP/1.1 200 OK\r\n\r\n{}", *published.borrow());
            drop(stream.write_all(answer.as_bytes()).await);
        }
    });

    let secured = SecuredBroker::start(&flags).await;
    let code = async |issuer| {
        unauthenticated_connection(&secured)
            .await
            .log_in_with_token(&bearer(issuer, "ann", 600.0))
            .await
            .error_code
    };
    assert_eq!(code(&old).await, 0);

    publish.send_replace(new.jwks());
    assert_eq!((code(&new).await, code(&old).await), (0, 58));
    issuing.abort();
    assert_eq!(
        (code(&old).await, code(&new).await),
        (58, 0),
        "while the issuer is down"
    );

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_jwks_revokes_every_key() {
    let secured = SecuredBroker::start("").await;
    let code = async || {
        unauthenticated_connection(&secured)
            .await
            .log_in_with_token(&secured.bearer("ann"))
            .await
            .error_code
    };

    for emptied in [r#"{"keys": []}"#, ""] {
        for (jwks, expected) in [(emptied, 58), (&secured.issuer.jwks(), 0)] {
            std::fs::write(secured.path("jwks"), jwks).unwrap();
            eventually_async("the keys to be reloaded", async || code().await == expected).await;
        }
    }

    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_may_name_its_audience_in_another_claim_but_not_a_reserved_user() {
    // The setup's tokens have the issuer `i`, which stands in for a client id here.
    let secured = SecuredBroker::start("--oauth-audience-claim=iss --oauth-audience=i").await;
    for (user, expected) in [("ann", 0), ("ANONYMOUS", 58), ("*", 58)] {
        let token = secured.issuer.sign(&format!(
            r#"{{"iss": "i", "sub": "{user}", "exp": 99999999999}}"#
        ));
        let response = unauthenticated_connection(&secured)
            .await
            .log_in_with_token(&format!("Bearer {token}"))
            .await;
        assert_eq!(response.error_code, expected, "{user}");
    }

    secured.stop().await;
}
