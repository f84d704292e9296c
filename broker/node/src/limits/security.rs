//! Limits on the cost of unauthenticated clients, and on the memory for ACLs, quotas and the audit log.

use std::time::Duration;

/// The maximum bytes read from a connection before it has authenticated.
pub const UNPROVEN_BYTES_MAX: usize = 128 << 10;
/// The default limit on unauthenticated connections per address and listener. `--max-connections-per-address` overrides
/// it.
pub const UNPROVEN_CONNECTIONS_MAX: u32 = 128;
/// The lowest value of that limit. A broker must be able to open all of its own connections at once.
pub const UNPROVEN_CONNECTIONS_MIN: u32 = 16;
/// The maximum size of a gRPC request, other than a produce, that must be decoded to be authorised. Decoding can take
/// forty times this memory.
pub const NAMING_REQUEST_BYTES_MAX: usize = 4 << 20;
/// The maximum size of one authentication message. Tokens with many groups have about 10 KiB.
pub const LOGIN_MESSAGE_BYTES_MAX: u32 = 48 << 10;
/// The maximum Kafka requests before authentication: two ApiVersions, the handshake, two SCRAM steps, and some spare.
pub const LOGIN_REQUESTS_MAX: u32 = 8;
/// The number of threads that run PBKDF2 concurrently.
pub const PASSWORD_LANES: usize = 1;
/// The maximum verified passwords that are cached to avoid PBKDF2.
pub const PASSWORDS_CACHED_MAX: usize = 10_000;
/// The number of login failure counters. Addresses share them through a hash that clients cannot predict.
pub const LOGIN_QUEUES: usize = 4096;
/// The response delay after an address's first failed login. It doubles with each further failure.
pub const LOGIN_DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest such delay, which is still within clients' timeouts.
pub const LOGIN_DELAY_MAX: Duration = Duration::from_secs(1);
/// The pause after a failure before the address's next login is checked. This allows ten guesses per second, however
/// many connections the address has.
pub const LOGIN_PAUSE: Duration = Duration::from_millis(100);
/// How long after its last failure an address's failure count is reset.
pub const LOGIN_FAILURES_FORGOTTEN: Duration = Duration::from_secs(60);
/// A login that has waited this long to be checked gets a retriable error.
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the native API accepts the ticket that it issued after a SCRAM exchange, unless the session limit is
/// shorter.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(3600);

/// How often certificate files and JWKS files are reread.
pub const FILES_READ_EVERY: Duration = Duration::from_secs(2);
/// The number of days before a certificate's expiry at which the health check warns.
pub const CERTIFICATE_WARNING_DAYS: i64 = 14;
/// How often the JWKS is downloaded. A key that its issuer has withdrawn is accepted for up to this long.
pub const JWKS_FETCH_EVERY: Duration = Duration::from_secs(300);
/// The minimum time between JWKS downloads, so that unauthenticated clients cannot flood the issuer.
pub const JWKS_FETCH_PAUSE: Duration = Duration::from_secs(1);
/// The timeout of a JWKS download, from connecting to the last byte.
pub const JWKS_FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum redirects that one download follows.
pub const JWKS_REDIRECTS_MAX: usize = 5;
/// The maximum size of a JWKS, enough for a few thousand keys.
pub const JWKS_BYTES_MAX: usize = 1 << 20;

/// The maximum cached authorisation decisions. A full cache is cleared.
pub const DECISIONS_MAX: usize = 100_000;
/// How much unused quota a client can save up, as time at its rate: 5 % of ten seconds.
pub const QUOTA_BURST: Duration = Duration::from_millis(500);
/// The longest single throttle of a client. Its remaining debt is kept.
pub const THROTTLE_MAX: Duration = Duration::from_secs(3600);
/// A Kafka connection that would stay muted for longer is closed after this time, since its client has timed out.
pub const MUTE_MAX: Duration = Duration::from_secs(60);
/// The maximum clients whose quota usage is tracked individually. Further clients share one bucket.
pub const QUOTA_BUCKETS_MAX: usize = 100_000;
/// A connection that the connection rate limit would delay for longer is closed (KIP-612).
pub const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// The maximum events queued for the audit topic. Denials and failures may take a quarter of the queue.
pub const AUDIT_QUEUE_MAX: usize = 10_000;
/// The size at which an audit event's details are truncated.
pub const AUDIT_DETAILS_BYTES_MAX: usize = 8 << 10;
/// The maximum audit events in one append.
pub const AUDIT_BATCH_MAX: usize = 100;
/// How long the response to a change waits for its audit event to commit.
pub const AUDIT_WAIT: Duration = Duration::from_secs(1);
/// The minimum time between identical denials in the audit log, so that repeats cannot crowd out other denials.
pub const SAME_REFUSAL_EVERY: Duration = Duration::from_secs(600);
/// The maximum denials audited per minute for one principal at one address.
pub const REFUSALS_OF_ONE_MAX: usize = 10;
/// The same limit for changes that were allowed but failed.
pub const FAILURES_OF_ONE_MAX: usize = 50;
/// The limit for all clients together, as a multiple of the limit for one.
pub const REFUSAL_SHARES: usize = 10;
