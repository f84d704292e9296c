//! The cluster's links, and the ACLs and quotas that they created.

use super::access::Access;
use super::{MetadataImage, TopicImage};
use crate::topic_configs::links::is_read_only;
use crate::types::LinkedTopic;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use raftline_collections::Order;
use raftline_proto::access::{AccessRecord, Acl, Permission, QuotaEntity, QuotaKind};
use raftline_proto::links::{LinkChange, LinkPhase, LinkRecord, TopicRestore};
use rpds::RedBlackTreeMapSync;

/// All links. Clones share their common structure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links {
    by_name: RedBlackTreeMapSync<String, Arc<LinkRecord>>,
    /// The link that created an ACL or a quota. Invariant: both exist.
    owners: RedBlackTreeMapSync<AccessKey, String>,
}

impl Links {
    /// Looks up a link by name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Arc<LinkRecord>> {
        self.by_name.get(name)
    }

    /// Returns all links, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<LinkRecord>> {
        self.by_name.values()
    }

    /// Returns the number of links.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_name.size()
    }

    /// Returns true if there are no links.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Adds a link, or replaces the link of the same name.
    pub fn insert(&mut self, link: Arc<LinkRecord>) {
        self.by_name.insert_mut(link.name.clone(), link);
    }

    /// Returns these links with every active one paused.
    #[must_use]
    pub fn paused(&self) -> Self {
        let mut links = self.clone();
        for link in self.iter().filter(|link| link.phase == LinkPhase::Active) {
            links.insert(Arc::new(LinkRecord {
                phase: LinkPhase::Paused,
                ..LinkRecord::clone(link)
            }));
        }

        links
    }

    /// Removes a link. Its ACLs and quotas become local ones.
    pub(crate) fn remove(&mut self, name: &str) {
        let owned: Vec<AccessKey> = self.owned_by(name).cloned().collect();
        for key in &owned {
            self.owners.remove_mut(key);
        }

        self.by_name.remove_mut(name);
    }

    /// Records which link made a change. An operator's change (`None`) makes the ACL or quota local.
    pub(crate) fn note_access(&mut self, change: &AccessRecord, link: Option<&str>) {
        let Some(key) = AccessKey::of(change) else {
            return;
        };

        match link.filter(|_| *change != key.deletion()) {
            Some(link) => self.owners.insert_mut(key, link.into()),
            None => _ = self.owners.remove_mut(&key),
        }
    }

    /// Returns the link that created the ACL or quota which `change` concerns.
    #[must_use]
    pub fn owner(&self, change: &AccessRecord) -> Option<&str> {
        let owner = self.owners.get(&AccessKey::of(change)?)?;
        Some(owner.as_str())
    }

    /// Returns the records that rebuild the links, once `access` is restored.
    pub(crate) fn records(&self, access: &Access) -> impl Iterator<Item = LinkChange> {
        let owned = self
            .owners
            .iter()
            .map(move |(key, link)| LinkChange::Access {
                link: link.clone(),
                change: key.state(access).into(),
            });

        self.iter().cloned().map(LinkChange::Set).chain(owned)
    }

    fn owned_by(&self, link: &str) -> impl Iterator<Item = &AccessKey> {
        self.owners
            .iter()
            .filter(move |(_, owner)| owner.as_str() == link)
            .map(|(key, _)| key)
    }
}

/// Returns the changes that make a link's ACLs and quotas equal to `source`, which must list all that the link copies.
///
/// Restrictions come first, so that a new ALLOW never applies without its DENY if the list is sent in parts.
#[must_use]
pub fn access_changes(
    image: &MetadataImage,
    link: &LinkRecord,
    source: impl IntoIterator<Item = AccessRecord>,
) -> Vec<AccessRecord> {
    let mut wanted = BTreeMap::new();
    for key in image.links.owned_by(&link.name) {
        wanted.insert(key.clone(), key.deletion());
    }
    for record in source {
        if let Some(key) = AccessKey::of(&record) {
            wanted.insert(key, record);
        }
    }

    let mut changes: Vec<AccessRecord> = wanted
        .into_values()
        .filter(|change| takes_effect(image, link, change))
        .collect();

    changes.order_by_key(|change| match change {
        AccessRecord::AclCreated(acl) => acl.permission == Permission::Allow,
        AccessRecord::AclDeleted(acl) => acl.permission != Permission::Allow,
        AccessRecord::Credential { .. } | AccessRecord::Quota { .. } => false,
    });
    changes
}

/// Returns whether `link` may make this change, and has not made it yet.
pub(crate) fn takes_effect(
    image: &MetadataImage,
    link: &LinkRecord,
    change: &AccessRecord,
) -> bool {
    let Some(key) = AccessKey::of(change) else {
        return false;
    };
    let is_copied = match key {
        AccessKey::Acl(_) => link.copies_acls,
        AccessKey::Quota(..) => link.copies_quotas,
    };

    let state = key.state(&image.access);
    let is_owned = image.links.owners.get(&key) == Some(&link.name);
    is_copied && state != *change && (is_owned || state == key.deletion())
}

/// The identity of an ACL or a quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AccessKey {
    Acl(Acl),
    Quota(QuotaEntity, QuotaKind),
}

impl AccessKey {
    fn of(change: &AccessRecord) -> Option<Self> {
        match change {
            AccessRecord::AclCreated(acl) | AccessRecord::AclDeleted(acl) => {
                Some(Self::Acl(acl.clone()))
            }
            AccessRecord::Quota { entity, kind, .. } => Some(Self::Quota(entity.clone(), *kind)),
            AccessRecord::Credential { .. } => None,
        }
    }

    fn deletion(&self) -> AccessRecord {
        match self.clone() {
            Self::Acl(acl) => AccessRecord::AclDeleted(acl),
            Self::Quota(entity, kind) => AccessRecord::Quota {
                entity,
                kind,
                rate: None,
            },
        }
    }

    /// Returns the change that leads to this key's current state.
    fn state(&self, access: &Access) -> AccessRecord {
        match self.clone() {
            Self::Acl(acl) if access.acls.contains(&acl) => AccessRecord::AclCreated(acl),
            Self::Acl(acl) => AccessRecord::AclDeleted(acl),
            Self::Quota(entity, kind) => {
                let rate = access.quotas.get(&(entity.clone(), kind)).copied();
                AccessRecord::Quota { entity, kind, rate }
            }
        }
    }
}

impl TopicImage {
    /// Returns whether the topic is read-only because of a link or a restore.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_read_only())
    }

    /// Returns the restore that is still filling the topic.
    #[must_use]
    pub fn running_restore(&self) -> Option<&TopicRestore> {
        self.link
            .as_ref()
            .filter(|link| link.is_read_only())?
            .restore
            .as_deref()
    }

    /// Returns the name of the link that makes the topic read-only.
    #[must_use]
    pub fn linked_by(&self) -> Option<&str> {
        let link = self.link.as_deref().filter(|link| link.restore.is_none())?;
        link.is_read_only().then_some(link.link.as_str())
    }

    /// Returns the topic's identity in link commands.
    #[must_use]
    pub fn linked_topic(&self) -> LinkedTopic {
        LinkedTopic {
            id: self.id,
            generation: self.link.as_ref().map_or(0, |link| link.generation),
        }
    }

    /// Returns whether a link or `raftline.read.only` forbids local writes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.is_linked() || is_read_only(&self.configs)
    }

    /// Returns the reason why the topic is read-only, if it is.
    #[must_use]
    pub fn write_fence(&self) -> Option<WriteFence> {
        self.is_read_only().then(|| WriteFence {
            topic: self.name.clone(),
            link: self.linked_by().map(String::from),
            is_restoring: self.running_restore().is_some(),
        })
    }
}

/// The reason why a topic rejects local writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteFence {
    pub topic: String,
    /// The link that copies the topic. `None` if the cause is a restore or `raftline.read.only`.
    pub link: Option<String>,
    pub is_restoring: bool,
}

impl fmt::Display for WriteFence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = &self.topic;
        match &self.link {
            Some(link) => write!(
                formatter,
                "topic {topic} is read-only, because link {link} copies it from another cluster. Use that \
                 cluster, or run `raftline link promote {link}`"
            ),
            None if self.is_restoring => write!(
                formatter,
                "topic {topic} is read-only, because it is being restored from a backup. Wait for \
                 the restore, or delete the topic to cancel it"
            ),
            None => write!(
                formatter,
                "topic {topic} is read-only, because its config raftline.read.only is true. To allow \
                 writes, set that config to false"
            ),
        }
    }
}
