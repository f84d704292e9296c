// A consumer group's lag: the broker's verdict, its figures and its chart.
import { useMemo } from "preact/hooks";
import { useView } from "../api";
import { Chart } from "../components/chart";
import { Message } from "../components/findings";
import { GroupState } from "../components/group-state";
import { Lag, LagNote } from "../components/lag";
import { Facts, LinkTo, Problem } from "../components/parts";
import { type Tone, Verdict } from "../components/verdict";
import { compact, count, duration, perSecond } from "../format";
import type { Blocker, DescribeLagReply, GroupSummary } from "../types";

export function GroupLag({ name, group }: { name: string; group: GroupSummary }) {
  const view = useView<DescribeLagReply>("group-lag", { name }, 3000);
  const report = view.data;
  const samples = report?.samples ?? [];
  const times = useMemo(() => samples.map((it) => it.time), [report]);
  const verdict = report?.verdict;
  const age = report?.lag_ms == null ? null : duration(report.lag_ms);
  const uncommitted = samples.map((it) => it.uncommitted_records);

  return (
    <>
      {verdict && (
        <Verdict tone={verdict.tone.toLowerCase() as Tone} title={verdict.title}>
          {verdict.detail}
          {report.blockers.slice(0, 1).map((it) => it.is_waiting && <NextStep {...it} />)}
          {verdict.tone === "WARN" && (
            <p>
              For the cause in each partition, run <code>raftline explain lag {name}</code>
            </p>
          )}
        </Verdict>
      )}
      <Problem text={view.error} />
      <Facts
        facts={{
          State: <GroupState state={group.state} />,
          Members: group.members.length,
          Topics: group.topics.length,
          Lag: <Lag records={group.lag} gap={group.lag_gap} />,
          "Lag in time": report?.is_lag_ms_partial ? (age ? `at least ${age}` : "unknown") : age,
          ...(!!report?.uncommitted_records && { "Without a commit": count(report.uncommitted_records) }),
          ...(!!report?.deleted_records && { "Deleted unread": count(report.deleted_records) }),
          Produced: perSecond(report?.produced_rate),
          Committed: perSecond(report?.committed_rate),
        }}
      />
      <LagNote gap={group.lag_gap} />
      {times.length > 0 && (
        <>
          <h2 class="spoken">Last hour</h2>{" "}
          <Chart
            title="Lag"
            times={times}
            series={{
              Records: samples.map((it) => it.lag),
              ...(uncommitted.some(Boolean) && { "Without a commit": uncommitted }),
            }}
            format={compact}
          />
        </>
      )}
    </>
  );
}

const NextStep = ({ transactional_id, next_step }: Blocker) =>
  transactional_id == null ? (
    <Message text={next_step} />
  ) : (
    <p>
      Check that producer, or abort its transaction: <LinkTo section="transactions" name={transactional_id} />
    </p>
  );
