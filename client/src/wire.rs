//! Conversions between protobuf messages and the public types. The trait is private, which keeps the messages out of
//! the public API.

use crate::error::Refusal;
use raftline_proto::api;
use std::collections::BTreeMap;

pub(crate) trait Convert<T> {
    fn convert(self) -> T;
}

macro_rules! unchanged {
    ($($type:ty),+) => {
        $(impl Convert<Self> for $type {
            fn convert(self) -> Self {
                self
            }
        })+
    };
}

unchanged!(bool, i32, i64, u32, u64, String, BTreeMap<String, String>, BTreeMap<String, u32>);

impl<A: Convert<B>, B> Convert<Option<B>> for Option<A> {
    fn convert(self) -> Option<B> {
        self.map(A::convert)
    }
}

impl<A: Convert<B>, B> Convert<Vec<B>> for Vec<A> {
    fn convert(self) -> Vec<B> {
        self.into_iter().map(A::convert).collect()
    }
}

impl Convert<Refusal> for api::Error {
    fn convert(self) -> Refusal {
        crate::cluster::refusal(self)
    }
}

/// Defines public enums that mirror protobuf enums. If a protobuf enum gains a variant, the crate fails to compile
/// until the variant is added here.
macro_rules! mirrored {
    ($($(#[$doc:meta])* $name:ident = $wire:ty { $($(#[$case_doc:meta])* $case:ident,)+ })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$case_doc])* $case,)+
        }

        impl Convert<$name> for $wire {
            fn convert(self) -> $name {
                match self { $(Self::$case => $name::$case,)+ }
            }
        }

        impl Convert<$wire> for $name {
            fn convert(self) -> $wire {
                match self { $(Self::$case => <$wire>::$case,)+ }
            }
        }
    )+};
}

mirrored! {
    /// The condition under which a record is acknowledged.
    Durability = api::Durability {
        /// A majority of the replicas has fsynced the record. This is the default.
        #[default]
        Quorum,
        /// A majority has the record in memory. If a majority loses power, the latest acknowledged records may be lost.
        Memory,
        /// The leader has fsynced the record.
        Leader,
        /// The leader has assigned an offset. The record may be lost if the leader's process crashes.
        None,
    }

    /// The records of transactions that a consumer reads.
    Isolation = api::Isolation {
        /// All records, including those of open and aborted transactions. This is the default, as in Kafka.
        #[default]
        ReadUncommitted,
        /// All records except those of aborted transactions. Reading waits at the first record of an open transaction,
        /// whose offset is the partition's last stable offset.
        ReadCommitted,
    }

    /// The compression codec of a batch. Brokers store batches compressed, and every Kafka client can decompress them.
    Compression = raftline_proto::batch::Codec {
        #[default]
        None,
        Gzip,
        Snappy,
        Lz4,
        Zstd,
    }

    /// Whether the caller or the controller chooses a partition's preferred leader after a reassignment.
    Pinning = api::Pinning {
        /// The first of the given replicas stays the preferred leader.
        #[default]
        Pinned,
        /// The controller may choose another replica, to balance the leaders.
        Unpinned,
        /// The preferred leader stays fixed if it was fixed before, and otherwise the controller may still change it.
        Unchanged,
    }

    /// The reason why a broker rejected a request. The client has already retried transient errors.
    ErrorCode = api::ErrorCode {
        /// A code from a newer broker, which this version does not know.
        #[default]
        Unspecified,
        /// Another broker leads the partition, or it has no leader at the moment.
        NotLeader,
        /// The broker is not the controller or the consumer group's coordinator, or there is none at the moment. Also
        /// returned if the broker cannot yet determine whether a topic exists.
        NotCoordinator,
        /// The broker does not know the topic or partition. It may be misspelt, deleted, or just created.
        UnknownTopicOrPartition,
        /// The broker has too many pending requests.
        Busy,
        /// The broker's free disk space has fallen to its configured reserve, so it rejects writes. Reads still work.
        DiskFull,
        /// The broker is shutting down, and another broker will take over.
        Stopping,
        LeadershipLost,
        TimedOut,
        /// The offset is below the log start offset or above the high watermark.
        OffsetOutOfRange,
        /// The batch was truncated or corrupted in transit. A retry may succeed.
        CorruptBatch,
        /// The batch is intact, but has contents that the broker does not accept.
        InvalidBatch,
        /// The batch exceeds the topic's max.message.bytes.
        BatchTooLarge,
        /// The batch's sequence number leaves a gap, or belongs to a batch that is older than the producer's last five.
        OutOfOrderSequence,
        /// A newer instance of this producer, with a higher epoch, has taken over its producer id.
        ProducerFenced,
        TopicExists,
        /// The name is empty, over 249 bytes, "." or "..", or has characters other than letters, digits, '.', '_' and
        /// '-'.
        InvalidTopicName,
        /// The partition count is zero, over 10000, or below the current count.
        InvalidPartitions,
        /// The replication factor is zero or exceeds the number of brokers.
        InvalidReplication,
        /// An unknown config, or a value out of its range.
        InvalidConfig,
        /// A field of the request is invalid. The message names it.
        InvalidRequest,
        /// The replica went offline after a storage error, which the broker's log describes. If it was the leader,
        /// another replica takes over: refresh the metadata and retry.
        StorageError,
        /// The request would exceed one of the cluster's limits.
        LimitExceeded,
        /// No such consumer group.
        GroupNotFound,
        /// The consumer group has members.
        GroupNotEmpty,
        /// A member of the consumer group is subscribed to the topic.
        GroupSubscribedToTopic,
        /// The consumer group's members use a different group protocol from this client.
        GroupTypeMismatch,
        /// The member is not, or no longer, in the consumer group. It must rejoin.
        UnknownMember,
        /// The coordinator does not recognise the member's epoch. The member must rejoin.
        FencedMemberEpoch,
        /// The member's epoch is outdated. Send a heartbeat, then retry.
        StaleMemberEpoch,
        /// The topic is internal, and clients may only read it.
        InternalTopic,
        /// The client lacks a permission for part of a call. If the whole call is denied, the broker returns the gRPC
        /// status PERMISSION_DENIED instead of this code.
        NotAuthorized,
        /// No such subject, version or schema.
        SchemaNotFound,
        /// The schema is invalid or incompatible with earlier versions, or the subject does not allow the change. The
        /// message gives the reason.
        SchemaRefused,
        /// No such transactional id.
        TransactionNotFound,
        /// The request does not match the state of the transaction.
        InvalidTransactionState,
        /// The producer id does not belong to the transactional id, which may have expired.
        UnknownProducerId,
        /// The partition's next offset is not the one that a conditional append expected.
        UnexpectedOffset,
        /// The queue consumer does not hold the record's lock.
        RecordNotLocked,
    }
}

impl ErrorCode {
    /// Returns the code's name in the gRPC API, such as `TOPIC_EXISTS`.
    #[must_use]
    pub fn name(self) -> &'static str {
        let code: api::ErrorCode = self.convert();
        code.as_str_name()
    }
}
