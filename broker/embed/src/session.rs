//! A node's side of its session with one group: the numbers by which replicas recognise repeated commands.

use crate::window::Windows;
use parking_lot::Mutex;
use raftline_applications::messages::SessionId;
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Session {
    state: Mutex<SessionState>,
    /// A lock that lets only one proposal at a time open the session.
    pub opening: tokio::sync::Mutex<()>,
    pub windows: Windows,
}

#[derive(Default)]
struct SessionState {
    id: Option<SessionId>,
    next_sequence: u64,
    /// The sequences of the commands that may be sent again.
    unfinished: BTreeSet<u64>,
}

impl Session {
    pub fn id(&self) -> Option<SessionId> {
        self.state.lock().id
    }

    pub fn opened(&self, id: SessionId) {
        self.state.lock().id = Some(id);
    }

    pub fn expired(&self, id: SessionId) {
        self.state.lock().id.take_if(|current| *current == id);
    }

    /// Returns a new sequence. The group keeps its reply, and all later ones, until it is finished.
    pub fn begin(&self) -> u64 {
        let mut state = self.state.lock();
        let sequence = state.next_sequence;

        state.next_sequence += 1;
        state.unfinished.insert(sequence);

        sequence
    }

    pub fn finish(&self, sequence: u64) {
        self.state.lock().unfinished.remove(&sequence);
    }

    /// Returns the lowest sequence that may be sent again.
    pub fn floor(&self) -> u64 {
        let state = self.state.lock();
        state
            .unfinished
            .first()
            .copied()
            .unwrap_or(state.next_sequence)
    }
}
