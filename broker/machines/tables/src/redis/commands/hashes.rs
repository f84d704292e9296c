//! The commands for hashes.

use super::arguments::pairs;
use super::elements::listed;
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind};
use crate::redis::database::{Database, Failure};

pub(super) fn get(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.optional(
        db.read(args[1], Kind::Hash)?
            .get(args[2])
            .map(Cell::payload),
    );
    Ok(())
}

pub(super) fn get_many(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let hash = db.read(args[1], Kind::Hash)?;
    out.array(args.len() - 2);
    for field in args[2..].iter() {
        out.optional(hash.get(field).map(Cell::payload));
    }
    Ok(())
}

pub(super) fn get_all(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let fields = listed(db.read(args[1], Kind::Hash)?.elements.iter());
    out.map(fields.len());
    for part in fields
        .iter()
        .flat_map(|field| [field.name(), field.payload()])
    {
        out.bulk(part);
    }
    Ok(())
}

/// Returns the same part of every field.
pub(super) fn list(
    CommandCall { db, args, out }: CommandCall<'_>,
    part: fn(&Cell) -> &[u8],
) -> Done {
    out.strings(
        listed(db.read(args[1], Kind::Hash)?.elements.iter())
            .into_iter()
            .map(part),
    );
    Ok(())
}

pub(super) fn value_length(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.count(
        db.read(args[1], Kind::Hash)?
            .get(args[2])
            .map_or(0, |field| field.payload().len()),
    );
    Ok(())
}

pub(super) fn set(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.count(put_fields(db, args)?);
    Ok(())
}

pub(super) fn set_many(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.ok();
    put_fields(db, args).map(drop)
}

pub(super) fn set_if_absent(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.flag(db.read(args[1], Kind::Hash)?.get(args[2]).is_none() && put_fields(db, args)? > 0);
    Ok(())
}

/// Writes the fields that follow the key, and returns the number of new ones.
fn put_fields(db: &mut Database, args: &[&[u8]]) -> Result<usize, Failure> {
    let fields = pairs(args, 2)?;
    let mut hash = db.open(args[1], Kind::Hash)?;
    fields
        .iter()
        .map(|[name, value]| db.put(&mut hash, name, value).map(usize::from))
        .sum()
}
