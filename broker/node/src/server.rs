//! Starts, runs and stops a whole broker. The last step of startup opens the listeners, and the first step of shutdown
//! transfers leadership to other brokers.

use crate::limits;
use crate::shutdown::Stop;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use raftline_admin::Admin;
use raftline_admin::blocking::spawn_blocking;
use raftline_common::clock::Clock;
use raftline_config::security::Security;
use raftline_config::{Config, ProcessRole};
use raftline_engine::background::clock_file::ClockFile;
use raftline_engine::capacity::{BackgroundThreads, Connections, RequestedConnections};
use raftline_engine::view::NodeView;
use raftline_engine::{Engine, EngineOptions};
use raftline_executor::resharding::{self, Resharding};
use raftline_identity::{Identity, IdentityError};
use raftline_peer::Peers;
use raftline_proto::ids::{BootId, GroupId, Incarnation};
use raftline_services::admission::gate::Gate;
use raftline_services::applications::ApplicationFactories;
use raftline_services::broker::{Broker, ServiceOptions};
use raftline_services::budget_sizes::{self, BudgetSizes};
use raftline_services::cluster::NewTopicDefaults;
use raftline_services::connection_slots::ListenerSlots;
use raftline_services::host;
use raftline_services::local_node::LocalNode;
use raftline_services::registration::{self, Addresses};
use raftline_services::request::{ETCD, GRPC, HTTP, REDIS};
use raftline_services::tables::TableOptions;
use raftline_shard::config::{ShardConfig, Timings, TopicDefaults};
use raftline_shard::topic_configs::options::TopicOptions;
use raftline_storage::RealDisk;
use raftline_tiering::bucket::Bucket;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio_util::sync::CancellationToken;

mod directory_watch;
mod error;
mod join;
mod listeners;
mod old_formats;
mod optional_apis;
mod preflight;
mod readmission;
mod rejoin;
mod tasks;

pub use error::ServeError;
pub use listeners::{
    ADDRESS_FILE, ETCD_ADDRESS_FILE, HTTP_ADDRESS_FILE, KAFKA_ADDRESS_FILE, REDIS_ADDRESS_FILE,
};
use listeners::{listen, remove_addresses, write_address};

/// The advertised addresses of a broker that is ready for clients.
#[derive(Clone, Debug)]
pub struct Ready {
    /// The address of the gRPC listener.
    pub grpc: String,
    /// The name and address of each Kafka listener.
    pub kafka: Vec<(String, String)>,
    /// The address of the HTTP listener, if there is one.
    pub http: Option<String>,
    /// The URL of the etcd listener, if there is one.
    pub etcd: Option<String>,
    /// The address of the Redis listener, if there is one.
    pub redis: Option<String>,
}

type ReadyCallback = Box<dyn FnOnce(&Ready, Arc<Admin>) + Send>;

/// The parts of a broker that the program around it supplies.
#[derive(Default)]
struct Embedding {
    gate: Option<Arc<dyn Gate>>,
    applications: ApplicationFactories,
    role: ProcessRole,
}

/// Runs a broker until it is asked to stop.
///
/// # Errors
/// Fails if the broker cannot start, or has to stop without being asked.
pub async fn serve(config: Config, asked: Stop) -> Result<(), ServeError> {
    serve_with(Embedding::default(), config, asked, Box::new(|_, _| {})).await
}

/// Runs a broker inside another program. Calls `ready` once the cluster has formed and has registered this broker.
///
/// # Errors
/// As [`serve`].
pub async fn serve_and_notify(
    config: Config,
    asked: Stop,
    ready: impl FnOnce(&Ready) + Send + 'static,
) -> Result<(), ServeError> {
    serve_with(
        Embedding::default(),
        config,
        asked,
        Box::new(move |addresses, _| ready(addresses)),
    )
    .await
}

/// Runs a broker that also passes every request to `gate`, a hook that can deny it. Calls `ready` once the cluster has
/// formed and has registered this broker.
///
/// # Errors
/// As [`serve`].
pub async fn serve_behind(
    gate: Arc<dyn Gate>,
    config: Config,
    asked: Stop,
    ready: impl FnOnce(&Ready) + Send + 'static,
) -> Result<(), ServeError> {
    let embedding = Embedding {
        gate: Some(gate),
        ..Embedding::default()
    };

    serve_with(
        embedding,
        config,
        asked,
        Box::new(move |addresses, _| ready(addresses)),
    )
    .await
}

/// Runs a broker with a program's state machines, as a [guest](ProcessRole::Guest) in its process. Passes the broker's
/// services to `ready` once the cluster has registered this broker.
///
/// # Errors
/// As [`serve`].
pub async fn serve_as_guest(
    applications: ApplicationFactories,
    config: Config,
    asked: Stop,
    ready: impl FnOnce(&Ready, Arc<Admin>) + Send + 'static,
) -> Result<(), ServeError> {
    let embedding = Embedding {
        gate: None,
        applications,
        role: ProcessRole::Guest,
    };

    serve_with(embedding, config, asked, Box::new(ready)).await
}

/// Runs a broker. The future is boxed and not generic, so that a calling crate does not compile the broker again.
fn serve_with(
    embedding: Embedding,
    mut config: Config,
    asked: Stop,
    ready: ReadyCallback,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(async move {
        if embedding.role == ProcessRole::Owner {
            raftline_common::allocator::allow_trimming();
        }

        // New directories are fsynced up to the data directory's parent, which a relative path may not name.
        config.data_dir = std::path::absolute(&config.data_dir)
            .map_err(|error| at_path("cannot resolve --data-dir", &config.data_dir, error))?;
        config.copies = preflight::copy_policy(&config);
        let data_dir = config.data_dir.clone();
        let served = Box::pin(open_and_run(embedding, config, asked, ready)).await;
        served.map_err(|error| preflight::with_copy_token(error, &data_dir))
    })
}

async fn open_and_run(
    embedding: Embedding,
    mut config: Config,
    asked: Stop,
    ready: ReadyCallback,
) -> Result<(), ServeError> {
    let clock = Clock::start();
    let security = Arc::new(prepare(&config).await?);
    let bucket = open_bucket(&config)?;
    let _reloading = security
        .keep_current(embedding.role)
        .map_err(ServeError::Signals)?;
    for warning in security.warnings(clock.now().wall).iter() {
        tracing::warn!("{warning}");
    }
    if let Some(warning) = budget_sizes::excess_warning(&config) {
        tracing::warn!("{warning}");
    }

    let identity = Arc::new(rejoin::claim_or_replace(&mut config)?);
    let boot = BootId(rand::random());
    let peers = Peers::with_connector(
        Arc::clone(&identity),
        boot,
        &config.peers,
        security.peer_connector(),
    );
    let joins = tokio::select! {
        joins = join::learn_members(&config, &identity, &peers) => joins?,
        () = asked.graceful.cancelled() => return Ok(()),
    };

    let disk = preflight::open_disk(&config)
        .map_err(|error| at_path("cannot access the data directory", &config.data_dir, error))?;

    // Finish an interrupted resharding first. A shard directory that is only staged would otherwise count as lost.
    resharding::settle(&disk, &config.data_dir, &identity.shards())?;
    tokio::select! {
        replaced = readmission::replace_states(&config, &identity, &peers, &disk) => replaced?,
        () = asked.graceful.cancelled() => return Ok(()),
    }

    // Remove stale address files, so that a reader finds this process's address or none.
    drop(std::fs::remove_file(config.data_dir.join(ADDRESS_FILE)));
    remove_addresses(&config);
    config.shards = reshard(&config, &identity, &disk)?;

    // The sizes depend on the final number of shards.
    let budgets = BudgetSizes::of(&config)?;
    if let Some(options) = &mut config.bucket {
        options.memory_bytes = budgets.bucket as u64;
    }

    let pending = readmission::pending(&config, &disk);

    let own = StartupContext {
        identity: &identity,
        disk: &disk,
        boot,
        clock,
        joins,
        pending: &pending,
        security: &security,
        bucket: bucket.as_ref(),
        budgets: &budgets,
    };

    let clock_note = ClockFile::read(&config.data_dir);
    let mut engine = start_engine(&config, own, &clock_note, &peers)?;

    // Check for a rollback before any peer sees this node.
    let noted = identity.save_shard_generations(engine.generations().to_vec(), engine.recorded());
    let is_right = noted.is_ok();
    let ended = match noted {
        Ok(()) => {
            let mut keeping = tokio::task::JoinSet::new();
            keeping.spawn(clock_note.keep(Arc::clone(engine.view())).boxed());
            keeping.spawn(directory_watch::keep_updated(Arc::clone(&identity)).boxed());
            let ended = run(embedding, &config, &asked, own, &peers, &mut engine, ready).await;
            keeping.shutdown().await;
            ended
        }
        Err(error) => Err(error.into()),
    };

    // Stop the engine even after an error. It would otherwise keep writing to a directory that may be deleted, or owned
    // by another process.
    stop_engine(engine).await;
    rejoin::record_removal(&ended, &config, &identity);
    release_directory(&identity, is_right).await;
    rejoin::wait_if_removed(ended, &config, &peers, &asked).await
}

/// Performs the startup steps that have no side effects, so that `--check` can run them while a broker is running with
/// the same configuration.
pub(crate) async fn prepare(config: &Config) -> Result<Security, ServeError> {
    optional_apis::check(config)?;
    old_formats::check(config)?;
    BudgetSizes::of(config)?;
    listeners::check_exposure(config).await?;
    Ok(Security::load(
        config.security.clone(),
        &config.cluster_name,
        config.node,
    )?)
}

/// Reads the bucket's keys and certificates. It sends no request, so an outage cannot delay the start.
pub(crate) fn open_bucket(config: &Config) -> Result<Option<Arc<dyn Bucket>>, ServeError> {
    let location = config.bucket.as_ref().map(|options| &options.location);
    Ok(location.map(raftline_bucket::open).transpose()?)
}

/// Locks the data directory for this process.
fn claim(config: &Config) -> Result<Identity, IdentityError> {
    let drawn = Incarnation(rand::random());
    let identity = Identity::claim_with_policy(
        &config.data_dir,
        config.node,
        &config.cluster_name,
        drawn,
        config.copies,
    )?;

    if config.security.identifies_users {
        raftline_identity::restrict_permissions(&config.data_dir)?;
    }
    Ok(identity)
}

/// Converts the data directory to the configured number of shards, if that is possible now. Returns the resulting
/// number of shards.
fn reshard(config: &Config, identity: &Identity, disk: &RealDisk) -> Result<u32, ServeError> {
    let owner = identity.incarnation();
    let promised = &identity.shards();
    Resharding {
        disk,
        data_dir: &config.data_dir,
        owner,
        promised,
        copies: config.copies,
    }
    .run(config.shards, |generations, recorded| {
        Ok(identity.save_shard_generations(generations, recorded)?)
    })
}

fn start_engine(
    config: &Config,
    StartupContext {
        identity,
        disk,
        boot,
        clock,
        budgets,
        ..
    }: StartupContext<'_>,
    clock_note: &ClockFile,
    peers: &Peers,
) -> Result<Engine, ServeError> {
    if disk.kernel_is_too_old() {
        tracing::info!(
            "this kernel is older than Linux 5.8, so the broker fsyncs each file separately instead of \
             using syncfs. This is slower with many active partitions"
        );
    }

    let options = EngineOptions {
        disk: disk.clone(),
        data_dir: config.data_dir.clone(),
        clock,
        shards: shard_configs(config, identity, boot),
        background: BackgroundThreads::for_cores(config.cores),
        inbox_bytes_max: budgets.inbox,
        tail_bytes_max: budgets.tails as u64,
        held_bytes_max: budgets.reads as u64,
        promised: identity.shards(),
        copies: config.copies,
        clock_doubt: clock_note.doubt(Clock::boot_wall_time()),
        recorded: identity.recorded().clone(),
        reserve_bytes: config.disk_reserve_bytes,
    };

    Ok(peers.start_engine(options)?)
}

async fn stop_engine(engine: Engine) {
    match spawn_blocking(move || engine.stop()).await {
        Ok(Ok(())) => tracing::info!("stopped"),
        Ok(Err(error)) => {
            tracing::warn!(%error, "the broker stopped, but its last flush to disk failed, so log recovery \
                 at the next start takes longer")
        }
        Err(error) => {
            tracing::error!(%error, "internal error while stopping, so log recovery at the next \
            start may take longer. Please report it with `raftline debug bundle`")
        }
    }
}

/// Saves the state that the next start needs, and unlocks the data directory. If the directory turned out to be
/// restored from an older copy, the marker file that reveals this is not updated, so that the next start detects the
/// problem too.
async fn release_directory(identity: &Arc<Identity>, is_right: bool) {
    let own = Arc::clone(identity);
    let keeping = move || {
        if is_right {
            let _ = own.write_rollback_marker();
        }
        own.save_peer_counts()
    };

    match spawn_blocking(keeping).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(
                %error,
                "failed to update the `identity` file while stopping. No records are affected. After its \
                 restart, this broker may fail to detect that another broker was started from an outdated \
                 backup"
            )
        }
        Err(error) => {
            tracing::error!(
                %error,
                "internal error while stopping: the `identity` file in the data directory was not updated. \
                 No records are affected. Please report it with `raftline debug bundle`"
            )
        }
    }

    identity.release();
}

/// The values that the startup steps share: the data directory's identity, the disk interface and the clock.
#[derive(Clone, Copy)]
struct StartupContext<'a> {
    identity: &'a Arc<Identity>,
    disk: &'a RealDisk,
    security: &'a Arc<Security>,
    bucket: Option<&'a Arc<dyn Bucket>>,
    budgets: &'a BudgetSizes,
    boot: BootId,
    clock: Clock,
    /// Whether this broker, or its data directory, is new to an existing cluster and may not be registered yet.
    joins: bool,
    /// The shards whose file of Raft terms and votes was lost, each with the information that it still needs from other
    /// brokers before its replicas can start.
    pending: &'a readmission::Pending,
}

/// Serves until asked to stop, then transfers leadership and closes the listeners. The caller stops the engine.
async fn run(
    embedding: Embedding,
    config: &Config,
    asked: &Stop,
    own: StartupContext<'_>,
    peers: &Peers,
    engine: &mut Engine,
    ready: ReadyCallback,
) -> Result<(), ServeError> {
    let began = own.clock.monotonic();
    tokio::select! {
        open = wait_for_metadata(engine.view(), peers) => {
            open?;
            let took_ms = own.clock.monotonic().since(began).as_millis();
            tracing::info!(took_ms, "loaded the cluster's metadata");
        }
        () = asked.graceful.cancelled() => {}
    }

    let stop = CancellationToken::new();
    let _stopped_in_any_case = stop.clone().drop_guard();
    let listeners = listen(config).await?;
    let told = listeners.advertised_addresses();
    let addresses = Addresses {
        grpc: told.grpc.clone(),
        kafka: told.kafka.iter().cloned().collect(),
        rack: config.rack.clone(),
        machines: embedding.applications.keys().cloned().collect(),
    };
    let arrival = join::Registrant {
        config,
        identity: own.identity,
        peers,
        addresses: &addresses,
        view: engine.view(),
    };

    if own.joins {
        tokio::select! {
            biased;
            () = join::until_known(config.node, engine.view()) => {}
            registered = arrival.register() => registered?,
            () = asked.graceful.cancelled() => return Ok(()),
        }
    }

    let connections = connection_limits(config);
    log_resources(config, own.budgets, connections);

    let slots = ListenerSlots::new(
        connections.grpc,
        connections.kafka,
        connections.http,
        engine.descriptors(),
    );
    let options = service_options(config, own, embedding, &told, addresses.clone(), slots);
    let node = local_node(own, peers, engine, &stop);
    let broker = Arc::new(Broker::new(&node, options));
    let admin = Admin::new(
        &node,
        broker,
        config.metrics_series_max,
        asked.graceful.clone(),
    );

    let bound = listeners.bound;
    let mut serving = tasks::start(config, own, peers, engine, &admin, listeners);
    write_address(&config.data_dir.join(ADDRESS_FILE), bound)?;
    log_start(config, own, bound, &told.grpc, engine.reserve_bytes());

    let cluster = &admin.broker.cluster;
    let services = Arc::clone(&admin);
    let wanted = addresses.clone();
    serving.tasks.spawn(
        async move {
            registration::registered(&services.broker.cluster, &wanted).await;
            ready(&told, services);
        }
        .boxed(),
    );

    let arriving = async {
        let readmitting =
            readmission::readmit_the_rest(own.pending.clone(), arrival, engine.shards(), own.disk);
        tokio::try_join!(arrival.update_address(), async {
            readmitting.await;
            Ok(())
        })
    };

    let registering = async {
        preflight::wait_for_former_members(config, own.identity).await;
        registration::register(cluster, &addresses).await
    };
    let ended = tokio::select! {
        () = asked.graceful.cancelled() => Ok(()),
        rejection = peers.wait_for_rejection() => Err(ServeError::of_rejection(rejection)),
        message = registering => Err(ServeError::of_registration(message, config.node)),
        Err(error) = Box::pin(arriving) => Err(error),
        error = persist_cluster_identity(own.identity, engine.view()) => Err(error.into()),
        error = directory_watch::wait_for_identity_loss(own.identity) => Err(error.into()),
        error = serving.failed() => Err(error),
    };

    drop(std::fs::remove_file(config.data_dir.join(ADDRESS_FILE)));
    if ended.is_ok() {
        tracing::info!("stopping: handing leadership over to other brokers");
        let handed_over = tokio::select! {
            handed_over = engine.drain(config.timings.drain + limits::DRAIN_SLACK) => handed_over,
            () = asked.immediate.cancelled() => false,
        };
        tracing::info!(handed_over, "closing connections");

        // Finish HTTP requests while the other brokers are still reachable, since a response may need them.
        tokio::select! {
            () = serving.finish_http() => {}
            () = asked.immediate.cancelled() => {}
        }
    }

    stop.cancel();
    serving.close().await;
    remove_addresses(config);
    ended
}

fn service_options(
    config: &Config,
    own: StartupContext<'_>,
    embedding: Embedding,
    told: &Ready,
    addresses: Addresses,
    slots: ListenerSlots,
) -> ServiceOptions {
    ServiceOptions {
        addresses,
        security: Arc::clone(own.security),
        bucket: config.bucket.clone().zip(own.bucket.cloned()),
        gate: embedding.gate,
        applications: embedding.applications,
        slots,
        budgets: *own.budgets,
        new_topics: NewTopicDefaults {
            auto_create: config.auto_create_topics,
            replication: config.default_replication,
            partitions: config.default_partitions,
            segment_bytes: config.default_segment_bytes,
            configs: config.default_topic_configs,
            has_bucket: config.bucket.is_some(),
        },
        groups: config.groups.clone(),
        transactions: config.transactions,
        tables: TableOptions {
            memory_bytes: Some(own.budgets.tables as u64),
            etcd_table: config.tables.etcd_table.clone(),
            etcd_url: told.etcd.clone(),
            redis_table: config.tables.redis_table.clone(),
            redis_address: told.redis.clone(),
        },
        broker_session: config.timings.broker_session,
        trace_every: config.trace_every,
        settings: config.values.clone(),
    }
}

fn local_node(
    own: StartupContext<'_>,
    peers: &Peers,
    engine: &Engine,
    stop: &CancellationToken,
) -> LocalNode {
    LocalNode {
        identity: Arc::clone(own.identity),
        view: Arc::clone(engine.view()),
        shards: engine.shards().clone(),
        peers: peers.clone(),
        heartbeat: engine.heartbeat().clone(),
        clock: own.clock,
        reserve_bytes: engine.reserve_bytes(),
        stop: stop.clone(),
    }
}

/// Computes the connection limits from the file descriptor limit, the memory and `--max-connections`.
fn connection_limits(config: &Config) -> Connections {
    let limits = &config.security.connections.count;
    let of = |listener: &str| limits.get(listener).or_else(|| limits.get("")).copied();

    // The Redis listener shares the connection slots of the Kafka listeners, and the etcd listener those of gRPC.
    let redis = config.tables.redis.as_ref().map(|_| of(REDIS));
    let kafka = config
        .kafka
        .iter()
        .map(|listener| of(&listener.name))
        .chain(redis)
        .collect();

    let etcd = config.tables.etcd.as_ref().and_then(|_| of(ETCD));
    let grpc = of(GRPC).into_iter().chain(etcd).reduce(u32::saturating_add);
    let requested = RequestedConnections {
        grpc,
        kafka,
        http: of(HTTP),
    };

    Connections::of_this_process(&requested, memory_bytes(config))
}

/// Returns the memory from which the default limits follow.
fn memory_bytes(config: &Config) -> u64 {
    config.memory_bytes.unwrap_or_else(host::usable_memory)
}

/// Returns the most idempotent producers that each shard leads. One partition can always reach its own limit.
fn producers_per_shard(config: &Config) -> usize {
    use raftline_shard::limits::{MEMORY_BYTES_PER_PRODUCER, PRODUCERS_MAX};

    let count = memory_bytes(config) / MEMORY_BYTES_PER_PRODUCER / u64::from(config.shards);
    usize::try_from(count)
        .unwrap_or(usize::MAX)
        .max(PRODUCERS_MAX)
}

/// Waits until this broker's replica of the metadata group has loaded its log. The rest of the broker sees that
/// metadata shortly afterwards, if it is recent enough.
async fn wait_for_metadata(view: &NodeView, peers: &Peers) -> Result<(), ServeError> {
    let mut changes = view.changes();
    loop {
        changes.borrow_and_update();
        if let Some(reason) = view.failure(GroupId::METADATA) {
            let may_heal =
                view.were_metadata_damaged.load(Ordering::Relaxed) && !peers.states().is_empty();
            return if may_heal {
                Ok(())
            } else {
                Err(ServeError::Metadata { reason })
            };
        }

        if view.leader(GroupId::METADATA).is_some() || changes.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Saves the cluster's id and feature level in the identity file as soon as they are known. Runs forever, unless the
/// file already has a different cluster id or cannot be written.
async fn persist_cluster_identity(identity: &Arc<Identity>, view: &NodeView) -> IdentityError {
    let mut changes = view.changes();
    loop {
        changes.borrow_and_update();
        let image = view.image();
        let known = identity.cluster_id();
        let level = image.feature_level;
        let is_raised = level > identity.feature_level();

        if let Some((id, _)) = image.cluster
            && !identity.has_saved_cluster(id, level)
        {
            let noting = Arc::clone(identity);
            let note = move || noting.save_cluster(id, level);

            match spawn_blocking(note).await {
                Ok(Ok(())) if known.is_none() => {
                    tracing::info!(
                        event_type = "cluster_joined",
                        cluster_id = %id,
                        feature_level = level,
                        "joined the cluster"
                    );
                }
                Ok(Ok(())) if is_raised => {
                    tracing::info!(feature_level = level, "the cluster's upgrade is finalized")
                }
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error,
                Err(error) => {
                    tracing::error!(%error, "internal error: failed to save the cluster id in \
                    the data directory. The broker tries again at the next metadata change. Unless the \
                    broker was stopping, please report this error with `raftline debug bundle`")
                }
            }
        }

        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn shard_configs(config: &Config, identity: &Identity, boot: BootId) -> Vec<ShardConfig> {
    let cluster_id_seed = rand::random();
    let producers_max = producers_per_shard(config);
    let shard = |shard| ShardConfig {
        shard,
        shards: config.shards,
        node: config.node,
        incarnation: identity.incarnation(),
        boot,
        peers: identity.members(),
        joined: identity.joined(),
        cluster_name: config.cluster_name.clone(),
        cluster_id_seed,
        seed: rand::random(),
        timings: Timings {
            heartbeat_interval: config.timings.heartbeat_interval,
            heartbeat_timeout: config.timings.heartbeat_timeout,
            election_min: config.timings.election_timeout_min,
            election_max: config.timings.election_timeout_max,
            resend: config.timings.resend,
            retention_interval: config.timings.cleanup,
            drain_limit: config.timings.drain,
            preferred_after: config.timings.preferred_leader,
            voter_replaced_after: config.timings.replace_voter,
            clock_drift_percent: config.timings.clock_drift_percent,
            ..Timings::default()
        },
        in_flight_bytes_max: raftline_shard::limits::IN_FLIGHT_BYTES_MAX,
        producers_max,
        snapshot_after: raftline_shard::limits::SNAPSHOT_AFTER,
        balances_new_cluster: true,
        confirms_metadata: !config.stale_metadata_writes,
        topic_options: TopicOptions::from_fn(|name| match name {
            "segment.bytes" => config.default_segment_bytes.map(u64::cast_signed),
            name => config.default_topic_configs.get(name),
        }),
        defaults: TopicDefaults {
            partitions: config.default_partitions,
            replication: config.default_replication.unwrap_or(3),
        },
    };

    (0..config.shards).map(shard).collect()
}

fn log_resources(config: &Config, budgets: &BudgetSizes, connections: Connections) {
    let background = BackgroundThreads::for_cores(config.cores);
    tracing::info!(
        cores = config.cores,
        network_threads = config.workers,
        sync_threads = background.sync,
        open_threads = background.open,
        read_threads = background.read,
        file_threads = background.files,
        compaction_threads = background.compaction,
        kafka_connections = connections.kafka,
        grpc_connections = connections.grpc,
        http_connections = connections.http,
        budgets_bytes = budgets.total(config),
        tables_bytes = budgets.tables,
        "sized the threads, connection limits and memory budgets for this machine"
    );
}

fn log_start(
    config: &Config,
    StartupContext { identity, boot, .. }: StartupContext<'_>,
    bound: SocketAddr,
    advertised: &str,
    reserve_bytes: u64,
) {
    let peers: Vec<String> = config
        .peers
        .iter()
        .map(|(node, address)| format!("{node}={address}"))
        .collect();
    tracing::info!(
        event_type = "broker_started",
        version = env!("CARGO_PKG_VERSION"),
        node = %config.node,
        cluster = %config.cluster_name,
        cluster_id = identity.cluster_id().map(|id| id.to_string()),
        incarnation = %identity.incarnation(),
        boot = %boot,
        data_dir = %config.data_dir.display(),
        formatted = identity.formatted(),
        grpc = %bound,
        advertised,
        peers = peers.join(","),
        shards = config.shards,
        reserve_bytes,
        pid = std::process::id(),
        "broker started"
    );
}

fn at_path(action: &'static str, path: &std::path::Path, error: std::io::Error) -> ServeError {
    ServeError::Path {
        action,
        path: path.to_owned(),
        error,
    }
}

const fn io(action: &'static str, error: std::io::Error) -> ServeError {
    ServeError::Io { action, error }
}
