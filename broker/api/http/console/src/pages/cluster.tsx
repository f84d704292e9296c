// The cluster's overview, and the charts of the last hour.

import { useEffect, useMemo, useState } from "preact/hooks";
import { useView } from "../api";
import { backupCauses, causesOf, groupCauses } from "../causes";
import { Chart } from "../components/chart";
import { CauseList } from "../components/findings";
import { Facts, Heading, href, Note, notify, Status } from "../components/parts";
import { Verdict } from "../components/verdict";
import { bytes, compact, count, duration, plural } from "../format";
import type { BackupStatus, BrokerHistory, ClusterOverview, HistorySample, Listing, TroubledGroup } from "../types";

export function Overview() {
  const view = useView<ClusterOverview>("overview");
  const cluster = view.data;
  const listeners = [...new Set(cluster?.brokers.flatMap((it) => Object.keys(it.kafka)))];
  const brokers = cluster && (
    <a href={href("brokers")}>
      {cluster.brokers.filter((it) => it.up).length} of {cluster.brokers.length} up
    </a>
  );
  return (
    <>
      <Heading title="Overview" />
      <Status view={view} />
      {cluster && (
        <>
          <Health cluster={cluster} />
          <Facts
            facts={{
              Brokers: brokers,
              Controller: cluster.coordinator && `broker ${cluster.coordinator}`,
              Topics: count(cluster.topics),
              Partitions: count(cluster.partitions),
            }}
          />
          {listeners.map((name) => (
            <Bootstrap key={name} listener={name} servers={cluster.brokers.flatMap((it) => it.kafka[name] ?? []).join()} />
          ))}
          <History />
        </>
      )}
    </>
  );
}

/** The findings of the health check, and the failing backups and stuck groups that it does not look for. */
function Health({ cluster: { healthy, sentence, findings } }: { cluster: ClusterOverview }) {
  const backups = useView<Partial<BackupStatus>>("backup-status", {}, 10_000);
  const groups = useView<Listing<TroubledGroup>>("lagging-groups", {}, 10_000);
  const causes = [
    ...causesOf(findings),
    ...backupCauses(backups.data, findings),
    ...groupCauses(groups.data ?? { rows: [], total: 0 }),
  ];

  // A screen reader announces only the text that enters an existing live region.
  const [hasRegion, setHasRegion] = useState(false);
  useEffect(() => setHasRegion(true), []);

  // The page must not look green while the warnings are still loading.
  const isLoading = healthy && !causes.length && [backups, groups].some((it) => !it.data && !it.error);

  return (
    <>
      <div role="status">
        {hasRegion &&
          (healthy && causes.length ? (
            <Verdict tone="warn" title={`${plural(causes.length, "warning needs", "warnings need")} attention.`}>
              Every broker is up, and every partition has a leader and all its replicas.
            </Verdict>
          ) : (
            !isLoading && <Verdict tone={healthy ? "good" : "bad"} title={sentence} />
          ))}
      </div>
      <CauseList causes={causes} />
    </>
  );
}

function Bootstrap({ listener, servers }: { listener: string; servers: string }) {
  const copy = () =>
    navigator.clipboard.writeText(servers).then(
      () => notify("Copied the bootstrap servers."),
      () => notify("The browser did not allow copying. Select the address instead."),
    );
  return (
    <div class="card bootstrap">
      <span class="quiet">Kafka bootstrap servers ({listener})</span>
      <code>{servers}</code>
      {isSecureContext && (
        <button aria-label={`Copy the servers of ${listener}`} onClick={() => void copy()}>
          Copy
        </button>
      )}
    </div>
  );
}

/** The charts of all brokers, or of one. A broker that is down keeps its series, so the others keep their colours. */
export function History({ only }: { only?: number }) {
  const view = useView<Listing<BrokerHistory>>("history", {}, 5000);
  const rows = view.data?.rows.filter((it) => only == null || it.node === only) ?? [];
  const silent = rows.filter((it) => !it.answers);
  const [times, brokers] = useMemo(() => {
    const all = [...new Set(rows.flatMap((it) => it.samples.map((sample) => sample.time)))].sort((one, other) => one - other);
    const byTime = rows.map(({ node, samples }) => [node, new Map(samples.map((it) => [it.time, it]))] as const);
    // The newest interval is left out until every live broker has reported it, or the sums would dip.
    if (rows.some((it) => it.answers && it.samples.at(-1)?.time !== all.at(-1))) all.pop();
    return [all.filter((time) => time > all.at(-1)! - 3600), byTime];
  }, [view.data]);
  const sum = (field: keyof HistorySample) =>
    times.map((time) => brokers.reduce((total, [, it]) => total + (it.get(time)?.[field] ?? 0), 0));
  const each = (field: keyof HistorySample) =>
    Object.fromEntries(brokers.map(([node, it]) => [`Broker ${node}`, times.map((time) => it.get(time)?.[field] ?? null)]));
  return (
    <>
      <h2>Last hour</h2>
      <Status view={view} />
      {silent.map(({ node }) => (
        <Note key={node}>Broker {node} does not answer. The charts include it up to its last known measurement.</Note>
      ))}
      {rows.length > silent.length && !times.length && (
        <p class="empty">The brokers have just started. The first measurements take up to 20 seconds.</p>
      )}
      {times.length > 0 && (
        <div class="charts">
          <Chart
            title="Throughput"
            times={times}
            series={{ Produced: sum("produced"), Consumed: sum("consumed") }}
            format={(it) => `${bytes(it)}/s`}
            isBinary
          />
          <Chart title="Produce latency (p99)" times={times} series={each("latency_ms")} format={duration} />
          <Chart
            title={only == null ? "Consumer lag" : "Lag of the groups that this broker coordinates"}
            times={times}
            series={{ Records: sum("lag") }}
            format={compact}
          />
          <Chart title="Disk used by logs" times={times} series={each("disk_bytes")} format={bytes} isBinary />
        </div>
      )}
    </>
  );
}
