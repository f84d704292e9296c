//! Verifies a snapshot while it is written. One that fails never gets its last chunk, so neither this leader nor a later
//! one deletes the log before it.

use super::restore::Restore;
use super::{ConstructorKind, Instance, guarded};
use crate::snapshot::{Content, StreamWriter};
use crate::{Snapshot, StateMachine};
use bytes::Bytes;
use raftline_applications::application::{Chunk, Fault};
use raftline_applications::limits::CHUNK_BYTES;
use std::io::{self, BufWriter, Write};

/// A writer that also passes its bytes to a trial restore.
struct Tee<'a, M> {
    writer: &'a mut dyn Write,
    restore: &'a Restore<M>,
}

/// Writes and verifies a snapshot. `create` returns the machine for a trial restore.
pub(super) fn write_verified<M: StateMachine>(
    snapshot: Snapshot,
    kind: ConstructorKind,
    create: impl FnOnce() -> io::Result<Instance<M>>,
    writer: &mut dyn Write,
) -> Result<(), Fault> {
    match snapshot.content {
        Content::Bytes { bytes, decode } => {
            let verified = if snapshot.has_trial_restore || kind == ConstructorKind::Default {
                guarded(|| create()?.machine.restore(&mut bytes.as_slice()))
            } else {
                guarded(|| decode(&bytes))
            };
            verified.map_err(unrestorable)?;

            guarded(|| writer.write_all(&bytes))
        }
        Content::Stream(write) if snapshot.has_trial_restore => {
            let restore = guarded(|| Restore::start(create()?)).map_err(unrestorable)?;
            write_and_restore(write, restore, writer)
        }
        Content::Stream(write) => guarded(|| write(writer)),
    }
}

fn write_and_restore<M: StateMachine>(
    write: StreamWriter,
    restore: Restore<M>,
    writer: &mut dyn Write,
) -> Result<(), Fault> {
    let written = guarded(|| {
        let tee = Tee {
            writer,
            restore: &restore,
        };
        let mut buffered = BufWriter::with_capacity(CHUNK_BYTES, tee);

        write(&mut buffered)?;
        buffered.flush()
    });

    if written.is_ok() {
        restore.feed(Chunk {
            bytes: Bytes::new(),
            is_last: true,
        });
    }

    // A cancelled restore is awaited too, because its machine may use the data directory.
    let restored = restore.finish();
    written?;

    restored.map(drop).map_err(unrestorable)
}

fn unrestorable(fault: Fault) -> Fault {
    let (Fault::Error(why) | Fault::Panic(why)) = fault;

    Fault::Error(format!(
        "the snapshot cannot be restored ({why}). Correct `snapshot` or `restore`, and check them with \
         `MachineTest`"
    ))
}

impl<M: StateMachine> Write for Tee<'_, M> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.writer.write(bytes)?;
        self.restore.feed(Chunk {
            bytes: Bytes::copy_from_slice(&bytes[..count]),
            is_last: false,
        });

        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}
