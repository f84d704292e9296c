//! Counts subscriptions against the limits of their connection, their user and the broker.

use crate::limits::{CONNECTION_SUBSCRIPTIONS_BYTES, SUBSCRIPTION_OVERHEAD_BYTES};
use crate::session::Refusal;
use raftline_proto::redis::SubscriptionKind;
use raftline_services::tables::users::UserShares;
use raftline_tables::redis::limits::EVENT_OVERHEAD_BYTES;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The reservation of one connection's subscriptions, returned on drop.
pub(crate) struct SubscriptionMemory {
    total: OwnedSemaphorePermit,
    share: Option<UserReservation>,
}

struct UserReservation {
    user: Arc<UserShares>,
    subscriptions: OwnedSemaphorePermit,
    patterns: OwnedSemaphorePermit,
}

impl SubscriptionMemory {
    /// Reserves the memory of further subscriptions. Those of a connection that `held` some before count against the
    /// same user, even if it has logged in as another since.
    pub fn reserve(
        budget: &Arc<Semaphore>,
        user: Option<&Arc<UserShares>>,
        held: Option<&Self>,
        (kind, names): (SubscriptionKind, &[&[u8]]),
    ) -> Result<Self, Refusal> {
        let bytes: usize = names.iter().map(|name| cost(name)).sum();
        let held_bytes = held.map_or(0, |held| held.total.num_permits());
        if held_bytes + bytes > CONNECTION_SUBSCRIPTIONS_BYTES {
            return Err(TOO_MANY.into());
        }

        let share = match held.map_or(user, Self::user) {
            Some(user) => {
                let pattern_bytes = names.iter().map(|name| pattern_cost(kind, name)).sum();
                Some(UserReservation {
                    user: Arc::clone(user),
                    subscriptions: take(&user.subscriptions, bytes).ok_or(OVER_SHARE)?,
                    patterns: take(&user.patterns, pattern_bytes).ok_or(TOO_MANY_PATTERNS)?,
                })
            }
            None => None,
        };

        let total = take(budget, bytes).ok_or(TOO_MANY)?;
        Ok(Self { total, share })
    }

    pub fn user(&self) -> Option<&Arc<UserShares>> {
        self.share.as_ref().map(|share| &share.user)
    }

    /// Adds a reservation that was made with this one as `held`.
    pub fn merge(&mut self, more: Self) {
        self.total.merge(more.total);
        if let (Some(share), Some(more)) = (&mut self.share, more.share) {
            share.subscriptions.merge(more.subscriptions);
            share.patterns.merge(more.patterns);
        }
    }

    /// Returns the memory of one subscription.
    pub fn release(&mut self, kind: SubscriptionKind, name: &[u8]) {
        drop(self.total.split(cost(name)));
        if let Some(share) = &mut self.share {
            drop(share.subscriptions.split(cost(name)));
            drop(share.patterns.split(pattern_cost(kind, name)));
        }
    }
}

fn take(budget: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    let permits = u32::try_from(bytes).ok()?;
    Arc::clone(budget).try_acquire_many_owned(permits).ok()
}

const fn cost(name: &[u8]) -> usize {
    name.len() + SUBSCRIPTION_OVERHEAD_BYTES
}

/// Returns the bytes that a subscription can add to the work and the size of any message. A plain prefix counts as
/// none, because it is compared only up to the first difference, and few prefixes can match one channel.
fn pattern_cost(kind: SubscriptionKind, name: &[u8]) -> usize {
    let prefix = name.strip_suffix(b"*").unwrap_or(name);
    if kind == SubscriptionKind::Pattern && prefix.iter().any(|byte| b"*?[\\".contains(byte)) {
        name.len() + EVENT_OVERHEAD_BYTES
    } else {
        0
    }
}

const TOO_MANY: &str = "ERR no subscription was added, because a connection can have about 100,000, and a broker \
    about 400,000. Unsubscribe from some channels, or use a pattern";

const OVER_SHARE: &str = "ERR no subscription was added, because one user's subscriptions on a broker may take at \
    most 64 MiB, which is about 200,000. Unsubscribe from some channels, or use a pattern";

const TOO_MANY_PATTERNS: &str = "ERR no subscription was added, because one user's patterns on a broker may take at \
    most 1 MiB, which is about 6,000 short ones. Use channels, or plain prefixes such as news.*, which do not count";
