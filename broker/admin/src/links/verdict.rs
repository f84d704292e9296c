//! Judges whether a link is catching up, from the lags that this broker has reported in the last minute.

use crate::findings::wording::{bytes, count, counted, duration};
use parking_lot::Mutex;
use raftline_proto::link_api::{LinkOverview, LinkState, LinkVerdict};
use std::collections::{BTreeMap, VecDeque};

/// The recent samples of each link, by name.
#[derive(Debug, Default)]
pub(crate) struct LinkTrends(Mutex<BTreeMap<String, VecDeque<Sample>>>);

#[derive(Clone, Copy, Debug)]
struct Sample {
    time_ms: u64,
    lag: u64,
}

impl LinkTrends {
    /// Adds a link's verdict. `now_ms` is a monotonic time.
    pub(crate) fn judge(&self, link: &mut LinkOverview, now_ms: u64) {
        let mut links = self.0.lock();
        links.retain(|_, samples| {
            samples.retain(|sample| now_ms.saturating_sub(sample.time_ms) < WINDOW_MS);
            !samples.is_empty()
        });

        let name = link
            .spec
            .as_ref()
            .map(|spec| spec.name.clone())
            .unwrap_or_default();
        let samples = links.entry(name).or_default();
        let now = Sample {
            time_ms: now_ms,
            lag: link.lag,
        };

        // The lag cannot be compared while that of any partition is unknown.
        if link.state() != LinkState::Active || link.unknown_partitions > 0 {
            samples.clear();
        } else if samples
            .back()
            .is_none_or(|last| now_ms.saturating_sub(last.time_ms) >= SAMPLE_INTERVAL_MS)
        {
            samples.push_back(now);
        }

        let earlier = samples
            .front()
            .copied()
            .filter(|first| now_ms.saturating_sub(first.time_ms) >= TREND_MS_MIN);
        link.verdict = of_state(link).or_else(|| of_progress(link, earlier, now));
    }
}

fn of_state(link: &LinkOverview) -> Option<LinkVerdict> {
    if link.state() == LinkState::Ended {
        verdict(
            "info",
            "Ended.",
            "The topics are writable, and nothing more is copied.",
        )
    } else if link.stopped_partitions > 0 {
        let title = format!("{} stopped.", counted(link.stopped_partitions, "partition"));
        verdict("bad", &title, "The list gives the cause and the next step.")
    } else if link.state() == LinkState::Paused {
        verdict(
            "warn",
            "Paused.",
            "Nothing is copied until the link is resumed.",
        )
    } else if link.retrying_partitions > 0 {
        let title = format!(
            "{} retrying.",
            counted(link.retrying_partitions, "partition")
        );
        verdict("warn", &title, "The list gives the cause.")
    } else {
        None
    }
}

fn of_progress(link: &LinkOverview, earlier: Option<Sample>, now: Sample) -> Option<LinkVerdict> {
    let is_recent =
        link.lag_ms.is_some_and(|millis| millis < RECENT_MS) && link.unsynced_partitions == 0;
    if link.partitions == 0
        || link.unknown_partitions > 0 && link.lag_ms.is_none_or(|millis| millis < RECENT_MS)
    {
        return None;
    }

    // A copy that was complete a moment ago may still lack a large burst.
    let is_usual =
        link.lag <= SMALL_LAG || earlier.is_some_and(|earlier| link.lag / 2 <= earlier.lag);
    let behind = format!("The copy is {} behind.", counted(link.lag, "record"));

    if is_recent && is_usual {
        return if link.problems > 0 {
            let detail = format!(
                "The linked topics are current, but the link has {}.",
                counted(link.problems, "problem")
            );
            verdict("warn", "Not everything is copied.", &detail)
        } else if link.lag > 0 {
            verdict("good", "Keeping up.", &behind)
        } else {
            verdict(
                "good",
                "Caught up.",
                "The copy has all of the source's records.",
            )
        };
    }

    let rate = link.spec.as_ref().and_then(|spec| spec.bytes_per_second);
    let limit = rate
        .map(|rate| format!(" The link is limited to {}/s.", bytes(rate)))
        .unwrap_or_default();

    // A link that waits for its rate limit does not see the source's new records.
    if link.lag == 0 || link.unknown_partitions > 0 {
        let last = link.lag_ms.map(|millis| {
            format!(
                " The copy was last complete {} ago.",
                duration(millis / 1000)
            )
        });
        let last = last.unwrap_or_default();
        let detail = format!(
            "The link has not seen the source's end recently, so its lag is unknown.{last}{limit}"
        );
        return verdict("warn", "Behind.", &detail);
    }

    let Some(earlier) = earlier else {
        return verdict("info", "Measuring.", &(behind + &limit));
    };

    let gain =
        earlier.lag.saturating_sub(now.lag).saturating_mul(1000) / (now.time_ms - earlier.time_ms);
    let Some(seconds_left) = now.lag.checked_div(gain) else {
        return verdict("warn", "Not catching up.", &(behind + &limit));
    };

    let pace = format!(
        "The lag shrinks by {}/s, and is gone in about {}.",
        count(gain),
        duration(seconds_left)
    );
    verdict("info", "Catching up.", &format!("{behind} {pace}{limit}"))
}

#[expect(clippy::unnecessary_wraps, reason = "every caller returns an option")]
fn verdict(tone: &str, title: &str, detail: &str) -> Option<LinkVerdict> {
    Some(LinkVerdict {
        tone: tone.to_owned(),
        title: title.to_owned(),
        detail: detail.to_owned(),
    })
}

const WINDOW_MS: u64 = 60_000;
const SAMPLE_INTERVAL_MS: u64 = 1000;
const TREND_MS_MIN: u64 = 5000;

/// The time within which a link that keeps up has had all of the source's records.
const RECENT_MS: u64 = 10_000;

/// A lag that any link copies in a moment.
const SMALL_LAG: u64 = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tone and the title after one sample every ten seconds.
    fn judged(lags: &[u64], change: fn(&mut LinkOverview)) -> String {
        let trends = LinkTrends::default();
        let mut link = LinkOverview {
            state: LinkState::Active.into(),
            partitions: 2,
            lag_ms: Some(500),
            ..LinkOverview::default()
        };
        change(&mut link);

        for (nth, lag) in (0..).zip(lags) {
            link.lag = *lag;
            trends.judge(&mut link, nth * 10_000);
        }

        let verdict = link.verdict.unwrap();
        format!("{} {}", verdict.tone, verdict.title)
    }

    #[test]
    fn only_a_complete_copy_is_good() {
        assert_eq!(judged(&[0], |_| ()), "good Caught up.");
        assert_eq!(judged(&[5000, 6000], |_| ()), "good Keeping up.");
        assert_eq!(
            judged(&[0], |link| link.problems = 2),
            "warn Not everything is copied."
        );
        assert_eq!(judged(&[88_000], |_| ()), "info Measuring.");
        assert_eq!(judged(&[0, 88_000], |_| ()), "warn Not catching up.");
        assert_eq!(
            judged(&[90_000, 88_000], |link| link.unsynced_partitions = 1),
            "info Catching up."
        );
    }
}
