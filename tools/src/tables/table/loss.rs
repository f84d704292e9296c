//! Counts the keys that a command would delete, for the question before it.

use super::writes::DeleteKeysArgs;
use super::{TableCommand, redis_keys};
use crate::support::failure::Code;
use crate::support::global_options::GlobalOptions;
use crate::support::output::counted;
use crate::support::{last_backup, timeouts};
use anyhow::bail;
use raftline_client::{Client, ErrorCode, KeyRange, RedisReply, RedisTable, TableError};
use raftline_tables::redis::limits::DATABASES;

/// Describes the keys that a subcommand would delete. Returns `None` if there are none, or if the user named the key.
pub(crate) async fn of_command(
    common: &GlobalOptions,
    command: &TableCommand,
) -> anyhow::Result<Option<String>> {
    let (name, deletion) = if let TableCommand::Delete(args) = command
        && args.selection.single_key().is_none()
    {
        (&args.table, Some(args))
    } else if let TableCommand::Import(args) = command
        && args.replace
    {
        (&args.table, None)
    } else {
        return Ok(None);
    };

    let client = timeouts::bounded(common, common.client()).await?;
    let keys = match deletion {
        Some(args) => count_selected_keys(&client, args).await,
        None => count_all_keys(&client, name).await,
    };

    let keys = match keys {
        Ok(0) => return Ok(None),
        Ok(keys) => counted(keys, "key"),
        Err(error) => match Code::of(error.as_ref()) {
            // The command reports a missing table or an ordinary topic itself.
            Code::UnknownTopic | Code::WrongType => return Ok(None),
            Code::InvalidArgument => return Err(error),
            // A user may be allowed to delete keys, but not to read them.
            _ => "an unknown number of keys".to_owned(),
        },
    };

    let backup = last_backup::remark_on(common, &client.admin(), name).await;
    Ok(Some(format!("Table {name} will lose {keys}. {backup}")))
}

/// Counts the keys of an etcd table, or of all databases of a Redis table.
pub(crate) async fn count_all_keys(client: &Client, name: &str) -> anyhow::Result<u64> {
    match client.table(name).count(KeyRange::all()).await {
        Err(TableError::NotATable { .. }) => {}
        keys => return Ok(keys?),
    }

    let table = client.redis_table(name);
    let mut keys = database_size(&table).await?;
    for database in 1..DATABASES {
        match database_size(&table.database(database)).await {
            Ok(more) => keys += more,
            // The table has no other databases.
            Err(error) if Code::of(error.as_ref()) == Code::Broker(ErrorCode::InvalidRequest) => {
                break;
            }
            Err(error) => return Err(error),
        }
    }

    Ok(keys)
}

async fn count_selected_keys(client: &Client, args: &DeleteKeysArgs) -> anyhow::Result<u64> {
    let range = if args.all {
        KeyRange::all()
    } else {
        args.selection.clone().into_range()?
    };
    match client.table(&args.table).count(range).await {
        Err(TableError::NotATable { .. }) => {}
        keys => return Ok(keys?),
    }

    let table = args.database.of(&client.redis_table(&args.table));
    if args.all {
        return database_size(&table).await;
    }

    let keys = redis_keys::selected_keys(&table, &args.selection).await?;
    Ok(keys.len() as u64)
}

async fn database_size(table: &RedisTable) -> anyhow::Result<u64> {
    let replies = redis_keys::read(table, &[vec![b"DBSIZE"]]).await?;
    let [RedisReply::Integer(keys)] = replies[..] else {
        bail!("the broker's reply to DBSIZE is not a number")
    };

    Ok(keys.unsigned_abs())
}
