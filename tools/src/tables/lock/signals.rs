//! The signals that `raftline lock` passes on to its command.

use rustix::process::Signal;
use std::io;
use std::task::Poll;
use tokio::signal::unix::{self, SignalKind};

/// A listener for the forwarded signals. Once one is created, these signals no longer terminate the process.
pub(super) struct ForwardedSignals(Vec<(Signal, unix::Signal)>);

impl ForwardedSignals {
    /// Starts listening, except for signals that this process ignores. A handler for those would undo `nohup`.
    pub(super) fn new() -> io::Result<Self> {
        let handled = FORWARDED
            .into_iter()
            .filter(|signal| !raftline_platform::is_signal_ignored(*signal));
        let listeners = handled
            .map(|signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));

        listeners.collect::<io::Result<_>>().map(Self)
    }

    pub(super) async fn received(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let mut listeners = self.0.iter_mut();
            let ready = listeners.find_map(|(signal, listener)| {
                listener.poll_recv(context).is_ready().then_some(*signal)
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for a signal that asks the process to end, and discards the others.
    pub(super) async fn stop_requested(&mut self) -> Signal {
        loop {
            let signal = self.received().await;
            if requests_stop(signal) {
                return signal;
            }
        }
    }
}

pub(super) fn requests_stop(signal: Signal) -> bool {
    ![Signal::USR1, Signal::USR2].contains(&signal)
}

/// Returns true if the signal is one that a key produces, and this process is in its terminal's foreground. The terminal
/// has then sent it to the command too, and many programs treat a second Ctrl-C as an order to skip their cleanup.
pub(super) fn came_from_terminal(signal: Signal) -> bool {
    [Signal::INT, Signal::QUIT].contains(&signal) && raftline_platform::is_in_foreground()
}

const FORWARDED: [Signal; 6] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
];
