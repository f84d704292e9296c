//! `raftline cert`: creates certificates for trying out TLS.

use crate::support::clock;
use crate::support::global_options::GlobalOptions;
use clap::{Args, Subcommand};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Timestamp;
use raftline_security::dev::Authority;
use serde_json::json;
use std::path::PathBuf;

/// The subcommands of `raftline cert`.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create a test CA with broker and client certificates. The CA's key is discarded.
    Dev(DevCertArgs),
}

/// The options of `raftline cert dev`.
#[derive(Debug, Args)]
pub struct DevCertArgs {
    /// Output directory. Existing files are never overwritten.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Cluster name, as passed to the brokers with --cluster.
    #[arg(long, value_name = "NAME", default_value = "dev", value_parser = plain_name)]
    cluster: String,
    /// Create certificates for brokers 1 to N.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=240))]
    nodes: u32,
    /// Names and addresses by which clients reach the brokers.
    #[arg(
        long,
        value_name = "HOST",
        value_delimiter = ',',
        default_value = "localhost,127.0.0.1,::1"
    )]
    hosts: Vec<String>,
    /// Client names. Each gets a certificate with the subject CN=NAME.
    #[arg(long, value_name = "NAME", value_delimiter = ',', default_value = "admin,client", value_parser = plain_name)]
    clients: Vec<String>,
    /// Validity period in days.
    #[arg(long, default_value_t = 365)]
    days: u16,
}

/// Writes the certificates and keys, and prints example commands that use them.
///
/// # Errors
/// A file already exists or cannot be written.
pub fn run(common: &GlobalOptions, CertCommand::Dev(args): CertCommand) -> anyhow::Result<()> {
    let DevCertArgs {
        out,
        cluster,
        nodes,
        hosts,
        clients,
        days,
    } = args;
    let authority = Authority::create(&out, Timestamp(clock::wall_ms()), days)?;
    (1..=nodes).try_for_each(|node| authority.issue_node(&cluster, NodeId(node), &hosts))?;
    clients
        .iter()
        .try_for_each(|name| authority.issue_client(name))?;

    let out = out.display().to_string();
    let first = &clients[0];
    let text = format!(
        "wrote {out}/ca.pem (the CA certificate). Also wrote a certificate (.pem) and a key (.key) for each \
         broker of cluster `{cluster}` (node-1 to node-{nodes}) and for each client ({}). They are \
         valid for {days} days\n\nTry:\n  \
         raftline broker --dev --cluster {cluster} --tls-ca {out}/ca.pem --tls-cert {out}/node-1.pem --tls-key {out}/node-1.key \\\n    \
         --grpc sasl+tls://127.0.0.1:9192 --kafka sasl+tls://127.0.0.1:9092 --http sasl+tls://127.0.0.1:9292 \\\n    \
         --acls enforce --super-users User:CN={first}\n  \
         raftline --ca-cert {out}/ca.pem --client-cert {out}/{first}.pem user create alice\n",
        clients.join(", ")
    );

    common.print(
        &text,
        &json!({ "directory": out, "cluster": cluster, "nodes": nodes, "clients": clients, "days": days }),
    )
}

fn plain_name(text: &str) -> Result<String, &'static str> {
    let is_plain = !text.is_empty()
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    is_plain
        .then(|| text.to_owned())
        .ok_or("expected letters, digits, dots, underscores or dashes")
}
