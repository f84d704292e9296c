//! The commands for sets.

use super::arguments::{SYNTAX, at_least, is};
use super::elements::listed;
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind};
use crate::redis::database::{Database, Failure};
use crate::redis::limits::COMBINED_MEMBERS_MAX;
use crate::redis::store::Collection;
use alloc::vec::Vec;

/// A way to combine sets or sorted sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SetOperation {
    Union,
    Intersection,
    /// The members of the first set that no other has.
    Difference,
}

impl SetOperation {
    /// Returns one cell for each member of the result. There must be at least one set.
    pub fn members<'a>(self, sets: &[&'a Collection]) -> Vec<&'a Cell> {
        let has =
            |set: &&Collection, cell: &Cell| set.elements.get(cell.position, cell.name()).is_some();
        match self {
            Self::Union => {
                let mut all: Vec<&Cell> = sets.iter().flat_map(|set| set.elements.iter()).collect();
                all.sort_by_key(|cell| (cell.position, cell.name()));
                all.dedup_by_key(|cell| (cell.position, cell.name()));
                all
            }
            Self::Intersection => {
                let smallest = sets.iter().min_by_key(|set| set.len()).unwrap_or(&sets[0]);
                smallest
                    .elements
                    .iter()
                    .filter(|cell| sets.iter().all(|set| has(set, cell)))
                    .collect()
            }
            Self::Difference => sets[0]
                .elements
                .iter()
                .filter(|cell| !sets[1..].iter().any(|set| has(set, cell)))
                .collect(),
        }
    }
}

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
    let members = listed(operation.members(&read_sets(db, &args[1..])?).into_iter());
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
        .members(&read_sets(db, &args[2..])?)
        .into_iter()
        .cloned()
        .collect();
    out.count(members.len());
    let mut target = db.replace(args[1], Kind::Set)?;
    members
        .iter()
        .try_for_each(|member| db.put(&mut target, member.name(), &[]).map(drop))
}

pub(super) fn count_intersection(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let key_count = at_least(1, args[1], "ERR numkeys should be greater than 0")?;
    let split = args[2..].split_at_checked(key_count);
    let (keys, options) = split.ok_or("ERR Number of keys can't be greater than number of args")?;
    let limit = parse_limit(options)?;
    out.count(
        SetOperation::Intersection
            .members(&read_sets(db, keys)?)
            .len()
            .min(limit),
    );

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
    checked_inputs(
        names
            .iter()
            .map(|name| db.read(name, Kind::Set))
            .collect::<Result<_, _>>()?,
    )
}

/// Rejects inputs that would occupy the region's thread for many seconds, such as one large set named many times.
pub(super) fn checked_inputs(sets: Vec<&Collection>) -> Result<Vec<&Collection>, Failure> {
    let is_small = sets.iter().map(|set| set.len()).sum::<usize>() <= COMBINED_MEMBERS_MAX;
    is_small
        .then_some(sets)
        .ok_or("ERR the sets of one command may have at most 20,000,000 members together".into())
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
