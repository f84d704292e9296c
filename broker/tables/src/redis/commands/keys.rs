//! The commands for keys of any type.

use super::arguments::{NO_SUCH_KEY, SYNTAX, integer, is};
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, CollectionId, KeyInfo, Kind};
use crate::redis::database::Database;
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
    while let Some(word) = options.next() {
        if is(word, "replace") {
            replaces = true;
        } else if integer(options.next().filter(|_| is(word, "db")).ok_or(SYNTAX)?)? != 0 {
            return Err("ERR DB index is out of range".into());
        }
    }

    if args[1] == target {
        return Err("ERR source and destination objects are the same".into());
    }

    let source = db
        .store
        .key(args[1])
        .filter(|_| replaces || db.store.key(target).is_none())
        .cloned();
    out.flag(source.is_some());

    let Some(source) = source else { return Ok(()) };

    let info = source.info();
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
