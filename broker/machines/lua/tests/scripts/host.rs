//! A host whose command `reply` returns its argument as the encoded reply. `count` counts its arguments, `stop` stops the
//! script, `set` is a write, and `echo` returns its arguments.

use raftline_lua::{LuaEngine, digest};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_proto::resp::script::{ScriptCall, ScriptEngine, ScriptHost, ScriptStop};

pub struct Session {
    pub engine: LuaEngine,
    pub protocol: Protocol,
    pub is_read_only: bool,
    pub seed: u64,
    /// The instructions that each script may use.
    pub budget: usize,
}

impl Session {
    pub fn new() -> Self {
        Self {
            engine: LuaEngine::default(),
            protocol: Protocol::Resp2,
            is_read_only: false,
            seed: 1,
            budget: 200_000_000,
        }
    }

    /// Returns the encoded reply, with spaces for line ends and `SHA` for the script's digest.
    pub fn run(&mut self, script: &str) -> Result<String, ScriptStop> {
        let digest = digest(script.as_bytes());
        let call = ScriptCall {
            digest: &digest,
            text: script.as_bytes(),
            keys: &[b"key"],
            arguments: &[b"argument"],
            is_read_only: self.is_read_only,
            seed: self.seed,
        };
        let mut host = Host {
            budget: self.budget,
            may_write: true,
        };
        let mut out = ReplyWriter::new(self.protocol);
        self.engine.run(&call, &mut host, &mut out)?;

        let reply = String::from_utf8_lossy(&out.into_bytes()).replace("\r\n", " ");
        Ok(reply
            .trim_end()
            .replace(&*String::from_utf8_lossy(&digest), "SHA"))
    }

    #[track_caller]
    pub fn expect(&mut self, script: &str, reply: &str) {
        assert_eq!(self.run(script).as_deref(), Ok(reply), "{script}");
    }

    #[track_caller]
    pub fn expect_error(&mut self, script: &str, part: &str) {
        let reply = self.run(script).expect(script);
        assert!(
            reply.starts_with('-') && reply.contains(part),
            "{script}: {reply}"
        );
    }
}

struct Host {
    budget: usize,
    may_write: bool,
}

impl ScriptHost for Host {
    fn call(&mut self, command: &[&[u8]], protocol: Protocol) -> Result<Vec<u8>, ScriptStop> {
        let mut out = ReplyWriter::new(protocol);
        match command {
            [b"reply", encoded] => out.raw(encoded),
            [b"echo", words @ ..] => out.strings(words.iter()),
            [b"count", words @ ..] => out.count(words.len()),
            [b"stop"] => return Err(ScriptStop::Host),
            [b"set"] if self.may_write => out.ok(),
            _ => out.error("DENIED by the host"),
        }

        Ok(out.into_bytes())
    }

    fn allows(&self, command: &[&[u8]]) -> Option<bool> {
        (command[0] == b"set").then_some(command.len() == 1)
    }

    fn forbid_writes(&mut self) {
        self.may_write = false;
    }

    fn spend(&mut self, instructions: usize) -> Result<(), ScriptStop> {
        self.budget = self
            .budget
            .checked_sub(instructions)
            .ok_or(ScriptStop::Host)?;
        Ok(())
    }
}
