//! The layout of `--help`: groups of commands, one line for the global options, and the examples in `help/examples.txt`.
//!
//! Only a run that prints help builds this layout, so other commands start no slower.

use crate::cli::Cli;
use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _};

/// Replaces clap's plain help with the full layout. Other errors stay as they are.
pub(crate) fn with_layout(error: clap::Error) -> clap::Error {
    let is_help = matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    if is_help && let Err(help) = grammar().try_get_matches() {
        return help;
    }

    error
}

/// Returns the grammar for manual pages and completions, in which every command has all global options.
pub(crate) fn full_grammar() -> Command {
    Cli::command().mut_subcommands(|command| with_notes(command, "raftline", ""))
}

fn grammar() -> Command {
    let root = Cli::command();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}{{all-args}}",
        grouped_commands(&root)
    );

    // A subcommand inherits a global option only if it has none with that id, so these copies replace the visible ones.
    let mut hidden_options = Vec::new();
    for option in root.get_arguments() {
        hidden_options.push(option.clone().hide(true));
    }

    // Clap has no groups of commands, so the template lists them, and clap's own list is hidden.
    root.help_template(template)
        .override_usage("raftline [OPTIONS] <COMMAND>")
        .mut_subcommands(|command| {
            with_notes(command, "raftline", GLOBAL_OPTIONS)
                .args(&hidden_options)
                .hide(true)
        })
}

fn grouped_commands(root: &Command) -> String {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();

    let mut text = String::new();
    for (title, names) in GROUPS {
        text += &format!("{header}{title}:{header:#}\n");
        for name in names.split(' ') {
            if let Some(about) = root.find_subcommand(name).and_then(Command::get_about) {
                text += &format!("  {literal}{name:11}{literal:#}  {about}\n");
            }
        }
        text.push('\n');
    }

    text
}

/// Adds the examples and `footer` to the help of a command and of its subcommands.
fn with_notes(command: Command, parent: &str, footer: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let mut notes = command
        .get_after_help()
        .map(ToString::to_string)
        .unwrap_or_default();

    let mut examples = String::new();
    for line in EXAMPLES.lines() {
        if !command.has_subcommands() && runs(line, &path) {
            examples += &format!("  {line}\n");
        }
    }

    if !examples.is_empty() {
        notes = match notes.strip_prefix(EXAMPLES_HEADING) {
            Some(own) => format!("{EXAMPLES_HEADING}{examples}{own}"),
            None => format!("{EXAMPLES_HEADING}{examples}\n{notes}"),
        };
    }

    let command = command.mut_subcommands(|command| with_notes(command, &path, footer));
    match format!("{}\n\n{footer}", notes.trim_end()).trim() {
        "" => command,
        text => command.after_help(text.to_owned()),
    }
}

fn runs(line: &str, path: &str) -> bool {
    line.strip_prefix(path)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// The title and the commands of each group.
const GROUPS: [(&str, &str); 8] = [
    ("Getting started", "demo dev context"),
    (
        "Topics and records",
        "topic produce consume schema apply export",
    ),
    (
        "Groups, queues and transactions",
        "group share dlq transaction",
    ),
    ("Tables and locks", "table lock"),
    ("Cluster", "cluster partition broker generate"),
    ("Links and backups", "link backup bucket"),
    ("Access", "user acl quota cert"),
    ("Diagnosis", "top explain trace debug bench log"),
];

const GLOBAL_OPTIONS: &str = "Global options: --brokers, --context, --output, --timeout, --yes, TLS and login. See `raftline --help`.";

const EXAMPLES: &str = include_str!("help/examples.txt");
const EXAMPLES_HEADING: &str = "Examples:\n";

#[cfg(test)]
mod tests;
