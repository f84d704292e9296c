//! Records who set the configs that make the broker write dead letters, so that it writes them with that user's
//! permissions. The author of config `NAME` is stored among the group's configs as `NAME.author`, which no API shows.

use super::{AGE_MAX, COPY_RECORD, DEAD_LETTER_TOPIC, DELIVERY_LIMIT, LOCK_DURATION};
use crate::image::access::UserGroups;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::net::IpAddr;

/// The user who last changed a config, with the groups and the address that they had then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author<'a> {
    pub principal: &'a str,
    pub groups: UserGroups,
    pub address: Option<IpAddr>,
}

impl<'a> Author<'a> {
    /// Returns `None` if the config was never changed, or only while ACLs were off, or only by a release before 0.3.0.
    #[must_use]
    pub fn of(configs: &'a BTreeMap<String, String>, name: &str) -> Option<Self> {
        let (groups, rest) = UserGroups::split_from(configs.get(&author_key(name))?);
        let (address, principal) = rest.split_once(' ')?;

        Some(Self {
            principal,
            groups,
            address: address.parse().ok(),
        })
    }

    /// Returns the value of [`AUTHOR`].
    #[must_use]
    pub fn encode(&self) -> String {
        let user = match self.address {
            Some(address) => format!("{address} {}", self.principal),
            None => format!("- {}", self.principal),
        };

        self.groups.prepend_to(&user)
    }
}

/// Updates the authors in `configs`, to which `changes` were applied.
pub(super) fn record(
    configs: &mut BTreeMap<String, String>,
    changes: &BTreeMap<String, Option<String>>,
) {
    let author = changes.get(AUTHOR).and_then(Option::as_ref);
    for name in DEAD_LETTER_CONFIGS {
        let key = author_key(name);
        // A reset has an author too, because the dead letters that the old value caused may not be written yet.
        if changes.contains_key(name) && (configs.contains_key(name) || configs.contains_key(&key))
        {
            match author {
                Some(author) => configs.insert(key, author.clone()),
                None => configs.remove(&key),
            };
        }
    }

    if configs.keys().all(|name| is_author(name)) {
        configs.clear();
    }
}

/// Returns whether a name is reserved for authors.
#[must_use]
pub fn is_author(name: &str) -> bool {
    name.ends_with(SUFFIX)
}

fn author_key(name: &str) -> String {
    format!("{name}{SUFFIX}")
}

const SUFFIX: &str = ".author";

/// The name under which a broker adds the author to the changes that it sends to the controller.
pub const AUTHOR: &str = "raftline.author";

/// The configs that decide which records are copied to which dead-letter topic.
pub const DEAD_LETTER_CONFIGS: [&str; 5] = [
    DEAD_LETTER_TOPIC.name,
    COPY_RECORD.name,
    AGE_MAX.name,
    DELIVERY_LIMIT.name,
    LOCK_DURATION.name,
];
