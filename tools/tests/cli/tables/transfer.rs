//! `raftline table export` and `import`. `tests/clients/tables/table_transfer` adds real servers as sources.

use crate::common::Broker;
use raftline_client::{RedisReply, RedisTable};
use serde_json::Value;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str) -> Value {
    broker.json(&words(line), b"")
}

fn export(broker: &Broker, table: &str) -> String {
    let file = broker.data().join("exported").display().to_string();
    run(broker, &format!("table export {table} {file}"));
    file
}

async fn execute(table: &RedisTable, script: &str) -> Vec<RedisReply> {
    let commands: Vec<_> = script.split("; ").map(words).collect();
    let replies = table.execute(&commands).await.unwrap();
    assert!(
        !replies
            .iter()
            .any(|reply| matches!(reply, RedisReply::Error(_))),
        "{replies:?}"
    );
    replies
}

#[tokio::test]
async fn an_etcd_copy_keeps_its_revisions() {
    let (broker, client, table) = super::start().await;
    for key in ["c", "a", "b", "a"] {
        table.put(key, key.repeat(1_500_000)).await.unwrap();
    }
    let file = export(&broker, "kv");

    let imported = run(&broker, &format!("table import copy {file}"));
    assert_eq!(imported["keys"], 3);

    let copy = client.table("copy");
    assert!(copy.revision().await.unwrap() > table.revision().await.unwrap());
    for key in ["a", "b", "c"] {
        assert!(
            copy.get(key).await.unwrap() == table.get(key).await.unwrap(),
            "{key}"
        );
    }

    let later = table.put("later", "1").await.unwrap();
    broker.failure(&["table", "import", "kv", &file], b"", "invalid_state");
    run(&broker, &format!("table import kv {file} --replace"));
    assert_eq!(table.get("later").await.unwrap(), None);
    assert!(table.revision().await.unwrap() > later);
}

#[tokio::test]
async fn a_dash_stands_for_standard_output_and_input() {
    let (broker, client, table) = super::start().await;
    table.put("key", "value").await.unwrap();

    let exported = broker.ok(&words("table export kv -"), b"");
    assert!(exported.starts_with(b"RAFTLINE TABLE"));

    let imported = broker.json(&words("table import copy -"), &exported);
    assert_eq!(imported["size_bytes"], exported.len());
    assert!(client.table("copy").get("key").await.unwrap() == table.get("key").await.unwrap());
}

#[tokio::test]
async fn a_bad_file_changes_nothing() {
    let (broker, _, table) = super::start().await;
    let revision = table.put("key", "v".repeat(200)).await.unwrap();
    let file = export(&broker, "kv");
    let intact = fs::read(&file).unwrap();
    let mut flipped = intact.clone();
    flipped[100] ^= 1;

    for (contents, code, hint) in [
        (Vec::new(), "corrupt_data", "truncated"),
        (intact[..100].to_vec(), "corrupt_data", "truncated"),
        (
            intact[..intact.len() - 1].to_vec(),
            "corrupt_data",
            "truncated",
        ),
        (flipped, "corrupt_data", "checksum"),
        (intact.repeat(2), "corrupt_data", "data follows"),
        (b"RAFTLINE TABLE\x02E".to_vec(), "invalid_input", "newer"),
        (b"REDIS0011".to_vec(), "invalid_input", "--from-redis"),
        (
            0xED0C_DAED_u32.to_le_bytes().repeat(8),
            "invalid_input",
            "--from-etcd",
        ),
        (b"key,value\n".to_vec(), "invalid_input", "table export"),
    ] {
        fs::write(&file, contents).unwrap();
        for name in ["kv", "new"] {
            let message = broker.failure(&["table", "import", name, &file, "--replace"], b"", code);
            assert!(message.contains(hint), "{message}");
        }
    }

    assert_eq!(table.revision().await.unwrap(), revision);
    broker.failure(&words("table describe new"), b"", "unknown_topic");
}

const WRITES: &str = "SET flushed 1; FLUSHDB; SET s v PXAT 99999999999999; HSET h a 1 b 2; SADD t a b; \
    ZADD z -inf a 0.1 b; RPUSH l b c; LPUSH l a; XADD x 1-1 f 1; XADD x 2-1 f 2; XADD x 3-1 f 3; XADD x 4-1 f 4; \
    XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 3 STREAMS x >; XGROUP CREATECONSUMER x g idle; XDEL x 3-1; \
    XTRIM x MAXLEN 2; XADD empty MAXLEN 0 7-7 f 1";
const READS: &str = "DBSIZE; GET s; PEXPIRETIME s; HGETALL h; SMEMBERS t; ZRANGE z 0 -1 WITHSCORES; LRANGE l 0 -1; \
    XRANGE x - +; XINFO STREAM x; XINFO GROUPS x; XPENDING x g; XINFO STREAM empty";

#[tokio::test]
async fn all_redis_types_move_between_sharded_tables() {
    let (broker, client, _) = super::start().await;
    run(&broker, "table create three --sharded --regions 3");
    run(&broker, "table create two --sharded --regions 2");
    let source = client.redis_table("three");
    execute(&source, WRITES).await;
    run(&broker, "table split three --at 3000 --no-wait");

    let file = export(&broker, "three");
    assert_eq!(run(&broker, &format!("table import two {file}"))["keys"], 7);
    assert_eq!(
        execute(&client.redis_table("two"), READS).await,
        execute(&source, READS).await
    );
    broker.failure(&["table", "import", "kv", &file], b"", "wrong_type");
}

#[test]
fn numbered_databases_are_copied_and_kept_apart() {
    let broker = Broker::start();
    run(&broker, "table create source --redis");
    run(&broker, "table put source key zero");
    run(&broker, "table put source key five --database 5");
    let file = export(&broker, "source");
    assert_eq!(
        run(&broker, &format!("table import copy {file}"))["keys"],
        2
    );

    assert_eq!(run(&broker, "table delete copy --all")["deleted"], 1);
    assert_eq!(
        run(&broker, "table get copy key --database 5")["value"],
        "five"
    );
    broker.failure(&["table", "import", "copy", &file], b"", "invalid_state");

    run(&broker, &format!("table import copy {file} --replace"));
    assert_eq!(run(&broker, "table get copy key")["value"], "zero");

    run(&broker, "table create sharded --sharded");
    broker.failure(&["table", "import", "sharded", &file], b"", "wrong_type");
}

/// Starts a Redis source whose `INFO` has this line for database 0, and whose scans find no keys. Returns its address.
fn source_with(keyspace: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let info = format!("redis_version:7.4.0\r\n# Keyspace\r\ndb0:{keyspace}\r\n");

    std::thread::Builder::new()
        .name("mock-server".into())
        .spawn(move || {
            for socket in listener.incoming() {
                let mut socket = &socket.unwrap();
                for line in BufReader::new(socket).lines().map_while(Result::ok) {
                    let reply = match line.as_str() {
                        "INFO" => format!("${}\r\n{info}\r\n", info.len()),
                        "SELECT" => "+OK\r\n".to_owned(),
                        "SCAN" => "*2\r\n$1\r\n0\r\n*0\r\n".to_owned(),
                        _ => continue,
                    };
                    socket.write_all(reply.as_bytes()).unwrap();
                }
            }
        })
        .unwrap();
    address
}

#[test]
fn expiring_hash_fields_stop_an_import_before_any_change() {
    let broker = Broker::start();
    run(&broker, "table create cache --redis");
    run(&broker, "table put cache kept value");
    let import = |keyspace| {
        format!(
            "table import cache --replace --from-redis {}",
            source_with(keyspace)
        )
    };

    // Redis and Valkey name the counter differently.
    for keyspace in ["keys=1,subexpiry=1", "keys=1,keys_with_volatile_items=1"] {
        let message = broker.failure(&words(&import(keyspace)), b"", "invalid_input");
        assert!(message.contains("HPERSIST"), "{message}");
        assert!(
            broker
                .text(&words("table get cache kept"), b"")
                .contains("value")
        );
    }

    run(&broker, &import("keys=0,subexpiry=0"));
}
