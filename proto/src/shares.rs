//! The messages of share groups, generated from `proto/shares.proto`, and conversions for them.

#[allow(clippy::pedantic, clippy::all)]
mod generated {
    include!("../generated/shares.rs");
}

use crate::ids::TopicId;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
pub use generated::*;
pub use prost::Message;

impl Failure {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            message: message.into(),
        }
    }

    /// Returns the number of the error in Kafka's protocol.
    #[must_use]
    pub fn kafka_code(&self) -> i16 {
        i16::try_from(self.code).unwrap_or(-1)
    }

    /// Returns whether the same request may succeed once a leader or coordinator is ready.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(
            self.code(),
            Code::NotLeaderOrFollower
                | Code::RequestTimedOut
                | Code::CoordinatorLoadInProgress
                | Code::CoordinatorNotAvailable
                | Code::NotCoordinator
        )
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} ({})",
            self.message,
            self.code().as_str_name()
        )
    }
}

impl core::error::Error for Failure {}

impl Partition {
    #[must_use]
    pub const fn new(topic: TopicId, index: i32) -> Self {
        let (topic_high, topic_low) = halves(topic);
        Self {
            topic_high,
            topic_low,
            index,
        }
    }

    #[must_use]
    pub const fn topic(&self) -> TopicId {
        joined(self.topic_high, self.topic_low)
    }
}

impl AssignedTopic {
    #[must_use]
    pub const fn new(name: String, id: TopicId, partitions: i32) -> Self {
        let (id_high, id_low) = halves(id);
        Self {
            name,
            id_high,
            id_low,
            partitions,
            subset: Vec::new(),
        }
    }

    /// Returns the partitions that the member reads.
    #[must_use]
    pub fn indexes(&self) -> Vec<i32> {
        if self.subset.is_empty() {
            (0..self.partitions).collect()
        } else {
            self.subset.clone()
        }
    }

    #[must_use]
    pub const fn id(&self) -> TopicId {
        joined(self.id_high, self.id_low)
    }
}

impl From<Result<reply::Response, Failure>> for Reply {
    fn from(answer: Result<reply::Response, Failure>) -> Self {
        match answer {
            Ok(response) => Self {
                failure: None,
                response: Some(response),
            },
            Err(failure) => Self {
                failure: Some(failure),
                response: None,
            },
        }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the cast selects the low half"
)]
const fn halves(id: TopicId) -> (u64, u64) {
    ((id.0 >> 64) as u64, id.0 as u64)
}

const fn joined(high: u64, low: u64) -> TopicId {
    TopicId((high as u128) << 64 | low as u128)
}
