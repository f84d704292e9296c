//! The keys of a partition's objects, and verified reads of their chunks.

use crate::backup::catalog::parse_hex_id;
use crate::bucket::{Bucket, BucketError};
use crate::limits::CHUNK_BYTES_MAX;
use bytes::Bytes;
use raftline_proto::ids::{ClusterId, PartitionIndex, Term, TopicId};
use raftline_proto::manifest::{Chunk, ObjectId, ObjectKind, Revision};
use std::sync::Arc;

/// The partition to which objects belong. Their keys are `CLUSTER/topics/TOPIC/PARTITION/TERM-NUMBER-NONCE.KIND`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Folder {
    pub topic: TopicId,
    pub partition: PartitionIndex,
}

/// A source of verified chunks: a bucket, or a cache in front of one.
pub trait ChunkSource: Sync {
    /// Returns exactly the bytes that `chunk` describes.
    fn chunk(
        &self,
        folder: Folder,
        chunk: Chunk,
    ) -> impl Future<Output = Result<Bytes, BucketError>> + Send;
}

impl Folder {
    /// Returns the key of the folder that holds one folder per topic.
    #[must_use]
    pub fn topics_key(cluster: ClusterId) -> String {
        format!("{cluster}/topics")
    }

    /// Lists a cluster's folders, including those of deleted topics.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn list(
        bucket: &Arc<dyn Bucket>,
        cluster: ClusterId,
    ) -> Result<Vec<Self>, BucketError> {
        let root = Self::topics_key(cluster);
        let mut folders = Vec::new();

        for name in bucket.list(&root).await?.folders {
            let Some(topic) = parse_hex_id(&name).map(TopicId) else {
                continue;
            };

            for child in bucket.list(&format!("{root}/{name}")).await?.folders {
                if let Ok(index) = child.parse::<u32>()
                    && index.to_string() == child
                {
                    folders.push(Self {
                        topic,
                        partition: PartitionIndex(index),
                    });
                }
            }
        }

        Ok(folders)
    }

    /// Returns the key of the folder in which a cluster keeps this partition's objects.
    #[must_use]
    pub fn key_in(self, cluster: ClusterId) -> String {
        format!(
            "{}/{}/{}",
            Self::topics_key(cluster),
            self.topic,
            self.partition
        )
    }

    /// Returns an object's key.
    #[must_use]
    pub fn key_of(self, object: ObjectId) -> String {
        format!("{}/{}", self.key_in(object.cluster), name_of(object))
    }
}

/// Parses the last part of a key in one of `cluster`'s folders. Returns `None` unless Raftline writes such names.
#[must_use]
pub fn parse_name(cluster: ClusterId, name: &str) -> Option<ObjectId> {
    let mut fields = name.split(['-', '.']);
    let revision = Revision {
        term: Term(fields.next()?.parse().ok()?),
        number: fields.next()?.parse().ok()?,
    };
    let nonce = u64::from_str_radix(fields.next()?, 16).ok()?;

    [ObjectKind::Batches, ObjectKind::Page, ObjectKind::Manifest]
        .into_iter()
        .map(|kind| ObjectId {
            cluster,
            revision,
            nonce,
            kind,
        })
        .find(|object| name_of(*object) == name)
}

fn name_of(object: ObjectId) -> String {
    let Revision { term, number } = object.revision;
    let extension = match object.kind {
        ObjectKind::Batches => "batches",
        ObjectKind::Page => "page",
        ObjectKind::Manifest => "manifest",
    };

    format!("{}-{number}-{:016x}.{extension}", term.0, object.nonce)
}

impl<B: Bucket + ?Sized> ChunkSource for std::sync::Arc<B> {
    async fn chunk(&self, folder: Folder, chunk: Chunk) -> Result<Bytes, BucketError> {
        let key = folder.key_of(chunk.object);
        if chunk.bytes > CHUNK_BYTES_MAX {
            return Err(BucketError::Corrupt { key });
        }

        let position = u64::from(chunk.position);
        let bytes = self
            .get(&key, position..position + u64::from(chunk.bytes))
            .await?;

        if bytes.len() != chunk.bytes as usize || crc32fast::hash(&bytes) != chunk.checksum {
            return Err(BucketError::Corrupt { key });
        }
        Ok(bytes)
    }
}
