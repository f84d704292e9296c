//! Logins, recreated tables and `Defragment`, through the JSON gateway of the etcd listener.

use super::redis::{data_dir, words};
use super::{in_time, next_put, start};
use crate::common::three::ThreeBrokers;
use crate::common::{Broker, files_below};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use raftline_client::{KeyRange, NewTable, Revision, TableError};
use raftline_wait::{TEST_TIMEOUT, eventually};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

const PASSWORD: &str = "password-of-ann";

/// Sends one call on a new connection. Returns the response's body, as an error unless the status is 200.
fn call(data_dir: &Path, path: &str, token: &str, body: &Value) -> Result<Value, String> {
    let describe = |error: std::io::Error| error.to_string();
    let address = std::fs::read_to_string(data_dir.join("etcd.addr")).map_err(describe)?;
    let address = address.trim();
    let body = body.to_string();
    let request = format!(
        "POST /v3/{path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: {token}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );

    let mut stream = TcpStream::connect(address).map_err(describe)?;
    let mut response = String::new();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();

    let (head, body) = response.split_once("\r\n\r\n").expect(&response);
    if head.split(' ').nth(1) == Some("200") {
        Ok(body.parse().expect(&response))
    } else {
        Err(body.to_owned())
    }
}

fn log_in(data_dir: &Path) -> String {
    let credentials = json!({ "name": "ann", "password": PASSWORD });
    let reply = eventually("a login", || {
        call(data_dir, "auth/authenticate", "", &credentials)
    });
    reply["token"].as_str().unwrap().to_owned()
}

fn read(data_dir: &Path, token: &str) -> Result<Value, String> {
    call(data_dir, "kv/range", token, &json!({ "key": "YQ==" }))
}

#[track_caller]
fn until_invalid(data_dir: &Path, token: &str) {
    eventually("the token to be refused", || {
        read(data_dir, token).is_err_and(|error| error.contains("invalid auth token"))
    });
}

#[test]
fn a_token_hides_the_password_holds_on_every_broker_and_ends_with_the_password() {
    let three = ThreeBrokers::start_all_with(1, &["--etcd", "sasl://127.0.0.1:0"]);
    three.typing(&words("user create ann --password-stdin"), PASSWORD);
    three.typing(&words("user create bob --password-stdin"), PASSWORD);

    let token = log_in(&three.data_dir(1));
    assert!(
        !token.contains(&STANDARD.encode(format!("ann:{PASSWORD}"))),
        "{token}"
    );
    for node in 1..=3 {
        eventually("a read", || read(&three.data_dir(node), &token));
    }

    let [ann, bob] = ["ann", "bob"].map(|user| format!(".{}.", URL_SAFE_NO_PAD.encode(user)));
    until_invalid(&three.data_dir(2), &token.replace(&ann, &bob));

    three.until_ok(&words("user delete ann --yes"));
    three.typing(&words("user create ann --password-stdin"), PASSWORD);
    until_invalid(&three.data_dir(3), &token);
}

#[test]
fn a_token_expires() {
    let broker = Broker::start_with(&["--etcd=sasl://127.0.0.1:0", "--sasl-session-max-ms=2000"]);
    broker.ok(
        &words("user create ann --password-stdin"),
        PASSWORD.as_bytes(),
    );
    let directory = data_dir(&broker);

    let token = eventually("a read with a new token", || {
        let token = log_in(&directory);
        read(&directory, &token).map(|_| token)
    });
    until_invalid(&directory, &token);
}

#[tokio::test]
async fn a_recreated_table_issues_higher_revisions_and_ends_resumed_watches() {
    let (_broker, client, table) = start().await;
    let issued = table.put("a", "old").await.unwrap();

    client.admin().delete_topic("kv").await.unwrap();
    client
        .admin()
        .create_table(&NewTable::new("kv"))
        .await
        .unwrap();
    let table = client.table("kv");
    assert!(table.put("b", "new").await.unwrap() > issued);

    let mut resumed = table.watch_from(KeyRange::all(), issued.next());
    let event = in_time(resumed.next()).await;
    assert!(
        matches!(event, Err(TableError::Compacted { .. })),
        "{event:?}"
    );

    let mut from_start = table.watch_from(KeyRange::all(), Revision(1));
    assert_eq!(next_put(&mut from_start).await.value, "new");
}

#[test]
fn defragmenting_removes_deleted_values_from_every_replica() {
    const SECRET: &str = "a-deleted-secret";

    let three = ThreeBrokers::start_all_with(1, &["--etcd", "127.0.0.1:0"]);
    three.until_ok(&words("table create etcd --replication 3"));
    three.until_ok(&["table", "put", "etcd", "deleted", SECRET]);
    three.until_ok(&words("table put etcd kept value"));
    three.until_ok(&words("table delete etcd deleted"));

    let records = || three.text_once_ok(&words("consume etcd --until-end"));
    let defragment = || call(&three.data_dir(2), "maintenance/defragment", "", &json!({}));
    assert!(records().contains(SECRET));

    defragment().unwrap();
    assert!(!records().contains(SECRET));
    assert!(
        three
            .text_once_ok(&words("table get etcd kept"))
            .contains("value")
    );

    for node in 1..=3 {
        for file in files_below(&three.data_dir(node)) {
            if file
                .extension()
                .is_some_and(|extension| extension == "segment")
            {
                let bytes = std::fs::read(&file).unwrap_or_default();
                assert!(
                    !String::from_utf8_lossy(&bytes).contains(SECRET),
                    "{file:?}"
                );
            }
        }
    }

    three.until_ok(&words("topic alter etcd -c min.compaction.lag.ms=1d"));
    assert!(defragment().unwrap_err().contains("min.compaction.lag.ms"));
}
