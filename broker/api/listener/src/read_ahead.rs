//! Bounds the request data that HTTP/2 buffers for gRPC handlers that are not reading.
//!
//! HTTP/2 flow control alone lets every connection buffer a whole connection window. So each connection counts the
//! bytes that it has read and that no handler has consumed, reserves them from a shared memory budget, and stops
//! reading its socket when that budget is empty.

use crate::limits::READ_AHEAD_STEP_BYTES;
use bytes::Bytes;
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One connection's count of the bytes that were read from the socket but not yet consumed by a request handler.
pub struct ReadAhead {
    /// The read-ahead memory budget that all connections share. Each permit stands for [`READ_AHEAD_STEP_BYTES`].
    budget: Arc<Semaphore>,
    state: Mutex<Backlog>,
}

#[derive(Default)]
struct Backlog {
    /// An estimate of the received bytes that no handler has consumed. It also counts HTTP/2 overhead, which handlers
    /// never consume. To keep that error from growing, it is reset whenever all handlers are waiting for data.
    bytes: usize,
    /// The number of request bodies whose handlers are busy instead of waiting for data. Unread data can accumulate
    /// only for these bodies.
    busy_bodies: usize,
    steps: Vec<OwnedSemaphorePermit>,
    paused: Option<Waker>,
}

impl ReadAhead {
    pub(crate) fn new(budget: Arc<Semaphore>) -> Arc<Self> {
        Arc::new(Self {
            budget,
            state: Mutex::default(),
        })
    }

    /// Returns `Ready` when the socket may be read.
    pub(crate) fn poll_capacity(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        while state.busy_bodies > 0 && state.steps.len() < state.bytes / READ_AHEAD_STEP_BYTES {
            let Ok(step) = Arc::clone(&self.budget).try_acquire_owned() else {
                state.paused = Some(context.waker().clone());
                return Poll::Pending;
            };
            state.steps.push(step);
        }
        Poll::Ready(())
    }

    /// Records bytes that were read from the socket.
    pub(crate) fn received(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.bytes = state.bytes.saturating_add(bytes);
    }

    /// Wraps the body of a request on this connection, so that its consumption is counted.
    pub fn track<B>(self: Arc<Self>, body: B) -> TrackedBody<B> {
        self.state.lock().busy_bodies += 1;
        TrackedBody {
            body,
            account: self,
            held_bytes: Some(0),
        }
    }
}

/// A request body that reports to its connection's [`ReadAhead`].
pub struct TrackedBody<B> {
    body: B,
    account: Arc<ReadAhead>,
    /// The size of the last chunk, which the handler holds until it asks for the next. `None` while the handler waits for data.
    held_bytes: Option<usize>,
}

impl<B> TrackedBody<B> {
    fn hold(&mut self, bytes: Option<usize>) {
        let before = std::mem::replace(&mut self.held_bytes, bytes);
        if before.is_none() && bytes.is_none() {
            return;
        }

        let mut state = self.account.state.lock();
        state.busy_bodies =
            state.busy_bodies + usize::from(bytes.is_some()) - usize::from(before.is_some());
        state.bytes = if state.busy_bodies == 0 {
            0
        } else {
            state.bytes.saturating_sub(before.unwrap_or(0))
        };

        let needed = state.bytes / READ_AHEAD_STEP_BYTES;
        state.steps.truncate(needed);
        if let Some(reader) = state.paused.take() {
            reader.wake();
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        self.hold(match &polled {
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().map(Bytes::len),
            Poll::Ready(_) | Poll::Pending => None,
        });
        polled
    }
}

impl<B> Drop for TrackedBody<B> {
    fn drop(&mut self) {
        self.hold(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt, Full};

    fn has_room(account: &ReadAhead) -> bool {
        account
            .poll_capacity(&Context::from_waker(Waker::noop()))
            .is_ready()
    }

    #[tokio::test]
    async fn a_connection_pauses_while_its_backlog_exceeds_the_budget() {
        let budget = Arc::new(Semaphore::new(2));
        let [first, second] = [(); 2].map(|()| ReadAhead::new(Arc::clone(&budget)));
        let data = || Full::new(Bytes::from(vec![0; 3 * READ_AHEAD_STEP_BYTES]));
        let mut body = Arc::clone(&first).track(data());
        let _other = Arc::clone(&second).track(data());

        first.received(3 * READ_AHEAD_STEP_BYTES);
        second.received(READ_AHEAD_STEP_BYTES - 1);
        assert!(!has_room(&first));
        assert!(has_room(&second), "the first step is free");
        assert!(body.frame().await.is_some());
        assert!(!has_room(&first), "the handler still holds the chunk");
        assert!(body.frame().await.is_none());
        assert!(has_room(&first));
        assert_eq!(budget.available_permits(), 2);
    }

    #[test]
    fn a_connection_without_busy_requests_never_pauses() {
        let account = ReadAhead::new(Arc::new(Semaphore::new(0)));
        account.received(usize::MAX);
        assert!(has_room(&account));
    }
}
