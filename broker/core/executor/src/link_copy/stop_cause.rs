//! The reasons why a linked partition stops.

use raftline_proto::batch::foreign::ForeignError;
use raftline_proto::ids::Offset;
use raftline_shard::limits::OPEN_TRANSACTIONS_MAX;

/// The reason why a partition cannot be copied further without an operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopCause {
    #[error("the source lost records that were already copied, for example in an unclean election")]
    Diverged,
    #[error("the source's address now belongs to another cluster, or to a restored one")]
    ClusterChanged,
    #[error("the source's topic was deleted and created again")]
    TopicRecreated,
    #[error("the source's topic was deleted")]
    TopicDeleted,
    #[error("the source deleted the records below offset {start} before they were copied")]
    Overtaken { start: Offset },
    #[error(
        "the source compacted records while the copy lagged by more than delete.retention.ms, so \
         deleted keys could reappear"
    )]
    CompactionLag,
    #[error(
        "the source's compaction removed the outcome of a transaction that is open in the copy"
    )]
    LostMarker,
    #[error("the source's next batch cannot be copied: {0}")]
    InvalidBatch(ForeignError),
    #[error("the source's response cannot be used: {0}")]
    InvalidResponse(String),
    #[error("the source has more than {OPEN_TRANSACTIONS_MAX} open transactions in this partition")]
    TooManyTransactions,
    #[error("the gap has too few offsets for the markers that abort the open transactions")]
    GapTooShort,
    #[error("the partition had already left its link before the metadata was restored")]
    AlreadyClosed,
}

impl StopCause {
    /// Returns the name under which scripts know the cause.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Diverged => "diverged",
            Self::ClusterChanged => "cluster_changed",
            Self::TopicRecreated => "topic_recreated",
            Self::TopicDeleted => "topic_deleted",
            Self::Overtaken { .. } => "overtaken",
            Self::CompactionLag => "compaction_lag",
            Self::LostMarker => "lost_marker",
            Self::InvalidBatch(_) => "invalid_batch",
            Self::InvalidResponse(_) => "invalid_response",
            Self::TooManyTransactions => "too_many_transactions",
            Self::GapTooShort => "gap_too_short",
            Self::AlreadyClosed => "already_closed",
        }
    }

    /// Returns whether skipping records lets the copy continue.
    #[must_use]
    pub const fn can_accept_gap(&self) -> bool {
        matches!(
            self,
            Self::Overtaken { .. } | Self::InvalidBatch(_) | Self::InvalidResponse(_)
        )
    }
}
