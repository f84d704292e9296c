//! Measures a group coordinator's restart: it replays a log of offset commits with distinct keys, and then answers an
//! offset fetch. The baseline only iterates over the same batches.
//!
//! `just bench groups`

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use raftline_coordinators::consumer_groups::Groups;
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::consumer_groups::record::{GroupRecord, OffsetValue};
use raftline_coordinators::consumer_groups::types::{
    GroupRequest, GroupResponse, OffsetFetch, TopicPartition,
};
use raftline_machines::machine::{Machine, Output, State};
use raftline_proto::batch::{BatchView, Builder, Codec};
use raftline_proto::ids::Term;
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::types::RequestId;
use std::collections::BTreeMap;
use std::hint::black_box;

const NOW: Now = Now {
    monotonic: Monotonic(1),
    wall: Timestamp(1_800_000_000_000),
};

/// The number of partitions that each consumer group consumes. Each topic has 100 of them.
const PARTITIONS: u32 = 1_000;

/// Builds batches of 1,000 commits. Each commit has a different group or partition, and their order is scrambled.
fn log(commits: u32) -> Vec<Bytes> {
    let batch = |first: u32| {
        let mut builder = Builder::new(Codec::None);
        for nth in first..first + 1_000 {
            let at = u64::from(nth) * 7_919 % u64::from(commits);
            let group = at / u64::from(PARTITIONS);
            let partition = at % u64::from(PARTITIONS);
            let value = OffsetValue {
                offset: i64::from(nth),
                leader_epoch: 1,
                metadata: String::new(),
                commit_timestamp: NOW.wall,
                stamp: None,
            };
            let record = GroupRecord::Offset {
                group: format!("application-{group}"),
                topic: format!("topic-{}", partition / 100),
                partition: i32::try_from(partition % 100).expect("small"),
                value: Some(value),
            };
            let (key, value) = record.encode(&|_| None);

            builder
                .push(NOW.wall, Some(&key), value.as_deref(), &[])
                .expect("a record");
        }

        builder.build()
    };

    (0..commits).step_by(1_000).map(batch).collect()
}

/// Replays `log` into a new group coordinator and fetches one committed offset. Returns that offset and the
/// coordinator.
fn load_coordinator(log: &[Bytes]) -> (i64, Groups) {
    let mut machine = Groups::new(GroupsConfig::default());
    let mut outputs = Vec::new();
    machine.topics_changed(NOW, BTreeMap::new(), &mut outputs);

    for batch in log {
        for record in BatchView::open(batch).expect("a batch").records() {
            machine
                .load(&record.expect("a record"))
                .expect("it is understood");
        }
    }

    machine.lead(NOW, Term(2), &mut outputs);
    outputs.clear();
    let partition = TopicPartition {
        topic: "topic-3".to_owned(),
        partition: 7,
    };

    let group = "application-0".to_owned();
    let fetch = OffsetFetch {
        group,
        member_id: None,
        member_epoch: -1,
        partitions: Some(vec![partition]),
        require_stable: false,
    };

    machine.handle(
        NOW,
        RequestId(1),
        GroupRequest::OffsetFetch(fetch),
        &mut outputs,
    );

    match outputs.first() {
        Some(Output::Respond {
            answer: Ok(GroupResponse::Offsets(offsets)),
            ..
        }) => (offsets[0].offset, machine),
        other => panic!("{other:?}"),
    }
}

fn walk(log: &[Bytes]) -> usize {
    let views = log
        .iter()
        .map(|batch| BatchView::open(batch).expect("a batch"));
    views
        .map(|view| {
            view.records()
                .map(|record| record.expect("a record").key.map_or(0, <[u8]>::len))
                .sum::<usize>()
        })
        .sum()
}

fn groups(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("groups");
    group.sample_size(10);
    for commits in [10_000, 1_000_000] {
        let log = log(commits);
        group.bench_function(
            BenchmarkId::new("walk through the log", commits),
            |bencher| {
                bencher.iter(|| walk(black_box(&log)));
            },
        );
        group.bench_function(BenchmarkId::new("take over", commits), |bencher| {
            bencher.iter_with_large_drop(|| load_coordinator(black_box(&log)));
        });
        assert!(load_coordinator(&log).0 >= 0, "it was committed");
    }

    group.finish();
}

criterion_group!(benches, groups);
criterion_main!(benches);
