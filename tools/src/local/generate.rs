//! `raftline generate`: generates files for other programs, such as alert rules and shell completions. They derive from
//! Raftline's own definitions of metrics and options.

mod alerts;
mod config;
mod dashboard;

use crate::support::output::print;
use anyhow::Context as _;
use clap::{Subcommand, ValueEnum};
use std::path::PathBuf;

/// The subcommands of `raftline generate`. None needs a cluster.
#[derive(Debug, Subcommand)]
pub enum GenerateCommand {
    /// Print Prometheus alerting rules.
    Alerts {
        /// Prometheus job that scrapes the cluster's brokers.
        #[arg(long, value_name = "NAME", default_value = "raftline")]
        job: String,
    },
    /// Print the runbook for the alerts, in Markdown.
    Runbook,
    /// Print a Grafana dashboard.
    Dashboard,
    /// Print a sample raftlined configuration file.
    Config,
    /// Print the reference of raftlined options, in Markdown.
    ConfigReference,
    /// Print a shell completion script.
    Completions {
        /// The shell to print the script for.
        shell: clap_complete::Shell,
        /// Program to complete.
        #[arg(long, value_enum, default_value = "raftline")]
        program: Program,
    },
    /// Write manual pages for raftline and raftlined.
    Man {
        /// Output directory.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
}

/// The program to generate completions for: the CLI or the broker.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Program {
    Raftline,
    Raftlined,
}

impl Program {
    fn grammar(self, cli: &clap::Command) -> clap::Command {
        match self {
            Self::Raftline => cli.clone(),
            Self::Raftlined => {
                raftline_broker::config::command("raftlined").version(raftline_broker::VERSION)
            }
        }
    }
}

/// Prints or writes the generated files. `cli` is the definition of the `raftline` command.
///
/// # Errors
/// The output cannot be written.
pub fn run(command: GenerateCommand, cli: &clap::Command) -> anyhow::Result<()> {
    let text = match command {
        GenerateCommand::Alerts { job } => alerts::rules(&job),
        GenerateCommand::Runbook => alerts::runbook(),
        GenerateCommand::Dashboard => format!("{:#}\n", dashboard::document()),
        GenerateCommand::Config => config::sample(),
        GenerateCommand::ConfigReference => config::reference(),
        GenerateCommand::Completions { shell, program } => {
            let mut grammar = program.grammar(cli);
            let mut script = Vec::new();
            let name = grammar.get_name().to_owned();
            clap_complete::generate(shell, &mut grammar, name, &mut script);
            String::from_utf8(script)?
        }
        GenerateCommand::Man { out } => {
            let write = |program: &Program| clap_mangen::generate_to(program.grammar(cli), &out);
            let written = std::fs::create_dir_all(&out)
                .and_then(|()| Program::value_variants().iter().try_for_each(write));
            return written.with_context(|| format!("cannot write to {}", out.display()));
        }
    };

    Ok(print(&text)?)
}
