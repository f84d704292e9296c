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
#[command(name = "raftline", version = raftline_broker::config::VERSION, propagate_version = true, arg_required_else_help = true)]
pub struct Cli {
    /// What every command takes.
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub command: Command,
}

/// What every command takes.
#[derive(Clone, Debug, Args)]
pub struct Common {
    /// gRPC addresses of some brokers; the others are learnt from them.
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        env = "RAFTLINE_BROKERS",
        default_value = "127.0.0.1:9192"
    )]
    pub brokers: Vec<String>,
    /// The cluster and login of this context (see `raftline context`). Of the environment only RAFTLINE_PASSWORD counts then.
    #[arg(long, global = true, value_name = "NAME", env = "RAFTLINE_CONTEXT")]
    pub context: Option<String>,
    /// How results are printed; diagnostics always go to stderr.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub output: OutputFormat,
    /// How long to wait for the cluster, in seconds. Commands that ask and answer end within it; `produce` gives a record
    /// up after it, `consume` once nobody can be reached for so long (for new records it waits without an end).
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 10.0, value_parser = parse_timeout)]
    pub timeout: f64,
    #[command(flatten)]
    pub login: LoginArgs,
    /// When the command began, which is when the time began to run.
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
                "no broker answered ({tried}): is the cluster up? --brokers or RAFTLINE_BROKERS say where it is, \
                 `raftline broker --dev` starts one of a single node{}",
                problem()
            ),
            ConnectError::NotAuthenticated { tried } => anyhow!(LoginFailed(format!(
                "{tried}\n--ca-cert says whom to trust; --client-cert, --username or --token-file say who you are{}",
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
    /// Run a cluster on this machine, for development, until Ctrl-C.
    Dev(dev::DevArgs),
    /// Keep clusters by name, and choose the one that commands talk to.
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Make, list, describe, change and delete topics.
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Send lines from stdin as records.
    Produce(produce::ProduceArgs),
    /// Print records.
    Consume(consume::ConsumeArgs),
    /// Look at the cluster as a whole.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Look at partitions and move their leadership.
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Look at consumer groups and set where they go on.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Keep the schemas of records, and say what new ones have to fit.
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Make, list and delete those who log in with a password.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Say who may do what, and try it out.
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Bound what clients may ask of each broker.
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Make certificates to try TLS with.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Say in a sentence why a partition, a group or the cluster is not well, and what says so.
    #[command(subcommand)]
    Explain(explain::ExplainCommand),
    /// Watch brokers, topics and groups live.
    Top(top::TopArgs),
    /// Write one real record to a topic and show where its time goes.
    #[command(subcommand)]
    Trace(trace::TraceCommand),
    /// Gather what somebody needs who is to help.
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Measure a cluster.
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Read the files of a broker that is stopped (or running: nothing is changed).
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Print alert rules, a dashboard, a configuration file, completions or manual pages.
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Run a broker in this process: the same as `raftlined`.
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
