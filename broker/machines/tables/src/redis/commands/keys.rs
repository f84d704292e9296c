//! The commands for keys of any type.

use super::arguments::{NO_SUCH_KEY, SYNTAX, integer, is};
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, CollectionId, KeyInfo, Kind};
use crate::redis::database::{Database, Failure};
use crate::redis::limits::DATABASES;
use alloc::vec::Vec;

pub(super) fn exists(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.count(
        args[1..]
            .iter()
            .filter(|name| db.store.key(name).is_some())
            .count(),
    );
    Ok(())
}

pub(super) fn type_name(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.status(
        db.store
            .key(args[1])
            .map_or("none", |key| key.info().type_name()),
    );
    Ok(())
}

/// Implements `MEMORY USAGE`, which returns the bytes that a key counts against the quota.
pub(super) fn memory(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let elements = |key: &Cell| {
        db.store
            .collection(key.info().collection)
            .elements
            .iter()
            .inspect(|_| db.work.add(1))
            .map(Cell::cost)
            .sum::<u64>()
    };

    match db.store.key(args[2]) {
        _ if !is(args[1], "usage") => {
            return Err("ERR unknown subcommand. Raftline supports only MEMORY USAGE".into());
        }
        Some(key) => out.integer((key.cost() + elements(key)).cast_signed()),
        None => out.null(),
    }

    Ok(())
}

/// Implements `OBJECT ENCODING` and `OBJECT REFCOUNT`. Each type reports Redis' encoding for large values.
pub(super) fn object(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    match db
        .store
        .key(args[2])
        .map(|key| key.info().collection.and_then(CollectionId::kind))
    {
        _ if !is(args[1], "encoding") && !is(args[1], "refcount") => {
            return Err(
                "ERR unknown subcommand. Raftline supports only OBJECT ENCODING and OBJECT REFCOUNT".into()
            );
        }
        None => out.null(),
        Some(_) if is(args[1], "refcount") => out.integer(1),
        Some(None) => out.bulk("raw"),
        Some(Some(Kind::Hash | Kind::Set)) => out.bulk("hashtable"),
        Some(Some(Kind::SortedSet)) => out.bulk("skiplist"),
        Some(Some(Kind::List)) => out.bulk("quicklist"),
        Some(Some(Kind::Stream)) => out.bulk("stream"),
    }

    Ok(())
}

pub(super) fn delete(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.count(
        args[1..]
            .iter()
            .map(|name| db.delete(name).map(usize::from))
            .sum::<Result<_, _>>()?,
    );
    Ok(())
}

pub(super) fn rename(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let key = db.store.key(args[1]).ok_or(NO_SUCH_KEY)?.clone();
    out.ok();
    if args[1] == args[2] {
        Ok(())
    } else {
        move_key(db, &key, args[2])
    }
}

pub(super) fn rename_if_absent(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let key = db.store.key(args[1]).ok_or(NO_SUCH_KEY)?.clone();
    let is_absent = db.store.key(args[2]).is_none();
    out.flag(is_absent);
    if is_absent {
        move_key(db, &key, args[2])
    } else {
        Ok(())
    }
}

pub(super) fn copy(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let target = args[2];
    let mut options = args[3..].iter();
    let mut replaces = false;
    let mut database = db.store.selected();
    while let Some(word) = options.next() {
        if is(word, "replace") {
            replaces = true;
        } else {
            let number = options.next().filter(|_| is(word, "db")).ok_or(SYNTAX)?;
            database = parse_database(db, number)?;
        }
    }

    if args[1] == target && database == db.store.selected() {
        return Err(SAME_OBJECT);
    }

    let Some(source) = db.store.key(args[1]).cloned() else {
        out.flag(false);
        return Ok(());
    };

    db.within(database, |db| {
        db.expire_if_due(target)?;
        let is_allowed = replaces || db.store.key(target).is_none();
        out.flag(is_allowed);
        if is_allowed {
            copy_key(db, &source, target)
        } else {
            Ok(())
        }
    })
}

/// Implements `MOVE`. Elements belong to no database, so only the key's cell changes.
pub(super) fn move_to_database(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    if db.is_sharded {
        return Err("ERR MOVE is not allowed in cluster mode".into());
    }

    let name = args[1];
    let database = parse_database(db, args[2])?;
    if database == db.store.selected() {
        return Err(SAME_OBJECT);
    }

    db.within(database, |db| db.expire_if_due(name))?;
    let is_free = db.store.key_in(database, name).is_none();
    let key = db.store.key(name).filter(|_| is_free).cloned();
    out.flag(key.is_some());
    let Some(key) = key else { return Ok(()) };

    db.delete(name)?;
    db.within(database, |db| {
        let info = KeyInfo {
            epoch: db.store.epoch(),
            ..key.info()
        };
        db.set_key(name, info, key.value())
    })
}

fn parse_database(db: &Database, argument: &[u8]) -> Result<u8, Failure> {
    let count = if db.is_sharded { 1 } else { DATABASES };
    u8::try_from(integer(argument)?)
        .ok()
        .filter(|database| *database < count)
        .ok_or(Failure::fixed("ERR DB index is out of range"))
}

/// Copies a key of any database into the selected one.
fn copy_key(db: &mut Database, source: &Cell, target: &[u8]) -> Done {
    let info = KeyInfo {
        epoch: db.store.epoch(),
        ..source.info()
    };
    let Some((id, kind)) = info
        .collection
        .zip(info.collection.and_then(CollectionId::kind))
    else {
        return db.set_key(target, info, source.value());
    };

    let elements: Vec<Cell> = db.store.cells(id).iter().cloned().collect();
    let mut copy = db.replace(target, kind)?;
    elements
        .iter()
        .try_for_each(|cell| db.put(&mut copy, cell.name(), cell.payload()).map(drop))?;

    match db
        .store
        .key(target)
        .map(Cell::info)
        .filter(|_| info.expires_at.is_some())
    {
        Some(copied) => db.set_key(
            target,
            KeyInfo {
                expires_at: info.expires_at,
                ..copied
            },
            &[],
        ),
        None => Ok(()),
    }
}

fn move_key(db: &mut Database, key: &Cell, name: &[u8]) -> Done {
    db.delete(key.name())?;
    db.set_key(name, key.info(), key.value())
}

const SAME_OBJECT: Failure = Failure::fixed("ERR source and destination objects are the same");
