// Judges from a consumer group's samples whether the group is catching up.

import type { Tone } from "./components/verdict";
import { compact, duration } from "./format";
import type { GroupHistory } from "./types";

export interface Trend {
  tone: Tone;
  title: string;
  detail: string;
  /** Offsets per second, in the last two minutes. */
  rates?: { produced: number; committed: number };
}

/** Only a trend with the tone `warn` needs an operator. */
export function trendOf({ members, partitions, samples }: GroupHistory): Trend {
  const last = samples.at(-1);
  const first = samples.find((it) => it.time >= last!.time - WINDOW_SECONDS);
  if (!first || !last || last.time - first.time < TREND_SECONDS_MIN || last.committed < first.committed) return MEASURING;

  const seconds = last.time - first.time;
  const growth = last.lag - first.lag;
  const committed = (last.committed - first.committed) / seconds;
  const produced = Math.max(0, committed + growth / seconds);
  const trend = (tone: Tone, title: string, detail: string) => ({ tone, title, detail, rates: { produced, committed } });

  // The samples since which records have waited, and no offset was committed.
  const idle = samples.slice(samples.findLastIndex((it) => it.committed !== last.committed || !it.lag) + 1);
  const idleSeconds = last.time - (idle[0] ?? last).time;

  if (!last.lag) return trend("good", "Keeping up.", "The group had no lag at the last measurement.");
  if (last.lag <= MARKERS_PER_PARTITION * partitions)
    return trend("info", "Nearly caught up.", "Such a small lag may be transaction markers, which are never delivered.");
  if (!members && !committed)
    return trend(growth > 0 ? "warn" : "info", "No consumers.", "The group has no members. Start its consumers.");
  if (idleSeconds >= STUCK_SECONDS) {
    const time = duration(idleSeconds * 1000);
    return trend("warn", "Stuck.", `The group has members, but has committed nothing for at least ${time}.`);
  }
  if (!committed) return trend("info", "Waiting for a commit.", "Records are waiting, and the group has not committed any yet.");
  if (last.lag <= produced * COMMIT_SECONDS)
    return trend("good", "Keeping up.", "The lag is only the last few seconds' records.");

  // Commits come in steps, so the lag varies a little even at an even pace.
  const noise = produced * NOISE_SECONDS;

  // After a burst, the group is catching up although its lag is still higher than before.
  const peak = samples.slice(samples.indexOf(first)).reduce((highest, it) => (it.lag > highest.lag ? it : highest));
  if (last.time - peak.time >= TREND_SECONDS_MIN && peak.lag - last.lag > noise) {
    const left = duration((last.lag / (peak.lag - last.lag)) * (last.time - peak.time) * 1000);
    return trend("good", "Catching up.", `At this pace, the lag is gone in about ${left}.`);
  }

  if (growth > noise)
    return trend("warn", "Falling behind.", `The lag grew by ${compact(growth)} in ${duration(seconds * 1000)}.`);
  return trend("info", "Not catching up.", "The group reads about as fast as records arrive.");
}

/** Keeps the newest history of each group. A group has two just after its coordinator has moved. */
export function newestHistories(histories: GroupHistory[]): GroupHistory[] {
  const end = (it: GroupHistory) => it.samples.at(-1)?.time ?? 0;
  const oldestFirst = histories.toSorted((one, other) => end(one) - end(other));

  return [...new Map(oldestFirst.map((it) => [it.group, it])).values()];
}

export const MEASURING: Trend = { tone: "info", title: "Measuring.", detail: "There are too few measurements for a trend." };

const WINDOW_SECONDS = 120;
const TREND_SECONDS_MIN = 20;
const STUCK_SECONDS = 60;
/** Three times the interval at which Kafka's consumers commit by default. */
const COMMIT_SECONDS = 15;
const NOISE_SECONDS = 5;
/** Some clients commit the offset after their last record, which leaves out the markers that follow it. */
const MARKERS_PER_PARTITION = 2;
