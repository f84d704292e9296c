//! Reads the current value of every metric.

use super::table::{METRICS, MetricKey};
use super::{Metrics, Sample, SampleValue, WORKS};
use raftline_engine::telemetry::counters::{Distribution, DistributionSnapshot};
use raftline_proto::ids::GroupId;
use raftline_raft::types::Role;
use raftline_services::admission::request_metrics::API_LABELS;
use raftline_services::host;
use raftline_services::limits;
use raftline_services::replicas::ReplicaReport;
use raftline_shard::types::ShardAlarm;
use std::collections::{BTreeMap, HashMap};

/// The label value of the metric series that sums all topics or consumer groups that are not busy enough to get a
/// series of their own. No topic can have this name.
pub(super) const OTHERS: &str = "(others)";

/// The number of partitions whose followers get their own metric series. The partitions with the most replication lag
/// are chosen.
const LAGGING_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct SampleSet(HashMap<&'static str, Vec<Sample>>);

impl SampleSet {
    pub(super) fn put(&mut self, name: &'static str, labels: &[&str], value: SampleValue) {
        debug_assert!(
            METRICS
                .iter()
                .any(|key| key.name == name && key.labels.len() == labels.len()),
            "{name} is missing from the table, or has other labels"
        );

        let labels = labels.iter().map(|label| (*label).to_owned()).collect();
        self.0
            .entry(name)
            .or_default()
            .push(Sample { labels, value });
    }

    pub(super) fn budget(&mut self, budget: &str, used: u64, max: u64) {
        self.by("raftline_memory_budget_used_bytes", budget, used);
        self.by("raftline_memory_budget_max_bytes", budget, max);
    }

    pub(super) fn set(&mut self, name: &'static str, value: u64) {
        self.put(name, &[], SampleValue::Whole(value));
    }

    pub(super) fn count(&mut self, name: &'static str, value: usize) {
        self.set(name, value as u64);
    }

    pub(super) fn by(&mut self, name: &'static str, label: &str, value: u64) {
        self.put(name, &[label], SampleValue::Whole(value));
    }
}

impl Metrics {
    /// Returns every metric with its samples, in table order.
    pub(crate) async fn gather_metrics(&self) -> Vec<(&'static MetricKey, Vec<Sample>)> {
        let mut found = SampleSet::default();
        self.gather_cluster(&mut found);
        self.gather_partitions(&mut found).await;
        self.gather_traffic(&mut found);
        self.gather_budgets(&mut found);
        self.gather_requests(&mut found);
        self.gather_security(&mut found);
        self.gather_engine(&mut found);

        // Use a timeout here, because metrics are needed most when a shard hangs.
        let of_shards = async {
            self.gather_sizes(&mut found).await;
            self.gather_followers(&mut found).await;
        };
        let _ = tokio::time::timeout(limits::ENDS_WAIT, of_shards).await;

        self.gather_host(&mut found);
        self.gather_groups(&mut found).await;
        self.gather_tables(&mut found).await;
        self.gather_applications(&mut found);
        self.gather_links(&mut found);
        self.gather_tiering(&mut found);
        self.gather_balancer(&mut found);
        self.gather_transactions(&mut found).await;
        Box::pin(self.gather_shares(&mut found)).await;

        METRICS
            .iter()
            .map(|key| (key, found.0.remove(key.name).unwrap_or_default()))
            .collect()
    }

    fn gather_cluster(&self, found: &mut SampleSet) {
        let image = self.broker.view.image();
        let liveness = self.broker.liveness.snapshot();
        found.by("raftline_build_info", env!("CARGO_PKG_VERSION"), 1);

        let up = image
            .brokers
            .keys()
            .filter(|node| liveness.is_up(**node))
            .count();
        found.by("raftline_brokers", "up", up as u64);
        found.by(
            "raftline_brokers",
            "down",
            (image.brokers.len() - up) as u64,
        );

        let leads = self
            .broker
            .view
            .leader(GroupId::METADATA)
            .is_some_and(|known| known.role == Role::Leader);
        found.set("raftline_coordinator_leader", leads.into());
        found.set("raftline_ready", self.health.not_ready().is_empty().into());

        found.set("raftline_feature_level", image.feature_level.into());
        let schemas = &image.schemas;
        found.count("raftline_schemas", schemas.len());

        let is_live = |versions: &BTreeMap<_, raftline_shard::image::schemas::SubjectVersion>| {
            versions.values().any(|version| !version.is_deleted)
        };
        let subjects = schemas
            .subjects("")
            .filter(|(_, subject)| is_live(&subject.versions))
            .count();
        found.count("raftline_schema_subjects", subjects);
        found.set("raftline_schema_text_bytes", schemas.bytes());
    }

    async fn gather_followers(&self, found: &mut SampleSet) {
        for group in self.broker.view.counts.most_behind(LAGGING_MAX) {
            let ReplicaReport::Open(led) = self.broker.replicas.report(group).await else {
                continue;
            };

            let partition = self.broker.view.name_of(group);
            let now = self.broker.clock.monotonic();
            for follower in &led.followers {
                let labels = [&*partition, &follower.node.to_string()];
                found.put(
                    "raftline_follower_lag_entries",
                    &labels,
                    SampleValue::Whole(led.last.index.since(follower.matched)),
                );
                found.put(
                    "raftline_follower_in_flight_bytes",
                    &labels,
                    SampleValue::Whole(follower.in_flight_bytes),
                );

                found.put(
                    "raftline_follower_probed",
                    &labels,
                    SampleValue::Whole(follower.is_probed.into()),
                );

                let silent = follower
                    .asked_since
                    .map_or(0.0, |since| now.since(since).as_secs_f64());
                found.put(
                    "raftline_follower_unanswered_seconds",
                    &labels,
                    SampleValue::Fraction(silent),
                );

                found.put(
                    "raftline_follower_consecutive_errors",
                    &labels,
                    SampleValue::Whole(follower.consecutive_errors.into()),
                );
            }
        }
    }

    fn gather_security(&self, found: &mut SampleSet) {
        for (file, at) in self
            .broker
            .security
            .certificates
            .iter()
            .flat_map(|certificates| certificates.expiries())
        {
            found.by(
                "raftline_certificate_expiry_timestamp_seconds",
                file,
                at.0.unsigned_abs() / 1000,
            );
        }

        let logins = &self.broker.admission.logins;
        let quotas = &self.broker.admission.quotas;
        found.by("raftline_logins", "accepted", logins.accepted.get());
        found.by("raftline_logins", "failed", logins.failed.get());
        found.set("raftline_passwords_hashed", logins.passwords_hashed.get());

        let seconds = |micros: u64| SampleValue::Fraction(micros as f64 / 1e6);
        found.put(
            "raftline_quota_throttled_seconds",
            &[],
            seconds(quotas.throttled.get()),
        );
        found.put(
            "raftline_quota_request_seconds",
            &[],
            seconds(quotas.request_time.get()),
        );

        found.set(
            "raftline_quota_connections_closed",
            self.broker.admission.connections.refused.get(),
        );
        found.count("raftline_audit_events_waiting", self.broker.audit.waiting());

        found.set(
            "raftline_audit_events_dropped",
            self.broker.audit.dropped.get(),
        );
    }

    fn gather_requests(&self, found: &mut SampleSet) {
        let mut by_work: BTreeMap<[&str; 2], DistributionSnapshot> = BTreeMap::new();
        for counts in self.broker.admission.metrics.apis.iter() {
            let api_label = API_LABELS[counts.api_index];
            let times = counts.times.snapshot();
            let work = WORKS
                .iter()
                .find(|(work, _)| *work == counts.work)
                .map_or("", |(_, name)| name);
            by_work
                .entry([api_label, work])
                .and_modify(|sum| sum.merge(&times))
                .or_insert_with(|| times.clone());

            found.put(
                "raftline_api_duration_seconds",
                &[api_label, counts.api],
                SampleValue::Times(times),
            );

            found.put(
                "raftline_api_errors",
                &[api_label, counts.api],
                SampleValue::Whole(counts.errors.get()),
            );
        }

        for (labels, times) in by_work {
            found.put(
                "raftline_request_duration_seconds",
                &labels,
                SampleValue::Times(times),
            );
        }

        for (api_label, denied) in API_LABELS.iter().zip(&self.broker.admission.metrics.denied) {
            found.by("raftline_requests_denied", api_label, denied.get());
        }

        for (api_label, places) in self.broker.slots.by_api() {
            found.by("raftline_connections", api_label, places.taken() as u64);
            found.by("raftline_connections_max", api_label, places.count() as u64);
            found.by("raftline_connections_refused", api_label, places.refused());
        }
    }

    fn gather_budgets(&self, found: &mut SampleSet) {
        let budgets = &self.broker.budgets;
        for (name, permits, bytes_max, permit_bytes) in [
            ("produce", &budgets.produce, budgets.sizes.produce, 1024),
            (
                "redis_replies",
                &budgets.redis_replies.kibibytes,
                budgets.sizes.redis_replies,
                1024,
            ),
            (
                "etcd_responses",
                &budgets.etcd_responses.kibibytes,
                budgets.sizes.etcd_responses,
                1024,
            ),
            (
                "grpc_read_ahead",
                &budgets.read_ahead,
                budgets.sizes.read_ahead,
                limits::READ_AHEAD_STEP_BYTES,
            ),
        ] {
            let used = bytes_max.saturating_sub(permits.available_permits() * permit_bytes);
            found.budget(name, used as u64, bytes_max as u64);
        }

        for (name, budget) in [
            ("fetch_lists", &budgets.fetch_lists),
            ("lists", &budgets.lists),
            ("long_lists", &budgets.long_lists),
            ("kafka_frames", &budgets.kafka_frames),
            ("grpc_messages", &budgets.grpc_messages),
            ("http_bodies", &budgets.http_bodies),
            ("redis_commands", &budgets.redis_commands),
            ("redis_buffers", &budgets.redis_buffers),
            ("etcd_watch_keys", &budgets.watch_keys),
        ] {
            found.budget(name, budget.used() as u64, budget.capacity() as u64);
        }

        let responses = &budgets.responses;
        found.budget(
            "responses",
            responses.used() as u64,
            responses.capacity() as u64,
        );

        found.budget(
            "inboxes",
            self.shards.queued_bytes() as u64,
            (self.shards.count() * budgets.sizes.inbox) as u64,
        );

        let queued: Vec<u64> = self
            .broker
            .peers
            .queued_bytes()
            .into_iter()
            .map(|(_, bytes)| bytes)
            .collect();

        found.budget(
            "peers",
            queued.iter().sum(),
            queued.len() as u64 * (limits::PEER_BULK_BYTES_MAX + limits::PEER_CONTROL_BYTES_MAX),
        );
    }

    fn gather_engine(&self, found: &mut SampleSet) {
        let counts = &self.broker.view.counts;
        let mut turns = Distribution::default().snapshot();
        for (shard, own) in &*counts.turns.lock() {
            let own = own.snapshot();
            found.put(
                "raftline_shard_busy_seconds",
                &[&shard.to_string()],
                SampleValue::Fraction(own.seconds),
            );
            turns.merge(&own);
        }

        found.put(
            "raftline_shard_turn_duration_seconds",
            &[],
            SampleValue::Times(turns),
        );
        found.put(
            "raftline_sync_duration_seconds",
            &[],
            SampleValue::Times(counts.syncs.snapshot()),
        );

        for (shard, queued) in self.shards.queued().enumerate() {
            found.by(
                "raftline_shard_inbox_events",
                &shard.to_string(),
                queued as u64,
            );
        }

        found.set("raftline_synced_files", counts.synced_files.get());
        found.set("raftline_journaled_appends", counts.journaled_appends.get());
        found.set(
            "raftline_produce_window_bytes",
            self.broker.view.window.size(),
        );
        found.set("raftline_log_appended_bytes", counts.appended_bytes.get());
        found.set("raftline_log_fetched_bytes", counts.fetched_bytes.get());
        found.set("raftline_partition_fetches", counts.partition_fetches.get());
        found.set("raftline_log_deferred_reads", counts.deferred_reads.get());
        found.count(
            "raftline_shard_inbox_events_max",
            raftline_engine::limits::INBOX_QUEUED_MAX,
        );
        found.set("raftline_elections", counts.elections.get());
        found.set("raftline_leaderships_won", counts.leaderships_won.get());
        found.set("raftline_leadership_transfers", counts.transfers.get());

        let alarms = self.broker.view.alarms().kinds;
        // Report zeros too, or an alert on the counter's increase would miss the first alarm.
        for kind in ShardAlarm::KINDS {
            found.by(
                "raftline_alarms",
                kind,
                alarms.get(kind).copied().unwrap_or_default(),
            );
        }

        let drops = &self.broker.view.drops;
        for (reason, count) in [
            ("unknown_group", drops.to_unknown_groups()),
            ("closed_group", drops.to_closed_groups()),
            ("busy_peer", self.broker.peers.dropped()),
            ("damaged", drops.damaged()),
        ] {
            found.by("raftline_messages_dropped", reason, count);
        }

        for (reason, count) in counts.refusals.by_reason() {
            found.by("raftline_partition_refusals", reason, count);
        }

        let alive = self.broker.view.alive();
        let round_trips = counts.round_trips();
        let leads = |group| {
            self.broker
                .view
                .leader(group)
                .is_some_and(|known| known.role == Role::Leader)
        };
        let lacking = counts.lag_by_peer(leads);

        for (peer, bytes) in self.broker.peers.queued_bytes() {
            let name = peer.to_string();
            found.by("raftline_peer_up", &name, alive.contains(&peer).into());
            found.by("raftline_peer_queued_bytes", &name, bytes);

            let entries = lacking.get(&peer).copied().unwrap_or_default();
            found.by("raftline_peer_lag_entries", &name, entries);
            if let Some(times) = round_trips.get(&peer).cloned() {
                found.put(
                    "raftline_peer_round_trip_seconds",
                    &[&name],
                    SampleValue::Times(times),
                );
            }
        }

        found.set(
            "raftline_clock_doubted",
            self.broker.view.is_clock_doubted().into(),
        );
    }

    #[allow(clippy::cast_precision_loss, reason = "for people")]
    fn gather_host(&self, found: &mut SampleSet) {
        let disk = host::disk(self.broker.identity.directory());
        found.set("raftline_disk_size_bytes", disk.size_bytes);
        found.set("raftline_disk_free_bytes", disk.free_bytes);
        found.set("raftline_disk_reserve_bytes", self.broker.reserve_bytes);
        found.set("raftline_disk_files_free", disk.files_free);
        found.set("raftline_memory_limit_bytes", host::memory_limit());

        let process = host::process();
        found.set("process_resident_memory_bytes", process.resident_bytes);
        found.set("process_virtual_memory_bytes", process.virtual_bytes);
        found.set(
            "raftline_page_cache_missed_bytes",
            host::bytes_read_from_disk(),
        );
        found.set("process_threads", process.threads);
        found.put(
            "process_cpu_seconds",
            &[],
            SampleValue::Fraction(process.cpu_seconds),
        );

        // Computed once, so that the value does not change when the wall clock is set.
        let began = self.began.get_or_init(|| {
            let now = self.broker.clock.now();
            (now.wall.0 as f64 / 1e3 - now.monotonic.0 as f64 / 1e6).floor()
        });
        found.put(
            "process_start_time_seconds",
            &[],
            SampleValue::Fraction(*began),
        );

        let (open, max) = host::descriptors();
        found.set("process_open_fds", open);
        found.set("process_max_fds", max);
    }
}
