//! Fuzzes every listener of an in-process broker with unauthenticated input: Kafka frames, peer frames, and HTTP and
//! gRPC paths and headers. Only requests that need no login may pass authentication.
#![no_main]

use libfuzzer_sys::fuzz_target;
use raftline_broker::config::{Invocation, parse};
use raftline_broker::gate::{ANONYMOUS, Denied, Gate, RequestContext};
use raftline_broker::server::{Ready, serve_behind};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;
use tokio::runtime::Runtime;

struct Watchful;

impl Gate for Watchful {
    fn authorize(&self, request: &RequestContext) -> Result<(), Denied> {
        // The last two are peer connections, which the handshake rejects after their hello.
        let public = [
            "ApiVersions",
            "DescribeHealth",
            "Authenticate",
            "Check",
            "Watch",
            "Bulk",
            "Control",
        ];
        assert!(
            &*request.principal == ANONYMOUS && public.contains(&request.api),
            "{request:?}"
        );

        Ok(())
    }
}

static BROKER: LazyLock<(Ready, Runtime)> = LazyLock::new(|| {
    let data = std::env::current_exe()
        .expect("a path")
        .with_extension("data");
    let _ = std::fs::remove_dir_all(&data);
    let listeners = ["grpc", "kafka", "http"].map(|door| format!("--{door}=sasl://127.0.0.1:0"));
    let flags = [
        "raftlined".into(),
        "--dev".into(),
        format!("--data-dir={}", data.display()),
    ];
    let Ok(Invocation::Run(config)) = parse(flags.iter().chain(&listeners).map(Into::into)) else {
        panic!("{flags:?}")
    };
    let runtime = Runtime::new().expect("threads");
    let (tell, told) = mpsc::channel();
    runtime.spawn(serve_behind(
        Arc::new(Watchful),
        *config,
        <_>::default(),
        move |ready| drop(tell.send(ready.clone())),
    ));
    (told.recv().expect("the broker starts"), runtime)
});

fn sized(order: fn(u32) -> [u8; 4], bytes: &[u8]) -> Vec<u8> {
    [&order(bytes.len() as u32), bytes].concat()
}

/// Encodes a gRPC call as HTTP/2 frames with literal headers.
fn call(method: &[u8], [timeout, authorization, message]: [&[u8]; 3]) -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, bytes: &[u8]| {
        [
            &(bytes.len() as u32).to_be_bytes()[1..],
            &[kind, flags, 0, 0, 0, stream],
            bytes,
        ]
        .concat()
    };

    let mut headers = vec![0x83, 0x86];
    for (name, value) in [
        (":path", method),
        ("grpc-timeout", timeout),
        ("authorization", authorization),
    ] {
        if let value @ [_, ..] = &value[..value.len().min(126)] {
            headers.extend(
                [
                    &[0, name.len() as u8],
                    name.as_bytes(),
                    &[value.len() as u8],
                    value,
                ]
                .concat(),
            );
        }
    }

    let body = [vec![0], sized(u32::to_be_bytes, message)].concat();
    [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, b""),
        frame(1, 4, 1, &headers),
        frame(0, 1, 1, &body),
    ]
    .concat()
}

fuzz_target!(|sent: (u8, &[u8], &[u8], &[u8])| {
    let (
        Ready {
            grpc,
            kafka,
            http: Some(http),
            ..
        },
        (door, one, two, three),
    ) = (&BROKER.0, sent)
    else {
        return;
    };
    let frames = |first| {
        [first, two, three]
            .map(|frame| sized(u32::to_be_bytes, frame))
            .concat()
    };
    let (address, bytes) = match door % 8 {
        0 => (&kafka[0].1, frames(one)),
        1 => (
            &kafka[0].1,
            frames(b"\0\x11\0\x01\0\0\0\0\0\0\0\x0dSCRAM-SHA-256"),
        ),
        2 => (
            grpc,
            [
                &b"\xb7RAFTL1C"[..],
                &sized(
                    u32::to_le_bytes,
                    &[&sized(u32::to_le_bytes, one), two].concat(),
                ),
                three,
            ]
            .concat(),
        ),
        3 => (
            grpc,
            call(
                b"/raftline.api.v1.Authentication/Authenticate",
                [one, two, three],
            ),
        ),
        4 => (
            grpc,
            call(b"/raftline.api.v1.Broker/Metadata", [one, two, three]),
        ),
        5 => (
            http,
            [
                b"GET /contexts/",
                one,
                b"/subjects",
                two,
                b" HTTP/1.1\r\n",
                three,
                b"\r\n\r\n",
            ]
            .concat(),
        ),
        6 => (
            http,
            [
                b"GET /subjects HTTP/1.1\r\nAuthorization: Ticket ",
                &[b'A'; 52][..],
                one,
                b"\r\n\r\n",
            ]
            .concat(),
        ),
        _ => (
            [grpc, http, &kafka[0].1][usize::from(door) % 3],
            one.to_vec(),
        ),
    };
    let mut stream = TcpStream::connect(address).expect("the broker listens");
    stream
        .set_read_timeout(Some(Duration::from_millis(2)))
        .expect("a time");
    let _ = stream
        .write_all(&bytes)
        .and_then(|()| stream.read_to_end(&mut Vec::new()));
});
