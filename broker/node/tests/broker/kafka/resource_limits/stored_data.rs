//! A broker under the advised memory cap that stores large things of every kind, and a consumer that must not notice
//! what other clients do.

use super::{Capped, MIB, grpc_lists};
use crate::common::http::HttpClient;
use crate::common::{batch, connect, create};
use crate::kafka::client::{Connection, name, text};
use crate::kafka::{shares, transactions};
use bytes::Bytes;
use kafka_protocol::messages::*;
use prost::Message;
use raftline_broker::server::HTTP_ADDRESS_FILE;
use raftline_proto::{api, etcdserverpb, redis};
use raftline_wait::eventually_async;
use serde_json::json;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The size of each large stored thing.
pub const LARGE_BYTES: usize = MIB - 1024;

/// The resident memory that the broker must stay below.
pub const PEAK_MIB: usize = 768;

const PARTITIONS: u32 = 50;

/// Starts a broker with topic `t`, classic group `g`, consumer group `c`, share group `s`, offsets of group `o`,
/// transactional id `x`, subject `t`, some ACLs, and key `k` in the tables `etcd` and `redis`.
pub async fn broker(acls: &str) -> Capped {
    let broker = Capped::with_cap(2048, &["--acls", acls, "--super-users", "User:ANONYMOUS"]).await;
    create(
        &mut connect(&broker.grpc).await,
        "t",
        PARTITIONS,
        &[("retention.ms", "-1")],
    )
    .await;

    let mut kafka = broker.kafka().await;
    let large = "v".repeat(LARGE_BYTES);
    assert_eq!(
        kafka
            .produce(9, "t", 0, batch(0, &[&large]))
            .await
            .error_code,
        0
    );
    transactions::init(&mut kafka, "x").await;
    store_acls(&mut kafka).await;
    store_tables(&broker, &large).await;

    let http = HttpClient(broker.address(HTTP_ADDRESS_FILE).await);
    let schema = json!({ "type": "record", "name": "R", "doc": large, "fields": [] });
    let registered = http
        .send(
            "/subjects/t/versions",
            &json!({ "schema": schema.to_string() }),
        )
        .await;
    assert_eq!(registered.status, 200);

    // The groups come last, because the sessions of their members expire.
    store_groups(&broker, &mut kafka).await;
    broker
}

async fn store_groups(broker: &Capped, kafka: &mut Connection) {
    join(kafka, "g", LARGE_BYTES, 1_800_000).await;

    let share_joins = (0..100).map(|member| {
        shares::heartbeat(&format!("m{member}"), 0, "t").with_group_id(text("s").into())
    });
    for request in share_joins {
        eventually_async("a share member", async || {
            (kafka.ask(1, &request).await.error_code == 0).then_some(())
        })
        .await;
    }

    for member in 0..20 {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("c").into())
            .with_member_id(text(&format!("m{member}")))
            .with_rebalance_timeout_ms(600_000)
            .with_subscribed_topic_names(Some(vec![name("t")]))
            .with_topic_partitions(Some(Vec::new()));
        eventually_async("a consumer", async || {
            (kafka.ask(1, &request).await.error_code == 0).then_some(())
        })
        .await;
    }

    let offset = |partition| api::CommittedOffset {
        topic: "t".into(),
        partition,
        offset: Some(0),
        metadata: "m".repeat(4096),
        ..<_>::default()
    };
    let commit = api::CommitOffsetsRequest {
        group: "o".into(),
        offsets: (0..PARTITIONS).map(offset).collect(),
        ..<_>::default()
    };
    let committed = connect(&broker.grpc)
        .await
        .commit_offsets(commit)
        .await
        .unwrap();
    assert_eq!(committed.into_inner(), <_>::default());
}

async fn store_acls(kafka: &mut Connection) {
    let acl = |user| {
        create_acls_request::AclCreation::default()
            .with_resource_type(2)
            .with_resource_name(text("t"))
            .with_resource_pattern_type(3)
            .with_principal(text(&format!("User:{user:0200}")))
            .with_host(text("*"))
            .with_operation(3)
            .with_permission_type(3)
    };
    let request = CreateAclsRequest::default().with_creations((0..100).map(acl).collect());
    assert_eq!(kafka.ask(3, &request).await.results[0].error_code, 0);
}

async fn store_tables(broker: &Capped, value: &str) {
    let put = etcdserverpb::PutRequest {
        key: "k".into(),
        value: value.to_owned().into(),
        ..<_>::default()
    };
    let set = redis::ExecuteRequest {
        database: 0,
        database_commands: <_>::default(),
        commands: format!(
            "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n",
            value.len()
        )
        .into(),
    };

    for (table, path, message) in [
        ("etcd", "/etcdserverpb.KV/Put", put.encode_to_vec()),
        (
            "redis",
            "/redis.RedisTables/ExecuteCommands",
            set.encode_to_vec(),
        ),
    ] {
        create(
            &mut connect(&broker.grpc).await,
            table,
            1,
            &[("raftline.table", table)],
        )
        .await;
        let outcome = grpc_lists::ask(broker, path, &[message]).await;
        assert!(outcome.is_ok(), "{outcome:?}");
    }
}

/// Makes the connection the only member of a stable classic group, and returns the member's heartbeat.
pub async fn join(
    kafka: &mut Connection,
    group: &str,
    metadata_bytes: usize,
    session_timeout_ms: i32,
) -> HeartbeatRequest {
    let protocol = join_group_request::JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(vec![0; metadata_bytes].into());
    let request = JoinGroupRequest::default()
        .with_group_id(text(group).into())
        .with_session_timeout_ms(session_timeout_ms)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    let joined = eventually_async("a joined group", async || {
        kafka
            .ask(3, &FindCoordinatorRequest::default().with_key(text(group)))
            .await;
        Some(kafka.ask(3, &request).await).filter(|joined| joined.error_code == 0)
    })
    .await;

    let assignment = sync_group_request::SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(Bytes::from_static(b"all"));
    let sync = SyncGroupRequest::default()
        .with_group_id(text(group).into())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone())
        .with_assignments(vec![assignment]);
    assert_eq!(kafka.ask(3, &sync).await.error_code, 0);

    HeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
}

/// A group member that sends heartbeats in the background.
pub struct Consumer {
    stop: CancellationToken,
    heartbeats: JoinHandle<()>,
}

impl Consumer {
    pub async fn start(broker: &Capped) -> Self {
        let mut kafka = broker.kafka().await;
        let heartbeat = join(&mut kafka, "bystander", 1, 20_000).await;
        let stop = CancellationToken::new();
        let stopped = stop.clone();

        let heartbeats = tokio::spawn(async move {
            let mut interval = tokio::time::interval(Duration::from_millis(500));
            while !stopped.is_cancelled() {
                interval.tick().await;
                assert_eq!(kafka.ask(3, &heartbeat).await.error_code, 0);
            }
        });
        Self { stop, heartbeats }
    }

    /// Asserts that every heartbeat succeeded, so the member kept its generation and its assignment.
    pub async fn assert_kept_its_partitions(self) {
        self.stop.cancel();
        self.heartbeats.await.unwrap();
    }
}
