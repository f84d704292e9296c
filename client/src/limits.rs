//! The client's limits and timeouts. Limits shared with the broker are in [`raftline_proto::limits`].

use std::time::Duration;

/// The HTTP/2 flow-control window of one stream. HTTP/2's default of 64 KiB halved the measured throughput.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 16 << 20;

/// The HTTP/2 flow-control window of one connection, which all its streams share.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// The HTTP/2 flow-control window of one subscription stream: the bytes that a broker can send while the consumer does
/// not read.
pub(crate) const SUBSCRIPTION_WINDOW_BYTES: u32 = 1 << 20;

/// The HTTP/2 flow-control window of a connection that carries consumers' subscription streams.
pub(crate) const CONSUMER_WINDOW_BYTES: u32 = 8 << 20;

/// The most subscription streams on one connection. A broker allows 256, and the margin covers streams that are still
/// closing.
pub(crate) const SUBSCRIPTIONS_PER_CONNECTION: usize = 200;

/// The maximum size requested for one subscription response.
pub(crate) const SUBSCRIPTION_MESSAGE_BYTES: u32 = 1 << 20;

/// The maximum number of subscription responses that a consumer prefetches across all partitions. The limit on
/// prefetched bytes is normally reached first.
pub(crate) const CHUNKS_AHEAD_MAX: usize = 1024;

/// The interval between keep-alive pings on a connection that has open calls but receives nothing.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// The time after which an unanswered ping closes the connection.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The keep-alive interval and timeout of a consumer's connection. They are shorter than on other connections, because
/// only a missed ping reveals a frozen leader. A false alarm is cheap, since the consumer resumes at the same record.
pub(crate) const CONSUMER_KEEP_ALIVE: Duration = Duration::from_secs(1);

/// The timeout of one metadata request to one broker.
pub(crate) const METADATA_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for one broker before also querying the next.
pub(crate) const METADATA_HEDGE_DELAY: Duration = Duration::from_millis(200);

/// How long the client waits for an unresponsive broker before it switches to another one, if there is one.
pub(crate) const SILENCE_MAX: Duration = Duration::from_millis(800);

/// How long `Admin::overview` waits for slow brokers while some partition's leader has not yet confirmed that it leads.
pub(crate) const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(1);

/// How long `Admin::describe_group` waits for a partition's start and end offsets before it omits them.
pub(crate) const OFFSET_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of concurrent offset lookups: a little below the 256 calls that a broker allows on one connection.
pub(crate) const OFFSET_LOOKUPS_MAX: usize = 240;

/// The most partitions in one offset commit or fetch. It keeps a request within the size limit of a gRPC message.
pub(crate) const OFFSETS_PER_REQUEST: usize = 10_000;

/// How long a group member retries one heartbeat or commit before checking whether its session has expired.
pub(crate) const GROUP_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member tries to leave its group. If it fails, the coordinator removes the member when its session
/// expires.
pub(crate) const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The capacity of the queue from a group consumer to its membership task.
pub(crate) const MEMBER_COMMANDS_MAX: usize = 16;

/// How long a queue consumer's fetch waits for records.
pub(crate) const QUEUE_FETCH_WAIT_MS: u32 = 2000;

/// The most acknowledge requests that await their reply on one stream. Further acknowledgements form the next batch.
pub(crate) const QUEUE_ACKNOWLEDGEMENTS_IN_FLIGHT_MAX: usize = 2;

/// The longest interval between a queue consumer's metadata refreshes.
pub(crate) const QUEUE_METADATA_INTERVAL: Duration = Duration::from_secs(3);

/// The most different errors that wait for the application in a queue consumer.
pub(crate) const QUEUE_ERRORS_MAX: usize = 16;

/// How early a record must arrive, by the client's clock, before a queue consumer warns that its due time was ignored.
pub(crate) const QUEUE_EARLY_MARGIN_MS: i64 = 1000;

/// Kafka's limit on an idempotent producer's batches in flight: brokers remember the last five.
pub(crate) const BATCHES_IN_FLIGHT_MAX: usize = 5;

/// The bytes that each record counts against the producer's limit on in-flight bytes, in addition to its size. This
/// bounds the number of empty records too.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 64;

/// The bytes of keyless records sent to one partition before switching to the next (KIP-794).
pub(crate) const STICKY_BYTES: usize = 32 << 10;

/// The broker's default for `max.message.bytes`, which applies if a topic does not set it.
pub(crate) const MESSAGE_BYTES_DEFAULT: usize = 1 << 20;

/// The longest that a rebalance waits for the application, regardless of the configuration.
pub(crate) const REVOKE_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The delay between a group heartbeat and the next long poll for assignment changes. It prevents a busy loop if the
/// coordinator answers every long poll at once.
pub(crate) const HOLD_PAUSE: Duration = Duration::from_millis(20);

/// The largest response of a table that the client decodes: the brokers' limit of 2 GiB.
pub(crate) const TABLE_RESPONSE_BYTES_MAX: usize = 2 << 30;

/// The time that must remain before the deadline for a table write to be retried. An eighth of the request timeout
/// suffices if that is less.
pub(crate) const TABLE_RETRY_TIME_MIN: Duration = Duration::from_secs(1);

/// How long a table handle uses the address of the table's leader before it looks the leader up again.
pub(crate) const TABLE_LEADER_CACHE_TIME: Duration = Duration::from_secs(30);

/// How long a table handle uses another broker, which forwards its requests, before it looks for the leader again.
pub(crate) const TABLE_FALLBACK_CACHE_TIME: Duration = Duration::from_secs(1);

/// How long a table handle prefers other brokers to one at which a request has failed.
pub(crate) const TABLE_FAILURE_MEMORY: Duration = Duration::from_secs(3);

/// The number of keys in a scan's first page. Even values of the largest size fit in one response then.
pub(crate) const SCAN_FIRST_PAGE_KEYS: u64 = 40;

/// The most keys in one page of a scan.
pub(crate) const SCAN_PAGE_KEYS_MAX: u64 = 10_000;

/// The size that a scan aims at for its later pages, judging by the keys and values of the previous page.
pub(crate) const SCAN_PAGE_BYTES: u64 = 2 << 20;

/// The most leases that one call requests, if each arrives with less than half of its time to live left.
pub(crate) const LEASE_GRANTS_MAX: u32 = 3;

/// The longest wait for one lease renewal before the client tries another broker. Short leases wait less.
pub(crate) const LEASE_RENEWAL_TIMEOUT_MAX: Duration = Duration::from_secs(3);
