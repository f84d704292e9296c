//! Slows down password guessing: the logins of one address are checked one at a time, with a pause after each failure.

use crate::limits::{
    LOGIN_DELAY_MAX, LOGIN_DELAY_MIN, LOGIN_FAILURES_EXPIRY, LOGIN_PAUSE, LOGIN_QUEUES,
    LOGIN_WAIT_MAX,
};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

/// A fixed number of login queues that addresses are hashed into, so memory does not grow with the number of addresses.
#[derive(Default)]
pub(super) struct LoginQueues {
    hasher: RandomState,
    queues: OnceLock<Vec<Mutex<Option<LoginFailures>>>>,
}

#[derive(Clone, Copy)]
struct LoginFailures {
    count: u32,
    last: Instant,
}

impl LoginQueues {
    /// Runs the credential check `judging` once earlier logins from the same address have finished. On failure, also
    /// returns how long the response must be delayed. Returns `None` if the earlier logins take too long.
    ///
    /// Only the wait has a timeout. In a long queue, every check starts just before its timeout, so none would finish.
    pub(super) async fn run_serialized<T, E>(
        &self,
        address: Option<IpAddr>,
        judging: impl Future<Output = Result<T, E>>,
    ) -> Option<Result<T, (E, Duration)>> {
        let mut failures = timeout(LOGIN_WAIT_MAX, self.queue(address).lock())
            .await
            .ok()?;
        let before = failures.filter(|failures| failures.last.elapsed() < LOGIN_FAILURES_EXPIRY);
        if let Some(before) = before {
            sleep_until(before.last + LOGIN_PAUSE).await;
        }

        let count = before.map_or(0, |before| before.count);
        // Count a failure in advance: a client may disconnect as soon as it notices that success is overdue.
        *failures = Some(LoginFailures {
            count: count.saturating_add(1),
            last: Instant::now(),
        });

        let judged = judging.await;
        if judged.is_ok() {
            *failures = before;
        }

        let delay = LOGIN_DELAY_MIN
            .saturating_mul(2_u32.saturating_pow(count))
            .min(LOGIN_DELAY_MAX);
        Some(judged.map_err(|error| (error, delay)))
    }

    fn queue(&self, address: Option<IpAddr>) -> &Mutex<Option<LoginFailures>> {
        // One machine can own a whole IPv6 /64.
        let machine = address.map(|address| match address {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits() >> 64 << 64,
        });
        let queues = self
            .queues
            .get_or_init(|| (0..LOGIN_QUEUES).map(|_| Mutex::default()).collect());
        &queues[usize::try_from(self.hasher.hash_one(machine) % LOGIN_QUEUES as u64)
            .unwrap_or_default()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_check_that_starts_just_before_the_timeout_finishes() {
        let queues = LoginQueues::default();
        let log_in = |time| {
            queues.run_serialized(None, async move {
                tokio::time::sleep(time).await;
                Ok::<_, ()>(())
            })
        };

        let outcomes = tokio::join!(
            biased;
            log_in(LOGIN_WAIT_MAX / 2),
            log_in(LOGIN_WAIT_MAX * 3 / 4),
            log_in(Duration::ZERO)
        );
        assert_eq!(outcomes, (Some(Ok(())), Some(Ok(())), None));
    }

    #[tokio::test]
    async fn failures_increase_the_delay_and_a_success_does_not_reset_it() {
        let queues = LoginQueues::default();
        let began = Instant::now();
        let mut delays = Vec::new();
        for last in 1..=6 {
            let address = format!("fd00::{last}").parse().ok();
            delays.push(
                queues
                    .run_serialized(address, async { Err::<(), _>(()) })
                    .await
                    .unwrap()
                    .unwrap_err()
                    .1
                    .as_millis(),
            );

            queues
                .run_serialized(address, async { Ok::<_, ()>(()) })
                .await
                .unwrap()
                .unwrap();
        }

        assert_eq!(delays, [100, 200, 400, 800, 1000, 1000]);
        assert!(began.elapsed() >= LOGIN_PAUSE * 6);
    }
}
