//! Presents a sharded table as a Redis Cluster. Each broker with a Redis listener for the table is a master, and serves
//! the slots of the regions that it leads. There are no replica nodes, because each region has different followers.

use crate::RedisListener;
use crate::limits::DIRECTORY_AGE_MAX;
use crate::local_commands::{subcommand, unknown_subcommand};
use crate::session::{Refusal, Session};
use futures_util::FutureExt as _;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::access::Operation;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::resp::reply::ReplyWriter;
use raftline_proto::resp::slots::{SLOTS, slot_of};
use raftline_proto::time::Monotonic;
use raftline_services::broker::Broker;
use raftline_services::inquiry::Inquiry;
use raftline_services::tables::pipeline::RedisTable;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

/// A cache of the brokers' Redis addresses. They are not in the metadata, so each broker is asked for its own.
pub(crate) struct Directory {
    broker: Arc<Broker>,
    known: watch::Sender<Arc<Nodes>>,
    /// Held while the brokers are asked.
    refresh: Arc<Mutex<()>>,
}

/// The brokers that serve the table to Redis clients.
#[derive(Default)]
pub(crate) struct Nodes {
    /// Each one's host and port.
    addresses: BTreeMap<NodeId, (String, u16)>,
    /// The brokers that were up, and so were asked.
    asked: BTreeSet<NodeId>,
    at: Monotonic,
}

/// The address to which each region's commands are redirected, if any. It stays the same within a pipeline.
#[derive(Default)]
pub(crate) struct Redirects(BTreeMap<PartitionIndex, Option<String>>);

impl Directory {
    pub fn new(broker: &Arc<Broker>) -> Self {
        Self {
            broker: Arc::clone(broker),
            known: watch::Sender::default(),
            refresh: Arc::default(),
        }
    }

    /// Returns the nodes. Waits for the brokers only if one has started or stopped since they were last asked.
    pub async fn nodes(&self) -> Arc<Nodes> {
        let known = || {
            Some(Arc::clone(&self.known.borrow()))
                .filter(|nodes| nodes.asked == running(&self.broker))
        };
        if let Some(nodes) = known() {
            let is_old = self.broker.clock.monotonic().since(nodes.at) > DIRECTORY_AGE_MAX;
            if is_old && let Ok(alone) = Arc::clone(&self.refresh).try_lock_owned() {
                let broker = Arc::clone(&self.broker);
                let known = self.known.clone();
                tokio::spawn(
                    async move {
                        known.send_replace(ask_brokers(&broker).await);
                        drop(alone);
                    }
                    .boxed(),
                );
            }
            return nodes;
        }

        let _alone = self.refresh.lock().await;
        if known().is_none() {
            self.known.send_replace(ask_brokers(&self.broker).await);
        }
        Arc::clone(&self.known.borrow())
    }
}

/// Returns this broker and those that it can reach.
fn running(broker: &Broker) -> BTreeSet<NodeId> {
    broker
        .view
        .alive()
        .into_iter()
        .chain([broker.identity.node()])
        .collect_set()
}

async fn ask_brokers(broker: &Broker) -> Arc<Nodes> {
    let asked = running(broker);
    let answers = broker
        .forwarder
        .inquire_all::<Option<(String, String)>>(asked.clone(), &Inquiry::RedisListener)
        .await;
    let addresses = answers.into_iter().filter_map(|(node, answer)| {
        let (address, _) = answer
            .ok()?
            .filter(|(_, table)| *table == broker.tables.options.redis_table)?;
        let (host, port) = address.rsplit_once(':')?;
        Some((
            node,
            (host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?),
        ))
    });

    Arc::new(Nodes {
        addresses: addresses.collect_map(),
        asked,
        at: broker.clock.monotonic(),
    })
}

impl Nodes {
    /// Returns whether clients are told that this broker serves a region.
    pub fn is_own(&self, broker: &Broker, partition: &PartitionRecord) -> bool {
        self.master(broker, partition) == Some(broker.identity.node())
    }

    /// Returns the node for a region: its leader, or else another broker, which forwards the commands.
    fn master(&self, broker: &Broker, partition: &PartitionRecord) -> Option<NodeId> {
        let candidates = broker
            .tables
            .leader(partition.group)
            .into_iter()
            .chain(partition.replicas.iter().copied());
        candidates
            .chain(self.addresses.keys().copied())
            .find(|node| self.addresses.contains_key(node))
    }
}

impl Redirects {
    /// Fails with `MOVED` if a slot's leader is another broker that the client can connect to. During an election the
    /// command waits here instead, so that brokers with different views do not send the client in circles.
    pub async fn check(
        &mut self,
        listener: &RedisListener,
        table: &RedisTable,
        slot: u16,
    ) -> Result<(), Refusal> {
        let broker = &listener.broker;
        let partition = table.map.owner(slot).partition;
        let address = match self.0.get(&partition) {
            Some(address) => address,
            None => {
                let leader = broker.tables.leader(table.partition(partition).group);
                let address = match leader.filter(|leader| *leader != broker.identity.node()) {
                    Some(leader) => Box::pin(listener.directory.nodes())
                        .await
                        .addresses
                        .get(&leader)
                        .cloned(),
                    None => None,
                };
                self.0
                    .entry(partition)
                    .or_insert(address.map(|(host, port)| format!("{host}:{port}")))
            }
        };

        address
            .as_ref()
            .map_or(Ok(()), |address| Err(format!("MOVED {slot} {address}")))
    }
}

/// One node in the replies of `CLUSTER`.
struct Master<'a> {
    id: String,
    host: &'a str,
    port: u16,
    is_own: bool,
    slots: Vec<Range<u16>>,
}

/// Answers a `CLUSTER` command.
pub(crate) async fn answer(
    session: &Session,
    args: &[&[u8]],
    out: &mut ReplyWriter,
) -> Result<(), Refusal> {
    session.require(Operation::Describe)?;
    let table = session.existing_table().filter(|table| table.is_sharded);
    let table = table.ok_or("ERR This instance has cluster support disabled")?;
    let broker = &session.listener.broker;
    let nodes = session.listener.directory.nodes().await;
    let id = |node: NodeId| format!("{:08x}{:032x}", node.0, table.topic.id.0);

    // One pass over the regions, so that a change of leader cannot leave a region with no master or with two.
    let mut slots = HashMap::<_, Vec<_>>::new();
    for region in table.map.regions() {
        slots
            .entry(nodes.master(broker, table.partition(region.partition)))
            .or_default()
            .push(region.slots.clone());
    }

    let masters = nodes.addresses.iter().map(|(node, (host, port))| {
        let is_own = *node == broker.identity.node();
        let slots = slots.remove(&Some(*node)).unwrap_or_default();
        Master {
            id: id(*node),
            host,
            port: *port,
            is_own,
            slots,
        }
    });
    let masters: Vec<_> = masters.collect();

    match (&*subcommand(args), &args[2..]) {
        ("slots", []) => write_slots(&masters, out),
        ("shards", []) => write_shards(&masters, out),
        ("nodes", []) => out.verbatim(&masters.iter().map(node_line).collect::<String>()),
        ("myid", []) => out.bulk(id(broker.identity.node())),
        ("keyslot", [key]) => out.integer(slot_of(key).into()),
        ("info", []) => {
            let known = masters.len();
            let size = masters.iter().filter(|it| !it.slots.is_empty()).count();
            out.verbatim(&format!(
                "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\ncluster_slots_pfail:0\r\n\
                 cluster_slots_fail:0\r\ncluster_known_nodes:{known}\r\ncluster_size:{size}\r\n"
            ));
        }
        _ => return Err(unknown_subcommand(args)),
    }

    Ok(())
}

fn write_slots(masters: &[Master<'_>], out: &mut ReplyWriter) {
    let mut ranges: Vec<_> = masters
        .iter()
        .flat_map(|it| it.slots.iter().map(move |slots| (slots, it)))
        .collect();
    ranges.order_by_key(|(slots, _)| slots.start);
    out.array(ranges.len());

    for (slots, master) in ranges {
        out.array(3);
        write_bounds(slots, out);
        out.array(4);
        out.bulk(master.host);
        out.integer(master.port.into());
        out.bulk(&master.id);
        out.map(0);
    }
}

fn write_shards(masters: &[Master<'_>], out: &mut ReplyWriter) {
    out.array(masters.len());
    for Master {
        id,
        host,
        port,
        slots,
        ..
    } in masters
    {
        out.map(2);
        out.bulk("slots");
        out.array(slots.len() * 2);
        for slots in slots.iter() {
            write_bounds(slots, out);
        }

        out.bulk("nodes");
        out.array(1);
        out.map(7);

        let texts = [
            "id", id, "ip", host, "endpoint", host, "role", "master", "health", "online",
        ];
        for text in texts.iter() {
            out.bulk(text);
        }

        for (name, number) in [("port", *port), ("replication-offset", 0)] {
            out.bulk(name);
            out.integer(number.into());
        }
    }
}

fn write_bounds(slots: &Range<u16>, out: &mut ReplyWriter) {
    for slot in [slots.start, slots.end - 1] {
        out.integer(slot.into());
    }
}

fn node_line(
    Master {
        id,
        host,
        port,
        is_own,
        slots,
    }: &Master<'_>,
) -> String {
    let ranges: String = slots
        .iter()
        .map(|slots| format!(" {}-{}", slots.start, slots.end - 1))
        .collect();
    format!(
        "{id} {host}:{port}@0 {}master - 0 0 0 connected{ranges}\n",
        if *is_own { "myself," } else { "" }
    )
}
