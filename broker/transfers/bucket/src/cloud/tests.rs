//! Requests with static keys to a scripted server on loopback.

use super::*;
use raftline_tiering::bucket::BucketError;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const KEYS: &str =
    "\u{feff}[default]\r\naws_access_key_id = first\r\naws_secret_access_key = hunter2\r\n";

struct Fixture {
    listener: TcpListener,
    keys: NamedTempFile,
    bucket: CloudBucket,
}

impl Fixture {
    async fn open(provider: Provider, text: &str) -> Result<Self, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let keys = NamedTempFile::new().unwrap();
        std::fs::write(keys.path(), text).unwrap();

        let bucket = CloudBucket::open(&CloudLocation {
            provider,
            name: "logs".to_owned(),
            prefix: "p".to_owned(),
            credentials: CredentialSource::File(keys.path().to_owned()),
            endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
            region: None,
            ca_file: None,
            encryption: (provider == Provider::S3).then(|| "aws:kms".to_owned()),
            kms_key: (provider == Provider::S3).then(|| "alias/logs".to_owned()),
        })?;

        Ok(Self {
            listener,
            keys,
            bucket,
        })
    }

    /// Answers every attempt of `request` alike. Returns the outcome, and the head of each attempt.
    async fn answer<T>(
        &self,
        request: BucketFuture<'_, T>,
        status: &str,
        body: &str,
    ) -> (Result<T, BucketError>, Vec<String>) {
        self.answer_each(request, |_| (status, body)).await
    }

    /// Answers each attempt with the status and the body that `respond` returns for its head.
    async fn answer_each<'a, T>(
        &self,
        request: BucketFuture<'_, T>,
        respond: impl Fn(&str) -> (&'a str, &'a str),
    ) -> (Result<T, BucketError>, Vec<String>) {
        let mut heads = Vec::new();

        let serving = async {
            while let Ok((socket, _)) = self.listener.accept().await {
                let mut socket = BufReader::new(socket);
                let mut head = String::new();
                while socket.read_line(&mut head).await.unwrap() > "\r\n".len() {}

                let (status, body) = respond(&head);
                let response = format!(
                    "HTTP/1.1 {status}\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );

                heads.push(head);
                socket.write_all(response.as_bytes()).await.unwrap();
            }
        };
        let outcome = tokio::select! {
            outcome = request => outcome,
            () = serving => panic!("the listener failed"),
        };

        (outcome, heads)
    }
}

#[tokio::test]
async fn a_bucket_without_valid_static_keys_does_not_open() {
    for provider in [Provider::S3, Provider::Azure, Provider::Google] {
        for text in [
            "",
            "AWS_SECRET_ACCESS_KEY=hunter2\nAZURE_STORAGE_ACCOUNT=a",
            "AccountName=a;AccountKey=hunter2!",
            r#"{"type": "external_account", "disable_oauth": "hunter2"}"#,
        ] {
            let message = Fixture::open(provider, text).await.err().expect(text);
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}

#[tokio::test]
async fn lasting_failures_name_their_cause_without_a_retry() {
    let store = Fixture::open(Provider::S3, KEYS).await.unwrap();

    for (status, code, expected, attempts) in [
        (
            "403 No",
            "SignatureDoesNotMatch",
            "credentials are wrong",
            1,
        ),
        ("403 No", "AccessDenied", "permission is denied", 1),
        ("404 No", "NoSuchBucket", "the bucket does not exist", 1),
        ("404 No", "NoSuchKey", "is missing", 1),
        ("404 No", "", "--bucket-endpoint", 1),
        (
            "301 No\r\nx-amz-bucket-region: eu-west-1",
            "",
            "--bucket-region eu-west-1",
            1,
        ),
        ("302 No\r\nlocation: /elsewhere", "", "--bucket-endpoint", 1),
        ("503 No\r\nretry-after: 3600", "SlowDown", "overloaded", 1),
        (
            "206 Part\r\ncontent-range: bytes 0-1/2",
            "",
            "is corrupt",
            1,
        ),
        ("206 Part\r\ncontent-range: bytes 0-3/9", "", "too large", 1),
    ] {
        let body = format!("<Error><Code>{code}</Code><Token>hunter2</Token></Error>");
        let (outcome, heads) = store
            .answer(store.bucket.get("a", 0..4), status, &body)
            .await;

        let message = outcome.unwrap_err().to_string();
        assert!(
            message.contains(expected) && !message.contains("hunter2"),
            "{message}"
        );
        assert_eq!(heads.len(), attempts, "{status}");
    }
}

#[tokio::test]
async fn a_request_outlasts_a_short_failure_of_the_store() {
    let store = Fixture::open(Provider::S3, KEYS).await.unwrap();

    for (status, attempts) in [("500 No", 2..8), ("429 No\r\nretry-after: 1", 2..3)] {
        let first_attempt = std::cell::OnceCell::new();
        let respond = |_: &str| {
            let began = first_attempt.get_or_init(tokio::time::Instant::now);
            if began.elapsed() < Duration::from_millis(900) {
                (status, "")
            } else {
                ("206 Part\r\ncontent-range: bytes 0-3/9", "data")
            }
        };
        let (outcome, heads) = store
            .answer_each(store.bucket.get("a", 0..4), respond)
            .await;

        assert_eq!(outcome.unwrap(), "data");
        assert!(attempts.contains(&heads.len()), "{status}: {heads:?}");
    }
}

#[tokio::test]
async fn rotated_keys_are_used_after_a_rejection() {
    let store = Fixture::open(Provider::S3, KEYS).await.unwrap();
    std::fs::write(store.keys.path(), KEYS.replace("first", "second")).unwrap();

    let (outcome, _) = store.answer(store.bucket.list(""), "403 No", "").await;
    assert!(matches!(outcome, Err(BucketError::Misconfigured(_))));

    let status = "206 Part\r\ncontent-range: bytes 2-5/9";
    let (outcome, heads) = store
        .answer(store.bucket.get("a/b", 2..6), status, "data")
        .await;
    assert_eq!(outcome.unwrap(), "data");
    assert!(heads[0].starts_with("GET /logs/p/a/b "), "{heads:?}");
    assert!(heads[0].contains("Credential=second/"), "{heads:?}");
}

#[tokio::test]
async fn uploads_have_a_checksum_header_only_while_the_store_requires_one() {
    let store = Fixture::open(Provider::S3, KEYS).await.unwrap();

    for (is_required, attempts) in [(false, 1), (true, 2), (true, 1), (false, 2)] {
        let respond = |head: &str| {
            if head.contains("x-amz-checksum-sha256:") == is_required {
                ("200 OK", "")
            } else {
                ("400 No", "<Error><Code>InvalidRequest</Code></Error>")
            }
        };
        let (outcome, heads) = store
            .answer_each(store.bucket.put("a", Vec::new()), respond)
            .await;

        assert_eq!((outcome, heads.len()), (Ok(()), attempts));
        assert!(
            heads[0].contains("x-amz-server-side-encryption: aws:kms"),
            "{heads:?}"
        );
        assert!(heads[0].contains("kms-key-id: alias/logs"), "{heads:?}");
    }
}

#[tokio::test]
async fn a_refusal_has_the_stores_explanation_unless_it_concerns_the_credentials() {
    let store = Fixture::open(Provider::S3, KEYS).await.unwrap();

    for (status, code, is_quoted) in [
        ("400 No", "InvalidRequest", true),
        ("403 No", "AccessDenied", true),
        ("403 No", "SignatureDoesNotMatch", false),
    ] {
        let body = format!(
            "<Error><Code>{code}</Code><Message>Key \u{1b}disabled.\nRequestId:7</Message></Error>"
        );
        let (outcome, _) = store
            .answer(store.bucket.put("a", Vec::new()), status, &body)
            .await;

        let message = outcome.unwrap_err().to_string();
        assert_eq!(message.contains(": Key disabled)"), is_quoted, "{message}");
    }
}

#[tokio::test]
async fn a_listing_that_repeats_its_page_fails() {
    let store = Fixture::open(Provider::S3, KEYS).await.unwrap();
    let page = "<ListBucketResult><IsTruncated>true</IsTruncated>\
                <NextContinuationToken>same</NextContinuationToken></ListBucketResult>";

    let (outcome, heads) = store.answer(store.bucket.list("a"), "200 OK", page).await;

    assert!(matches!(outcome, Err(BucketError::Unavailable(_))));
    assert_eq!(heads.len(), 2);
}

#[test]
fn a_batch_response_must_be_small_and_name_only_the_one_deletion() {
    let is_safe = |header: &str| {
        let body = format!("--b\r\n{header}\r\n\r\nHTTP/1.1 404 No\r\n\r\n--b--");
        transport::is_safe_batch_response(body.as_bytes())
    };

    assert!(is_safe("Content-ID: 0"));
    assert!(!is_safe("Content-ID: 1"));
    assert!(!is_safe("Content-ID: 0\ncontent-id:+7"));
    assert!(!is_safe(&format!("{}: 0", "a".repeat(64 << 10))));
}

#[test]
fn the_endpoint_of_a_connection_string_needs_a_scheme() {
    let keys = NamedTempFile::new().unwrap();
    let location = CloudLocation {
        provider: Provider::Azure,
        name: "logs".to_owned(),
        prefix: String::new(),
        credentials: CredentialSource::File(keys.path().to_owned()),
        endpoint: None,
        region: None,
        ca_file: None,
        encryption: None,
        kms_key: None,
    };

    for (endpoint, is_valid) in [("http://localhost:1/a", true), ("localhost:1/a", false)] {
        let text = format!("AccountName=a;AccountKey=a2V5;BlobEndpoint={endpoint}");
        std::fs::write(keys.path(), text).unwrap();

        assert_eq!(CloudBucket::open(&location).is_ok(), is_valid, "{endpoint}");
    }
}
