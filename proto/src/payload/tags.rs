//! The first byte of each metadata record. The parent module lists their layouts.

pub(super) const TAG_CLUSTER: u8 = 1;
pub(super) const TAG_BROKER: u8 = 2;
pub(super) const TAG_TOPIC_CREATED: u8 = 3;
pub(super) const TAG_TOPIC_DELETED: u8 = 4;
pub(super) const TAG_TOPIC_CONFIGURED: u8 = 5;
pub(super) const TAG_PARTITIONS_ADDED: u8 = 6;
pub(super) const TAG_PRODUCER_IDS: u8 = 7;
pub(super) const TAG_BROKER_WITH_KAFKA: u8 = 8;
pub(super) const TAG_BROKER_WITH_LISTENERS: u8 = 9;
pub(super) const TAG_FEATURE_LEVEL: u8 = 10;
pub(super) const TAG_GROUPS: u8 = 11;
pub(super) const TAG_SCHEMA: u8 = 12;
pub(super) const TAG_SUBJECT_VERSION: u8 = 13;
pub(super) const TAG_SUBJECT_VERSION_REMOVED: u8 = 14;
pub(super) const TAG_SUBJECT_CONFIGURED: u8 = 15;
pub(super) const TAG_SCHEMA_IDS: u8 = 16;
pub(super) const TAG_PARTITION_PLACED: u8 = 17;
pub(super) const TAG_BROKER_REMOVED: u8 = 18;
pub(super) const TAG_COORDINATOR_VOTERS: u8 = 19;
pub(super) const TAG_BROKER_IN_RACK: u8 = 20;
pub(super) const TAG_BROKER_CONFIGURED: u8 = 21;
pub(super) const TAG_PARTITION_EXTENDED: u8 = 22;
pub(super) const TAG_COORDINATOR_RECOVERED: u8 = 23;
pub(super) const TAG_LEADERS_PINNED: u8 = 24;
pub(super) const TAG_ACCESS: u8 = 25;
pub(super) const TAG_GROUP_CONFIGURED: u8 = 26;
