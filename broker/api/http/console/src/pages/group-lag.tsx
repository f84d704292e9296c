// A consumer group's lag: its trend, its chart, and the age of the records that wait.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { get, type Listing, pause, useView } from "../api";
import { Chart } from "../components/chart";
import { GroupState } from "../components/group-state";
import { Lag, LagNote } from "../components/lag";
import { Facts, Problem } from "../components/parts";
import { Verdict } from "../components/verdict";
import { compact, duration, perSecond } from "../format";
import { MEASURING, newestHistories, type Trend, trendOf } from "../trend";
import type { GroupHistory, GroupPartition, GroupSummary, MessageSlice, TopicSummary } from "../types";

type GroupView = GroupSummary & Listing<GroupPartition>;

export function GroupLag({ name, group }: { name: string; group: GroupView }) {
  const view = useView<Listing<GroupHistory>>("group-history", { name }, 5000);
  const [history] = newestHistories(view.data?.rows ?? []);
  const times = useMemo(() => history?.samples.map((it) => it.time) ?? [], [view.data]);
  const oldest = useOldestUnread(group.rows);

  const trend = history ? trendOf({ ...history, members: group.members.length }) : MEASURING;
  const { tone, title, detail } = explanation(group, trend);

  return (
    <>
      {view.data && group.lag != null && group.lag_gap !== "hidden" && (
        <Verdict tone={tone} title={title}>
          {detail}
          {tone === "warn" && (
            <p>
              For the cause in each partition, run <code>raftline explain lag {name}</code>
            </p>
          )}
        </Verdict>
      )}
      <Problem text={view.error ?? oldest.error} />
      <Facts
        facts={{
          State: <GroupState state={group.state} />,
          Members: group.members.length,
          Topics: group.topics.length,
          Lag: <Lag records={group.lag} gap={group.lag_gap} />,
          "Lag in time": oldest.time == null ? null : duration(Math.max(0, Date.now() - oldest.time)),
          Produced: perSecond(trend.rates?.produced),
          Committed: perSecond(trend.rates?.committed),
        }}
      />
      <LagNote gap={group.lag_gap} />
      {history && times.length > 0 && (
        <>
          <h2 class="spoken">Last hour</h2>{" "}
          <Chart title="Lag" times={times} series={{ Records: history.samples.map((it) => it.lag) }} format={compact} />
        </>
      )}
    </>
  );
}

/** Adds the causes that the group's current state shows to its trend. */
function explanation({ state, members, lag, lag_gap, rows }: GroupView, trend: Trend): Trend {
  const beyond = rows.find((it) => it.end != null && (it.committed ?? 0) > it.end);
  if (beyond && trend.rates?.committed === 0) {
    const detail = `The committed offset of ${placeOf(beyond)} is beyond the partition's end. Reset the offsets.`;
    return { tone: "warn", title: "Invalid offset.", detail };
  }

  if (!lag && !lag_gap) return { tone: "good", title: "Caught up.", detail: "The group has committed every record." };
  if (trend.tone !== "warn" || !members.length) return trend;
  if (state !== "Stable")
    return { ...trend, detail: `${trend.detail} It is rebalancing: look for a member that hangs or restarts.` };

  const [worst] = byLag(rows);
  if (!worst) return trend;
  const reader = worst.member ? `, which ${worst.member} reads` : ", which no member reads";
  return { ...trend, detail: `${trend.detail} The largest lag is in ${placeOf(worst)}${reader}.` };
}

/** Reads the first unread record of the partitions that lag the most, if the user may, and returns the oldest time. */
function useOldestUnread(rows: GroupPartition[]): Unread {
  const [oldest, setOldest] = useState<Unread>({});
  const latest = useRef(rows);
  latest.current = rows;
  const lags = rows.some((it) => it.lag);

  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;

    async function follow() {
      // A record may have to come from the bucket, so a stuck group's is read only once.
      let known = new Map<string, Unread>();

      while (!signal.aborted) {
        const current = new Map<string, Unread>();
        for (const row of byLag(latest.current).slice(0, PARTITIONS_MAX)) {
          const key = `${placeOf(row)}@${row.committed}`;
          current.set(key, known.get(key)?.time ? known.get(key)! : await firstUnread(row, signal).catch(() => ({})));
        }
        known = current;

        const times = [...known.values()].flatMap((it) => it.time ?? []);
        const error = [...known.values()].find((it) => it.error)?.error;
        if (!signal.aborted) setOldest({ time: times.length ? Math.min(...times) : undefined, error });
        await pause(5000, signal);
      }
    }

    void follow();
    return () => controller.abort();
  }, [lags]);

  return oldest;
}

interface Unread {
  time?: number;
  error?: string;
}

async function firstUnread(row: GroupPartition, signal: AbortSignal): Promise<Unread> {
  // A denied read would be audited.
  const { may_read } = await get<TopicSummary>("topic", { name: row.topic }, signal);
  if (!may_read) return {};

  // The first offsets may be transaction markers.
  const ranges = `${row.partition}:${row.committed}:${Math.min(row.end!, row.committed! + 4)}`;
  const { rows, scans } = await get<MessageSlice>("messages", { name: row.topic, ranges }, signal);

  const cause = scans[0]?.error;
  return { time: rows[0]?.time, error: cause ? `The next record of ${placeOf(row)} cannot be read: ${cause}` : undefined };
}

const byLag = (rows: GroupPartition[]) => rows.filter((it) => it.lag).sort((one, other) => other.lag! - one.lag!);

const placeOf = (row: GroupPartition) => `${row.topic}/${row.partition}`;

const PARTITIONS_MAX = 4;
