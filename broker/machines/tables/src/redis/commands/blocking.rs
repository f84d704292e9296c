//! The blocking pops. These handlers never wait, which is how the commands behave in a transaction or script.
//! `attempts` adds the waiting.

use super::Access::ReadWrite;
use super::KeySpec::{Found, Two};
use super::arguments::{End, MultiPop};
use super::numbers::parse_float;
use super::{CommandCall, CommandSpec, Done, KeySpec, counted_keys, extension, lists, scores};
use crate::redis::cell::{Cell, Kind};
use crate::redis::database::{Database, Failure};
use crate::redis::waiters::Demand;
use core::time::Duration;
use raftline_proto::resp::reply::ReplyWriter;

pub(super) const COMMANDS: &[CommandSpec] = &[
    extension("blmove", 6, ReadWrite, Two, pop_now),
    extension("blmpop", -5, ReadWrite, COUNTED, pop_now),
    extension("blpop", -3, ReadWrite, BEFORE_TIMEOUT, pop_now),
    extension("brpop", -3, ReadWrite, BEFORE_TIMEOUT, pop_now),
    extension("brpoplpush", 4, ReadWrite, Two, pop_now),
    extension("bzmpop", -5, ReadWrite, COUNTED, pop_now),
    extension("bzpopmax", -3, ReadWrite, BEFORE_TIMEOUT, pop_now),
    extension("bzpopmin", -3, ReadWrite, BEFORE_TIMEOUT, pop_now),
];

const BEFORE_TIMEOUT: KeySpec = Found(|args| [1..args.len() - 1, 0..0]);
const COUNTED: KeySpec = Found(|args| [counted_keys(args, 2), 0..0]);

const SIDES: [&str; 2] = ["left", "right"];

/// The arguments of a blocking pop.
pub(super) struct BlockingPop<'a> {
    /// The keys to pop from, in the order of their priority.
    pub sources: &'a [&'a [u8]],
    pub demand: Demand,
    /// Zero means forever.
    pub timeout: Duration,
    end: End,
    form: PopForm,
}

#[derive(Clone, Copy)]
enum PopForm {
    One,
    Many(usize),
    /// The item is pushed to this end of the command's second key.
    Move(End),
}

impl<'a> BlockingPop<'a> {
    /// Parses one of [`COMMANDS`], whose number of arguments must be right.
    pub fn parse(args: &'a [&'a [u8]]) -> Result<Self, Failure> {
        let name = args[0].to_ascii_lowercase();
        let last = args.len() - 1;

        let (demand, ends) = if name.starts_with(b"bz") {
            (Demand::Member, ["min", "max"])
        } else {
            (Demand::Item, SIDES)
        };

        let (sources, end, form, timeout) = match &name[..] {
            b"blpop" | b"bzpopmin" => (&args[1..last], End::Low, PopForm::One, args[last]),
            b"brpop" | b"bzpopmax" => (&args[1..last], End::High, PopForm::One, args[last]),
            b"brpoplpush" => (&args[1..2], End::High, PopForm::Move(End::Low), args[last]),
            b"blmove" => {
                let from = End::parse(args[3], ends)?;
                let to = End::parse(args[4], ends)?;
                (&args[1..2], from, PopForm::Move(to), args[last])
            }
            _ => {
                let MultiPop { keys, end, count } = MultiPop::parse(&args[1..], ends)?;
                (keys, end, PopForm::Many(count), args[1])
            }
        };

        Ok(Self {
            sources,
            demand,
            timeout: parse_timeout(timeout)?,
            end,
            form,
        })
    }

    /// Pops from a key that exists.
    pub fn pop_from(&self, source: &[u8], call: CommandCall<'_>) -> Done {
        match self.form {
            PopForm::Move(to) => lists::move_between(call, self.end, to),
            PopForm::One => self.pop_one(source, call.db, call.out),
            PopForm::Many(count) => self.pop_many(source, count, call.db, call.out),
        }
    }

    fn pop_one(&self, source: &[u8], db: &mut Database, out: &mut ReplyWriter) -> Done {
        if self.demand.kind() == Kind::List {
            let items = lists::take(db, source, self.end, 1)?;
            out.array(2);
            out.bulk(source);
            out.optional(items.first().map(Cell::payload));
            return Ok(());
        }

        match scores::take(db, source, self.end, 1)?.first() {
            Some(member) => {
                out.array(3);
                out.bulk(source);
                write_member(member, out);
            }
            None => out.null_array(),
        }

        Ok(())
    }

    fn pop_many(
        &self,
        source: &[u8],
        count: usize,
        db: &mut Database,
        out: &mut ReplyWriter,
    ) -> Done {
        out.array(2);
        out.bulk(source);

        if self.demand.kind() == Kind::List {
            let items = lists::take(db, source, self.end, count)?;
            out.strings(items.iter().map(Cell::payload));
            return Ok(());
        }

        let members = scores::take(db, source, self.end, count)?;
        out.array(members.len());
        for member in &members {
            out.array(2);
            write_member(member, out);
        }

        Ok(())
    }
}

fn pop_now(call: CommandCall<'_>) -> Done {
    let pop = BlockingPop::parse(call.args)?;
    let source = pop
        .sources
        .iter()
        .find(|name| call.db.store.key(name).is_some());

    match (source, pop.form) {
        (Some(source), _) => return pop.pop_from(source, call),
        (None, PopForm::Move(_)) => call.out.null(),
        (None, PopForm::One | PopForm::Many(_)) => call.out.null_array(),
    }

    Ok(())
}

fn write_member(member: &Cell, out: &mut ReplyWriter) {
    out.bulk(member.name());
    out.double(member.payload());
}

fn parse_timeout(argument: &[u8]) -> Result<Duration, Failure> {
    let seconds = parse_float(argument).ok_or("ERR timeout is not a float or out of range")?;
    if seconds < 0.0 {
        return Err("ERR timeout is negative".into());
    }

    let timeout = Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|timeout| i64::try_from(timeout.as_millis()).is_ok())
        .ok_or("ERR timeout is out of range")?;

    // A tiny timeout must not be rounded to the one that means forever.
    Ok(if seconds > 0.0 {
        timeout.max(Duration::from_millis(1))
    } else {
        timeout
    })
}
