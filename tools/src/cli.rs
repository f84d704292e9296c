//! The clap definition of the `raftline` command and its subcommands.

use crate::access::{acl, cert, quota, user};
use crate::groups::{group, share, transaction};
use crate::local::{bench, broker, context, demo, dev, generate};
use crate::operations::{cluster, debug, explain, log, top};
use crate::records::{consume, dlq, produce, trace};
use crate::support::global_options::GlobalOptions;
use crate::tables::{lock, table};
use crate::topic_files::{apply, export};
use crate::topics::{partition, schema, topic};
use crate::transfers::{backup, bucket, link};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args as _, Parser, Subcommand};

/// Manage a Raftline cluster, and produce and consume records.
#[derive(Debug, Parser)]
#[command(name = "raftline", version = raftline_broker::VERSION, propagate_version = true, arg_required_else_help = true)]
pub struct Cli {
    /// Global options.
    #[command(flatten)]
    pub common: GlobalOptions,
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `raftline`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Demonstrate that a three-broker cluster loses no record when a leader is killed with `kill -9`.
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
        raftline topic alter orders --config retention.ms=7d\n  \
        raftline topic describe orders"
    )]
    Topic(topic::TopicCommand),
    /// Create and update topics, group configs, ACLs, quotas and schemas from files.
    #[command(after_help = "Examples:\n  \
        raftline apply -f topics.yaml --dry-run\n  \
        raftline apply -f topics/ -f acls.toml --remove-acls")]
    Apply(apply::ApplyArgs),
    /// Print the topics, group configs, ACLs, quotas and schemas as a file for `raftline apply`.
    #[command(after_help = "Examples:\n  \
        raftline export > cluster.yaml\n  \
        raftline export --only topics,acls --format toml")]
    Export(export::ExportArgs),
    /// Send lines from stdin as records.
    #[command(after_help = "Examples:\n  \
        seq 1000 | raftline produce events\n  \
        echo 'ann:tea' | raftline produce orders -K :\n  \
        raftline produce orders --csv orders.csv --key-column id\n  \
        raftline produce events --template 'event {{count}}' --count 100")]
    Produce(Box<produce::ProduceArgs>),
    /// Read records from topics and print them.
    #[command(after_help = "Examples:\n  \
        raftline consume events --until-end\n  \
        raftline consume events --group readers -n 400\n  \
        raftline consume jobs --share workers\n  \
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
    /// Manage share groups (work queues) and their configs.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline share create workers --retries 3 --backoff 30s --dlq dlq.jobs\n  \
        raftline share describe workers\n  \
        raftline share alter workers --config raftline.retry.backoff.ms=30s\n  \
        raftline share reset workers --topic jobs --to-earliest --dry-run"
    )]
    Share(share::ShareCommand),
    /// List the dead-letter records of share groups, and redrive (resend) them.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline dlq list dlq.jobs\n  \
        raftline dlq redrive dlq.jobs --dry-run"
    )]
    Dlq(dlq::DlqCommand),
    /// Inspect and abort transactions.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline transaction list --state Ongoing\n  \
        raftline transaction abort billing-1\n  \
        raftline transaction find-hanging"
    )]
    Transaction(transaction::TransactionCommand),
    /// Manage schemas and their compatibility rules.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline schema register orders-value order.avsc\n  \
        raftline schema check orders-value order-v2.avsc"
    )]
    Schema(schema::SchemaCommand),
    /// Manage key-value tables, and read and write their keys.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline table create settings\n  \
        raftline table put settings limits/upload 10MiB\n  \
        raftline table scan settings --prefix limits/\n\n\
        To delete a whole table, run `raftline topic delete NAME`."
    )]
    Table(table::TableCommand),
    /// Run a command while holding a cluster-wide lock.
    #[command(after_help = "Examples:\n  \
        raftline lock backup -- ./backup.sh\n  \
        raftline lock backup --no-wait --ttl 30 -- sh -c 'echo token $LOCK_FENCING_TOKEN'\n\n\
        The command gets the variables LOCK_TABLE, LOCK_KEY and LOCK_FENCING_TOKEN. The exit code is the\n\
        command's, or 10 if --no-wait or --wait finds the lock taken, or 11 if the lock is lost.")]
    Lock(lock::LockArgs),
    /// Copy topics from Kafka or Raftline with their offsets, to migrate or to fail over.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline link check --source kafka1:9092\n  \
        raftline link create old --source kafka1:9092 --topics 'orders.*'\n  \
        raftline link describe old\n  \
        raftline link promote old"
    )]
    Link(link::LinkCommand),
    /// Take and inspect backups.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline backup create\n  \
        raftline backup describe\n\n\
        To use a backup, see `raftline topic restore` and `raftline cluster restore`."
    )]
    Backup(backup::BackupCommand),
    /// Inspect, verify and clean the bucket of tiered topics and backups.
    #[command(
        subcommand,
        after_help = "Examples:\n  \
        raftline bucket status\n  \
        raftline bucket verify --topic orders --repair"
    )]
    Bucket(bucket::BucketCommand),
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
    /// Inspect the partition and metadata logs in a broker's data directory, without changing them.
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Print alert rules, a dashboard, a configuration file, completions or manual pages.
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Run a broker (same as `raftlined`).
    Broker(broker::BrokerArgs),
}

/// Returns the grammar of `produce` and `consume` alone, which scripts run in loops. Building the grammar of all commands
/// would take a third of such a run's CPU time.
pub(crate) fn record_commands() -> clap::Command {
    let command = clap::Command::new;
    GlobalOptions::augment_args(command("raftline"))
        .subcommand_required(true)
        .subcommand(produce::ProduceArgs::augment_args(command("produce")))
        .subcommand(consume::ConsumeArgs::augment_args(command("consume")))
}

/// Explains what to use instead of a flag of Kafka's tools. These flags are no aliases, because their meaning differs.
pub(crate) fn with_kafka_hint(mut error: clap::Error) -> clap::Error {
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg)
        && let Some(hint) = kafka_hint(flag)
    {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![hint.into()]),
        );
    }

    error
}

fn kafka_hint(flag: &str) -> Option<&'static str> {
    Some(match flag {
        "--bootstrap-server" | "--bootstrap-servers" | "--broker-list" | "--zookeeper" => {
            "use --brokers HOST:PORT, or -b, with a broker's gRPC port (9192 by default) instead of its Kafka port"
        }
        "--execute" => {
            "leave out --execute: commands take effect at once. To preview a reset, add --dry-run"
        }
        "--topic" => {
            "give the name without --topic, as in `raftline topic create orders`. See --help"
        }
        "--from-beginning" => "use --from start",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory as _, FromArgMatches as _};

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_short_grammar_parses_as_the_full_one_does() {
        for line in [
            "raftline produce events",
            "raftline -b one.example:9192 produce orders -K : --tls",
            "raftline consume events --until-end --output json",
        ] {
            let began = tokio::time::Instant::now();
            let [short, full] = [record_commands(), Cli::command()].map(|grammar| {
                let matches = grammar.try_get_matches_from(line.split(' ')).unwrap();
                let mut cli = Cli::from_arg_matches(&matches).unwrap();
                cli.common.began = began;
                format!("{cli:?}")
            });
            assert_eq!(short, full);
        }
    }

    #[test]
    fn flags_of_kafkas_tools_get_a_hint() {
        for (line, hint) in [
            (
                "raftline group reset g --topic t --to-latest --execute",
                "add --dry-run",
            ),
            ("raftline consume t --from-beginning", "use --from start"),
        ] {
            let error = Cli::command()
                .try_get_matches_from(line.split(' '))
                .unwrap_err();
            let text = with_kafka_hint(error).to_string();
            assert!(
                text.contains(hint) && text.matches("tip").count() == 1,
                "{text}"
            );
        }
    }

    #[test]
    fn every_visible_argument_has_help() {
        let mut commands = vec![Cli::command()];
        let mut missing = Vec::new();
        while let Some(command) = commands.pop() {
            let bare = command
                .get_arguments()
                .filter(|it| !it.is_hide_set() && it.get_help().is_none());
            missing.extend(
                bare.map(|argument| format!("{} {}", command.get_name(), argument.get_id())),
            );
            commands.extend(command.get_subcommands().cloned());
        }

        assert_eq!(missing, Vec::<String>::new());
    }

    #[test]
    fn every_list_command_is_also_called_ls() {
        for command in Cli::command()
            .get_subcommands()
            .filter(|it| it.find_subcommand("list").is_some())
        {
            assert_eq!(
                command.find_subcommand("ls").map(clap::Command::get_name),
                Some("list"),
                "{command}"
            );
        }
    }
}
