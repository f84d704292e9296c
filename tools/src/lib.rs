//! The `raftline` command line. Each command has one module, and [`run`] is the binary's entry point.
//!
//! Results go to stdout, as text or as JSON (`-o json`). Everything else goes to stderr. The exit code is 0 on success,
//! 1 on failure, 2 for invalid arguments, and 10 for an unhealthy cluster, a denied `acl test` or a failed check of a
//! link, a backup or the bucket. [`lock`] has further codes.
//!
//! Start reading at [`cli`], which defines the commands. Each group of commands has a folder, and [`support`] holds the
//! helpers below them.
#![forbid(unsafe_code)]

pub mod access;
pub mod cli;
mod deletions;
pub mod groups;
mod help;
pub mod local;
pub mod operations;
pub mod records;
pub mod support;
pub mod tables;
pub mod topic_files;
pub mod topics;
pub mod transfers;

use access::{acl, cert, quota, user};
use anyhow::Context as _;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};
use cli::{Cli, Command};
use groups::{group, share, transaction};
use local::{bench, broker, context, demo, dev, generate};
use operations::{cluster, debug, explain, log, top};
use records::{consume, dlq, produce, trace};
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use support::failure::{Code, OrCode as _};
use support::global_options::GlobalOptions;
use support::output::OutputFormat;
use support::{failure, input, output, timeouts};
use tables::{lock, table};
use topic_files::{apply, export};
use topics::partition::PartitionCommand;
use topics::{partition, schema, topic};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use transfers::{backup, bucket, link};

/// Runs the command that the process was started with.
pub fn run() -> ExitCode {
    if let Some(args) = broker::BrokerArgs::from_link() {
        return broker::run(args);
    }
    if let Some(code) = lock::guard::run_if_started() {
        return code;
    }

    let matches = cli::record_commands()
        .try_get_matches()
        .or_else(|_| Cli::command().try_get_matches())
        .unwrap_or_else(|error| cli::with_kafka_hint(help::with_layout(error)).exit());
    let format = matches.get_one("output").copied().unwrap_or_default();
    let fail = |error: &anyhow::Error| report_failure(error, format);

    let Cli { common, command } = match parse(&matches) {
        Ok(cli) => cli,
        Err(error) => return fail(&error),
    };
    if let Command::Broker(args) = command {
        return broker::run(args);
    }

    if let Err(error) = log_to_stderr() {
        return fail(&error);
    }

    if let Err(error) = check_variables() {
        return fail(&error);
    }

    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            return fail(&anyhow::anyhow!(
                "raftline cannot start: {error}. Check the limits on open files and processes (ulimit -n and -u)"
            ));
        }
    };
    let result = runtime.block_on(dispatch(common, command, &matches));

    // A task that still waits for a broker must not delay the exit.
    runtime.shutdown_background();
    result.unwrap_or_else(|error| fail(&error))
}

/// Parses the arguments. If the command connects to a cluster, they are parsed a second time, with the flags of the
/// saved connection profile (context) as defaults.
fn parse(matches: &ArgMatches) -> anyhow::Result<Cli> {
    use Command::{Broker, Cert, Context, Demo, Dev, Generate, Log};

    let cli = Cli::from_arg_matches(matches)?;
    if matches!(
        cli.command,
        Broker(_) | Cert(_) | Context(_) | Demo(_) | Dev(_) | Generate(_) | Log(_)
    ) {
        return Ok(cli);
    }

    let Some(grammar) = context::command_with_defaults(Cli::command, &cli.common, matches)? else {
        return Ok(cli);
    };

    let mut cli = Cli::from_arg_matches(&grammar.get_matches())?;
    cli.common.login.is_from_context = true;
    Ok(cli)
}

async fn dispatch(
    mut common: GlobalOptions,
    command: Command,
    matches: &ArgMatches,
) -> anyhow::Result<ExitCode> {
    if input::must_ask(&common) {
        deletions::confirm(&mut common, &command).await?;
    }

    match command {
        Command::Demo(args) => demo::run(&common, args).await,
        // These have no overall timeout, since they copy data or wait for a confirmation. Each request has its own.
        Command::Partition(
            command @ (PartitionCommand::Move(_) | PartitionCommand::Recover { .. }),
        ) => partition::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Topic(command) if command.has_own_timeouts() => topic::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Topic(command) => {
            run_bounded(&common, Box::pin(topic::run(&common, command))).await
        }
        Command::Apply(args) => Box::pin(apply::run(&common, args))
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Export(args) => Box::pin(export::run(&common, args))
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Produce(args) => produce::run(&common, *args)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Consume(args) => consume::run(&common, args)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Cluster(command) => cluster::run(&common, command).await,
        Command::Partition(command) => run_bounded(&common, partition::run(&common, command)).await,
        // The timeout starts after the input has been read, or the question has been answered.
        Command::Group(
            command @ (group::GroupCommand::Import(_) | group::GroupCommand::Delete(_)),
        ) => group::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Group(command) => run_bounded(&common, group::run(&common, command)).await,
        Command::Share(command) => share::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Dlq(command) => dlq::run(&common, command).await.map(|()| ExitCode::SUCCESS),
        Command::Transaction(command) => {
            run_bounded(&common, transaction::run(&common, command)).await
        }
        Command::Schema(command) => run_bounded(&common, schema::run(&common, command)).await,
        Command::Table(command) => table::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Link(command) => Box::pin(link::run(&common, command)).await,
        Command::Backup(command) => Box::pin(backup::run(&common, command)).await,
        Command::Bucket(command) => Box::pin(bucket::run(&common, command)).await,
        Command::Lock(args) => Box::pin(lock::run(&common, args)).await,
        Command::Explain(command) => explain::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Top(args) => top::run(&common, args).await.map(|()| ExitCode::SUCCESS),
        Command::Trace(command) => trace::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Debug(command) => debug::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Bench(command) => bench::run(&common, command)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::User(command) => user::run(&common, command, matches)
            .await
            .map(|()| ExitCode::SUCCESS),
        Command::Acl(command) => timeouts::bounded(&common, acl::run(&common, command)).await,
        Command::Quota(command) => run_bounded(&common, quota::run(&common, command)).await,
        Command::Cert(command) => cert::run(&common, command).map(|()| ExitCode::SUCCESS),
        Command::Context(command) => {
            context::run(&common, command, matches).map(|()| ExitCode::SUCCESS)
        }
        Command::Dev(args) => dev::run(&common, args).await.map(|()| ExitCode::SUCCESS),
        Command::Generate(command) => {
            generate::run(command, &help::full_grammar()).map(|()| ExitCode::SUCCESS)
        }
        Command::Log(command) => log::run(&common, command),
        Command::Broker(_) => unreachable!("the broker command runs before the runtime is created"),
    }
}

/// Runs a command that must finish within `--timeout`.
async fn run_bounded(
    common: &GlobalOptions,
    command: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<ExitCode> {
    timeouts::bounded(common, command)
        .await
        .map(|()| ExitCode::SUCCESS)
}

/// The exit code after a broken pipe, as shells show it (128 + SIGPIPE).
const BROKEN_PIPE: u8 = 141;

fn report_failure(error: &anyhow::Error, format: OutputFormat) -> ExitCode {
    let gone = |cause: &(dyn std::error::Error + 'static)| {
        cause
            .downcast_ref::<io::Error>()
            .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    };
    if error.chain().any(gone) {
        return ExitCode::from(BROKEN_PIPE);
    }

    output::note(&format!("error: {error:#}"));
    if format == OutputFormat::Json {
        output::note(&failure::document(error).to_string());
    }

    ExitCode::FAILURE
}

fn check_variables() -> anyhow::Result<()> {
    let warnings = raftline_broker::config::check_variables(raftline_broker::config::Program::Cli)
        .map_err(anyhow::Error::from)
        .or_code(Code::InvalidArgument)?;

    for line in warnings {
        output::note(&format!("warning: {line}"));
    }

    Ok(())
}

fn log_to_stderr() -> anyhow::Result<()> {
    let wanted = std::env::var("RAFTLINE_LOG").unwrap_or_else(|_| "warn".to_owned());
    let filter = raftline_broker::logging::filter(&wanted).with_context(|| {
        format!("RAFTLINE_LOG is `{wanted}`, which is not a log filter such as `info` or `raftline_client=debug,warn`")
    }).or_code(Code::InvalidArgument)?;
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(raftline_broker::logging::max_level(&filter))
        .with_ansi(io::stderr().is_terminal())
        .with_writer(io::stderr)
        .log_internal_errors(false);

    // If tests run several commands in one process, the first subscriber stays.
    let _ = subscriber.finish().with(filter).try_init();
    Ok(())
}
