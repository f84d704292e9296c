//! The command line's grammar, and what all commands share.

use crate::login::LoginArgs;
use crate::output::{OutputFormat, print, print_json};
use crate::{
    acl, bench, broker, cert, cluster, consume, context, debug, demo, dev, explain, generate, group, log,
    partition, patience, produce, quota, schema, top, topic, trace, user,
};
use anyhow::anyhow;
use clap::{Args, Parser, Subcommand};
use raftline_client::{AdminError, Client, ConnectError, ErrorCode};
use std::time::Duration;
use tokio::time::Instant;

/// Talks to a Raftline cluster, tries it out, measures it, and reads its files.
#[derive(Debug, Parser)]
#[command(name = "raftline", version = raftline_broker::VERSION, propagate_version = true, arg_required_else_help = true)]
pub struct Cli {
    /// Global options.
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub command: Command,
}

/// What every command takes.
#[derive(Clone, Debug, Args)]
pub struct Common {
    /// gRPC addresses of the bootstrap brokers.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        env = "RAFTLINE_BROKERS",
        default_value = "127.0.0.1:9192"
    )]
    pub brokers: Vec<String>,
    /// Use this saved context (see `raftline context`). Connection settings in the environment are then ignored, except
    /// RAFTLINE_PASSWORD.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "NAME",
        env = "RAFTLINE_CONTEXT"
    )]
    pub context: Option<String>,
    /// Output format. Diagnostics always go to stderr.
    #[arg(short, long, global = true, help_heading = "Global options", value_enum, default_value_t)]
    pub output: OutputFormat,
    /// Seconds to wait for the cluster. For `produce` it applies to each record. `consume` fails after this long
    /// without a reachable broker, but waits indefinitely for new records.
    #[arg(long, global = true, help_heading = "Global options", value_name = "SECONDS", default_value_t = 10.0, value_parser = parse_timeout)]
    pub timeout: f64,
    #[command(flatten)]
    pub login: LoginArgs,
    /// Start time of the command, from which the timeout is measured.
    #[arg(skip = Instant::now())]
    pub began: Instant,
}

impl Common {
    /// How long to wait for the cluster.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs_f64(self.timeout)
    }

    /// Until when the cluster has to have answered for the first time.
    pub fn deadline(&self) -> Instant {
        self.began + self.timeout()
    }

    /// What connecting and asking has left of the timeout, and at least half of it: for what goes on for as long as there is
    /// something to do.
    pub fn left(&self) -> Duration {
        self.deadline().saturating_duration_since(Instant::now()).max(self.timeout() / 2)
    }

    /// Prints a result in the form that was asked for.
    ///
    /// # Errors
    /// Nobody reads it.
    pub fn tell(&self, text: &str, document: &serde_json::Value) -> anyhow::Result<()> {
        Ok(match self.output {
            OutputFormat::Text => print(text),
            OutputFormat::Json => print_json(document),
        }?)
    }

    /// Connects.
    ///
    /// # Errors
    /// No broker answered in time.
    pub async fn client(&self) -> anyhow::Result<Client> {
        let timeout = self.timeout();
        let usual = self.login.client_config()?;
        let connect_timeout = patience::question(timeout).min(usual.connect_timeout);
        let config = usual.request_timeout(patience::question(timeout)).connect_timeout(connect_timeout);
        let problem =
            || self.login.certificate_problem().map(|problem| format!("\n{problem}")).unwrap_or_default();
        Client::connect(self.brokers.clone(), config).await.map_err(|error| match error {
            ConnectError::Unreachable { tried } => anyhow!(
                "no broker answered ({tried}): is the cluster up? Set its address with \
                    --brokers or RAFTLINE_BROKERS, or start a local broker with `raftline broker --dev`{}",
                problem()
            ),
            ConnectError::NotAuthenticated { tried } => anyhow!(LoginFailed(format!(
                "{tried}\nSet the trusted CA with --ca-cert. Authenticate with --client-cert, --username or --token-file{}",
                problem()
            ))),
            other => other.into(),
        })
    }
}

/// The error of [`Common::client`] when the brokers answer, but authentication fails.
#[derive(Debug)]
struct LoginFailed(String);

impl std::fmt::Display for LoginFailed {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Returns true if a command failed because of its credentials or permissions, which says nothing about the cluster's health.
pub(crate) fn is_access_error(error: &anyhow::Error) -> bool {
    error.is::<LoginFailed>()
        || error.downcast_ref().and_then(AdminError::code) == Some(ErrorCode::NotAuthorized)
}

fn parse_timeout(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds <= 86_400.0 => Ok(seconds),
        Ok(_) => Err("expected more than 0 and at most 86400 seconds".into()),
        Err(_) => Err("expected a number of seconds".into()),
    }
}

/// Everything a person types.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show a three-broker cluster survive `kill -9` of a leader without losing a record.
    Demo(demo::DemoArgs),
    /// Run a local development cluster until Ctrl-C.
    #[command(after_help = "Examples:\n  \
        raftline dev\n  \
        raftline dev --nodes 1 --data-dir ./data")]
    Dev(dev::DevArgs),
    /// Manage saved cluster connections.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline context create prod --brokers one.example:9192 --tls\n  \
        raftline context use prod"
    )]
    Context(context::ContextCommand),
    /// Manage topics.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline topic create orders --partitions 3\n  \
        raftline topic alter orders --config retention.ms=86400000\n  \
        raftline topic describe orders"
    )]
    Topic(topic::TopicCommand),
    /// Send lines from stdin as records.
    #[command(after_help = "Examples:\n  \
        seq 1000 | raftline produce events\n  \
        echo 'ann:tea' | raftline produce orders -K :\n  \
        raftline produce events --template 'event {{count}}' --count 100")]
    Produce(produce::ProduceArgs),
    /// Read records from topics and print them.
    #[command(after_help = "Examples:\n  \
        raftline consume events --until-end\n  \
        raftline consume events --group readers -n 400\n  \
        raftline consume events --from @-15m -f '%p/%o %s\\n'")]
    Consume(consume::ConsumeArgs),
    /// Inspect the cluster and manage its brokers.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline cluster health --wait --timeout 60\n  \
        raftline cluster drain 4"
    )]
    Cluster(cluster::ClusterCommand),
    /// Inspect, move and recover partitions.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline partition describe orders/0\n  \
        raftline partition move orders/0 --replicas 4,1,2"
    )]
    Partition(partition::PartitionCommand),
    /// Manage consumer groups and their offsets.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline group describe billing\n  \
        raftline group reset billing --topic orders --to-earliest --dry-run"
    )]
    Group(group::GroupCommand),
    /// Manage schemas and their compatibility rules.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline schema register orders-value order.avsc\n  \
        raftline schema check orders-value order-v2.avsc"
    )]
    Schema(schema::SchemaCommand),
    /// Manage users and passwords.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage and test access control lists (ACLs).
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline acl create alice read,write topic:orders\n  \
        raftline acl test alice read topic:orders"
    )]
    Acl(acl::AclCommand),
    /// Manage client quotas.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline quota create --user alice producer_byte_rate=10MiB\n  \
        raftline quota list"
    )]
    Quota(quota::QuotaCommand),
    /// Create TLS certificates for testing.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Diagnose unavailable partitions, consumer lag, latency and health problems.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline explain partition orders/0\n  \
        raftline explain lag billing"
    )]
    Explain(explain::ExplainCommand),
    /// Watch brokers, topics and groups live.
    Top(top::TopArgs),
    /// Write one real record and show its latency by stage.
    #[command(subcommand)]
    Trace(trace::TraceCommand),
    /// Collect logs, metrics and configuration for a bug report.
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Measure throughput and latency.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline bench produce --size 1024 --duration 30\n  \
        raftline bench e2e --rate 1000"
    )]
    Bench(bench::BenchCommand),
    /// Inspect a broker's log files without changing them.
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Print alert rules, a dashboard, a configuration file, completions or manual pages.
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Run a broker (same as `raftlined`).
    Broker(broker::BrokerArgs),
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_grammar_is_sound() {
        Cli::command().debug_assert();
    }
}
