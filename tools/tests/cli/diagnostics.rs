//! Tests `cluster clients`, `cluster log-level` and `top`.

use crate::common::three::ThreeBrokers;
use crate::common::{Broker, eventually_contains};
use raftline_tests::event;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_client_is_listed_until_it_disconnects() {
    let broker = Broker::start();
    let mut kafka = TcpStream::connect(broker.kafka()).unwrap();

    // Metadata version 0 for all topics, from a client whose id holds an escape character.
    let request = b"\0\0\0\x16\0\x03\0\0\0\0\0\x01\0\x08billing\x1b\0\0\0\0";
    kafka.write_all(request).unwrap();

    let mut size = [0; 4];
    kafka.read_exact(&mut size).unwrap();

    let list = |flags: &str| broker.json(&words(&format!("cluster clients {flags}")), b"");
    let sent = format!(r#""sent_bytes":{}"#, u32::from_be_bytes(size) + 4);
    let listed: Value = eventually_contains(&sent, || list("--client-id bill").to_string())
        .parse()
        .unwrap();
    assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");

    for (field, expected) in [
        ("address", json!(kafka.local_addr().unwrap().to_string())),
        ("protocol", json!("kafka")),
        ("principal", json!("User:ANONYMOUS")),
        ("client_id", json!("billing\x1b")),
        ("received_bytes", json!(request.len())),
    ] {
        assert_eq!(listed[0][field], expected, "{field}");
    }

    let text = broker.text(&words("cluster clients"), b"");
    assert!(text.contains("billing?") && text.contains("grpc"), "{text}");
    assert_eq!(list("--user ann"), json!([]));
    broker.assert_fails(&words("cluster clients --broker 9"), b"", "unknown_broker");

    drop(kafka);
    eventually_contains("[]", || list("--client-id bill").to_string());
}

#[test]
fn the_log_level_changes_at_run_time() {
    let broker = Broker::start_with_log("error");
    let level =
        |flags: &str| broker.json(&words(format!("cluster log-level {flags}").trim_end()), b"");
    let is_logged = || {
        let count = || broker.log().matches(&event("clock_trusted")).count();
        let before = count();
        broker.ok(&words("cluster trust-clock 1"), b"");
        count() > before
    };
    assert!(!is_logged());
    assert_eq!(
        level("info"),
        json!([{ "node": 1, "level": "info", "configured_level": "error" }])
    );
    assert!(is_logged());

    for invalid in ["inof", "", "debug,", "a=loud", "info\nforged"] {
        broker.assert_fails(&["cluster", "log-level", invalid], b"", "invalid_request");
    }

    assert_eq!(level("")[0]["level"], "info");
    assert_eq!(level("--reset")[0]["level"], "error");
    assert!(!is_logged());
    assert_eq!(level("info --for 1s")[0]["level"], "info");

    eventually_contains(r#""level":"error""#, || level("").to_string());
    assert!(!is_logged());
}

#[test]
fn each_broker_is_asked_and_a_change_is_audited() {
    let mut three = ThreeBrokers::start_all_with(3, &["--audit=true"]);
    let began = raftline_tools::support::clock::monotonic();
    three.run(&words("cluster log-level warn --broker 2"));

    let (_, levels) = three.run(&words("cluster log-level"));
    assert_eq!(
        [0, 1, 2].map(|nth| &levels[nth]["level"]),
        ["info", "warn", "info"]
    );

    let audit = eventually_contains("set-log-level", || {
        three.text(&words("consume __audit --until-end"))
    });
    assert!(
        audit.contains(r#""resource":"broker:2""#) && audit.contains(r#""level":"warn""#),
        "{audit}"
    );

    let (_, clients) = three.run(&words("cluster clients"));
    let clients = clients.as_array().unwrap();
    assert!(
        (1..=3).all(|node| clients.iter().any(|client| client["node"] == node)),
        "{clients:?}"
    );

    let is_own = |client: &Value| {
        client["age_ms"].as_u64().map(u128::from) <= Some(began.elapsed().as_millis())
    };
    assert!(
        clients.iter().all(is_own),
        "connections between brokers are not listed: {clients:?}"
    );

    three.kill(3);
    let (code, levels) = three.run(&words("cluster log-level error"));
    assert_eq!((code, levels.as_array().unwrap().len()), (Some(1), 2));
    assert_eq!(three.run(&words("cluster clients")).0, Some(0));
}

#[test]
fn top_sorts_and_filters_its_output() {
    let broker = Broker::start();
    for (topic, bytes) in [("web-a", 10), ("web-b", 50_000), ("other", 20_000)] {
        broker.ok(&["produce", topic], &vec![b'x'; bytes]);
    }

    let topics = |flags: &str| {
        let top = broker.json(&words(&format!("top --interval 1s {flags}")), b"");
        let names = top["topics"]
            .as_array()
            .unwrap()
            .iter()
            .map(|topic| topic["name"].as_str().unwrap());
        names.collect::<Vec<_>>().join(" ")
    };
    eventually_contains("web-b other web-a", || topics("--sort size"));
    assert_eq!(topics("--sort name --filter WEB"), "web-a web-b");
}
