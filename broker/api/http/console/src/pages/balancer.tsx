// The balancer: its mode, the brokers' load, and the preview and progress of a rebalance.

import { send, session, useView } from "../api";
import { Action, type Closable, Dialog, Opener } from "../components/forms";
import { Badge, Facts, Heading, Note, Status, ZonedTime } from "../components/parts";
import { Hidden } from "../components/permission";
import { type Column, Table } from "../components/table";
import { bytes, count, plural } from "../format";
import type {
  BalancerState,
  Cancellation,
  Caveats,
  Forecast,
  Load,
  ModeChange,
  Move,
  RebalancePlan,
  Rebalance,
  RebalancePreview,
  Usage,
} from "../types";

export function Balancer() {
  const view = useView<BalancerState>("balancer", {}, 2000);
  const state = view.data;
  return (
    <>
      <Heading title="Balancer">{state && <Actions {...state} />}</Heading>
      <Status view={view} />
      {state && <Summary {...state} />}
      {state?.rebalance && <Progress {...state.rebalance} />}
    </>
  );
}

const isActive = (state: BalancerState): boolean => state.requested || state.rebalance?.state === "running";

function Actions(state: BalancerState) {
  const nextMode = state.automatic ? "off" : "on";

  async function switchMode() {
    await send("PUT", "balancer", {}, { automatic: !state.automatic } satisfies ModeChange);
    return `Automatic balancing is ${nextMode}.`;
  }

  async function cancel() {
    const { cancelled } = await send<Cancellation>("DELETE", "rebalance");
    return cancelled ? "Cancelled the rebalance." : "The rebalance had already ended.";
  }

  return (
    <>
      {session.may_alter && (
        <Action label={`Turn ${nextMode}`} title={`Turn automatic balancing ${nextMode}`} submit={switchMode}>
          <p>
            The cluster will {state.automatic && "no longer "}replace lost replicas, relieve full disks and even out traffic by
            itself.
          </p>
        </Action>
      )}
      {session.may_alter && isActive(state) && (
        <Action label="Cancel rebalance" confirm="Stop the moves" kind="danger" submit={cancel}>
          <p>Finished moves stay, and copies that restore lost replicas continue.</p>
          <p>Optional moves then wait for one cooldown, or until you start a rebalance or turn automatic balancing on again.</p>
        </Action>
      )}
      <Opener label="Preview rebalance" kind="primary" dialog={(close) => <Preview close={close} />} />
    </>
  );
}

function Summary(state: BalancerState) {
  const activity = isActive(state) ? "rebalancing" : "idle";
  return (
    <>
      <Facts
        facts={{
          "Automatic mode": state.automatic ? <Badge kind="good">on</Badge> : <Badge>off</Badge>,
          Activity: state.pause ? <Badge kind="warn">paused</Badge> : <Badge>{activity}</Badge>,
          "Drained brokers": state.drained.join(", ") || null,
        }}
      />
      <Notes {...state} />
      {state.automatic && !state.pause && state.delay && <Note>{state.delay}</Note>}
      <h2>Current load</h2>
      <Loads label="Current load" brokers={state.brokers.map((it) => ({ ...it, after: it.before }))} />
    </>
  );
}

function Progress(rebalance: Rebalance) {
  return (
    <>
      <h2>{rebalance.requested ? "Requested" : "Automatic"} rebalance</h2>
      <Facts
        facts={{
          State: <Badge kind={rebalance.state === "finished" ? "good" : undefined}>{rebalance.state}</Badge>,
          Started: <ZonedTime ms={rebalance.started_at} />,
          "Moves done": `${count(rebalance.moves_done)} of ${count(rebalance.moves_total)}`,
          Copied:
            rebalance.state === "cancelled"
              ? bytes(rebalance.bytes_done)
              : `${bytes(rebalance.bytes_done)} of ${bytes(rebalance.bytes_total)}`,
        }}
      />
      <Moves {...rebalance} />
    </>
  );
}

function Preview({ close }: Closable) {
  const view = useView<RebalancePreview>("rebalance", {}, 10_000);
  const plan = view.data;

  async function start() {
    await send("PUT", "rebalance");
    return "Started a rebalance.";
  }

  return (
    <Dialog title="Rebalance" confirm="Start" isDisabled={!session.may_alter || !plan?.moves_total} submit={start} close={close}>
      <Status view={view} />
      {plan && (
        <>
          <p>
            {plan.moves_total ? `${plural(plan.moves_total, "move")} will copy ${bytes(plan.bytes_total)}.` : "Nothing to move."}
          </p>
          <Notes {...plan} />
          {plan.brokers
            .filter((it) => it.liveness === "down")
            .map((it) => (
              <Note key={it.node}>Broker {it.node} is down, and keeps its replicas until it counts as lost.</Note>
            ))}
          {plan.unreported.length > 0 && <Note>These brokers sent no fresh load report: {plan.unreported.join(", ")}.</Note>}
          <Moves {...plan} />
        </>
      )}
    </Dialog>
  );
}

function Notes({ pause, obstacles, obstacles_total }: Caveats) {
  return (
    <>
      {pause && <Note>{pause}</Note>}
      {obstacles.map((text, nth) => (
        <Note key={nth}>{text}</Note>
      ))}
      {obstacles_total > obstacles.length && <Note>And {plural(obstacles_total - obstacles.length, "more problem")}.</Note>}
    </>
  );
}

function Moves({ moves, moves_total, brokers }: RebalancePlan) {
  if (!moves_total) return null;

  const isTransfer = (move: Move) => move.to.every((node) => move.from.includes(node));
  return (
    <>
      {brokers.length > 0 && (
        <>
          <h3>Load before and after</h3>
          <Loads label="Load before and after" brokers={brokers} />
        </>
      )}
      <h3>Moves</h3>
      <Table
        label="Moves"
        rows={moves}
        rowKey={(it) => moves.indexOf(it)}
        columns={[
          {
            title: "Partition",
            kind: "wide",
            cell: (it) => (it.topic ? `${it.topic}/${it.partition}` : <Hidden needs="describe on the topic" />),
          },
          { title: "From", cell: (it) => it.from.join(", ") },
          { title: "To", cell: (it) => it.to.join(", ") },
          { title: "Copy", kind: "number", cell: (it) => (isTransfer(it) ? "leader only" : bytes(it.bytes)) },
          moves.some((it) => it.state) && { title: "State", cell: (it) => it.state },
          { title: "Reason", kind: "wide", cell: (it) => it.reason },
        ]}
      />
      {moves_total > moves.length && <p class="quiet">And {plural(moves_total - moves.length, "more move")}.</p>}
    </>
  );
}

/** One bar for each value, and a second one if the moves change the value. */
function Loads({ label, brokers }: { label: string; brokers: Forecast[] }) {
  function column(title: string, measure: (load: Load) => [share: number, text: string]): Column<Forecast> {
    function cell(broker: Forecast) {
      const [oldShare, oldText] = measure(broker.before);
      const [newShare, newText] = measure(broker.after);
      return (
        <div class="load">
          {oldText === newText ? oldText : `${oldText} → ${newText}`}
          <progress aria-hidden="true" value={oldShare} />
          {oldText !== newText && <progress aria-hidden="true" value={newShare} />}
        </div>
      );
    }
    return { title, cell };
  }

  function relative(title: string, field: "replicas" | "leaders" | "traffic", format: (value: number) => string) {
    const highest = Math.max(1, ...brokers.flatMap((it) => [it.before[field], it.after[field]]));
    return column(title, (load) => [load[field] / highest, format(load[field])]);
  }

  const measured = ({ title, cell }: Column<Forecast>): Column<Forecast> => ({
    title,
    cell: (it) => (it.liveness === "up" ? cell(it) : "unknown"),
  });

  const usage = ({ used, limit }: Usage): [number, string] =>
    limit ? [used / limit, `${Math.floor((100 * used) / limit)} %`] : [0, bytes(used)];

  return (
    <Table
      label={label}
      rows={brokers}
      rowKey={(it) => it.node}
      empty="The brokers have not reported their load yet."
      columns={[
        { title: "Broker", cell: (it) => (it.liveness === "up" ? it.node : `${it.node} (${it.liveness})`) },
        measured(relative("Traffic", "traffic", (value) => `${bytes(value)}/s`)),
        measured(column("Disk", (load) => usage(load.disk))),
        measured(column("Table memory", (load) => usage(load.memory))),
        relative("Replicas", "replicas", count),
        relative("Preferred leaders", "leaders", count),
      ]}
    />
  );
}
