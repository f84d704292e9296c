//! Names, lists and creates the groups of one store.

use crate::Options;
use crate::machine::RegionMachine;
use crate::state::RegionId;
use raftline_embed::{Catalog, Error, Group};
use std::collections::BTreeMap;

pub(crate) type RegionGroup = Group<RegionMachine>;

/// The groups of a store. Each is named `STORE.ID`, with an id of 16 hexadecimal digits.
pub(crate) struct Groups {
    pub catalog: Catalog,
    pub store: String,
    pub options: Options,
}

impl RegionId {
    /// The id of the region with which a store begins.
    pub const ROOT: Self = Self(0);

    /// Returns an id for a child. A counter would repeat ids after a restore.
    pub fn random() -> Self {
        Self(rand::random::<u64>().max(1))
    }
}

impl Groups {
    /// Returns the groups in this node's metadata.
    pub fn known(&self) -> BTreeMap<RegionId, RegionGroup> {
        self.select(self.catalog.groups::<RegionMachine>())
    }

    /// Returns every group that was created before this call, and not deleted.
    pub async fn current(&self) -> Result<BTreeMap<RegionId, RegionGroup>, Error> {
        let groups = self.catalog.current_groups::<RegionMachine>().await?;
        Ok(self.select(groups))
    }

    pub async fn create(&self, id: RegionId) -> Result<RegionGroup, Error> {
        let name = format!("{}.{:016x}", self.store, id.0);
        let options = self.options.group.clone();

        self.catalog
            .open_or_create_with::<RegionMachine>(&name, options)
            .await
    }

    fn select(&self, groups: Vec<RegionGroup>) -> BTreeMap<RegionId, RegionGroup> {
        let mut selected = BTreeMap::new();

        for group in groups {
            if let Some((store, id)) = group.name().rsplit_once('.')
                && store == self.store
                && let Ok(id) = u64::from_str_radix(id, 16)
            {
                selected.insert(RegionId(id), group);
            }
        }

        selected
    }
}
