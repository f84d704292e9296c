//! The bounds and timeouts of management calls.

use std::time::Duration;

/// The most consumer groups whose lag is added up in the shared metric series for groups without their own series. With
/// more such groups, that sum is not reported.
pub(crate) const OTHER_LAGS_MAX: usize = 1000;

/// The interval at which a broker updates the stopped state machines that its heartbeats list.
pub(crate) const MACHINE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long console pages share a cached answer from another broker. It is below the refresh interval, so each refresh
/// of a page gets a new answer.
pub(crate) const SHARED_AGE_MAX: Duration = Duration::from_millis(900);

/// How long the result of the check whether a broker is safe to stop is cached, unless a leader, replica or broker
/// changes. The check is costly, because it examines every replica in the cluster.
pub(crate) const VERDICT_AGE_MAX: Duration = Duration::from_secs(30);

/// The maximum partitions that one leader reads for one request of the message browser.
pub(crate) const EXCERPTS_MAX: usize = 8;

/// The initial estimate of a record's size, from which the console's message browser decides how many bytes to fetch.
pub(crate) const RECORD_BYTES_GUESS: u64 = 2 << 10;

/// The most bytes that the console's message browser reads at once. After reaching the limit, it reads no further batch
/// of the partition, and no further partition for that request.
pub(crate) const BROWSED_BYTES: u64 = 256 << 10;

/// How long a scrape waits for the list of share groups, and then for their state.
pub(crate) const SHARE_METRICS_WAIT: Duration = Duration::from_millis(1500);

/// The maximum replicas described in one status response.
pub(crate) const STATUS_GROUPS_MAX: usize = 10_000;

/// The most connections in a ListClients reply, which keeps the reply below the message size limit.
pub(crate) const LISTED_CLIENTS_MAX: usize = 10_000;

/// The longest message of a gRPC status. It travels in an HTTP/2 header, whose size clients limit.
pub(crate) const STATUS_BYTES_MAX: usize = 2048;

/// Kafka's limit. A longer name is not forwarded to the controller.
pub(crate) const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The most partitions whose offsets one request may plan to change.
pub(crate) const PLANNED_PARTITIONS_MAX: usize = 100_000;

/// The time that one request may spend on counting the records that its changes would delete.
pub(crate) const COUNTING_TIME_MAX: Duration = Duration::from_secs(3);

/// How long a plan waits for the leaders' offsets. The client repeats a request that fails after this time.
pub(crate) const OFFSETS_WAIT: Duration = Duration::from_secs(5);
