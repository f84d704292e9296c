//! Requests to a scripted server on loopback.

use crate::{Client, Error, Response, Reuse};
use hyper::Request;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const PATIENCE: Duration = Duration::from_secs(60);
const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nbody";

async fn get(
    client: &Client,
    server: &TcpListener,
    silence_max: Duration,
) -> Result<Response, Error> {
    let url = format!("http://{}", server.local_addr().unwrap());
    let request = Request::get(url).body(String::new()).unwrap();
    client.send(request, Reuse::Allowed, silence_max).await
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

#[tokio::test]
async fn a_request_is_repeated_if_its_idle_connection_breaks() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(None, None, PATIENCE);

    let serving = async {
        let mut stream = accept_and_answer(&server, WHOLE).await;
        read_request(&mut stream).await;
        drop(stream);
        accept_and_answer(&server, WHOLE).await
    };
    let asking = async {
        for _ in 0..2 {
            let mut response = get(&client, &server, PATIENCE).await.unwrap();
            assert_eq!(response.read(4).await.unwrap(), "body");
            client.release(response);
        }
    };

    tokio::join!(serving, asking);
}

#[tokio::test]
async fn a_stalled_response_times_out_and_its_socket_is_closed() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(None, None, PATIENCE);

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
