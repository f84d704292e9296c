//! The manifest of one partition, derived from its committed log without the shard's code.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftline_proto::ids::{EntryId, Offset};
use raftline_proto::manifest::{Manifest, ManifestChange};

use crate::facts::{CommandFact, Digest};

/// The committed state of a partition's two tiers, and the changes that may still be committed.
#[derive(Clone, Debug, Default)]
pub struct PartitionTiers {
    pub manifest: Manifest,
    /// The offset below which retention or a client has deleted the records.
    pub deleted: Offset,
    pub proposed: BTreeMap<EntryId, Arc<ManifestChange>>,
}

impl PartitionTiers {
    /// Returns the first offset that is neither uploaded nor deleted.
    #[must_use]
    pub fn uploaded_up_to(&self) -> Offset {
        self.manifest
            .offsets()
            .unwrap_or_default()
            .end
            .max(self.deleted)
    }

    /// Applies the next committed entry.
    pub fn add(&mut self, entry: &Digest) {
        if let Some(CommandFact::DeleteBelow(offset)) = entry.told {
            self.deleted = self.deleted.max(offset);
        }

        let manifest = &mut self.manifest;
        match self.proposed.remove(&entry.id()).as_deref() {
            Some(ManifestChange::Snapshot(whole)) => *manifest = Manifest::clone(whole),
            Some(ManifestChange::Splice(splice)) => {
                manifest
                    .rows
                    .splice(splice.replaced.clone(), splice.rows.iter().copied());
                manifest.revision = splice.revision;
                manifest.frontier = splice.frontier.clone();
            }
            Some(ManifestChange::LocalStart(offset)) => manifest.local_start = *offset,
            None => {}
        }
    }
}
