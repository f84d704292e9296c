//! Management calls, and operations that query other brokers' replicas, in a cluster of two versions.

use std::path::Path;

use anyhow::{Context, ensure};
use raftline_client::descriptions::PartitionInfo;
use raftline_client::{Client, NewTopic};
use raftline_proto::api::RecoverPartitionRequest;
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_wait::eventually_async;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

use super::admin_calls;
use crate::cluster::Cluster;

/// The only broker that runs this version.
const NEW: NodeId = NodeId(1);
const OLD: NodeId = NodeId(2);

/// The broker whose loss leaves the partitions without a majority.
const LOST: NodeId = NodeId(3);

const PARTITION: PartitionIndex = PartitionIndex(0);

/// Lowers a replication factor, recovers partitions and forwards management calls, with a controller of each version.
pub(super) async fn run(after: &Path, before: &Path) -> anyhow::Result<()> {
    for (controller, follower) in [(NEW, OLD), (OLD, NEW)] {
        let mut mixed = MixedCluster::start(after, before).await?;

        // The leader asks the remaining replica, of the other version, to verify its copy.
        mixed
            .create_topic("lowered", &[controller, follower, LOST])
            .await?;
        mixed.transfer_leadership("lowered", controller).await;
        mixed
            .move_replicas("lowered", &[controller, follower])
            .await?;
        println!("broker {controller} lowered a replication factor");

        for survivor in [NEW, OLD] {
            for route in ["cli", "forwarded"] {
                mixed
                    .create_topic(&format!("{route}-{survivor}"), &[survivor, LOST])
                    .await?;
            }
        }
        mixed.lose_broker(controller, follower).await?;

        for survivor in [NEW, OLD] {
            let topic = format!("cli-{survivor}");
            mixed.run_cli(
                &["partition", "recover", &format!("{topic}/0")],
                CONFIRMATION,
            )?;
            mixed.check_records(&topic)?;

            let topic = format!("forwarded-{survivor}");
            mixed.recover_through(follower, &topic, survivor).await?;
            mixed.check_records(&topic)?;

            println!("controller {controller} recovered two partitions from broker {survivor}");
        }

        let channel = mixed.connect(follower).await?;
        admin_calls::check_forwarding(channel, controller).await?;
        println!("broker {follower} answered management calls for controller {controller}");

        ensure!(
            mixed.controller().await == Some(controller),
            "the controller changed during the check"
        );
    }

    Ok(())
}

struct MixedCluster<'a> {
    cluster: Cluster,
    client: Client,
    after: &'a Path,
    before: &'a Path,
    _directory: TempDir,
}

impl<'a> MixedCluster<'a> {
    /// Starts a cluster of the older version, and upgrades one broker.
    async fn start(after: &'a Path, before: &'a Path) -> anyhow::Result<Self> {
        let program = before.to_str().context("the path is not UTF-8")?;

        let directory = TempDir::with_prefix("raftline-mixed-")?;
        let bucket = directory.path().join("bucket");
        std::fs::create_dir(&bucket)?;
        let option = format!("--bucket={}", bucket.display());

        let mut cluster = Cluster::prepare(program, "mixed", 3, directory.path(), &[&option]);
        cluster.start_all();
        let client = cluster.client().await;
        cluster.wait_until_ready(&client, &[]).await;

        cluster.stop(NEW);
        cluster.set_program(after);
        cluster.start_broker(NEW);

        let mixed = Self {
            cluster,
            client,
            after,
            before,
            _directory: directory,
        };
        mixed.run_cli(&["cluster", "health", "--wait"], "")?;
        Ok(mixed)
    }

    /// Creates a topic of one partition that holds two records.
    async fn create_topic(&self, topic: &str, replicas: &[NodeId]) -> anyhow::Result<()> {
        let description = NewTopic::new(topic).partitions(1).replication(3);
        self.client.admin().create_topic(&description).await?;
        self.move_replicas(topic, replicas).await?;

        self.run_cli(&["produce", topic], "1\n2\n")?;
        Ok(())
    }

    async fn move_replicas(&self, topic: &str, replicas: &[NodeId]) -> anyhow::Result<()> {
        self.client
            .admin()
            .move_partition(topic, PARTITION, replicas)
            .await?;

        let expected: Vec<u32> = replicas.iter().map(|node| node.get()).collect();
        eventually_async("the move to finish", async || {
            self.partition(topic)
                .await
                .filter(|partition| partition.replicas == expected && partition.removing.is_empty())
        })
        .await;

        Ok(())
    }

    async fn transfer_leadership(&self, topic: &str, leader: NodeId) {
        eventually_async("the leadership transfer", async || {
            // A transfer is rejected until the target has caught up.
            let _ = self
                .client
                .admin()
                .transfer(topic, PARTITION, Some(leader))
                .await;

            self.partition(topic)
                .await
                .filter(|partition| partition.leader_node == Some(leader.get()))
        })
        .await;
    }

    /// Kills the broker [`LOST`]. `follower` misses a metadata change first, so only `controller`
    /// can win the next election.
    async fn lose_broker(&mut self, controller: NodeId, follower: NodeId) -> anyhow::Result<()> {
        // The CLI finds the one broker that can plan a change.
        self.run_cli(
            &["topic", "alter", "lowered", "--config", "retention.ms=30d"],
            "",
        )?;

        self.cluster.stop(follower);
        let configs = [("retention.ms".to_owned(), "-1".to_owned())].into();
        self.client
            .admin()
            .alter_topic("lowered", configs, Vec::new())
            .await?;

        self.cluster.kill(LOST);
        self.cluster.set_program(if follower == NEW {
            self.after
        } else {
            self.before
        });
        self.cluster.start_broker(follower);
        self.cluster.set_program(self.after);

        // This topic needs both remaining brokers.
        self.check_records("lowered")?;
        eventually_async("the controller", async || {
            self.controller().await == Some(controller)
        })
        .await;

        for node in [NEW, OLD] {
            for route in ["cli", "forwarded"] {
                let topic = format!("{route}-{node}");
                eventually_async("the leader to step down", async || {
                    self.partition(&topic)
                        .await
                        .filter(|partition| partition.leader_node.is_none())
                })
                .await;
            }
        }

        Ok(())
    }

    /// Sends a recovery to a broker that must forward it. The CLI would choose the controller.
    async fn recover_through(
        &self,
        broker: NodeId,
        topic: &str,
        survivor: NodeId,
    ) -> anyhow::Result<()> {
        let partition = self.partition(topic).await.context("no such partition")?;
        let status = self.client.admin().node_status(survivor).await?;
        let replica = status
            .replicas
            .iter()
            .find(|replica| replica.group == partition.group)
            .context("the survivor has no replica")?;

        let request = RecoverPartitionRequest {
            topic: topic.to_owned(),
            partition: PARTITION.0,
            node: survivor.get(),
            term: replica.term,
            change: partition.change,
        };

        BrokerClient::new(self.connect(broker).await?)
            .recover_partition(request)
            .await?;

        Ok(())
    }

    async fn connect(&self, broker: NodeId) -> anyhow::Result<Channel> {
        let url = format!("http://{}", self.cluster.address(broker));
        Ok(Endpoint::from_shared(url)?.connect().await?)
    }

    /// Checks that a topic has kept its records, and accepts another.
    fn check_records(&self, topic: &str) -> anyhow::Result<()> {
        self.run_cli(&["produce", topic], "3\n")?;

        let values = self.run_cli(&["consume", topic, "--until-end"], "")?;
        ensure!(values == "1\n2\n3\n", "{topic} holds {values:?}");
        Ok(())
    }

    async fn controller(&self) -> Option<NodeId> {
        let metadata = self.client.admin().cluster(Vec::new()).await.ok()?;
        metadata.coordinator_node.map(NodeId)
    }

    async fn partition(&self, topic: &str) -> Option<PartitionInfo> {
        let mut metadata = self
            .client
            .admin()
            .overview(vec![topic.to_owned()])
            .await
            .ok()?;
        metadata.topics.pop()?.partitions.pop()
    }

    /// Runs this version's CLI, and returns its stdout.
    fn run_cli(&self, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let cli = self.cluster.cli(&self.cluster.addresses().join(","));
        let output = cli.run(
            &[&["--timeout", "60"], arguments].concat(),
            input.as_bytes(),
        );

        ensure!(
            output.status.success(),
            "`raftline {}` failed: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// The answer that `partition recover` asks for.
const CONFIRMATION: &str = "accept data loss\n";
