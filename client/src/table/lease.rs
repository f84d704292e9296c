//! Leases, and the background task that renews each of them.

use super::keys::{signed, unsigned};
use super::transport::{Resend, open_stream};
use super::{LeaseId, Table, TableError};
use crate::clock;
use crate::limits::{LEASE_GRANTS_MAX, LEASE_RENEWAL_TIMEOUT_MAX};
use futures_util::FutureExt as _;
use raftline_proto::etcdserverpb::lease_client::LeaseClient;
use raftline_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Response, Status};

/// A lease that a background task renews. When the lease ends, the table deletes the keys that are attached to it.
///
/// Dropping the value revokes the lease in the background. If the program exits before that request is sent, the keys
/// remain until the time to live has passed, so prefer [`Lease::revoke`].
#[derive(Debug)]
pub struct Lease {
    id: LeaseId,
    ttl: Duration,
    pub(super) expiry: Expiry,
    /// The task that renews the lease, and then returns the result of revoking it.
    task: JoinHandle<Result<(), TableError>>,
    table: Table,
}

impl Table {
    /// Creates a lease, and renews it three times per `ttl` until it is dropped. `ttl` is rounded up to whole seconds,
    /// and brokers grant at least 2 s. Choose a `ttl` well above the time that a leader election takes.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, TableError> {
        let seconds = ttl
            .as_secs()
            .saturating_add(u64::from(ttl.subsec_nanos() > 0));
        let message = LeaseGrantRequest {
            ttl: signed(seconds),
            id: 0,
        };

        let call = |session, request| async move {
            let sent = clock::monotonic();
            Ok(LeaseClient::new(session)
                .lease_grant(request)
                .await?
                .map(|reply| (sent, reply)))
        };

        let mut grants = 0;
        loop {
            // A lease that is granted but never used expires by itself, so a second grant does no harm.
            let (sent, reply) = self
                .request("create a lease", Resend::Always, message, call)
                .await?;
            let id = LeaseId(reply.id);
            let ttl = Duration::from_secs(unsigned(reply.ttl));

            grants += 1;

            // A grant that waited for an election would count as lost almost at once.
            if clock::monotonic() < sent + ttl / 2 || grants == LEASE_GRANTS_MAX {
                let expiry = Expiry(watch::Sender::new(Some(sent + ttl)));
                let task = tokio::spawn(
                    self.clone()
                        .maintain_lease(id, ttl, sent, expiry.clone())
                        .boxed(),
                );
                return Ok(Lease {
                    id,
                    ttl,
                    expiry,
                    task,
                    table: self.clone(),
                });
            }
        }
    }

    /// Renews a lease until it is lost or dropped, and then revokes it. A lease that only this client's clock has ended
    /// may still exist, and would block the next holder of a lock.
    async fn maintain_lease(
        self,
        id: LeaseId,
        ttl: Duration,
        granted: Instant,
        expiry: Expiry,
    ) -> Result<(), TableError> {
        tokio::select! {
            biased;
            () = expiry.clone().reached() => {}
            error = self.keep_alive(id, ttl, granted, &expiry) => {
                tracing::debug!(table = self.name(), lease = %id, %error, "cannot renew a lease");
            }
        }

        expiry.end();
        let call =
            |session, request| async move { LeaseClient::new(session).lease_revoke(request).await };
        match self
            .request(
                "revoke a lease",
                Resend::Always,
                LeaseRevokeRequest { id: id.0 },
                call,
            )
            .await
        {
            Ok(_) | Err(TableError::LeaseEnded { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Renews a lease periodically, and returns the first error that a retry cannot fix. Each renewal is a call of its own,
    /// so it finds a working broker and logs in again like any other request.
    async fn keep_alive(
        &self,
        id: LeaseId,
        ttl: Duration,
        mut renewed: Instant,
        expiry: &Expiry,
    ) -> TableError {
        let call = |session, request| async move {
            let sent = clock::monotonic();
            let (request, _open) = open_stream(request);
            let mut replies = LeaseClient::new(session)
                .lease_keep_alive(request)
                .await?
                .into_inner();
            let reply = replies.message().await?.ok_or_else(|| {
                Status::unavailable(
                    "the broker closed the stream without confirming the lease renewal",
                )
            })?;

            Ok(Response::new((sent, reply.ttl)))
        };

        let interval = ttl / 3;
        let message = LeaseKeepAliveRequest { id: id.0 };
        let waited = interval.min(LEASE_RENEWAL_TIMEOUT_MAX);
        loop {
            tokio::time::sleep_until(renewed + interval).await;
            match self
                .request_within(waited, "renew a lease", Resend::Always, message, call)
                .await
            {
                Ok((sent, seconds @ 1..)) => {
                    // The leader restarted the lease's time after `sent`, so this client always gives up first.
                    expiry.extend(sent + Duration::from_secs(unsigned(seconds)));
                    renewed = sent;
                }
                Ok(_) => {
                    return TableError::LeaseEnded {
                        table: self.name.to_string(),
                    };
                }
                Err(TableError::TimedOut { .. }) => {}
                Err(error) => return error,
            }
        }
    }
}

impl Lease {
    /// Returns the id with which keys are attached to this lease.
    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// Returns the time to live that the broker granted.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns true if [`Lease::lost`] would complete at once. A lost lease never becomes valid again.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        remaining(&self.expiry.0.borrow()).is_none()
    }

    /// Completes when the lease can no longer be relied on: a broker has reported its end, this value was dropped, or
    /// the time to live has passed since the last acknowledged renewal was sent. The last case needs no answer from any
    /// broker, and comes no later than the expiry in the table, provided that the clocks run at the same rate.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.expiry.clone().reached()
    }

    /// Ends the lease, and waits until its keys are deleted. Succeeds if the lease has already ended.
    ///
    /// # Errors
    /// The request failed. The lease is no longer renewed, so it expires within its time to live.
    pub async fn revoke(mut self) -> Result<(), TableError> {
        self.expiry.end();
        (&mut self.task).await.unwrap_or_else(|error| {
            let table = self.table.name.to_string();
            let last_failure = error.to_string();
            Err(TableError::OutcomeUnknown {
                table,
                action: "revoke a lease",
                last_failure,
            })
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.expiry.end();
    }
}

/// The time until which a lease is certainly valid, or `None` once it has ended. Clones share the value.
#[derive(Clone, Debug)]
pub(super) struct Expiry(watch::Sender<Option<Instant>>);

impl Expiry {
    /// Marks the lease as lost, which makes its task revoke it.
    pub(super) fn end(&self) {
        self.0.send_replace(None);
    }

    /// Waits until the time has passed or the lease has ended.
    pub(super) async fn reached(self) {
        let mut changes = self.0.subscribe();
        loop {
            let Some(until) = remaining(&changes.borrow_and_update()) else {
                return;
            };
            // `self` is a sender, so the channel cannot close.
            _ = tokio::time::timeout_at(until, changes.changed()).await;
        }
    }

    /// Moves the expiry, unless it has passed: the application may already have seen the lease as lost.
    fn extend(&self, until: Instant) {
        self.0
            .send_modify(|expiry| *expiry = remaining(expiry).map(|earlier| earlier.max(until)));
    }
}

/// Returns the expiry if it is still in the future.
fn remaining(expiry: &Option<Instant>) -> Option<Instant> {
    expiry.filter(|until| clock::monotonic() < *until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_late_renewal_does_not_revive_a_lease() {
        let expiry = Expiry(watch::Sender::new(Some(clock::monotonic())));
        expiry.extend(clock::monotonic() + Duration::from_secs(3600));
        assert_eq!(*expiry.0.borrow(), None);
        expiry.reached().await;
    }
}
