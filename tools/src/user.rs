//! `raftline user`: those who log in with a password.

use crate::cli::Common;
use crate::output::table;
use crate::patience::bounded;
use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use raftline_client::Secret;
use raftline_client::descriptions::UserInfo;
use raftline_security::random_bytes;
use serde_json::{Value, json};
use tokio::time::Instant;

/// What can be done with users. Those of certificates and tokens need not be made.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Make a user, for SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and HTTP Basic.
    Create(PasswordArgs),
    /// Give a user another password.
    SetPassword(PasswordArgs),
    /// List all users.
    List,
    /// Show a user's mechanisms.
    Describe { name: String },
    /// Delete a user. Its ACLs and quotas stay, and so do its connections until they have to log in again.
    Delete { name: String },
}

/// A user, and where its password comes from.
#[derive(Debug, Args)]
pub struct PasswordArgs {
    name: String,
    /// Take the first line of stdin for the password, instead of making one up and printing it.
    #[arg(long)]
    password_stdin: bool,
    /// Rounds of PBKDF2.
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(4096..=16_384))]
    iterations: u32,
}

/// Runs one of them. The time for it begins when the password has been typed.
///
/// # Errors
/// The user exists, or does not; the cluster refuses or does not answer.
pub async fn run(common: &Common, command: UserCommand) -> anyhow::Result<()> {
    let password = match &command {
        UserCommand::Create(args) | UserCommand::SetPassword(args) if args.password_stdin => {
            let line = std::io::stdin().lines().next().transpose()?.filter(|line| !line.is_empty());
            line.context("--password-stdin: there is no password on stdin")?
        }
        _ => format!("{:032x}", u128::from_le_bytes(random_bytes())),
    };
    let common = &Common { began: Instant::now(), ..common.clone() };
    bounded(common, ask(common, command, &Secret::new(password))).await
}

async fn ask(common: &Common, command: UserCommand, password: &Secret) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let users = admin.users().await?;
    let find = |name: &str| {
        users
            .iter()
            .find(|user| user.name == name)
            .with_context(|| format!("there is no user `{name}`: `raftline user list` shows all"))
    };
    let (args, done) = match command {
        UserCommand::List => return common.tell(&rows(&users), &users.iter().map(document).collect()),
        UserCommand::Describe { name } => return common.tell(&rows([find(&name)?]), &document(find(&name)?)),
        UserCommand::Delete { name } => {
            admin.delete_user(&find(&name)?.name).await?;
            return common.tell(&format!("deleted user {name}\n"), &json!({ "name": name }));
        }
        UserCommand::SetPassword(args) => find(&args.name).map(|_| (args, "set the password of"))?,
        UserCommand::Create(args) => {
            ensure!(
                find(&args.name).is_err(),
                "user `{}` exists: `raftline user set-password` gives it another password",
                args.name
            );
            (args, "created")
        }
    };
    admin.set_password(&args.name, password, args.iterations).await?;
    let made_up = (!args.password_stdin).then(|| password.expose());
    let line = made_up.map(|password| format!("password, shown only now: {password}\n")).unwrap_or_default();
    common.tell(
        &format!("{done} user {}\n{line}", args.name),
        &json!({ "name": args.name, "password": made_up }),
    )
}

fn rows<'a>(users: impl IntoIterator<Item = &'a UserInfo>) -> String {
    let rows = users.into_iter().flat_map(|user| {
        user.iterations
            .iter()
            .map(|(mechanism, iterations)| vec![user.name.clone(), mechanism.clone(), iterations.to_string()])
    });
    table(&["USER", "MECHANISM", "ITERATIONS"], &rows.collect::<Vec<_>>())
}

fn document(user: &UserInfo) -> Value {
    json!({ "name": user.name, "iterations": user.iterations })
}
