//! An S3 store on loopback that answers 503 SlowDown for a while.

use crate::common::Broker;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Default)]
struct Store {
    objects: BTreeMap<String, Vec<u8>>,
    throttled_until: Option<Instant>,
    throttled_requests: u32,
}

impl Store {
    /// Returns the status line with any further headers, and the body.
    fn answer(
        &mut self,
        method: &str,
        target: &str,
        range: &str,
        body: Vec<u8>,
    ) -> (String, Vec<u8>) {
        if self.throttled_until > Some(Instant::now()) {
            self.throttled_requests += 1;
            return (
                "503 Slow".to_owned(),
                "<Error><Code>SlowDown</Code></Error>".into(),
            );
        }

        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.trim_start_matches("/logs").trim_start_matches('/');
        match method {
            "PUT" => drop(self.objects.insert(key.to_owned(), body)),
            "DELETE" => drop(self.objects.remove(key)),
            _ if key.is_empty() => return ("200 OK".to_owned(), self.list(query).into()),
            _ => return self.read(key, range),
        }

        ("200 OK".to_owned(), Vec::new())
    }

    fn read(&self, key: &str, range: &str) -> (String, Vec<u8>) {
        let Some(object) = self.objects.get(key) else {
            return (
                "404 No".to_owned(),
                "<Error><Code>NoSuchKey</Code></Error>".into(),
            );
        };

        let (first, last) = range.split_once('-').unwrap();
        let bytes = object[first.parse().unwrap()..=last.parse().unwrap()].to_vec();
        (
            format!("206 Part\r\ncontent-range: bytes {range}/{}", object.len()),
            bytes,
        )
    }

    fn list(&self, query: &str) -> String {
        let prefix = query
            .split('&')
            .find_map(|pair| pair.strip_prefix("prefix="));
        let prefix = prefix.unwrap_or_default().replace("%2F", "/");

        let mut entries = BTreeSet::new();
        for (key, object) in &self.objects {
            let Some(name) = key.strip_prefix(&prefix) else {
                continue;
            };

            entries.insert(match name.split_once('/') {
                Some((folder, _)) => format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    object.len()
                ),
            });
        }

        format!(
            "<ListBucketResult>{}</ListBucketResult>",
            String::from_iter(entries)
        )
    }
}

/// Answers one request, and closes the connection.
fn serve(socket: &TcpStream, store: &Mutex<Store>) -> io::Result<()> {
    let mut reader = BufReader::new(socket);
    let mut head = String::new();
    while reader.read_line(&mut head)? > "\r\n".len() {}

    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |size| size.parse().unwrap())];
    reader.read_exact(&mut body)?;

    let mut words = head.split(' ');
    let (Some(method), Some(target)) = (words.next(), words.next()) else {
        return Ok(());
    };
    let range = header("range: bytes=").unwrap_or_default();
    let (status, body) = store.lock().unwrap().answer(method, target, range, body);

    let head = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    reader
        .into_inner()
        .write_all(&[head.as_bytes(), &body].concat())
}

#[test]
fn backups_clean_ups_and_verifications_outlast_two_seconds_of_throttling() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!(
        "--bucket-endpoint=http://{}",
        listener.local_addr().unwrap()
    );
    let store = Arc::new(Mutex::new(Store::default()));
    let shared = Arc::clone(&store);
    std::thread::Builder::new()
        .name("mock-server".into())
        .spawn(move || {
            for socket in listener.incoming().flatten() {
                drop(serve(&socket, &shared));
            }
        })
        .unwrap();

    let mut broker = Broker::unstarted();
    let keys = broker.data().join("keys");
    std::fs::write(
        &keys,
        "AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=test\n",
    )
    .unwrap();
    let credentials = format!("--bucket-credentials={}", keys.display());
    broker.start_again(&["--bucket=s3://logs", &endpoint, &credentials]);

    broker.line("topic create orders -p 1 -c raftline.backup=true");
    broker.append("orders", "a");
    broker.line("backup create");

    for line in ["backup create", "bucket clean", "bucket verify"] {
        store.lock().unwrap().throttled_until = Some(Instant::now() + Duration::from_secs(2));
        broker.line(line);

        let throttled = std::mem::take(&mut store.lock().unwrap().throttled_requests);
        assert!((1..100).contains(&throttled), "{line}: {throttled}");
    }
}
