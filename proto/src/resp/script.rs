//! The interface between a Redis table, which is pure, and the interpreter that runs its scripts.

use super::reply::{Protocol, ReplyWriter};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;

/// The SHA-1 of a script's text, as lower-case hex digits.
pub type ScriptDigest = [u8; 40];

/// One run of a script.
#[derive(Clone, Copy, Debug)]
pub struct ScriptCall<'a> {
    pub digest: &'a ScriptDigest,
    pub text: &'a [u8],
    pub keys: &'a [&'a [u8]],
    pub arguments: &'a [&'a [u8]],
    /// Whether the client sent `EVAL_RO` or `EVALSHA_RO`.
    pub is_read_only: bool,
    /// The seed of `math.random`.
    pub seed: u64,
}

/// The reason why a script was stopped. The script cannot catch it, and all its changes are undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptStop {
    /// A method of the [`ScriptHost`] returned this. The host knows the cause.
    Host,
    /// The script needed more than [`SCRIPT_MEMORY_BYTES_MAX`].
    Memory,
}

/// The most memory of one interpreter.
pub const SCRIPT_MEMORY_BYTES_MAX: usize = 64 << 20;

/// The size limit of a script's text.
pub const SCRIPT_BYTES_MAX: usize = 1 << 20;

/// The services of a table for a running script.
pub trait ScriptHost {
    /// Runs a command, and returns its encoded reply, which may be an error.
    ///
    /// # Errors
    /// Fails if the script has exceeded a limit.
    fn call(&mut self, command: &[&[u8]], protocol: Protocol) -> Result<Vec<u8>, ScriptStop>;

    /// Returns whether the script's caller may run a command, or `None` if there is no such command.
    fn allows(&self, command: &[&[u8]]) -> Option<bool>;

    /// Makes all further writes fail, because the script has the flag `no-writes`.
    fn forbid_writes(&mut self);

    /// Counts the interpreter's instructions, or other work that takes as long.
    ///
    /// # Errors
    /// Fails if the script has used up its work.
    fn spend(&mut self, instructions: usize) -> Result<(), ScriptStop>;
}

/// The interpreter of one region. No script can change the behaviour of a later one.
pub trait ScriptEngine: Debug + Send {
    fn digest(&self, text: &[u8]) -> ScriptDigest;

    /// Returns the size of the interpreter's heap, which includes the compiled scripts.
    fn memory_bytes(&self) -> usize;

    /// Checks the syntax and the flags of a script.
    ///
    /// # Errors
    /// Returns the text of the error reply.
    fn check(&mut self, text: &[u8]) -> Result<(), String>;

    /// Runs a script, and writes its result or its error to `out` as one reply.
    ///
    /// # Errors
    /// Fails if the script has exceeded a limit. The caller then discards the reply.
    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        host: &mut dyn ScriptHost,
        out: &mut ReplyWriter,
    ) -> Result<(), ScriptStop>;
}
