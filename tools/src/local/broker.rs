//! `raftline broker`: runs the broker from this binary, so that one executable is enough for a whole cluster.

use clap::Args;
use rustix::process::{Signal, getpid, kill_process};
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::ExitCode;

/// The arguments after `broker`, which are passed on to `raftlined`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct BrokerArgs {
    /// Exit when stdin closes, so that brokers do not outlive `dev` or `demo`.
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
    /// The broker's options: see `raftline broker --help`.
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGS"
    )]
    args: Vec<OsString>,
}

impl BrokerArgs {
    /// Returns all of this process's arguments if it was started through a link named `raftlined`.
    pub fn from_link() -> Option<Self> {
        let mut args = std::env::args_os();
        let program = args.next()?;

        Path::new(&program).ends_with("raftlined").then(|| Self {
            exit_with_stdin: false,
            args: args.collect(),
        })
    }
}

/// Runs until the broker is stopped. Call this before starting a second thread.
pub fn run(args: BrokerArgs) -> ExitCode {
    raftline_broker::allocator::keep_large_buffers();

    if args.exit_with_stdin {
        let watch = || {
            _ = io::copy(&mut io::stdin(), &mut io::sink());
            // The parent ends its brokers this way too. A clean stop would wait for peers that are also stopping.
            _ = kill_process(getpid(), Signal::KILL);
        };
        if let Err(error) = std::thread::Builder::new()
            .name("parent".into())
            .spawn(watch)
        {
            crate::support::output::note(&format!(
                "error: the broker did not start, because it cannot create a thread: {error}. Check the \
                 free memory and the process limit (ulimit -u)"
            ));
            return ExitCode::FAILURE;
        }
    }

    raftline_broker::run(std::iter::once(OsString::from("raftlined")).chain(args.args))
}
