//! Reads the sizes of this broker's table replicas.

use super::Metrics;
use super::collector::SampleSet;
use raftline_services::limits;

impl Metrics {
    pub(super) async fn gather_tables(&self, found: &mut SampleSet) {
        let tables = &self.broker.tables;
        found.set(
            "raftline_tables_memory_used_bytes",
            tables.memory.used_bytes(),
        );
        found.set(
            "raftline_tables_memory_max_bytes",
            tables.memory.limit_bytes(),
        );

        found.set("raftline_redis_commands", tables.redis_steps.get());
        found.set("raftline_redis_blocked_clients", tables.blocked_clients());
        found.set("raftline_redis_subscribers", tables.subscribers());
        found.set("raftline_region_splits", tables.splits.get());
        let usages = tokio::time::timeout(limits::ENDS_WAIT, tables.usages())
            .await
            .unwrap_or_default();

        for (table, usage) in usages.iter().take(self.series_max) {
            found.by("raftline_table_bytes", table, usage.bytes);
            found.by("raftline_table_quota_bytes", table, usage.quota_bytes);
            found.by("raftline_table_keys", table, usage.keys);
            found.by("raftline_table_leases", table, usage.leases);
            found.by(
                "raftline_table_revision",
                table,
                usage.revision.unsigned_abs(),
            );

            found.by("raftline_table_waiting_watches", table, usage.watches);
        }
    }
}
