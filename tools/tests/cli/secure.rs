//! Tests security from an operator's view: enabling it in a cluster under load, and the commands that manage it.

use crate::common::three::ThreeBrokers;
use crate::common::{Broker, cli_command, error_message, eventually_contains, line_with};
use crate::wording::{assert_wording, masked};
use raftline_client::{
    Client, ClientConfig, Credentials, ProducerConfig, Record, Secret, TlsConfig,
};
use raftline_proto::access::ScramMechanism;
use raftline_security::dev::TokenIssuer;
use raftline_security::tls;
use raftline_tests::event;
use raftline_wait::eventually;
use rustix::process::Signal;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::Runtime;
use tokio::sync::watch;

const PASSWORD: &str = "planted-password";
const ADMIN: &str = "--ca-cert @/ca.pem --client-cert @/admin.pem";

/// A test cluster with TLS certificates. In the command lines that it runs, `@` stands for the certificates' directory.
struct SecuredCluster {
    three: ThreeBrokers,
    folder: PathBuf,
}

impl SecuredCluster {
    fn start() -> Self {
        let three = ThreeBrokers::start(1);
        let securing = Self {
            folder: three.data_dir(1).with_file_name("certs"),
            three,
        };
        let printed = securing.run("cert dev --out @ --cluster health --nodes 4");
        assert!(securing.folder.join("node-4.pem").exists(), "{printed}");

        securing
    }

    /// Runs a command with the password on its stdin, and returns all its output.
    fn run(&self, line: &str) -> String {
        self.three
            .typing(&self.expand(line).split(' ').collect::<Vec<_>>(), PASSWORD)
    }

    fn expand(&self, line: &str) -> String {
        line.replace('@', self.folder.to_str().unwrap())
    }

    fn flags(&self, node: usize, scheme: &str, more: &str) -> String {
        self.expand(&format!(
            "--grpc={scheme}://{} --kafka={scheme}://127.0.0.1:0 --http=127.0.0.1:0 --tls-ca=@/ca.pem --tls-cert=@/node-{node}.pem \
             --tls-key=@/node-{node}.key --super-users=User:CN=admin --sasl-session-max-ms=3000 {more}",
            self.three.addresses[node - 1]
        ))
    }

    /// Starts a broker with ACLs enforced. Every broker presents node 1's certificate to clients.
    fn start_enforcing(&mut self, node: usize, place: &[String]) {
        let flags = self
            .flags(node, "sasl+tls", "--acls=enforce")
            .replace("--tls-cert", "--peer-tls-cert")
            .replace("--tls-key", "--peer-tls-key")
            + &self.expand(" --tls-cert=@/node-1.pem --tls-key=@/node-1.key");
        self.three
            .start_with(node, place, &flags.split(' ').collect::<Vec<_>>());
    }

    /// Repeats a command as the super user, confirming any prompt, until its output contains `words`.
    fn until(&self, line: &str, words: &str) -> String {
        let line = self.expand(&format!("{line} {ADMIN}"));
        eventually_contains(words, || {
            self.three
                .typing(&line.split(' ').collect::<Vec<_>>(), "accept data loss")
        })
    }

    fn until_audited(&self, action: &str, resource: &str) {
        eventually_contains(&format!(r#""{action}" "{resource}" "done""#), || {
            let said = self.until("consume __audit --until-end", "action");
            let events = said.lines().flat_map(str::parse::<serde_json::Value>);
            events
                .map(|it| format!("{} {} {}\n", it["action"], it["resource"], it["outcome"]))
                .collect()
        });
    }

    /// Restarts the brokers one at a time. Records must be acknowledged while each is down, which proves that the other
    /// two can still talk to each other.
    fn roll(&mut self, load: &Load, (scheme, more): (&str, &str), asking: &str) {
        for node in 1..=3 {
            assert!(self.three.stop(node).success());

            load.wait_for_progress();
            self.three.start_one(
                node,
                &self
                    .flags(node, scheme, more)
                    .split(' ')
                    .collect::<Vec<_>>(),
            );

            eventually_contains(r#""healthy":true"#, || {
                self.run(format!("cluster health -o json {asking}").trim())
            });
        }
    }

    /// Sends unencrypted bytes to a listener of the first broker. Returns the response, read until the connection
    /// closes or `bytes_max` bytes have arrived.
    fn send_plaintext(&self, listener: &str, request: &[u8], bytes_max: u64) -> String {
        let address =
            std::fs::read_to_string(self.three.data_dir(1).join(format!("{listener}.addr")))
                .unwrap();
        let mut stream = std::net::TcpStream::connect(address.trim()).unwrap();
        let mut said = Vec::new();
        drop(
            stream
                .write_all(request)
                .and_then(|()| stream.take(bytes_max).read_to_end(&mut said)),
        );

        String::from_utf8_lossy(&said).into_owned()
    }

    fn kafka_is_open(&self) -> bool {
        !self
            .send_plaintext("kafka", b"\0\0\0\x0e\0\x03\0\x01\0\0\0\0\0\0\0\0\0\0", 4)
            .is_empty()
    }
}

/// A producer that continuously sends increasing numbers to `t`. No send may fail.
struct Load {
    runtime: Runtime,
    acknowledged: watch::Receiver<u32>,
    ends: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<u32>,
}

impl Load {
    fn start(three: &ThreeBrokers, config: ClientConfig, mut next: u32) -> Self {
        let runtime = Runtime::new().unwrap();
        let (progress, acknowledged) = watch::channel(next);
        let ends = Arc::new(AtomicBool::new(false));
        let addresses = three.addresses.clone();
        let is_over = Arc::clone(&ends);
        let task = runtime.spawn(async move {
            let producer = Client::connect(addresses, config)
                .await
                .unwrap()
                .producer(ProducerConfig::default());

            // Limit the rate, because the brokers share this machine.
            let mut pace = tokio::time::interval(std::time::Duration::from_millis(20));
            pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

            while !is_over.load(Ordering::Relaxed) {
                pace.tick().await;
                producer
                    .send(Record::to("t").value(next.to_string()))
                    .await
                    .unwrap()
                    .await
                    .unwrap();
                next += 1;
                progress.send_replace(next);
            }

            next
        });

        Self {
            runtime,
            acknowledged,
            ends,
            task,
        }
    }

    fn wait_for_progress(&self) {
        let before = *self.acknowledged.borrow();
        eventually("more acknowledgements", || {
            assert!(!self.task.is_finished(), "a send failed");
            *self.acknowledged.borrow() > before + 20
        });
    }

    fn end(self) -> u32 {
        self.ends.store(true, Ordering::Relaxed);
        self.runtime.block_on(self.task).unwrap()
    }
}

#[test]
fn security_is_enabled_under_load_without_leaking_secrets() {
    let mut cluster = SecuredCluster::start();
    let load = Load::start(&cluster.three, ClientConfig::default(), 0);
    cluster.roll(
        &load,
        ("optional+sasl+tls", "--peer-tls=optional --acls=log"),
        "",
    );
    load.wait_for_progress();
    assert!(cluster.kafka_is_open());

    eventually_contains(
        r#""outcome":"would-be-denied","principal":"User:ANONYMOUS","resource":"topic:t""#,
        || cluster.run(&format!("consume __audit --until-end {ADMIN}")),
    );

    assert_wording(
        "user create",
        &cluster.run(&format!("user create ann --password-stdin {ADMIN}")),
    );
    assert_wording(
        "acl create without enforcement",
        &cluster.run(&format!("acl create ann write topic:t {ADMIN}")),
    );

    let tls = Some(TlsConfig::from_files(Some(&cluster.folder.join("ca.pem")), None).unwrap());
    let credentials = Some(Credentials::Scram {
        user: "ann".into(),
        password: Secret::new(PASSWORD),
        mechanism: ScramMechanism::Sha512,
    });
    let load = Load::start(
        &cluster.three,
        ClientConfig::default().tls(tls).credentials(credentials),
        load.end(),
    );

    cluster.roll(&load, ("sasl+tls", "--peer-tls=required --acls=log"), ADMIN);
    assert!(!cluster.kafka_is_open());
    cluster.roll(&load, ("sasl+tls", "--acls=enforce"), ADMIN);
    cluster.three.signal(1, Signal::HUP);
    eventually_contains(&event("certificates_reloaded"), || cluster.three.log(1));
    load.wait_for_progress();

    let expected: String = (0..load.end())
        .map(|number| format!("{number}\n"))
        .collect();
    assert!(
        cluster.run(&format!("consume t --until-end {ADMIN}")) == expected,
        "each record once, and in order"
    );

    cluster.three.kill(1);
    let flags = cluster
        .flags(1, "sasl+tls", "--acls=enforce --log-level=trace")
        .replace("--http=", "--http=sasl://");
    cluster
        .three
        .start_one(1, &flags.split(' ').collect::<Vec<_>>());
    eventually_contains(r#""healthy":true"#, || {
        cluster.run(&format!("cluster health -o json {ADMIN}"))
    });

    for (flags, code) in [
        ("context create c --ca-cert @/ca.pem", None),
        ("topic list --context c -o json", Some("not_authenticated")),
    ] {
        let mut command = cli_command();
        command
            .args(cluster.expand(flags).split(' '))
            .args(["--brokers", &cluster.three.addresses[0]]);
        let told = command
            .env("XDG_CONFIG_HOME", &cluster.folder)
            .env("RAFTLINE_TOKEN", "of-another-cluster")
            .output();
        let output = told.unwrap();
        assert_eq!(output.status.success(), code.is_none(), "{output:?}");

        if let Some(code) = code {
            assert_wording(
                "context without a login",
                &error_message(&String::from_utf8_lossy(&output.stderr), code),
            );
        }
    }

    let mut output = check_security_commands(&cluster);
    // The Base64 form of `ann:planted-password`.
    let basic = "YW5uOnBsYW50ZWQtcGFzc3dvcmQ";
    for authorization in ["Bearer planted-token".to_owned(), format!("Basic {basic}=")] {
        output += &cluster.send_plaintext(
            "http",
            format!("GET /metrics HTTP/1.0\r\nAuthorization: {authorization}\r\n\r\n").as_bytes(),
            u64::MAX,
        );
    }

    output += &cluster.run(&format!("broker --print-config {flags}"));
    output += &cluster.run(&format!("consume __audit --until-end {ADMIN}"));
    output.extend((1..=3).map(|node| cluster.three.log(node)));

    for there in [
        "raftline_logins_total",
        "command line",
        r#""action":"set-credential""#,
        "TRACE",
        "listeners_loopback_only",
    ] {
        assert!(output.contains(there), "{there}");
    }

    let key = std::fs::read_to_string(cluster.folder.join("node-1.key")).unwrap();
    for secret in [
        PASSWORD,
        "planted-token",
        basic,
        "Ticket ",
        key.lines().nth(2).unwrap(),
    ] {
        assert_eq!(
            output.lines().find(|line| line.contains(secret)),
            None,
            "{secret}"
        );
    }
}

/// The expected result of a command.
enum Expected {
    /// Output that contains this text.
    Prints(&'static str),
    /// This error code, and a message that equals its snapshot.
    Fails(&'static str),
    /// Output that equals its snapshot.
    Snapshot,
    /// Output that equals its snapshot, except for a generated password.
    Password,
}

/// Runs the security commands, checks each result, and returns their combined output.
fn check_security_commands(cluster: &SecuredCluster) -> String {
    use Expected::{Fails, Password, Prints, Snapshot};

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, PASSWORD).unwrap();
    let login = |user| {
        format!(
            "--ca-cert @/ca.pem --username {user} --password-file {}",
            file.path().display()
        )
    };
    let ann = &*login("ann");
    let bob = &*login("bob");
    let steps = [
        (ADMIN, "cert dev --out @/other", Snapshot),
        ("--timeout 10", "topic list", Fails("not_authenticated")),
        (
            "--ca-cert @/ca.pem",
            "topic list",
            Fails("not_authenticated"),
        ),
        (bob, "cluster health", Prints("error: ")),
        (ann, "cluster health", Fails("not_authorized")),
        (
            "--ca-cert @/ca.pem --client-cert @/other/admin.pem",
            "cluster health",
            Prints("error: "),
        ),
        (
            "--ca-cert @/ca.pem --client-cert @/other/admin.pem",
            "topic list",
            Prints("requires a valid client certificate"),
        ),
        (ann, "consume t --until-end", Fails("not_authorized")),
        (ann, "cluster status", Fails("not_authorized")),
        (ADMIN, "cert dev --out @", Fails("invalid_input")),
        (ADMIN, "user create bob", Password),
        (ADMIN, "user create bob", Fails("already_exists")),
        (bob, "topic list", Fails("not_authenticated")),
        (
            ADMIN,
            "user set-password bob --password-stdin --iterations 8192",
            Snapshot,
        ),
        (ADMIN, "user list", Prints("bob SCRAM-SHA-512 8192")),
        (
            ADMIN,
            "acl create bob read topic:t group:g --prefixed",
            Prints("allow User:bob read group g prefixed *"),
        ),
        (bob, "produce t", Fails("not_authorized")),
        (bob, "topic list", Prints("? ok")),
        (
            bob,
            "topic delete-records t --before end --yes",
            Fails("not_authorized"),
        ),
        (bob, "cluster clients", Fails("not_authorized")),
        (bob, "cluster log-level off", Fails("not_authorized")),
        (ADMIN, "cluster clients", Prints("grpc+tls")),
        (
            ADMIN,
            "acl create * all topic:t --deny --host 10.0.0.0/8",
            Prints("deny User:* all"),
        ),
        (ADMIN, "acl create bob read topic:t*", Prints("--prefixed")),
        (
            ADMIN,
            "acl create Group:eng read topic:t",
            Prints("would match no client"),
        ),
        (
            ADMIN,
            "acl test bob read topic:t --group eng",
            Prints("--oauth-groups-claim"),
        ),
        (ADMIN, "acl test bob describe topic:t", Snapshot),
        (ADMIN, "acl test bob read topic:t --host 10.1.1.1", Snapshot),
        (
            ADMIN,
            "acl list --resource topic:tt",
            Prints("HOST allow User:bob read topic t prefixed *"),
        ),
        (ADMIN, "acl delete bob read topic:t", Fails("not_found")),
        (
            ADMIN,
            "acl delete bob read topic:t --prefixed",
            Prints("allow User:bob"),
        ),
        (ADMIN, "acl test bob read topic:t", Snapshot),
        (
            ADMIN,
            "quota create --user bob --default client-id consumer_byte_rate=1MiB",
            Prints("1048576"),
        ),
        (
            ADMIN,
            "quota create --ip ::1 request_percentage=5",
            Fails("invalid_request"),
        ),
        (
            ADMIN,
            "quota list",
            Prints("user=bob,client-id=<default> consumer_byte_rate"),
        ),
        (
            ADMIN,
            "quota delete --user bob --default client-id",
            Prints("consumer_byte_rate"),
        ),
        (ADMIN, "quota list -o json", Prints("[]")),
        (ADMIN, "user delete bob", Snapshot),
        (ADMIN, "user describe bob", Fails("not_found")),
        (
            ADMIN,
            "acl create ann describe cluster",
            Prints("kafka-cluster"),
        ),
    ];

    let said = steps.map(|(who, line, expected)| {
        let format = if matches!(expected, Fails(_)) {
            " -o json"
        } else {
            ""
        };
        let said = cluster.run(&format!("{line} {who}{format}"));

        match expected {
            Prints(part) => {
                let words: Vec<_> = said.split_whitespace().collect();
                assert!(words.join(" ").contains(part), "{line}: {said}");
            }
            Fails(code) => assert_wording(&format!("{line} {who}"), &error_message(&said, code)),
            Snapshot => assert_wording(line, &said),
            Password => assert_wording(line, &masked(&said, r": \S+")),
        }
        said
    });

    said.concat()
}

#[test]
fn acls_of_groups_are_created_tested_listed_and_deleted() {
    let jwks = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&jwks, TokenIssuer::new("k").jwks()).unwrap();
    let broker = Broker::start_with(&[
        &format!("--oauth-jwks={}", jwks.path().display()),
        "--oauth-issuer=i",
        "--oauth-audience=a",
        "--oauth-groups-claim=groups",
        "--acls=enforce",
        "--super-users=User:ANONYMOUS",
    ]);
    broker.line("acl create Group:eng read topic:t");
    broker.line("acl create Group:CN=guests,O=x all topic:* --deny");

    for (client, status, deciding) in [
        ("ann", 10, None),
        ("ann --group eng", 0, Some("Group:eng")),
        ("ann --group Group:eng", 0, Some("Group:eng")),
        ("Group:eng", 0, Some("Group:eng")),
        (
            "ann --group eng --group CN=guests,O=x",
            10,
            Some("Group:CN=guests,O=x"),
        ),
    ] {
        let verdict = broker.line_exiting(&format!("acl test {client} read topic:t"), status);
        assert_eq!(verdict["acl"]["principal"].as_str(), deciding, "{client}");
    }

    for (groups, note) in [
        (&[][..], Some("Add --group")),
        (&["--group", "eng,guests"], Some("repeat --group")),
        (&["--group", "CN=guests,O=x"], None),
    ] {
        let test = [&["acl", "test", "ann", "read", "topic:t"][..], groups].concat();
        let stderr = String::from_utf8(broker.run(&test, b"").stderr).unwrap();
        assert_eq!(stderr.contains("--group"), note.is_some(), "{stderr}");
        assert!(stderr.contains(note.unwrap_or_default()), "{stderr}");
    }

    let listed = broker.line("acl list --user Group:eng");
    assert_eq!(listed.as_array().unwrap().len(), 1);
    assert_eq!(broker.line("acl delete Group:eng read topic:t"), listed);
    broker.line_exiting("acl test ann read topic:t --group eng", 10);
}

#[test]
fn permissions_survive_join_recovery_and_restore_which_are_audited() {
    let mut cluster = SecuredCluster::start();
    let mode = |cluster: &SecuredCluster| {
        std::fs::metadata(cluster.three.data_dir(1))
            .unwrap()
            .permissions()
            .mode()
            & 0o777
    };
    assert_eq!(mode(&cluster), 0o700);

    for node in 1..=3 {
        cluster.three.kill(node);
    }
    std::fs::set_permissions(cluster.three.data_dir(1), PermissionsExt::from_mode(0o755)).unwrap();

    let founders: Vec<_> = (1..)
        .zip(&cluster.three.addresses)
        .map(|(node, at)| format!("--peer={node}={at}"))
        .collect();
    for node in 1..=3 {
        cluster.start_enforcing(node, &founders);
    }

    cluster.until("cluster health -o json", r#""healthy":true"#);
    assert_eq!(mode(&cluster), 0o750);

    for line in [
        "user create ann --password-stdin",
        "acl create ann read topic:t",
        "quota create --user ann request_percentage=50",
    ] {
        cluster.until(line, "ann");
    }

    let lists = |cluster: &SecuredCluster| {
        ["user list", "acl list", "quota list"].map(|line| cluster.until(line, "ann "))
    };
    let before = lists(&cluster);

    cluster.three.add_broker();
    cluster.start_enforcing(4, &[format!("--join={}", cluster.three.addresses[0])]);
    cluster.until_audited("admit-broker", "broker:4");
    cluster.until("cluster remove 4 -o json", r#""removed":true"#);
    cluster.until_audited("remove-broker", "broker:4");

    for node in [2, 1] {
        cluster.until(&format!("partition transfer t/0 --to {node}"), "is led by");
    }
    cluster.until_audited("transfer-leadership", "partition:t/0");
    assert_eq!(
        cluster
            .until("consume __audit --until-end", "admit")
            .matches("broker:3")
            .count(),
        0
    );

    for node in 2..=3 {
        cluster.three.kill(node);
    }
    cluster.until("cluster recover --to 1 -o json", r#""done":true"#);
    cluster.until("partition recover --all --to 1 -o json", r#""done":true"#);
    cluster.until_audited("unsafe-recovery", "cluster");
    cluster.until_audited("unsafe-recovery", "topic:t");
    assert_eq!(lists(&cluster), before);

    cluster.three.kill(1);
    let directory = cluster.three.data_dir(1);
    let printed = cluster.run(&format!(
        "cluster restore {} --to @/new",
        directory.display()
    ));
    assert_wording("restore of a secured cluster", &line_with(&printed, "TLS"));

    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::rename(cluster.folder.join("new/node-1"), directory).unwrap();
    assert_eq!(mode(&cluster), 0o700);

    cluster.start_enforcing(1, &founders[..1]);
    assert_eq!(lists(&cluster), before);
    cluster.until_audited("remove-broker", "broker:4");
}

#[test]
fn producer_throttled_beyond_its_timeout_does_not_fail() {
    let broker = crate::common::Broker::start();
    broker.ok(&["topic", "create", "t"], b"");
    broker.ok(
        &[
            "quota",
            "create",
            "--default",
            "user",
            "producer_byte_rate=1MiB",
        ],
        b"",
    );

    broker.ok(
        &["produce", "t", "--timeout", "4"],
        format!("{:1023}\n", 0).repeat(6 << 10).as_bytes(),
    );
}

#[test]
fn acls_that_are_not_enforced_deny_nothing() {
    let mut broker = Broker::start_with(&["--acls=log"]);
    let test = "acl test ann read topic:t";
    broker.line("acl create ann read topic:t --deny");
    assert_eq!(broker.line(test)["acl"]["permission"], "deny");

    broker.kill_and_restart();
    assert_eq!(broker.line(test)["allowed"], true);

    let create = ["acl", "create", "bob", "read", "topic:t", "--deny"];
    let message = broker.failure(&create, b"", "invalid_request");
    assert!(message.contains("--acls enforce"), "{message}");

    broker.line("acl delete ann read topic:t --deny");
    assert_eq!(broker.line("acl list"), serde_json::json!([]));
}

#[test]
fn a_certificate_from_a_removed_ca_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| {
        let path = folder.path().join(name);
        let mut command = cli_command();
        command.args(["cert", "dev", "--out"]).arg(&path);
        assert!(command.output().unwrap().status.success());
        path
    });

    let files = [
        ("ca", "ca.pem"),
        ("cert", "node-1.pem"),
        ("key", "node-1.key"),
    ];
    let flags = files.map(|(option, file)| format!("--tls-{option}={}", old.join(file).display()));
    let mut flags = Vec::from_iter(flags.iter().map(String::as_str));
    flags.push("--peer-tls=required");
    let check = || {
        let mut command = cli_command();
        command.args(["broker", "--dev", "--check", "--join=127.0.0.1:1"]);
        command.args(&flags).output().unwrap().status.code()
    };

    let broker = Broker::start_with(&flags);
    let warnings = || broker.healthy_report()["warnings"].to_string();
    assert!(!warnings().contains("node-1.pem"));
    assert_eq!(check(), Some(0));

    std::fs::copy(new.join("ca.pem"), old.join("ca.pem")).unwrap();
    assert_eq!(check(), Some(2));
    eventually_contains("node-1.pem", warnings);
}

#[test]
fn listeners_without_a_login_answer_only_under_known_host_names() {
    let broker = Broker::start_with(&[
        "--insecure-listen",
        "--advertise-http=own.example:9292",
        "--http-allowed-hosts=Console.example,*.brokers.example",
    ]);
    let unlisted = Broker::start_with(&["--insecure-listen"]);

    let assert_status = |broker: &Broker, host: &str, status: &str| {
        for (listener, path) in [
            ("http", "console/api/topics"),
            ("http", "schemas"),
            ("http", "metrics"),
            ("etcd", "metrics"),
        ] {
            let file = broker.data().join(format!("data/{listener}.addr"));
            let address = std::fs::read_to_string(file).unwrap();
            let mut stream = std::net::TcpStream::connect(address.trim()).unwrap();
            let request = format!("GET /{path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
            stream.write_all(request.as_bytes()).unwrap();

            let mut answer = String::new();
            stream.read_to_string(&mut answer).unwrap();
            assert_eq!(
                answer.split(' ').nth(1),
                Some(status),
                "{listener} {path} {host}: {answer}"
            );
            assert!(
                status == "200" || answer.contains("--http-allowed-hosts"),
                "{answer}"
            );
        }
    };

    for host in ["rebound.example", "rebound.example.:9292", "local.example"] {
        assert_status(&unlisted, host, "403");
    }
    for host in [
        "[::1]:9292",
        "10.0.0.1",
        "kafka:9292",
        "a.default.svc",
        "a.ec2.internal",
    ] {
        assert_status(&unlisted, host, "200");
    }
    for host in ["console.EXAMPLE:9292", "one.brokers.example", "own.example"] {
        assert_status(&broker, host, "200");
    }
    for host in ["otherbrokers.example", "console.example.example"] {
        assert_status(&broker, host, "403");
    }
}

#[test]
fn a_silent_address_does_not_hide_the_others() {
    let mut cluster = SecuredCluster::start();
    cluster.three.kill(1);
    let flags = cluster.flags(1, "optional+tls", "--peer-tls=optional");
    cluster
        .three
        .start_one(1, &Vec::from_iter(flags.split(' ')));

    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = &cluster.three.addresses[0];
    let targets = [silent.local_addr().unwrap(), address.parse().unwrap()];
    let config = Arc::new(tls::client_config(Some(&cluster.folder.join("ca.pem")), None).unwrap());

    let runtime = Runtime::new().unwrap();
    eventually("a connection to the second address", || {
        runtime.block_on(async {
            let connecting = tls::connect_to_any(&targets, address, Some(Arc::clone(&config)));
            let connected =
                tokio::time::timeout(std::time::Duration::from_secs(5), connecting).await;
            connected.map_err(std::io::Error::from)?.map(drop)
        })
    });
}
