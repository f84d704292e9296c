//! The objects by which brokers recognise the cluster's bucket, whatever its URL (docs/internals/tiering.md).
//!
//! ```text
//! CLUSTER/ID.marker          the bucket's identity, which the metadata also has
//! CLUSTER/NODE-NONCE.probe   written by a broker after its start. Brokers share a bucket if they see each other's
//! CLUSTER/conflict           written by a cluster that has found a clone's backups. It stops the clone's clean-ups
//! ```

use crate::backup::catalog::parse_hex_id;
use crate::bucket::{Bucket, BucketError};
use bytes::Bytes;
use raftline_proto::backups::BucketId;
use raftline_proto::ids::{ClusterId, NodeId};
use std::collections::BTreeSet;

/// A cluster's folder in a bucket.
#[derive(Clone, Copy)]
pub struct ClusterFolder<'a> {
    pub bucket: &'a dyn Bucket,
    pub cluster: ClusterId,
}

/// The direct children of a [`ClusterFolder`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderContents {
    pub markers: BTreeSet<BucketId>,
    /// The probes' names.
    pub probes: BTreeSet<String>,
    /// Whether there are backups or objects of partitions.
    pub has_data: bool,
    /// Whether two clusters with this id have used the bucket.
    pub has_conflict: bool,
}

impl ClusterFolder<'_> {
    /// Lists the markers and the probes.
    ///
    /// # Errors
    /// This and the other methods fail if the bucket does.
    pub async fn list(&self) -> Result<FolderContents, BucketError> {
        let listing = self.bucket.list(&self.cluster.to_string()).await?;
        let mut contents = FolderContents {
            has_data: !listing.folders.is_empty(),
            ..FolderContents::default()
        };

        for object in listing.objects {
            if let Some(id) = object.name.strip_suffix(".marker").and_then(parse_hex_id) {
                contents.markers.insert(BucketId(id));
            } else if object.name.ends_with(".probe") {
                contents.probes.insert(object.name);
            } else if object.name == CONFLICT {
                contents.has_conflict = true;
            }
        }

        Ok(contents)
    }

    /// Returns whether the bucket has this marker.
    pub async fn has_marker(&self, id: BucketId) -> Result<bool, BucketError> {
        match self.bucket.get(&self.marker_key(id), 0..1).await {
            Ok(_) => Ok(true),
            Err(BucketError::Missing { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Stores a marker.
    pub async fn put_marker(&self, id: BucketId) -> Result<(), BucketError> {
        let text = "Raftline recognises its bucket by this object. Copy it with the others, and never delete it.\n";
        self.bucket
            .put(&self.marker_key(id), vec![Bytes::from(text)])
            .await
    }

    /// Deletes a marker. Brokers that still look for it then stop writing to the bucket.
    pub async fn delete_marker(&self, id: BucketId) -> Result<(), BucketError> {
        self.bucket.delete(&self.marker_key(id)).await
    }

    /// Stores a new probe, and returns its name. `nonce` must be random.
    pub async fn put_probe(&self, node: NodeId, nonce: u64) -> Result<String, BucketError> {
        let name = format!("{node}-{nonce:016x}.probe");
        let text =
            "Raftline's brokers look for this object to confirm that they share the bucket.\n";

        self.bucket
            .put(&self.key(&name), vec![Bytes::from(text)])
            .await?;
        Ok(name)
    }

    /// Deletes those of `probes` that `node` has written.
    pub async fn delete_probes(
        &self,
        node: NodeId,
        probes: &BTreeSet<String>,
    ) -> Result<(), BucketError> {
        let prefix = format!("{node}-");
        for name in probes {
            if name.starts_with(&prefix) {
                self.bucket.delete(&self.key(name)).await?;
            }
        }

        Ok(())
    }

    /// Notes that two clusters with this id use the bucket.
    pub async fn put_conflict(&self) -> Result<(), BucketError> {
        let text = "A cluster and its clone have both used this folder. Neither deletes objects while this one exists.\n";
        self.bucket
            .put(&self.key(CONFLICT), vec![Bytes::from(text)])
            .await
    }

    /// Lets clean-ups resume.
    pub async fn delete_conflict(&self) -> Result<(), BucketError> {
        self.bucket.delete(&self.key(CONFLICT)).await
    }

    fn marker_key(&self, id: BucketId) -> String {
        self.key(&format!("{id}.marker"))
    }

    fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.cluster)
    }
}

const CONFLICT: &str = "conflict";
