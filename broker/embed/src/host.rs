//! Calls a user's [`StateMachine`] for the broker, and turns its errors and panics into faults of one replica.

mod abort;
mod chunks;
mod persistence;
mod restore;
mod verification;

pub(crate) use persistence::Persistence;

use crate::directories::{Directories, StateDirectory};
use crate::{Codec, EntryInfo, ReplicaInfo, StateMachine};
use abort::watched;
use bytes::Bytes;
use chunks::{ChunkSource, SnapshotTask};
use raftline_applications::application::{Application, Chunk, Fault, Position};
use raftline_common::untrusted::excerpt;
use raftline_proto::ids::GroupId;
use restore::Restore;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

/// The user's function that creates a machine in its initial state.
pub(crate) type Constructor<M> = Box<dyn Fn(&ReplicaInfo) -> io::Result<M> + Send + Sync>;

/// The origin of a [`Constructor`], which decides whether it may run for a trial restore without being asked to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConstructorKind {
    Default,
    /// The user's closure. Its machines may share a file or a handle, through which a trial restore would set the
    /// running machine back.
    Custom,
}

/// One type of machine, as a node's builder has registered it.
pub(crate) struct Registration<M> {
    pub constructor: Constructor<M>,
    pub kind: ConstructorKind,
    pub persistence: Option<Persistence<M>>,
    pub directories: Arc<Directories>,
}

/// One replica's machine, with its unfinished snapshot or restore.
pub(crate) struct Host<M: StateMachine> {
    registration: Arc<Registration<M>>,
    group: String,
    id: GroupId,
    /// The directory of a persistent machine, from its first use on.
    directory: Option<Arc<StateDirectory>>,
    instance: Option<Instance<M>>,
    snapshot: Option<ChunkSource>,
    /// The thread of the last snapshot, which may outlive a cancellation.
    writer: Option<JoinHandle<()>>,
    restore: Option<Restore<M>>,
}

struct Instance<M> {
    machine: M,
    /// The owner of the machine's directory, which must be dropped after the machine.
    _replica: ReplicaInfo,
}

impl<M> Registration<M> {
    fn create(&self, replica: ReplicaInfo) -> io::Result<Instance<M>> {
        Ok(Instance {
            machine: (self.constructor)(&replica)?,
            _replica: replica,
        })
    }
}

impl<M: StateMachine> Host<M> {
    pub(crate) fn new(registration: Arc<Registration<M>>, group: &str, id: GroupId) -> Self {
        Self {
            registration,
            group: group.to_owned(),
            id,
            directory: None,
            instance: None,
            snapshot: None,
            writer: None,
            restore: None,
        }
    }

    fn machine(&self) -> Result<&M, Fault> {
        Ok(&self.instance.as_ref().ok_or_else(not_started)?.machine)
    }

    /// Returns a function that creates a machine with a temporary directory, on any thread.
    fn creator(&self) -> impl FnOnce() -> io::Result<Instance<M>> + Send + use<M> {
        let registration = Arc::clone(&self.registration);
        let replica = ReplicaInfo::new(&self.group, registration.directories.temporary());

        move || registration.create(replica)
    }

    fn state_directory(&mut self) -> io::Result<Arc<StateDirectory>> {
        let directory = match self.directory.take() {
            Some(directory) => directory,
            None => Arc::new(self.registration.directories.claim(&self.group, self.id)?),
        };

        Ok(Arc::clone(self.directory.insert(directory)))
    }

    /// Creates a persistent machine on the files that its directory holds.
    fn open_persistent(&self, directory: &StateDirectory) -> io::Result<Instance<M>> {
        std::fs::create_dir_all(&directory.path)?;

        self.registration
            .create(ReplicaInfo::at(&self.group, &directory.path))
    }
}

impl<M: StateMachine> Application for Host<M> {
    fn start(&mut self) -> Result<(), Fault> {
        let instance = if self.is_persistent() {
            guarded(|| {
                let directory = self.state_directory()?;
                directory.delete()?;
                self.open_persistent(&directory)
            })
        } else {
            // An earlier version of the program may have registered the machine as persistent.
            drop(
                self.registration
                    .directories
                    .claim(&self.group, self.id)
                    .and_then(|it| it.delete()),
            );
            guarded(self.creator())
        };

        self.instance = Some(instance?);
        Ok(())
    }

    fn stop(&mut self) {
        // Both threads may use the machine's directory.
        self.snapshot = None;
        drop(self.writer.take().map(JoinHandle::join));
        let is_damaged = self.is_damaged() && !self.is_disk_full();
        let parts = (
            self.restore.take().map(Restore::finish),
            self.instance.take(),
        );

        // The machine is gone even if its destructor panics.
        drop(catch_unwind(AssertUnwindSafe(|| drop(parts))));

        // Otherwise a restart before the rebuild would open the files again. The rebuild repeats a failed deletion.
        if is_damaged && let Some(directory) = &self.directory {
            drop(directory.delete());
        }
    }

    fn check(&self, command: &[u8]) -> Result<(), Fault> {
        guarded(|| decode::<M::Command>(command).map(drop))
    }

    fn apply(&mut self, position: Position, command: &[u8]) -> Result<Option<Bytes>, Fault> {
        let machine = &mut self.instance.as_mut().ok_or_else(not_started)?.machine;
        let time = UNIX_EPOCH + Duration::from_millis(position.time.0.max(0).unsigned_abs());
        let entry = EntryInfo::new(position.term.0, position.offset.0, time);

        let apply = || {
            let reply = machine.apply(entry, decode(command)?);
            Ok(reply.encode().ok().map(Bytes::from))
        };
        watched(self.directory.as_ref(), || guarded(apply))
    }

    fn query(&self, query: &[u8]) -> Result<Bytes, Fault> {
        let machine = self.machine()?;
        let ask = || machine.query(decode(query)?).encode().map(Bytes::from);
        let answer = watched(self.directory.as_ref(), || guarded(ask));

        // A query does not change the state. If its panic stopped the replica, one bad query per node would stop the group.
        answer.map_err(|fault| match fault {
            Fault::Error(why) => Fault::Error(why),
            Fault::Panic(why) => Fault::Error(format!("the query panicked: {why}")),
        })
    }

    fn is_writing_snapshot(&self) -> bool {
        self.writer
            .as_ref()
            .is_some_and(|writer| !writer.is_finished())
    }

    fn begin_snapshot(&mut self) -> Result<(), Fault> {
        if self.is_writing_snapshot() {
            return Err(Fault::Error(
                "the stream of a cancelled snapshot has not ended".to_owned(),
            ));
        }

        let machine = self.machine()?;
        let directory = self.directory.clone();
        let snapshot = watched(directory.as_ref(), || guarded(|| machine.snapshot()))?;

        let kind = self.registration.kind;
        let create = self.creator();
        let task: SnapshotTask = Box::new(move |writer: &mut dyn io::Write| {
            watched(directory.as_ref(), || {
                verification::write_verified(snapshot, kind, create, writer)
            })
        });

        let (source, writer) = guarded(|| ChunkSource::new(task))?;
        self.snapshot = Some(source);
        self.writer = Some(writer);

        Ok(())
    }

    fn next_chunk(&mut self) -> Result<Option<Chunk>, Fault> {
        let chunk = self.snapshot.as_mut().ok_or_else(not_started)?.next()?;
        if chunk.as_ref().is_some_and(|chunk| chunk.is_last) {
            self.writer = None;
        }

        Ok(chunk)
    }

    fn end_snapshot(&mut self) {
        self.snapshot = None;
    }

    fn restore(&mut self, chunk: Chunk) -> Result<(), Fault> {
        // A snapshot of one chunk needs no thread.
        if chunk.is_last
            && let Some(instance) = &mut self.instance
        {
            return guarded(|| instance.machine.restore(&mut &chunk.bytes[..]));
        }

        if let Some(instance) = self.instance.take() {
            self.restore = Some(guarded(|| Restore::start(instance))?);
        }

        let is_last = chunk.is_last;
        self.restore.as_ref().ok_or_else(not_started)?.feed(chunk);

        if let Some(restore) = self.restore.take_if(|_| is_last) {
            self.instance = Some(restore.finish()?);
        }

        Ok(())
    }

    fn is_persistent(&self) -> bool {
        self.registration.persistence.is_some()
    }

    fn resume(&mut self) -> Result<Option<Vec<u8>>, Fault> {
        let registration = Arc::clone(&self.registration);
        let persistence = registration.persistence.as_ref().ok_or_else(not_started)?;

        let directory = guarded(|| self.state_directory())?;
        if !directory.path.exists() {
            return Ok(None);
        }

        let open = || {
            let instance = self.open_persistent(&directory)?;
            let checkpoint = persistence.checkpoint(&instance.machine)?;
            if checkpoint.is_some() {
                self.instance = Some(instance);
            }

            Ok(checkpoint)
        };
        watched(Some(&directory), || guarded(open))
    }

    fn commit(&mut self, checkpoint: Vec<u8>) -> Result<(), Fault> {
        let (Some(persistence), Some(instance)) =
            (&self.registration.persistence, &mut self.instance)
        else {
            return Err(not_started());
        };

        let commit = || persistence.commit(&mut instance.machine, checkpoint);
        watched(self.directory.as_ref(), || guarded(commit))
    }

    fn is_damaged(&self) -> bool {
        let (Some(persistence), Some(instance)) = (&self.registration.persistence, &self.instance)
        else {
            return false;
        };

        guarded(|| Ok((persistence.is_damaged)(&instance.machine))).unwrap_or(true)
    }

    fn is_disk_full(&self) -> bool {
        self.directory
            .as_ref()
            .is_some_and(|directory| directory.is_disk_full())
    }
}

impl<M: StateMachine> Drop for Host<M> {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs the user's code. The text of a fault is escaped, because it may quote a command.
pub(crate) fn guarded<T>(code: impl FnOnce() -> io::Result<T>) -> Result<T, Fault> {
    match catch_unwind(AssertUnwindSafe(code)) {
        Ok(result) => result.map_err(|error| Fault::Error(excerpt(&error.to_string()))),
        Err(panic) => {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let text = formatted.or_else(|| panic.downcast_ref::<&str>().copied());

            Err(Fault::Panic(excerpt(text.unwrap_or("no message"))))
        }
    }
}

fn decode<T: Codec>(bytes: &[u8]) -> io::Result<T> {
    T::decode(bytes).map_err(|error| {
        io::Error::other(format!(
            "it cannot be decoded ({error}), so another node may run a different program"
        ))
    })
}

fn not_started() -> Fault {
    Fault::Error("the machine is not running".to_owned())
}
