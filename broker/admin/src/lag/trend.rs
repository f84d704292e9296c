//! Judges from a consumer group's samples whether the group is catching up.

use crate::findings::wording::{count, duration};
use raftline_proto::management::{Tone, Verdict};
use raftline_services::inquiry::documents::{GroupHistory, GroupSample};

/// A group's progress in the last two minutes. Only the tone `Warn` needs an operator.
pub(super) struct Trend {
    pub verdict: Verdict,
    /// The offsets per second that were produced, and that were committed.
    pub rates: Option<(f64, f64)>,
}

pub(super) fn of(history: &GroupHistory) -> Trend {
    let samples = &history.samples;
    let end = samples.last().map_or(0, |last| last.time);
    let window = &samples[samples.partition_point(|sample| sample.time < end - WINDOW_SECONDS)..];

    if let [first, .., last] = window
        && last.time - first.time >= TREND_SECONDS_MIN
        && last.committed >= first.committed
    {
        let seconds = (last.time - first.time) as f64;
        let committed = (last.committed - first.committed) as f64 / seconds;
        let produced = (committed + (waiting(last) - waiting(first)) / seconds).max(0.0);

        return Trend {
            verdict: judge(history, window, produced),
            rates: Some((produced, committed)),
        };
    }

    Trend {
        verdict: verdict(
            Tone::Info,
            "Measuring.",
            "There are too few measurements for a trend.",
        ),
        rates: None,
    }
}

/// Judges a window of at least two samples, in which `produced` offsets arrived per second.
fn judge(history: &GroupHistory, window: &[GroupSample], produced: f64) -> Verdict {
    let first = &window[0];
    let last = &window[window.len() - 1];
    let growth = waiting(last) - waiting(first);
    let has_committed = last.committed > first.committed;

    // The records of a quiet partition without a commit may be older than the group, which started at their end.
    let lag = if last.uncommitted > first.uncommitted {
        waiting(last)
    } else {
        last.lag as f64
    };

    if lag == 0.0 {
        return verdict(
            Tone::Good,
            "Keeping up.",
            "The group had no lag at the last measurement.",
        );
    }

    if lag <= MARKERS_PER_PARTITION * history.partitions as f64 {
        let detail = "Such a small lag may be transaction markers, which are never delivered.";
        return verdict(Tone::Info, "Nearly caught up.", detail);
    }

    if history.members == 0 && !has_committed {
        let tone = if growth > 0.0 { Tone::Warn } else { Tone::Info };
        return verdict(
            tone,
            "No consumers.",
            "The group has no members. Start its consumers.",
        );
    }

    let is_idle =
        |sample: &&GroupSample| sample.committed == last.committed && waiting(sample) > 0.0;
    let idle_since = history.samples.iter().rev().take_while(is_idle).last();
    let idle_seconds = idle_since.map_or(0, |sample| last.time - sample.time);

    if idle_seconds >= STUCK_SECONDS {
        let time = duration(idle_seconds.unsigned_abs());
        return verdict(
            Tone::Warn,
            "Stuck.",
            format!("The group has members, but has committed nothing for at least {time}."),
        );
    }

    if !has_committed {
        return verdict(
            Tone::Info,
            "Waiting for a commit.",
            "Records are waiting, and the group has not committed any yet.",
        );
    }

    if lag <= produced * COMMIT_SECONDS {
        return verdict(
            Tone::Good,
            "Keeping up.",
            "The lag is only the last few seconds' records.",
        );
    }

    // Commits come in steps, so the lag varies a little even at an even pace.
    let noise = produced * NOISE_SECONDS;

    // After a burst, the group is catching up although its lag is still higher than before.
    let peak = window.iter().fold(first, |peak, sample| {
        if waiting(sample) > waiting(peak) {
            sample
        } else {
            peak
        }
    });
    let gain = waiting(peak) - waiting(last);

    if last.time - peak.time >= TREND_SECONDS_MIN && gain > noise {
        let left = duration(whole(lag / gain * (last.time - peak.time) as f64));
        return verdict(
            Tone::Good,
            "Catching up.",
            format!("At this pace, the lag is gone in about {left}."),
        );
    }

    if growth > noise {
        let time = duration((last.time - first.time).unsigned_abs());
        return verdict(
            Tone::Warn,
            "Falling behind.",
            format!(
                "The waiting records grew by {} in {time}.",
                count(whole(growth))
            ),
        );
    }

    verdict(
        Tone::Info,
        "Not catching up.",
        "The group reads about as fast as records arrive.",
    )
}

/// Returns the records that the group has not committed, including those of partitions without any commit.
fn waiting(sample: &GroupSample) -> f64 {
    sample.lag as f64 + sample.uncommitted as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it saturates"
)]
fn whole(number: f64) -> u64 {
    number.round() as u64
}

pub(super) fn verdict(tone: Tone, title: &str, detail: impl Into<String>) -> Verdict {
    Verdict {
        tone: tone.into(),
        title: title.to_owned(),
        detail: detail.into(),
    }
}

const WINDOW_SECONDS: i64 = 120;
const TREND_SECONDS_MIN: i64 = 20;
const STUCK_SECONDS: i64 = 60;

/// Three times the interval at which Kafka's consumers commit by default.
const COMMIT_SECONDS: f64 = 15.0;
const NOISE_SECONDS: f64 = 5.0;

/// Some clients commit the offset after their last record, which leaves out the markers that follow it.
const MARKERS_PER_PARTITION: f64 = 2.0;

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges two minutes in which `sample` gives the lag, the committed offsets and the uncommitted records.
    fn title(members: u32, sample: fn(u64) -> [u64; 3]) -> String {
        let mut samples = Vec::new();
        for second in (0..=120).step_by(10) {
            let [lag, committed, uncommitted] = sample(second);
            samples.push(GroupSample {
                time: second.cast_signed(),
                lag,
                committed,
                uncommitted,
            });
        }

        of(&GroupHistory {
            group: String::new(),
            members,
            partitions: 2,
            samples,
        })
        .verdict
        .title
    }

    #[test]
    fn the_trend_follows_the_lag() {
        assert_eq!(title(1, |second| [20, 40 * second, 0]), "Keeping up.");
        assert_eq!(
            title(1, |second| [9000 - 20 * second, 40 * second, 0]),
            "Catching up."
        );
        assert_eq!(
            title(1, |second| [9000, 40 * second, 0]),
            "Not catching up."
        );
        assert_eq!(title(1, |second| [9000 + second, 5, 0]), "Stuck.");
        assert_eq!(
            title(1, |second| [5000 + 10 * second, 10 * second, 0]),
            "Falling behind."
        );
        assert_eq!(title(1, |_| [1, 5, 0]), "Nearly caught up.");
        assert_eq!(title(1, |second| [500, 120 - second, 0]), "Measuring.");

        let after_a_burst = |second| {
            if second < 60 {
                [0, 100 * second, 0]
            } else {
                [15_000 - 100 * second, 100 * second, 0]
            }
        };
        assert_eq!(title(1, after_a_burst), "Catching up.");
        assert_eq!(title(0, |second| [9000 + second, 5, 0]), "No consumers.");
    }

    #[test]
    fn a_partition_without_a_commit_counts_while_it_grows() {
        // The group reads 25 of 40 records a second, all from one of two partitions.
        assert_eq!(
            title(1, |second| [
                5000 - 5 * second,
                25 * second,
                5000 + 20 * second
            ]),
            "Falling behind."
        );
        assert_eq!(title(1, |_| [0, 5, 500]), "Keeping up.");
    }
}
