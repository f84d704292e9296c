//! Starts three nodes of Debian's RabbitMQ. They use their own Erlang port mapper (epmd), and ignore the system's
//! RabbitMQ configuration.

use super::{BROKERS, Cluster, Environment, Folders, address, install};
use crate::processes::{Process, free_ports, output_of};
use crate::systems::ClusterKind;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(super) fn start(
    folders: &Folders,
    folder: PathBuf,
    environment: Environment,
) -> anyhow::Result<Cluster> {
    install(&[&"rabbitmq"])?;
    let version = output_of(Command::new("dpkg-query").args([
        "-Wf",
        "RabbitMQ ${Version}",
        "rabbitmq-server",
    ]))?;

    let ports = free_ports::<BROKERS>()?;
    let peer_ports = free_ports::<BROKERS>()?;
    let [mapper_port] = free_ports()?;
    let mapper_environment = [
        ("ERL_EPMD_PORT", mapper_port.to_string()),
        ("ERL_EPMD_ADDRESS", "127.0.0.1".into()),
    ];

    let mapper_log = folders.logs.join("rabbitmq-epmd.log");
    let mut command = Process::command("epmd");
    command.envs(mapper_environment.clone());
    let mapper = Process::start(command, mapper_log)?;
    mapper.wait_until_listening(mapper_port)?;

    let mut processes = Vec::new();
    for node in 1..=BROKERS {
        let own = folder.join(node.to_string());
        fs::create_dir(&own)?;
        let mut config = format!(
            "listeners.tcp.1 = {}\nlog.console.level = warning\n",
            address(ports[node - 1])
        );

        if node > 1 {
            config += "cluster_formation.peer_discovery_backend = classic_config\n";
            config += "cluster_formation.classic_config.nodes.1 = node1@localhost\n";
        }
        fs::write(own.join("rabbitmq.conf"), config)?;

        let mut command = Process::command("/usr/lib/rabbitmq/bin/rabbitmq-server");
        command
            .current_dir(&own)
            .envs(mapper_environment.clone())
            .envs(ENVIRONMENT);
        command.envs(PATHS.map(|(name, file)| (name, own.join(file))));

        // The first node writes its Erlang cookie to `HOME`, where the others read it.
        command.env("HOME", &folder);
        command.env("RABBITMQ_NODENAME", format!("node{node}@localhost"));
        command.env("RABBITMQ_DIST_PORT", peer_ports[node - 1].to_string());

        let process = Process::start(command, folders.log(ClusterKind::Rabbitmq, node))?;
        // Start the nodes in sequence, because a node that finds no peer forms its own cluster.
        process.wait_until_listening(ports[node - 1])?;
        processes.push(process);
    }

    processes.push(mapper);
    Ok(Cluster {
        kind: ClusterKind::Rabbitmq,
        version,
        ports,
        native_ports: None,
        folder,
        processes,
        environment,
    })
}

const ENVIRONMENT: [(&str, &str); 3] = [
    // Makes the start script `exec` the node, so that the child process's CPU time is the node's.
    ("RUNNING_UNDER_SYSTEMD", "true"),
    ("RABBITMQ_LOGS", "-"),
    (
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
        "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
    ),
];

/// The environment variables for RabbitMQ paths that would default to `/etc` or `/var`, each with its replacement
/// relative to the node's directory.
const PATHS: [(&str, &str); 6] = [
    ("RABBITMQ_CONFIG_FILE", "rabbitmq.conf"),
    ("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config"),
    ("RABBITMQ_CONF_ENV_FILE", "rabbitmq-env.conf"),
    ("RABBITMQ_ENABLED_PLUGINS_FILE", "enabled_plugins"),
    ("RABBITMQ_LOG_BASE", "log"),
    ("RABBITMQ_MNESIA_BASE", "data"),
];
