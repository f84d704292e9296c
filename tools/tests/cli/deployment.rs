//! Tests what orchestrators rely on: one configuration for every broker, `cluster scale`, rejoining after a removal, and
//! `user import`.

use crate::common::{Broker, RAFTLINE, cli_command, error_message, eventually_contains};
use crate::wording::assert_wording;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use raftline_security::dev::Authority;
use raftline_tests::cluster::Cluster;
use raftline_tests::event;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

/// Up to three brokers that share one configuration file, in which only the first is an initial broker.
struct Deployment {
    brokers: Cluster,
}

impl Deployment {
    fn new(more: &str) -> Self {
        let brokers = Cluster::unstarted(RAFTLINE, "deployment", 3);
        let config = format!(
            "cluster = 'c'\nhostname-pattern = 'pod-{{id-1}}'\ndata-dir = 'data-{{id}}'\npeer = ['1={}']\n\
             shards = 1\nrejoin-after-removal = true\n{more}",
            brokers.address(NodeId(1))
        );
        std::fs::write(brokers.root().join("raftline.toml"), config).unwrap();

        Self { brokers }
    }

    fn broker(&self, node: u32) -> Command {
        let mut command = self.brokers.broker_command();
        command.args([
            "--config",
            "raftline.toml",
            "--grpc",
            &self.brokers.address(NodeId(node)),
        ]);

        command
            .env("RAFTLINE_HOSTNAME", format!("pod-{}", node - 1))
            .current_dir(self.brokers.root());
        command
    }

    fn start(&mut self, node: u32) {
        let mut command = self.broker(node);
        self.brokers.clear_log(NodeId(node));
        self.brokers.launch(NodeId(node), &mut command);
    }

    fn stop(&mut self, node: u32) {
        assert!(
            self.brokers.stop(NodeId(node)).success(),
            "{}",
            self.log(node)
        );
    }

    fn log(&self, node: u32) -> String {
        self.brokers.log(NodeId(node))
    }

    fn run(&self, line: &str) -> Output {
        let mut command = cli_command();
        command
            .args(line.split(' '))
            .env("RAFTLINE_BROKERS", self.brokers.address(NodeId(1)))
            .output()
            .unwrap()
    }

    fn json(&self, line: &str) -> Value {
        let output = self.run(&format!("{line} --timeout 60 -o json"));
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    #[track_caller]
    fn assert_fails(&self, line: &str, code: &str) {
        let output = self.run(&format!("{line} -o json"));
        assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
        assert_wording(
            line,
            &error_message(&String::from_utf8_lossy(&output.stderr), code),
        );
    }

    /// Returns one field of every broker in `cluster nodes`.
    fn nodes(&self, field: &str) -> Value {
        self.json("cluster nodes")
            .as_array()
            .unwrap()
            .iter()
            .map(|node| node[field].clone())
            .collect()
    }

    fn renamed_directories(&self) -> usize {
        let entries = self.brokers.root().read_dir().unwrap();
        entries
            .filter(|entry| {
                entry
                    .as_ref()
                    .unwrap()
                    .path()
                    .to_str()
                    .unwrap()
                    .contains(".removed-")
            })
            .count()
    }
}

#[test]
fn a_cluster_grows_shrinks_and_grows_again_on_the_old_directories() {
    let mut cluster = Deployment::new("");
    cluster.start(1);
    assert_eq!(
        cluster.json("cluster scale 1"),
        json!({ "removed": [], "filled": [] })
    );

    cluster.json("topic create t --partitions 6 --replication 1");
    cluster.json("produce t --template x --count 60");
    cluster.assert_fails("cluster scale 3 --timeout 2", "broker_down");

    cluster.start(2);
    cluster.start(3);
    assert_eq!(
        cluster.json("cluster scale 3"),
        json!({ "removed": [], "filled": [2, 3] })
    );
    assert_eq!(
        cluster.json("cluster scale 3"),
        json!({ "removed": [], "filled": [] })
    );

    cluster.json("topic create wide --partitions 1 --replication 3");
    cluster.assert_fails("cluster scale 1 --remove-only", "not_enough_brokers");
    assert_eq!(cluster.nodes("cordoned"), json!([false, false, false]));

    cluster.json("topic delete wide");

    // Broker 2 runs while it is removed. Broker 3 is down, and learns of its removal at its next start.
    cluster.json("cluster drain 3");
    cluster.stop(3);
    assert_eq!(
        cluster.json("cluster scale 1 --remove-only")["removed"],
        json!([2, 3])
    );

    eventually_contains(&event("awaiting_stop"), || cluster.log(2));
    cluster.stop(2);
    assert_eq!(
        (cluster.nodes("node"), cluster.renamed_directories()),
        (json!([1]), 0)
    );

    assert_eq!(cluster.broker(3).output().unwrap().status.code(), Some(1));
    cluster.start(2);
    cluster.start(3);
    assert_eq!(cluster.json("cluster scale 3")["filled"], json!([2, 3]));
    assert_eq!(cluster.renamed_directories(), 2);

    cluster.json("cluster health --wait");
    assert_eq!(
        cluster.run("consume t --until-end").stdout,
        b"x\n".repeat(60)
    );
}

#[test]
fn brokers_identify_each_other_by_dns_name() {
    assert_peers_connect("pod-{id-1}.test", "node-{id}");
}

#[test]
fn brokers_identify_each_other_by_a_wildcard_name() {
    assert_peers_connect("*.test", "node-9");
}

/// Asserts that brokers accept the certificates in `files` under the peer name `name`, and reject another.
fn assert_peers_connect(name: &str, files: &str) {
    let mut cluster = Deployment::new(&format!(
        "peer-tls = 'required'\npeer-tls-name = '{name}'\ntls-ca = 'ca.pem'\ntls-cert = '{files}.pem'\n\
             tls-key = '{files}.key'\n"
    ));
    let now = std::time::UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_millis()
        .try_into()
        .unwrap();
    let authority = Authority::create(cluster.brokers.root(), Timestamp(now), 30).unwrap();

    // The URIs name another cluster, so only the DNS names count.
    for (node, host) in [(1, "pod-0.test"), (2, "pod-1.test"), (9, "*.test")] {
        authority
            .issue_node("other", NodeId(node), &[host.to_owned()])
            .unwrap();
    }

    cluster.start(1);
    cluster.start(2);
    cluster.json("cluster scale 2");
    cluster.json("topic create t --replication 2");
    cluster.json("cluster health --wait");

    let others = ["--check", "--tls-cert=node-2.pem", "--tls-key=node-2.key"];
    let message =
        String::from_utf8(cluster.broker(3).args(others).output().unwrap().stderr).unwrap();
    assert!(
        message.contains(&format!("DNS:{}", name.replace("{id-1}", "2"))),
        "{message}"
    );
}

#[test]
fn users_are_imported_from_a_directory() {
    let broker = Broker::start();
    let directory = tempfile::tempdir().unwrap();
    let import = ["user", "import", directory.path().to_str().unwrap()];
    let write = |name, password: &str| {
        std::fs::write(directory.path().join(name), password).unwrap();
        std::fs::set_permissions(
            directory.path().join(name),
            PermissionsExt::from_mode(0o600),
        )
        .unwrap();
    };

    write(".hidden", "skipped");
    broker.assert_fails(&import, b"", "invalid_input");
    write("ann", "pencil\n");
    write("bob", "");
    assert_wording(
        "import of an empty password",
        &broker.failure(&import, b"", "invalid_input"),
    );
    assert_eq!(broker.json(&["user", "list"], b""), json!([]));

    write("bob", "eraser");
    for _ in 0..2 {
        assert_wording("user import", &broker.text(&import, b""));
    }

    assert_eq!(
        broker
            .json(&["user", "list"], b"")
            .as_array()
            .unwrap()
            .len(),
        2
    );
}
