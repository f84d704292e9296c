//! Starts Apache Kafka in KRaft mode. As in Raftline, each process is both broker and controller.

use super::{BROKERS, Cluster, Environment, Folders, address, install};
use crate::certificates::Certificates;
use crate::options::Options;
use crate::processes::{Process, free_ports, output_of};
use crate::systems::ClusterKind;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(super) fn start(
    options: &Options,
    folders: &Folders,
    folder: PathBuf,
    mut environment: Environment,
) -> anyhow::Result<Cluster> {
    let class_path = class_path(options, folders)?;
    let ports = free_ports::<BROKERS>()?;
    let controller_ports = free_ports::<BROKERS>()?;
    let replication_ports = free_ports::<BROKERS>()?;
    let routed_controller_ports = environment.delays.route(controller_ports)?;
    let routed_replication_ports = environment.delays.route(replication_ports)?;
    let voters: Vec<String> = (1..)
        .zip(routed_controller_ports)
        .map(|(node, port)| format!("{node}@{}", address(port)))
        .collect();

    let config = |node: usize| folder.join(format!("{node}.properties"));
    for node in 1..=BROKERS {
        let clients = address(ports[node - 1]);
        let controller = address(controller_ports[node - 1]);
        let replication = address(replication_ports[node - 1]);
        let routed_controller = address(routed_controller_ports[node - 1]);
        let routed_replication = address(routed_replication_ports[node - 1]);
        let own = [
            format!("node.id={node}"),
            format!("log.dirs={}", folder.join(node.to_string()).display()),
            format!(
                "listeners=CLIENTS://{clients},REPLICATION://{replication},CONTROLLER://{controller}"
            ),
            format!(
                "advertised.listeners=CLIENTS://{clients},REPLICATION://{routed_replication},CONTROLLER://{routed_controller}"
            ),
            format!("controller.quorum.voters={}", voters.join(",")),
            security(environment.certificates.as_ref()),
        ];
        fs::write(config(node), format!("{}\n{SETTINGS}", own.join("\n")))?;

        let format = [
            "-XX:TieredStopAtLevel=1",
            "kafka.tools.StorageTool",
            "format",
            "-t",
            CLUSTER_ID,
            "-c",
        ];
        output_of(
            java(Process::command("java"), &class_path)
                .args(format)
                .arg(config(node)),
        )?;
    }

    let mut processes = Vec::new();
    for node in 1..=BROKERS {
        let mut command = java(environment.delays.command("java", node)?, &class_path);
        command
            .args(JVM_FLAGS.split(' '))
            .arg("kafka.Kafka")
            .arg(config(node));
        processes.push(Process::start(
            command,
            folders.log(ClusterKind::Kafka, node),
        )?);
    }

    let jvm = output_of(Command::new("java").arg("--version"))?;
    let version = format!(
        "Kafka {} on {}",
        options.kafka_version,
        jvm.lines().next().unwrap_or_default()
    );

    Ok(Cluster {
        kind: ClusterKind::Kafka,
        version,
        ports,
        native_ports: None,
        folder,
        processes,
        environment,
    })
}

/// Installs Kafka's jars if necessary, and returns their class path.
pub fn class_path(options: &Options, folders: &Folders) -> anyhow::Result<String> {
    let installed = folders
        .home
        .join(format!("systems/kafka-{}", options.kafka_version));
    install(&[&"kafka", &options.kafka_version, &installed])?;

    Ok(fs::read_to_string(installed.join("class-path"))?)
}

/// Extends a command that starts `java`, so that the JVM finds Kafka and logs only warnings and errors.
pub fn java(mut command: Command, class_path: &str) -> Command {
    command
        .env("CLASSPATH", class_path.trim())
        .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    command
}

/// Returns the settings that select TLS or plaintext for all listeners.
fn security(certificates: Option<&Certificates>) -> String {
    let Some(certificates) = certificates else {
        return "listener.security.protocol.map=CLIENTS:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT".into();
    };

    format!(
        "listener.security.protocol.map=CLIENTS:SSL,REPLICATION:SSL,CONTROLLER:SSL\n\
         listener.name.replication.ssl.client.auth=required\n\
         listener.name.controller.ssl.client.auth=required\n\
         ssl.keystore.type=PEM\nssl.keystore.location={}\n{}",
        certificates.key_store.display(),
        certificates.java_trust_store()
    )
}

/// Kafka's broker settings. None affects the produce or fetch path. They have three purposes:
/// - A deleted topic's files are removed within a second, and not during a later measurement.
/// - The offsets topic has one partition, so it adds little replication traffic.
/// - A broker that stalls while another system saturates the disk is not considered failed.
const SETTINGS: &str = "\
process.roles=broker,controller
controller.listener.names=CONTROLLER
inter.broker.listener.name=REPLICATION
auto.create.topics.enable=false
log.initial.task.delay.ms=1000
log.segment.delete.delay.ms=1000
offsets.topic.num.partitions=1
broker.session.timeout.ms=86400000
controller.quorum.fetch.timeout.ms=86400000
initial.broker.registration.timeout.ms=86400000
replica.lag.time.max.ms=86400000
";

/// The JVM flags that Kafka's start scripts use, plus a last flag that keeps the JIT threads alive so that their CPU
/// time can be read.
const JVM_FLAGS: &str = "-Xms1G -Xmx1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 \
-XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 \
-Djava.awt.headless=true -XX:-UseDynamicNumberOfCompilerThreads";

/// The Kafka cluster id: an arbitrary 16-byte value in Base64.
const CLUSTER_ID: &str = "cmFmdGxpbmUtY29tcGFyZQ";
