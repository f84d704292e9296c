// The overview, and the brokers with the reassignments that drain them.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Listing, send, session, useView } from "../api";
import { Chart } from "../components/chart";
import { Action, type Closable, Dialog, Opener, type Values } from "../components/forms";
import { Badge, Checkbox, Facts, Heading, href, Input, Note, notify, Status } from "../components/parts";
import { List, Table } from "../components/table";
import { bytes, compact, count, duration, NONE, plural } from "../format";

interface Broker {
  node: number;
  address: string;
  up: boolean;
  leads: number;
  replicas: number;
  /** The advertised address of each Kafka listener. */
  kafka: Record<string, string>;
  rack: string | null;
  cordoned: boolean;
  leader_priority: number;
  report: { version: string; uptime_ms: number; disk_free_bytes: number; not_safe_to_stop: string[] | null } | null;
}

interface Cluster {
  healthy: boolean;
  sentence: string;
  problems: string[];
  warnings: string[];
  brokers: Broker[];
  coordinator: number | null;
  topics: number;
  partitions: number;
}

interface Sample {
  time: number;
  produced: number;
  consumed: number;
  latency_ms: number | null;
  lag: number;
  disk_bytes: number;
}

interface Move {
  topic: string;
  partition: number;
  adding: number[];
  removing: number[];
  bytes: number | null;
  copied: number | null;
}

export function Overview() {
  const view = useView<Cluster>("overview");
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
      <div role="status">
        {cluster && (
          <div class={`note ${cluster.healthy ? "good" : "bad"}`}>
            <b>{cluster.sentence}</b>
            {[...cluster.problems.slice(2), ...cluster.warnings].map((line) => (
              <p key={line}>{line}</p>
            ))}
          </div>
        )}
      </div>
      {cluster && (
        <>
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

function History() {
  const view = useView<{ rows: { node: number; samples: Sample[] }[] }>("history", {}, 5000);
  const [times, brokers] = useMemo(() => {
    const rows = view.data?.rows ?? [];
    const all = [...new Set(rows.flatMap((it) => it.samples.map((sample) => sample.time)))].sort((one, other) => one - other);
    const byTime = rows.map(({ node, samples }) => [node, new Map(samples.map((it) => [it.time, it]))] as const);
    // The newest interval is left out until every broker has reported it, or the sums would dip.
    if (byTime.some(([, samples]) => !samples.has(all.at(-1)!))) all.pop();
    return [all.filter((time) => time > all.at(-1)! - 3600), byTime];
  }, [view.data]);
  const sum = (field: keyof Sample) =>
    times.map((time) => brokers.reduce((total, [, it]) => total + (it.get(time)?.[field] ?? 0), 0));
  const each = (field: keyof Sample) =>
    Object.fromEntries(brokers.map(([node, it]) => [`Broker ${node}`, times.map((time) => it.get(time)?.[field] ?? null)]));
  return (
    <>
      <h2>Last hour</h2>
      <Status view={view} />
      {view.data && !times.length && (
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
          <Chart title="Consumer lag" times={times} series={{ Records: sum("lag") }} format={compact} />
          <Chart title="Disk used by logs" times={times} series={each("disk_bytes")} format={bytes} isBinary />
        </div>
      )}
    </>
  );
}

export function Brokers() {
  const view = useView<Cluster>("overview");
  const identity = (it: Broker) => (
    <>
      <b>Broker {it.node}</b> {it.node === view.data?.coordinator && <Badge>controller</Badge>}
      <small>{[Object.values(it.kafka)[0] ?? it.address, it.rack && `rack ${it.rack}`].filter(Boolean).join(" · ")}</small>
    </>
  );
  const state = (it: Broker) => (
    <>
      <Badge kind={it.up ? "good" : "bad"}>{it.up ? "up" : "down"}</Badge>
      {it.cordoned && <Badge kind="warn">cordoned</Badge>}
      {it.leader_priority !== 100 && <Badge>leader priority {it.leader_priority}</Badge>}
      {it.report && <small>{`Version ${it.report.version}, started ${duration(it.report.uptime_ms)} ago`}</small>}
    </>
  );
  function stopping({ up, report }: Broker) {
    const reasons = report?.not_safe_to_stop;
    if (!up || !reasons) return up ? <Badge>checking</Badge> : null;
    return reasons.length ? (
      [<Badge kind="warn">not safe to stop</Badge>, <small>{reasons.join("; ")}</small>]
    ) : (
      <Badge kind="good">safe to stop</Badge>
    );
  }
  const actions = (it: Broker) => (
    <>
      {session.may_alter_configs && <Settings broker={it} />}
      {session.may_alter && (
        <Opener label="Drain" of={`broker ${it.node}`} kind="danger" dialog={(close) => <Drain node={it.node} close={close} />} />
      )}
    </>
  );
  return (
    <>
      <Heading title="Brokers" />
      <Status view={view} />
      {view.data && (
        <>
          <Table
            label="Brokers"
            rows={view.data.brokers}
            rowKey={(it) => it.node}
            columns={[
              { title: "Broker", kind: "wide", cell: identity },
              { title: "State", kind: "wide", cell: state },
              { title: "Leaders", kind: "number", cell: (it) => count(it.leads) },
              { title: "Replicas", kind: "number", cell: (it) => count(it.replicas) },
              { title: "Disk free", kind: "number", cell: (it) => bytes(it.report?.disk_free_bytes) },
              { title: "Stopping (one at a time)", kind: "wide", cell: stopping },
              (session.may_alter || session.may_alter_configs) && { title: "Actions", kind: "buttons", cell: actions },
            ]}
          />
          <h2>Reassignments</h2>
          <Moves />
        </>
      )}
    </>
  );
}

function Settings({ broker: { node, cordoned, leader_priority } }: { broker: Broker }) {
  async function submit(values: Values) {
    await send(
      "PUT",
      "broker",
      { number: node },
      { cordoned: !!values("cordoned"), leader_priority: Number(values("priority")) },
    );
    return `Saved the settings of broker ${node}.`;
  }
  return (
    <Action label="Settings" of={`of broker ${node}`} title={`Settings of broker ${node}`} confirm="Save" submit={submit}>
      <Checkbox label="Cordoned: place no new replicas on this broker" name="cordoned" defaultChecked={cordoned} />
      <Input
        label="Leader priority"
        name="priority"
        type="number"
        min={0}
        max={1000}
        required
        defaultValue={`${leader_priority}`}
        hint="The default is 100. With 0, the broker leads only partitions that no other broker can lead."
      />
    </Action>
  );
}

function Drain({ node, close }: Closable & { node: number }) {
  type Plan = Listing<{ topic: string; partition: number; to: number }> & { blocked: number; blocked_examples: string[] };
  const view = useView<Plan>("drain", { number: node }, 5000);
  const [progress, setProgress] = useState("");
  const isOpen = useRef(true);
  useEffect(() => () => (isOpen.current = false), []);
  async function submit(values: Values) {
    if (values("cordon")) await send("PUT", "broker", { number: node }, { cordoned: true, leader_priority: 0 });
    for (let total = 0; ;) {
      const step = await send<{ started: number; remaining: number; blocked: number }>("PUT", "drain", { number: node });
      total += step.started;
      const staying = step.blocked + step.remaining;
      if (!step.remaining || !isOpen.current) {
        return `Started ${plural(total, "move")} off broker ${node}.${staying ? ` It keeps ${plural(staying, "replica")}.` : ""}`;
      }
      setProgress(
        `Started ${count(total)} of ${plural(total + step.remaining, "move")}. Keep this dialog open to start the rest.`,
      );
    }
  }
  const plan = view.data;
  return (
    <Dialog title={`Drain broker ${node}?`} confirm="Drain" isDestructive isDisabled={!plan} submit={submit} close={close}>
      {session.may_alter_configs && plan && (
        <Checkbox label="Also cordon the broker and set its leader priority to 0" name="cordon" defaultChecked={plan.total > 0} />
      )}
      <Status view={view} />
      {plan && (
        <>
          <p>{plural(plan.total, "replica")} will be copied to other brokers, and then deleted from this one.</p>
          {plan.blocked > 0 && (
            <p class="note warn">
              {plural(plan.blocked, "replica")} cannot move, such as {plan.blocked_examples.join(", ")}. No other reachable,
              uncordoned broker lacks these partitions. Add a broker, or lower the replication factor. While this broker is
              cordoned, you cannot create topics with as many replicas.
            </p>
          )}
          <Table
            label="Planned moves"
            rows={plan.rows}
            rowKey={(it) => `${it.topic}/${it.partition}`}
            columns={[
              { title: "Partition", cell: (it) => `${it.topic}/${it.partition}` },
              { title: "Moves to", cell: (it) => `broker ${it.to}` },
            ]}
          />
          {plan.total > plan.rows.length && <Note>The first {plan.rows.length} moves are shown.</Note>}
        </>
      )}
      <div role="status">{progress}</div>
    </Dialog>
  );
}

function Moves() {
  const name = (it: Move) => `${it.topic}/${it.partition}`;
  const progress = (it: Move) =>
    it.bytes == null ? (
      "waiting for a leader"
    ) : (
      <>
        <progress aria-label={`Progress of ${name(it)}`} max={it.bytes || 1} value={it.copied ?? 0} /> {bytes(it.copied ?? 0)} of{" "}
        {bytes(it.bytes)}
      </>
    );
  function cancel(it: Move) {
    async function submit() {
      await send("DELETE", "moves", { name: it.topic, partition: it.partition });
      return `Cancelled the move of ${name(it)}.`;
    }
    return (
      <Action label="Cancel move" of={`of ${name(it)}`} title={`Cancel the move of ${name(it)}?`} kind="danger" submit={submit}>
        <p>The partition returns to its previous replicas.</p>
      </Action>
    );
  }
  return (
    <List<Move>
      label="Reassignments"
      view="moves"
      pollMs={1000}
      empty="No partition is being moved."
      rowKey={name}
      columns={[
        { title: "Partition", cell: (it) => <a href={href("topics", it.topic, "partitions")}>{name(it)}</a> },
        { title: "From broker", cell: (it) => it.removing.join(", ") || NONE },
        { title: "To broker", cell: (it) => it.adding.join(", ") || NONE },
        { title: "Copied", kind: "wide", cell: progress },
        session.may_alter && { title: "Actions", kind: "buttons", cell: cancel },
      ]}
    />
  );
}
