// The list of brokers, each broker's page, and the reassignments that drain a broker.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { send, session, useView } from "../api";
import { Action, type Closable, Dialog, Opener, type Values } from "../components/forms";
import { Badge, Checkbox, Facts, Heading, href, Input, Note, type PageProps, Problem, Status, Tabs } from "../components/parts";
import { List, Table } from "../components/table";
import { bytes, count, duration, NONE, plural } from "../format";
import type {
  BrokerChange,
  BrokerOverview,
  BrokerReplicaRow,
  ClusterOverview,
  DrainMove,
  DrainPreview,
  DrainProgress,
  Listing,
  ReassignmentRow,
} from "../types";
import { History } from "./cluster";
import { StartupOptions } from "./configs";

export function Brokers() {
  const view = useView<ClusterOverview>("overview");
  const identity = (it: BrokerOverview) => (
    <>
      <a href={href("brokers", it.node)}>Broker {it.node}</a> {it.node === view.data?.coordinator && <Badge>controller</Badge>}
      <small>{[Object.values(it.kafka)[0] ?? it.address, it.rack && `rack ${it.rack}`].filter(Boolean).join(" · ")}</small>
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

export function Broker({ name, tab = "load" }: PageProps) {
  const view = useView<ClusterOverview>("overview");
  const broker = view.data?.brokers.find((it) => `${it.node}` === name);
  return (
    <>
      <Heading title={`Broker ${name}`} parent={["Brokers", "brokers"]}>
        {broker && actions(broker)}
      </Heading>
      <Status view={view} />
      {view.data && !broker && <Problem text={`The cluster has no broker ${name}.`} />}
      {broker && (
        <>
          <Facts
            facts={{
              State: [broker.node === view.data?.coordinator && <Badge>controller</Badge>, state(broker)],
              Leaders: count(broker.leads),
              Replicas: count(broker.replicas),
              "Disk free": bytes(broker.report?.disk_free_bytes),
              Rack: broker.rack,
              Maintenance: stopping(broker),
              gRPC: broker.address,
              ...Object.fromEntries(Object.entries(broker.kafka).map(([listener, address]) => [`Kafka (${listener})`, address])),
            }}
          />
          {broker.report?.problems.map((text) => (
            <Problem key={text} text={`Problem: ${text}`} />
          ))}
          {broker.report?.warnings.map((text) => (
            <Note key={text}>Warning: {text}</Note>
          ))}
          <Tabs base={["brokers", name]} tabs={{ load: "Load", replicas: "Replicas", configs: "Configs" }} current={tab} />
          {tab === "load" && <History only={broker.node} />}
          {tab === "replicas" && <Replicas {...broker} />}
          {tab === "configs" && <StartupOptions node={broker.node} />}
        </>
      )}
    </>
  );
}

function Replicas({ node, up }: BrokerOverview) {
  const name = (it: BrokerReplicaRow) => `${it.topic}/${it.partition}`;

  function condition({ closed, in_sync }: BrokerReplicaRow) {
    if (!up || closed) return <Badge kind="bad">{up ? `offline, ${closed}` : "down"}</Badge>;
    return in_sync ? <Badge kind="good">in sync</Badge> : <Badge kind="warn">out of sync</Badge>;
  }

  return (
    <List<BrokerReplicaRow>
      label="Replicas"
      view="broker-replicas"
      query={{ number: node }}
      pollMs={3000}
      filter="Topic contains"
      empty="This broker has no replicas."
      rowKey={name}
      columns={[
        { title: "Partition", kind: "wide", cell: (it) => <a href={href("topics", it.topic, "partitions")}>{name(it)}</a> },
        { title: "Role", cell: (it) => (it.leads ? "leader" : it.witness ? "witness" : "follower") },
        { title: "State", cell: condition },
        { title: "Size", kind: "number", cell: (it) => bytes(it.bytes) },
      ]}
    />
  );
}

const state = (it: BrokerOverview) => (
  <>
    <Badge kind={it.up ? "good" : "bad"}>{it.up ? "up" : "down"}</Badge>
    {it.cordoned && <Badge kind="warn">cordoned</Badge>}
    {it.drained && <Badge kind="warn">drained</Badge>}
    {it.leader_priority !== 100 && <Badge>leader priority {it.leader_priority}</Badge>}
    {it.report && <small>{`Version ${it.report.version}, started ${duration(it.report.uptime_ms)} ago`}</small>}
  </>
);

function stopping({ up, report }: BrokerOverview) {
  const reasons = report?.not_safe_to_stop;
  if (!up || !reasons) return up ? <Badge>checking</Badge> : null;
  return reasons.length ? (
    [<Badge kind="warn">not safe to stop</Badge>, <small>{reasons.join("; ")}</small>]
  ) : (
    <Badge kind="good">safe to stop</Badge>
  );
}

const actions = (it: BrokerOverview) => (
  <>
    {session.may_alter_configs && <Settings broker={it} />}
    {session.may_alter && it.drained && (
      <Action
        label="End drain"
        of={`of broker ${it.node}`}
        title={`End the drain of broker ${it.node}?`}
        submit={() =>
          send("DELETE", "drain", { number: it.node }).then(() => `Broker ${it.node} is no longer marked as drained.`)
        }
      >
        <p>The balancer may move replicas to the broker again, unless it is cordoned. Running moves continue.</p>
      </Action>
    )}
    {session.may_alter && (
      <Opener label="Drain" of={`broker ${it.node}`} kind="danger" dialog={(close) => <Drain node={it.node} close={close} />} />
    )}
  </>
);

function Settings({ broker: { node, cordoned, leader_priority } }: { broker: BrokerOverview }) {
  async function submit(values: Values) {
    await send("PUT", "broker", { number: node }, {
      cordoned: !!values("cordoned"),
      leader_priority: Number(values("priority")),
    } satisfies BrokerChange);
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
  const view = useView<Listing<DrainMove> & DrainPreview>("drain", { number: node }, 5000);
  const [progress, setProgress] = useState("");
  const isOpen = useRef(true);
  useLayoutEffect(() => () => (isOpen.current = false), []);
  async function submit(values: Values) {
    if (values("cordon"))
      await send("PUT", "broker", { number: node }, { cordoned: true, leader_priority: 0 } satisfies BrokerChange);
    for (let total = 0; ;) {
      const step = await send<DrainProgress>("PUT", "drain", { number: node });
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
  const name = (it: ReassignmentRow) => `${it.topic}/${it.partition}`;
  const progress = (it: ReassignmentRow) =>
    it.bytes == null ? (
      "waiting for a leader"
    ) : (
      <>
        <progress aria-label={`Progress of ${name(it)}`} max={it.bytes || 1} value={it.copied ?? 0} /> {bytes(it.copied ?? 0)} of{" "}
        {bytes(it.bytes)}
      </>
    );
  function cancel(it: ReassignmentRow) {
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
    <List<ReassignmentRow>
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
