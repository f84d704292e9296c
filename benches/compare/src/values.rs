//! The values of the records that the load sends.

use crate::conditions::Codec;
use crate::load::RECORD_BYTES;
use bytes::Bytes;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _};

/// Returns [`POOL_RECORDS`] values back to back: log lines if the producers compress, and otherwise random bytes.
pub fn pool(compression: Option<Codec>) -> Bytes {
    let pool_bytes = POOL_RECORDS * record_bytes(compression);
    let mut pool = Vec::new();
    if compression.is_some() {
        while pool.len() < pool_bytes {
            pool.extend(log_line().bytes());
        }
        pool.truncate(pool_bytes);
    } else {
        pool.resize(pool_bytes, 0);
        rand::rng().fill_bytes(&mut pool);
    }

    pool.into()
}

/// Returns the size of each value. Records have no key.
pub const fn record_bytes(compression: Option<Codec>) -> usize {
    match compression {
        Some(_) => LOG_RECORD_BYTES,
        None => RECORD_BYTES,
    }
}

fn log_line() -> String {
    let mut rng = rand::rng();
    let line = serde_json::json!({
        "time": 1_700_000_000_000 + rng.random_range(0..100_000_u64),
        "level": "INFO",
        "service": SERVICES.choose(&mut rng),
        "message": "request completed",
        "path": format!("/api/v1/orders/{}", rng.random_range(0..100_000)),
        "status": 200,
        "duration_ms": rng.random_range(0..500),
        "trace_id": format!("{:016x}", rng.next_u64()),
    });

    format!("{line}\n")
}

/// The number of distinct values. No batch is large enough to hold one twice.
pub const POOL_RECORDS: usize = 5003;
const LOG_RECORD_BYTES: usize = 200;
const SERVICES: [&str; 4] = ["checkout", "inventory", "payments", "shipping"];
