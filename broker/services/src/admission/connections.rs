//! Limits on the number and rate of connections, per listener and per address (KIP-402, KIP-612).

use super::Admission;
use super::quotas::Allowance;
use crate::audit::Outcome;
use crate::connection_slots::{ConnectionSlot, ListenerSlots};
use crate::limits::{CONNECTION_WAIT_MAX, UNPROVEN_CONNECTIONS_MAX, UNPROVEN_CONNECTIONS_MIN};
use crate::request::RequestContext;
use parking_lot::Mutex;
use raftline_engine::telemetry::counters::Count;
use raftline_proto::access::{EntityName, QuotaEntity, QuotaKind};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The key of a counter: the listener, the name of the limit, and the client's address for a per-address limit.
type CounterKey = (Arc<str>, &'static str, Option<IpAddr>);

/// The name of the limit on all connections of a listener.
const LISTENER_LIMIT: &str = "max-connections";

/// The open connections that count against the limits of each listener and address.
pub struct ConnectionCounts {
    /// The number of open connections that count against each limit. A counter that reaches zero is removed.
    open: Mutex<HashMap<CounterKey, u32>>,
    pub refused: Count,
    slots: ListenerSlots,
}

impl ConnectionCounts {
    pub(super) fn new(slots: ListenerSlots) -> Self {
        Self {
            open: Mutex::default(),
            refused: Count::default(),
            slots,
        }
    }

    /// Counts a connection that exceeded `limit`. A full listener also shows in the broker's health and alerts.
    fn record_refusal(&self, listener: &str, limit: &str) {
        self.refused.add(1);
        if limit == LISTENER_LIMIT {
            self.slots.of_listener(listener).record_refusal();
        }
    }
}

/// A guard that counts a connection against its limits until it is dropped.
pub struct ConnectionPermit {
    counts: Arc<ConnectionCounts>,
    counted: Vec<CounterKey>,
    /// The key and the maximum of the listener's connection counter. Set until this connection authenticates, because
    /// it is counted only then.
    deferred: Option<(CounterKey, u32)>,
}

/// When a connection starts to count against `--max-connections`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountFrom {
    Now,
    /// The connection counts once it has authenticated, so that unauthenticated sockets cannot use up the limit.
    Deferred,
}

impl Admission {
    /// Counts a client connection, after waiting for the rate limits. Returns `None` if the connection must be closed.
    pub async fn admit_connection(
        &self,
        client: &RequestContext,
        counting: CountFrom,
    ) -> Option<ConnectionPermit> {
        match self.count_connection(client, counting) {
            Ok((permit, wait)) => {
                self.throttle(wait).await;
                Some(permit)
            }
            Err(limit) => self.refuse_connection(client, limit),
        }
    }

    /// Counts an unauthenticated connection, from a client or a broker. Returns `None` if it must be closed.
    pub fn admit_unauthenticated(
        &self,
        client: &RequestContext,
        slot: &ConnectionSlot,
    ) -> Option<ConnectionPermit> {
        const LIMIT: &str = "this IP address has too many connections that have not logged in yet";

        // Thousands of clients may share the address of a gateway.
        let default_max = if slot.is_spare() {
            u32::MAX
        } else {
            UNPROVEN_CONNECTIONS_MAX
        };
        let max = of_listener(&self.security.config.connections.count_per_address, client)
            .unwrap_or(default_max)
            .max(UNPROVEN_CONNECTIONS_MIN);
        let mut permit = ConnectionPermit::new(&self.connections);

        if permit.count((Arc::clone(&client.listener), LIMIT, client.ip()), max) {
            Some(permit)
        } else {
            self.refuse_connection(
                client,
                &format!("{LIMIT} (limit {max}, see --max-connections-per-address)"),
            )
        }
    }

    fn refuse_connection(&self, client: &RequestContext, limit: &str) -> Option<ConnectionPermit> {
        self.connections.record_refusal(&client.listener, limit);
        self.audit
            .record_refusal(client, ("connect", ""), Outcome::OverQuota, limit);
        None
    }

    /// Counts a new connection against the limits. Returns its permit and how long it must wait for the rate limits, or
    /// else the name of the limit that it exceeds.
    fn count_connection(
        &self,
        client: &RequestContext,
        counting: CountFrom,
    ) -> Result<(ConnectionPermit, Duration), &'static str> {
        let limits = &self.security.config.connections;
        let quotas = &self.quotas;
        let here = |limits: &BTreeMap<String, u32>| of_listener(limits, client);
        let mut permit = ConnectionPermit::new(&self.connections);

        for (name, max, address, counting) in [
            (
                "max-connections-per-address",
                &limits.count_per_address,
                client.ip(),
                CountFrom::Now,
            ),
            (LISTENER_LIMIT, &limits.count, None, counting),
        ] {
            let Some(max) = here(max) else { continue };
            let counted = (Arc::clone(&client.listener), name, address);
            let has_room = match counting {
                CountFrom::Now => permit.count(counted, max),
                CountFrom::Deferred => permit.defer(counted, max),
            };
            if !has_room {
                return Err(name);
            }
        }

        let of_listener = here(&limits.rate).map(|rate| {
            (
                quotas.allowance(&client.listener, rate.into()),
                "max-connection-rate",
            )
        });

        let of_address = client
            .ip()
            .and_then(|ip| self.connection_allowance(ip))
            .zip(Some(QuotaKind::Connections.name()));
        let now = self.clock.monotonic();

        let mut wait = Duration::ZERO;
        for (allowance, name) in of_address.into_iter().chain(of_listener) {
            wait = wait.max(quotas.take(allowance, 0.0, now));
            if wait > CONNECTION_WAIT_MAX {
                return Err(name);
            }
        }

        for (allowance, _) in of_address.into_iter().chain(of_listener) {
            quotas.take(allowance, 1.0, now);
        }
        Ok((permit, wait))
    }

    fn connection_allowance(&self, ip: IpAddr) -> Option<Allowance> {
        let image = self.view.image();
        let rate = [
            EntityName::Named(ip.to_string().into()),
            EntityName::Default,
        ]
        .into_iter()
        .find_map(|name| {
            image.access.quotas.get(&(
                QuotaEntity {
                    ip: Some(name),
                    ..QuotaEntity::default()
                },
                QuotaKind::Connections,
            ))
        });

        Some(self.quotas.allowance(ip, rate?.get()))
    }
}

fn of_listener(limits: &BTreeMap<String, u32>, client: &RequestContext) -> Option<u32> {
    limits
        .get(&*client.listener)
        .or_else(|| limits.get(""))
        .copied()
}

impl ConnectionPermit {
    fn new(counts: &Arc<ConnectionCounts>) -> Self {
        Self {
            counts: Arc::clone(counts),
            counted: Vec::new(),
            deferred: None,
        }
    }

    pub const fn is_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// Counts a connection that has authenticated. Fails if the listener has reached its limit since the connection was accepted.
    pub fn count_deferred(&mut self) -> io::Result<()> {
        if let Some((counted, max)) = self.deferred.clone()
            && !self.count(counted.clone(), max)
        {
            let (listener, limit, _) = counted;
            self.counts.record_refusal(&listener, limit);
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "the listener has reached its max-connections limit",
            ));
        }

        self.deferred = None;
        Ok(())
    }

    /// Returns whether the limit would allow one more connection now. The connection is not counted until
    /// [`Self::count_deferred`] is called.
    fn defer(&mut self, counted: CounterKey, max: u32) -> bool {
        let has_room = self
            .counts
            .open
            .lock()
            .get(&counted)
            .is_none_or(|count| *count < max);
        self.deferred = Some((counted, max));
        has_room
    }

    /// Counts the connection and returns true, unless the counter has reached `max`, which must be at least 1.
    fn count(&mut self, counted: CounterKey, max: u32) -> bool {
        let mut open = self.counts.open.lock();
        let count = open.entry(counted.clone()).or_default();
        let has_room = *count < max;
        if has_room {
            *count += 1;
            self.counted.push(counted);
        }
        has_room
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        for counted in self.counted.drain(..) {
            match self.counts.open.lock().entry(counted) {
                Entry::Occupied(count) if *count.get() == 1 => _ = count.remove(),
                count => _ = count.and_modify(|count| *count -= 1),
            }
        }
    }
}
