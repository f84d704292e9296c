//! Fetch sessions (KIP-227). The broker remembers the partitions that a consumer fetches, so that requests and
//! responses contain only the partitions that changed.
//!
//! In reading order: this file (matching requests to sessions), `cache` (the set of sessions, and eviction), `session`
//! (the state of one session).
//!
//! As in Kafka, a session can be evicted at any time, and its consumer then starts a new one. So a session holds no
//! state that the consumer cannot send again. Both a session's size and the total size are bounded.

mod cache;
mod session;
#[cfg(test)]
mod tests;

use cache::Cache;
use parking_lot::Mutex;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::fetch::{FetchPartition, FetchPartitionResponse, FetchRequest};
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_kafka::uuid::Uuid;
use raftline_proto::time::Monotonic;
use session::Session;

/// The fetch sessions of all connections.
#[derive(Default)]
pub(crate) struct Sessions {
    cache: Mutex<Cache>,
}

/// A connection's id, unique within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConnectionId(pub(super) u64);

/// A topic as a request identifies it: by name or, from version 13, by id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TopicKey {
    /// The topic's name. A session stores a copy, so that it does not keep a request frame in memory.
    Name(StrBytes),
    Id(Uuid),
}

/// Whether a request identifies topics by name or by id. A fetch session cannot switch between the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    Names,
    Ids,
}

/// The partitions of a session that [`Sessions::begin`] returns for an incremental fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    All,
    /// Only those that the request adds or updates. The caller knows the others from the previous request.
    Changes,
}

/// One partition to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestedPartition {
    pub(crate) topic: TopicKey,
    pub(crate) partition: FetchPartition,
}

/// The result of fetching one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchedPartition {
    pub(crate) topic: TopicKey,
    pub(crate) asked: FetchPartition,
    pub(crate) answer: FetchPartitionResponse,
}

/// Whether a Fetch request starts a fetch session, continues one, or uses none. Passed from [`Sessions::begin`] to
/// [`Sessions::finish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionUse {
    /// The request has no session, and does not want one.
    Sessionless,
    /// The request asks for a new session.
    First {
        connection: ConnectionId,
        naming: Naming,
    },
    /// The request continues a session.
    Next { id: i32, epoch: i32 },
}

/// The partitions to include in a Fetch response, and the fetch session id to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionAnswer {
    pub(crate) error: ErrorCode,
    /// The session id for the next request, or 0 for none.
    pub(crate) session_id: i32,
    /// All partitions or, in an incremental fetch, only those that changed.
    pub(crate) partitions: Vec<FetchedPartition>,
}

impl Sessions {
    /// Returns the partitions to fetch, in order. For an incremental fetch, `listing` selects them.
    ///
    /// # Errors
    /// Fails if the session cannot be continued. The consumer then starts a new one.
    pub(crate) fn begin(
        &self,
        now: Monotonic,
        connection: ConnectionId,
        version: i16,
        request: &FetchRequest,
        listing: Listing,
    ) -> Result<(SessionUse, Vec<RequestedPartition>), ErrorCode> {
        let naming = Naming::of(version);
        let id = request.session_id;
        let epoch = request.session_epoch;
        if epoch != FIRST_EPOCH && epoch != NO_EPOCH {
            return self.next(now, naming, request, listing);
        }

        if id != NO_SESSION {
            // The client is closing its session, or replacing it with a new one.
            self.cache.lock().remove(id);
        }

        let turn = if epoch == FIRST_EPOCH {
            SessionUse::First { connection, naming }
        } else {
            SessionUse::Sessionless
        };
        Ok((turn, wanted(request, naming)))
    }

    fn next(
        &self,
        now: Monotonic,
        naming: Naming,
        request: &FetchRequest,
        listing: Listing,
    ) -> Result<(SessionUse, Vec<RequestedPartition>), ErrorCode> {
        let id = request.session_id;
        let epoch = request.session_epoch;
        let mut cache = self.cache.lock();
        let session = cache.get(id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch() != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.naming() != naming {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }

        for topic in &request.topics {
            let key = TopicKey::of(naming, &topic.name, topic.id).detached();
            for partition in &topic.partitions {
                session.add_or_update(&key, *partition);
                if session.is_too_large() {
                    // The consumer falls back to a full fetch, which is too large to get a session.
                    cache.remove(id);
                    return Err(ErrorCode::FetchSessionIdNotFound);
                }
            }
        }

        for topic in &request.forgotten {
            let key = TopicKey::of(naming, &topic.name, topic.id);
            for partition in &topic.partitions {
                session.forget(&key, *partition);
            }
        }

        if session.is_empty() {
            cache.remove(id);
            return Ok((SessionUse::Sessionless, Vec::new()));
        }

        session.advance();
        let wanted = match listing {
            Listing::All => session.wanted(),
            Listing::Changes => wanted(request, naming),
        };

        // The cache may now exceed its total limit, in which case this session is evicted.
        cache
            .mark_used(now, id)
            .then_some((SessionUse::Next { id, epoch }, wanted))
            .ok_or(ErrorCode::FetchSessionIdNotFound)
    }

    /// Selects the results to include in the response, and records them in the session.
    pub(crate) fn finish(
        &self,
        now: Monotonic,
        turn: SessionUse,
        mut found: Vec<FetchedPartition>,
    ) -> SessionAnswer {
        let told = |error, session_id, partitions| SessionAnswer {
            error,
            session_id,
            partitions,
        };

        match turn {
            SessionUse::Sessionless => told(ErrorCode::None, NO_SESSION, found),
            SessionUse::First { connection, naming } => {
                let mut session = Session::new(connection, naming, now);
                for found in &found {
                    if session.is_too_large() {
                        break;
                    }
                    session.add_or_update(&found.topic.detached(), found.asked);
                }

                for found in &found {
                    session.record_result(found);
                }

                let id = self.cache.lock().insert(now, session, rand::random);
                told(ErrorCode::None, id.unwrap_or(NO_SESSION), found)
            }
            SessionUse::Next { id, epoch } => {
                let mut cache = self.cache.lock();
                let Some(session) = cache.get(id) else {
                    // The session was evicted during the fetch. The results are still valid.
                    return told(ErrorCode::None, NO_SESSION, found);
                };
                if !session.is_latest_request(epoch) {
                    return told(ErrorCode::InvalidFetchSessionEpoch, id, Vec::new());
                }

                found.retain(|found| session.record_result(found));
                told(ErrorCode::None, id, found)
            }
        }
    }
}

impl Naming {
    pub(crate) const fn of(version: i16) -> Self {
        if version >= TOPIC_IDS_FROM {
            Self::Ids
        } else {
            Self::Names
        }
    }
}

impl TopicKey {
    pub(crate) fn of(naming: Naming, name: &StrBytes, id: Uuid) -> Self {
        match naming {
            Naming::Names => Self::Name(name.clone()),
            Naming::Ids => Self::Id(id),
        }
    }

    /// Returns a copy that does not keep the request frame in memory.
    pub(crate) fn detached(&self) -> Self {
        match self {
            Self::Name(name) => Self::Name(StrBytes::from_string(name.to_string())),
            Self::Id(id) => Self::Id(*id),
        }
    }

    /// Returns the key's heap size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Name(name) => name.len(),
            Self::Id(_) => 0,
        }
    }
}

fn wanted(request: &FetchRequest, naming: Naming) -> Vec<RequestedPartition> {
    let each = request.topics.iter().flat_map(|topic| {
        let key = TopicKey::of(naming, &topic.name, topic.id);
        topic
            .partitions
            .iter()
            .map(move |partition| RequestedPartition {
                topic: key.clone(),
                partition: *partition,
            })
    });

    each.collect()
}

/// The session id of a request or response that has no session.
const NO_SESSION: i32 = 0;
/// The epoch of a request that starts a session.
const FIRST_EPOCH: i32 = 0;
/// The epoch of a request that has no session, or closes one.
const NO_EPOCH: i32 = -1;
/// The first Fetch version that identifies topics by id.
const TOPIC_IDS_FROM: i16 = 13;
