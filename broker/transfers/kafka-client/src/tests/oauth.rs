//! OAUTHBEARER with client credentials.

use super::credentials::load;
use super::server::{LATEST, Server};
use crate::limits::TOKEN_RESPONSE_BYTES_MAX;
use crate::{ClientError, Source};
use futures_util::future::join_all;
use parking_lot::Mutex;
use raftline_kafka::api::Api;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const JAVA: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
    sasl.oauthbearer.token.endpoint.url=$URL\n\
    sasl.login.callback.handler.class=a.OAuthBearerLoginCallbackHandler\n\
    sasl.jaas.config= \\\n  a.OAuthBearerLoginModule required \\\n  clientId='ann' scope='read all' \\\n  \
    clientSecret='hunter+' extension_logicalCluster='lkc-1' extension_identityPoolId='pool-2';\n";

const LIBRDKAFKA: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=OAUTHBEARER\n\
    sasl.oauthbearer.method=oidc\nsasl.oauthbearer.token.endpoint.url=$URL\n\
    sasl.oauthbearer.client.id=ann\nsasl.oauthbearer.client.secret=hunter+\nsasl.oauthbearer.scope=read all\n\
    sasl.oauthbearer.extensions=logicalCluster=lkc-1, identityPoolId=pool-2\n";

const GRANT: &str = r#"{"access_token":"a.b.c","expires_in":3600}"#;

/// A token server that gives every request the same response.
struct TokenServer {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl TokenServer {
    async fn start(status: &str, body: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token?p=1", listener.local_addr().unwrap());
        let length = body.len();
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
        let requests = Arc::new(Mutex::new(Vec::new()));

        let seen = Arc::clone(&requests);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let mut stream = BufReader::new(socket);
                let mut request = String::new();
                while stream.read_line(&mut request).await.unwrap() > 2 {}

                let length = request
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: "));
                let mut form = vec![0; length.unwrap().parse().unwrap()];
                stream.read_exact(&mut form).await.unwrap();
                request.push_str(std::str::from_utf8(&form).unwrap());
                seen.lock().push(request);

                // The client closes the connection in the middle of an oversized body.
                _ = stream.write_all(response.as_bytes()).await;
            }
        });

        Self { url, requests }
    }

    fn source(&self, broker: &Server, file: &str) -> Source {
        broker.source(load(file.replace("$URL", &self.url)).unwrap())
    }

    fn count(&self) -> usize {
        self.requests.lock().len()
    }
}

#[tokio::test]
async fn the_spellings_of_java_and_librdkafka_send_the_same_request_and_login() {
    let newer_java = LIBRDKAFKA.replace(".client.", ".client.credentials.client.")
        + "sasl.jaas.config=a.OAuthBearerLoginModule required;\n\
           sasl.oauthbearer.jwt.retriever.class=a.ClientCredentialsJwtRetriever";
    let encoded = format!("{JAVA}sasl.oauthbearer.header.urlencode=true");
    let repeated = format!("{JAVA}{LIBRDKAFKA}");

    // These are `ann:hunter+` and `ann:hunter%2B` in Base64.
    for (file, login) in [
        (JAVA, "YW5uOmh1bnRlcis="),
        (LIBRDKAFKA, "YW5uOmh1bnRlcis="),
        (newer_java.as_str(), "YW5uOmh1bnRlcis="),
        (repeated.as_str(), "YW5uOmh1bnRlcis="),
        (encoded.as_str(), "YW5uOmh1bnRlciUyQg=="),
    ] {
        let tokens = TokenServer::start("200 OK", GRANT).await;
        let (broker, logins) = Server::with_tokens("").await;
        tokens.source(&broker, file).metadata(None).await.unwrap();

        let request = tokens.requests.lock().concat();
        assert!(
            request.starts_with("POST /token?p=1 ")
                && request.contains(&format!("authorization: Basic {login}\r\n"))
                && request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=read%20all"),
            "{request}"
        );
        assert_eq!(
            *logins.lock(),
            ["n,,\x01auth=Bearer a.b.c\x01identityPoolId=pool-2\x01logicalCluster=lkc-1\x01\x01"]
        );
    }
}

#[tokio::test]
async fn connections_share_a_token_until_it_is_due() {
    for (expires_in, is_shared) in [
        ("3600", true),
        ("18446744073709551615", true),
        ("null", true),
        ("0", false),
        ("\"0\"", false),
    ] {
        let tokens = TokenServer::start("200 OK", &GRANT.replace("3600", expires_in)).await;
        let (broker, logins) = Server::with_tokens("").await;
        let source = tokens.source(&broker, JAVA);

        for connection in join_all((0..4).map(|_| source.connect(0))).await {
            connection.unwrap();
        }
        assert!(logins.lock().len() > 4);
        assert_eq!(tokens.count() == 1, is_shared, "{expires_in}");
    }
}

#[tokio::test]
async fn a_failed_token_request_names_the_server_and_quotes_no_secret() {
    let large = " ".repeat(TOKEN_RESPONSE_BYTES_MAX + 1);
    let refusal = r#"{"error":"invalid_client","error_description":"hunter+ is wrong"}"#;
    let injection = r#"{"access_token":"hunter\u0001a=b"}"#;

    for (status, body, advice, is_retriable) in [
        ("401 No", refusal, "(invalid_client). Check the", false),
        ("400 No", r#"{"error":"hunter"}"#, "400. Check the", false),
        ("307 Moved\r\nlocation: /other", "", "no redirect", false),
        ("404 No", "hunter", "token.endpoint.url", false),
        ("200 OK", "<html>hunter", "no valid access_token", false),
        ("200 OK", injection, "no valid access_token", false),
        ("200 OK", large.as_str(), "exceeds the limit", false),
        ("429 Later", "", "status 429", true),
        ("503 Down", large.as_str(), "status 503", true),
    ] {
        let tokens = TokenServer::start(status, body).await;
        let broker = Server::start(LATEST, None, |_| Vec::new()).await;
        let source = tokens.source(&broker, JAVA);

        let error = source.metadata(None).await.unwrap_err();
        let message = error.to_string();
        assert!(
            message.contains("the token server 127.0.0.1:")
                && message.contains(advice)
                && !message.contains("hunter"),
            "{message}"
        );
        assert_eq!(error.is_retriable(), is_retriable, "{message}");
        assert!(
            is_retriable || matches!(error, ClientError::Login { .. }),
            "{message}"
        );
        assert_eq!((tokens.count(), broker.count(Api::ApiVersions)), (1, 0));
    }
}

#[tokio::test]
async fn a_rejected_token_is_acknowledged_and_not_quoted() {
    let tokens = TokenServer::start("200 OK", GRANT).await;
    let (broker, logins) = Server::with_tokens(r#"{"status":"a.b.c is invalid"}"#).await;
    let source = tokens.source(&broker, JAVA);

    for _ in 0..2 {
        let error = source.metadata(None).await.unwrap_err();
        assert!(
            matches!(&error, ClientError::Login { cause, .. } if !cause.contains("a.b.c")),
            "{error}"
        );
        assert_eq!(logins.lock().last().unwrap(), "\x01");
    }
    assert_eq!((tokens.count(), broker.count(Api::Metadata)), (1, 0));
}

#[test]
fn mistakes_get_advice_without_the_secret() {
    let with_url = |url: &str| JAVA.replace("$URL", url);
    let java = with_url("https://localhost/token");
    let with = |line: &str| format!("{java}{line}");
    let with_option = |option: &str| java.replace("';", &format!("' {option};"));
    load(&java).unwrap();

    for (text, advice) in [
        (with_url(""), "url is missing"),
        (with_url("http://hunter.invalid/token"), "loopback"),
        (with_url("https://ann:hunter@localhost:1/"), "the form"),
        (with_url("https://localhost:99999/hunter"), "the form"),
        (with_url("file:/hunter"), "the form"),
        (
            java.replace("clientId='ann'", ""),
            "id or secret is missing",
        ),
        (java.replace('\'', "’"), "straight quotes"),
        (with_option("hunter=x"), "unknown option"),
        (with_option("extension_auth=hunter"), "extension is invalid"),
        (with_option("extension_a='hunter\\u0001'"), "is invalid"),
        (with_option("ssl.truststore.location=hunter.jks"), "keytool"),
        (with("https.ca.location=hunter.pem"), "no such file"),
        (with("sasl.oauthbearer.client.secret=hunter2"), "differ"),
        (
            with("sasl.oauthbearer.scopes=hunter"),
            "scopes is not a key",
        ),
        (with("sasl.password=hunter"), "sasl.password is not a key"),
        (with("aws_secret_access_key=hunter"), "is not a key"),
        (with("sasl.oauthbearer.method=hunter"), "must be oidc"),
        (
            with("sasl.oauthbearer.jwt.retriever.class=hunter.FileJwtRetriever"),
            "only client credentials",
        ),
        (
            with("sasl.oauthbearer.extensions=logicalCluster=hunter"),
            "two values",
        ),
        (
            with_option("ssl.protocol=TLS") + "https.ca.pem=hunter",
            "Remove one",
        ),
        (
            with("basic.auth.credentials.source=SASL_INHERIT"),
            "with a password",
        ),
    ] {
        let message = load(text).unwrap_err().to_string();
        assert!(
            message.contains(advice) && !message.contains("hunter"),
            "{message}"
        );
    }
}
