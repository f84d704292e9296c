//! Admin requests whose responses are lost or late.

use crate::mock::Mock;
use raftline_client::{ErrorCode, StartAt};
use raftline_proto::ids::PartitionIndex;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

#[tokio::test]
async fn a_retried_deletion_does_not_report_its_own_work_as_a_missing_topic() {
    let mock = Mock::start(1, 1).await;
    let admin = mock.client().await.admin();

    admin.delete_topic("t").await.unwrap();

    let again = admin.delete_topic("t").await.unwrap_err();
    assert_eq!(again.code(), Some(ErrorCode::UnknownTopicOrPartition));
}

#[tokio::test]
async fn a_topic_is_found_although_a_refresh_without_it_is_in_progress() {
    let mock = Mock::start(1, 1).await;
    mock.shared.state.lock().create("other", 1, 1);
    let admin = mock.client().await.admin();

    mock.pause(1);
    let mut first = pin!(admin.offset("t", PartitionIndex(0), StartAt::End));
    let mut second = pin!(admin.offset("other", PartitionIndex(0), StartAt::End));
    for lookup in [&mut first, &mut second] {
        timeout(Duration::from_millis(300), lookup)
            .await
            .unwrap_err();
    }

    mock.resume_all();
    tokio::try_join!(first, second).unwrap();
}
