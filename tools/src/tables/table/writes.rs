//! `raftline table put` and `delete`.

use super::selection::{DatabaseChoice, KeySelection, key_parser, key_text};
use crate::support::failure::{Code, fail, require};
use crate::support::format::put_bytes;
use crate::support::global_options::GlobalOptions;
use crate::support::output;
use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::{ArgGroup, Args};
use raftline_client::{
    Compare, KeyRange, Operation, OperationResult, Relation, Revision, Txn, TxnOutcome,
};
use raftline_proto::resp::request::COMMAND_BYTES_MAX;
use serde_json::json;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Read as _};
use std::os::unix::ffi::OsStringExt as _;

/// The options of `raftline table put`.
#[derive(Clone, Debug, Args)]
pub struct PutArgs {
    /// Table name.
    pub(super) table: String,
    #[command(flatten)]
    pub(super) database: DatabaseChoice,
    /// The key to write.
    #[arg(value_parser = key_parser())]
    pub(super) key: Bytes,
    /// The value [default: all bytes of stdin, including any final newline].
    #[arg(allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Fail if the key exists.
    #[arg(long, conflicts_with = "if_value")]
    pub(super) if_absent: bool,
    /// Fail unless the key has this value (compare-and-swap).
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    pub(super) if_value: Option<OsString>,
    #[command(flatten)]
    pub(super) fence: FenceArgs,
}

#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("keys").required(true).multiple(true).args(["key", "prefix", "from", "until", "all"]),
    override_usage = "raftline table delete [OPTIONS] <TABLE> <KEY|--prefix <PREFIX>|--from <KEY>|--until <KEY>|--all>"
)]
/// The options of `raftline table delete`.
pub struct DeleteKeysArgs {
    /// Table name.
    pub(super) table: String,
    #[command(flatten)]
    pub(super) database: DatabaseChoice,
    #[command(flatten)]
    pub(super) selection: KeySelection,
    /// Delete every key in the table, or in one database of a Redis table.
    #[arg(long, conflicts_with_all = ["key", "prefix", "from", "until"])]
    pub(super) all: bool,
    #[command(flatten)]
    pub(super) fence: FenceArgs,
}

/// The option that makes a write depend on a lock.
#[derive(Clone, Debug, Args)]
pub(super) struct FenceArgs {
    /// Write only if a lock in this table is still held. In a command that `raftline lock` runs, pass
    /// "$LOCK_KEY=$LOCK_FENCING_TOKEN", which identifies the lock.
    #[arg(long, value_name = "KEY=TOKEN", value_parser = parse_fence)]
    pub(super) fence: Option<(String, Revision)>,
}

impl FenceArgs {
    /// Commits a transaction if the lock is held, and fails otherwise.
    async fn commit(
        &self,
        common: &GlobalOptions,
        table: &str,
        txn: Txn,
    ) -> anyhow::Result<TxnOutcome> {
        let table = common.client().await?.table(table);
        let Some((key, token)) = &self.fence else {
            return Ok(table.commit(txn).await?);
        };

        let held = Compare::create_revision(key, Relation::Equal, *token);
        match table
            .commit(Txn::new().when(held).then(Operation::nested(txn)))
            .await?
            .results
            .pop()
        {
            Some(OperationResult::Nested(outcome)) => Ok(outcome),
            _ => fail!(
                Code::ConditionFailed,
                "nothing was changed: the lock `{0}` with token {token} is not held in table `{1}`. It was \
                 lost or released, or taken in another table. Take it again with `raftline lock --table {1}`",
                output::printable(key),
                table.name()
            ),
        }
    }
}

impl PutArgs {
    /// Returns the value from the command line, or else from stdin.
    pub(super) async fn take_value(&mut self) -> anyhow::Result<Vec<u8>> {
        match self.value.take() {
            Some(value) => Ok(value.into_vec()),
            None => tokio::task::spawn_blocking(read_value).await?,
        }
    }

    /// Returns whether to try this write on a Redis table first. etcd's API rejects a large request before it looks at
    /// the table's kind.
    pub(super) fn may_need_redis(&self, value: &[u8]) -> bool {
        // The margin leaves space for the key and the condition.
        self.fence.fence.is_none() && value.len() > ETCD_REQUEST_BYTES_MAX / 2
    }

    /// Explains why a conditional write changed nothing.
    pub(super) fn unmet_condition(&self) -> String {
        let cause = if self.if_absent {
            "already exists"
        } else {
            "does not have the value given with --if-value"
        };
        format!(
            "nothing was changed: key `{}` {cause}. Read it with `raftline table get`",
            key_text(&self.key)
        )
    }
}

pub(super) async fn put(
    common: &GlobalOptions,
    args: &PutArgs,
    value: Vec<u8>,
) -> anyhow::Result<()> {
    require!(
        value.len() <= ETCD_REQUEST_BYTES_MAX,
        Code::InvalidInput,
        "{VALUE_TOO_LARGE}"
    );
    let PutArgs {
        table,
        key,
        if_absent,
        if_value,
        fence,
        ..
    } = args.clone();

    let mut txn = Txn::new().then(Operation::put(&key, value));
    if if_absent {
        txn = txn.when(Compare::absent(&key));
    }
    if let Some(expected) = if_value {
        txn = txn.when(Compare::value(&key, Relation::Equal, expected.into_vec()));
    }

    let outcome = fence.commit(common, &table, txn).await?;
    let shown = key_text(&key);
    let revision = outcome.revision;
    require!(
        outcome.succeeded,
        Code::ConditionFailed,
        "{}",
        args.unmet_condition()
    );

    let mut document = json!({ "table": table, "revision": revision.0 });
    put_bytes(&mut document, "key", Some(&key));
    common.print(
        &format!("Stored {shown} at revision {revision}\n"),
        &document,
    )
}

pub(super) async fn delete(common: &GlobalOptions, args: DeleteKeysArgs) -> anyhow::Result<()> {
    let DeleteKeysArgs {
        table,
        selection,
        all,
        fence,
        ..
    } = args;
    let range = if all {
        KeyRange::all()
    } else {
        selection.into_range()?
    };

    let outcome = fence
        .commit(common, &table, Txn::new().then(Operation::delete(range)))
        .await?;
    let [OperationResult::Delete(deleted)] = outcome.results[..] else {
        bail!(
            "the broker accepted the delete, but did not report the number of deleted keys. Check that \
             this CLI and the brokers run the same Raftline version"
        )
    };

    common.print(
        &deleted_text(deleted),
        &json!({ "table": table, "deleted": deleted, "revision": outcome.revision.0 }),
    )
}

pub(super) fn deleted_text(deleted: u64) -> String {
    format!(
        "Deleted {} key{}\n",
        output::count(deleted),
        if deleted == 1 { "" } else { "s" }
    )
}

/// Reads stdin to its end, but no further than a value can be long.
fn read_value() -> anyhow::Result<Vec<u8>> {
    if io::stdin().is_terminal() {
        output::note("Type the value, and end it with Ctrl-D.");
    }
    let mut value = Vec::new();
    io::stdin()
        .take(COMMAND_BYTES_MAX as u64 + 1)
        .read_to_end(&mut value)
        .context("cannot read stdin")?;
    require!(
        value.len() <= COMMAND_BYTES_MAX,
        Code::InvalidInput,
        "{VALUE_TOO_LARGE}"
    );
    Ok(value)
}

fn parse_fence(text: &str) -> Result<(String, Revision), String> {
    // The token 0 would match a missing key.
    match text
        .rsplit_once('=')
        .map(|(key, token)| (key, token.parse()))
    {
        Some((key, Ok(token @ 1..))) if !key.is_empty() => Ok((key.to_owned(), Revision(token))),
        _ => Err(
            "expected KEY=TOKEN: a lock's key and its fencing token, such as backup/1f3a=42".into(),
        ),
    }
}

/// The brokers' limit on one request to an etcd table.
const ETCD_REQUEST_BYTES_MAX: usize = 3 << 19;

const VALUE_TOO_LARGE: &str = "nothing was changed: the value is too large. The limit is 1.5 MiB in an etcd table, \
    and 8 MiB in a Redis table. Split the value over several keys";
