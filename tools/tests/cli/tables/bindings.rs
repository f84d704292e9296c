//! The users' own tables, managed through the CLI and the Rust client.

use crate::common::three::ThreeBrokers;
use raftline_client::{Client, ClientConfig, TableKind};
use serde_json::{Value, json};

#[tokio::test]
async fn a_user_has_one_binding_for_each_api_and_keeps_it_without_the_table() {
    let three = ThreeBrokers::start(1);
    let run = |line: &str| three.text(&line.split(' ').collect::<Vec<_>>());
    run("table create kv");
    run("table create jobs --redis");
    run("table bind kv User:ann");
    run("table bind jobs ann");

    let client = Client::connect(&three.addresses, ClientConfig::default())
        .await
        .unwrap();
    let admin = client.admin();
    assert!(
        admin
            .bind_table("ann", TableKind::Redis, "kv")
            .await
            .is_err()
    );
    assert!(admin.bind_table("*", TableKind::Etcd, "kv").await.is_err());
    admin.delete_topic("kv").await.unwrap();

    let listed = || run("table bindings -o json").parse::<Value>().unwrap();
    let etcd = json!({ "user": "ann", "api": "etcd", "table": "kv" });
    let redis = json!({ "user": "ann", "api": "redis", "table": "jobs" });
    assert_eq!(listed(), json!([etcd, redis]));

    run("table unbind kv ann");
    assert_eq!(listed(), json!([redis]));
}
