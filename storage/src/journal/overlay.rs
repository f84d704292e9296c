//! A read-only view of a data directory in which segments appear as if the journals had been replayed.

use super::layout::{JournalContent, Redo, none_if_lost, open_segment, records_belong_to};
use super::path;
use crate::allocate::whole_pages;
use crate::disk::{Disk, DiskFile};
use bytes::Bytes;
use raftline_collections::Order;
use raftline_proto::ids::Incarnation;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A read-only disk that applies journal records to reads.
#[derive(Clone, Debug)]
pub struct Overlay<D> {
    disk: D,
    /// The journal records by segment file, sorted by offset.
    records: Arc<BTreeMap<PathBuf, Arc<[Redo]>>>,
    damaged: Arc<[PathBuf]>,
}

/// An open file of an [`Overlay`].
pub struct OverlayFile<F> {
    file: Arc<F>,
    records: Arc<[Redo]>,
}

impl<D: Disk> Overlay<D> {
    /// Reads the journals of all shards in `data_dir`. Paths opened later must start with exactly `data_dir`.
    ///
    /// # Errors
    /// A journal cannot be read, has a newer version, or belongs to another `owner` if one is given.
    pub fn of(disk: D, data_dir: &Path, owner: Option<Incarnation>) -> io::Result<Self> {
        let mut by_file = BTreeMap::<PathBuf, Vec<Redo>>::new();
        let mut damaged = Vec::new();
        let names = none_if_lost(disk.list(data_dir))?.unwrap_or_default();
        for name in names.iter().filter(|name| name.starts_with("shard-")) {
            let path = path(&data_dir.join(name));
            let Some(file) = none_if_lost(disk.open(&path))? else {
                continue;
            };

            let found = |redo: Redo| by_file.entry(redo.path(data_dir)).or_default().push(redo);
            let JournalContent { headers, .. } = JournalContent::read(&*file, owner, found)
                .map_err(|error| {
                    io::Error::new(error.kind(), format!("{name}/journal: {error}"))
                })?;
            if headers.is_none() {
                damaged.push(path);
            }
        }

        let mut sorted = BTreeMap::new();
        for (path, mut records) in by_file {
            records.order_by_key(|redo| redo.at);
            sorted.insert(path, records.into());
        }

        Ok(Self {
            disk,
            records: Arc::new(sorted),
            damaged: damaged.into(),
        })
    }

    /// Wraps the disk without any journal, for logs outside a data directory.
    #[must_use]
    pub fn bare(disk: D) -> Self {
        Self {
            disk,
            records: Arc::default(),
            damaged: Arc::default(),
        }
    }

    /// Returns the journal records for a file, sorted by offset.
    #[must_use]
    pub fn records_of(&self, file: &Path) -> &[Redo] {
        self.records.get(file).map_or(&[], |records| records)
    }

    /// Returns the paths of corrupt journals. Their valid records still apply.
    #[must_use]
    pub fn damaged(&self) -> &[PathBuf] {
        &self.damaged
    }
}

fn refused<T>() -> io::Result<T> {
    Err(io::Error::new(
        io::ErrorKind::ReadOnlyFilesystem,
        "the directory is open read-only",
    ))
}

impl<D: Disk> Disk for Overlay<D> {
    type File = OverlayFile<D::File>;

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<Self::File>> {
        if let Some(records) = self.records.get(path)
            && let Some((file, Some(header))) = open_segment(&self.disk, path)?
            && records_belong_to(records, &*file, header)?
        {
            return Ok(Arc::new(OverlayFile {
                file,
                records: Arc::clone(records),
            }));
        }

        Ok(Arc::new(OverlayFile {
            file: self.disk.open(path)?,
            records: Arc::default(),
        }))
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn create(&self, _: &Path) -> io::Result<Arc<Self::File>> {
        refused()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        refused()
    }
}

impl<F: DiskFile> DiskFile for OverlayFile<F> {
    fn len(&self) -> io::Result<u64> {
        let len = self.file.len()?;
        let end = self.records.last().map_or(0, Redo::end);
        Ok(if len < end { whole_pages(end) } else { len })
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        let up_to = at + into.len() as u64;
        if self.records.is_empty() || up_to > self.len()? {
            return self.file.read_at(into, at);
        }

        let count = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let (in_file, past_end) = into.split_at_mut(count(self.file.len()?.clamp(at, up_to) - at));
        if !in_file.is_empty() {
            self.file.read_at(in_file, at)?;
        }
        past_end.fill(0);

        let first = self.records.partition_point(|redo| redo.end() <= at);
        for redo in self.records[first..]
            .iter()
            .take_while(|redo| redo.at < up_to)
        {
            let from = redo.at.max(at);
            let end = redo.end().min(up_to);
            into[count(from - at)..count(end - at)]
                .copy_from_slice(&redo.bytes[count(from - redo.at)..count(end - redo.at)]);
        }

        Ok(())
    }

    fn read(&self, from: u64, up_to: u64) -> io::Result<Bytes> {
        let mut bytes =
            vec![0; usize::try_from(up_to.saturating_sub(from)).map_err(io::Error::other)?];
        self.read_at(&mut bytes, from)?;
        Ok(bytes.into())
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        refused()
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        refused()
    }

    fn sync_data(&self) -> io::Result<()> {
        refused()
    }
}
