//! Leader elections. An election is a lock whose holder publishes a value, such as its address.

use super::lock::{queue, queue_end};
use super::transport::Resend;
use super::{
    Compare, KeyValue, Lock, Operation, Revision, Table, TableError, Txn, Watch, WatchEvent,
};
use bytes::Bytes;
use futures_util::stream::{self, Stream};
use raftline_proto::etcdserverpb::range_request::SortOrder;
use std::time::Duration;

/// A handle to a named election, for candidates and observers. It is compatible with `etcdctl elect`.
#[derive(Clone, Debug)]
pub struct Election {
    table: Table,
    name: String,
}

impl Table {
    /// Returns a handle to the election `name`, which uses all keys that start with `name` and a slash.
    #[must_use]
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election {
            table: self.clone(),
            name: name.into(),
        }
    }
}

impl Election {
    /// Waits until this candidate leads, with `value` as its published value. Candidates lead in the order of their
    /// arrival, and cancelling the call withdraws the candidate. A leader that dies is replaced after `ttl`.
    ///
    /// # Errors
    /// As [`Table::lock`].
    pub async fn campaign(
        &self,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Leadership, TableError> {
        self.table
            .acquire("join an election", &self.name, value.into(), ttl)
            .await
            .map(Leadership)
    }

    /// Returns the current leader's key, or `None` if there is no candidate. The key holds the published value, and its
    /// create revision is the leader's fencing token.
    pub async fn leader(&self) -> Result<Option<KeyValue>, TableError> {
        Ok(self.read_leader().await?.0)
    }

    /// Follows the leader and its published value, without becoming a candidate.
    #[must_use]
    pub fn observe(&self) -> LeaderWatch {
        LeaderWatch {
            election: self.clone(),
            changes: None,
            leader: None,
            has_reported: false,
        }
    }

    async fn read_leader(&self) -> Result<(Option<KeyValue>, Revision), TableError> {
        let mut reply = self
            .table
            .read(queue_end(&self.name, SortOrder::Ascend))
            .await?;
        Ok((
            reply.kvs.pop().map(KeyValue::from_wire),
            Revision::of(reply.header.as_ref()),
        ))
    }
}

/// The role of an elected leader. Dropping the value resigns in the background.
///
/// A leader that was paused may still act after it has been replaced, just as the holder of a [`Lock`] may.
#[derive(Debug)]
#[must_use = "keep this value while you lead: dropping it gives up the leadership"]
pub struct Leadership(Lock);

impl Leadership {
    /// Publishes a new value without a new election.
    ///
    /// # Errors
    /// [`TableError::LockLost`] if this candidate no longer leads.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), TableError> {
        let put = Operation::put_with_lease(self.0.key(), value, self.0.lease().id());
        let txn = Txn::new().when(self.fence()).then(put);
        let outcome = self
            .0
            .table
            .execute("proclaim a new value", Resend::IfNotExecuted, txn)
            .await?;

        if outcome.succeeded {
            Ok(())
        } else {
            Err(self.0.lost_error())
        }
    }

    /// Returns the fencing token, which is greater than that of every earlier leader.
    #[must_use]
    pub fn token(&self) -> Revision {
        self.0.token()
    }

    /// Returns a condition that holds only while this candidate leads, for transactions in the election's table.
    #[must_use]
    pub fn fence(&self) -> Compare {
        self.0.fence()
    }

    /// Completes when this candidate must stop acting as the leader. See [`Lock::lost`].
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.0.lost()
    }

    /// Steps down, and waits until the next candidate can take over.
    ///
    /// # Errors
    /// As [`crate::Lease::revoke`].
    pub async fn resign(self) -> Result<(), TableError> {
        self.0.release().await
    }
}

/// An observer of an election. It never goes back to an earlier leader or value, but may skip short-lived ones.
#[derive(Debug)]
pub struct LeaderWatch {
    election: Election,
    /// The changes since the leader was read, or `None` if it must be read again.
    changes: Option<Watch>,
    /// The result that was returned last.
    leader: Option<KeyValue>,
    has_reported: bool,
}

impl LeaderWatch {
    /// Returns the current leader on the first call, as [`Election::leader`] does. Later calls wait until the leader or
    /// its value has changed. The call is safe to cancel, and to repeat after an error.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, TableError> {
        loop {
            let leader = match &mut self.changes {
                None => {
                    let (leader, revision) = self.election.read_leader().await?;
                    self.changes = Some(
                        self.election
                            .table
                            .watch_from(queue(&self.election.name), revision.next()),
                    );
                    leader
                }
                Some(changes) => match changes.next().await {
                    // Other candidates come and go behind the leader.
                    Ok(event)
                        if self
                            .leader
                            .as_ref()
                            .is_some_and(|leader| leader.key != event.key()) =>
                    {
                        continue;
                    }
                    Ok(WatchEvent::Put(entry)) => Some(entry),
                    Ok(WatchEvent::Delete { .. }) | Err(TableError::Compacted { .. }) => {
                        self.changes = None;
                        continue;
                    }
                    Err(error) => {
                        self.changes = None;
                        return Err(error);
                    }
                },
            };

            if !self.has_reported || leader != self.leader {
                self.has_reported = true;
                self.leader = leader.clone();
                return Ok(leader);
            }
        }
    }

    /// Returns the results of [`LeaderWatch::next`] as an endless stream.
    pub fn into_stream(self) -> impl Stream<Item = Result<Option<KeyValue>, TableError>> + Send {
        stream::unfold(self, |mut observer| async {
            Some((observer.next().await, observer))
        })
    }
}
