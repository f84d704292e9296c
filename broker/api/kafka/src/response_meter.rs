//! Reserves memory for a response while its handler builds it, and stops the handler if that fails.

use crate::limits::{RESPONSE_BUILD_FACTOR, RESPONSE_BYTES_MAX};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_services::admission::response_memory::{Exhausted, ResponseAccount, ResponseMemory};
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

/// The memory of the response that a connection is building. A connection builds one at a time.
pub(crate) struct ResponseMeter {
    pub(crate) account: Arc<ResponseAccount>,
    state: Mutex<MeterState>,
}

/// What a request does if its response needs more memory than is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnShortage {
    /// The request drops its response, waits for the memory and runs again. Running twice must be harmless.
    Retries,
    /// The request has effects, so its response overdraws the budget, up to a limit.
    Overdraws,
}

/// The reason why a response could not be completed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shortage {
    /// The request should reserve this many bytes and run again.
    Retry(usize),
    Exhausted,
    TooLarge,
}

struct MeterState {
    memory: ResponseMemory,
    on_shortage: OnShortage,
    /// The encoded size of the response so far.
    encoded_bytes: usize,
    record_bytes: usize,
    shortage: Option<Shortage>,
}

impl ResponseMeter {
    pub(crate) fn new(account: Arc<ResponseAccount>) -> Self {
        let state = Mutex::new(MeterState::new(account.empty(), OnShortage::Overdraws));
        Self { account, state }
    }

    /// Starts a response with the memory that was reserved in advance.
    pub(crate) fn begin(&self, memory: ResponseMemory, on_shortage: OnShortage) {
        *self.state.lock() = MeterState::new(memory, on_shortage);
    }

    /// Runs a handler until it ends or its response runs short of memory.
    pub(crate) async fn watch<F: Future>(
        &self,
        mut handler: Pin<&mut F>,
    ) -> Result<F::Output, Shortage> {
        poll_fn(|context| {
            let polled = handler.as_mut().poll(context);
            let shortage = self.state.lock().shortage;
            shortage.map_or(polled.map(Ok), |shortage| Poll::Ready(Err(shortage)))
        })
        .await
    }

    /// Reserves memory for `bytes` more of the encoded response, and lets other tasks run now and then. On a shortage
    /// it never returns, and [`ResponseMeter::watch`] ends the handler.
    pub(crate) async fn add(&self, bytes: usize) {
        let total = self.state.lock().encoded_bytes + bytes;
        match self.reserve(total) {
            Ok(()) => tokio::task::coop::consume_budget().await,
            Err(_) => std::future::pending().await,
        }
    }

    /// Reserves the memory to build and encode a response of `encoded_bytes` in all.
    pub(crate) fn reserve(&self, encoded_bytes: usize) -> Result<(), Shortage> {
        let mut state = self.state.lock();
        state.encoded_bytes = encoded_bytes;
        let grown = state.grow();
        state.shortage = grown.err();
        grown
    }

    /// Exempts the response's fetched records, which the storage layer counts or maps from files.
    pub(crate) fn exempt_records(&self, bytes: usize) {
        self.state.lock().record_bytes = bytes;
    }

    /// Ends the response, and returns its memory.
    pub(crate) fn take(&self) -> ResponseMemory {
        std::mem::replace(&mut self.state.lock().memory, self.account.empty())
    }

    /// Ends the response, and returns the memory that `frames` hold until they are written.
    pub(crate) fn finish(&self, frames: &[Bytes]) -> Result<ResponseMemory, Exhausted> {
        let record_bytes = std::mem::take(&mut self.state.lock().record_bytes);
        let bytes = size_of_val(frames) + frames.iter().map(Bytes::len).sum::<usize>();

        let mut memory = self.take();
        memory.try_overdraw(bytes.saturating_sub(record_bytes))?;
        Ok(memory)
    }
}

impl MeterState {
    const fn new(memory: ResponseMemory, on_shortage: OnShortage) -> Self {
        Self {
            memory,
            on_shortage,
            encoded_bytes: 0,
            record_bytes: 0,
            shortage: None,
        }
    }

    fn grow(&mut self) -> Result<(), Shortage> {
        if self.encoded_bytes > RESPONSE_BYTES_MAX {
            return Err(Shortage::TooLarge);
        }

        let needed = self.encoded_bytes * RESPONSE_BUILD_FACTOR;
        if self.memory.try_grow_to(needed) {
            return Ok(());
        }

        match self.on_shortage {
            // Doubling keeps the work of all attempts linear in the response's size.
            OnShortage::Retries => Err(Shortage::Retry(
                (2 * needed).min(RESPONSE_BYTES_MAX * RESPONSE_BUILD_FACTOR),
            )),
            OnShortage::Overdraws => self
                .memory
                .try_overdraw(needed)
                .or(Err(Shortage::Exhausted)),
        }
    }
}

impl fmt::Debug for ResponseMeter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ResponseMeter")
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Retry(_) | Self::Exhausted => write!(formatter, "{Exhausted}"),
            Self::TooLarge => write!(
                formatter,
                "the request was not answered, because its response would exceed {} MiB. Make the client ask about \
                 fewer topics or groups at a time",
                RESPONSE_BYTES_MAX >> 20
            ),
        }
    }
}
