//! The thread that looks at what nobody reads, at a bounded rate.

use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use raftline_storage::{Disk, Listing, Scrub, Suspect};

use crate::engine::AbortOnPanic;
use crate::limits;

/// What the thread has seen, for the logs to judge.
pub enum Sighting {
    /// A place that the log itself has to examine: the end of each file, too.
    Suspect(Suspect),
    /// The files that there are.
    Files(Arc<Listing>),
}

/// The handle of the thread.
pub struct Scrubber {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Scrubber {
    /// Starts the thread, which tells what it sees.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start<D: Disk>(
        disk: D,
        groups_dir: PathBuf,
        tell: impl Fn(Sighting) + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let mut scrub = Scrub::new(disk.clone(), groups_dir.clone());
        let builder = Builder::new().name("scrub".into()).stack_size(limits::SMALL_STACK_BYTES);
        let thread = builder.spawn(move || {
            let _guard = AbortOnPanic;
            let (mut until_step, mut until_listing) = (limits::SCRUB_INTERVAL, limits::LISTING_INTERVAL);
            let (mut pass, mut step_bytes) = (Duration::ZERO, limits::SCRUB_FIRST_STEP_BYTES);
            loop {
                let wait = until_step.min(until_listing);
                if stopped.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                (until_step, until_listing) =
                    (until_step.saturating_sub(wait), until_listing.saturating_sub(wait));
                if until_listing.is_zero() {
                    let listing = Listing::of(&disk, &groups_dir);
                    let groups = u32::try_from(listing.groups()).unwrap_or(u32::MAX);
                    until_listing = limits::LISTING_INTERVAL.max(limits::LISTING_REST_PER_LOG * groups);
                    tell(Sighting::Files(Arc::new(listing)));
                }
                if until_step.is_zero() {
                    until_step = limits::SCRUB_INTERVAL;
                    pass += until_step;
                    if some(&mut scrub, step_bytes, &tell).is_break() {
                        (until_step, step_bytes) =
                            (rest_after(std::mem::take(&mut pass)), limits::SCRUB_STEP_BYTES);
                    }
                }
            }
        })?;
        Ok(Self { stop, thread })
    }

    /// Ends the thread.
    pub fn stop(self) {
        drop(self.stop);
        drop(self.thread.join());
    }
}

/// Looks at as much as an interval may take; breaks at the end of a pass.
fn some<D: Disk>(scrub: &mut Scrub<D>, mut bytes_left: u64, tell: &impl Fn(Sighting)) -> ControlFlow<()> {
    for _ in 0..limits::SCRUB_STEP_FILES {
        match scrub.step(bytes_left) {
            Ok(seen) if seen.is_end => return ControlFlow::Break(()),
            Ok(seen) => {
                seen.suspect.into_iter().map(Sighting::Suspect).for_each(tell);
                bytes_left = bytes_left.saturating_sub(seen.bytes);
            }
            Err(error) => {
                tracing::debug!(%error, "the scrub waits: a directory cannot be listed");
                return ControlFlow::Break(());
            }
        }
        if bytes_left == 0 {
            break;
        }
    }
    ControlFlow::Continue(())
}

/// Where little is stored, damage is found within a minute.
fn rest_after(pass: Duration) -> Duration {
    (pass * 4).clamp(limits::SCRUB_REST_MIN, limits::SCRUB_REST_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::executor::testing::rounds;
    use raftline_storage::SimDisk;

    #[test]
    fn it_comes_by_all_groups_and_stops_when_told() {
        let disk = SimDisk::new();
        let round = rounds(&disk, 0, 20);
        round.run().expect("the simulated disk works");
        let (sender, suspects) = mpsc::channel();
        let tell = move |sighting| {
            if let Sighting::Suspect(suspect) = sighting {
                let _ = sender.send(suspect);
            }
        };
        let scrubber = Scrubber::start(disk, "/data/groups".into(), tell).expect("a thread");
        let mut groups: Vec<_> = (0..20)
            .map(|_| suspects.recv_timeout(Duration::from_secs(60)).expect("the end of a file").group)
            .collect();
        groups.dedup();
        assert_eq!(groups.len(), 20);
        scrubber.stop();
        assert!(suspects.recv().is_err(), "the thread has ended");
    }
}
