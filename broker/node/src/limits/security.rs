//! Bounds on what strangers can cost, and on what rights, quotas and the audit log keep in memory.

use std::time::Duration;

/// Read from a connection before its client has proved who it is.
pub const UNPROVEN_BYTES_MAX: usize = 128 << 10;
/// Connections of one address to one listener that have proved nothing yet; `--max-connections-per-address` may say otherwise,
pub const UNPROVEN_CONNECTIONS_MAX: u32 = 128;
/// but a broker has to be able to make all of its own at once.
pub const UNPROVEN_CONNECTIONS_MIN: u32 = 16;
/// A request of gRPC that is decoded to see which rights it needs, but for a produce. Decoded it may take forty times as much.
pub const NAMING_REQUEST_BYTES_MAX: usize = 4 << 20;
/// One message of a login; tokens with many groups have some 10 KiB.
pub const LOGIN_MESSAGE_BYTES_MAX: u32 = 48 << 10;
/// Requests of a Kafka client before it is logged in: ApiVersions twice, the handshake, two of SCRAM, and some to spare.
pub const LOGIN_REQUESTS_MAX: u32 = 8;
/// Threads that run PBKDF2 at once.
pub const PASSWORD_LANES: usize = 1;
/// Passwords that are known to be right without PBKDF2.
pub const PASSWORDS_CACHED_MAX: usize = 10_000;
/// Addresses share so many counts of failures, by a hash that they cannot know.
pub const LOGIN_QUEUES: usize = 4096;
/// The first failure of an address is answered after so long, each further one after twice as long,
pub const LOGIN_DELAY_MIN: Duration = Duration::from_millis(100);
/// up to this, which clients still wait for.
pub const LOGIN_DELAY_MAX: Duration = Duration::from_secs(1);
/// After a failure nothing from that address is judged for so long: ten guesses a second, however many connections it has.
pub const LOGIN_PAUSE: Duration = Duration::from_millis(100);
/// So long after the last one.
pub const LOGIN_FAILURES_FORGOTTEN: Duration = Duration::from_secs(60);
/// A login that is not judged by then is told to try again.
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);
/// For how long the native API takes what it gave for an exchange of SCRAM, unless sessions are shorter.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(3600);

/// Certificates, and keys for tokens that are in a file.
pub const FILES_READ_EVERY: Duration = Duration::from_secs(2);
/// Health warns so long before a certificate expires.
pub const CERTIFICATE_WARNING_DAYS: i64 = 14;
/// So long a key that its issuer has withdrawn is still taken.
pub const JWKS_FETCH_EVERY: Duration = Duration::from_secs(300);
/// Strangers cannot have the issuer asked more often.
pub const JWKS_FETCH_PAUSE: Duration = Duration::from_secs(1);
/// From dialling to the last byte.
pub const JWKS_FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Redirects that one download follows.
pub const JWKS_REDIRECTS_MAX: usize = 5;
/// Some thousand keys.
pub const JWKS_BYTES_MAX: usize = 1 << 20;

/// Remembered at a time; when there are more, all are forgotten.
pub const DECISIONS_MAX: usize = 100_000;
/// What a client has not used of a quota is kept for so long: 5 % of ten seconds.
pub const QUOTA_BURST: Duration = Duration::from_millis(500);
/// A client is held up for no longer at a time; what it owes stays.
pub const THROTTLE_MAX: Duration = Duration::from_secs(3600);
/// A Kafka connection that would not be read for longer is closed then. Its client has given up on it.
pub const MUTE_MAX: Duration = Duration::from_secs(60);
/// Clients whose use is counted one by one; those beyond share one count.
pub const QUOTA_BUCKETS_MAX: usize = 100_000;
/// A connection that would wait longer for its rate is closed (KIP-612).
pub const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// Events that wait for the audit topic. Refusals and failures may take a quarter of the places.
pub const AUDIT_QUEUE_MAX: usize = 10_000;
/// Of an event's details; what is longer is cut.
pub const AUDIT_DETAILS_BYTES_MAX: usize = 8 << 10;
/// Events that are appended at once.
pub const AUDIT_BATCH_MAX: usize = 100;
/// The answer to a change waits so long for its event to be committed.
pub const AUDIT_WAIT: Duration = Duration::from_secs(1);
/// So that those come to be written, too, that others have crowded out.
pub const SAME_REFUSAL_EVERY: Duration = Duration::from_secs(600);
/// Written in a minute for one principal at one address.
pub const REFUSALS_OF_ONE_MAX: usize = 10;
/// The same of changes that were allowed, and have failed.
pub const FAILURES_OF_ONE_MAX: usize = 50;
/// Of all together, so many times that are written.
pub const REFUSAL_SHARES: usize = 10;
