//! The commands and replies that several types of collection share.

use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind, sort_by_name};
use crate::redis::limits::SMALL_COLLECTION_MAX;
use alloc::vec::Vec;
use core::borrow::Borrow;
use raftline_proto::resp::reply::ReplyWriter;

pub(super) fn count(CommandCall { db, args, out }: CommandCall<'_>, kind: Kind) -> Done {
    out.count(db.read(args[1], kind)?.len());
    Ok(())
}

pub(super) fn contains(CommandCall { db, args, out }: CommandCall<'_>, kind: Kind) -> Done {
    out.flag(db.read(args[1], kind)?.get(args[2]).is_some());
    Ok(())
}

pub(super) fn remove(CommandCall { db, args, out }: CommandCall<'_>, kind: Kind) -> Done {
    let mut collection = db.open(args[1], kind)?;
    let removed = args[2..]
        .iter()
        .map(|name| db.remove(&mut collection, name).map(usize::from));
    out.count(removed.sum::<Result<_, _>>()?);
    Ok(())
}

/// Collects elements for a reply. A few are sorted, because their order by hash would confuse a person.
pub(super) fn listed<'a>(cells: impl Iterator<Item = &'a Cell>) -> Vec<&'a Cell> {
    let mut cells: Vec<_> = cells.collect();
    if cells.len() <= SMALL_COLLECTION_MAX {
        sort_by_name(&mut cells);
    }
    cells
}

/// The form in which a reply lists the elements of a hash or sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Names,
    /// Names alternate with their values or scores.
    Flat,
    /// Each element is an array of two.
    Nested,
}

impl Layout {
    /// Returns the layout of `WITHSCORES` and `WITHVALUES` if such an option is given.
    pub fn of_option(is_given: bool, out: &ReplyWriter) -> Self {
        match (is_given, out.is_resp3()) {
            (false, _) => Self::Names,
            (true, false) => Self::Flat,
            (true, true) => Self::Nested,
        }
    }

    /// Writes an array of `count` elements.
    pub fn write(
        self,
        out: &mut ReplyWriter,
        kind: Kind,
        count: usize,
        cells: impl Iterator<Item = impl Borrow<Cell>>,
    ) {
        out.array(if self == Self::Flat { count * 2 } else { count });
        for cell in cells {
            if out.has_overflowed() {
                return;
            }

            let cell: &Cell = cell.borrow();
            if self == Self::Nested {
                out.array(2);
            }
            out.bulk(cell.name());

            match (self, kind) {
                (Self::Names, _) => {}
                (_, Kind::SortedSet) => out.double(cell.payload()),
                _ => out.bulk(cell.payload()),
            }
        }
    }
}
