//! The bounds on the time and memory that a source can make the client use.

use std::time::Duration;

/// The time for DNS, TCP, TLS, the login and the check of the cluster id together.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time after which the next bootstrap address is tried beside one that has not answered.
pub(crate) const CONNECT_STAGGER: Duration = Duration::from_millis(500);

/// The time for a request and its response, excluding the wait of a fetch.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The most by which a source's quota extends the timeout of the next fetch, or delays a request to its registry.
pub(crate) const THROTTLE_MAX: Duration = Duration::from_secs(300);

/// The longest lifetime of a SASL session or a token that the client relies on.
pub(crate) const SESSION_MAX: Duration = Duration::from_secs(24 * 3600);

/// The time for a request to a token server, including the connection.
pub(crate) const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest response of a token server.
pub(crate) const TOKEN_RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The time for which logins fail without a further request, after a token server has failed.
pub(crate) const TOKEN_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The assumed lifetime of a token whose server states none.
pub(crate) const TOKEN_LIFETIME_DEFAULT: Duration = Duration::from_secs(60);

/// The age at which a token is replaced if the source rejects it. Token servers limit, or bill, the tokens of a client.
pub(crate) const REJECTED_TOKEN_LIFETIME: Duration = Duration::from_secs(30);

/// The attempts to reach a leader or coordinator within one call.
pub(crate) const ATTEMPTS_MAX: u32 = 3;

/// The pause between those attempts.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The largest response other than a fetch's.
pub(crate) const FRAME_BYTES_MAX: usize = 16 << 20;

/// The memory for the frames and decoded responses of one call, over all brokers.
pub(crate) const CALL_BYTES_MAX: usize = 64 << 20;

/// The same for opening a connection.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 1 << 20;

/// The space in a fetch response for aborted transactions and the fields outside the partitions.
pub(crate) const FETCH_HEADER_BYTES: usize = 1 << 20;

/// The space in a fetch response for one partition's fields, including its topic's name.
pub(crate) const FETCH_PARTITION_BYTES: usize = 512;

/// The assumed overhead of one heap allocation.
pub(crate) const ALLOCATION_BYTES: usize = 32;

/// The most brokers of a source.
pub(crate) const BROKERS_MAX: usize = 1024;

/// The longest host name of a broker.
pub(crate) const HOST_BYTES_MAX: usize = 255;

/// The most brokers that one call asks at the same time.
pub(crate) const BROKERS_AT_ONCE: usize = 16;

/// The most unused connections that a source keeps open.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 64;

/// The most partitions in one request. Further requests follow without waiting for its response.
pub(crate) const REQUEST_PARTITIONS_MAX: usize = 10_000;

/// The same for groups and config resources, whose responses are larger.
pub(crate) const REQUEST_NAMES_MAX: usize = 250;

/// The largest response of a schema registry.
pub(crate) const REGISTRY_BYTES_MAX: usize = 8 << 20;

/// The attempts to send one request to a registry that refuses it as busy.
pub(crate) const REGISTRY_ATTEMPTS_MAX: u32 = 5;

/// The shortest pause after such a refusal. It also applies if `Retry-After` is missing or is a date.
pub(crate) const REGISTRY_PAUSE_MIN: Duration = Duration::from_secs(1);

/// The shortest time between two requests to a registry that has refused one. Confluent Cloud allows 75 per second.
pub(crate) const REGISTRY_SPACING_MIN: Duration = Duration::from_millis(20);

/// The longest such time, which repeated refusals reach.
pub(crate) const REGISTRY_SPACING_MAX: Duration = Duration::from_secs(1);
