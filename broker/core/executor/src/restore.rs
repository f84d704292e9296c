//! Builds a new cluster from copies of an old cluster's data directories (docs/decisions/0026).
//!
//! The copies may have been taken at different times, and some may be missing, so their votes are meaningless. For each
//! group, every new replica gets the most complete log. The copies are only read.
//!
//! A backup in the bucket is restored in the same way, after a [`CutWriter`] has built each partition's log.

mod ages;
mod amendments;
mod cut_writer;
mod cuts;

pub use cut_writer::CutWriter;
pub use cuts::Cut;

use crate::salvage::{LogCopy, Salvage};
use crate::shard_dirs::current_dir;
use bytes::Bytes;
use raftline_collections::{CollectOrdered, Order};
use raftline_identity::{Identity, IdentityError};
use raftline_proto::backups::BackupState;
use raftline_proto::balancer::BalancerState;
use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{
    ClusterId, EntryId, GroupId, HardState, Incarnation, Index, Membership, NodeId, Offset,
    Position, Term,
};
use raftline_proto::limits::TERM_MAX;
use raftline_proto::links::LinkPhase;
use raftline_proto::metadata::{HistoryStamp, PartitionRecord, ReplicaChanges, Setback};
use raftline_proto::time::Timestamp;
use raftline_shard::controller::apply::apply;
use raftline_shard::controller::recovery::unused_producer_id;
use raftline_shard::controller::snapshots;
use raftline_shard::image::access::Access;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::{DEFAULT_REPLICATION_LEVEL, FEATURE_LEVEL_MAX, RECOVERY_TERMS};
use raftline_shard::topic_configs::machines::machine_of;
use raftline_storage::journal::{Redo, write_back};
use raftline_storage::salvage::Remains;
use raftline_storage::{
    Disk, GroupState, Log, LogOptions, Overlay, RealDisk, StateFile, StateReplacement, log_dir,
};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The plan of a restore.
pub struct Restore {
    /// The old cluster's name, which the new one keeps.
    pub cluster_name: String,
    /// The brokers of the new cluster, each with its number of shards.
    pub nodes: BTreeMap<NodeId, u32>,
    /// The partitions, sorted by topic and index.
    pub partitions: Vec<RestoredPartition>,
    /// Whether even the most complete backup of the metadata log lacks its end, so that topics, configs or schemas may
    /// be missing.
    pub is_metadata_truncated: bool,
    /// The nodes whose backup of the metadata log is corrupt, as [`BestLog::corrupt_copies`] lists them for a
    /// partition.
    pub corrupt_metadata_copies: Vec<NodeId>,
    image: MetadataImage,
    /// The batches to append to the chosen logs; see [`Restore::amend`].
    amendments: BTreeMap<GroupId, Vec<Bytes>>,
    /// Whether the chosen logs were downloaded for this restore, which may then move their files.
    owns_sources: bool,
}

/// The plan for one partition.
pub struct RestoredPartition {
    /// The name, as `TOPIC/PARTITION`.
    pub name: String,
    /// The partition's placement in the new cluster.
    pub record: PartitionRecord,
    /// The most complete backup of the partition's log. `None` if no backup has a readable one; the partition then
    /// starts empty.
    pub source: Option<BestLog>,
}

/// The most complete copy of a group's log.
pub struct BestLog {
    pub node: NodeId,
    pub offsets: Range<Offset>,
    /// Whether the log is truncated, because it is corrupt or was copied while being written.
    pub is_truncated: bool,
    /// The nodes whose backup of this log is corrupt. Such a backup may once have held more entries than the chosen
    /// one.
    pub corrupt_copies: Vec<NodeId>,
    /// Set if the log is assembled from the intact entries of corrupt copies.
    pub salvage: Option<Salvage>,
    /// The highest timestamp of a record in a copied data directory.
    newest: Option<Timestamp>,
    last: EntryId,
    end: Position,
    files: Vec<PathBuf>,
    /// The records in the copied broker's write-ahead journal that belong to this log's segment files.
    journaled: Vec<Redo>,
}

/// The reason why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A source is not a broker's data directory, or a new one cannot be initialised.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Two directories belong to the same node.
    #[error("{} and {} are both copies of broker {node}. List only one directory per broker",
        first.display(), second.display())]
    SameBroker {
        node: NodeId,
        first: PathBuf,
        second: PathBuf,
    },
    /// The directories belong to different clusters.
    #[error("{} belongs to a different cluster than the first directory listed. List only directories of \
        one cluster", .0.display())]
    MismatchedDirectory(PathBuf),
    /// None of the backups has readable cluster metadata, which is needed to map logs to partitions.
    #[error(
        "no directory has a readable copy of the metadata: run `raftline log verify DIR` to find the cause"
    )]
    NoMetadata,
    /// A backup's write-ahead journal is unreadable, has a newer format, or belongs to another data directory.
    #[error("nothing was restored, because the files with the most recent records (write-ahead journals) \
        in {} cannot be read: {error}. Fix that, or restore without this directory", directory.display())]
    Journal {
        directory: PathBuf,
        error: io::Error,
    },
    /// Entries of a backup were intact at first, but not when they were read again.
    #[error(
        "nothing was restored, because a backup could not be read a second time: {0}. Stop any broker \
        that uses it, or copy it to a healthy disk"
    )]
    Unstable(io::Error),
    /// The output already exists. A restore never overwrites anything.
    #[error("{} already exists: remove it, or restore to another place", .0.display())]
    Exists(PathBuf),
    /// A write failed, for example on a full disk.
    #[error("{} could not be written: {error}. Fix that cause first. Then remove the partial output, and \
        restore again", directory.display())]
    Io {
        directory: PathBuf,
        error: io::Error,
    },
}

/// The copy of one broker's data directory.
pub struct Backup<'p, D> {
    disk: Overlay<D>,
    directory: &'p Path,
    shards: u32,
    states: BTreeMap<GroupId, GroupState>,
}

impl<'p, D: Disk> Backup<'p, D> {
    /// Opens the copy of a broker with `shards` shards. Unreadable state files are ignored.
    ///
    /// # Errors
    /// [`RestoreError::Journal`].
    pub fn new(
        disk: D,
        directory: &'p Path,
        shards: u32,
        owner: Option<Incarnation>,
    ) -> Result<Self, RestoreError> {
        let disk = Overlay::of(disk, directory, owner).map_err(|error| RestoreError::Journal {
            directory: directory.to_owned(),
            error,
        })?;
        let states = (0..shards).flat_map(|shard| {
            StateFile::inspect(&disk, &current_dir(&disk, directory, shard, shards), shard)
        });

        Ok(Self {
            states: states.flatten().collect_map(),
            disk,
            directory,
            shards,
        })
    }

    /// Opens the copies of the brokers of one cluster.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn open_all(
        disk: &D,
        directories: &'p [PathBuf],
    ) -> Result<BTreeMap<NodeId, Self>, RestoreError> {
        let mut backups = BTreeMap::new();
        let mut cluster = None;
        for directory in directories {
            let (node, id) = Identity::owner(directory)?;
            let shards = u32::try_from(Identity::shards_of(directory)?.len().max(1)).unwrap_or(1);
            if *cluster.get_or_insert(id) != id {
                return Err(RestoreError::MismatchedDirectory(directory.clone()));
            }

            if let Some(Backup {
                directory: first, ..
            }) = backups.get(&node)
            {
                let first = first.to_path_buf();
                let second = directory.clone();
                return Err(RestoreError::SameBroker {
                    node,
                    first,
                    second,
                });
            }

            backups.insert(
                node,
                Backup::new(
                    disk.clone(),
                    directory,
                    shards,
                    Identity::incarnation_of(directory),
                )?,
            );
        }

        Ok(backups)
    }
}

impl Restore {
    /// Plans a cluster with the id `id` from copies that are known to belong together.
    ///
    /// # Errors
    /// [`RestoreError::NoMetadata`] or [`RestoreError::Unstable`].
    pub fn of_backups<D: Disk>(
        backups: &BTreeMap<NodeId, Backup<'_, D>>,
        id: ClusterId,
    ) -> Result<Self, RestoreError> {
        let nodes = backups
            .iter()
            .map(|(node, backup)| (*node, backup.shards))
            .collect_map();

        let (
            log,
            BestLog {
                is_truncated: are_metadata_cut,
                corrupt_copies: metadata_passed_over,
                ..
            },
        ) = best_log(backups, GroupId::METADATA, &[]).ok_or(RestoreError::NoMetadata)?;
        let old = read_image(&log);
        let Some((old, (_, cluster_name))) = old.clone().zip(old.and_then(|old| old.cluster))
        else {
            return Err(RestoreError::NoMetadata);
        };

        let mut image = inherited(&old, (id, cluster_name.clone()));
        let mut partitions = Vec::new();
        let mut topics: Vec<TopicImage> = old
            .topics
            .iter()
            .map(|topic| TopicImage::clone(topic).with_floors(&old.topic_defaults))
            .collect();
        topics.order_by(|left, right| left.name.cmp(&right.name));

        for mut topic in topics {
            let hosts = eligible_nodes(&old, &topic, &nodes);
            topic.move_marks.clear();

            for (index, record) in topic.partitions.iter_mut().enumerate() {
                let source = partition_log(backups, record)?;
                let stamp = HistoryStamp(image.next_group.0);
                let mut restored = placed(record, &hosts, source.as_ref(), stamp);
                if machine_of(&topic.configs).is_some() {
                    skip_lost_terms(&mut restored, record);
                }

                topic.has_default_replication |= should_regain_replicas(&old, record, &restored);
                *record = restored;
                partitions.push(RestoredPartition {
                    name: format!("{}/{index}", topic.name),
                    record: record.clone(),
                    source,
                });
            }

            image.topics.insert(Arc::new(topic));
        }

        Ok(Self {
            cluster_name,
            nodes,
            partitions,
            is_metadata_truncated: are_metadata_cut,
            corrupt_metadata_copies: metadata_passed_over,
            image,
            amendments: BTreeMap::new(),
            owns_sources: false,
        })
    }

    /// Returns whether the old cluster had users, ACLs or quotas.
    #[must_use]
    pub fn has_access_records(&self) -> bool {
        self.image.access != Access::default()
    }

    /// Returns the names of the cluster links that copy nothing until an operator resumes them.
    pub fn paused_links(&self) -> impl Iterator<Item = &str> {
        self.image
            .links
            .iter()
            .filter(|link| link.phase == LinkPhase::Paused)
            .map(|link| link.name.as_str())
    }

    /// Returns the path at which [`Restore::write`] creates a broker's data directory.
    #[must_use]
    pub fn data_dir(to: &Path, node: NodeId) -> PathBuf {
        to.join(format!("node-{node}"))
    }

    /// Checks that [`Restore::write`] would overwrite nothing.
    ///
    /// # Errors
    /// [`RestoreError::Exists`].
    pub fn check_target(&self, to: &Path) -> Result<(), RestoreError> {
        let mut names = self.nodes.keys().flat_map(|node| output_dirs(to, *node));
        match names.find(|name| name.exists()) {
            Some(taken) => Err(RestoreError::Exists(taken)),
            None => Ok(()),
        }
    }

    /// Creates the data directories durably. Each has the extension `.partial` until it is complete.
    ///
    /// # Errors
    /// See [`RestoreError`].
    #[inline] // Compiles the log code for `RealDisk` in the caller, which is optimised for size.
    pub fn write(&self, to: &Path) -> Result<(), RestoreError> {
        self.check_target(to)?;

        for node in self.nodes.keys() {
            let [directory, partial] = output_dirs(to, *node);
            let identity = Identity::claim(
                &partial,
                *node,
                &self.cluster_name,
                Incarnation(rand::random()),
            )?;
            identity.configure_members(self.nodes.keys().copied().collect_set())?;
            if let Some((id, _)) = self.image.cluster {
                identity.save_cluster(id, self.image.feature_level)?;
            }

            // Record the shard count, so that even the first start can use a different one.
            identity.save_shard_generations(vec![1; self.nodes[node] as usize], 0)?;

            let copy = |source: NodeId, from: &Path, to: &Path| {
                if self.owns_sources && source == *node {
                    return std::fs::rename(from, to);
                }

                // Copy only the contents, not the permissions: a backup may be read-only.
                io::copy(&mut File::open(from)?, &mut File::create(to)?).map(drop)
            };
            let written = RealDisk::new(&partial).and_then(|disk| {
                self.write_groups(&disk, &partial, *node, copy)?;
                raftline_platform::sync_tree(&partial)?;
                std::fs::rename(&partial, &directory)?;
                File::open(to)?.sync_all()
            });

            written.map_err(|error| RestoreError::Io {
                directory: partial,
                error,
            })?;
        }

        Ok(())
    }

    /// Writes the logs and state files for one of [`Restore::nodes`]. `copy` copies a file from a node's backup to
    /// `disk`. The caller must fsync the copied files.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn write_groups(
        &self,
        disk: &impl Disk,
        directory: &Path,
        node: NodeId,
        copy: impl Fn(NodeId, &Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let shards = self.nodes[&node];
        let options = LogOptions {
            segment_bytes: u64::MAX,
            segment_ms: i64::MAX,
        };
        let open = |group, floor| {
            Log::open(
                disk.clone(),
                &log_dir(directory, group),
                group,
                options,
                floor,
            )
            .map_err(io::Error::other)
        };

        // Start the log as if all entries before the snapshot had been trimmed.
        let mut metadata = open(GroupId::METADATA, Position::ZERO)?;
        metadata
            .reset(EntryId::new(Term(1), Index(1)), Offset::ZERO, None)
            .map_err(io::Error::other)?;

        let snapshot = snapshots::parts(&self.image)
            .into_iter()
            .map(EntryBody::Snapshot);
        let mut states = [(GroupId::METADATA, commit(metadata, Term(1), snapshot)?)]
            .into_iter()
            .collect_map();

        for RestoredPartition { record, source, .. } in self
            .partitions
            .iter()
            .filter(|it| it.record.replicas.contains(&node))
        {
            let batches = self
                .amendments
                .get(&record.group)
                .map_or(&[][..], Vec::as_slice);

            // A partition without a term starts like a new one.
            let Some(changes) = record
                .changes
                .as_ref()
                .filter(|changes| changes.settled > Term::ZERO)
            else {
                continue;
            };

            let dir = log_dir(directory, record.group);
            disk.create_dir_all(&dir)?;

            let mut end = Position::ZERO;
            if let Some(source) = source {
                for file in &source.files {
                    copy(
                        source.node,
                        file,
                        &dir.join(file.file_name().unwrap_or_default()),
                    )?;
                }

                write_back(disk, directory, &source.journaled)?;
                end = match &source.salvage {
                    Some(salvage) => salvage.write(disk, &dir)?,
                    None => source.end,
                };
            }

            let members = EntryBody::Membership(Membership {
                assignment_epoch: changes.assignment_epoch,
                ..Membership::of_voters(record.replicas.clone())
            });

            let mut log = open(record.group, end)?;
            amendments::append(&mut log, changes.settled, batches)?;
            states.insert(record.group, commit(log, changes.settled, [members])?);
        }

        (0..shards).try_for_each(|shard| {
            let groups = states
                .extract_if(.., |group, _| {
                    group.0 % u64::from(shards) == u64::from(shard)
                })
                .collect_map();
            let replacement = StateReplacement {
                groups,
                ..StateReplacement::default()
            };

            StateFile::replace(
                disk.clone(),
                &directory.join(format!("shard-{shard}")),
                shard,
                replacement,
            )
            .map_err(io::Error::other)
        })
    }
}

/// Returns the paths of a broker's complete and incomplete data directory.
fn output_dirs(to: &Path, node: NodeId) -> [PathBuf; 2] {
    let directory = Restore::data_dir(to, node);
    let partial = directory.with_extension("partial");
    [directory, partial]
}

/// Appends and fsyncs entries that every replica receives. Returns a replica state in which they are committed.
fn commit(
    mut log: Log<impl Disk>,
    term: Term,
    bodies: impl IntoIterator<Item = EntryBody>,
) -> io::Result<GroupState> {
    for body in bodies {
        let entry = EntryInfo::new(
            log.group(),
            EntryId::new(term, log.last().index.next()),
            log.next_offset(),
            body,
        );
        log.append(
            entry.header,
            [
                entry.body.encode_payload().unwrap_or_default().into(),
                Bytes::new(),
            ],
        );

        log.write().map_err(io::Error::other)?;
    }

    if let Some(ticket) = log.begin_sync() {
        ticket.run()?;
        log.durable_through(ticket.through());
    }

    let hard_state = HardState {
        term,
        ..HardState::default()
    };

    Ok(GroupState {
        hard_state,
        commit_hint: log.last().index,
        floor: log.durable_position(),
    })
}

/// Returns whether the restored cluster is too small for the partition's replicas, and can add them once it has grown.
fn should_regain_replicas(
    image: &MetadataImage,
    old: &PartitionRecord,
    restored: &PartitionRecord,
) -> bool {
    image.feature_level >= DEFAULT_REPLICATION_LEVEL
        && restored.replicas.len() < old.wanted().count()
}

/// Chooses a partition's replicas in the restored cluster. The partition keeps its previous brokers where they exist,
/// and other brokers replace the missing ones.
fn placed(
    old: &PartitionRecord,
    nodes: &BTreeMap<NodeId, u32>,
    source: Option<&BestLog>,
    stamp: HistoryStamp,
) -> PartitionRecord {
    let mut replicas: Vec<NodeId> = old.wanted().chain(old.awaited()).collect();
    let count = replicas.len();
    let others: Vec<NodeId> = nodes
        .keys()
        .copied()
        .filter(|node| !replicas.contains(node))
        .collect();

    replicas.retain(|node| nodes.contains_key(node));
    replicas.extend(others);
    replicas.truncate(count);

    let mut changes = match source {
        Some(source) => ReplicaChanges {
            first: old.first().to_vec(),
            settled: source.last.term.next(),
            assignment_epoch: 1,
            setbacks: old.setbacks().to_vec(),
            ..ReplicaChanges::default()
        },
        None => ReplicaChanges {
            first: replicas.clone(),
            ..ReplicaChanges::default()
        },
    };

    let end = source.map_or(Offset::ZERO, |source| source.offsets.end);
    changes.add_setback(Setback { stamp, end });

    PartitionRecord {
        group: old.group,
        replicas,
        changes: Some(Box::new(changes)),
    }
}

/// Raises the first term of a restored partition as an unsafe recovery does. An application's state machine uses terms
/// as fencing tokens, and the old cluster may have reached later terms than its backup holds.
fn skip_lost_terms(restored: &mut PartitionRecord, old: &PartitionRecord) {
    let changes = restored.changes.get_or_insert_default();

    // The metadata may know of a recovery that the copy of the log lacks.
    let settled = old.changes.as_ref().map_or(Term::ZERO, |it| it.settled);
    let recovered = old.recovery().map_or(Term::ZERO, |it| it.term);
    changes.settled = changes.settled.max(settled).max(recovered);

    // The remaining terms must suffice for elections.
    if changes.settled.0 <= TERM_MAX - 2 * RECOVERY_TERMS {
        changes.settled = Term(changes.settled.0 + RECOVERY_TERMS);
    }

    // Even a partition without a backup now gets a log, which starts with this assignment.
    changes.assignment_epoch = 1;
}

/// Returns the `nodes` that had the topic's state machine. Returns all of them if none had it, so that the log is kept.
fn eligible_nodes(
    old: &MetadataImage,
    topic: &TopicImage,
    nodes: &BTreeMap<NodeId, u32>,
) -> BTreeMap<NodeId, u32> {
    let machine = machine_of(&topic.configs);
    let eligible = nodes
        .iter()
        .map(|(node, shards)| (*node, *shards))
        .filter(|(node, _)| old.can_run(*node, machine))
        .collect_map();

    if eligible.is_empty() {
        nodes.clone()
    } else {
        eligible
    }
}

/// Returns the most complete copy of a partition's log, or a salvage if the corrupt copies reach further.
fn partition_log<D: Disk>(
    backups: &BTreeMap<NodeId, Backup<'_, D>>,
    partition: &PartitionRecord,
) -> Result<Option<BestLog>, RestoreError> {
    let group = partition.group;
    let best = best_log(backups, group, partition.witnesses()).map(|(_, best)| best);
    if best
        .as_ref()
        .is_some_and(|it| !it.is_truncated && it.corrupt_copies.is_empty())
    {
        return Ok(best);
    }

    let copies = backups
        .iter()
        .filter(|(node, _)| !partition.witnesses().contains(node))
        .map(|(node, backup)| LogCopy {
            node: *node,
            disk: backup.disk.clone(),
            remains: Remains::of(&backup.disk, &log_dir(backup.directory, group), group),
            state: backup.states.get(&group).copied(),
        });
    let salvage = Salvage::plan(group, copies.collect()).map_err(RestoreError::Unstable)?;

    let best_last = best.as_ref().map(|it| it.last);
    let Some(salvage) = salvage.filter(|it| Some(it.end.0) > best_last) else {
        return Ok(best);
    };

    Ok(Some(BestLog {
        node: salvage.node,
        offsets: salvage.start.1..salvage.end.1,
        is_truncated: salvage.is_truncated,
        corrupt_copies: salvage.truncated_copies.clone(),
        newest: best.and_then(|best| best.newest),
        last: salvage.end.0,
        end: Position::ZERO,
        files: Vec::new(),
        journaled: Vec::new(),
        salvage: Some(salvage),
    }))
}

fn best_log<D: Disk>(
    backups: &BTreeMap<NodeId, Backup<'_, D>>,
    group: GroupId,
    witnesses: &[NodeId],
) -> Option<(Log<Overlay<D>>, BestLog)> {
    let read = |(node, backup): (&NodeId, &Backup<'_, D>)| {
        let log = Log::inspect(
            backup.disk.clone(),
            &log_dir(backup.directory, group),
            group,
            Position::ZERO,
        )
        .ok()?;
        let last = log.last();
        let end = log.durable_position();

        let files: Vec<PathBuf> = log
            .recovery()
            .segments
            .iter()
            .filter(|segment| segment.live)
            .map(|segment| segment.file.clone())
            .collect();

        // Without a floor, a lost file shows only in the later segments that no longer join the log.
        let segments = log.recovery().segments.iter();
        let mut headers = segments.filter_map(|segment| segment.header);
        let has_detached = headers.any(|header| header.previous > last);

        let is_cut = backup
            .states
            .get(&group)
            .map_or(log.recovery().torn || has_detached, |state| {
                state.floor > end
            });
        let best = BestLog {
            node: *node,
            offsets: log.start().1..log.next_offset(),
            is_truncated: is_cut,
            corrupt_copies: Vec::new(),
            salvage: None,
            newest: log
                .newest(log.next_offset())
                .ok()
                .flatten()
                .map(|(_, time)| time),
            last,
            end,
            journaled: files
                .iter()
                .flat_map(|file| backup.disk.records_of(file))
                .cloned()
                .collect(),
            files,
        };

        (last != EntryId::ZERO).then_some((log, best))
    };

    let mut logs = Vec::new();
    let mut damaged = Vec::new();
    for (node, backup) in backups.iter().filter(|(node, _)| !witnesses.contains(node)) {
        let log = read((node, backup));
        let state = backup.states.get(&group);
        let has_files = || {
            backup
                .disk
                .list(&log_dir(backup.directory, group))
                .is_ok_and(|names| !names.is_empty())
        };
        let had_entries = || state.map_or_else(has_files, |state| state.floor > Position::ZERO);

        if log
            .as_ref()
            .map_or_else(had_entries, |(_, log)| log.is_truncated)
        {
            damaged.push(*node);
        }

        logs.extend(log);
    }

    let (log, best) = logs
        .into_iter()
        .max_by_key(|(_, best)| (best.last, !best.is_truncated))?;
    damaged.retain(|node| *node != best.node);

    Some((
        log,
        BestLog {
            corrupt_copies: damaged,
            ..best
        },
    ))
}

/// Returns the metadata in a broker's data directory, including uncommitted changes. Changes and locks nothing.
pub fn stored_metadata<D: Disk>(disk: &D, directory: &Path) -> Option<MetadataImage> {
    let directories = [directory.to_owned()];
    let copies = Backup::open_all(disk, &directories).ok()?;
    let (log, _) = best_log(&copies, GroupId::METADATA, &[])?;
    read_image(&log).filter(|image| image.cluster.is_some())
}

/// Builds the metadata image from the whole metadata log.
fn read_image<D: Disk>(log: &Log<D>) -> Option<MetadataImage> {
    let mut image = MetadataImage::default();
    let mut parts = Vec::new();
    for entry in log.replay(Index::ZERO) {
        let (header, payload) = entry.ok()?;
        match EntryInfo::decode(header, &payload).ok()?.body {
            // Skip records that do not apply, as the brokers did.
            EntryBody::Metadata(records) => records
                .iter()
                .for_each(|record| apply(&mut image, record).unwrap_or_default()),
            EntryBody::Snapshot(part) => {
                parts.truncate(part.part as usize);
                let is_whole = part.is_last && parts.len() == part.part as usize;
                parts.push(part);
                if is_whole {
                    image = snapshots::restored(&image, &parts).ok()?;
                }
            }
            _ => {}
        }
    }

    Some(image)
}

/// Returns the old cluster's metadata that a cluster restored from its backups keeps, except for topics. Every field is
/// listed, so that a new field cannot be lost unnoticed.
fn inherited(old: &MetadataImage, cluster: (ClusterId, String)) -> MetadataImage {
    let new = MetadataImage::default();
    MetadataImage {
        cluster: Some(cluster),
        feature_level: FEATURE_LEVEL_MAX,
        next_group: old.next_era(),
        next_producer: unused_producer_id(old),
        schemas: old.schemas.clone(),
        access: old.access.clone(),
        // The old cluster may have been promoted after the backup, so an operator decides whether copying resumes.
        links: old.links.paused(),
        group_configs: old.group_configs.clone(),
        topic_defaults: old.topic_defaults.clone(),
        // Drains and requests concern the old brokers.
        balancer: Arc::new(BalancerState {
            settings: old.balancer.settings,
            ..BalancerState::default()
        }),
        // The new cluster has its own folder in the bucket, with its own marker.
        backups: Arc::new(BackupState {
            stored: old.backups.stored,
            ..BackupState::default()
        }),
        applied: new.applied,
        term: new.term,
        topics: new.topics,
        topic_changes: new.topic_changes,
        deleted_groups: new.deleted_groups,
        // The brokers register again.
        brokers: new.brokers,
        broker_configs: new.broker_configs,
        removed: new.removed,
        metadata_voters: new.metadata_voters,
        recoveries: new.recoveries,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::TopicId;
    use raftline_proto::links::LinkRecord;
    use raftline_shard::topic_configs::machines;
    use raftline_storage::SimDisk;
    use std::collections::BTreeSet;

    /// Plans the restore of an application's group and of a plain topic, from a backup that was taken in `term`.
    fn from_bucket(term: u64) -> Restore {
        let mut old = MetadataImage {
            cluster: Some((ClusterId(1), "old".into())),
            next_group: GroupId(3),
            ..MetadataImage::default()
        };

        for (number, name, configs) in [
            (1_u8, "group", machines::configs("counter", None)),
            (2_u8, "plain", BTreeMap::new()),
        ] {
            let partition = PartitionRecord {
                group: GroupId(number.into()),
                replicas: vec![NodeId(1)],
                changes: None,
            };
            let topic = TopicImage::new(
                TopicId(number.into()),
                name.into(),
                vec![partition],
                configs,
            );
            old.topics.insert(Arc::new(topic));
        }

        let cut = Cut {
            term: Term(term),
            ..Cut::default()
        };
        Restore::of_cuts(&old, |_| &cut, &BTreeSet::from([NodeId(1)]), ClusterId(2)).unwrap()
    }

    /// Writes the data directory of a plan that copies no files, and plans the restore of that directory.
    fn from_directory(earlier: &Restore) -> Restore {
        let disk = SimDisk::new();
        let directory = Path::new("/data");
        earlier
            .write_groups(&disk, directory, NodeId(1), |_, _, _| Ok(()))
            .unwrap();

        let backup = Backup::new(disk, directory, 1, None).unwrap();
        Restore::of_backups(&BTreeMap::from([(NodeId(1), backup)]), ClusterId(3)).unwrap()
    }

    fn first_terms(restore: &Restore) -> Vec<u64> {
        restore
            .partitions
            .iter()
            .map(|partition| partition.record.changes.as_ref().unwrap().settled.0)
            .collect()
    }

    #[test]
    fn a_restore_skips_the_terms_that_a_state_machine_may_have_seen() {
        let first = from_bucket(4);
        assert_eq!(first_terms(&first), [5 + RECOVERY_TERMS, 5]);

        let second = from_directory(&first);
        assert_eq!(first_terms(&second), [6 + 2 * RECOVERY_TERMS, 6]);

        let last = from_bucket(TERM_MAX - RECOVERY_TERMS);
        assert_eq!(first_terms(&last), [TERM_MAX - RECOVERY_TERMS + 1; 2]);
    }

    #[test]
    fn a_state_machine_whose_log_is_lost_starts_in_a_later_term() {
        let mut only_metadata = from_bucket(4);
        only_metadata.partitions.clear();

        let empty = from_directory(&only_metadata);
        assert_eq!(first_terms(&empty), [5 + 2 * RECOVERY_TERMS, 0]);

        let written = from_directory(&empty);
        let log = written.partitions[0].source.as_ref().unwrap();
        assert_eq!(log.last.term, Term(5 + 2 * RECOVERY_TERMS));
    }

    #[test]
    fn a_restore_keeps_the_topic_defaults() {
        let old = MetadataImage {
            topic_defaults: Arc::new([("log.retention.ms".into(), "-1".into())].into()),
            ..MetadataImage::default()
        };

        let image = inherited(&old, (ClusterId(2), "restored".into()));
        assert_eq!(image.topic_defaults, old.topic_defaults);
    }

    #[test]
    fn a_restore_keeps_links_and_pauses_the_active_ones() {
        let mut old = MetadataImage::default();
        for (name, phase) in [("a", LinkPhase::Active), ("b", LinkPhase::Ended)] {
            old.links.insert(Arc::new(LinkRecord {
                name: name.into(),
                phase,
                ..LinkRecord::default()
            }));
        }

        let image = inherited(&old, (ClusterId(2), "restored".into()));
        let phases: Vec<_> = image.links.iter().map(|link| link.phase).collect();
        assert_eq!(phases, [LinkPhase::Paused, LinkPhase::Ended]);
    }
}
