//! Tests that a call which its caller has stopped polling does not block the client's other calls. A `select!` loop
//! suspends a call in this way while it runs another branch.

use crate::mock::Mock;
use futures_util::FutureExt;
use raftline_client::{AdminError, NodeId, TableError};
use std::time::Duration;

/// Starts one call and stops polling it. Then runs a second call, and finally completes the first.
async fn both_results<F: Future>(call: impl Fn() -> F) -> [F::Output; 2] {
    let mut suspended = Box::pin(call());
    assert!(
        (&mut suspended).now_or_never().is_none(),
        "the call needs a response"
    );
    let second = tokio::time::timeout(Duration::from_secs(60), Box::pin(call())).await;
    [
        second.expect("the suspended call does not block the second one"),
        suspended.await,
    ]
}

#[tokio::test]
async fn suspended_metadata_refresh_does_not_block_the_next() {
    let mock = Mock::start(1, 1).await;
    let client = mock.client().await;
    let known = mock.shared.state.lock().brokers[&1].clone();
    let admin = client.admin();
    mock.shared.state.lock().brokers.insert(2, known);

    // Only a refresh finds the new broker.
    for result in both_results(|| admin.node_status(NodeId(2))).await {
        assert!(
            !matches!(result, Err(AdminError::UnknownNode { .. })),
            "{result:?}"
        );
    }
}

#[tokio::test]
async fn suspended_leader_lookup_does_not_block_a_table() {
    let mock = Mock::start(1, 1).await;
    let table = mock.client().await.table("settings");
    // The mock has no tables, so a call that reaches it is refused.
    for result in both_results(|| table.get("key")).await {
        assert!(
            matches!(result, Err(TableError::Refused { .. })),
            "{result:?}"
        );
    }
}
