//! `raftline user`: manages the users who log in with a password.

use crate::support::failure::{Code, OrCode as _, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::support::output::{note, table};
use crate::support::plans::Request;
use crate::support::requests::change_all;
use crate::support::timeouts::bounded;
use anyhow::Context;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Subcommand};
use raftline_client::descriptions::UserInfo;
use raftline_client::{Admin, Secret};
use raftline_proto::management::UserPassword;
use raftline_proto::management::change::Kind;
use raftline_security::files::read_secret;
use raftline_security::random_bytes;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::time::Instant;

/// The subcommands of `raftline user`. Principals from certificates and tokens need no user.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user that can log in with SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or HTTP Basic.
    Create(PasswordArgs),
    /// Change a user's password.
    SetPassword(PasswordArgs),
    /// Create or update one user for each file in a directory, such as a mounted Kubernetes Secret.
    Import {
        /// Each file is named after a user and contains its password. Names that start with a dot are skipped.
        directory: PathBuf,
    },
    /// List all users.
    #[command(visible_alias = "ls")]
    List,
    /// Show a user's SASL mechanisms.
    Describe {
        /// The user name.
        name: String,
    },
    /// Delete a user. Its ACLs and quotas remain, and its connections last until reauthentication.
    Delete {
        /// The user name.
        name: String,
    },
}

/// A user's name, and the source of its password.
#[derive(Debug, Args)]
pub struct PasswordArgs {
    /// The user name.
    name: String,
    /// Read the password from the first line of stdin instead of generating one.
    #[arg(long)]
    password_stdin: bool,
    /// Read the user's new password from this file. Without --username, --password-file does the same.
    #[arg(long, value_name = "FILE", conflicts_with = "password_stdin")]
    new_password_file: Option<PathBuf>,
    /// Number of PBKDF2 iterations.
    #[arg(long, default_value_t = ITERATIONS, value_parser = clap::value_parser!(u32).range(4096..=16_384))]
    iterations: u32,
}

/// Runs a subcommand of `raftline user`. The timeout starts after the password has been read.
///
/// # Errors
/// The user to create already exists, the user to change does not exist, or the request fails.
pub async fn run(
    common: &GlobalOptions,
    command: UserCommand,
    matches: &ArgMatches,
) -> anyhow::Result<()> {
    let password = match &command {
        UserCommand::Create(args) | UserCommand::SetPassword(args) => {
            args.password(common, matches)?
        }
        UserCommand::Import { .. }
        | UserCommand::List
        | UserCommand::Describe { .. }
        | UserCommand::Delete { .. } => None,
    };

    let common = &GlobalOptions {
        began: Instant::now(),
        ..common.clone()
    };
    bounded(common, execute(common, command, password)).await
}

impl PasswordArgs {
    /// Returns the password that the command line supplies, or `None` if one must be generated.
    fn password(
        &self,
        common: &GlobalOptions,
        matches: &ArgMatches,
    ) -> anyhow::Result<Option<Secret>> {
        if self.password_stdin {
            let line = input::read_line()?;
            require!(
                !line.is_empty(),
                Code::InvalidInput,
                "--password-stdin: there is no password on stdin"
            );
            return Ok(Some(Secret::new(line)));
        }

        // A file from the environment or a context holds the operator's own password.
        let is_flag = matches.value_source("password_file") == Some(ValueSource::CommandLine);
        let file = match (
            &self.new_password_file,
            &common.login.password_file,
            &common.login.username,
        ) {
            (Some(file), ..) => file,
            (None, Some(file), None) if is_flag => file,
            (None, Some(_), Some(operator)) if is_flag => {
                note(&format!(
                    "note: a password for {} is generated, because --password-file only logs you in as \
                     {operator}. To choose the password yourself, add --new-password-file",
                    self.name
                ));
                return Ok(None);
            }
            _ => return Ok(None),
        };

        Ok(Some(read_secret(file)?))
    }
}

async fn execute(
    common: &GlobalOptions,
    command: UserCommand,
    given: Option<Secret>,
) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let users = admin.users().await?;
    let find = |name: &str| {
        users
            .iter()
            .find(|user| user.name == name)
            .with_context(|| format!("user `{name}` does not exist: see `raftline user list`"))
            .or_code(Code::NotFound)
    };
    let (args, kind, done) = match command {
        UserCommand::Import { directory } => return import(common, &admin, &directory).await,
        UserCommand::List => {
            return common.print(&rows(&users), &json!(users));
        }
        UserCommand::Describe { name } => {
            return common.print(&rows([find(&name)?]), &json!(find(&name)?));
        }
        UserCommand::Delete { name } => {
            Request::new(
                format!("delete user `{name}`"),
                [Kind::DeleteUser(name.clone())],
            )
            .apply(&admin)
            .await?;
            return common.print(&format!("Deleted user {name}\n"), &json!({ "name": name }));
        }
        UserCommand::SetPassword(args) => {
            (args, Kind::SetPassword as fn(_) -> _, "Set the password of")
        }
        UserCommand::Create(args) => (args, Kind::CreateUser as fn(_) -> _, "Created"),
    };

    // The broker checks the name. The password is hashed here, so that it is never sent.
    let user = UserPassword {
        name: args.name.clone(),
        password: String::new(),
    };
    Request::new(format!("check user `{}`", args.name), [kind(user)])
        .plan(&admin)
        .await?;

    let generated = Secret::new(format!("{:032x}", u128::from_le_bytes(random_bytes())));
    admin
        .set_password(
            &args.name,
            given.as_ref().unwrap_or(&generated),
            args.iterations,
        )
        .await?;

    let made_up = given.is_none().then(|| generated.expose());
    let line = made_up
        .map(|password| format!("password, shown only now: {password}\n"))
        .unwrap_or_default();

    common.print(
        &format!("{done} user {}\n{line}", args.name),
        &json!({ "name": args.name, "password": made_up }),
    )
}

/// Reads every file before it changes a user, so that an unusable file changes nothing.
async fn import(common: &GlobalOptions, admin: &Admin, directory: &Path) -> anyhow::Result<()> {
    let mut passwords = BTreeMap::new();
    for entry in directory
        .read_dir()
        .with_context(|| format!("cannot list {}", directory.display()))?
    {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.with_context(|| format!("the name of {} is not UTF-8", path.display()))?;
        if !name.starts_with('.') {
            passwords.insert(name.to_owned(), read_secret(&path)?);
        }
    }

    require!(
        !passwords.is_empty(),
        Code::InvalidInput,
        "{} has no files. Add one file per user: the file's name is the user name, and its content is the password",
        directory.display()
    );

    let changes = passwords
        .iter()
        .map(|(name, password)| admin.set_password(name, password, ITERATIONS));
    for (name, stored) in passwords
        .keys()
        .zip(change_all(changes, Result::is_err).await)
    {
        stored.map_err(|error| {
            failure!(
                Code::of(&error),
                "the import stopped at user {}. It is safe to run the command again.\nCause: {error}",
                name.escape_debug()
            )
        })?;
    }

    let names: Vec<String> = passwords.into_keys().collect();
    common.print(
        &format!("Imported users: {}\n", names.join(", ")),
        &json!({ "names": names }),
    )
}

fn rows<'a>(users: impl IntoIterator<Item = &'a UserInfo>) -> String {
    let rows = users.into_iter().flat_map(|user| {
        user.iterations.iter().map(|(mechanism, iterations)| {
            vec![user.name.clone(), mechanism.clone(), iterations.to_string()]
        })
    });
    table(
        &["USER", "MECHANISM", "ITERATIONS"],
        &rows.collect::<Vec<_>>(),
    )
}

/// The default number of PBKDF2 iterations, as in Kafka.
const ITERATIONS: u32 = 4096;
