//! The commands for sets.

use super::arguments::{SYNTAX, at_least, is};
use super::elements::listed;
use super::set_algebra::{SetOperation, intersection};
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind};
use crate::redis::database::{Database, Failure};
use crate::redis::store::Collection;
use alloc::vec::Vec;

pub(super) fn add(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.count(add_members(db, args[1], &args[2..])?);
    Ok(())
}

pub(super) fn contains_many(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let set = db.read(args[1], Kind::Set)?;
    out.array(args.len() - 2);
    for member in args[2..].iter() {
        out.flag(set.get(member).is_some());
    }
    Ok(())
}

pub(super) fn move_member(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    if db.store.key(args[1]).is_none() {
        out.flag(false);
        return Ok(());
    }

    let mut source = db.open(args[1], Kind::Set)?;
    db.open(args[2], Kind::Set)?;
    out.flag(db.content(&source).get(args[3]).is_some());
    if args[1] != args[2] && db.remove(&mut source, args[3])? {
        add_members(db, args[2], &args[3..])?;
    }

    Ok(())
}

pub(super) fn combine(
    CommandCall { db, args, out }: CommandCall<'_>,
    operation: SetOperation,
) -> Done {
    let members = listed(
        operation
            .members(&read_sets(db, &args[1..])?, &db.work)?
            .into_iter(),
    );
    out.set(members.len());
    for member in members.iter() {
        out.bulk(member.name());
    }
    Ok(())
}

pub(super) fn store(
    CommandCall { db, args, out }: CommandCall<'_>,
    operation: SetOperation,
) -> Done {
    let members: Vec<Cell> = operation
        .members(&read_sets(db, &args[2..])?, &db.work)?
        .into_iter()
        .cloned()
        .collect();
    out.count(members.len());
    db.store_members(args[1], Kind::Set, &members)
}

pub(super) fn count_intersection(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let key_count = at_least(1, args[1], "ERR numkeys should be greater than 0")?;
    let split = args[2..].split_at_checked(key_count);
    let (keys, options) = split.ok_or("ERR Number of keys can't be greater than number of args")?;
    let limit = parse_limit(options)?;
    out.count(intersection(
        &read_sets(db, keys)?,
        limit,
        &db.work,
        |_| {},
    )?);
    Ok(())
}

/// Parses the options of the commands that count an intersection. A limit of 0 means none.
pub(super) fn parse_limit(options: &[&[u8]]) -> Result<usize, Failure> {
    let limit = options.chunks(2).try_fold(0, |_, option| match option {
        [word, limit] if is(word, "limit") => at_least(0, limit, "ERR LIMIT can't be negative"),
        _ => Err(SYNTAX),
    })?;
    Ok(if limit == 0 { usize::MAX } else { limit })
}

fn read_sets<'a>(db: &'a Database, names: &[&[u8]]) -> Result<Vec<&'a Collection>, Failure> {
    names.iter().map(|name| db.read(name, Kind::Set)).collect()
}

/// Adds members, and returns the number of new ones.
fn add_members(db: &mut Database, name: &[u8], members: &[&[u8]]) -> Result<usize, Failure> {
    let mut set = db.open(name, Kind::Set)?;
    let mut add = |member| {
        Ok(usize::from(
            db.content(&set).get(member).is_none() && db.put(&mut set, member, &[])?,
        ))
    };
    members.iter().map(|member| add(member)).sum()
}
