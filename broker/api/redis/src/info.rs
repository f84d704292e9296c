//! `INFO`. The numbers of a table need permission to describe it, and are zero otherwise.

use crate::limits::{INFO_WAIT, REDIS_VERSION};
use crate::session::Session;
use crate::statistics::{CommandCounts, TableCounters};
use futures_util::future::join_all;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::redis::{DatabaseSize, Usage};
use raftline_services::host::{self, ProcessUsage};
use raftline_shard::topic_configs::tables::quota_bytes;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// The size of this broker's regions of a table.
#[derive(Default)]
struct TableSize {
    bytes: u64,
    quota_bytes: u64,
    lua_bytes: u64,
    /// The number of the table's scripts in this broker's cache.
    scripts: usize,
    databases: BTreeMap<u32, DatabaseSize>,
}

impl TableSize {
    fn add(&mut self, usage: Usage) {
        self.bytes += usage.bytes;
        self.lua_bytes += usage.lua_bytes;
        for database in usage.databases {
            let sum = self.databases.entry(database.number).or_default();
            sum.keys += database.keys;
            sum.expiring_keys += database.expiring_keys;
        }
    }
}

/// Builds the text of the wanted sections.
pub(crate) async fn info(session: &Session, wanted: &[&[u8]]) -> String {
    let has = |name: &str| {
        wanted
            .iter()
            .any(|section| section.eq_ignore_ascii_case(name.as_bytes()))
    };
    let wants_all = has("all") || has("everything");
    let wants_default = wanted.is_empty() || has("default");
    let is_wanted =
        |name: &str| wants_all || has(name) || (wants_default && name != "Commandstats");

    let mut size = TableSize::default();
    let mut counters = TableCounters::default();
    let mut process = ProcessUsage::default();

    let admission = &session.listener.broker.admission;
    if admission.may(
        &session.context,
        Operation::Describe,
        Resource::topic(&session.table_name()),
    ) {
        if is_wanted("Memory") || is_wanted("Keyspace") {
            size = table_size(session).await;
        }
        if is_wanted("Memory") || is_wanted("CPU") {
            process = host::process();
        }
        counters = read_counters(session, size.bytes);
    }

    // In these texts, spaces separate the fields.
    let sections = [
        ("Server", server(session)),
        ("Clients", clients(session)),
        ("Memory", memory(&size, &counters, process)),
        ("Persistence", PERSISTENCE.to_owned()),
        ("Stats", stats(session, &mut counters)),
        ("Replication", "role:master connected_slaves:0".to_owned()),
        ("CPU", cpu(process)),
        (
            "Commandstats",
            counters
                .commands
                .iter()
                .filter_map(|(name, counts)| command_field(name, counts))
                .collect(),
        ),
        (
            "Errorstats",
            counters
                .errors
                .iter()
                .map(|(code, count)| format!("errorstat_{code}:count={count} "))
                .collect(),
        ),
        (
            "Cluster",
            format!("cluster_enabled:{}", u8::from(session.mode() == "cluster")),
        ),
        (
            "Keyspace",
            size.databases.iter().map(database_field).collect(),
        ),
    ];

    let mut texts = Vec::new();
    for (name, fields) in sections.iter().filter(|(name, _)| is_wanted(name)) {
        let lines: String = fields
            .split_whitespace()
            .flat_map(|field| [field, "\r\n"])
            .collect();
        texts.push(format!("# {name}\r\n{lines}"));
    }

    texts.join("\r\n")
}

const PERSISTENCE: &str =
    "loading:0 aof_enabled:1 rdb_bgsave_in_progress:0 aof_rewrite_in_progress:0";

fn read_counters(session: &Session, table_bytes: u64) -> TableCounters {
    let statistics = session.statistics();
    let counters = &mut statistics.lock().counters;

    counters.peak_bytes = counters.peak_bytes.max(table_bytes);
    counters.clone()
}

fn server(session: &Session) -> String {
    let now = session.listener.broker.clock.now();
    let uptime = now.monotonic.since(session.listener.started).as_secs();

    format!(
        "redis_version:{REDIS_VERSION} raftline_version:{version} redis_mode:{mode} os:{os} arch_bits:64 \
         process_id:{process} tcp_port:{port} server_time_usec:{micros} uptime_in_seconds:{uptime} \
         uptime_in_days:{days}",
        version = env!("CARGO_PKG_VERSION"),
        mode = session.mode(),
        os = std::env::consts::OS,
        process = std::process::id(),
        port = session
            .local_address()
            .rsplit_once(':')
            .map_or("0", |(_, port)| port),
        micros = now.wall.get() * 1000,
        days = uptime / 86_400,
    )
}

fn clients(session: &Session) -> String {
    let tables = &session.listener.broker.tables;
    let connected = session.listener.clients.lock().len();
    let blocked = tables.blocked_clients();
    let subscribers = tables.subscribers();

    format!("connected_clients:{connected} blocked_clients:{blocked} pubsub_clients:{subscribers}")
}

fn memory(size: &TableSize, counters: &TableCounters, process: ProcessUsage) -> String {
    let sizes = [
        ("used_memory", size.bytes),
        ("used_memory_rss", process.resident_bytes),
        ("used_memory_peak", counters.peak_bytes),
        ("used_memory_lua", size.lua_bytes),
        ("maxmemory", size.quota_bytes),
    ];
    let fields =
        sizes.map(|(name, bytes)| format!("{name}:{bytes} {name}_human:{} ", human_size(bytes)));
    let peak_percent = 100.0 * size.bytes as f64 / counters.peak_bytes.max(1) as f64;

    format!(
        "{}used_memory_peak_perc:{peak_percent:.2}% maxmemory_policy:noeviction number_of_cached_scripts:{}",
        fields.concat(),
        size.scripts
    )
}

fn stats(session: &Session, counters: &mut TableCounters) -> String {
    let connections = session.listener.accepted.load(Ordering::Relaxed);
    let calls: u64 = counters.commands.values().map(|counts| counts.calls).sum();
    let rate = counters.call_rate(session.listener.broker.clock.monotonic());

    format!(
        "total_connections_received:{connections} total_commands_processed:{calls} \
         instantaneous_ops_per_sec:{rate} total_net_input_bytes:{} total_net_output_bytes:{} \
         evicted_keys:0 total_error_replies:{}",
        counters.input_bytes, counters.output_bytes, counters.error_replies
    )
}

fn cpu(process: ProcessUsage) -> String {
    let system = process.system_seconds;
    let user = process.cpu_seconds - system;

    format!("used_cpu_sys:{system:.6} used_cpu_user:{user:.6}")
}

fn command_field(name: &str, counts: &CommandCounts) -> Option<String> {
    let CommandCounts {
        calls,
        rejections,
        errors,
        nanos,
    } = *counts;
    if calls + rejections == 0 {
        return None;
    }

    let micros = nanos / 1000;
    let per_call = micros as f64 / calls.max(1) as f64;
    let failures = errors.saturating_sub(rejections);

    Some(format!(
        "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={per_call:.2},\
         rejected_calls={rejections},failed_calls={failures} "
    ))
}

fn database_field((number, size): (&u32, &DatabaseSize)) -> String {
    format!(
        "db{number}:keys={},expires={},avg_ttl=0 ",
        size.keys, size.expiring_keys
    )
}

fn human_size(bytes: u64) -> String {
    for (unit, shift) in [('T', 40), ('G', 30), ('M', 20), ('K', 10)] {
        let unit_bytes: u64 = 1 << shift;
        if bytes >= unit_bytes {
            return format!("{:.2}{unit}", bytes as f64 / unit_bytes as f64);
        }
    }

    format!("{bytes}B")
}

async fn table_size(session: &Session) -> TableSize {
    let broker = &session.listener.broker;
    let mut size = TableSize::default();
    let Some(table) = session.existing_table() else {
        return size;
    };

    let nodes = if table.is_sharded {
        Some(session.listener.directory.nodes().await)
    } else {
        None
    };

    let mut asked = Vec::new();
    for region in table.map.regions() {
        let partition = table.partition(region.partition);
        if nodes
            .as_ref()
            .is_none_or(|nodes| nodes.is_own(broker, partition))
        {
            asked.push(
                broker
                    .tables
                    .region_usage(partition, broker.clock.after(INFO_WAIT)),
            );
        }
    }

    size.scripts = session.cached_script_count();
    size.quota_bytes = quota_bytes(&table.topic.configs).saturating_mul(asked.len() as u64);
    for usage in join_all(asked).await.into_iter().flatten() {
        size.add(usage);
    }

    size
}
