//! A state machine that takes long to apply a batch of commands.

use crate::cluster::Cluster;
use futures_util::future::join_all;
use raftline_embed::{EntryInfo, GroupOptions, Snapshot, StateMachine};
use raftline_wait::eventually;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A counter that applies a command only after the callers of all earlier ones have their replies.
struct WaitingCounter {
    applied: u64,
    answered: Arc<AtomicU64>,
}

impl StateMachine for WaitingCounter {
    const NAME: &'static str = "waiting-counter";

    type Command = ();
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: EntryInfo, (): ()) -> u64 {
        eventually("the earlier commands are answered", || {
            self.answered.load(Ordering::SeqCst) >= self.applied
        });

        self.applied += 1;
        self.applied
    }

    fn query(&self, (): ()) -> u64 {
        self.applied
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&self.applied)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.applied = Snapshot::decode(snapshot)?;
        Ok(())
    }
}

#[tokio::test]
async fn a_reply_does_not_wait_for_the_later_commands_of_its_batch() {
    let answered = Arc::new(AtomicU64::new(0));
    let cluster = Cluster::start_with(|id, builder| {
        if id != 1 {
            return builder;
        }

        let answered = Arc::clone(&answered);
        builder.machine_with(move |_| {
            Ok(WaitingCounter {
                applied: 0,
                answered: Arc::clone(&answered),
            })
        })
    })
    .await;
    let group = cluster
        .node(1)
        .open_or_create_with::<WaitingCounter>("slow", GroupOptions::default().replicas(1))
        .await
        .unwrap();

    assert_eq!(group.propose(()).await, Ok(1));
    answered.fetch_add(1, Ordering::SeqCst);

    // The commands that arrive during one append share the next batch.
    let callers = (0..20).map(|_| async {
        let reply = group.propose(()).await.unwrap();
        answered.fetch_add(1, Ordering::SeqCst);
        reply
    });
    let mut replies = join_all(callers).await;
    replies.sort_unstable();
    assert_eq!(replies, (2..=21).collect::<Vec<u64>>());

    cluster.finish().await;
}
