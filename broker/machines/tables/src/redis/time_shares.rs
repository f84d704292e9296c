//! Keeps one user's costly steps from taking the thread that other users' tables run on.
//!
//! A step cannot be interrupted, and its cost is not known in advance. While a user is over its share, each of its steps
//! therefore runs with a small limit of work. A step that reaches the limit is undone, and its broker sends it again
//! later. The user's cheap steps continue.

use super::cell::hash;
use super::{Outcome, Region, RegionAnswer};
use core::fmt::Debug;
use core::time::Duration;
use raftline_proto::redis::{Commands, Replies};
use raftline_proto::time::{Monotonic, Now};

/// A broker's record of the time that each user's costly steps have taken, in all its regions.
pub trait TimeShares: Debug + Send + Sync {
    /// Reads the broker's clock.
    fn now(&self) -> Monotonic;

    /// Returns how long a user's costly steps must wait, or `None` if the user is within its share.
    fn delay(&self, user: u64) -> Option<Duration>;

    /// Charges a user for the time since `began`.
    fn charge(&self, user: u64, began: Monotonic);
}

/// One request's use of its user's share.
#[derive(Debug, Default)]
pub(super) struct ShareUse {
    pub is_over_share: bool,
    /// Whether a step was undone because it is costly and its user is over the share.
    pub is_delayed: bool,
    pub has_costly_step: bool,
}

/// Returns the number that stands for a principal in requests. It is never 0, which means that no shares apply.
#[must_use]
pub fn user_id(principal: &str) -> u64 {
    hash(0, principal.as_bytes()) | 1
}

impl Region {
    /// Does the same as [`Region::execute`], but stops before a costly step of a user who is over its share.
    pub(super) fn execute_within_share(&mut self, now: Now, request: &Commands) -> RegionAnswer {
        let mut usage = ShareUse::default();
        let shares = match &self.time_shares {
            Some(shares) if request.user != 0 => shares.clone(),
            Some(_) | None => return self.execute(now, request, &mut usage),
        };

        let Some(delay) = shares.delay(request.user) else {
            let began = shares.now();
            let answer = self.execute(now, request, &mut usage);
            if usage.has_costly_step {
                shares.charge(request.user, began);
            }
            return answer;
        };

        // These attempts are not charged. Otherwise a user's waiting connections could postpone each other forever.
        if !request.is_costly {
            usage.is_over_share = true;
            let outcome = self.execute(now, request, &mut usage)?;
            let has_replies = matches!(&outcome, Outcome::Replies(part) if !part.ends.is_empty());
            if has_replies || !usage.is_delayed {
                return Ok(outcome);
            }
        }

        Ok(Outcome::Replies(Replies {
            delay_millis: u32::try_from(delay.as_millis()).unwrap_or(u32::MAX).max(1),
            ..Replies::default()
        }))
    }
}
