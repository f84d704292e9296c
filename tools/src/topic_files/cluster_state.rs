//! Fetches the parts of a cluster that the files name. Nothing else is read, so nothing else needs a permission.

use super::desired::{Desired, normal_value, referenced_subject};
use crate::support::failure::{Code, require};
use crate::support::partitions::destination;
use crate::support::requests::read_all;
use crate::support::snapshot::ensure_formed;
use raftline_client::descriptions::{ConfigEntry, SchemaText, SubjectSettings};
use raftline_client::{Admin, ErrorCode, SchemaName};
use raftline_collections::CollectOrdered;
use raftline_proto::access::{Acl, QuotaEntity, QuotaKind, QuotaRate};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The cluster's side of a comparison with the files.
#[derive(Debug, Default)]
pub(super) struct ClusterState {
    pub(super) topics: HashMap<String, TopicState>,
    /// Each group's own configs.
    pub(super) groups: HashMap<String, BTreeMap<String, String>>,
    pub(super) acls: BTreeSet<Acl>,
    pub(super) quotas: BTreeMap<(QuotaEntity, QuotaKind), QuotaRate>,
    pub(super) subjects: HashMap<String, SubjectState>,
}

/// An existing topic.
#[derive(Debug)]
pub(super) struct TopicState {
    pub(super) partitions: u32,
    pub(super) replicas: u32,
    /// Every config, including those with a default value.
    pub(super) configs: Vec<ConfigEntry>,
    /// The link that copies the topic.
    pub(super) link: Option<String>,
}

/// A subject, which may have no version yet.
#[derive(Clone, Debug, Default)]
pub(super) struct SubjectState {
    pub(super) settings: SubjectSettings,
    /// The versions that are not deleted, in ascending order.
    pub(super) versions: Vec<u32>,
    /// The schemas that the plan needs, by version.
    pub(super) schemas: HashMap<u32, SchemaText>,
}

impl ClusterState {
    pub(super) async fn fetch(admin: &Admin, desired: &Desired) -> anyhow::Result<Self> {
        let metadata = admin.cluster(Vec::new()).await?;
        ensure_formed(&metadata)?;

        let mut state = Self::default();
        let topics = read_all(
            desired
                .topics
                .keys()
                .map(|name| TopicState::fetch(admin, name)),
        )
        .await?;
        for (name, topic) in desired.topics.keys().zip(topics) {
            if let Some(topic) = topic {
                state.topics.insert(name.clone(), topic);
            }
        }

        let groups = read_all(desired.groups.keys().map(|name| admin.group_configs(name))).await?;
        for (name, configs) in desired.groups.keys().zip(groups) {
            let own = configs.into_iter().filter(|config| !config.is_default);
            let own = own.map(|config| (config.name, config.value)).collect_map();
            state.groups.insert(name.clone(), own);
        }

        if !desired.principals.is_empty() {
            let listing = admin.acls().await?;
            state.acls.extend(listing.acls);
        }

        if !desired.quotas.is_empty() {
            for quota in admin.quotas().await? {
                if let Some(rate) = quota.rate {
                    state.quotas.insert((quota.entity, quota.kind), rate);
                }
            }
        }

        if !desired.schemas.is_empty() {
            state.subjects = fetch_subjects(admin, desired).await?;
        }

        Ok(state)
    }
}

impl TopicState {
    /// Describes a topic, or returns `None` if it does not exist.
    pub(super) async fn fetch(admin: &Admin, name: &str) -> anyhow::Result<Option<Self>> {
        let description = match admin.describe_topic(name).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Ok(None);
            }
            result => result?,
        };

        // Without the permission, the broker leaves the configs out. A shorter retention would then go unnoticed.
        require!(
            description
                .configs
                .iter()
                .any(|config| config.name == "retention.ms"),
            Code::NotAuthorized,
            "the configs of topic {name} are hidden: allow this user to describe-configs on the topic"
        );

        let partitions = description.topic.unwrap_or_default().partitions;
        let replicas = partitions
            .first()
            .map_or(0, |first| destination(first).len());
        Ok(Some(Self {
            partitions: u32::try_from(partitions.len())?,
            replicas: u32::try_from(replicas)?,
            configs: description.configs,
            link: description.link,
        }))
    }

    /// Returns the value in effect of every config.
    pub(super) fn values(&self) -> BTreeMap<String, String> {
        self.configs
            .iter()
            .map(|config| (config.name.clone(), config.value.clone()))
            .collect_map()
    }
}

/// Returns whether a file lists the config as `inherited`, and the topic's own value only repeats the cluster's default.
pub(super) fn should_inherit(config: &ConfigEntry, inherited: &BTreeSet<String>) -> bool {
    let normal = |value: &str| normal_value(&config.name, value);
    inherited.contains(&config.name)
        && !config.is_default
        && normal(&config.value) == normal(&config.default_value)
}

/// Fetches every version of the files' subjects, and the versions that they refer to, directly or not.
async fn fetch_subjects(
    admin: &Admin,
    desired: &Desired,
) -> anyhow::Result<HashMap<String, SubjectState>> {
    let mut subjects: HashMap<String, SubjectState> = HashMap::new();
    for subject in admin.subjects("", false).await? {
        subjects.entry(subject.name).or_default().versions = subject.versions;
    }

    let mut needed: Vec<(String, u32)> = Vec::new();
    let settings = read_all(
        desired
            .schemas
            .keys()
            .map(|name| admin.describe_subject(name)),
    )
    .await?;
    for ((name, schema), settings) in desired.schemas.iter().zip(settings) {
        let subject = subjects.entry(name.clone()).or_default();
        subject.settings = settings;

        for version in &subject.versions {
            needed.push((name.clone(), *version));
        }
        for reference in &schema.source.references {
            needed.push((referenced_subject(name, reference), reference.version));
        }
    }

    // Each round fetches the versions that the previous round's schemas refer to.
    while !needed.is_empty() {
        let mut missing = BTreeSet::new();
        for (name, version) in needed.drain(..) {
            let subject = subjects.entry(name.clone()).or_default();
            let version = match version {
                0 => subject.versions.last().copied().unwrap_or(0),
                version => version,
            };
            if version != 0 && !subject.schemas.contains_key(&version) {
                missing.insert((name, version));
            }
        }

        let lookups = missing.iter().map(async |(name, version)| {
            match admin
                .schema(&SchemaName::Version(name.clone(), *version))
                .await
            {
                // The plan reports a missing version, unless the files are about to register it.
                Err(error) if error.code() == Some(ErrorCode::SchemaNotFound) => Ok(None),
                result => result.map(|found| Some(found.schema.unwrap_or_default())),
            }
        });
        let schemas = read_all(lookups).await?;

        for ((name, version), schema) in missing.into_iter().zip(schemas) {
            let Some(schema) = schema else { continue };

            for reference in &schema.references {
                needed.push((referenced_subject(&name, reference), reference.version));
            }
            subjects
                .entry(name)
                .or_default()
                .schemas
                .insert(version, schema);
        }
    }

    Ok(subjects)
}
