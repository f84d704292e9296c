//! The position at which a consumer starts to read a partition.

use crate::wire::Convert;
use raftline_proto::api::fetch_request::From as WireFrom;
use raftline_proto::ids::Offset;
use raftline_proto::time::Timestamp;

/// Where reading a partition starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// At the log start offset.
    Start,
    /// At the high watermark when the subscription reaches the broker.
    End,
    /// With the record at this offset.
    Offset(Offset),
    /// With the first record that has this timestamp or a later one.
    Timestamp(Timestamp),
}

impl Convert<WireFrom> for StartAt {
    fn convert(self) -> WireFrom {
        match self {
            Self::Start => WireFrom::Start(true),
            Self::End => WireFrom::End(true),
            Self::Offset(offset) => WireFrom::Offset(offset.get()),
            Self::Timestamp(timestamp) => WireFrom::TimestampMs(timestamp.get()),
        }
    }
}
