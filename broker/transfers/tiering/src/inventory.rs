//! Compares a manifest with the objects that the bucket really has.

use crate::bucket::{Bucket, BucketError};
use crate::folder::{ChunkSource, parse_name};
use crate::reader::RemoteLog;
use raftline_proto::ids::{ClusterId, Offset};
use raftline_proto::manifest::{Chunk, Manifest, ObjectId, Revision, Row};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Offsets that cannot be read from the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub offsets: Range<Offset>,
    /// The first chunk of those offsets that is unreadable.
    pub chunk: Chunk,
    /// Whether the object is corrupt, instead of missing.
    pub is_corrupt: bool,
}

/// The way to find out whether objects exist. Neither downloads their records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Lists the partition's folder, which suits many objects.
    Listing,
    /// Reads each object's footer, and stops at the first loss.
    Footers,
    /// Reads all footers, except for the rows that a manifest of this revision had below this offset.
    NewFooters(Revision, Offset),
}

/// The state of a manifest's objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// One for each unreadable row, in the order of their offsets.
    pub losses: Vec<Loss>,
    /// The number of objects that were looked up.
    pub objects: u64,
}

/// The sizes of one partition's objects, in the folders of the clusters that were listed so far.
#[derive(Default)]
struct Sizes {
    clusters: BTreeSet<ClusterId>,
    objects: BTreeMap<ObjectId, u64>,
}

impl Loss {
    /// Turns a failed read of `chunk` into the loss of `offsets`.
    ///
    /// # Errors
    /// Returns an error that says nothing about the object.
    pub fn of(
        error: BucketError,
        chunk: Chunk,
        offsets: Range<Offset>,
    ) -> Result<Self, BucketError> {
        let is_corrupt = error.is_corruption()?;
        Ok(Self {
            offsets,
            chunk,
            is_corrupt,
        })
    }
}

impl RemoteLog<'_, Arc<dyn Bucket>> {
    /// Looks up the objects that hold `offsets`. The chunks of `suspects` are also read, because a lookup does not find
    /// corrupt records.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn inventory(
        &self,
        manifest: &Manifest,
        offsets: &Range<Offset>,
        lookup: Lookup,
        suspects: &[Loss],
    ) -> Result<Inventory, BucketError> {
        let mut inventory = Inventory::default();
        let mut sizes = Sizes::default();
        let mut remaining: Vec<Row> = manifest.rows.iter().rev().copied().collect();

        while let Some(row) = remaining.pop() {
            let within = row.from.max(offsets.start)..row.up_to.min(offsets.end);
            if within.is_empty() || lookup.skips(&row) {
                continue;
            }

            let found = if row.is_page() {
                let rows = self.page(&row).await;
                rows.map(|rows| remaining.extend(rows.into_iter().rev()))
            } else if lookup == Lookup::Listing {
                self.find_listed(row.index, &mut sizes).await
            } else {
                self.source.chunk(self.folder, row.index).await.map(drop)
            };
            inventory.objects += 1;

            match found {
                Ok(()) => {
                    let corrupt = self.still_corrupt(&row, &within, suspects).await?;
                    inventory.losses.extend(corrupt);
                }
                Err(error) => inventory.losses.push(Loss::of(error, row.index, within)?),
            }

            if lookup == Lookup::Footers && !inventory.losses.is_empty() {
                break;
            }
        }

        Ok(inventory)
    }

    /// Checks that an object is listed, and is long enough for its footer.
    async fn find_listed(&self, footer: Chunk, sizes: &mut Sizes) -> Result<(), BucketError> {
        let cluster = footer.object.cluster;
        if sizes.clusters.insert(cluster) {
            for object in self
                .source
                .list(&self.folder.key_in(cluster))
                .await?
                .objects
            {
                let id = parse_name(cluster, &object.name);
                sizes.objects.extend(id.map(|id| (id, object.bytes)));
            }
        }

        let end = u64::from(footer.position) + u64::from(footer.bytes);
        let key = || self.folder.key_of(footer.object);
        match sizes.objects.get(&footer.object) {
            Some(bytes) if *bytes >= end => Ok(()),
            Some(_) => Err(BucketError::Corrupt { key: key() }),
            None => Err(BucketError::Missing { key: key() }),
        }
    }

    /// Returns the suspects in a row's object that are still unreadable.
    async fn still_corrupt(
        &self,
        row: &Row,
        within: &Range<Offset>,
        suspects: &[Loss],
    ) -> Result<Vec<Loss>, BucketError> {
        let mut losses = Vec::new();

        for suspect in suspects {
            let offsets =
                suspect.offsets.start.max(within.start)..suspect.offsets.end.min(within.end);
            if !suspect.is_corrupt || suspect.chunk.object != row.index.object || offsets.is_empty()
            {
                continue;
            }

            if let Err(error) = self.source.chunk(self.folder, suspect.chunk).await {
                losses.push(Loss::of(error, suspect.chunk, offsets)?);
            }
        }

        Ok(losses)
    }
}

impl Lookup {
    fn skips(self, row: &Row) -> bool {
        match self {
            Self::Listing | Self::Footers => false,
            Self::NewFooters(revision, end) => {
                row.index.object.revision <= revision && row.up_to <= end
            }
        }
    }
}
