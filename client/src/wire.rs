//! Between the messages of the wire and the types that programs see. The trait is private, so no message is part of the public API.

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

unchanged!(bool, i32, u32, u64, String, BTreeMap<String, String>, BTreeMap<String, u32>);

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

/// Enums with the cases of the wire's. A case that is added there does not compile until it is added here.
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
    /// When a record counts as delivered.
    Durability = api::Durability {
        /// A majority has it on stable storage: the default.
        #[default]
        Quorum,
        /// A majority has it in memory. A power cut of a majority may lose what was acknowledged last.
        Memory,
        /// The leader has it on stable storage.
        Leader,
        /// It has an offset. May be lost with the leader's process.
        None,
    }

    /// How the records of a batch are packed. Brokers keep them so, and every Kafka client unpacks them.
    Compression = raftline_proto::batch::Codec {
        #[default]
        None,
        Gzip,
        Snappy,
        Lz4,
        Zstd,
    }

    /// Who chooses the preferred leader after a move.
    Pinning = api::Pinning {
        /// It stays the first of the replicas that were named.
        #[default]
        Pinned,
        /// The cluster may choose another, to spread leaders.
        Unpinned,
        /// Whoever did before.
        Unchanged,
    }

    /// Why a broker has refused. What passes by itself, the client has retried already.
    ErrorCode = api::ErrorCode {
        /// A newer broker's, which this version does not know.
        #[default]
        Unspecified,
        /// Another broker leads the partition, or none at the moment.
        NotLeader,
        /// Another broker has to decide, or none can at the moment: of changes of metadata the leader of the coordinator group, of a
        /// consumer group its group coordinator. Or this broker cannot say yet whether there is such a topic.
        NotCoordinator,
        /// Unknown here: misspelt, deleted, or made a moment ago.
        UnknownTopicOrPartition,
        /// Too much is waiting at this broker.
        Busy,
        /// The disk is at its reserve: reads go on.
        DiskFull,
        /// The broker is shutting down: another will lead.
        Stopping,
        LeadershipLost,
        TimedOut,
        /// Below the first record still there, or above the high watermark.
        OffsetOutOfRange,
        /// The batch was damaged on its way: cut short or a checksum mismatch. Sending it again may help.
        CorruptBatch,
        /// The batch says something that is not taken.
        InvalidBatch,
        /// Over the topic's max.message.bytes.
        BatchTooLarge,
        /// The producer's sequence numbers have a gap, or repeat more than its last five batches.
        OutOfOrderSequence,
        /// A later instance of the producer has taken over.
        ProducerFenced,
        TopicExists,
        /// Empty, over 249 bytes, "." or "..", or other than letters, digits, '.', '_' and '-'.
        InvalidTopicName,
        /// None, over 10000, or fewer than there are.
        InvalidPartitions,
        /// None, or more than brokers.
        InvalidReplication,
        /// An unknown config, or a value out of its range.
        InvalidConfig,
        /// A field that makes no sense; the message says which.
        InvalidRequest,
        /// The replica's log failed and it is closed; the broker's log says how. If it led, another one takes over: ask for
        /// metadata and try again.
        StorageError,
        /// The cluster has too many of something.
        LimitExceeded,
        /// No such consumer group.
        GroupNotFound,
        /// The consumer group has members.
        GroupNotEmpty,
        /// A member of the consumer group is subscribed to the topic.
        GroupSubscribedToTopic,
        /// The consumer group has members that speak another protocol.
        GroupTypeMismatch,
        /// The consumer group has no such member (any more): join again.
        UnknownMember,
        /// The member's epoch is not one that the coordinator knows: join again.
        FencedMemberEpoch,
        /// The member's epoch is an old one: heartbeat, then try again.
        StaleMemberEpoch,
        /// The brokers keep the topic for themselves: clients may read it.
        InternalTopic,
        /// The client may not do this. Where a whole call is refused for that, its status is PERMISSION_DENIED instead. Since level 4.
        NotAuthorized,
        /// No such subject, version or schema.
        SchemaNotFound,
        /// It is no schema, does not fit the versions before it, or the subject does not take the change: the message says why.
        SchemaRefused,
    }
}
