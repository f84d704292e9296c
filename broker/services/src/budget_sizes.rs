//! The sizes of the broker's memory budgets, and how `--memory` scales them.
//!
//! Each budget has a floor and a default. It gets its floor, and a part of the remaining memory in proportion to the
//! distance between the two.

use crate::host;
use crate::limits;
use raftline_config::{Config, Origin};
use raftline_proto::limits::MESSAGE_BYTES_MAX;

/// The size of each memory budget, in bytes. Most fields size the field of `Budgets` that has the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetSizes {
    pub produce: usize,
    pub(crate) kafka_frames: usize,
    pub(crate) grpc_messages: usize,
    pub(crate) http_bodies: usize,
    pub(crate) redis_commands: usize,
    pub(crate) redis_buffers: usize,
    pub redis_replies: usize,
    pub etcd_responses: usize,
    pub(crate) watch_keys: usize,
    pub read_ahead: usize,
    pub(crate) lists: usize,
    pub(crate) long_lists: usize,
    pub(crate) fetch_lists: usize,
    pub(crate) responses: usize,
    /// The records that were read for consumers and peers, but not yet sent.
    pub reads: usize,
    /// The inbox of each shard.
    pub inbox: usize,
    /// The entries that are not yet written to their segments.
    pub tails: usize,
    /// The keys of etcd and Redis tables.
    pub tables: usize,
    /// The transfers and the cache of the bucket; 0 without a bucket.
    pub bucket: usize,
}

/// The error of a `--memory` that is below the sum of the budgets' floors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "--memory is too small: it allows {given_bytes} bytes, but the budgets need {needed_mib} MiB so that the largest \
     requests still fit. That includes {parts}. Raise --memory to {needed_mib}MiB or more",
    needed_mib = .needed_bytes.div_ceil(MIB)
)]
pub struct MemoryTooSmall {
    given_bytes: usize,
    needed_bytes: usize,
    parts: String,
}

/// A budget's floor and default, in bytes.
type Bounds = (usize, usize);

impl BudgetSizes {
    /// Returns the default sizes, or with `--memory`, sizes whose [total](Self::total) is at most that value.
    ///
    /// # Errors
    /// Fails if `--memory` does not cover the floors and the budgets that other options set.
    pub fn of(config: &Config) -> Result<Self, MemoryTooSmall> {
        let bucket = bucket_bounds(config);
        let table_bytes = config.tables.memory_bytes.map(to_usize);
        let Some(given_bytes) = config.memory_bytes.map(to_usize) else {
            return Ok(Self {
                tables: table_bytes.unwrap_or_else(|| to_usize(default_table_bytes())),
                bucket: bucket.1,
                ..Self::default()
            });
        };

        let tables = table_bytes.map_or(TABLES, |bytes| (bytes, bytes));
        let floors = Self::choose(tables, bucket, |(floor, _)| floor);
        let needed_bytes = floors.total(config);
        let default_bytes = Self::choose(tables, bucket, |(_, default)| default).total(config);
        if given_bytes < needed_bytes {
            return Err(MemoryTooSmall {
                given_bytes,
                needed_bytes,
                parts: floors.configured_parts(config),
            });
        }

        let spare_mib = (given_bytes - needed_bytes) / MIB;
        let range_mib = (default_bytes - needed_bytes).div_ceil(MIB);
        Ok(Self::choose(tables, bucket, |(floor, default)| {
            floor + (default - floor) / MIB * spare_mib / range_mib * MIB
        }))
    }

    /// Returns the sum of the budgets in bytes, with the queues to other brokers, which have a fixed size.
    #[must_use]
    pub fn total(&self, config: &Config) -> usize {
        let sizes = [
            self.produce,
            self.kafka_frames,
            self.grpc_messages,
            self.http_bodies,
            self.redis_commands,
            self.redis_buffers,
            self.redis_replies,
            self.etcd_responses,
            self.watch_keys,
            self.read_ahead,
            self.lists,
            self.long_lists,
            self.fetch_lists,
            // Responses that cannot wait may overdraw their budget by half.
            self.responses * 3 / 2,
            self.reads,
            self.inbox * config.shards as usize,
            self.tails,
            self.tables,
            self.bucket,
            peer_queue_bytes(config),
        ];

        sizes.iter().sum()
    }

    /// Lists the budgets that depend on other options than `--memory`, for a message.
    #[must_use]
    pub fn configured_parts(&self, config: &Config) -> String {
        format!(
            "{} MiB for tables, {} MiB for the bucket, {} MiB for the shards and {} MiB for other brokers",
            self.tables / MIB,
            self.bucket / MIB,
            self.inbox * config.shards as usize / MIB,
            peer_queue_bytes(config) / MIB
        )
    }

    /// Sizes each budget from its bounds.
    ///
    /// A request waits until its whole size is free, so a floor must not be below the largest reservation. Otherwise
    /// that request would wait forever, and so would all requests behind it.
    fn choose(tables: Bounds, bucket: Bounds, size: impl Fn(Bounds) -> usize) -> Self {
        // A longer queue on the write path would only add latency.
        let queue = |bounds: Bounds| size(bounds).min(bounds.1);
        let frame_bytes = limits::KAFKA_FRAMES_SHARE_BYTES;

        Self {
            produce: queue((frame_bytes, limits::PRODUCE_KIBIBYTES_MAX << 10)),
            kafka_frames: size((frame_bytes, limits::KAFKA_FRAME_KIBIBYTES_MAX << 10)),
            grpc_messages: size((MESSAGE_BYTES_MAX, limits::GRPC_MESSAGES_BYTES)),
            http_bodies: size((2 * limits::HTTP_BODY_BYTES_MAX, limits::HTTP_BODIES_BYTES)),
            redis_commands: size((limits::REDIS_INPUT_BYTES_MAX, limits::REDIS_COMMANDS_BYTES)),
            redis_buffers: size((4 * MIB, limits::REDIS_BUFFERS_BYTES)),
            redis_replies: size((8 * MIB, limits::REDIS_REPLIES_KIBIBYTES << 10)),
            etcd_responses: size((4 * MIB, limits::ETCD_RESPONSES_KIBIBYTES << 10)),
            watch_keys: size((4 * MIB, limits::WATCH_KEYS_BYTES)),
            read_ahead: size((8 * MIB, limits::READ_AHEAD_BYTES)),
            lists: size((
                2 * limits::ORDINARY_LISTS_BYTES_MAX,
                limits::ORDINARY_LISTS_BYTES,
            )),
            long_lists: size((limits::LISTS_BYTES_MAX, limits::LONG_LISTS_BYTES)),
            // Fetches that wait long for records may use only the part beyond the largest request.
            fetch_lists: size((
                limits::LISTS_BYTES_MAX + limits::ORDINARY_LISTS_BYTES_MAX,
                limits::FETCH_LISTS_BYTES,
            )),
            responses: size((2 * limits::RESPONSES_SHARE_BYTES, limits::RESPONSES_BYTES)),
            reads: size((16 * MIB, to_usize(limits::READ_BYTES_HELD_MAX))),
            inbox: queue((16 * MIB, limits::INBOX_BYTES_MAX)),
            tails: queue((8 * MIB, to_usize(limits::TAIL_BYTES_MAX))),
            tables: size(tables),
            bucket: size(bucket),
        }
    }
}

impl Default for BudgetSizes {
    fn default() -> Self {
        Self::choose(TABLES, (0, 0), |(_, default)| default)
    }
}

/// Returns the memory for tables without `--table-memory` and `--memory`.
pub(crate) fn default_table_bytes() -> u64 {
    host::usable_memory() / 2
}

/// Returns a warning if `--memory` exceeds the memory of the machine or of the broker's cgroup.
#[must_use]
pub fn excess_warning(config: &Config) -> Option<String> {
    let given_bytes = config.memory_bytes?;
    let usable_bytes = host::usable_memory();
    if given_bytes <= usable_bytes {
        return None;
    }

    Some(format!(
        "--memory allows {} MiB, but this machine or cgroup has only {} MiB, so clients can make the broker run out \
         of memory. Lower --memory to about half of that",
        given_bytes >> 20,
        usable_bytes >> 20
    ))
}

fn peer_queue_bytes(config: &Config) -> usize {
    let other_brokers = config.peers.len().max(COUNTED_BROKERS_MIN) - 1;
    other_brokers * to_usize(limits::PEER_BULK_BYTES_MAX + limits::PEER_CONTROL_BYTES_MAX)
}

fn bucket_bounds(config: &Config) -> Bounds {
    let Some(bucket) = &config.bucket else {
        return (0, 0);
    };

    let bytes = to_usize(bucket.memory_bytes);
    let value = config.values.get("bucket-memory-bytes");
    if value.is_some_and(|value| value.origin == Origin::Default) {
        (BUCKET_BYTES_MIN, bytes)
    } else {
        (bytes, bytes)
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

const MIB: usize = 1 << 20;

/// The bounds that give tables about a third of a large `--memory`.
const TABLES: Bounds = (16 * MIB, 1024 * MIB);

/// The lowest value of `--bucket-memory-bytes`.
const BUCKET_BYTES_MIN: usize = 128 * MIB;

/// The cluster size that is assumed if `--peer` names fewer brokers, since more can join later.
const COUNTED_BROKERS_MIN: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budgets::Budgets;
    use std::sync::Arc;

    /// Returns the configuration of a development broker, which has a bucket.
    fn config(options: &[(&str, &str)]) -> Config {
        let mut all = vec![("dev".to_owned(), "true".to_owned())];
        for (name, value) in options {
            all.push(((*name).to_owned(), (*value).to_owned()));
        }
        raftline_config::from_options(&all).unwrap()
    }

    fn needed_bytes(shards: &str) -> usize {
        let refused = BudgetSizes::of(&config(&[("memory", "1MiB"), ("shards", shards)]));
        refused.unwrap_err().needed_bytes
    }

    #[test]
    fn without_the_option_every_budget_has_its_default() {
        let sizes = BudgetSizes::of(&config(&[("shards", "64")])).unwrap();
        assert_eq!(sizes.kafka_frames, 256 * MIB);
        assert_eq!(sizes.inbox, limits::INBOX_BYTES_MAX);
        assert_eq!(sizes.bucket, 256 * MIB);
        assert_eq!(sizes.tables as u64, host::usable_memory() / 2);
    }

    #[test]
    fn the_budgets_fit_the_memory_and_use_most_of_it() {
        for shards in ["1", "16"] {
            let needed = needed_bytes(shards);
            for bytes in [needed, needed + 1, 2 << 30, 4 << 30, 64 << 30, 1 << 40] {
                let memory = bytes.to_string();
                let config = config(&[("memory", &memory), ("shards", shards)]);
                let total = BudgetSizes::of(&config).unwrap().total(&config);
                assert!(
                    (bytes / 4 * 3..=bytes).contains(&total),
                    "{total} of {bytes}"
                );
            }
        }
    }

    #[test]
    fn the_largest_requests_fit_one_users_share_of_the_floors() {
        let budgets = Budgets::new(BudgetSizes::choose(TABLES, (0, 0), |(floor, _)| floor));
        let user: Arc<str> = "User:a".into();

        for (budget, bytes) in [
            (&budgets.kafka_frames, limits::KAFKA_FRAMES_SHARE_BYTES),
            (&budgets.grpc_messages, MESSAGE_BYTES_MAX),
            (&budgets.http_bodies, limits::HTTP_BODY_BYTES_MAX),
            (&budgets.redis_commands, limits::REDIS_INPUT_BYTES_MAX),
            (&budgets.lists, limits::ORDINARY_LISTS_BYTES_MAX),
            (&budgets.long_lists, limits::LISTS_BYTES_MAX),
            (&budgets.fetch_lists, limits::LISTS_BYTES_MAX),
        ] {
            assert!(budget.try_reserve(Some(&user), bytes).is_some(), "{bytes}");
        }
        assert!(budgets.produce.available_permits() << 10 >= limits::KAFKA_FRAMES_SHARE_BYTES);
    }

    #[test]
    fn too_little_memory_is_refused_with_the_size_that_works() {
        let needed = needed_bytes("1");
        let memory = (needed - 1).to_string();
        let refused = BudgetSizes::of(&config(&[("memory", &memory), ("shards", "1")]));

        let message = refused.unwrap_err().to_string();
        assert!(
            message.contains(&format!("need {} MiB", needed / MIB)),
            "{message}"
        );
        assert!(message.contains("128 MiB for the bucket"), "{message}");
        assert!(message.contains("Raise --memory"), "{message}");
    }

    #[test]
    fn more_memory_than_the_machine_has_gets_a_warning() {
        let mut config = config(&[]);
        assert_eq!(excess_warning(&config), None);

        config.memory_bytes = Some(host::usable_memory());
        assert_eq!(excess_warning(&config), None);

        config.memory_bytes = Some(host::usable_memory() + 1);
        assert!(excess_warning(&config).is_some());
    }

    #[test]
    fn explicit_budgets_keep_their_size_and_count_against_the_memory() {
        let with_memory = |memory: &str| {
            config(&[
                ("memory", memory),
                ("shards", "1"),
                ("table-memory", "2GiB"),
                ("bucket-memory-bytes", "256MiB"),
            ])
        };

        let roomy = with_memory("4GiB");
        let sizes = BudgetSizes::of(&roomy).unwrap();
        assert_eq!((sizes.tables, sizes.bucket), (2 << 30, 256 * MIB));
        assert!(sizes.total(&roomy) <= 4 << 30);
        assert!(BudgetSizes::of(&with_memory("3GiB")).is_err());
    }
}
