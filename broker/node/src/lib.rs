//! `raftlined`, Raftline's broker daemon. This crate wires the other crates under `broker/` together; ARCHITECTURE.md has their map.
//!
//! [`run`] is the whole binary. [`server`] starts and stops a broker, and [`shutdown`] handles signals. The re-exports are for the CLI
//! and for tests that embed a broker.

mod dev_banner;
pub mod free_addresses;
mod limits;
pub mod server;
pub mod shutdown;

pub use raftline_common::{allocator, clock};
pub use raftline_config::{self as config, logging, security};
pub use raftline_executor::restore;
pub use raftline_services::admission::gate;

use config::{Config, ConfigError, Invocation};
use raftline_common::build::Build;
use raftline_services::budget_sizes::{self, BudgetSizes};
use sd_notify::NotifyState;
use shutdown::Stop;
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

/// The version that `--version` prints, with the commit if that is known.
pub const VERSION: &str = env!("RAFTLINE_BUILD_VERSION");

/// Runs `raftlined` with a command line, whose first item is the program name, until the broker is asked to stop.
///
/// The exit code is 0 after a clean stop, 1 if the broker could not run or its cluster rejected it, and 2 if the
/// configuration is invalid.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    Build {
        version: VERSION,
        commit: env!("RAFTLINE_BUILD_COMMIT"),
    }
    .register();

    let mut parsed = config::parse(args);
    let mut unread = Vec::new();
    match config::check_variables(config::Program::Broker) {
        Ok(warnings) => unread = warnings,
        Err(_) if matches!(parsed, Err(ConfigError::CommandLine(_))) => {}
        Err(error) => parsed = Err(error),
    }

    if let Ok(Invocation::Run(config) | Invocation::Check(config)) = &parsed {
        unread.extend(config::ignored_kafka_variable_warnings(config));
    }

    if !matches!(parsed, Ok(Invocation::Run(_))) {
        // Print these first, because an ignored variable may be the cause of the other errors.
        for line in unread.iter() {
            print_error(line);
        }
    }

    match parsed {
        Ok(Invocation::Run(config)) => run_broker(*config, &unread),
        Ok(Invocation::Check(config)) => check(&config).map_or_else(
            |error| {
                print_error(&error);
                ExitCode::from(2)
            },
            |()| ExitCode::SUCCESS,
        ),
        Ok(Invocation::Print { listing, refused }) => {
            let printed = std::io::stdout().write_all(listing.as_bytes());
            if let Some(refused) = refused {
                print_error(&format_args!(
                    "a broker would not start with this configuration: {refused}"
                ));
            }

            if printed.is_ok() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        Err(ConfigError::CommandLine(error)) => {
            drop(error.print());
            ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
        }
        Err(error) => {
            print_error(&error);
            ExitCode::from(2)
        }
    }
}

/// Prints to stderr and ignores write errors, since the exit code also reports the failure.
fn print_error(what: &dyn std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "raftlined: {what}");
}

fn check(config: &Config) -> Result<(), Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let security = runtime.block_on(server::prepare(config))?;
    server::open_bucket(config)?;

    let has_peers = config.peers.len() > 1 || !config.join.is_empty();
    if has_peers
        && let Some(certificates) = &security.certificates
        && let Some(problem) = certificates.untrusted_chain()
    {
        return Err(problem.into());
    }

    for warning in security.warnings(clock::Clock::start().now().wall).iter() {
        print_error(warning);
    }
    if let Some(warning) = budget_sizes::excess_warning(config) {
        print_error(&warning);
    }

    if config.memory_bytes.is_some() {
        let budgets = BudgetSizes::of(config)?;
        writeln!(
            std::io::stdout(),
            "the memory budgets add up to {} MiB, including {}",
            budgets.total(config) >> 20,
            budgets.configured_parts(config)
        )?;
    }

    Ok(writeln!(
        std::io::stdout(),
        "the configuration of broker {} of cluster {} is valid; its ports and its data directory were not checked",
        config.node,
        config.cluster_name
    )?)
}

/// Notifies systemd of the broker's state. Does nothing unless systemd started this process.
fn notify_systemd(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "failed to notify systemd of the broker's status, so systemd may show an \
            outdated status or time out the start");
    }
}

fn run_broker(config: Config, unread: &[String]) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .on_thread_park(allocator::trim_thread_arena)
        .worker_threads(config.workers)
        .max_blocking_threads(limits::BLOCKING_THREADS_MAX)
        .thread_name("raftline-io")
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            print_error(&format_args!(
                "the network threads could not be started: {error}. Raise the limits \
                on threads (ulimit -u) and open files (ulimit -n), or free some memory"
            ));
            return ExitCode::FAILURE;
        }
    };

    let served = runtime.block_on(async {
        logging::start(&config);
        for line in unread.iter() {
            tracing::warn!("{line}");
        }
        raise_descriptor_limit();
        if raftline_platform::is_portable() && !config.dev {
            tracing::warn!(
                "the broker uses portable substitutes for Linux's system calls, which are meant for \
                 development. In production, run it on Linux without RAFTLINE_PORTABLE"
            );
        }

        let asked = Stop::on_signals().map_err(server::ServeError::Signals)?;
        // SIGHUP must not kill a broker that has nothing to reload. A development broker does exit with its terminal.
        let _reloads = (!config.dev)
            .then(|| signal(SignalKind::hangup()))
            .transpose()
            .map_err(server::ServeError::Signals)?;

        let greet = dev_banner::banner_printer(&config);
        notify_systemd(&[NotifyState::Status(
            "starting (in a new cluster, this lasts until a majority of the brokers is running)",
        )]);

        let ready = |ready: &server::Ready| {
            greet(ready);
            notify_systemd(&[
                NotifyState::Ready,
                NotifyState::Status(&format!("serving at {}", ready.grpc)),
            ]);
        };
        server::serve_and_notify(config, asked, ready).await
    });

    // Do not wait for remaining tasks, such as slow connections: the engine has already stopped.
    runtime.shutdown_background();
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(
                event_type = error.event_type(),
                reason = %error,
                "the broker stops"
            );
            let is_misconfigured = matches!(
                error,
                server::ServeError::Exposed { .. }
                    | server::ServeError::Security(_)
                    | server::ServeError::Bucket(_)
                    | server::ServeError::Memory(_)
                    | server::ServeError::MissingFeature { .. }
            );

            if is_misconfigured {
                ExitCode::from(2)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

/// Raises the soft limit on file descriptors to the hard limit. Segment files and connections need more descriptors
/// than the usual soft limit allows, and the hard limit is the one that the administrator means to enforce.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    /// macOS reports no hard limit, but may reject a soft limit above its `OPEN_MAX`.
    const OPEN_MAX: u64 = 10_240;

    let limit = getrlimit(Resource::Nofile);
    let without_hard_limit = limit.current.map(|soft| soft.max(OPEN_MAX));
    if let Err(error) = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum.or(without_hard_limit),
            ..limit
        },
    ) {
        tracing::warn!(%error, soft = limit.current, hard = limit.maximum, "failed to raise the \
            file descriptor limit, so the broker can hold fewer partitions and connections. If it needs \
            more, raise the limit yourself (ulimit -n)");
    }
}
