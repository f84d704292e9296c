//! Tests of several bulk connections to one peer. A node with eight threads opens four.

use super::*;
use crate::fixed_layout::FixedBatch;
use crate::limits::PEER_BULK_CONNECTIONS_MAX;
use crate::outbox::ConnectionClass;

/// The number of Raft groups to which a test sends. Their ids start at 1.
const GROUPS: u64 = 16;

/// Node 2, played by the test.
struct MockPeer {
    peers: Peers,
    _directory: tempfile::TempDir,
}

impl MockPeer {
    fn new(addresses: &Addresses) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let disk = Incarnation(0xa2);
        let identity = Identity::claim(directory.path(), NodeId(2), "c", disk).unwrap();
        Self {
            peers: Peers::new(Arc::new(identity), BootId(5), addresses),
            _directory: directory,
        }
    }

    /// Accepts `count` connections from node 1, and welcomes each.
    async fn accept(
        &self,
        listener: &TcpListener,
        count: usize,
    ) -> BTreeMap<ConnectionClass, Caller> {
        let mut accepted = BTreeMap::new();
        for _ in 0..count {
            let (socket, _) = in_time(listener.accept()).await.unwrap();
            let (from, writer) = socket.into_split();
            let mut reader = wire::FrameReader::new(from);
            let class = in_time(reader.preface()).await.unwrap();
            in_time(reader.hello()).await.unwrap();

            let welcome = self.peers.shared.local.welcome();
            let mut connection = Caller {
                reader,
                writer,
                outgoing: wire::SendBuffer::with_preface(class),
            };
            connection.outgoing.push_verdict(&pb::PeerVerdict {
                verdict: Some(Verdict::Welcome(welcome)),
            });
            connection.flush().await;
            assert!(accepted.insert(class, connection).is_none(), "{class:?}");
        }

        accepted
    }

    /// Opens the bulk connection `number` to node 1, and waits for the welcome.
    async fn call(&self, addresses: &Addresses, number: u8) -> Caller {
        let hello = self.peers.shared.local.hello(NodeId(1));
        let mut caller = Caller::call_as(ConnectionClass::Bulk(number), addresses, hello).await;
        assert!(matches!(caller.verdict().await, Verdict::Welcome(_)));
        caller
    }
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_MAX, future)
        .await
        .expect("the wait ends in time")
}

async fn assert_closed(connection: &mut Caller) {
    assert!(in_time(connection.reader.next()).await.is_err());
}

/// Returns the number of bulk connections on which `node` sends to `peer`.
fn connections_to(node: &Node, peer: NodeId) -> u8 {
    let known = node.peers.shared.known.get(peer).unwrap();
    known.queues.routing().connections
}

/// Sends each group an append with `count` entries.
fn send_to_all_groups(from: &Node, to: NodeId, count: u64) {
    let mut outbox = from.peers.outbox();
    for group in 1..=GROUPS {
        let entries: Bytes = (5..5 + count)
            .flat_map(|index| entry(group, index))
            .collect();
        let outcome = outbox.send(to, append(group, vec![entries]));
        assert_eq!(outcome, SendOutcome::Sent);
    }
    outbox.flush();
}

/// Sends each group large and small appends in turn, and checks that they arrive in that order.
async fn assert_groups_stay_in_order(from: &Node, to: &mut Node) {
    let counts: Vec<u64> = [2000, 1, 2, 500, 3].repeat(3);
    for count in &counts {
        send_to_all_groups(from, to.peers.shared.local.identity.node(), *count);
    }

    let mut received = BTreeMap::<GroupId, Vec<u64>>::new();
    for _ in 0..GROUPS * counts.len() as u64 {
        let heard = to
            .event(|told| matches!(told, Delivery::Shard(Event::Peer { .. })))
            .await;
        let Delivery::Shard(Event::Peer { group, entries, .. }) = heard else {
            unreachable!("filtered")
        };
        received
            .entry(group)
            .or_default()
            .push(entries.len() as u64);
    }

    for group in (1..=GROUPS).map(GroupId) {
        assert_eq!(received[&group], counts, "{group:?}");
    }
}

/// Reads one frame, and returns the number of its messages.
async fn read_batch(connection: &mut Caller) -> u64 {
    let frame = in_time(connection.reader.next()).await.unwrap();

    let mut batch = FixedBatch::new(frame).unwrap();
    let mut count = 0;
    while !batch.is_empty() {
        assert!(batch.decode_next(&mut Vec::new()).is_ok());
        count += 1;
    }
    count
}

/// Checks that the appends of all groups arrive on the first bulk connection.
async fn assert_first_carries_all_groups(
    from: &Node,
    accepted: &mut BTreeMap<ConnectionClass, Caller>,
) {
    send_to_all_groups(from, NodeId(2), 1);

    let first = accepted.get_mut(&ConnectionClass::FIRST_BULK).unwrap();
    let mut count = 0;
    while count < GROUPS {
        count += read_batch(first).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_groups_appends_stay_in_order_on_several_connections() {
    let (addresses, one, two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let mut two = Node::start(2, "c", &addresses, two);
    one.connected().await;

    assert_eq!(connections_to(&one, NodeId(2)), 4);
    assert_groups_stay_in_order(&one, &mut two).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_with_different_thread_counts_replicate_to_each_other() {
    let (addresses, one, two) = listeners().await;
    let large_runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(6)
        .enable_all()
        .build()
        .unwrap();

    let mut small = Node::start(1, "c", &addresses, one);
    let mut large = {
        let _entered = large_runtime.enter();
        Node::start(2, "c", &addresses, two)
    };
    small.connected().await;
    large.connected().await;

    assert_eq!(connections_to(&small, NodeId(2)), 1);
    assert_eq!(connections_to(&large, NodeId(1)), 3);
    assert_groups_stay_in_order(&small, &mut large).await;
    assert_groups_stay_in_order(&large, &mut small).await;

    large_runtime.shutdown_background();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_peer_that_closes_further_connections_is_served_on_one() {
    let (addresses, one, two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let peer = MockPeer::new(&addresses);
    let mut accepted = peer.accept(&two, 2).await;

    drop(in_time(two.accept()).await.unwrap());
    one.connected().await;
    assert_first_carries_all_groups(&one, &mut accepted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn one_broken_connection_closes_all_and_the_count_is_chosen_again() {
    let (addresses, one, two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let peer = MockPeer::new(&addresses);
    let mut accepted = peer.accept(&two, 5).await;
    one.connected().await;

    send_to_all_groups(&one, NodeId(2), 1);
    for number in 0..PEER_BULK_CONNECTIONS_MAX {
        let connection = accepted.get_mut(&ConnectionClass::Bulk(number)).unwrap();
        assert!(read_batch(connection).await > 0);
    }

    drop(accepted.remove(&ConnectionClass::Bulk(2)));
    for connection in accepted.values_mut() {
        in_time(async { while connection.reader.next().await.is_ok() {} }).await;
    }

    // The peer returns, and accepts no further connections.
    let mut accepted = peer.accept(&two, 2).await;
    drop(in_time(two.accept()).await.unwrap());
    one.connected().await;
    assert_first_carries_all_groups(&one, &mut accepted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reconnecting_peer_loses_all_its_earlier_bulk_connections() {
    let (addresses, one, _two) = listeners().await;
    let _one = Node::start(1, "c", &addresses, one);
    let peer = MockPeer::new(&addresses);
    let mut earlier = Vec::new();
    for number in 0..PEER_BULK_CONNECTIONS_MAX {
        earlier.push(peer.call(&addresses, number).await);
    }

    let _first = peer.call(&addresses, 0).await;
    for connection in &mut earlier {
        assert_closed(connection).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_holds_a_bounded_number_of_bulk_connections() {
    let (addresses, one, _two) = listeners().await;
    let _one = Node::start(1, "c", &addresses, one);
    let peer = MockPeer::new(&addresses);
    let mut replaced = peer.call(&addresses, 1).await;
    let _replacement = peer.call(&addresses, 1).await;
    assert_closed(&mut replaced).await;

    let beyond = ConnectionClass::Bulk(PEER_BULK_CONNECTIONS_MAX);
    let mut caller = Caller::connect(beyond, &addresses).await;
    caller.flush().await;
    assert!(in_time(caller.reader.preface()).await.is_err());
}
