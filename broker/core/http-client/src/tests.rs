//! Requests to a scripted server on loopback.

use crate::{Client, Error, Response};
use hyper::Request;
use hyper_util::client::proxy::matcher::Matcher;
use raftline_security::tls;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const PATIENCE: Duration = Duration::from_secs(60);
const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nbody";

fn client() -> Client {
    Client::new(&tls::client_config(None, None).unwrap(), PATIENCE)
}

async fn get(
    client: &Client,
    server: &TcpListener,
    silence_max: Duration,
) -> Result<Response, Error> {
    let url = format!("http://{}", server.local_addr().unwrap());
    let request = Request::get(url).body(String::new()).unwrap();
    client.send(request, silence_max).await
}

async fn read_request(stream: &mut TcpStream) {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    assert!(head.starts_with("GET / HTTP/1.1\r\n"), "{head}");
}

async fn accept_and_answer(server: &TcpListener, response: &str) -> TcpStream {
    let mut stream = server.accept().await.unwrap().0;
    read_request(&mut stream).await;
    stream.write_all(response.as_bytes()).await.unwrap();
    stream
}

#[test]
fn local_addresses_and_exceptions_have_no_proxy() {
    let proxies = Matcher::builder()
        .all("http://ann:secret@proxy.invalid:3128")
        .no(".corp.invalid,10.0.0.0/8");
    let client = Client {
        proxies: proxies.build_lossy(),
        ..client()
    };

    for (host, is_proxied) in [
        ("LOCALHOST", false),
        ("127.0.0.2", false),
        ("[::1]", false),
        ("169.254.0.1", false),
        ("[fe80::1]", false),
        ("a.corp.invalid", false),
        ("10.0.0.1", false),
        ("192.0.2.1", true),
        ("localhost.invalid", true),
    ] {
        let proxy = client.proxy_for(&format!("https://{host}/").parse().unwrap());
        assert_eq!(
            proxy.as_deref(),
            is_proxied.then_some("proxy.invalid:3128"),
            "{host}"
        );
    }
}

#[tokio::test]
async fn a_slow_upload_outlasts_the_timeout() {
    const SILENCE_MAX: Duration = Duration::from_secs(3);
    const MIB_COUNT: usize = 128;

    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", server.local_addr().unwrap());
    let request = Request::get(url).body("x".repeat(MIB_COUNT << 20)).unwrap();

    let serving = async {
        let mut stream = server.accept().await.unwrap().0;
        read_request(&mut stream).await;

        let mut pace = tokio::time::interval(SILENCE_MAX / 100);
        for _ in 0..MIB_COUNT {
            pace.tick().await;
            stream.read_exact(&mut vec![0; 1 << 20]).await.unwrap();
        }
        stream.write_all(WHOLE.as_bytes()).await.unwrap();
    };

    let client = client();
    let (response, ()) = tokio::join!(client.send(request, SILENCE_MAX), serving);
    assert_eq!(response.unwrap().read(4).await.unwrap(), "body");
}

#[tokio::test]
async fn a_stalled_response_times_out_and_its_socket_is_closed() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client();

    for response in ["", WHOLE.trim_end_matches("dy")] {
        let asking = async {
            let mut response = get(&client, &server, Duration::from_millis(500)).await?;
            response.read(4).await
        };
        let (outcome, mut stream) = tokio::join!(asking, accept_and_answer(&server, response));

        assert!(matches!(outcome, Err(Error::Timeout { .. })), "{outcome:?}");
        assert_eq!(stream.read(&mut [0]).await.unwrap_or(0), 0);
    }
}
