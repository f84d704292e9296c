//! The group coordinator's configuration and limits. Each limit names the Kafka error returned for exceeding it.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::fmt;
use core::time::Duration;
use raftline_machines::limits::SNAPSHOT_AFTER;
use raftline_machines::machine::RuntimeConfig;
use raftline_shard::controller::group_configs::{
    CONSUMER_HEARTBEAT_INTERVAL, CONSUMER_SESSION_TIMEOUT, own_duration,
};
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::CLUSTER_PARTITIONS_MAX;
use raftline_shard::topic_configs::ConfigKey;

/// The operator's settings. Each field names the equivalent Kafka config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsConfig {
    /// `group.max.size`: the most members of a group, capped at [`MEMBERS_MAX`]. Error: `GROUP_MAX_SIZE_REACHED`.
    pub members_max: usize,
    /// `group.min.session.timeout.ms`. Error: `INVALID_SESSION_TIMEOUT`.
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`. Error: `INVALID_SESSION_TIMEOUT`.
    pub session_timeout_max: Duration,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members before its first generation.
    pub initial_rebalance_delay: Duration,
    /// `offset.metadata.max.bytes`. Error: `OFFSET_METADATA_TOO_LARGE`.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`: how long the offsets of an empty group or of an unsubscribed topic are kept.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`: how often expired offsets are deleted.
    pub offsets_check_interval: Duration,
    /// `offsets.commit.timeout.ms`: how long a response may wait for its records to commit. Error:
    /// `COORDINATOR_NOT_AVAILABLE`.
    pub commit_timeout: Duration,
    /// `group.consumer.session.timeout.ms`, for KIP-848 members.
    pub consumer_session_timeout: Duration,
    /// `group.consumer.heartbeat.interval.ms`, which is sent to KIP-848 members.
    pub consumer_heartbeat_interval: Duration,
    /// The minimum number of log records between two snapshots of the coordinator's state; see [`SNAPSHOT_AFTER`]. Not
    /// a Kafka config.
    pub snapshot_after: u64,
    /// `group.consumer.migration.policy`: the directions in which a group with members may change protocol.
    pub migration: MigrationPolicy,
    /// Whether ACLs are enforced, so that each heartbeat carries the topics that its member may see. Not a Kafka
    /// config.
    pub filters_topics: bool,
    /// The source of the configs that single groups have set, and of the topics' links. Not a Kafka config.
    pub group_configs: Option<MetadataSource>,
}

/// A function that returns the current metadata.
#[derive(Clone)]
pub struct MetadataSource(pub Arc<dyn Fn() -> Arc<MetadataImage> + Send + Sync>);

impl fmt::Debug for MetadataSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("MetadataSource")
    }
}

impl PartialEq for MetadataSource {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for MetadataSource {}

/// The directions in which a group may change protocol while it has members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// A group with members never changes protocol.
    Disabled,
    /// A classic group becomes a KIP-848 group when a KIP-848 consumer joins.
    Upgrade,
    /// A KIP-848 group becomes a classic group when only classic members remain.
    Downgrade,
    /// Both upgrades and downgrades are allowed.
    Bidirectional,
}

impl MigrationPolicy {
    /// Every policy, with its name in Kafka's config.
    pub const ALL: [(&'static str, Self); 4] = [
        ("bidirectional", Self::Bidirectional),
        ("upgrade", Self::Upgrade),
        ("downgrade", Self::Downgrade),
        ("disabled", Self::Disabled),
    ];

    /// Returns whether a classic group may become a KIP-848 group.
    #[must_use]
    pub const fn upgrades(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    /// Returns whether a KIP-848 group may become a classic group.
    #[must_use]
    pub const fn downgrades(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }

    /// Returns the policy as Kafka's config spells it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Bidirectional => "bidirectional",
        }
    }
}

impl GroupsConfig {
    /// Returns the settings for the runtime that writes the coordinator's log. The append timeout is shorter than the
    /// commit timeout. A stuck append is therefore rolled back first, and its requests do not time out with an unknown
    /// outcome.
    #[must_use]
    pub fn runtime_config(&self) -> RuntimeConfig {
        RuntimeConfig {
            append_timeout: self.commit_timeout * 4 / 5,
            snapshot_after: self.snapshot_after,
        }
    }

    /// Returns the session timeout of a group's KIP-848 members.
    #[must_use]
    pub fn session_timeout_of(&self, group: &str) -> Duration {
        self.own_duration(group, &CONSUMER_SESSION_TIMEOUT)
            .unwrap_or(self.consumer_session_timeout)
    }

    /// Returns the heartbeat interval of a group's KIP-848 members. It is capped, because a group may override only one of
    /// the two times.
    #[must_use]
    pub fn heartbeat_interval_of(&self, group: &str) -> Duration {
        self.own_duration(group, &CONSUMER_HEARTBEAT_INTERVAL)
            .unwrap_or(self.consumer_heartbeat_interval)
            .min(self.session_timeout_of(group) / 2)
    }

    /// Returns the group configs whose built-in defaults these settings replace.
    #[must_use]
    pub fn group_defaults(&self) -> BTreeMap<String, String> {
        let times = [
            (&CONSUMER_SESSION_TIMEOUT, self.consumer_session_timeout),
            (
                &CONSUMER_HEARTBEAT_INTERVAL,
                self.consumer_heartbeat_interval,
            ),
        ];

        let mut defaults = BTreeMap::new();
        for (key, time) in times {
            let value = time.as_millis().to_string();
            if value != key.default_for(&BTreeMap::new(), 1) {
                defaults.insert(key.name.into(), value);
            }
        }
        defaults
    }

    /// Returns the cluster's feature level, or 0 if it is unknown.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.group_configs
            .as_ref()
            .map_or(0, |source| source.0().feature_level)
    }

    fn own_duration(&self, group: &str, key: &ConfigKey) -> Option<Duration> {
        let image = self.group_configs.as_ref()?.0();
        own_duration(image.group_configs.get(group)?, key)
    }
}

impl Default for GroupsConfig {
    fn default() -> Self {
        Self {
            members_max: 1_000,
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(30 * 60),
            initial_rebalance_delay: Duration::from_secs(3),
            offset_metadata_bytes_max: 4_096,
            offsets_retention: Duration::from_secs(7 * 24 * 60 * 60),
            offsets_check_interval: Duration::from_secs(10 * 60),
            commit_timeout: Duration::from_secs(5),
            consumer_session_timeout: Duration::from_secs(45),
            consumer_heartbeat_interval: Duration::from_secs(5),
            snapshot_after: SNAPSHOT_AFTER,
            migration: MigrationPolicy::Bidirectional,
            filters_topics: false,
            group_configs: None,
        }
    }
}

/// The most consumer groups in one partition of `__consumer_offsets`. Error: `GROUP_MAX_SIZE_REACHED` for a joining
/// member, and `INVALID_COMMIT_OFFSET_SIZE` for an offset commit from a client that is not a member.
pub const GROUPS_MAX: usize = 20_000;

/// The most offsets that are corrected or stamped in one step.
pub const REVIEWED_OFFSETS_MAX: usize = 10_000;

/// The pause between two such steps.
pub const REVIEW_PAUSE: Duration = Duration::from_millis(200);

/// The most members of one group, regardless of the configuration.
pub const MEMBERS_MAX: usize = 4_096;

/// The most unused member ids that one group has issued with `MEMBER_ID_REQUIRED`. Error: `GROUP_MAX_SIZE_REACHED`.
pub const PENDING_MEMBERS_MAX: usize = MEMBERS_MAX;

/// The longest group, instance or client id, host, or protocol name. Error: `INVALID_GROUP_ID` for a group id, and
/// otherwise `INVALID_REQUEST`.
pub const NAME_BYTES_MAX: usize = 1_024;

/// The longest member id: a client id or instance id, a dash, and a UUID of 36 characters.
pub const MEMBER_ID_BYTES_MAX: usize = NAME_BYTES_MAX + 37;

/// The most protocols that one member offers. Error: `INVALID_REQUEST`.
pub const PROTOCOLS_MAX: usize = 32;

/// The largest total size of one member's protocol names and metadata. Error: `INVALID_REQUEST`.
pub const MEMBER_BYTES_MAX: usize = 1 << 20;

/// The size limit for a classic group's total member metadata, and separately for its total assignments. It keeps the
/// group's record small enough for one log entry. Error: `GROUP_MAX_SIZE_REACHED` for JoinGroup, and
/// `UNKNOWN_SERVER_ERROR` for SyncGroup.
pub const GROUP_BYTES_MAX: usize = 4 << 20;

/// The most partitions in one request for offsets. Error: `INVALID_REQUEST`.
pub const REQUEST_PARTITIONS_MAX: usize = CLUSTER_PARTITIONS_MAX;

/// The most partitions that one OffsetFetch repeats. Error: `INVALID_REQUEST`.
pub const REPEATED_PARTITIONS_MAX: usize = 10_000;

/// The feature level from which an offset keeps the retention time of its commit.
pub const OFFSET_RETENTION_LEVEL: u32 = 18;

/// The most committed offsets of one group. Error: `INVALID_COMMIT_OFFSET_SIZE`.
pub const GROUP_OFFSETS_MAX: usize = CLUSTER_PARTITIONS_MAX;

/// The longest metadata string of a committed offset, regardless of the configuration.
pub const OFFSET_METADATA_BYTES_MAX: usize = 32_767;

/// The most members in one LeaveGroup. Error: `INVALID_REQUEST`.
pub const LEAVING_MAX: usize = MEMBERS_MAX;

/// The largest size of the topics that a KIP-848 member subscribes to by name. It keeps the member's records small
/// enough for one log entry. Error: `INVALID_REQUEST`.
pub const SUBSCRIPTION_BYTES_MAX: usize = 3 << 20;

/// The size that each topic of a subscription has besides its name.
pub const SUBSCRIBED_TOPIC_BYTES: usize = 32;

/// The most topics that fit [`SUBSCRIPTION_BYTES_MAX`].
pub const SUBSCRIBED_TOPICS_MAX: usize = SUBSCRIPTION_BYTES_MAX / SUBSCRIBED_TOPIC_BYTES;

/// The feature level from which a subscription may name more than [`SHORT_SUBSCRIPTION_TOPICS_MAX`] topics.
pub const LONG_SUBSCRIPTIONS_LEVEL: u32 = 18;

/// The most topics in a subscription that a broker of an earlier release can load.
pub const SHORT_SUBSCRIPTION_TOPICS_MAX: usize = 2_000;

/// The most topics that one regular expression subscribes to. Error: `INVALID_REGULAR_EXPRESSION`.
pub const MATCHED_TOPICS_MAX: usize = 10_000;

/// The most topics in which a KIP-848 member owns partitions. Error: `INVALID_REQUEST`.
pub const ASSIGNED_TOPICS_MAX: usize = SUBSCRIBED_TOPICS_MAX + MATCHED_TOPICS_MAX;

/// The longest regular expression. Error: `INVALID_REGULAR_EXPRESSION`.
pub const EXPRESSION_BYTES_MAX: usize = 2_048;

/// The deepest nesting in a regular expression. Error: `INVALID_REGULAR_EXPRESSION`.
pub const EXPRESSION_NESTING_MAX: u32 = 100;

/// The maximum size of one compiled regular expression. Error: `INVALID_REGULAR_EXPRESSION`.
pub const EXPRESSION_AUTOMATON_BYTES_MAX: usize = 1 << 20;

/// The most distinct regular expressions across all groups. Error: `GROUP_MAX_SIZE_REACHED`.
pub const EXPRESSIONS_MAX: usize = 1_000;

/// The memory limit for the compiled regular expressions of all groups. Error: `GROUP_MAX_SIZE_REACHED`. Memory that
/// they leave unused caches the matching topic names.
pub const EXPRESSIONS_BYTES_MAX: usize = 16 << 20;

/// The maximum number of different sets of client permissions for which one regular expression's matching topics are
/// cached.
pub const CACHED_FILTERS_MAX: usize = 8;

/// The most partitions of one topic that a KIP-848 member owns. Error: `INVALID_REQUEST`.
pub const ASSIGNED_PARTITIONS_MAX: usize = 200_000;

/// The most responses that wait for a commit. Error: `COORDINATOR_LOAD_IN_PROGRESS`, which clients retry.
pub const COMMIT_WAITERS_MAX: usize = 65_536;

/// The most records that one expiry pass writes for empty groups, and the most for groups with members. The rest is
/// left for the next pass.
pub const EXPIRED_RECORDS_MAX: usize = 1_000;

/// The most groups whose offsets one expiry pass compares with their subscriptions.
pub const COMPARED_GROUPS_MAX: usize = 1_000;

/// The number of offsets after which an expiry pass compares no further group with its subscription.
pub const COMPARED_OFFSETS_MAX: usize = 100_000;

/// How long a consumer group waits after a rejected append before it retries work such as removing an expired member or
/// reacting to a topic change.
pub const ROLLBACK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The longest time that a new member's JoinGroup may wait, like Kafka's `NewMemberJoinTimeoutMs`. After that, the
/// member is removed and a retry counts as a new member.
pub const NEW_MEMBER_JOIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The longest rebalance timeout. Larger values are reduced to this one.
pub const REBALANCE_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const _: () = assert!(
    2 * GROUP_BYTES_MAX + (1 << 20) < raftline_proto::limits::ENTRY_PAYLOAD_BYTES_MAX as usize,
    "the largest consumer group record must fit in one log entry"
);
const _: () = assert!(MEMBER_BYTES_MAX <= GROUP_BYTES_MAX);
const _: () = assert!(
    4 * EXPRESSION_AUTOMATON_BYTES_MAX <= EXPRESSIONS_BYTES_MAX,
    "the cache must hold four of the largest automata"
);

/// The heartbeat interval while partitions move between members. It is short because each step needs a heartbeat.
pub const RECONCILING_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// A KIP-848 group with this many members computes its target assignment at most once in [`ASSIGNMENT_INTERVAL`]. Each
/// computation visits all members, so one for each join would take quadratic time.
pub const LARGE_GROUP_MEMBERS: usize = 32;

/// The shortest time between two target assignments of a large group.
pub const ASSIGNMENT_INTERVAL: Duration = RECONCILING_HEARTBEAT_INTERVAL;

/// The most offsets that open transactions have pending in one partition of `__consumer_offsets`. Error:
/// `INVALID_COMMIT_OFFSET_SIZE`.
pub const PENDING_OFFSETS_MAX: usize = 200_000;

/// The number of producers whose last marker a leader remembers. At the limit it forgets all, and the transactional
/// commits that are being verified at that moment fail with a retriable error.
pub const MARKERS_REMEMBERED: usize = 65_536;
