//! The share sessions of Kafka clients. A session numbers a consumer's requests, remembers its partitions and holds
//! its locks. It ends with a request of epoch -1, or with the connection that opened it.

use super::fetch_sessions::ConnectionId;
use crate::limits::{SHARE_SESSION_PARTITIONS_MAX, SHARE_SESSIONS_MAX};
use parking_lot::Mutex;
use raftline_coordinators::shares::limits::NAME_BYTES_MAX;
use raftline_kafka::api::Api;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::shares::{ShareError, ShareRequest};
use raftline_kafka::uuid::Uuid;
use raftline_services::shares::{ShareGroups, ShareSession, WorkStyle};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The open sessions, by group id and member id.
#[derive(Default)]
pub(crate) struct ShareSessions(Mutex<HashMap<(String, String), OpenSession>>);

/// A topic's id and a partition's index.
type PartitionId = (Uuid, i32);

struct OpenSession {
    connection: ConnectionId,
    /// The epoch that the next request must have.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
    session: Arc<ShareSession>,
}

impl ShareSessions {
    /// Checks a request against its session, and opens, updates or closes that. Returns the session, and for a
    /// ShareFetch the partitions to read.
    pub(crate) fn advance(
        &self,
        shares: &Arc<ShareGroups>,
        (api, connection): (Api, ConnectionId),
        request: &ShareRequest,
    ) -> Result<(Arc<ShareSession>, Vec<PartitionId>), ShareError> {
        if [&request.group_id, &request.member_id]
            .iter()
            .any(|id| id.is_empty() || id.len() > NAME_BYTES_MAX)
        {
            let why = format!(
                "the group id and the member id must have from 1 to {NAME_BYTES_MAX} bytes"
            );
            return Err(ShareError::new(ErrorCode::InvalidRequest, why));
        }

        let key = (request.group_id.to_string(), request.member_id.to_string());
        let mut sessions = self.0.lock();
        if request.session_epoch == OPEN {
            check_opening(api, request)?;
            let before = sessions.remove(&key);
            if sessions.len() >= SHARE_SESSIONS_MAX {
                let why = format!(
                    "this broker has reached its fixed limit of {SHARE_SESSIONS_MAX} share sessions (one \
                     per share consumer). Close unused share consumers, then try again"
                );
                return Err(ShareError::new(ErrorCode::ShareSessionLimitReached, why));
            }

            // A consumer that has reconnected has given up its locks, even if the old connection seems open.
            let kept = before
                .filter(|before| before.connection == connection)
                .map(|before| before.session);
            let session = kept.unwrap_or_else(|| {
                Arc::new(shares.open_session(&key.0, &key.1, WorkStyle::Batches))
            });

            sessions.insert(
                key.clone(),
                OpenSession {
                    connection,
                    epoch: OPEN,
                    partitions: BTreeSet::new(),
                    session,
                },
            );
        }

        let not_found = || {
            ShareError::new(
                ErrorCode::ShareSessionNotFound,
                "the share session has ended: open a new one",
            )
        };
        if request.session_epoch == CLOSE {
            return sessions
                .remove(&key)
                .map(|closed| (closed.session, Vec::new()))
                .ok_or_else(not_found);
        }

        let open = sessions.get_mut(&key).ok_or_else(not_found)?;
        if open.epoch != request.session_epoch {
            let why = format!(
                "the request has the wrong share session epoch (expected {}): open a new share session",
                open.epoch
            );
            return Err(ShareError::new(ErrorCode::InvalidShareSessionEpoch, why));
        }

        open.epoch = open.epoch.checked_add(1).unwrap_or(1);
        if api == Api::ShareAcknowledge {
            return Ok((Arc::clone(&open.session), Vec::new()));
        }

        open.partitions.extend(
            request
                .partitions
                .iter()
                .map(|partition| (partition.topic_id, partition.index)),
        );

        for partition in &request.forgotten {
            open.partitions.remove(partition);
        }

        if open.partitions.len() > SHARE_SESSION_PARTITIONS_MAX {
            let why = format!(
                "this share consumer reads {} partitions from one broker, but the fixed limit is \
                 {SHARE_SESSION_PARTITIONS_MAX}. Subscribe it to fewer topics",
                open.partitions.len()
            );
            sessions.remove(&key);
            return Err(ShareError::new(ErrorCode::InvalidRequest, why));
        }

        Ok((
            Arc::clone(&open.session),
            open.partitions.iter().copied().collect(),
        ))
    }

    /// Ends the sessions that a connection has opened, which releases their records.
    pub(crate) fn close_all(&self, connection: ConnectionId) {
        let closed: Vec<_> = self
            .0
            .lock()
            .extract_if(|_, open| open.connection == connection)
            .collect();
        drop(closed);
    }
}

fn check_opening(api: Api, request: &ShareRequest) -> Result<(), ShareError> {
    if api == Api::ShareAcknowledge {
        Err(ShareError::new(
            ErrorCode::InvalidShareSessionEpoch,
            "nothing was acknowledged, because the client has not opened a share session. It must fetch \
             records (ShareFetch) before it acknowledges any",
        ))
    } else if request
        .partitions
        .iter()
        .any(|partition| !partition.acknowledgements.is_empty())
    {
        Err(ShareError::new(
            ErrorCode::InvalidRequest,
            "the request that opens a share session cannot acknowledge records",
        ))
    } else {
        Ok(())
    }
}

/// The epochs that open and close a session.
const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;
