//! Tests the start offsets that a cluster link copies.

use super::*;
use raftline_proto::shares::CopyStarts;
use raftline_proto::shares::copy_starts::Replacement;

fn copy(previous: Option<u64>, offset: u64) -> Operation {
    let starts = vec![Replacement {
        partition: Some(PARTITION),
        offset,
        previous,
    }];
    Operation::CopyStarts(CopyStarts { starts })
}

#[test]
fn a_copy_needs_an_unchanged_group_without_members() {
    let mut coordinator = Coordinator::start(BTreeMap::new(), 0);
    coordinator.ask(copy(None, 5)).unwrap();
    coordinator.ask(copy(Some(5), 9)).unwrap();
    assert_eq!(
        coordinator.ask(copy(Some(5), 7)),
        Err(Code::FencedStateEpoch)
    );

    coordinator.heartbeat(0).unwrap();
    assert_eq!(coordinator.ask(copy(Some(9), 12)), Err(Code::NonEmptyGroup));
    assert_eq!(
        coordinator
            .machine
            .head("workers", TopicId(7), 0)
            .unwrap()
            .start,
        9
    );
}
