//! Multiple listeners: every response that contains broker addresses gives those of the listener that the client used.

use crate::common::cluster::Cluster;
use crate::common::{batch, create};
use crate::kafka::client::{Connection, only_produced, produce, text};
use kafka_protocol::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
    ProduceRequest,
};
use raftline_proto::api::TransferRequest;
use raftline_wait::eventually_async;
use std::collections::BTreeSet;
use std::path::Path;

const OUTSIDE_ALSO: [usize; 2] = [1, 2];

/// Starts three brokers with an `inside` listener. Only the first two also have an `outside` listener, which advertises
/// another host name.
async fn start_with_two_listeners(directory: &Path) -> Cluster {
    let listeners = |node| {
        if OUTSIDE_ALSO.contains(&node) {
            vec![
                "--kafka=inside=127.0.0.1:0,OUTSIDE=PLAINTEXT://127.0.0.1:0".to_owned(),
                format!("--advertise-kafka=outside=node{node}.example:1{node}092"),
            ]
        } else {
            vec!["--kafka=INSIDE=127.0.0.1:0".to_owned()]
        }
    };

    Cluster::unstarted(directory, 3, &[])
        .with_args(listeners)
        .start_all()
        .await
}

impl Cluster {
    /// Returns the address that a broker's listener is bound to.
    fn bound(&self, node: usize, listener: &str) -> String {
        let file = if OUTSIDE_ALSO.contains(&node) {
            format!("kafka-{listener}.addr")
        } else {
            "kafka.addr".into()
        };
        std::fs::read_to_string(self.data_dir(node).join(file))
            .unwrap()
            .trim()
            .to_owned()
    }

    async fn connect_to_listener(&self, node: usize, listener: &str) -> Connection {
        Connection::open(&self.bound(node, listener)).await
    }

    /// Returns the brokers that the listener should advertise.
    fn all(&self, listener: &str) -> BTreeSet<String> {
        match listener {
            "inside" => (1..=3)
                .map(|node| format!("{node}={}", self.bound(node, "inside")))
                .collect(),
            _ => OUTSIDE_ALSO
                .iter()
                .map(|node| format!("{node}=node{node}.example:1{node}092"))
                .collect(),
        }
    }
}

async fn metadata(connection: &mut Connection, version: i16) -> MetadataResponse {
    connection
        .ask(version, &MetadataRequest::default().with_topics(None))
        .await
}

fn advertised(answer: &MetadataResponse) -> BTreeSet<String> {
    let brokers = answer.brokers.iter();
    brokers
        .map(|broker| format!("{}={}:{}", broker.node_id.0, &*broker.host, broker.port))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_gets_the_addresses_of_the_listener_that_it_used() {
    let directory = tempfile::tempdir().unwrap();
    let three = start_with_two_listeners(directory.path()).await;
    let mut client = three.client(1);
    create(&mut client, "t", 1, &[]).await;

    for (node, listener) in [
        (1, "inside"),
        (2, "inside"),
        (3, "inside"),
        (1, "outside"),
        (2, "outside"),
    ] {
        let all = three.all(listener);
        let mut connection = three.connect_to_listener(node, listener).await;
        eventually_async(&format!("{node} {listener} to list {all:?}"), async || {
            let answer = metadata(&mut connection, 12).await;
            advertised(&answer) == all
        })
        .await;

        let described = connection
            .ask(1, &DescribeClusterRequest::default().with_endpoint_type(1))
            .await;
        let described: BTreeSet<String> = described
            .brokers
            .iter()
            .map(|broker| format!("{}={}:{}", broker.broker_id.0, &*broker.host, broker.port))
            .collect();
        assert_eq!(described, all, "{node} {listener}");

        eventually_async("a coordinator", async || {
            let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]);
            let found = connection.ask(4, &request).await.coordinators.remove(0);
            if found.error_code == 0 {
                let found = format!("{}={}:{}", found.node_id.0, &*found.host, found.port);
                assert!(all.contains(&found), "{node} {listener}: {found}");
                return true;
            }

            // The internal topic has no leaders yet. From outside, this is permanent if broker 3 leads the group's
            // partition.
            assert_eq!(found.error_code, 15);

            listener == "outside"
        })
        .await;
    }

    check_leader_visibility(&three).await;
    three.stop().await;
}

/// Moves the leadership to the broker that lacks the `outside` listener, and then to a broker that has it. Checks the
/// responses on both listeners each time.
async fn check_leader_visibility(three: &Cluster) {
    for to in [3_usize, 1] {
        lead(three, to).await;
        for (node, listener) in [(2, "inside"), (2, "outside")] {
            let mut connection = three.connect_to_listener(node, listener).await;
            let is_reached = listener == "inside" || OUTSIDE_ALSO.contains(&to);
            for version in [5, 6, 12] {
                let answer = metadata(&mut connection, version).await;
                let topic = answer
                    .topics
                    .iter()
                    .find(|topic| &*topic.name.as_ref().unwrap().0 == "t")
                    .unwrap();
                let partition = &topic.partitions[0];
                let expected = match (is_reached, version) {
                    (true, _) => (0, i32::try_from(to).unwrap()),
                    (false, 5) => (5, -1),
                    (false, _) => (72, -1),
                };

                assert_eq!(
                    (partition.error_code, partition.leader_id.0),
                    expected,
                    "{listener} {version}"
                );
            }

            let request = produce(-1, "t", 0, batch(0, &["a"]));
            let answer = connection.ask::<ProduceRequest>(10, &request).await;
            let told: Vec<String> = answer
                .node_endpoints
                .iter()
                .map(|node| format!("{}={}:{}", node.node_id.0, &*node.host, node.port))
                .collect();
            assert_eq!(only_produced(answer).error_code, 6, "it is not the leader");

            let expected = three
                .all(listener)
                .into_iter()
                .filter(|one| one.starts_with(&format!("{to}=")));
            assert_eq!(told, expected.collect::<Vec<_>>(), "{listener}");
        }
    }
}

/// Transfers partition 0 of `t` to broker `to`, and waits until broker 2 knows the new leader.
async fn lead(three: &Cluster, to: usize) {
    let to_node = Some(u32::try_from(to).unwrap());
    let mut inside = three.connect_to_listener(2, "inside").await;
    eventually_async("the transfer", async || {
        for broker in three.nodes.iter().flatten() {
            let request = TransferRequest {
                topic: "t".to_owned(),
                partition: 0,
                to_node,
            };
            drop(broker.client.clone().transfer(request).await.unwrap());
        }

        inside.described("t").await.partitions[0].leader_id.0 == i32::try_from(to).unwrap()
    })
    .await;
}
