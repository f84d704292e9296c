//! Tests of the peer transport over loopback sockets, between brokers and against callers that violate the protocol.

mod bulk_connections;

use super::*;
use crate::fixed_layout::{self, Endpoints};
use bytes::Bytes;
use raftline_engine::threads::handle::Submission;
use raftline_engine::threads::heartbeat::{self, HeartbeatEvent, HeartbeatSender};
use raftline_engine::threads::inbox::{InboxBounds, inbox};
use raftline_engine::view::NodeView;
use raftline_executor::payload::{Payload, PeerBody, PeerMessage, PeerSender, SendOutcome};
use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{EntryId, GroupId, Incarnation, Index, Offset, Term};
use raftline_proto::peer::peer_server::PeerServer;
use raftline_proto::peer::peer_verdict::Verdict;
use raftline_proto::peer::{self as pb, RefusalReason};
use raftline_raft::types::{AckWanted, Message, Round};
use raftline_shard::heartbeat::HeartbeatPayload;
use raftline_shard::types::Event;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::transport::Server;

/// The timeout after which a waiting test fails.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The pause between two checks of an awaited condition.
const POLL_PAUSE: Duration = Duration::from_millis(5);

/// An event delivered to a node's shard or heartbeat thread.
#[derive(Debug)]
enum Delivery {
    Shard(Event<Payload>),
    Heartbeat(HeartbeatEvent),
}

/// One node's transport, with a channel in place of its shard and heartbeat thread.
struct Node {
    peers: Peers,
    /// While it is set, the shard takes nothing from its inbox.
    is_behind: Arc<AtomicBool>,
    events: mpsc::UnboundedReceiver<Delivery>,
    stop: CancellationToken,
    tasks: JoinSet<()>,
    view: Arc<NodeView>,
    directory: Option<tempfile::TempDir>,
}

type Addresses = BTreeMap<NodeId, String>;

/// Binds listeners on free ports for nodes 1 and 2.
async fn listeners() -> (Addresses, TcpListener, TcpListener) {
    let one = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let two = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (addresses_of(&one, &two), one, two)
}

/// Works like [`listeners`], but node 2 can close its port and bind it again while the returned socket is open.
///
/// The port lies below the ephemeral range, so the system gives it to no other socket. Other tests skip it, because
/// `raftline_broker::free_addresses` treats a bound UDP port as a reservation of the TCP port with the same number.
async fn listeners_for_a_restart() -> (Addresses, TcpListener, TcpListener, UdpSocket) {
    let one = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let first_port = 10_000 + rand::random::<u16>() % 20_000;

    for port in first_port..32_000 {
        if let Ok(reservation) = UdpSocket::bind(("127.0.0.1", port)).await
            && let Ok(two) = TcpListener::bind(("127.0.0.1", port)).await
        {
            return (addresses_of(&one, &two), one, two, reservation);
        }
    }

    panic!("no port from {first_port} on is free");
}

fn addresses_of(one: &TcpListener, two: &TcpListener) -> Addresses {
    let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
    BTreeMap::from([(NodeId(1), address(one)), (NodeId(2), address(two))])
}

/// Returns shard and heartbeat handles that forward all their events to a channel.
fn shards(
    is_behind: Arc<AtomicBool>,
) -> (Shards, HeartbeatSender, mpsc::UnboundedReceiver<Delivery>) {
    let (sender, mut receiver) = inbox(InboxBounds::default());
    let (events, events_here) = mpsc::unbounded_channel();
    let (heartbeat, news) = heartbeat::channel();
    let heard = events.clone();
    let hear = move || {
        while let Ok(news) = news.0.recv() {
            drop(heard.send(Delivery::Heartbeat(news)));
        }
    };

    std::thread::Builder::new()
        .name("test-heartbeat".to_owned())
        .spawn(hear)
        .unwrap();

    let forward = move || {
        let mut submissions: Vec<Submission> = Vec::new();
        let mut completions: Vec<raftline_engine::threads::completion::Completion> = Vec::new();
        while !events.is_closed() {
            let count = if is_behind.load(Ordering::SeqCst) {
                0
            } else {
                64
            };
            receiver.take(count, &mut submissions, &mut completions);

            for completion in completions.drain(..) {
                if let raftline_engine::threads::completion::Completion::Event(event) = completion {
                    drop(events.send(Delivery::Shard(*event)));
                }
            }

            for submission in submissions.drain(..) {
                for event in submission.events() {
                    drop(events.send(Delivery::Shard(event.clone())));
                }
            }
            receiver.park(Duration::from_millis(50));
        }
    };

    std::thread::Builder::new()
        .name("test-shard".to_owned())
        .spawn(forward)
        .unwrap();
    (Shards::new(vec![sender]), heartbeat, events_here)
}

/// Routes each connection to the frame service or to gRPC by its first byte, as a broker's listener does.
async fn route_connections(
    listener: TcpListener,
    service: PeerService,
    for_grpc: mpsc::Sender<std::io::Result<TcpStream>>,
) {
    let mut connections = JoinSet::new();
    while let Ok((stream, address)) = listener.accept().await {
        let service = service.clone();
        let for_grpc = for_grpc.clone();
        let mut first = [0];
        connections.spawn(async move {
            if stream.peek(&mut first).await.is_ok() && first == [FIRST_BYTE] {
                drop(
                    service
                        .serve_frames(stream, (Some(address), super::PeerProof::NotNeeded), |_| {
                            true
                        })
                        .await,
                );
            } else {
                drop(for_grpc.send(Ok(stream)).await);
            }
        });
    }
}

impl Node {
    fn start(node: u32, cluster: &str, addresses: &Addresses, listener: TcpListener) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self::start_in(directory, node, cluster, addresses, listener)
    }

    fn start_in(
        directory: tempfile::TempDir,
        node: u32,
        cluster: &str,
        addresses: &Addresses,
        listener: TcpListener,
    ) -> Self {
        let drawn = Incarnation(rand::random());
        let identity = Identity::claim(directory.path(), NodeId(node), cluster, drawn).unwrap();
        let peers = Peers::new(Arc::new(identity), BootId(rand::random()), addresses);
        let is_behind = Arc::default();
        let (shards, heartbeat, events) = shards(Arc::clone(&is_behind));
        let stop = CancellationToken::new();
        let clock = Clock::start();
        let view: Arc<NodeView> = Arc::default();
        let mut tasks = JoinSet::new();

        let service = peers.service(
            shards.clone(),
            heartbeat.clone(),
            Arc::clone(&view),
            clock,
            stop.clone(),
        );

        let (for_grpc, incoming) = mpsc::channel(8);
        let server = Server::builder()
            .add_service(PeerServer::new(service.clone()))
            .serve_with_incoming_shutdown(
                ReceiverStream::new(incoming),
                stop.clone().cancelled_owned(),
            );
        tasks.spawn(async move { server.await.unwrap() });
        tasks.spawn(route_connections(listener, service, for_grpc));
        peers.dial(&heartbeat, &view, clock, &stop, &mut tasks);

        Self {
            peers,
            is_behind,
            events,
            stop,
            tasks,
            view,
            directory: Some(directory),
        }
    }

    /// Returns the next event that satisfies `wanted`.
    async fn event(&mut self, wanted: impl Fn(&Delivery) -> bool) -> Delivery {
        let next = async {
            loop {
                let event = self.events.recv().await.expect("the test's shard lives");
                if wanted(&event) {
                    return event;
                }
            }
        };
        tokio::time::timeout(WAIT_MAX, next)
            .await
            .expect("the event comes")
    }

    async fn connected(&mut self) {
        self.event(|told| matches!(told, Delivery::Heartbeat(HeartbeatEvent::Connected { .. })))
            .await;
    }

    /// Stops the node like a crashed process: its sockets close, and its directory remains.
    async fn die(mut self) -> tempfile::TempDir {
        self.stop.cancel();
        self.tasks.shutdown().await;
        self.peers.shared.local.identity.release();
        self.directory.take().unwrap()
    }

    async fn refusal_text(&self, peer: NodeId) -> String {
        let seen = async {
            loop {
                let (_, state) = self.peers.states().remove(&peer).unwrap();
                if state.last_error.contains("refuses") {
                    assert!(!state.connected);
                    return state.last_error;
                }
                tokio::time::sleep(POLL_PAUSE).await;
            }
        };

        tokio::time::timeout(WAIT_MAX, seen)
            .await
            .expect("the refusal comes")
    }
}

/// Returns a heartbeat message.
fn alive() -> PeerMessage {
    PeerMessage {
        group: GroupId::METADATA,
        body: PeerBody::Alive(HeartbeatPayload::default()),
    }
}

pub(crate) fn append(group: u64, entries: Vec<Bytes>) -> PeerMessage {
    let previous = EntryId::new(Term(1), Index(4));
    let message = Message::Append {
        term: Term(2),
        previous,
        commit: Index(3),
        ack: AckWanted::Durable,
        round: Round(0),
    };

    PeerMessage {
        group: GroupId(group),
        body: PeerBody::Raft {
            message,
            entries: entries.into(),
        },
    }
}

pub(crate) fn entry(group: u64, index: u64) -> Bytes {
    let id = EntryId::new(Term(2), Index(index));
    let info = EntryInfo::new(GroupId(group), id, Offset(0), EntryBody::NoOp);
    Bytes::copy_from_slice(&info.header.encode(&[]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_connect_and_messages_arrive_intact() {
    let (addresses, one, two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let mut two = Node::start(2, "c", &addresses, two);
    one.connected().await;
    two.connected().await;

    let mut outbox = one.peers.outbox();
    let vote = Message::VoteReply {
        term: Term(2),
        granted: true,
    };
    let alive = alive();
    assert_eq!(outbox.send(NodeId(2), alive), SendOutcome::Sent);
    assert_eq!(
        outbox.send(NodeId(2), append(7, vec![entry(7, 5), entry(7, 6)])),
        SendOutcome::Sent
    );

    let body = PeerBody::Raft {
        message: vote.clone(),
        entries: Vec::new().into(),
    };
    assert_eq!(
        outbox.send(
            NodeId(2),
            PeerMessage {
                group: GroupId(8),
                body
            }
        ),
        SendOutcome::Sent
    );

    outbox.flush();

    let mut seen_alive = false;
    let mut seen_append = false;
    let mut seen_vote = false;
    while !(seen_alive && seen_append && seen_vote) {
        match two.event(|_| true).await {
            Delivery::Heartbeat(HeartbeatEvent::Sign { from, boot, .. }) => {
                assert_eq!((from, boot), (NodeId(1), one.peers.shared.local.boot));
                seen_alive = true;
            }
            Delivery::Shard(Event::Peer {
                from,
                group,
                message: Message::Append { .. },
                entries,
                payload,
            }) => {
                assert_eq!((from, group, entries.len()), (NodeId(1), GroupId(7), 2));
                assert_eq!(
                    payload.unwrap().bytes(),
                    &[entry(7, 5), entry(7, 6)].concat()
                );
                seen_append = true;
            }
            Delivery::Shard(Event::Peer { group, message, .. }) => {
                assert_eq!((group, &message), (GroupId(8), &vote));
                seen_vote = true;
            }
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_arrives_behind_more_replies_than_the_inbox_holds() {
    let (addresses, one, two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let mut two = Node::start(2, "c", &addresses, two);
    two.is_behind.store(true, Ordering::SeqCst);
    one.connected().await;

    let mut outbox = one.peers.outbox();
    let groups = (1..=10_000).map(GroupId);
    for group in groups.clone() {
        let message = Message::VoteReply {
            term: Term(2),
            granted: true,
        };
        let body = PeerBody::Raft {
            message,
            entries: Vec::new().into(),
        };
        assert_eq!(
            outbox.send(NodeId(2), PeerMessage { group, body }),
            SendOutcome::Sent
        );
    }

    assert_eq!(outbox.send(NodeId(2), alive()), SendOutcome::Sent);
    outbox.flush();
    two.event(|told| matches!(told, Delivery::Heartbeat(HeartbeatEvent::Sign { .. })))
        .await;

    two.is_behind.store(false, Ordering::SeqCst);
    for sent in groups {
        let heard = two.event(|told| matches!(told, Delivery::Shard(_))).await;
        assert!(
            matches!(heard, Delivery::Shard(Event::Peer { group, .. }) if group == sent),
            "{heard:?}"
        );
    }
}

/// The sending thread writes small amounts itself, and the connection's task writes large ones. The socket is sometimes
/// full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_of_all_sizes_arrive_in_order() {
    let (addresses, one, two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let mut two = Node::start(2, "c", &addresses, two);
    one.connected().await;

    let counts: Vec<u64> = [1, 1, 20, 1, 5000, 2, 1000].repeat(30);
    let mut outbox = one.peers.outbox();
    for (group, count) in (1..).zip(&counts) {
        let entries: Bytes = (5..5 + count)
            .flat_map(|index| entry(group, index))
            .collect();
        assert_eq!(
            outbox.send(NodeId(2), append(group, vec![entries])),
            SendOutcome::Sent
        );
        outbox.flush();
    }

    for sent in (1..).zip(counts) {
        let heard = two
            .event(|told| matches!(told, Delivery::Shard(Event::Peer { .. })))
            .await;
        let Delivery::Shard(Event::Peer { group, entries, .. }) = heard else {
            unreachable!("filtered")
        };
        assert_eq!((group.0, entries.len() as u64), sent);
    }
}

/// Starts node 1, whose peer closes Raft connections and answers each gRPC request with `status`. Waits until node 1
/// reports `reason`.
async fn reports_the_reason_of_a_peer_without_frames(status: tonic::Status, reason: &str) {
    let (addresses, one, two) = listeners().await;
    let one = Node::start(1, "c", &addresses, one);
    let refuse = tower::service_fn(move |_| {
        std::future::ready(Ok::<_, std::convert::Infallible>(
            status.clone().into_http::<tonic::body::Body>(),
        ))
    });
    let peer = Server::builder().serve_with_incoming(refuse, TcpListenerStream::new(two));
    let reported = async {
        while !one.peers.states()[&NodeId(2)].1.last_error.contains(reason) {
            tokio::time::sleep(POLL_PAUSE).await;
        }
    };

    tokio::select! {
        ended = peer => panic!("the peer's server ended: {ended:?}"),
        reported = tokio::time::timeout(WAIT_MAX, reported) => assert!(reported.is_ok(), "{:?}", one.peers.states()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_broker_reports_the_peers_reason() {
    reports_the_reason_of_a_peer_without_frames(
        tonic::Status::permission_denied("not you"),
        "not you",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_frame_is_refused_with_a_message() {
    let (addresses, one, _two) = listeners().await;
    let _one = Node::start(1, "c", &addresses, one);
    let directory = tempfile::tempdir().unwrap();
    let identity = Identity::claim(directory.path(), NodeId(2), "c", Incarnation(0xa2)).unwrap();
    let hello = Peers::new(Arc::new(identity), BootId(5), &addresses)
        .shared
        .local
        .hello(NodeId(1));
    let mut caller = Caller::call(&addresses, hello).await;
    assert!(matches!(caller.verdict().await, Verdict::Welcome(_)));

    tokio::io::AsyncWriteExt::write_all(&mut caller.writer, &[0xff; 4])
        .await
        .unwrap();

    let verdict = caller.verdict().await;
    assert!(
        matches!(&verdict, Verdict::Refusal(it) if it.message.contains("bytes exceeds the limit")),
        "{verdict:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_process_is_detected_and_can_reconnect() {
    let (addresses, one, two, _reservation) = listeners_for_a_restart().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let mut two = Node::start(2, "c", &addresses, two);
    one.connected().await;
    two.connected().await;

    let old_boot = two.peers.shared.local.boot;
    let directory = two.die().await;
    one.event(|told| matches!(told, Delivery::Heartbeat(HeartbeatEvent::Refused { .. })))
        .await;

    let listener = TcpListener::bind(&addresses[&NodeId(2)]).await.unwrap();
    let mut two = Node::start_in(directory, 2, "c", &addresses, listener);
    one.connected().await;
    two.connected().await;

    let mut outbox = two.peers.outbox();
    outbox.send(NodeId(1), alive());
    outbox.flush();

    let told = one
        .event(|told| matches!(told, Delivery::Heartbeat(HeartbeatEvent::Sign { .. })))
        .await;
    let Delivery::Heartbeat(HeartbeatEvent::Sign { boot, .. }) = told else {
        unreachable!("filtered")
    };
    assert_ne!(boot, old_boot, "the restart shows");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_is_rejected_and_stops() {
    let (addresses, one, two) = listeners().await;
    let _one = Node::start(1, "payments", &addresses, one);
    let two = Node::start(2, "orders", &addresses, two);
    let text = tokio::time::timeout(WAIT_MAX, two.peers.wait_for_rejection())
        .await
        .unwrap()
        .message;
    assert!(
        text.contains("`payments`") && text.contains("`orders`"),
        "{text}"
    );
    assert!(two.refusal_text(NodeId(1)).await.contains("--cluster"));

    let mut outbox = two.peers.outbox();
    assert_eq!(
        outbox.send(NodeId(1), append(1, Vec::new())),
        SendOutcome::Busy,
        "nothing gets through"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_directory_is_rejected_with_both_disk_ids() {
    let (addresses, one, two, _reservation) = listeners_for_a_restart().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let mut two = Node::start(2, "c", &addresses, two);
    one.connected().await;
    two.connected().await;

    let known = two.peers.shared.local.identity.incarnation();
    drop(two.die().await);
    one.event(|told| {
        matches!(
            told,
            Delivery::Heartbeat(
                HeartbeatEvent::Disconnected { .. } | HeartbeatEvent::Refused { .. }
            )
        )
    })
    .await;

    let listener = TcpListener::bind(&addresses[&NodeId(2)]).await.unwrap();
    let emptied = Node::start(2, "c", &addresses, listener);
    let found = emptied.peers.shared.local.identity.incarnation();
    let text = emptied.refusal_text(NodeId(1)).await;
    assert!(
        text.contains(&known.to_string()) && text.contains(&found.to_string()),
        "{text}"
    );

    let text = one.refusal_text(NodeId(2)).await;
    assert!(
        text.contains(&known.to_string()) && text.contains(&found.to_string()),
        "{text}"
    );
}

/// A bad entry must not affect the other groups that share the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_entry_affects_only_its_group() {
    let (addresses, one, _two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);
    let directory = tempfile::tempdir().unwrap();
    let identity = Identity::claim(directory.path(), NodeId(2), "c", Incarnation(0xa2)).unwrap();
    let caller = Peers::new(Arc::new(identity), BootId(5), &addresses);
    let disk = one.peers.shared.local.identity.incarnation();
    let hello = caller.shared.local.hello(NodeId(1));
    let mut stream = Caller::call(&addresses, hello).await;
    assert!(matches!(stream.verdict().await, Verdict::Welcome(_)));

    let message = |group, entry| pb::GroupMessage {
        group,
        message: convert::encode(append(group, vec![entry]), BootId(5)).message,
    };
    let mut damaged = entry(7, 5).to_vec();
    damaged[9] ^= 0x10;

    let mut newer = entry(8, 5).to_vec();
    newer[6] = 99;
    let crc = crc32fast::hash(&newer[4..]);
    newer[..4].copy_from_slice(&crc.to_le_bytes());

    let endpoints = Endpoints {
        from: Incarnation(0xa2),
        to: disk,
    };
    let messages = vec![
        message(7, damaged.into()),
        message(8, newer.into()),
        message(9, entry(9, 5)),
    ];
    stream.send(endpoints, messages).await;

    let failed = one
        .event(|event| {
            matches!(
                event,
                Delivery::Shard(Event::Failed { .. } | Event::Peer { .. })
            )
        })
        .await;
    assert!(
        matches!(&failed, Delivery::Shard(Event::Failed { group: GroupId(8), reason, .. }) if reason.contains("version 99")),
        "{failed:?}"
    );

    let next = one
        .event(|event| {
            matches!(
                event,
                Delivery::Shard(Event::Failed { .. } | Event::Peer { .. })
            )
        })
        .await;
    assert!(
        matches!(
            next,
            Delivery::Shard(Event::Peer {
                group: GroupId(9),
                ..
            })
        ),
        "{next:?}"
    );
    assert_eq!(one.view.drops.damaged(), 1);
}

/// A client that sends arbitrary frames to node 1 while posing as node 2.
struct Caller {
    reader: wire::FrameReader,
    writer: tokio::net::tcp::OwnedWriteHalf,
    outgoing: wire::SendBuffer,
}

impl Caller {
    async fn call(addresses: &Addresses, hello: pb::Hello) -> Self {
        Self::call_as(outbox::ConnectionClass::FIRST_BULK, addresses, hello).await
    }

    async fn call_as(
        class: outbox::ConnectionClass,
        addresses: &Addresses,
        hello: pb::Hello,
    ) -> Self {
        let mut caller = Self::connect(class, addresses).await;
        caller.outgoing.push_hello(hello);
        caller.flush().await;
        caller.reader.preface().await.unwrap();
        caller
    }

    /// Connects and queues the preface, without sending it.
    async fn connect(class: outbox::ConnectionClass, addresses: &Addresses) -> Self {
        let (from, writer) = TcpStream::connect(&addresses[&NodeId(1)])
            .await
            .unwrap()
            .into_split();
        Self {
            reader: wire::FrameReader::new(from),
            writer,
            outgoing: wire::SendBuffer::with_preface(class),
        }
    }

    async fn send(&mut self, endpoints: Endpoints, messages: Vec<pb::GroupMessage>) {
        fixed_layout::encode_protobuf(messages, endpoints, &mut self.outgoing);
        self.flush().await;
    }

    async fn flush(&mut self) {
        std::future::poll_fn(|context| self.outgoing.poll_write(&mut self.writer, context))
            .await
            .unwrap();
    }

    async fn verdict(&mut self) -> Verdict {
        tokio::time::timeout(WAIT_MAX, self.reader.verdict())
            .await
            .unwrap()
            .unwrap()
            .verdict
            .unwrap()
    }

    async fn malformed(&mut self, endpoints: Endpoints, messages: Vec<pb::GroupMessage>) -> String {
        self.send(endpoints, messages).await;
        match self.verdict().await {
            Verdict::Refusal(refusal) => {
                assert_eq!(refusal.reason(), RefusalReason::Malformed);
                refusal.message
            }
            Verdict::Welcome(welcome) => panic!("welcomed twice: {welcome:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protocol_violations_close_only_the_offending_connection() {
    let (addresses, one, two) = listeners().await;
    let mut one = Node::start(1, "c", &addresses, one);

    // The test builds node 2's frames itself from this identity.
    let directory = tempfile::tempdir().unwrap();
    let identity = Identity::claim(directory.path(), NodeId(2), "c", Incarnation(0xa2)).unwrap();
    let caller = Peers::new(Arc::new(identity), BootId(5), &addresses);
    let hello = || caller.shared.local.hello(NodeId(1));
    let disk = one.peers.shared.local.identity.incarnation();
    let endpoints = Endpoints {
        from: Incarnation(0xa2),
        to: disk,
    };
    let batch = |message| vec![pb::GroupMessage { group: 7, message }];

    let mut stream = Caller::connect(outbox::ConnectionClass::FIRST_BULK, &addresses).await;
    stream.send(endpoints, batch(None)).await;
    stream.reader.preface().await.unwrap();
    let verdict = stream.verdict().await;
    assert!(
        matches!(&verdict, Verdict::Refusal(refusal) if refusal.message.contains("did not identify itself")),
        "{verdict:?}"
    );

    let mut stream = Caller::call(&addresses, hello()).await;
    assert!(matches!(stream.verdict().await, Verdict::Welcome(_)));

    let text = stream.malformed(endpoints, batch(None)).await;
    assert!(text.contains("without a body"), "{text}");

    let mut stream = Caller::call(&addresses, hello()).await;
    assert!(matches!(stream.verdict().await, Verdict::Welcome(_)));

    let stale = Endpoints {
        from: Incarnation(0xbb),
        ..endpoints
    };
    let text = stream.malformed(stale, batch(None)).await;
    assert!(
        text.contains("00000000000000bb") && text.contains("00000000000000a2"),
        "{text}"
    );

    let mut stream = Caller::call(&addresses, hello()).await;
    assert!(matches!(stream.verdict().await, Verdict::Welcome(_)));

    let body = convert::encode(append(7, vec![entry(7, 5)]), BootId(5)).message;
    stream.send(endpoints, batch(body)).await;
    one.event(|told| {
        matches!(
            told,
            Delivery::Shard(Event::Peer {
                from: NodeId(2),
                ..
            })
        )
    })
    .await;

    let again = Caller::call(&addresses, hello()).await;
    let ended = tokio::time::timeout(WAIT_MAX, stream.reader.verdict())
        .await
        .unwrap();
    assert!(
        ended.is_err(),
        "a new stream of the same peer ends the old one"
    );

    drop((again, two));
}
