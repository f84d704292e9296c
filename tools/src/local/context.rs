//! `raftline context`: saves a cluster's address and login settings under a name, like a kubectl context. A context
//! holds the paths of credential files, but no secrets.

use crate::support::failure::{Code, OrCode as _, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::login::LoginArgs;
use crate::support::output::{note, table};
use anyhow::Context as _;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args as _, Subcommand};
use raftline_collections::CollectOrdered;
use raftline_security::files;
use raftline_text as text;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::io::{self, Write};
use std::path::PathBuf;

/// The subcommands of `raftline context`.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save --brokers and the TLS and login flags under a name. The first context becomes current.
    Create {
        /// A name for the context.
        name: String,
    },
    /// Change the flags that are saved in a context.
    Set {
        /// The name of the context.
        name: String,
        /// Remove this flag, named without its dashes. May be repeated.
        #[arg(long, value_name = "FLAG", value_parser = savable())]
        unset: Vec<String>,
    },
    /// Select the current context. --brokers, RAFTLINE_BROKERS and --context override it.
    Use {
        /// The name of the context.
        name: String,
    },
    /// Deselect the current context.
    Unset,
    /// List contexts.
    #[command(visible_alias = "ls")]
    List,
    /// Show the flags of a context.
    Describe {
        /// The name of the context [default: the current context].
        name: Option<String>,
    },
    /// Delete a context, but not the files that it refers to.
    Delete {
        /// The name of the context.
        name: String,
    },
}

/// The flag values that a saved connection profile (a context) holds, by flag name.
type SavedFlags = BTreeMap<String, String>;

#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct ContextFile {
    current: Option<String>,
    #[serde(deserialize_with = "deserialize_contexts")]
    contexts: BTreeMap<String, SavedFlags>,
}

/// The forms that a flag's value can take in a manually edited file.
#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "expected a string, a list of strings, true or false"
)]
enum WrittenFlag {
    Text(String),
    List(Vec<String>),
    Switch(bool),
}

fn deserialize_contexts<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, SavedFlags>, D::Error> {
    let saved = |(flag, value)| match value {
        WrittenFlag::Text(text) => (flag, text),
        WrittenFlag::List(texts) => (flag, texts.join(",")),
        WrittenFlag::Switch(is_on) => (flag, is_on.to_string()),
    };
    let contexts = HashMap::<String, HashMap<String, WrittenFlag>>::deserialize(deserializer)?;
    Ok(contexts
        .into_iter()
        .map(|(name, flags)| (name, flags.into_iter().map(saved).collect_map()))
        .collect_map())
}

/// Runs a subcommand of `raftline context`. `matches` is the whole parsed command line, from which the flags to save
/// are taken.
///
/// # Errors
/// The context does not exist, or the file cannot be read or written.
pub fn run(
    common: &GlobalOptions,
    command: ContextCommand,
    matches: &ArgMatches,
) -> anyhow::Result<()> {
    let mut file = ContextFile::read()?;
    for variable in ["RAFTLINE_BROKERS", "RAFTLINE_CONTEXT"] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            note(&format!(
                "warning: {variable} is set and overrides the current context"
            ));
        }
    }

    let done = match command {
        ContextCommand::List => return file.list(common),
        ContextCommand::Describe { name } => {
            let name = name.or(named(common)).or(file.current.clone()).context(
                "there is no current context: give a context name, or select one with `raftline \
                    context use NAME`",
            ).or_code(Code::NotFound)?;
            let flags = file.find(&name)?;
            let text: String = flags
                .iter()
                .map(|(flag, value)| format!("--{flag} {value}\n"))
                .collect();
            return common.print(&text, &json!({ "context": name, "flags": flags }));
        }
        ContextCommand::Create { name } => {
            require!(
                !file.contexts.contains_key(&name),
                Code::AlreadyExists,
                "context `{name}` already exists: change it with `raftline context set`"
            );

            let flags = flags_from_command_line(matches)?;
            require!(
                flags.contains_key(BROKERS),
                Code::InvalidArgument,
                "a context needs the cluster's address: add --brokers HOST:PORT"
            );

            if file.contexts.is_empty() {
                file.current = Some(name.clone());
            }
            file.contexts.insert(name.clone(), flags);
            format!("Created context {name}; ")
        }
        ContextCommand::Set { name, mut unset } => {
            let flags = flags_from_command_line(matches)?;
            require!(
                flags.len() + unset.len() > 0,
                Code::NothingToDo,
                "nothing to change: give --brokers, a security flag, or --unset"
            );

            if flags.contains_key("token-file") {
                unset.extend(["username".into(), "password-file".into()]);
            }
            file.find(&name)?.retain(|flag, _| !unset.contains(flag));
            file.find(&name)?.extend(flags);
            format!("Updated context {name}; ")
        }
        ContextCommand::Use { name } => {
            file.find(&name)?;
            file.current = Some(name);
            String::new()
        }
        ContextCommand::Unset => {
            file.current = None;
            String::new()
        }
        ContextCommand::Delete { name } => {
            file.find(&name)?;
            file.contexts.remove(&name);
            file.current.take_if(|current| *current == name);
            format!("Deleted context {name}; ")
        }
    };

    file.write()?;
    let current = file.current.as_deref().unwrap_or("no context");
    common.print(
        &format!("{done}{current} is the current one\n"),
        &json!({ "done": true, "current": file.current }),
    )
}

/// Returns the clap command with the flags of the selected context (a saved connection profile) as its defaults.
/// Returns `None` if no context is selected. Also returns `None` if a flag or environment variable names other brokers,
/// so that they never receive the context's credentials.
///
/// # Errors
/// The context does not exist, or the file cannot be read.
pub fn command_with_defaults(
    new_grammar: fn() -> clap::Command,
    common: &GlobalOptions,
    matches: &ArgMatches,
) -> anyhow::Result<Option<clap::Command>> {
    let source = |id| {
        matches
            .value_source(id)
            .unwrap_or(ValueSource::DefaultValue)
    };
    let named = named(common);
    if source(BROKERS)
        > named
            .as_ref()
            .map_or(ValueSource::DefaultValue, |_| source("context"))
    {
        return Ok(None);
    }

    let mut file = ContextFile::read()?;
    let Some(name) = named.or(file.current.clone()) else {
        return Ok(None);
    };

    let flags = file.find(&name)?;
    let mut grammar = new_grammar();
    if source("token_file") == ValueSource::CommandLine {
        // The saved username would take precedence over the token.
        flags.remove("username");
    }

    for flag in savable() {
        let mut value = flags.remove(&flag);
        if let Some(path) = value
            .as_mut()
            .filter(|value| flag != "username" && value.starts_with('~'))
        {
            let expanded =
                files::expand_home(path, std::env::home_dir().as_deref()).map_err(|expected| {
                    failure!(
                        Code::InvalidInput,
                        "context `{name}` has the invalid --{flag} `{path}`. Expected {expected}"
                    )
                })?;
            *path = expanded.display().to_string();
        }

        grammar = grammar.mut_arg(id_of(&flag), |arg| {
            // Ignore the environment, which may describe another cluster.
            value
                .into_iter()
                .fold(arg.env(None), clap::Arg::default_value)
        });
    }

    require!(
        flags.is_empty(),
        Code::InvalidInput,
        "context `{name}` has unsupported keys. Remove `{}` from {}",
        flags
            .keys()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join("`, `"),
        path()?.display()
    );

    Ok(Some(grammar))
}

impl ContextFile {
    fn read() -> anyhow::Result<Self> {
        let Ok(path) = path() else {
            return Ok(Self::default());
        };

        let read = || match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => {
                let text = text::decode(&bytes?)?;
                toml::from_str(&text).map_err(|error| {
                    failure!(
                        Code::InvalidInput,
                        "{}{}",
                        error.to_string().trim_end(),
                        text::pasted_character_hint(&text)
                    )
                })
            }
        };

        read().with_context(|| {
            format!(
                "cannot read the contexts file {} (fix or remove it, or bypass it with --brokers)",
                path.display()
            )
        })
    }

    /// Writes the file of saved contexts atomically, and makes it readable only by its owner.
    fn write(&self) -> anyhow::Result<()> {
        let path = path()?;
        let write = || {
            let folder = path.with_file_name("");
            std::fs::create_dir_all(&folder)?;
            let mut new = tempfile::NamedTempFile::new_in(folder)?;
            new.write_all(toml::to_string(self)?.as_bytes())?;
            new.as_file().sync_all()?;
            anyhow::Ok(new.persist(&path).map(drop)?)
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    fn find(&mut self, name: &str) -> anyhow::Result<&mut SavedFlags> {
        self.contexts
            .get_mut(name)
            .with_context(|| {
                format!("context `{name}` does not exist: see `raftline context list`")
            })
            .or_code(Code::NotFound)
    }

    fn list(&self, common: &GlobalOptions) -> anyhow::Result<()> {
        let told = self.contexts.iter().map(|(name, flags)| {
            let is_current = self.current.as_ref() == Some(name);
            let row = vec![
                name.clone(),
                flags.get(BROKERS).cloned().unwrap_or_default(),
                if is_current { "current" } else { "" }.into(),
            ];

            (
                row,
                json!({ "context": name, "current": is_current, "flags": flags }),
            )
        });
        let (rows, documents): (Vec<_>, Vec<_>) = told.unzip();

        common.print(
            &table(&["CONTEXT", "BROKERS", ""], &rows),
            &documents.into(),
        )
    }
}

/// Returns the path of the contexts file, following the XDG Base Directory Specification.
fn path() -> anyhow::Result<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    let folder = configured.or_else(|| Some(std::env::home_dir()?.join(".config")));
    Ok(folder
        .context("cannot locate the contexts file: set HOME or XDG_CONFIG_HOME")?
        .join("raftline/contexts.toml"))
}

fn named(common: &GlobalOptions) -> Option<String> {
    common.context.clone().filter(|name| !name.is_empty())
}

fn savable() -> Vec<String> {
    let logins = LoginArgs::augment_args(clap::Command::default());
    logins
        .get_arguments()
        .filter_map(clap::Arg::get_long)
        .chain([BROKERS])
        .map(str::to_owned)
        .collect()
}

fn id_of(flag: &str) -> String {
    flag.replace('-', "_")
}

/// Returns the flags on the command line that a context can save. Paths are made absolute, so that the saved context
/// works from any directory.
fn flags_from_command_line(matches: &ArgMatches) -> anyhow::Result<SavedFlags> {
    let is_given =
        |flag: &String| matches.value_source(&id_of(flag)) == Some(ValueSource::CommandLine);

    let mut flags = SavedFlags::new();
    for flag in savable().into_iter().filter(is_given) {
        let written: Vec<_> = matches
            .get_raw(&id_of(&flag))
            .into_iter()
            .flatten()
            .map(|it| it.to_string_lossy())
            .collect();
        let value = match matches.try_get_one::<PathBuf>(&id_of(&flag)) {
            Ok(Some(path)) => std::path::absolute(path)?.display().to_string(),
            _ => written.join(","),
        };

        flags.insert(flag, value);
    }

    Ok(flags)
}

const BROKERS: &str = "brokers";
