//! The schema registry's client.

use super::credentials::load;
use crate::{ClientError, Credentials, RegistryClient, percent_encode};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::time::Instant;

async fn get(status: &str, body: &str) -> Result<Value, ClientError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/base/", listener.local_addr().unwrap());
    let client = RegistryClient::new(&url, &load("basic.auth.user.info=a:b").unwrap()).unwrap();
    let task = tokio::spawn(async move {
        client
            .get(&format!("/subjects/{}", percent_encode("a/b")))
            .await
    });

    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let mut request = String::new();
    while stream.read_line(&mut request).await.unwrap() > 2 {}
    assert!(
        request.starts_with("GET /base/subjects/a%2Fb ") && request.contains("Basic YTpi"),
        "{request}"
    );

    // The client closes the connection in the middle of an oversized body.
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    _ = stream.write_all(response.as_bytes()).await;
    task.await.unwrap()
}

#[tokio::test]
async fn responses_are_bounded_and_redirects_are_not_followed() {
    assert_eq!(get("200 OK", "[1]").await, Ok(json!([1])));
    assert!(matches!(
        get("200 OK", "<html>").await,
        Err(ClientError::Malformed(_))
    ));
    assert!(matches!(
        get("302 Found\r\nlocation: /other", "").await,
        Err(ClientError::Http { status: 302, .. })
    ));
    assert!(matches!(
        get("404 Not Found", r#"{"error_code":40401}"#).await,
        Err(ClientError::Http {
            code: Some(40401),
            ..
        })
    ));

    for body in [
        " ".repeat(9 << 20),
        format!("[{}0]", r#"{"":0},"#.repeat(100_000)),
    ] {
        assert!(matches!(
            get("200 OK", &body).await,
            Err(ClientError::Oversized { .. })
        ));
    }
}

#[tokio::test]
async fn a_refused_request_is_repeated_after_the_pause_that_the_registry_asks_for() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let client = RegistryClient::new(&url, &Credentials::default()).unwrap();
    let task = tokio::spawn(async move { client.get("/subjects").await });

    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let mut arrivals = Vec::new();
    for status in ["429 Too Many Requests\r\nretry-after: 2", "200 OK"] {
        let mut request = String::new();
        while stream.read_line(&mut request).await.unwrap() > 2 {}
        assert!(request.starts_with("GET /subjects "), "{request}");
        arrivals.push(Instant::now());

        let response = format!("HTTP/1.1 {status}\r\ncontent-length: 3\r\n\r\n[1]");
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    assert_eq!(task.await.unwrap(), Ok(json!([1])));
    assert!(arrivals[1] - arrivals[0] >= Duration::from_secs(2));
}

#[tokio::test]
async fn a_request_is_repeated_if_its_idle_connection_breaks() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let client = RegistryClient::new(&url, &Credentials::default()).unwrap();
    let task = tokio::spawn(async move { [client.get("/a").await, client.get("/b").await] });

    // The first connection is closed instead of its second response.
    let response = "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n[1]";
    for responses in [&[response, ""][..], &[response]] {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        for response in responses {
            while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }

    assert_eq!(task.await.unwrap(), [Ok(json!([1])), Ok(json!([1]))]);
}

#[test]
fn an_invalid_url_is_rejected_without_being_quoted() {
    for url in [
        "http://ann:hunter@localhost",
        "ftp://hunter",
        "hunter:8081",
        "http://hunter:99999",
    ] {
        let error = RegistryClient::new(url, &Credentials::default())
            .err()
            .unwrap();
        assert!(!error.to_string().contains("hunter"));
    }
}
