//! Checks a file of Redis commands, and imports it.

use super::file::{FrameReader, corrupt};
use super::{ImportArgs, Inventory};
use crate::support::failure::{Code, require};
use crate::tables::table::redis_keys;
use anyhow::ensure;
use raftline_client::{ErrorCode, RedisReply, RedisTable, TableError, TableKind};
use raftline_proto::resp::request::{COMMAND_BYTES_MAX, split_command};
use raftline_tables::redis::commands;
use raftline_tables::redis::limits::DATABASES;
use raftline_tables::tables::limits::ENTRY_OVERHEAD_BYTES;
use std::fs::File;
use std::time::Duration;

const BATCH_BYTES: usize = 512 << 10;
const BATCH_COMMANDS: usize = 5000;
const CLEARING_PAUSE: Duration = Duration::from_millis(500);

pub(super) fn check(mut frames: FrameReader<'_>) -> anyhow::Result<Inventory> {
    let mut inventory = Inventory {
        kind: TableKind::Redis,
        ..Inventory::default()
    };
    let mut last_key = None;

    while let Some(frame) = frames.next_frame()? {
        let command = parse(&frame)?;
        inventory.cost +=
            least_cost(&command).ok_or_else(|| corrupt("a command is not one that exports use"))?;
        inventory.has_databases |= frame[0] > 0;

        let name = command[if command[0] == b"XGROUP" { 2 } else { 1 }];
        let key = Some((frame[0], name.to_vec()));
        if key != last_key {
            inventory.keys += 1;
            inventory.cost += name.len() as u64 + ENTRY_OVERHEAD_BYTES;
            last_key = key;
        }
    }

    Ok(inventory)
}

/// Checks that the table can take the file, and changes nothing.
pub(super) async fn prepare(
    table: &RedisTable,
    args: &ImportArgs,
    inventory: &Inventory,
) -> anyhow::Result<()> {
    let status = table.status().await?;
    require!(
        !(status.is_sharded && inventory.has_databases),
        Code::WrongType,
        "the data has keys outside database 0, which a sharded table cannot hold. Choose an unsharded table"
    );

    for database in 0..DATABASES {
        match table
            .database(database)
            .execute_idempotent(&[["DBSIZE"]])
            .await
        {
            // The table has no other databases.
            Err(TableError::Refused { refusal, .. })
                if database > 0 && refusal.code == ErrorCode::InvalidRequest =>
            {
                break;
            }
            replies => {
                let replies = redis_keys::without_errors(table, replies?)?;
                args.check_emptiness(replies == [RedisReply::Integer(0)])?;
            }
        }
    }

    // A sharded table grows by splitting.
    match status.regions.first().and_then(|region| region.size) {
        Some(size) if !status.is_sharded => inventory.check_quota(size.quota_bytes),
        _ => Ok(()),
    }
}

/// Imports a checked file.
pub(super) async fn load(table: &RedisTable, args: &ImportArgs, file: &File) -> anyhow::Result<()> {
    if args.replace {
        clear(table).await?;
    }

    let (_, mut frames) = FrameReader::open(file, "Importing")?;
    let mut batch: Vec<Vec<u8>> = Vec::new();
    let mut bytes = 0;
    while let Some(frame) = frames.next_frame()? {
        let is_full = batch.len() == BATCH_COMMANDS || bytes + frame.len() > BATCH_BYTES;
        if is_full || batch.first().is_some_and(|first| first[0] != frame[0]) {
            send(table, &batch).await?;
            batch.clear();
            bytes = 0;
        }

        bytes += frame.len();
        batch.push(frame);
    }

    send(table, &batch).await
}

/// Deletes all keys, and waits while their removal frees the quota.
async fn clear(table: &RedisTable) -> anyhow::Result<()> {
    redis_keys::execute(table, &[vec![b"FLUSHALL"]]).await?;

    let mut before = u64::MAX;
    loop {
        let regions = table.status().await?.regions;
        let bytes: u64 = regions
            .iter()
            .filter_map(|region| Some(region.size?.bytes))
            .sum();
        if bytes == 0 || bytes >= before {
            return Ok(());
        }

        before = bytes;
        tokio::time::sleep(CLEARING_PAUSE).await;
    }
}

/// Executes frames of one database.
async fn send(table: &RedisTable, frames: &[Vec<u8>]) -> anyhow::Result<()> {
    let Some(first) = frames.first() else {
        return Ok(());
    };

    let commands = frames
        .iter()
        .map(|frame| parse(frame))
        .collect::<anyhow::Result<Vec<_>>>()?;
    redis_keys::execute(&table.database(first[0]), &commands).await?;
    Ok(())
}

/// Returns a frame's command, which has at least three words.
fn parse(frame: &[u8]) -> anyhow::Result<Vec<&[u8]>> {
    let encoded = &frame[1..];
    let mut command = Vec::new();
    let is_valid = frame[0] < DATABASES
        && (1..=COMMAND_BYTES_MAX).contains(&encoded.len())
        && split_command(encoded, &mut command).is_some_and(<[u8]>::is_empty)
        && command.len() >= 3
        && commands::find(command[0]).is_some_and(|spec| spec.accepts(command.len()));

    ensure!(is_valid, corrupt("a frame is malformed"));
    Ok(command)
}

/// Estimates from below how much a command adds to its key. Returns `None` if a file may not contain the command.
fn least_cost(command: &[&[u8]]) -> Option<u64> {
    let values = &command[2..];
    let elements = match command[0] {
        b"SET" | b"APPEND" => 0,
        b"XADD" => 1,
        b"HSET" | b"ZADD" => values.len() / 2,
        b"SADD" | b"RPUSH" => values.len(),
        b"PEXPIREAT" | b"XGROUP" | b"XCLAIM" | b"XDEL" | b"XTRIM" | b"XSETID" => return Some(0),
        _ => return None,
    };

    let bytes: usize = values.iter().map(|value| value.len()).sum();
    Some(bytes as u64 + elements as u64 * ENTRY_OVERHEAD_BYTES)
}
