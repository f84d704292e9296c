//! The cluster's bucket, and the settings of its backups (docs/internals/tiering.md). In the metadata since feature
//! level 17.

use crate::ids::{NodeId, Term};
use crate::time::Timestamp;
use alloc::collections::{BTreeMap, BTreeSet};
use core::fmt;
use core::time::Duration;

/// The facts about the bucket and the backups on which all brokers must agree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupState {
    /// The id in the bucket's marker. `None` until the cluster has adopted a bucket.
    pub bucket: Option<BucketId>,
    /// The brokers that cannot use the bucket, although others can.
    pub excluded: BTreeSet<NodeId>,
    /// The last known options of each broker that has a bucket.
    pub options: BTreeMap<NodeId, BackupSettings>,
    pub stored: StoredSettings,
    /// When this cluster was restored from a backup. No committed offset counts as older.
    pub restored_at: Option<Timestamp>,
    /// Since feature level 18.
    pub last_id: Option<IssuedId>,
}

/// The id of a backup or a clean-up, which is committed before the bucket gets it. Only a clone of the cluster can
/// therefore have stored a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssuedId {
    pub term: Term,
    pub number: u64,
    /// The unsafe recoveries of the metadata at that time. A later one may have lost higher ids.
    pub recoveries: u64,
}

/// The identity of a bucket. A copy of the bucket has the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BucketId(pub u128);

/// The topics that are backed up, how often, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    /// Whether backups include the topics that leave `raftline.backup` at its default.
    pub all_topics: bool,
    /// With zero, backups are taken only on request.
    pub interval: Duration,
    pub retention: Duration,
}

/// The settings that an operator has stored. Each overrides the option of every broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredSettings {
    pub all_topics: Option<bool>,
    pub interval: Option<Duration>,
    pub retention: Option<Duration>,
}

impl BackupState {
    /// Returns the settings in force. Where the brokers' options differ, the value that keeps the most data applies.
    #[must_use]
    pub fn settings(&self) -> BackupSettings {
        let options = self.options.values().copied();
        let merged = options.reduce(BackupSettings::widest).unwrap_or_default();

        BackupSettings {
            all_topics: self.stored.all_topics.unwrap_or(merged.all_topics),
            interval: self.stored.interval.unwrap_or(merged.interval),
            retention: self.stored.retention.unwrap_or(merged.retention),
        }
    }
}

impl BackupSettings {
    /// Returns the interval, unless backups are taken only on request.
    #[must_use]
    pub fn period(&self) -> Option<Duration> {
        (!self.interval.is_zero()).then_some(self.interval)
    }

    fn widest(self, other: Self) -> Self {
        let periods = self.period().into_iter().chain(other.period());

        Self {
            all_topics: self.all_topics || other.all_topics,
            interval: periods.min().unwrap_or_default(),
            retention: self.retention.max(other.retention),
        }
    }
}

impl Default for BackupSettings {
    /// Returns the defaults of the brokers' options.
    fn default() -> Self {
        Self {
            all_topics: true,
            interval: Duration::from_secs(300),
            retention: Duration::from_secs(2 * 86_400),
        }
    }
}

impl fmt::Display for BucketId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(all_topics: bool, interval: u64, retention: u64) -> BackupSettings {
        BackupSettings {
            all_topics,
            interval: Duration::from_secs(interval),
            retention: Duration::from_secs(retention),
        }
    }

    #[test]
    fn differing_options_keep_the_most_data_until_a_setting_is_stored() {
        let options = [
            settings(false, 0, 10),
            settings(true, 60, 5),
            settings(false, 30, 20),
        ];
        let mut state = BackupState {
            options: (1..).map(NodeId).zip(options).collect(),
            ..BackupState::default()
        };
        assert_eq!(state.settings(), settings(true, 30, 20));

        state.stored.all_topics = Some(false);
        state.stored.interval = Some(Duration::ZERO);
        assert_eq!(state.settings(), settings(false, 0, 20));
    }
}
