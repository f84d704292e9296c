//! Runs the commands that a script calls. A script need not declare its keys, so each call repeats the checks that a
//! broker and [`Region::execute`] make for a client's command.

use super::Access::Read;
use super::arguments::is;
use super::streams::ReadArguments;
use super::{CommandCall, CommandSpec, Done, KeySpec, SELECT, extension, find, find_in};
use crate::redis::Region;
use crate::redis::database::Failure;
use crate::redis::limits::{INSTRUCTIONS_PER_UNIT, REPLY_BYTES_MAX};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use raftline_proto::redis::Commands;
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_proto::resp::script::{ScriptCall, ScriptHost, ScriptStop};
use raftline_proto::resp::slots::slot_of;

/// A region while it runs a script.
pub(super) struct RegionHost<'a> {
    region: &'a mut Region,
    request: &'a Commands,
    is_read_only: bool,
    /// The slot of the script's keys in a sharded table.
    slot: Option<u16>,
    /// The limit that has stopped the script.
    failure: Option<Failure>,
}

/// The commands that a connection's broker answers outside scripts.
const CONNECTION_COMMANDS: &[CommandSpec] = &[
    extension("echo", 2, Read, KeySpec::None, echo),
    extension("ping", -1, Read, KeySpec::None, echo),
    SELECT,
    extension("time", 1, Read, KeySpec::None, time),
];

const FORBIDDEN: &[&str] = &[
    "auth",
    "client",
    "cluster",
    "command",
    "config",
    "discard",
    "exec",
    "function",
    "hello",
    "info",
    "multi",
    "psubscribe",
    "punsubscribe",
    "quit",
    "reset",
    "role",
    "ssubscribe",
    "subscribe",
    "sunsubscribe",
    "unsubscribe",
    "unwatch",
    "wait",
    "waitaof",
    "watch",
];

const NOT_ALLOWED: Failure = Failure::fixed("ERR This Redis command is not allowed from script");

/// The work of converting a command and its reply, apart from their size.
const CALL_UNITS: usize = 20;

impl<'a> RegionHost<'a> {
    pub fn new(region: &'a mut Region, request: &'a Commands, script: &ScriptCall<'_>) -> Self {
        let slot = script.keys.first().map(|key| slot_of(key));
        Self {
            region,
            request,
            is_read_only: script.is_read_only,
            slot,
            failure: None,
        }
    }

    /// Returns the error for a script that was stopped.
    pub fn into_failure(self, stop: ScriptStop) -> Failure {
        let text = match (stop, self.failure) {
            (ScriptStop::Memory, _) => {
                "ERR the script was stopped without effect, because it needed more than 64 MiB of \
                 memory. Process fewer elements per call"
            }
            (ScriptStop::Host, Some(Failure::TooMuchWork) | None) => {
                "ERR the script was stopped without effect, because it exceeded the limit of work, \
                 about 200 million instructions. Look for an endless loop, or process fewer elements per call"
            }
            (ScriptStop::Host, Some(failure)) => return failure,
        };

        Failure::Limit(text.into())
    }

    fn stop(&mut self, failure: Failure) -> ScriptStop {
        self.failure.get_or_insert(failure);
        ScriptStop::Host
    }

    fn run(&mut self, args: &[&[u8]], out: &mut ReplyWriter) -> Done {
        let work = &self.region.db.work;
        work.add_bytes(args.iter().map(|argument| argument.len()).sum());
        work.spend(CALL_UNITS)?;

        let command = look_up(args)?;
        self.authorize(command, args)?;
        self.prepare_keys(command, args)?;

        self.region.run_nested(self.request, (command, args), out)
    }

    fn authorize(&mut self, command: &CommandSpec, args: &[&[u8]]) -> Done {
        if !command.accepts(args.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }

        if command.reads_streams() && ReadArguments::parse(args)?.block.is_some() {
            return Err(format!(
                "ERR {} command is not allowed with BLOCK option from scripts",
                command.name
            )
            .into());
        }

        if command.access_for(args) == Read {
            return Ok(());
        }

        if self.is_read_only {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }

        if !self.request.scripts_may_write {
            self.region.has_denied_write = true;
            let text = format!(
                "NOPERM the script's caller may not run '{}', which needs the write permission on the table",
                command.name
            );
            return Err(text.into());
        }

        Ok(())
    }

    /// Checks the slots of a command's keys, and deletes the keys that have expired.
    fn prepare_keys(&mut self, command: &CommandSpec, args: &[&[u8]]) -> Done {
        let is_sharded = self.region.db.is_sharded;

        if command.concerns_all_keys() {
            if is_sharded {
                return Err("ERR a script cannot run a command that covers all keys of a sharded table. Run it outside the script".into());
            }

            let expired = self.region.expired_keys().cloned().collect();
            if !self.region.expire(expired) {
                let text = "TRYAGAIN the script had no effect, because expired keys must be deleted first. Try again";
                return Err(Failure::Limit(text.into()));
            }
        }

        for key in command.keys(args) {
            if is_sharded {
                self.check_slot(slot_of(key))?;
            }

            self.region.db.expire_if_due(key)?;
        }

        Ok(())
    }

    fn check_slot(&mut self, slot: u16) -> Done {
        if *self.slot.get_or_insert(slot) != slot {
            return Err(
                "ERR Script attempted to access keys that do not hash to the same slot".into(),
            );
        }

        if !self.region.db.store.owned().contains(&slot) {
            return Err("ERR Script attempted to access a non local key in a cluster node. Pass the key in KEYS".into());
        }

        Ok(())
    }
}

impl ScriptHost for RegionHost<'_> {
    fn call(&mut self, command: &[&[u8]], protocol: Protocol) -> Result<Vec<u8>, ScriptStop> {
        let mut out = ReplyWriter::bounded(protocol, REPLY_BYTES_MAX);

        match self.run(command, &mut out) {
            Ok(()) if out.has_overflowed() => return Err(ScriptStop::Memory),
            Ok(()) => {}
            Err(failure) if failure.is_fatal() => return Err(self.stop(failure)),
            Err(failure) => out.error(failure.text()),
        }

        Ok(out.into_bytes())
    }

    fn allows(&self, args: &[&[u8]]) -> Option<bool> {
        let command = look_up(args).ok()?;
        Some(self.request.scripts_may_write || command.access_for(args) == Read)
    }

    fn forbid_writes(&mut self) {
        self.is_read_only = true;
    }

    fn spend(&mut self, instructions: usize) -> Result<(), ScriptStop> {
        let units = instructions
            .min(u32::MAX as usize)
            .div_ceil(INSTRUCTIONS_PER_UNIT);
        self.region
            .db
            .work
            .spend(units)
            .map_err(|exceeded| self.stop(exceeded.into()))
    }
}

fn look_up(args: &[&[u8]]) -> Result<&'static CommandSpec, Failure> {
    let name = args.first().copied().unwrap_or_default();

    match find(name).or_else(|| find_in(CONNECTION_COMMANDS, name)) {
        Some(command) if command.is_scripting() => Err(NOT_ALLOWED),
        Some(command) => Ok(command),
        None if FORBIDDEN.iter().any(|forbidden| is(name, forbidden)) => Err(NOT_ALLOWED),
        None => Err("ERR Unknown Redis command called from script".into()),
    }
}

fn echo(CommandCall { args, out, .. }: CommandCall<'_>) -> Done {
    match args.get(1) {
        Some(text) => out.bulk(text),
        None => out.status("PONG"),
    }

    Ok(())
}

fn time(CommandCall { db, out, .. }: CommandCall<'_>) -> Done {
    let seconds = db.now / 1000;
    let microseconds = db.now % 1000 * 1000;

    out.strings([seconds, microseconds].iter().map(i64::to_string));
    Ok(())
}
