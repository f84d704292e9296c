//! Counts a script's work and its memory outside Lua's heap, and remembers why the script was stopped.

use std::time::Duration;

use mlua::{Error, Function, HookTriggers, Lua, Result, Value, VmState};
use raftline_proto::resp::script::{SCRIPT_MEMORY_BYTES_MAX, ScriptHost, ScriptStop};
use rustix::time::{ClockId, clock_gettime};

use crate::limits::{
    BYTES_PER_INSTRUCTION, CPU_CHECK_INTERVAL, HOOK_INSTRUCTIONS, INSTRUCTION_NANOS_MAX,
    REPORT_INSTRUCTIONS, UNREPORTED_INSTRUCTIONS_MAX, VALUE_INSTRUCTIONS,
};
use crate::native::run_state;

/// The work of one run, in instructions.
pub(crate) struct Meter {
    /// Calls [`ScriptHost::spend`]. The hook outlives the host, so it cannot borrow it.
    reporter: Function,
    spent: usize,
    reported: usize,
    /// The value of `spent` when the clock was last read.
    timed: usize,
    next_cpu_check: Duration,
    /// The thread's CPU time at the first check. Short scripts end before it, and save the system call.
    cpu_start: Option<Duration>,
    stop: Option<ScriptStop>,
}

impl Meter {
    pub fn new(reporter: Function) -> Self {
        Self {
            reporter,
            spent: 0,
            reported: 0,
            timed: 0,
            next_cpu_check: read_clock(ClockId::Monotonic) + CPU_CHECK_INTERVAL,
            cpu_start: None,
            stop: None,
        }
    }

    /// Reports the remaining work, or returns the cause of a stop.
    pub fn finish(self, host: &mut dyn ScriptHost) -> std::result::Result<(), ScriptStop> {
        match self.stop {
            Some(cause) => Err(cause),
            None => host.spend(self.spent - self.reported),
        }
    }

    /// Charges for work that no hook can count: `..` and `<` on large strings, hash collisions, and garbage collection.
    fn charge_cpu_time(&mut self) {
        self.timed = self.spent;
        let now = read_clock(ClockId::Monotonic);
        if now < self.next_cpu_check {
            return;
        }

        self.next_cpu_check = now + CPU_CHECK_INTERVAL;
        let cpu_time = read_clock(ClockId::ThreadCPUTime);
        let used = cpu_time.saturating_sub(*self.cpu_start.get_or_insert(cpu_time));
        let instructions = usize::try_from(used.as_nanos() / INSTRUCTION_NANOS_MAX);
        self.spent = self.spent.max(instructions.unwrap_or(usize::MAX));
    }
}

/// A string under construction, which counts toward the limits of work and memory.
pub(crate) struct Buffer<'a> {
    lua: &'a Lua,
    bytes: Vec<u8>,
}

impl<'a> Buffer<'a> {
    pub fn new(lua: &'a Lua) -> Self {
        Self {
            lua,
            bytes: Vec::new(),
        }
    }

    pub fn position(&self) -> usize {
        self.bytes.len()
    }

    pub fn put(&mut self, bytes: &[u8]) -> Result<()> {
        let length = self.bytes.len() + bytes.len();
        if length > self.bytes.capacity() {
            reserve(self.lua, length)?;
        }

        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub fn finish(self) -> Result<Value> {
        string(self.lua, &self.bytes)
    }
}

/// Counts the instructions of all Lua code. Coroutines inherit the hook.
pub(crate) fn install_hook(lua: &Lua) -> Result<()> {
    let triggers = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
    lua.set_global_hook(triggers, |lua, _| {
        spend(lua, HOOK_INSTRUCTIONS as usize)?;
        Ok(VmState::Continue)
    })
}

/// Counts work. After a stop, every call fails.
pub(crate) fn spend(lua: &Lua, instructions: usize) -> Result<()> {
    let mut meter = run_state::<Meter>(lua)?;
    if meter.stop.is_some() {
        return Err(stop_error());
    }

    meter.spent = meter.spent.saturating_add(instructions);
    if meter.spent - meter.timed >= HOOK_INSTRUCTIONS as usize {
        meter.charge_cpu_time();
    }

    let unreported = meter.spent - meter.reported;
    if unreported < REPORT_INSTRUCTIONS {
        return Ok(());
    }

    let reporter = meter.reporter.clone();
    drop(meter);
    let outcome = reporter.call::<()>(unreported);

    // The call also fails if Lua's stack is full. A later call then reports this work.
    let mut meter = run_state::<Meter>(lua)?;
    if outcome.is_ok() {
        meter.reported += unreported;
    } else if unreported as u128 > UNREPORTED_INSTRUCTIONS_MAX {
        meter.stop.get_or_insert(ScriptStop::Memory);
    }

    meter.stop.map_or(Ok(()), |_| Err(stop_error()))
}

/// Counts the handling of one value that has this many bytes of content.
pub(crate) fn spend_value(lua: &Lua, bytes: usize) -> Result<()> {
    spend(lua, VALUE_INSTRUCTIONS + bytes / BYTES_PER_INSTRUCTION)
}

/// Counts the work of filling a buffer outside Lua's heap. Stops the script if both together would exceed the memory limit.
pub(crate) fn reserve(lua: &Lua, bytes: usize) -> Result<()> {
    if bytes > SCRIPT_MEMORY_BYTES_MAX.saturating_sub(lua.used_memory()) {
        return Err(stop(lua, ScriptStop::Memory));
    }

    spend_value(lua, bytes)
}

/// Creates a Lua string, and counts the work.
pub(crate) fn string(lua: &Lua, bytes: &[u8]) -> Result<Value> {
    spend_value(lua, bytes.len())?;
    lua.create_string(bytes).map(Value::String)
}

/// Stops the script, and returns the error that unwinds it.
pub(crate) fn stop(lua: &Lua, cause: ScriptStop) -> Error {
    if let Some(mut meter) = lua.app_data_mut::<Meter>() {
        meter.stop.get_or_insert(cause);
    }

    stop_error()
}

fn stop_error() -> Error {
    Error::runtime("the script was stopped")
}

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}
