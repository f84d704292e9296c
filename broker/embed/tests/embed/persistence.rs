//! Machines that keep their directory across restarts.

use raftline_embed::client::NodeId;
use raftline_embed::{
    Consistency, EntryInfo, Group, Node, NodeBuilder, PersistentMachine, Snapshot, StateMachine,
};
use raftline_tests::cluster::Cluster;
use raftline_wait::eventually_async;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A sum in one file, which is followed by the checkpoint.
struct Sum {
    file: PathBuf,
    value: u64,
    checkpoint: Option<Vec<u8>>,
    /// While this is set, queries find the state corrupt. A new machine clears it.
    is_corrupt: Arc<AtomicBool>,
}

impl Sum {
    fn open(directory: &Path, is_corrupt: Arc<AtomicBool>) -> io::Result<Self> {
        is_corrupt.store(false, Ordering::SeqCst);
        let mut sum = Self {
            file: directory.join("sum"),
            value: 0,
            checkpoint: None,
            is_corrupt,
        };

        if sum.file.exists() {
            let bytes = fs::read(&sum.file)?;
            let (value, checkpoint) = bytes.split_first_chunk().expect("a whole file");
            sum.value = u64::from_be_bytes(*value);
            sum.checkpoint = Some(checkpoint.to_vec());
        }

        Ok(sum)
    }
}

impl StateMachine for Sum {
    const NAME: &'static str = "sum";

    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: EntryInfo, amount: u64) -> u64 {
        self.value += amount;
        self.value
    }

    fn query(&self, (): ()) -> u64 {
        assert!(!self.is_damaged(), "a wrong checksum");
        self.value
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        let committed = fs::read(&self.file)?;
        assert_eq!(committed[..8], self.value.to_be_bytes());

        Snapshot::encode(&self.value)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        assert!(!self.file.exists());
        self.value = Snapshot::decode(snapshot)?;

        Ok(())
    }
}

impl PersistentMachine for Sum {
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        let next = self.file.with_extension("next");
        fs::write(&next, [&self.value.to_be_bytes(), checkpoint].concat())?;
        fs::rename(next, &self.file)
    }

    fn checkpoint(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.checkpoint.clone())
    }

    fn is_damaged(&self) -> bool {
        self.is_corrupt.load(Ordering::SeqCst)
    }
}

fn with_sum(builder: NodeBuilder, is_corrupt: Arc<AtomicBool>) -> NodeBuilder {
    builder
        .persistent_machine(move |replica| Sum::open(replica.directory()?, Arc::clone(&is_corrupt)))
}

async fn start(directory: &Path) -> (Node, Group<Sum>) {
    let builder = with_sum(Node::builder(1, directory), Arc::default());
    let node = builder.start().await.unwrap();
    let group = node.open_or_create("total").await.unwrap();

    (node, group)
}

/// Runs a node until its file and its last snapshot have the sum `amount`. Returns the file.
async fn store(directory: &Path, amount: u64) -> PathBuf {
    let (node, group) = start(directory).await;
    group.propose(amount).await.unwrap();
    group.snapshot().await.unwrap();

    // The query follows the commit that the snapshot's last part causes.
    assert_eq!(value(&group).await, amount);
    node.shutdown().await.unwrap();

    state_directories(directory)[0].join("sum")
}

fn state_directories(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join("machines/persistent")).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

async fn value(group: &Group<Sum>) -> u64 {
    group.query((), Consistency::Linearizable).await.unwrap()
}

async fn count(node: &Node, event: &str) -> u64 {
    let prefix = format!("raftline_machine_{event}_total{{machine=\"sum\"}} ");
    let metrics = node.metrics().await;
    let found = metrics.lines().find_map(|line| line.strip_prefix(&prefix));

    found.unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_restart_replays_only_the_commands_after_the_last_commit() {
    let directory = tempfile::tempdir().unwrap();
    let file = store(directory.path(), 100).await;
    let committed = fs::read(&file).unwrap();

    let (node, group) = start(directory.path()).await;
    assert_eq!(group.propose(20).await, Ok(120));
    assert_eq!(group.propose(3).await, Ok(123));
    node.shutdown().await.unwrap();

    // A machine need not fsync, so a power cut may undo its last commits.
    fs::write(&file, committed).unwrap();
    let (node, group) = start(directory.path()).await;
    assert_eq!(value(&group).await, 123);
    for (event, expected) in [("resumes", 1), ("restores", 0), ("commands", 2)] {
        assert_eq!(count(&node, event).await, expected, "{event}");
    }

    eventually_async("a commit without a snapshot", async || {
        fs::read(&file).unwrap()[..8] == 123_u64.to_be_bytes()
    })
    .await;
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_damaged_missing_or_foreign_state_is_rebuilt() {
    let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = store(directory.path(), 100).await;
    let foreign = fs::read(store(other.path(), 7).await).unwrap();

    let mut flipped = fs::read(&file).unwrap();
    flipped[12] ^= 1;

    for contents in [Some(flipped), Some(Vec::new()), Some(foreign), None] {
        match contents {
            Some(contents) => fs::write(&file, contents).unwrap(),
            None => fs::remove_dir_all(directory.path().join("machines")).unwrap(),
        }

        let (node, group) = start(directory.path()).await;
        assert_eq!(value(&group).await, 100);
        assert_eq!(count(&node, "resumes").await, 0);
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_recreated_group_starts_empty_and_the_old_directory_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let old = store(directory.path(), 100).await;

    let (node, group) = start(directory.path()).await;
    group.delete().await.unwrap();
    let group = node.open_or_create::<Sum>("total").await.unwrap();
    assert_eq!(group.propose(1).await, Ok(1));

    eventually_async("the deletion", async || !old.exists()).await;
    assert_eq!(state_directories(directory.path()).len(), 1);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_replica_that_finds_damage_is_rebuilt_and_one_that_moves_is_deleted() {
    let switches: [Arc<AtomicBool>; 3] = <_>::default();
    let mut nodes = Cluster::of_nodes(switches.len(), |id, builder| {
        with_sum(builder, Arc::clone(&switches[id as usize - 1]))
    })
    .await;

    let group = nodes.node(1).open_or_create::<Sum>("total").await.unwrap();
    group.propose(5).await.unwrap();

    // The leader answers a proposal, so only a query shows that this node's replica has applied it.
    eventually_async("this node's replica to apply the command", async || {
        group.query((), Consistency::Local).await == Ok(5)
    })
    .await;
    let applied = group.applied_offset().await.unwrap();

    // Only a query finds the damage, and the leader answers those that this replica refuses during an election.
    switches[0].store(true, Ordering::SeqCst);
    eventually_async("the rebuild", async || {
        assert_eq!(value(&group).await, 5);
        !switches[0].load(Ordering::SeqCst)
    })
    .await;
    group.wait_until_applied(applied - 1).await.unwrap();
    assert_eq!(group.query((), Consistency::Local).await, Ok(5));

    group.set_replicas([2, 3]).await.unwrap();
    eventually_async("the deletion", async || {
        state_directories(nodes.data_dir(NodeId(1))).is_empty()
    })
    .await;
    assert_eq!(value(&group).await, 5);

    nodes.stop_nodes().await;
}
