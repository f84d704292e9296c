//! A counter that runs as an application's state machine. Repeating, losing or reordering a command changes its state.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use raftline_applications::application::{Application, Chunk, Counts, Fault, Position};

use crate::marks::Mark;
use crate::random::{Odds, Random};
use crate::trace::mix;

/// The name of the machine, and of its group's topic.
pub const COUNTER: &str = "counter";

/// One replica's counter.
pub struct Counter {
    probe: Arc<Probe>,
    rng: Random,
    /// The remaining chunks of the frozen state.
    chunks: VecDeque<Bytes>,
    /// The step that the next request for a chunk proves, because a replica asks only after its last part has committed.
    awaited_step: Option<Mark>,
    restored: Vec<u8>,
    /// The stored state, if the counter is persistent.
    file: Option<CounterFile>,
}

/// The last commit of a persistent counter: its state, and the checkpoint.
#[derive(Clone, Debug, Default)]
pub struct CounterFile(Arc<Mutex<Option<Commit>>>);

type Commit = (Tally, Vec<u8>);

/// The state of a counter, which is also its reply to every command and query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub count: u64,
    /// A hash of the applied commands and their positions.
    pub digest: u64,
}

/// The simulator's access to the counter inside one process's replica.
#[derive(Default)]
pub struct Probe {
    pub counts: Arc<Counts>,
    reading: Mutex<Reading>,
}

/// The values that a [`Probe`] shows.
#[derive(Default)]
pub struct Reading {
    /// The state, or `None` while the counter is stopped or partly restored.
    pub tally: Option<Tally>,
    /// The latest step of a snapshot or restore, named by the mark of a crash at that step.
    pub step: Option<Mark>,
}

impl Counter {
    #[must_use]
    pub fn new(probe: Arc<Probe>, file: Option<CounterFile>, seed: u64) -> Self {
        *probe.reading() = Reading::default();

        Self {
            probe,
            rng: Random::from_seed(seed),
            chunks: VecDeque::new(),
            awaited_step: None,
            restored: Vec::new(),
            file,
        }
    }

    fn file(&self) -> Option<MutexGuard<'_, Option<Commit>>> {
        let file = self.file.as_ref()?;
        Some(file.0.lock().expect("no holder of this lock panics"))
    }

    fn tally(&self) -> Result<Tally, Fault> {
        let tally = self.probe.reading().tally;
        tally.ok_or_else(|| misuse("the counter has no state"))
    }
}

impl Application for Counter {
    fn start(&mut self) -> Result<(), Fault> {
        if let Some(mut file) = self.file() {
            *file = None;
        }

        self.probe.reading().tally = Some(Tally::default());
        Ok(())
    }

    fn stop(&mut self) {
        *self.probe.reading() = Reading::default();
        self.restored.clear();
        self.end_snapshot();
    }

    fn check(&self, _: &[u8]) -> Result<(), Fault> {
        Ok(())
    }

    fn apply(&mut self, position: Position, command: &[u8]) -> Result<Option<Bytes>, Fault> {
        let tally = self.tally()?.after(position, command);
        self.probe.reading().tally = Some(tally);

        Ok(Some(tally.encode()))
    }

    fn query(&self, _: &[u8]) -> Result<Bytes, Fault> {
        self.tally().map(Tally::encode)
    }

    fn begin_snapshot(&mut self) -> Result<(), Fault> {
        let state = self.tally()?.encode();
        let chunk_bytes = 3 + self.rng.index_through(4);

        self.chunks = state
            .chunks(chunk_bytes)
            .map(Bytes::copy_from_slice)
            .collect();
        self.awaited_step = Some(Mark::CrashAfterFirstPart);
        self.probe.reading().step = Some(Mark::CrashWithStateFrozen);

        Ok(())
    }

    fn next_chunk(&mut self) -> Result<Option<Chunk>, Fault> {
        if let Some(step) = self.awaited_step.take() {
            self.probe.reading().step = Some(step);
        }
        if self.rng.hit(Odds::percent(40)) {
            return Ok(None);
        }

        let bytes = self
            .chunks
            .pop_front()
            .ok_or_else(|| misuse("no state is frozen"))?;
        self.awaited_step = Some(Mark::CrashAfterMiddlePart);

        Ok(Some(Chunk {
            bytes,
            is_last: self.chunks.is_empty(),
        }))
    }

    fn end_snapshot(&mut self) {
        self.chunks.clear();
        self.awaited_step = None;
    }

    fn restore(&mut self, chunk: Chunk) -> Result<(), Fault> {
        let mut reading = self.probe.reading();
        if self.restored.is_empty() && reading.tally.take() != Some(Tally::default()) {
            return Err(misuse("a restore began outside the initial state"));
        }

        self.restored.extend_from_slice(&chunk.bytes);
        reading.step = Some(Mark::CrashDuringRestore);

        if chunk.is_last {
            let tally = Tally::decode(&self.restored)
                .ok_or_else(|| misuse("a chunk is missing or repeated"))?;
            reading.tally = Some(tally);
            reading.step = Some(Mark::CrashAfterRewind);
        }

        Ok(())
    }

    fn is_persistent(&self) -> bool {
        self.file.is_some()
    }

    fn resume(&mut self) -> Result<Option<Vec<u8>>, Fault> {
        let (tally, checkpoint) = self.file().and_then(|file| file.clone()).unzip();
        self.probe.reading().tally = tally;

        Ok(checkpoint)
    }

    fn commit(&mut self, checkpoint: Vec<u8>) -> Result<(), Fault> {
        let mut file = self
            .file()
            .ok_or_else(|| misuse("the counter has no file"))?;
        *file = Some((self.tally()?, checkpoint));

        Ok(())
    }
}

impl Tally {
    /// Returns the state after one more command.
    #[must_use]
    pub fn after(self, position: Position, command: &[u8]) -> Self {
        let numbers = [
            position.offset.0,
            position.term.0,
            position.time.0.cast_unsigned(),
        ];
        let inputs = command.iter().copied().map(u64::from).chain(numbers);

        Self {
            count: self.count + 1,
            digest: inputs.fold(self.digest, |digest, input| mix(digest ^ input)),
        }
    }

    #[must_use]
    pub fn encode(self) -> Bytes {
        [self.count.to_be_bytes(), self.digest.to_be_bytes()]
            .concat()
            .into()
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (count, digest) = bytes.split_first_chunk::<8>()?;

        Some(Self {
            count: u64::from_be_bytes(*count),
            digest: u64::from_be_bytes(digest.try_into().ok()?),
        })
    }
}

impl Probe {
    pub fn reading(&self) -> MutexGuard<'_, Reading> {
        self.reading.lock().expect("no holder of this lock panics")
    }
}

/// Returns the fault for a call that breaks the contract of [`Application`]. It stops the replica, which fails the run.
fn misuse(what: &str) -> Fault {
    Fault::Panic(what.to_owned())
}
