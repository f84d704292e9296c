//! Client quotas (KIP-13, KIP-55, KIP-124). A client that exceeds its quota is delayed, never rejected.

use super::Admission;
use crate::limits::{
    QUOTA_BUCKETS_MAX, QUOTA_BURST, QUOTA_FETCH_TIME, QUOTA_SWEEP_INTERVAL, THROTTLE_MAX,
};
use crate::request::{ANONYMOUS, BROKERS, RequestContext};
use parking_lot::Mutex;
use raftline_engine::telemetry::counters::Count;
use raftline_proto::access::{EntityName, QuotaEntity, QuotaKind};
use raftline_proto::time::Monotonic;
use raftline_shard::image::access::Access;
use std::collections::HashMap;
use std::future::poll_fn;
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::Duration;

/// The clients' use of their quotas.
#[derive(Default)]
pub struct Quotas {
    hasher: RandomState,
    buckets: Mutex<TokenBuckets>,
    /// Total time for which clients were throttled, in microseconds.
    pub throttled: Count,
    /// Total request time that was charged to quotas, in microseconds.
    pub request_time: Count,
}

/// The quota that applies to a client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Allowance {
    /// The key of the token bucket, which is equal for all clients that share the quota. It is a hash to save memory,
    /// because a client id can be 32 KiB long.
    bucket: u64,
    /// The allowed rate per second, in bytes, connections or hundredths of a second of request time.
    rate: f64,
}

#[derive(Default)]
struct TokenBuckets {
    all: HashMap<u64, TokenBucket>,
    swept: Monotonic,
}

#[derive(Clone, Copy)]
struct TokenBucket {
    /// The usage beyond the allowed rate, or a negative value for unused allowance. Storing an amount instead of a
    /// delay means that raising the quota shortens the remaining throttle time.
    debt: f64,
    rate: f64,
    at: Monotonic,
}

impl TokenBucket {
    fn debt(self, now: Monotonic) -> f64 {
        self.debt - self.rate * now.since(self.at).as_secs_f64()
    }
}

/// Returns the debt of a new or idle client, which may spend a whole burst.
fn least_debt(rate: f64) -> f64 {
    -rate * QUOTA_BURST.as_secs_f64()
}

impl Quotas {
    pub(super) fn allowance(&self, shared_by: impl Hash, rate: f64) -> Allowance {
        Allowance {
            bucket: self.hasher.hash_one(shared_by),
            rate,
        }
    }

    /// Adds `amount` to a token bucket's usage, and returns how long the client must be throttled to get back within
    /// its rate.
    pub(super) fn take(
        &self,
        Allowance { mut bucket, rate }: Allowance,
        amount: f64,
        now: Monotonic,
    ) -> Duration {
        let TokenBuckets { all, swept } = &mut *self.buckets.lock();
        if all.len() >= QUOTA_BUCKETS_MAX && now.since(*swept) > QUOTA_SWEEP_INTERVAL {
            all.retain(|_, bucket| bucket.debt(now) > least_debt(bucket.rate));
            *swept = now;
        }

        if all.len() >= QUOTA_BUCKETS_MAX && !all.contains_key(&bucket) {
            bucket = rate.to_bits();
        }

        let bucket = all.entry(bucket).or_insert(TokenBucket {
            debt: least_debt(rate),
            rate,
            at: now,
        });
        let debt = bucket.debt(now).max(least_debt(rate)) + amount;
        *bucket = TokenBucket {
            debt,
            rate,
            at: now.max(bucket.at),
        };

        Duration::try_from_secs_f64((debt / rate).max(0.0))
            .unwrap_or(THROTTLE_MAX)
            .min(THROTTLE_MAX)
    }

    fn take_time(&self, allowance: Allowance, time: Duration, now: Monotonic) {
        self.request_time.add(micros(time));
        self.take(allowance, time.as_secs_f64() * 100.0, now);
    }

    /// Returns the most specific quota that applies to a client, in the order of Kafka's eight precedence levels. A
    /// quota for the named user comes first, then one for the default user, then one without a user. Within each of
    /// these, the client id is ranked in the same way.
    fn find(
        &self,
        access: &Access,
        kind: QuotaKind,
        user: &str,
        client_id: &str,
    ) -> Option<Allowance> {
        let levels = |name: &str| {
            [
                Some(EntityName::Named(name.into())),
                Some(EntityName::Default),
                None,
            ]
        };
        let of_clients = levels(client_id);

        levels(user).into_iter().find_map(|of_user| {
            of_clients.iter().find_map(|of_client| {
                let entity = QuotaEntity {
                    user: of_user.clone(),
                    client_id: of_client.clone(),
                    ip: None,
                };
                let rate = access.quotas.get(&(entity, kind))?.get();

                Some(self.allowance(
                    (
                        kind,
                        of_user.as_ref().map(|_| user),
                        of_client.as_ref().map(|_| client_id),
                    ),
                    rate,
                ))
            })
        })
    }
}

impl Admission {
    /// Charges `bytes` to the client's quota, if it has one. Returns the throttle time for all of the client's excess
    /// usage so far.
    pub fn charge(&self, request: &RequestContext, kind: QuotaKind, bytes: usize) -> Duration {
        let take = |allowance| {
            self.quotas
                .take(allowance, bytes as f64, self.clock.monotonic())
        };
        self.allowance(request, kind).map(take).unwrap_or_default()
    }

    /// Sleeps for a throttle time, or until the broker stops.
    pub async fn throttle(&self, time: Duration) {
        if !time.is_zero() {
            self.quotas.throttled.add(micros(time));
            self.stop
                .run_until_cancelled(tokio::time::sleep(time))
                .await;
        }
    }

    /// Returns a limit on the size of a fetch response, chosen so that one response cannot cause a long throttle time.
    pub fn fetch_bytes_max(&self, request: &RequestContext) -> u64 {
        #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
        let bytes =
            |allowance: Allowance| (allowance.rate * QUOTA_FETCH_TIME.as_secs_f64()).ceil() as u64;
        self.allowance(request, QuotaKind::Fetch)
            .map_or(u64::MAX, bytes)
    }

    /// Runs `work` and charges the time spent polling it to the request quota. Waiting is not charged.
    pub async fn metered<T>(
        &self,
        request: &RequestContext,
        mut work: impl Future<Output = T> + Unpin,
    ) -> T {
        let Some(allowance) = self.allowance(request, QuotaKind::RequestTime) else {
            return work.await;
        };

        poll_fn(|context| {
            let began = self.clock.monotonic();
            let polled = std::pin::Pin::new(&mut work).poll(context);
            let now = self.clock.monotonic();
            self.quotas.take_time(allowance, now.since(began), now);
            polled
        })
        .await
    }

    /// Counts time that a worker thread spent on the request against the client's request quota.
    pub(crate) fn charge_time(&self, request: &RequestContext, time: Duration) {
        if let Some(allowance) = self.allowance(request, QuotaKind::RequestTime) {
            self.quotas
                .take_time(allowance, time, self.clock.monotonic());
        }
    }

    fn allowance(&self, request: &RequestContext, kind: QuotaKind) -> Option<Allowance> {
        if !self.view.has_quotas() || &*request.listener == BROKERS || is_before_login(request) {
            return None;
        }
        let user = request.principal.strip_prefix("User:")?;
        self.view.with_image(|image| {
            self.quotas
                .find(&image.access, kind, user, &request.client_id)
        })
    }
}

/// Returns whether this is an anonymous request that precedes a login or probes health. Such requests are exempt from
/// quotas. Otherwise an attacker could send them to use up any client id's quota, or to delay all logins.
fn is_before_login(request: &RequestContext) -> bool {
    &*request.principal == ANONYMOUS
        && matches!(
            request.api,
            "ApiVersions"
                | "Authenticate"
                | "EtcdAuthenticate"
                | "Check"
                | "Watch"
                | "DescribeHealth"
        )
}

fn micros(time: Duration) -> u64 {
    time.as_micros().try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::access::{AccessRecord, QuotaRate};

    #[test]
    fn the_most_specific_quota_applies_and_its_entity_shares_one_bucket() {
        let quotas = Quotas::default();
        let mut access = Access::default();
        let user = ("user", Some("u"));
        let users = ("user", None);
        let client = ("client-id", Some("c"));
        let clients = ("client-id", None);
        let rising: [&[_]; 8] = [
            &[clients],
            &[client],
            &[users],
            &[users, clients],
            &[users, client],
            &[user],
            &[user, clients],
            &[user, client],
        ];

        for (parts, rate) in rising.into_iter().zip(1_u8..) {
            let entity = QuotaEntity::from_parts(parts.iter().copied()).unwrap();
            access.apply(&AccessRecord::Quota {
                entity: entity.clone(),
                kind: QuotaKind::Fetch,
                rate: QuotaRate::new(rate.into()).ok(),
            });

            let find = |user, client| {
                quotas
                    .find(&access, QuotaKind::Fetch, user, client)
                    .unwrap()
            };
            assert_eq!(find("u", "c").rate, f64::from(rate), "{entity}");
            assert_eq!(
                find("u", "c").bucket == find("v", "c").bucket,
                entity.user.is_none(),
                "{entity}"
            );
            assert_eq!(
                find("u", "c").bucket == find("u", "d").bucket,
                entity.client_id.is_none(),
                "{entity}"
            );
            assert_eq!(quotas.find(&access, QuotaKind::Produce, "u", "c"), None);
        }
    }

    #[test]
    fn a_throttled_client_gets_its_rate_and_idling_saves_only_one_burst() {
        let quotas = Quotas::default();
        for (began, expected) in [(0, 200), (10_000_000, 100), (3_600_000_000, 200)] {
            let mut now = Monotonic(began);
            let mut requests = 0;
            while now.0 < began + 9_999_000 {
                now = now + quotas.take(quotas.allowance("a", 1000.0), 100.0, now);
                requests += 1;
            }
            assert_eq!(requests, expected);
        }
    }

    #[test]
    fn many_client_ids_use_bounded_memory_and_are_throttled() {
        let quotas = Quotas::default();
        let waits = (0..QUOTA_BUCKETS_MAX + 10)
            .map(|client| quotas.take(quotas.allowance(client, 1.0), 2.0, Monotonic::ZERO));
        assert_eq!(waits.max(), Some(Duration::from_secs(10)));
        assert_eq!(quotas.buckets.lock().all.len(), QUOTA_BUCKETS_MAX + 1);
    }
}
