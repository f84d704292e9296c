//! The signals that `raftline lock` passes on to its command.

use rustix::process::Signal;
use std::task::Poll;
use std::{fs, io};
use tokio::signal::unix::{self, SignalKind};

/// A listener for the forwarded signals. Once one is created, these signals no longer terminate the process.
pub(super) struct ForwardedSignals(Vec<(Signal, unix::Signal)>);

impl ForwardedSignals {
    /// Starts listening, except for signals that this process ignores. A handler for those would undo `nohup`.
    pub(super) fn new() -> io::Result<Self> {
        let status = fs::read_to_string("/proc/self/status")?;
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored
            .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .unwrap_or(0);
        let handled = FORWARDED
            .into_iter()
            .filter(|signal| ignored & (1 << (signal.as_raw() - 1)) == 0);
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
    let is_foreground = || {
        let fields = super::process_tree::stat_fields("self")?;
        // These are the process group, and the terminal's foreground process group.
        Some(fields.get(2)? == fields.get(5)?)
    };
    [Signal::INT, Signal::QUIT].contains(&signal) && is_foreground() == Some(true)
}

const FORWARDED: [Signal; 6] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
];
