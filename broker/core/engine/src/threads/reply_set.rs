//! Collects the shards' responses to the parts of one client request, so that its task is woken only once.

use super::sinks::Permits;
use parking_lot::Mutex;
use raftline_executor::payload::OutReply;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The response to each part of a request. A part has none if it was not submitted, or if the process is stopping.
pub type Replies = Vec<Option<OutReply>>;

/// The responses so far. Each submitted part holds a reference, and dropping the last one delivers the responses.
#[derive(Debug)]
pub struct ReplySet {
    replies: Mutex<Replies>,
    sender: Option<oneshot::Sender<Replies>>,
    permits: Option<Permits>,
}

impl ReplySet {
    /// Creates a set for the parts numbered below `parts`. It holds `permits` until every submitted part has its
    /// response, whether or not the client reads it.
    #[must_use]
    pub fn new(parts: usize, permits: Option<Permits>) -> (Arc<Self>, oneshot::Receiver<Replies>) {
        let (sender, receiver) = oneshot::channel();
        let replies = std::iter::repeat_with(|| None).take(parts).collect();
        let set = Self {
            replies: Mutex::new(replies),
            sender: Some(sender),
            permits,
        };

        (Arc::new(set), receiver)
    }

    pub(super) fn insert(&self, number: usize, reply: OutReply) {
        self.replies.lock()[number] = Some(reply);
    }
}

impl Drop for ReplySet {
    fn drop(&mut self) {
        self.permits = None;
        if let Some(sender) = self.sender.take() {
            drop(sender.send(std::mem::take(self.replies.get_mut())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads::handle::ReplySink;
    use raftline_shard::types::Reply;

    #[test]
    fn responses_and_permits_are_released_when_the_last_part_ends() {
        let permits = Arc::new(());
        let (set, mut receiver) = ReplySet::new(3, Some(permits.clone()));
        let unanswered = ReplySink::Part(Arc::clone(&set), 0);

        ReplySink::Part(set, 2).send(OutReply::Shard(Reply::NoSnapshot));
        assert!(receiver.try_recv().is_err());
        assert_eq!(Arc::strong_count(&permits), 2);

        drop(unanswered);
        assert_eq!(Arc::strong_count(&permits), 1);
        assert!(matches!(
            receiver.try_recv().unwrap()[..],
            [None, None, Some(_)]
        ));
    }
}
