//! State machines that earlier releases stored keep their state. `tools/tests/released/make` creates the fixtures.

use raftline_embed::{Consistency, EntryInfo, Node, NodeError, Snapshot, StateMachine};
use std::io::{self, Read};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// The machine of the example `replicated_counter`, which wrote the fixture.
#[derive(Default)]
struct Counter(i64);

impl StateMachine for Counter {
    const NAME: &'static str = "counter";

    type Command = i64;
    type Reply = i64;
    type Query = ();
    type Answer = i64;

    fn apply(&mut self, _entry: EntryInfo, amount: i64) -> i64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }

    fn query(&self, _query: ()) -> i64 {
        self.0
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&self.0)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0 = Snapshot::decode(snapshot)?;
        Ok(())
    }
}

/// Extracts the directory `library` of a release's fixture.
fn unpack(release: &str) -> TempDir {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("../../tools/tests/released/{release}.tar.gz"));
    let folder = TempDir::new().unwrap();

    let status = Command::new("tar")
        .arg("-xzf")
        .arg(archive)
        .arg("library")
        .current_dir(folder.path())
        .status()
        .expect("tar is installed");
    assert!(status.success());

    folder
}

#[tokio::test]
async fn a_machine_of_feature_level_16_keeps_its_state() {
    keeps_its_state("afb9fc2e").await;
}

#[tokio::test]
async fn a_machine_of_feature_level_17_keeps_its_state() {
    keeps_its_state("e586279a-cluster").await;
}

#[tokio::test]
async fn old_data_is_refused_with_the_option_that_converts_it() {
    let fixture = unpack("afb9fc2e");
    let builder = Node::builder(1, fixture.path().join("library"));

    let Err(NodeError::DataDirectory(message)) = builder.start().await else {
        panic!("the directory was not refused")
    };
    assert!(
        message.contains(r#".option("upgrade-data", true)"#),
        "{message}"
    );
}

async fn keeps_its_state(release: &str) {
    let fixture = unpack(release);

    // The fixture has a snapshot and later commands. The second start also replays a command of this version.
    for expected in [5050_i64, 5051] {
        let builder = Node::builder(1, fixture.path().join("library"))
            .option("adopt-copy", true)
            .option("upgrade-data", true);
        let node = builder.machine::<Counter>().start().await.unwrap();
        let counter = node.open::<Counter>("visits").await.unwrap();

        let sum = counter.query((), Consistency::Linearizable).await.unwrap();
        assert_eq!(sum, expected);
        assert_eq!(counter.propose(1).await.unwrap(), expected + 1);

        node.shutdown().await.unwrap();
    }
}
