//! Calls the methods of a [`PersistentMachine`], and protects its checkpoints with a checksum.

use crate::PersistentMachine;
use std::io;

/// The methods that only some machines have.
pub(crate) struct Persistence<M> {
    commit: fn(&mut M, &[u8]) -> io::Result<()>,
    checkpoint: fn(&M) -> io::Result<Option<Vec<u8>>>,
    pub is_damaged: fn(&M) -> bool,
}

impl<M: PersistentMachine> Persistence<M> {
    pub const METHODS: Self = Self {
        commit: M::commit,
        checkpoint: M::checkpoint,
        is_damaged: M::is_damaged,
    };
}

impl<M> Persistence<M> {
    pub fn commit(&self, machine: &mut M, mut checkpoint: Vec<u8>) -> io::Result<()> {
        let checksum = crc32fast::hash(&checkpoint);
        checkpoint.extend_from_slice(&checksum.to_be_bytes());

        (self.commit)(machine, &checkpoint)
    }

    pub fn checkpoint(&self, machine: &M) -> io::Result<Option<Vec<u8>>> {
        let Some(stored) = (self.checkpoint)(machine)? else {
            return Ok(None);
        };

        match stored.split_last_chunk() {
            Some((checkpoint, checksum))
                if crc32fast::hash(checkpoint).to_be_bytes() == *checksum =>
            {
                Ok(Some(checkpoint.to_vec()))
            }
            _ => Err(io::Error::other("its checkpoint is corrupt")),
        }
    }
}
