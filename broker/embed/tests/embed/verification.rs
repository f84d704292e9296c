//! The log is deleted only behind a snapshot that can be restored.

use raftline_embed::{
    Codec, Consistency, EntryInfo, GroupOptions, Node, NodeBuilder, Snapshot, StateMachine,
};
use raftline_wait::eventually_async;
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::tempdir;

/// A text whose last command chooses the format of its snapshots.
#[derive(Default)]
struct Text {
    text: String,
    format: Format,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
enum Format {
    #[default]
    Encoded,
    TaggedEnum,
    OtherType,
    Stream,
    TruncatedStream,
}

/// A type that postcard encodes, but cannot decode.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Text { text: String },
}

impl StateMachine for Text {
    const NAME: &'static str = "text";

    type Command = (Format, String);
    type Reply = ();
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, _: EntryInfo, (format, text): (Format, String)) {
        self.format = format;
        self.text.push_str(&text);
    }

    fn query(&self, (): ()) -> usize {
        self.text.len()
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        let text = self.text.clone();
        let stream = |bytes: Vec<u8>| {
            Snapshot::stream(move |writer| writer.write_all(&bytes)).with_trial_restore()
        };

        match self.format {
            Format::Encoded => Snapshot::encode(&text),
            Format::TaggedEnum => Snapshot::encode(&Tagged::Text { text }),
            Format::OtherType => Snapshot::encode(&(text, 1_u8)),
            Format::Stream => Ok(stream(Codec::encode(&text)?)),
            Format::TruncatedStream => {
                let mut bytes = Codec::encode(&text)?;
                bytes.truncate(TEXT_BYTES - 1);
                Ok(stream(bytes))
            }
        }
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.text = Snapshot::decode(snapshot)?;
        Ok(())
    }
}

/// Enough for several chunks.
const TEXT_BYTES: usize = 600_000;

/// Starts a node, and makes a snapshot due.
async fn start_and_fill(builder: NodeBuilder, format: Format) -> Node {
    let node = builder.start().await.unwrap();
    let options = GroupOptions::default().snapshot_bytes(4096);
    let group = node
        .open_or_create_with::<Text>("notes", options)
        .await
        .unwrap();

    let command = (format, "x".repeat(TEXT_BYTES));
    group.propose(command).await.unwrap();
    node
}

async fn has_snapshot(node: &Node) -> bool {
    let metrics = node.metrics().await;
    metrics.contains(r#"raftline_machine_snapshots_total{machine="text"} 1"#)
}

async fn check_rejected(format: Format, register: fn(NodeBuilder) -> NodeBuilder) {
    let directory = tempdir().unwrap();
    let builder = || register(Node::builder(1, directory.path()));

    let node = start_and_fill(builder(), format).await;
    eventually_async("health has a warning", async || {
        let warnings = node.health().warnings.concat();
        warnings.contains("the snapshot cannot be restored")
    })
    .await;
    assert!(!has_snapshot(&node).await);
    node.shutdown().await.unwrap();

    let node = builder().start().await.unwrap();
    let group = node.open::<Text>("notes").await.unwrap();
    let length = group.query((), Consistency::Linearizable).await;
    assert_eq!(length, Ok(TEXT_BYTES));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_decoded_keeps_the_log() {
    check_rejected(Format::TaggedEnum, |builder| {
        builder.machine_with(|_| Ok(Text::default()))
    })
    .await;
}

#[tokio::test]
async fn a_snapshot_that_restore_rejects_keeps_the_log() {
    for format in [Format::OtherType, Format::TruncatedStream] {
        check_rejected(format, |builder| builder.machine::<Text>()).await;
    }
}

#[tokio::test]
async fn a_custom_constructor_runs_for_a_trial_only_on_request() {
    for (format, expected) in [(Format::Encoded, 0), (Format::Stream, 1)] {
        let directory = tempdir().unwrap();
        let trials = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&trials);
        let builder = Node::builder(1, directory.path()).machine_with(move |_| {
            if std::thread::current().name() == Some("raftline-save") {
                counter.fetch_add(1, Ordering::SeqCst);
            }
            Ok(Text::default())
        });

        let node = start_and_fill(builder, format).await;
        eventually_async("a snapshot", async || has_snapshot(&node).await).await;
        assert_eq!(trials.load(Ordering::SeqCst), expected);
        node.shutdown().await.unwrap();
    }
}
