//! Tests clients that connect to the wrong listener, such as a Kafka client at the gRPC port. They are disconnected at
//! once, with a message that names both ports. Also tests that requests for unsupported features are logged.

use crate::common::{Broker, cli_command, error_message};
use crate::released_data::clusters::OldCluster;
use crate::wording::{assert_wording, sentence_with, without_numbers};
use raftline_tests::event;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// An ApiVersions v0 request with correlation id 7 and no client id, like kcat's first request.
const API_VERSIONS: &[u8] = &[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 255, 255];

fn closed_after(address: &str, first: &[u8]) {
    let mut stream = TcpStream::connect(address).expect("it listens");
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .expect("set");
    stream.write_all(first).expect("taken");

    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        Ok(_) => {}
        Err(error) => assert_eq!(
            error.kind(),
            std::io::ErrorKind::ConnectionReset,
            "closed at once"
        ),
    }
}

#[test]
fn client_at_the_wrong_port_is_shown_both_ports() {
    let broker = Broker::start_with_log("warn");
    let grpc = broker.address.clone();
    let kafka = broker.kafka();
    for _ in 0..3 {
        closed_after(&grpc, API_VERSIONS);
    }

    let output = cli_command()
        .args([
            "--brokers",
            &kafka,
            "--timeout",
            "1",
            "topic",
            "list",
            "-o",
            "json",
        ])
        .output()
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains(&kafka) && said.contains(&grpc), "{said}");
    assert_wording(
        "the Kafka port as the broker address",
        &error_message(&said, "wrong_port"),
    );

    closed_after(&kafka, b"GET / HTTP/1.1\r\n\r\n");

    assert_eq!(
        broker.json(&["topic", "list"], b""),
        serde_json::json!([]),
        "others are served"
    );

    let log = broker.log();
    let lines: Vec<_> = log
        .lines()
        .filter(|line| line.contains(&event("wrong_protocol")) && line.contains("gRPC"))
        .collect();
    assert_wording("log of clients at the wrong port", &lines.join("\n"));

    assert_eq!(lines.len(), 2, "one line for each port: {log}");
    for line in lines {
        assert!(
            line.contains(&grpc) && line.contains(&kafka) && line.contains("WARN"),
            "{log}"
        );
    }
}

/// Encodes a Kafka request with correlation id 7.
fn request(api: i16, version: i16, client: &str, body: &[u8]) -> Vec<u8> {
    let header = [
        &api.to_be_bytes()[..],
        &version.to_be_bytes(),
        &[0, 0, 0, 7],
        &short(client),
    ]
    .concat();
    let size = u32::try_from(header.len() + body.len()).expect("small");
    [&size.to_be_bytes()[..], &header, body].concat()
}

fn short(text: &str) -> Vec<u8> {
    [
        &i16::try_from(text.len()).expect("short").to_be_bytes()[..],
        text.as_bytes(),
    ]
    .concat()
}

/// The broker's log must explain that an old topic has the name which transactions need, because a transactional client
/// may show its user only an error code.
#[test]
fn clients_that_request_transactions_are_named_in_the_log() {
    let cluster = OldCluster::start("0887b714", 10);
    let broker = cluster.first();

    broker.assert_fails(
        &["transaction", "describe", "x"],
        b"",
        "transaction_not_found",
    );

    let timeout = 60_000_i32.to_be_bytes();
    let find = request(10, 1, "seeks", &[short("x"), vec![1]].concat());
    let begin = request(22, 0, "begins", &[&short("x")[..], &timeout].concat());
    let mut stream = TcpStream::connect(broker.kafka()).expect("it listens");
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .expect("set");

    for asked in [find, begin] {
        stream.write_all(&asked).expect("taken");
        let mut answer = [0; 8];
        stream.read_exact(&mut answer).expect("answered");
        assert_eq!(answer[4..], [0, 0, 0, 7]);
        let size = u32::from_be_bytes(answer[..4].try_into().expect("four bytes"));
        stream
            .read_exact(&mut vec![0; size as usize - 4])
            .expect("whole");
    }

    let log = broker.log();
    for line in log.lines() {
        if line.contains(&event("transactional_producer_rejected")) {
            let reason = without_numbers(&sentence_with(line, "WARN"));
            assert_wording("transactions without their topic", &reason);
        }
    }

    let names = |client: &str| {
        let named = |line: &&str| {
            line.contains(&event("transactional_producer_rejected")) && line.contains(client)
        };
        log.lines().filter(named).count()
    };
    assert_eq!(["seeks", "begins"].map(names), [1; 2], "{log}");
}

#[test]
fn the_http_port_or_a_url_as_the_broker_address_is_explained() {
    let broker = Broker::start();
    let http = std::fs::read_to_string(broker.data().join("data/http.addr")).expect("it listens");
    let url = format!("http://{}", broker.address);

    for (address, code) in [(http.trim(), "wrong_port"), (&url, "unreachable")] {
        let output = cli_command()
            .args([
                "--brokers",
                address,
                "--timeout",
                "3",
                "topic",
                "list",
                "-o",
                "json",
            ])
            .output()
            .expect("the binary runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(&broker.address), "{said}");

        let message = error_message(&said, code);
        assert_wording(
            &format!("--brokers {address}"),
            message.lines().next().unwrap(),
        );
    }
}
