//! Coverage marks: counters of the situations that the simulator must exercise. A series of seeds passes only if each
//! situation occurs at least once.

use crate::plan::Workload;

/// A situation that the simulator is expected to exercise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A follower truncated its log because it conflicted with the leader's.
    FollowerTruncates,
    /// A new leader had an uncommitted entry of an older term.
    OldTermPendingAtElection,
    /// Log recovery removed a torn tail.
    TornTailCut,
    /// An entry was committed before the leader's own disk held it.
    CommitBeforeLeaderSync,
    /// A replica was deleted because its partition was reassigned.
    ReplicaLeft,
    /// An idempotent producer's retry was recognised as a duplicate.
    DuplicateAnswered,
    /// A duplicate was recognised by a different node from the one that first received the batch.
    DuplicateAcrossLeaders,
    /// An idempotent producer's sequence wrapped around within a batch.
    SequenceWrapped,
    /// A vote request was refused.
    VoteRefused,
    /// A pre-vote was refused because a leader was alive.
    PreVoteRefused,
    /// An append was rejected because the previous entry did not match.
    AppendRejected,
    /// A leader stepped down while its process kept running.
    SteppedDown,
    /// Leadership was transferred on request.
    Transferred,
    /// A node died after performing only some of the writes and sends that one batch of events caused.
    CrashInTurn,
    /// A node lost power with unsynced writes.
    PowerLossWithUnsynced,
    /// All nodes lost power at once.
    PowerLossOfAll,
    /// The network was split in two.
    Partitioned,
    /// A leader was isolated or killed right after its election.
    ReignCutShort,
    /// The network dropped messages in one direction only.
    OneWayPartition,
    /// A message arrived twice.
    Duplicated,
    /// A message overtook another one.
    Reordered,
    /// A message from an earlier connection arrived after the nodes had reconnected.
    StaleDelivered,
    /// A node or shard was paused and later resumed.
    Paused,
    /// A shard's thread or disk hung long enough for its node to report it.
    ShardStuck,
    /// A produce request failed because the replica lost its leadership.
    LeadershipLostAnswered,
    /// A log rolled over to a new segment.
    SegmentRolled,
    /// A fetch waited in the broker for new records, and was answered later.
    FetchParked,
    /// An offset query waited until the leader had confirmed its leadership.
    QuestionParked,
    /// A client was given the end offset of a leader epoch.
    EpochValidated,
    /// A disk was filled, and freed again later.
    DiskWasFull,
    /// An fsync failed and the process exited.
    SyncFailed,
    /// A log was compacted.
    Compacted,
    /// Compaction removed tombstones.
    TombstonesDropped,
    /// Records were deleted by request.
    Erased,
    /// Retention deleted records because of `retention.bytes`.
    Retained,
    /// Retention deleted records because of `retention.ms`.
    Outlived,
    /// A topic was deleted during the workload.
    TopicDeleted,
    /// One node's wall clock jumped by up to several days, in a run where a topic sets `retention.ms`.
    ClockOff,
    /// All nodes' wall clocks jumped by the same amount, in a run where a topic sets `retention.ms`.
    ClocksOffTogether,
    /// A partition's replica lagged so far that it discarded its log, and restarted at the start of its leader's log.
    BegunAnew,
    /// A replica of the metadata group lagged so far that it discarded its log, and restarted at the start of its
    /// leader's log.
    MetadataBegunAnew,
    /// A node opened a metadata log whose first entry was a snapshot.
    SnapshotFirst,
    /// A replica went offline because its log was corrupt.
    RotFound,
    /// A replica lost its last acknowledged entry, and asked its leader to resend it.
    TornTailTold,
    /// A node whose disk was restored to an earlier state was rejected by its peers.
    OldDiskRefused,
    /// A node refused to start, or took a replica offline, because part of its data directory was missing.
    LostPartRefused,
    /// A process ran out of file descriptors.
    DescriptorsShort,
    /// A node's queues, open files and disk usage were checked for leaks during a long run.
    GrowthWatched,
    /// A new group coordinator loaded existing consumer groups from its log.
    GroupsTakenOver,
    /// A new group coordinator started from a snapshot.
    GroupsRestored,
    /// A group coordinator tried to append to its log, and was rejected.
    GroupsRefused,
    /// A member's offset commit was acknowledged.
    GroupCommitted,
    /// A follower answered a read of a table.
    TableReadAtFollower,
    /// A table's leader answered a transaction that changed nothing.
    TableCompareFailed,
    /// A watch asked for revisions that were no longer in a table's history.
    TableWatchCompacted,
    /// A client tried to renew a lease that had expired.
    TableLeaseEnded,
    /// A table's leader reported the outcome of a write as unknown.
    TableOutcomeUnknown,
    /// Compaction overtook a table's replica, which then loaded its log again.
    TableReloaded,
    /// A marker was committed between the verification of a version 1 batch and its append.
    MarkerOvertookBatch,
    /// A marker reached the group coordinator between the verification of an offset commit and its append.
    MarkerOvertookOffsets,
    /// A partition recognised a marker as a duplicate.
    DuplicateMarkerIgnored,
    /// A duplicate marker was ignored while its producer's next transaction was open.
    MarkerLateForNextTransaction,
    /// A replica truncated a marker that was not committed.
    MarkerTruncated,
    /// The transaction coordinator rejected a request from an old producer epoch.
    ZombieFenced,
    /// The transaction coordinator aborted a transaction whose timeout had passed.
    TransactionTimedOut,
    /// A new transaction coordinator sent the markers of its predecessor's decision again.
    PreparedTakenOver,
    /// Compaction removed the records of an aborted transaction.
    AbortedCompacted,
    /// Compaction removed a marker.
    MarkerCompacted,
    /// A `read_committed` fetch began inside an aborted transaction.
    FetchInsideAborted,
    /// The response to a `read_committed` fetch held only aborted records and markers.
    FetchOnlyAborted,
    /// A node that joined the cluster later received the metadata.
    Joined,
    /// A node lost its disk, and rejoined the cluster with an empty one.
    DiskReplaced,
    /// A running node was drained and removed.
    BrokerRetired,
    /// An operator changed the number of metadata voters.
    VotersCounted,
    /// A corrupt replica was replaced by a new one.
    RotReplaced,
    /// A replica was repaired while another replica of the same Raft group was also corrupt.
    RepairedBesideRot,
    /// Data directories for a new cluster were restored from a backup.
    Restored,
    /// All nodes but one lost their disks. The cluster was recovered from that node, and the others rejoined with empty
    /// disks.
    MetadataRecovered,
    /// A node that had lost its stored Raft terms and votes rejoined, although another replica of one of its partitions
    /// had not told it the current term.
    ReadmittedByFewer,
    /// A partition that had lost its majority was recovered from one replica, which had itself lost its stored term and
    /// vote.
    SurvivorWithoutVotes,
    /// A partition's original sole replica lost its log after a second replica was added.
    FounderLost,
    /// A node that had lost its stored Raft terms restarted before it knew all of them again, and learned the rest from
    /// its peers while running.
    ReadmittedLater,
    /// A partition was recovered from one replica after losing its majority, and one of its old replicas was replaced.
    Recovered,
    /// A node rejoined after losing a state file, which holds Raft terms and votes.
    Readmitted,
    /// A node replaced its metadata log with whole segment files that it copied from the leader.
    MetadataShipped,
    /// A replica replaced its partition's log with whole segment files that it copied from the leader.
    SegmentsShipped,
    /// The segment files from the leader overlapped the log that they replaced.
    ShippedOverLog,
    /// An entry was committed in a Raft group that has a witness, a voter that stores no records.
    Witnessed,
    /// A corrupt log of the metadata group was repaired or discarded.
    MetadataHealed,
    /// A corrupt range of a log was repaired with another replica's entries.
    RangeRepaired,
    /// A follower served a linearizable read.
    FollowerReadIndex,
    /// A leader served a read under its lease.
    LeaseRead,
    /// A consumer fetched records from a follower.
    FollowerServed,
    /// Entries that a follower needed were not in the leader's memory, so a background thread read them from disk.
    ReplicatedCold,
    /// One fsync of the write-ahead journal made appends to several logs durable.
    Journaled,
    /// An fsync of the journal finished before one that had started earlier.
    SyncedOutOfOrder,
    /// A power cut left entries that existed only in the write-ahead journal, and not in their segments.
    OnlyInJournal,
    /// A process was killed while durable entries were in its memory and its journal, but not in their segments.
    KilledWithTails,
    /// A follower wrote entries with direct I/O.
    WrittenDirectly,
    /// A region skipped a transaction, because it did not own the slot.
    SlotNotOwned,
    /// A feed delivered a published message.
    FeedDelivered,
    /// A feed woke a blocked client.
    WaiterWoken,
    /// A split's source no longer had the changes since the copy's cursor.
    SplitRestarted,
    /// A split's source failed while it exported a page.
    SplitExportFailed,
    /// A split's target failed while it imported a page.
    SplitImportFailed,
    /// A split's source failed while it stopped serving the slots.
    SplitFenceFailed,
    /// A split's target failed while it imported the last page.
    SplitCompletionFailed,
    /// The controller failed while it committed a split.
    SplitCommitFailed,
    /// A region's leader failed while it deleted cells that a split had copied.
    SplitCleanupFailed,
    /// A share group's consumer acknowledged a record that it did not hold.
    AcknowledgementRefused,
    /// A new queue loaded unfinished records from the share coordinator.
    UnfinishedRecordsTakenOver,
    /// The share coordinator refused the write of a queue that had been replaced.
    QueueFenced,
    /// Records were deleted before a share group had finished them.
    RetentionPassedQueue,
    /// A dead letter was committed.
    DeadLetterWritten,
    /// The counter's leader reported an outcome as unknown. The counter's marks need [`Workload::Counter`].
    CounterOutcomeUnknown,
    /// The counter's leader crashed right after it froze its state for a snapshot.
    CrashWithStateFrozen,
    /// The counter's leader crashed while the first part of a snapshot was in flight.
    CrashDuringFirstPart,
    /// The counter's leader crashed right after the first part of a snapshot had committed.
    CrashAfterFirstPart,
    /// The counter's leader crashed while a middle part of a snapshot was in flight.
    CrashDuringMiddlePart,
    /// The counter's leader crashed right after a middle part of a snapshot had committed.
    CrashAfterMiddlePart,
    /// The counter's leader crashed while the last part of a snapshot was in flight.
    CrashDuringLastPart,
    /// The counter's leader crashed right after the last part of a snapshot had committed.
    CrashAfterLastPart,
    /// The counter's leader crashed between a snapshot and its trim.
    CrashBeforeTrim,
    /// The counter's leader crashed while a trim was in flight.
    CrashDuringTrim,
    /// A replica of the counter crashed with a partly restored snapshot.
    CrashDuringRestore,
    /// A replica of the counter crashed after a restore, before it read the commands that follow the snapshot.
    CrashAfterRewind,
    /// A replica of the counter continued from its stored state after a restart.
    CounterResumed,
    /// A linked topic was promoted. The link's marks need [`Workload::Link`].
    Promoted,
    /// A failover aborted an open transaction.
    AbortedAtFailover,
    /// A leader found the copy partly closed.
    ClosingResumed,
    /// A leader with stale metadata learned from the log that copying had ended.
    StaleCopierStopped,
    /// A leader read the link's state from a log whose first copied records were deleted.
    LinkStateReadAfterTrim,
    /// A fetch was served from the bucket. The marks from here on need [`Workload::Bucket`].
    ServedFromBucket,
    /// A partition got a new leader while its uploads were failing.
    ElectedAfterFailedUpload,
    /// Two leaders uploaded objects for the same revision number of a manifest.
    TwoLeadersUploaded,
    /// Uploads continued after retention or a deletion had emptied the manifest.
    UploadAfterEmptyManifest,
    /// A restarted broker served remote records of an aborted transaction whose marker is local.
    AbortSpansTiers,
    /// A fetch began in a gap at the end of an object.
    ObjectEndedInGap,
    /// A manifest had a page.
    RowsPaged,
    /// An object was replaced by new uploads from the replica.
    ObjectReplaced,
    /// The bucket returned wrong bytes.
    DownloadDamaged,
    /// A backup stored a cut that begins with compacted records.
    CompactedCutStored,
    /// A clean-up expired a backup and deleted partitions' objects during the workload.
    BackupExpired,
    /// The balancer replaced a lost broker's replica.
    MovedForLostReplica,
    /// The balancer moved a replica to another rack.
    MovedForRack,
    /// The balancer moved a replica off a nearly full disk.
    MovedForDisk,
    /// The balancer moved a replica off a broker that was short of table memory.
    MovedForMemory,
    /// The balancer moved a replica off a busy broker.
    MovedForTraffic,
    /// The balancer moved only a leadership off a busy broker.
    LeaderMovedForTraffic,
    /// The balancer moved a replica to a broker that had few.
    MovedToFill,
    /// The balancer cancelled a running move.
    MoveCancelled,
    /// A rebalance that an operator requested came to its end.
    RebalanceFinished,
    /// One broker of a balanced cluster restarted repeatedly.
    BrokerFlapped,
    /// A balanced cluster went through a rolling restart.
    RestartedInTurn,
    /// A broker stayed down until all its replicas were replaced.
    LostBrokerReplaced,
    /// A config change was reported as pending. This mark and the next ones need [`Workload::TopicChanges`].
    ConfigChangePending,
    /// A deletion was reported as pending.
    DeletionPending,
    /// A change succeeded although a replica had not applied it.
    ChangedWithoutReplica,
    /// A broker without a controller acknowledged a write.
    WrittenWithoutController,
    /// A deleted topic was created again.
    TopicRecreated,
}

impl Mark {
    /// Returns the workload whose campaigns must reach this situation.
    #[must_use]
    pub fn workload(self) -> Workload {
        if self >= Self::ConfigChangePending {
            Workload::TopicChanges
        } else if self >= Self::MovedForLostReplica {
            Workload::Balancer
        } else if self >= Self::ServedFromBucket {
            Workload::Bucket
        } else if self >= Self::Promoted {
            Workload::Link
        } else if self >= Self::CounterOutcomeUnknown {
            Workload::Counter
        } else {
            Workload::Standard
        }
    }
}

/// Every situation that the simulator must cover, in declaration order. [`Marks`] indexes its counters in this order.
pub const ALL: [Mark; 160] = [
    Mark::FollowerTruncates,
    Mark::OldTermPendingAtElection,
    Mark::TornTailCut,
    Mark::CommitBeforeLeaderSync,
    Mark::ReplicaLeft,
    Mark::DuplicateAnswered,
    Mark::DuplicateAcrossLeaders,
    Mark::SequenceWrapped,
    Mark::VoteRefused,
    Mark::PreVoteRefused,
    Mark::AppendRejected,
    Mark::SteppedDown,
    Mark::Transferred,
    Mark::CrashInTurn,
    Mark::PowerLossWithUnsynced,
    Mark::PowerLossOfAll,
    Mark::Partitioned,
    Mark::ReignCutShort,
    Mark::OneWayPartition,
    Mark::Duplicated,
    Mark::Reordered,
    Mark::StaleDelivered,
    Mark::Paused,
    Mark::ShardStuck,
    Mark::LeadershipLostAnswered,
    Mark::SegmentRolled,
    Mark::FetchParked,
    Mark::QuestionParked,
    Mark::EpochValidated,
    Mark::DiskWasFull,
    Mark::SyncFailed,
    Mark::Compacted,
    Mark::TombstonesDropped,
    Mark::Erased,
    Mark::Retained,
    Mark::Outlived,
    Mark::TopicDeleted,
    Mark::ClockOff,
    Mark::ClocksOffTogether,
    Mark::BegunAnew,
    Mark::MetadataBegunAnew,
    Mark::SnapshotFirst,
    Mark::RotFound,
    Mark::TornTailTold,
    Mark::OldDiskRefused,
    Mark::LostPartRefused,
    Mark::DescriptorsShort,
    Mark::GrowthWatched,
    Mark::GroupsTakenOver,
    Mark::GroupsRestored,
    Mark::GroupsRefused,
    Mark::GroupCommitted,
    Mark::TableReadAtFollower,
    Mark::TableCompareFailed,
    Mark::TableWatchCompacted,
    Mark::TableLeaseEnded,
    Mark::TableOutcomeUnknown,
    Mark::TableReloaded,
    Mark::MarkerOvertookBatch,
    Mark::MarkerOvertookOffsets,
    Mark::DuplicateMarkerIgnored,
    Mark::MarkerLateForNextTransaction,
    Mark::MarkerTruncated,
    Mark::ZombieFenced,
    Mark::TransactionTimedOut,
    Mark::PreparedTakenOver,
    Mark::AbortedCompacted,
    Mark::MarkerCompacted,
    Mark::FetchInsideAborted,
    Mark::FetchOnlyAborted,
    Mark::Joined,
    Mark::DiskReplaced,
    Mark::BrokerRetired,
    Mark::VotersCounted,
    Mark::RotReplaced,
    Mark::RepairedBesideRot,
    Mark::Restored,
    Mark::MetadataRecovered,
    Mark::ReadmittedByFewer,
    Mark::SurvivorWithoutVotes,
    Mark::FounderLost,
    Mark::ReadmittedLater,
    Mark::Recovered,
    Mark::Readmitted,
    Mark::MetadataShipped,
    Mark::SegmentsShipped,
    Mark::ShippedOverLog,
    Mark::Witnessed,
    Mark::MetadataHealed,
    Mark::RangeRepaired,
    Mark::FollowerReadIndex,
    Mark::LeaseRead,
    Mark::FollowerServed,
    Mark::ReplicatedCold,
    Mark::Journaled,
    Mark::SyncedOutOfOrder,
    Mark::OnlyInJournal,
    Mark::KilledWithTails,
    Mark::WrittenDirectly,
    Mark::SlotNotOwned,
    Mark::FeedDelivered,
    Mark::WaiterWoken,
    Mark::SplitRestarted,
    Mark::SplitExportFailed,
    Mark::SplitImportFailed,
    Mark::SplitFenceFailed,
    Mark::SplitCompletionFailed,
    Mark::SplitCommitFailed,
    Mark::SplitCleanupFailed,
    Mark::AcknowledgementRefused,
    Mark::UnfinishedRecordsTakenOver,
    Mark::QueueFenced,
    Mark::RetentionPassedQueue,
    Mark::DeadLetterWritten,
    Mark::CounterOutcomeUnknown,
    Mark::CrashWithStateFrozen,
    Mark::CrashDuringFirstPart,
    Mark::CrashAfterFirstPart,
    Mark::CrashDuringMiddlePart,
    Mark::CrashAfterMiddlePart,
    Mark::CrashDuringLastPart,
    Mark::CrashAfterLastPart,
    Mark::CrashBeforeTrim,
    Mark::CrashDuringTrim,
    Mark::CrashDuringRestore,
    Mark::CrashAfterRewind,
    Mark::CounterResumed,
    Mark::Promoted,
    Mark::AbortedAtFailover,
    Mark::ClosingResumed,
    Mark::StaleCopierStopped,
    Mark::LinkStateReadAfterTrim,
    Mark::ServedFromBucket,
    Mark::ElectedAfterFailedUpload,
    Mark::TwoLeadersUploaded,
    Mark::UploadAfterEmptyManifest,
    Mark::AbortSpansTiers,
    Mark::ObjectEndedInGap,
    Mark::RowsPaged,
    Mark::ObjectReplaced,
    Mark::DownloadDamaged,
    Mark::CompactedCutStored,
    Mark::BackupExpired,
    Mark::MovedForLostReplica,
    Mark::MovedForRack,
    Mark::MovedForDisk,
    Mark::MovedForMemory,
    Mark::MovedForTraffic,
    Mark::LeaderMovedForTraffic,
    Mark::MovedToFill,
    Mark::MoveCancelled,
    Mark::RebalanceFinished,
    Mark::BrokerFlapped,
    Mark::RestartedInTurn,
    Mark::LostBrokerReplaced,
    Mark::ConfigChangePending,
    Mark::DeletionPending,
    Mark::ChangedWithoutReplica,
    Mark::WrittenWithoutController,
    Mark::TopicRecreated,
];

/// How often each situation occurred that the simulator must cover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marks([u64; ALL.len()]);

impl Default for Marks {
    fn default() -> Self {
        Self([0; ALL.len()])
    }
}

impl Marks {
    /// Counts one more occurrence of the situation `mark`.
    pub fn hit(&mut self, mark: Mark) {
        self.0[mark as usize] += 1;
    }

    /// Returns how often the situation `mark` occurred.
    #[must_use]
    pub fn count(&self, mark: Mark) -> u64 {
        self.0[mark as usize]
    }

    /// Returns every situation with its count.
    pub fn counts(&self) -> impl Iterator<Item = (Mark, u64)> {
        ALL.into_iter().zip(self.0)
    }

    /// Adds the counters of another run.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0) {
            *mine += theirs;
        }
    }

    /// Returns the situations that never occurred.
    #[must_use]
    pub fn missed(&self) -> Vec<Mark> {
        ALL.into_iter()
            .filter(|mark| self.count(*mark) == 0)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_is_in_declaration_order_and_counts_add_up() {
        for (place, mark) in ALL.into_iter().enumerate() {
            assert_eq!(mark as usize, place, "{mark:?}");
        }
        let mut marks = Marks::default();
        marks.hit(Mark::Paused);
        let mut sum = marks.clone();
        sum.add(&marks);
        assert_eq!(sum.count(Mark::Paused), 2);
        assert_eq!(sum.missed().len(), ALL.len() - 1);
    }
}
