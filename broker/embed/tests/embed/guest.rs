//! A node as a guest in its process: its configuration, its start and end, and its client.

use raftline_broker::clock::Clock;
use raftline_broker::free_addresses::free_addresses;
use raftline_embed::client::{
    ClientConfig, ConsumerConfig, ErrorCode, NewTable, NewTopic, NodeId, ProducerConfig, Record,
    StartAt, TlsConfig,
};
use raftline_embed::{
    Consistency, EntryInfo, Error, Node, NodeBuilder, NodeError, Snapshot, StateMachine,
};
use raftline_security::dev::Authority;
use raftline_security::rustls::crypto::CryptoProvider;
use raftline_wait::{TEST_TIMEOUT, eventually, eventually_async};
use std::io::{self, Read};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tempfile::tempdir;

#[derive(Default)]
struct Counter<const HAS_VALID_NAME: bool = true> {
    total: u64,
    /// A reference by which a test counts the machines that exist.
    _witness: Arc<()>,
}

impl<const HAS_VALID_NAME: bool> StateMachine for Counter<HAS_VALID_NAME> {
    const NAME: &'static str = if HAS_VALID_NAME {
        "counter"
    } else {
        "a counter"
    };

    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: EntryInfo, amount: u64) -> u64 {
        self.total += amount;
        self.total
    }

    fn query(&self, (): ()) -> u64 {
        self.total
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&self.total)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.total = Snapshot::decode(snapshot)?;
        Ok(())
    }
}

/// Completes a future without Tokio, and requires it to be `Send`.
fn complete<T>(future: impl Future<Output = T> + Send) -> T {
    let mut future = Box::pin(future);
    let mut context = Context::from_waker(Waker::noop());

    eventually("the future to complete", || {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    })
}

/// Writes certificates for the nodes 1 to 3, and for the client `visitor`.
pub fn issue_certificates(directory: &Path) {
    let authority = Authority::create(directory, Clock::start().now().wall, 365).expect("a CA");
    authority.issue_client("visitor").expect("a certificate");

    for id in 1..=3 {
        authority
            .issue_node("embedded", NodeId(id), &["127.0.0.1".to_owned()])
            .expect("a certificate");
    }
}

pub fn secured(id: u32, directory: &Path, listener: &str) -> NodeBuilder {
    let path = directory.display();

    Node::builder(id, directory.join(id.to_string()))
        .listen(listener)
        .option("tls-ca", format!("{path}/ca.pem"))
        .option("tls-cert", format!("{path}/node-{id}.pem"))
        .option("tls-key", format!("{path}/node-{id}.key"))
        .option("acls", "enforce")
        .option(
            "super-users",
            "User:CN=node-1;User:CN=node-2;User:CN=node-3",
        )
}

/// Runs `body` in a process that has these variables and runs no other test.
fn in_own_process(test: &str, variables: &[(&str, &str)], body: impl FnOnce()) {
    const MARKER: &str = "GUEST_TEST_CHILD";

    if std::env::var_os(MARKER).is_some() {
        return body();
    }

    let output = Command::new(std::env::current_exe().expect("the test program"))
        .args(["--exact", test])
        .env(MARKER, "1")
        .envs(variables.iter().copied())
        .output()
        .expect("a child process");

    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(report.contains(" 1 passed"), "{report}");
}

/// Returns the masks of the caught and of the ignored signals, without SIGBUS and the C library's real-time signals.
fn signal_dispositions() -> [u64; 2] {
    const STANDARD_SIGNALS: u64 = (1 << 31) - 1;
    const SIGBUS: u64 = 1 << 6;

    let status = std::fs::read_to_string("/proc/self/status").expect("procfs");

    ["SigCgt:", "SigIgn:"].map(|field| {
        let digits = status.lines().find_map(|line| line.strip_prefix(field));
        let mask = u64::from_str_radix(digits.expect("the field").trim(), 16);

        mask.expect("a mask") & STANDARD_SIGNALS & !SIGBUS
    })
}

#[test]
fn the_environment_is_ignored() {
    // Each of these would prevent the start.
    let variables = [
        ("RAFTLINE_CONFIG", "no-such-file.toml"),
        ("RAFTLINE_SHARDS", "many"),
        ("TOKIO_WORKER_THREADS", "many"),
    ];

    in_own_process("guest::the_environment_is_ignored", &variables, || {
        let directory = tempdir().unwrap();
        let node = complete(Node::builder(7, &directory).start()).unwrap();

        assert_eq!(node.id(), 7);
        complete(node.shutdown()).unwrap();
    });
}

#[test]
fn process_settings_are_unchanged() {
    in_own_process("guest::process_settings_are_unchanged", &[], || {
        let limits = || std::fs::read_to_string("/proc/self/limits").unwrap();
        let before = (signal_dispositions(), limits());

        // With certificates, `raftlined` would handle SIGHUP.
        let directory = tempdir().unwrap();
        issue_certificates(directory.path());
        let node = complete(secured(1, directory.path(), "mtls://127.0.0.1:0").start()).unwrap();
        drop(complete(node.client()).unwrap());

        assert_eq!((signal_dispositions(), limits()), before);
        assert!(CryptoProvider::get_default().is_none());
        complete(node.shutdown()).unwrap();
    });
}

#[test]
fn a_node_restarts_at_once_without_tokio_while_old_handles_live() {
    let directory = tempdir().unwrap();
    let address = free_addresses(1).unwrap().remove(0);
    let witness = Arc::new(());
    let mut old_groups = Vec::new();

    for run in 1..=3 {
        let weak_witness = Arc::downgrade(&witness);
        let builder = Node::builder(1, &directory)
            .listen(&address)
            .machine_with(move |_| {
                Ok(Counter::<true> {
                    total: 0,
                    _witness: weak_witness.upgrade().unwrap(),
                })
            });
        let node = complete(builder.start()).unwrap();
        assert_eq!(node.address(), address);

        let group = complete(node.open_or_create::<Counter>("runs")).unwrap();
        assert_eq!(complete(group.propose(1)), Ok(run));
        eventually("the node to be ready", || node.health().is_ready);
        assert!(complete(node.metrics()).contains("# TYPE raftline_"));

        complete(node.shutdown()).unwrap();
        assert_eq!(Arc::strong_count(&witness), 1, "a machine still exists");
        old_groups.push(group);
    }

    for group in old_groups {
        assert_eq!(
            complete(group.query((), Consistency::Local)),
            Err(Error::Stopped)
        );
    }
}

#[tokio::test]
async fn a_stopped_node_knows_no_leader() {
    let directory = tempdir().unwrap();
    let builder = Node::builder(1, &directory).machine::<Counter>();
    let node = builder.start().await.unwrap();
    let group = node.open_or_create::<Counter>("runs").await.unwrap();
    eventually_async("a leader", async || group.leadership().leader == Some(1)).await;

    node.shutdown().await.unwrap();
    assert_eq!(group.leadership().leader, None);
}

#[tokio::test]
async fn a_machines_folder_is_rejected_only_in_a_new_directory() {
    let directory = tempdir().unwrap();
    let start = || Node::builder(1, &directory).machine::<Counter>().start();
    let folder = directory.path().join("machines");
    let file = folder.join("lathe.txt");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(&file, "the user's").unwrap();

    // A rejected start must not make the directory count as used.
    for _ in 0..2 {
        let error = start().await.unwrap_err();
        assert!(matches!(error, NodeError::DataDirectory(_)), "{error:?}");
        assert!(file.exists());
    }

    std::fs::remove_file(&file).unwrap();
    start().await.unwrap().shutdown().await.unwrap();

    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(&file, "left by a crash").unwrap();
    start().await.unwrap().shutdown().await.unwrap();
}

#[tokio::test]
async fn dropping_a_node_releases_its_directory() {
    let directory = tempdir().unwrap();
    let start = || Node::builder(1, &directory).start();

    let first = start().await.unwrap();
    assert!(matches!(start().await, Err(NodeError::DataDirectory(_))));
    drop(first);

    let second = eventually_async("the directory to be free", async || start().await).await;
    second.shutdown().await.unwrap();
}

#[test]
fn dropping_the_start_future_stops_the_node() {
    let directory = tempdir().unwrap();
    let addresses = free_addresses(2).unwrap();
    let address_file = directory.path().join("grpc.addr");

    // The second founder never starts.
    let builder = Node::builder(1, &directory).peers((1..).zip(&addresses));
    let mut start = Box::pin(builder.start());
    let mut context = Context::from_waker(Waker::noop());
    assert!(start.as_mut().poll(&mut context).is_pending());
    eventually("the node to listen", || address_file.exists());

    drop(start);
    eventually("the port to be free", || {
        TcpListener::bind(&addresses[0]).is_ok()
    });
    assert!(!address_file.exists());
}

#[test]
fn a_node_that_loses_its_identity_reports_why_it_stopped() {
    let directory = tempdir().unwrap();
    let data_dir = directory.path().join("data");
    let node = complete(Node::builder(1, &data_dir).start()).unwrap();

    // A node that has just started may write the file once more.
    eventually("the node to stop", || {
        drop(std::fs::remove_file(data_dir.join("identity")));
        !data_dir.join("grpc.addr").exists()
    });

    let result = complete(node.stopped());
    assert!(
        matches!(result, Err(NodeError::DataDirectory(_))),
        "{result:?}"
    );
    assert!(!node.health().is_ready);
    assert_eq!(complete(node.shutdown()), result);
}

#[tokio::test]
async fn the_client_reaches_tables_locks_and_topics() {
    let directory = tempdir().unwrap();
    let node = Node::builder(1, &directory).start().await.unwrap();
    let client = node.client().await.unwrap();
    let admin = client.admin();

    admin
        .create_table(&NewTable::new("settings"))
        .await
        .unwrap();
    let table = client.table("settings");
    assert_eq!(table.increment("runs", 2).await.unwrap(), 2);

    let lock = table.lock("job", TEST_TIMEOUT).await.unwrap();
    assert!(table.try_lock("job", TEST_TIMEOUT).await.unwrap().is_none());
    lock.release().await.unwrap();

    admin.create_topic(&NewTopic::new("events")).await.unwrap();
    let producer = client.producer(ProducerConfig::default());
    let ticket = producer
        .send(Record::to("events").value("hello"))
        .await
        .unwrap();
    let delivery = ticket.await.unwrap();

    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign(
        "events",
        delivery.partition,
        StartAt::Offset(delivery.offset),
    );
    let record = consumer.next().await.unwrap();
    assert_eq!(record.value.as_deref(), Some(&b"hello"[..]));

    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn three_nodes_share_a_process_with_tls_and_acls() {
    let directory = tempdir().unwrap();
    let path = directory.path();
    issue_certificates(path);

    let peers: Vec<(u32, String)> = (1..).zip(free_addresses(3).unwrap()).collect();
    let starts = peers.iter().map(|(id, address)| {
        secured(*id, path, &format!("mtls://{address}"))
            .peers(peers.clone())
            .machine::<Counter>()
            .start()
    });
    let nodes = futures_util::future::try_join_all(starts).await.unwrap();

    for (total, node) in (1..).zip(&nodes) {
        let group = node.open_or_create::<Counter>("visits").await.unwrap();
        assert_eq!(group.propose(1).await, Ok(total));
    }

    let certificate = path.join("visitor.pem");
    let key = path.join("visitor.key");
    let identity = (certificate.as_path(), key.as_path());
    let tls = TlsConfig::from_files(Some(&path.join("ca.pem")), Some(identity)).unwrap();
    let visitor = nodes[0]
        .client_with(ClientConfig::default().tls(tls))
        .await
        .unwrap();

    let topic = NewTopic::new("events");
    let error = visitor.admin().create_topic(&topic).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NotAuthorized));

    let super_user = nodes[0].client().await.unwrap();
    super_user.admin().create_topic(&topic).await.unwrap();

    let shutdowns = nodes.into_iter().map(Node::shutdown);
    futures_util::future::try_join_all(shutdowns).await.unwrap();
}

#[test]
fn a_client_of_a_sasl_listener_needs_credentials() {
    let directory = tempdir().unwrap();
    issue_certificates(directory.path());
    let node = complete(secured(1, directory.path(), "sasl+tls://127.0.0.1:0").start()).unwrap();

    assert_eq!(
        complete(node.client()).unwrap_err(),
        NodeError::CredentialsRequired
    );
    complete(node.shutdown()).unwrap();
}

#[test]
fn mistakes_are_reported_before_the_directory_is_created() {
    let directory = tempdir().unwrap();
    let data_dir = directory.path().join("data");
    let builder = || Node::builder(1, &data_dir);
    let error_of = |builder: NodeBuilder| complete(builder.start()).unwrap_err();

    assert_eq!(
        error_of(builder().machine::<Counter<false>>()),
        NodeError::InvalidMachineName("a counter".to_owned())
    );
    assert_eq!(
        error_of(builder().machine::<Counter>().machine::<Counter>()),
        NodeError::DuplicateMachine("counter".to_owned())
    );

    for (mistake, expected) in [
        (builder().option("shard", 1), "did you mean `shards`?"),
        (builder().option("shards", 0), "`0` (from the program)"),
        (builder().option("log-level", "info"), "`tracing`"),
        (builder().leader_leases(101), "from 0 to 100"),
        (builder().peers([(1, "no port")]), "ID=HOST:PORT"),
        (Node::builder(0, &data_dir), "`Node::builder(id, _)`"),
        (builder().listen("127.0.0.1"), "`.listen(..)`"),
    ] {
        let error = error_of(mistake);
        assert!(matches!(error, NodeError::Config(_)), "{error:?}");
        assert!(error.to_string().contains(expected), "{error}");
    }

    assert!(!data_dir.exists());
}

#[test]
fn errors_name_the_builders_calls() {
    let directory = tempdir().unwrap();
    let builder = || Node::builder(1, &directory);
    let node = complete(builder().start()).unwrap();
    complete(node.shutdown()).unwrap();

    for (mistake, expected) in [
        (builder().cluster("other"), "correct `.cluster(..)`"),
        (
            builder().option("advertise-http", "127.0.0.1:8080"),
            r#"`.option("http", ..)`"#,
        ),
    ] {
        let message = complete(mistake.start()).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_port_in_use_is_a_typed_error() {
    let directory = tempdir().unwrap();
    let occupant = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupant.local_addr().unwrap().to_string();

    let error = complete(Node::builder(1, &directory).listen(address).start()).unwrap_err();
    let NodeError::Listen { kind, .. } = error else {
        panic!("{error:?}");
    };
    assert_eq!(kind, io::ErrorKind::AddrInUse);
}

#[test]
fn a_listener_needs_its_cargo_feature() {
    for (api, is_built) in [
        ("http", cfg!(feature = "http")),
        ("kafka", cfg!(feature = "kafka")),
        ("redis", cfg!(feature = "redis")),
    ] {
        let directory = tempdir().unwrap();
        let started = complete(
            Node::builder(1, &directory)
                .option(api, "127.0.0.1:0")
                .start(),
        );

        if is_built {
            let node = started.unwrap();
            assert!(directory.path().join(format!("{api}.addr")).exists());
            complete(node.shutdown()).unwrap();
        } else {
            assert_eq!(started.unwrap_err(), NodeError::MissingFeature(api));
        }
    }
}
