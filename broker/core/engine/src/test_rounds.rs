//! Builds real sync rounds (batches of fsyncs) for the tests of the background threads.

use std::io;
use std::path::Path;
use std::sync::Arc;

use raftline_proto::batch::{self, Builder, Codec};
use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{EntryId, GroupId, Incarnation, Index, NodeId, Offset, Term};
use raftline_proto::time::{Now, Timestamp};
use raftline_raft::types::Role;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{
    ControllerCommand, Effect, Event, FailureCause, LogConfig, RequestId, ShardAlarm,
};
use raftline_storage::{Allocation, Disk, SimDisk};

use raftline_executor::payload::{OutReply, Payload, PeerMessage, SendOutcome};
use raftline_executor::{CompactionJob, Environment, Executor, SyncRound};

/// Returns a batch of fsyncs that covers one new entry in each of `groups` new logs of a shard.
pub fn rounds(disk: &SimDisk, shard: usize, groups: u64) -> SyncRound<SimDisk> {
    let data_dir = Path::new("/data");
    let shard = u32::try_from(shard).unwrap();
    disk.create_dir_all(data_dir).unwrap();

    let mut executor = Executor::new(disk.clone(), data_dir, shard, Incarnation(1)).unwrap();
    let mut catcher = RoundCatcher(None);
    let mut turn = |mut effects| {
        let mut answers = Vec::new();
        executor.perform(&mut effects, &mut catcher, &mut answers);
        executor.end_turn(Now::default(), &mut catcher, &mut answers);
        answers
    };

    let groups = (0..groups).map(|group| GroupId(1000 * u64::from(shard) + group));
    for group in groups.clone() {
        let config = LogConfig {
            segment_bytes: 64 << 20,
            segment_ms: i64::MAX,
            checks_headers: true,
        };
        assert!(matches!(
            turn(vec![Effect::Open { group, config }])[..],
            [Event::Opened { .. }]
        ));
    }

    turn(groups.map(first_append).collect());
    catcher.0.expect("the appends started a round")
}

fn first_append(group: GroupId) -> Effect<Payload> {
    let mut builder = Builder::new(Codec::None);
    builder
        .push(Timestamp(0), None, Some(&[b'v'; 100]), &[])
        .unwrap();

    let batch = builder.build();
    let body = EntryBody::Data(batch::validate(&batch).unwrap());
    let entry = EntryInfo::new(group, EntryId::new(Term(1), Index(1)), Offset(0), body);
    Effect::Append {
        entry,
        payload: Some(Payload::Batch(batch)),
    }
}

/// An executor environment that keeps the last batch of fsyncs and ignores all other work.
struct RoundCatcher(Option<SyncRound<SimDisk>>);

impl Environment<SimDisk> for RoundCatcher {
    fn start_sync(&mut self, round: SyncRound<SimDisk>) {
        self.0 = Some(round);
    }

    fn send(&mut self, _: NodeId, _: PeerMessage) -> SendOutcome {
        SendOutcome::Busy
    }

    fn reply(&mut self, _: RequestId, _: OutReply) {}
    fn compact(&mut self, _: CompactionJob<SimDisk>) {}
    fn sync_failed(&mut self, _: &io::Error) {}
    fn allocate(&mut self, _: GroupId, _: Allocation<SimDisk>) {}
    fn publish_image(&mut self, _: Arc<MetadataImage>) {}
    fn leader_changed(&mut self, _: GroupId, _: Term, _: Option<NodeId>, _: Role) {}
    fn alarm(&mut self, _: GroupId, _: ShardAlarm) {}
    fn group_failed(&mut self, _: GroupId, _: FailureCause, _: &str) {}
    fn report(&mut self, _: ControllerCommand) {}
    fn group_deleted(&mut self, _: GroupId) {}
    fn drained(&mut self) {}
}
