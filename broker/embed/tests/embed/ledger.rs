//! A non-idempotent state machine whose faults a test can switch on for one node.

use raftline_embed::{EntryInfo, Snapshot, StateMachine};
use raftline_wait::eventually;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Appends each command to a byte string, and replies with the number of commands so far.
#[derive(Default)]
pub struct Ledger {
    count: u64,
    bytes: Vec<u8>,
    faults: Arc<Faults>,
}

#[derive(Default)]
pub struct Faults {
    pub apply_blocks: Switch,
    pub apply_panics: Switch,
    pub query_blocks: Switch,
    pub snapshot_blocks: Switch,
    pub snapshot_fails: Switch,
    pub restore_fails: Switch,
    pub snapshots: AtomicU64,
    pub restores: AtomicU64,
}

#[derive(Default)]
pub struct Switch(AtomicBool);

impl Switch {
    pub fn set(&self, is_on: bool) {
        self.0.store(is_on, Ordering::SeqCst);
    }

    fn is_on(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    fn block(&self) {
        eventually("the machine is released", || !self.is_on());
    }

    fn fail(&self) -> io::Result<()> {
        if self.is_on() {
            Err(io::Error::other("switched on"))
        } else {
            Ok(())
        }
    }
}

impl Ledger {
    pub fn new(faults: Arc<Faults>) -> Self {
        Self {
            faults,
            ..Self::default()
        }
    }
}

impl StateMachine for Ledger {
    const NAME: &'static str = "ledger";

    type Command = String;
    type Reply = u64;
    /// The length of a prefix. The query panics if the ledger is shorter.
    type Query = usize;
    type Answer = (u64, String);

    fn apply(&mut self, _: EntryInfo, text: String) -> u64 {
        self.faults.apply_blocks.block();
        assert!(!self.faults.apply_panics.is_on(), "cannot apply {text}");

        self.bytes.extend_from_slice(text.as_bytes());
        self.count += 1;
        self.count
    }

    fn query(&self, length: usize) -> (u64, String) {
        self.faults.query_blocks.block();

        (
            self.count,
            String::from_utf8_lossy(&self.bytes[..length]).into(),
        )
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        let frozen = [&self.count.to_be_bytes(), &self.bytes[..]].concat();
        let faults = Arc::clone(&self.faults);
        faults.snapshots.fetch_add(1, Ordering::SeqCst);

        Ok(Snapshot::stream(move |writer| {
            writer.write_all(&frozen)?;
            faults.snapshot_blocks.block();
            faults.snapshot_fails.fail()
        }))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.faults.restore_fails.fail()?;

        let mut count = [0; 8];
        snapshot.read_exact(&mut count)?;
        snapshot.read_to_end(&mut self.bytes)?;
        self.count = u64::from_be_bytes(count);

        self.faults.restores.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

/// A second type of machine, which replies with as many bytes as a command asks for.
#[derive(Default)]
pub struct Padding;

impl StateMachine for Padding {
    const NAME: &'static str = "padding";

    type Command = usize;
    type Reply = String;
    type Query = usize;
    type Answer = String;

    fn apply(&mut self, _: EntryInfo, length: usize) -> String {
        self.query(length)
    }

    fn query(&self, length: usize) -> String {
        " ".repeat(length)
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        Snapshot::decode(snapshot)
    }
}
