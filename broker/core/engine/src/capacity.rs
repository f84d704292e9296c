//! Derives the broker's replica limit, connection limits and background threads from the resources of its machine.

use crate::limits;
use std::fmt;
use std::io;
use std::os::fd::RawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of replicas that this broker can hold, and the resource that limits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The maximum number of replicas.
    pub replicas: u32,
    /// The scarcest resource.
    pub bound: Bound,
}

/// A resource that replicas consume, with the amount available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The limit on file descriptors (`ulimit -n`). A replica uses one descriptor while it is being written. Half of
    /// the limit, at most 8,192, is set aside for other uses.
    Descriptors(u64),
    /// Memory maps (`vm.max_map_count`), of which 1,024 are set aside. A replica holds one while it is being read.
    Maps(u64),
    /// The size of the data directory's disk, in bytes. A nearly empty replica counts as 64 KiB.
    Disk(u64),
}

impl Bound {
    /// Returns how an operator gets more of this resource.
    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::Descriptors(_) | Self::Maps(_) => "raise that limit",
            Self::Disk(_) => "enlarge the disk",
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Descriptors(count) => write!(f, "{count} file descriptors (ulimit -n)"),
            Self::Maps(count) => write!(f, "{count} memory maps (vm.max_map_count)"),
            Self::Disk(bytes) => write!(f, "a disk of {} MiB", bytes >> 20),
        }
    }
}

/// Returns the replica capacity of this process.
///
/// # Errors
/// Fails if the size of the disk cannot be read.
pub fn of_this_process(data_dir: &Path) -> io::Result<Capacity> {
    let descriptors = descriptor_limit();
    let maps = raftline_platform::memory_maps_max();
    let disk = rustix::fs::statvfs(data_dir)?;
    Ok(capacity_for(
        descriptors,
        maps,
        disk.f_blocks.saturating_mul(disk.f_frsize),
    ))
}

/// The file descriptors that connections and logs share.
///
/// A log can close its files and open them again, but a connection cannot. So the logs keep fewer files open as the
/// connections grow. The default [`Connections`] leave them at least a tenth of the descriptors.
#[derive(Debug)]
pub struct SharedDescriptors {
    limit: usize,
    /// The open files that the logs may have while connections do not need the descriptors.
    log_files_max: usize,
    connections: AtomicUsize,
}

/// One connection's descriptor, which counts against [`SharedDescriptors`] until it is dropped.
#[derive(Debug)]
pub struct CountedDescriptor(Arc<SharedDescriptors>);

impl SharedDescriptors {
    /// Shares `limit` descriptors, where `None` means no limit. The logs get at most one file per possible replica, and
    /// those with many readers borrow the files of the others.
    #[must_use]
    pub fn new(limit: Option<u64>, replicas: u32) -> Arc<Self> {
        Arc::new(Self {
            limit: limit
                .and_then(|all| usize::try_from(all).ok())
                .unwrap_or(usize::MAX),
            log_files_max: replicas as usize,
            connections: AtomicUsize::new(0),
        })
    }

    /// Counts a connection until the result is dropped.
    #[must_use]
    pub fn count_connection(self: &Arc<Self>) -> CountedDescriptor {
        self.connections.fetch_add(1, Ordering::Relaxed);
        CountedDescriptor(Arc::clone(self))
    }

    /// Returns how many files the logs of all shards may keep open now. The last eighth of the descriptors is left for
    /// other uses.
    #[must_use]
    pub fn log_files(&self) -> usize {
        // The result changes in steps, because each decrease makes the shards count their files.
        let step = (self.limit / 128).clamp(1, 1024);
        let connections = self
            .connections
            .load(Ordering::Relaxed)
            .next_multiple_of(step);

        let unused = (self.limit - self.limit / 8).saturating_sub(connections);
        unused.max(self.limit / 16).min(self.log_files_max)
    }

    /// Returns whether a new descriptor shows that less than a sixteenth of the limit is free. The system always hands
    /// out the lowest free number.
    #[must_use]
    pub fn is_among_last(&self, descriptor: RawFd) -> bool {
        usize::try_from(descriptor).is_ok_and(|number| number >= self.limit - self.limit / 16)
    }
}

impl Drop for CountedDescriptor {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The connection limit of each API. The gRPC and HTTP limits fit into the descriptors that are set aside from the
/// replicas. Kafka's can also take [those of the logs](SharedDescriptors).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connections {
    /// The connection limit of the gRPC listener, which serves other brokers, native clients and the CLI.
    pub grpc: usize,
    /// The limit for all Kafka listeners together.
    pub kafka: usize,
    pub http: usize,
}

/// The values of `--max-connections`; `None` for a listener that has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedConnections {
    pub grpc: Option<u32>,
    /// One entry per Kafka listener.
    pub kafka: Vec<Option<u32>>,
    pub http: Option<u32>,
}

impl Connections {
    /// Returns the default connection limits for this process's descriptor limit and the broker's memory, raised to the
    /// `requested` values as far as the descriptors allow.
    #[must_use]
    pub fn of_this_process(requested: &RequestedConnections, memory_bytes: u64) -> Self {
        let descriptors = descriptor_limit();
        let mut default = Self::defaults_for(descriptors);
        if requested.kafka.contains(&None) {
            default = default.with_shared_descriptors(descriptors, memory_bytes);
        }

        let wanted = default.raised_to(requested);
        let Some(descriptors) = descriptors.and_then(|all| usize::try_from(all).ok()) else {
            return wanted;
        };

        // No single API may use the last eighth of the descriptors.
        let available = descriptors - descriptors / 8;
        let total = wanted.grpc + wanted.kafka + wanted.http;
        if wanted != default && total > available {
            tracing::warn!(
                "--max-connections allows {total} connections in total, but the limit of {descriptors} file \
                 descriptors is enough for only {available} connections. The broker may run out of \
                 descriptors. Raise the descriptor limit (ulimit -n), or allow many connections only on the \
                 listener that needs them (--max-connections LISTENER=N)"
            );
        }

        let cap = |count: usize| count.min(available.max(CONNECTIONS_MIN));
        Self {
            grpc: cap(wanted.grpc),
            kafka: cap(wanted.kafka),
            http: cap(wanted.http),
        }
    }

    /// Raises these connection limits to slightly above the `requested` values of `--max-connections`. The configured
    /// limit is then reached first and refuses a new connection, whereas reaching this limit would close an idle
    /// connection.
    fn raised_to(self, requested: &RequestedConnections) -> Self {
        let raise = |default: usize, listeners: &[Option<u32>], spare: usize| {
            let limited: usize = listeners
                .iter()
                .flatten()
                .map(|count| *count as usize)
                .sum();
            let unlimited = if listeners.contains(&None) {
                default
            } else {
                spare
            };

            if limited == 0 {
                default
            } else {
                default.max(limited + unlimited)
            }
        };

        Self {
            grpc: raise(
                self.grpc,
                &[requested.grpc],
                self.grpc.min(PEER_CONNECTIONS),
            ),
            kafka: raise(self.kafka, &requested.kafka, CONNECTIONS_MIN),
            http: raise(self.http, &[requested.http], CONNECTIONS_MIN),
        }
    }

    /// Raises the Kafka limit to about half of all descriptors, as far as the memory allows. A process with few
    /// descriptors keeps its limit, because its logs have none to spare.
    fn with_shared_descriptors(self, descriptors: Option<u64>, memory_bytes: u64) -> Self {
        let by_descriptors = descriptors.map_or(u64::MAX, |all| {
            let half = (all / 2).next_multiple_of(1024);
            half.min(all.saturating_sub(RESERVED_DESCRIPTORS_MAX))
        });
        let by_memory = memory_bytes / KAFKA_CONNECTION_BYTES;
        let count = usize::try_from(by_descriptors.min(by_memory)).unwrap_or(usize::MAX);

        Self {
            kafka: count.min(KAFKA_CONNECTIONS_MAX).max(self.kafka),
            ..self
        }
    }

    fn defaults_for(descriptors: Option<u64>) -> Self {
        let apart = descriptors.map_or(RESERVED_DESCRIPTORS_MAX, |all| {
            (all / 2).min(RESERVED_DESCRIPTORS_MAX)
        });
        let part = |of: u64| {
            usize::try_from(apart / of)
                .unwrap_or(usize::MAX)
                .clamp(CONNECTIONS_MIN, limits::CONNECTIONS_MAX)
        };

        Self {
            grpc: part(5),
            kafka: part(3),
            http: part(16),
        }
    }
}

/// The most threads of each background pool. A pool starts further threads only when it has work for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackgroundThreads {
    /// The fsync threads. Their number is also that of the direct writes in flight.
    pub sync: usize,
    pub open: usize,
    pub read: usize,
    pub files: usize,
    /// The threads that compact ordinary topics. Internal topics have as many again.
    pub compaction: usize,
}

impl BackgroundThreads {
    /// Sizes the pools for a number of CPU cores. Each has a minimum, because its threads mostly wait for the disk.
    #[must_use]
    pub fn for_cores(cores: usize) -> Self {
        let cores = cores.min(COUNTED_CORES_MAX);
        Self {
            sync: cores.max(SYNC_THREADS_MIN),
            open: cores.max(limits::OPEN_THREADS),
            read: (cores / 2).max(limits::READ_THREADS),
            files: (cores / 4).max(limits::FILE_THREADS),
            compaction: (cores / 4).max(limits::COMPACTION_THREADS),
        }
    }
}

/// Returns this process's limit on file descriptors, if it has one.
pub(crate) fn descriptor_limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

fn capacity_for(descriptors: Option<u64>, maps: Option<u64>, disk_bytes: u64) -> Capacity {
    let of_descriptors = |all: u64| {
        (
            all - (all / 2).min(RESERVED_DESCRIPTORS_MAX),
            Bound::Descriptors(all),
        )
    };

    let of_maps = |all: u64| (all.saturating_sub(RESERVED_MAPS), Bound::Maps(all));
    let bounds = [
        descriptors.map(of_descriptors),
        maps.map(of_maps),
        Some((disk_bytes / REPLICA_BYTES_MIN, Bound::Disk(disk_bytes))),
    ];
    let least = bounds
        .into_iter()
        .flatten()
        .min_by_key(|(replicas, _)| *replicas);
    let (replicas, bound) = least.unwrap_or((u64::MAX, Bound::Disk(disk_bytes)));

    Capacity {
        replicas: u32::try_from(replicas.max(1)).unwrap_or(u32::MAX),
        bound,
    }
}

/// The number of cores beyond which the background pools stop growing. They all share one disk.
const COUNTED_CORES_MAX: usize = 32;

/// The size of the pool of fsync threads on a small machine.
const SYNC_THREADS_MIN: usize = 8;

/// The most descriptors that are set aside for connections and other uses than replicas.
const RESERVED_DESCRIPTORS_MAX: u64 = 8192;

/// The lowest connection limit of an API. Fewer connections would lock out a small cluster's brokers and its operator.
const CONNECTIONS_MIN: usize = 16;

/// The highest default limit on Kafka connections. At the limit, each new connection scans all others for an idle one.
const KAFKA_CONNECTIONS_MAX: usize = 65_536;

/// The memory that a busy Kafka connection may hold outside the budgets: a small request, and its allowance for
/// responses.
const KAFKA_CONNECTION_BYTES: u64 = 192 << 10;

/// The gRPC connections allowed for other brokers, which do not count against `--max-connections`.
const PEER_CONNECTIONS: usize = 1024;

/// The memory maps that are set aside for libraries, stacks and the allocator.
const RESERVED_MAPS: u64 = 1024;

/// The disk space that each replica is assumed to need. It is several times the size of an empty replica's first
/// segment, directory and saved Raft state.
const REPLICA_BYTES_MIN: u64 = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_bound_by_the_scarcest_resource() {
        let found = capacity_for(Some(256), Some(65_530), 1 << 40);
        assert_eq!(
            found,
            Capacity {
                replicas: 128,
                bound: Bound::Descriptors(256)
            }
        );
        assert_eq!(
            capacity_for(Some(65_536), Some(65_530), 1 << 40).replicas,
            57_344
        );

        let found = capacity_for(Some(1 << 20), Some(65_530), 1 << 40);
        assert_eq!(
            found,
            Capacity {
                replicas: 64_506,
                bound: Bound::Maps(65_530)
            }
        );

        let found = capacity_for(None, None, 64 << 20);
        assert_eq!(
            found,
            Capacity {
                replicas: 1024,
                bound: Bound::Disk(64 << 20)
            }
        );
        assert_eq!(
            capacity_for(Some(0), Some(0), 0).replicas,
            1,
            "never unknown"
        );
    }

    #[test]
    fn max_connections_raises_the_default() {
        let default = Connections::defaults_for(None);
        let kafka = |listeners: &[Option<u32>]| {
            default
                .raised_to(&RequestedConnections {
                    kafka: listeners.to_vec(),
                    ..<_>::default()
                })
                .kafka
        };
        assert_eq!(default.raised_to(&<_>::default()), default);
        assert_eq!(kafka(&[Some(15_000)]), 15_000 + CONNECTIONS_MIN);
        assert_eq!(
            kafka(&[Some(15_000), Some(5000), None]),
            20_000 + default.kafka
        );
        assert_eq!(kafka(&[Some(10)]), default.kafka);
    }

    #[test]
    fn connections_leave_descriptors_for_the_rest() {
        let among = |descriptors| {
            let Connections { grpc, kafka, http } = Connections::defaults_for(descriptors);
            (grpc, kafka, http)
        };
        assert_eq!(among(Some(256)), (25, 42, 16));
        assert_eq!(among(Some(1024)), (102, 170, 32));
        assert_eq!(among(Some(1 << 20)), (1638, 2048, 512));
        assert_eq!(
            (among(None), among(Some(16))),
            ((1638, 2048, 512), (16, 16, 16))
        );
    }

    #[test]
    fn background_threads_follow_the_cores() {
        let pools = |cores| {
            let threads = BackgroundThreads::for_cores(cores);
            [
                threads.sync,
                threads.open,
                threads.read,
                threads.files,
                threads.compaction,
            ]
        };

        assert_eq!(pools(1), pools(2));
        assert_eq!(pools(2), [8, 8, 4, 1, 1]);
        assert_eq!(pools(16), [16, 16, 8, 4, 4]);
        assert_eq!(pools(256), [32, 32, 16, 8, 8]);
    }

    #[test]
    fn kafka_connections_follow_descriptors_and_memory() {
        let kafka = |descriptors: u64, memory_mib: u64| {
            Connections::defaults_for(Some(descriptors))
                .with_shared_descriptors(Some(descriptors), memory_mib << 20)
                .kafka
        };

        assert_eq!(kafka(1024, 65_536), 170);
        assert_eq!(kafka(20_000, 2048), 10_240);
        assert_eq!(kafka(20_000, 1024), 5461);
        assert_eq!(kafka(20_000, 128), 2048);
        assert_eq!(kafka(1 << 20, 65_536), KAFKA_CONNECTIONS_MAX);
    }

    #[test]
    fn logs_yield_descriptors_to_connections_and_get_them_back() {
        let replicas = capacity_for(Some(20_000), None, 1 << 40).replicas;
        let shared = SharedDescriptors::new(Some(20_000), replicas);
        assert_eq!((replicas, shared.log_files()), (11_808, 11_808));

        let mut open: Vec<_> = (0..10_000).map(|_| shared.count_connection()).collect();
        assert!((7000..=7500).contains(&shared.log_files()));

        open.truncate(5000);
        assert_eq!(shared.log_files(), 11_808);
        assert!(!shared.is_among_last(18_749) && shared.is_among_last(18_750));
    }

    #[test]
    fn default_connections_leave_the_logs_a_tenth_of_the_descriptors() {
        for all in (256..70_000_usize).step_by(509) {
            let limit = Some(all as u64);
            let Connections { grpc, kafka, http } =
                Connections::defaults_for(limit).with_shared_descriptors(limit, u64::MAX);

            // Connections that have not authenticated yet have a reserve beyond the limit.
            let with_pending = |count: usize| count + (count / 4).clamp(16, 1024);
            let connections = with_pending(grpc) + with_pending(kafka) + with_pending(http);
            let shared = SharedDescriptors::new(limit, u32::MAX);
            shared.connections.store(connections, Ordering::Relaxed);

            assert!(shared.log_files() >= all / 10, "{all}");
            assert!(shared.log_files() + connections <= all - all / 8, "{all}");
        }
    }
}
