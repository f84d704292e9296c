// The configs of a topic, which can be edited in their rows, and the startup options of a broker.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { session, useView } from "../api";
import { Form, type Values } from "../components/forms";
import { Badge, Heading, Input, Note, Select, Status } from "../components/parts";
import { type Changes, confirmPlans, needsReview, planChanges, PlanDialog } from "../components/plan";
import { Filter, Table } from "../components/table";
import { configValue, editableValue, NONE, unitHint } from "../format";
import type { AlterableList, BrokerConfig, Listing, TopicConfig } from "../types";

type Config = BrokerConfig | TopicConfig;

const isChanged = (it: Config) => it.source != null && it.source !== "default";

/** Changed configs come first, and those without effect last. */
const rank = (it: Config) => ("has_effect" in it && !it.has_effect ? 2 : 0) + (isChanged(it) ? 0 : 1);

export function TopicConfigs({ name }: { name: string }) {
  const view = useView<Listing<TopicConfig> & AlterableList>("topic-configs", { name });
  const value = (it: TopicConfig) => (view.data?.may_alter ? <Editor topic={name} config={it} /> : <Value config={it} />);
  return (
    <>
      <Status view={view} />
      {view.data && <Configs rows={view.data.rows} value={value} />}
    </>
  );
}

export function BrokerConfigs() {
  return (
    <>
      <Heading title="Broker configs" />
      <Note>
        These are the startup options of broker {session.node}. Other brokers and topics have their configs on their own pages.
      </Note>
      <StartupOptions />
    </>
  );
}

/** The options of one broker, by default the one that serves the console. Another broker is asked only now and then. */
export function StartupOptions({ node }: { node?: number }) {
  const view = useView<Listing<BrokerConfig>>("broker-configs", { number: node }, node == null ? undefined : 10_000);
  return (
    <>
      <Status view={view} />
      {view.data && <Configs rows={view.data.rows} value={(it) => <Value config={it} />} />}
    </>
  );
}

function Configs<Row extends Config>({ rows, value }: { rows: Row[]; value: (config: Row) => ComponentChildren }) {
  const [filter, setFilter] = useState("");
  const matching = rows.filter((it) => it.name.includes(filter.trim().toLowerCase()));
  const name = (it: Config) => (
    <>
      <b>{it.name}</b>
      <small>{it.documentation}</small>
    </>
  );
  return (
    <div class="configs">
      <Filter label="Name contains" onChange={setFilter} />
      <Table<Row>
        label="Configs"
        rows={matching.toSorted((one, other) => rank(one) - rank(other))}
        rowKey={(it) => it.name}
        empty="Nothing matches the filter."
        columns={[
          { title: "Config", kind: "wide", cell: name },
          { title: "Value", kind: "wide", cell: value },
          { title: "Source", cell: (it) => (isChanged(it) ? <Badge kind="warn">{it.source}</Badge> : (it.source ?? "not set")) },
        ]}
      />
    </div>
  );
}

function Value({ config: { name, value } }: { config: Config }) {
  const human = value ? configValue(name, value) : NONE;
  return (
    <span>
      {human} {value && human !== value && <small>{value}</small>}
    </span>
  );
}

function Editor({ topic, config }: { topic: string; config: TopicConfig }) {
  const { name, value, choices } = config;
  const [isEditing, setEditing] = useState<boolean>();
  const [unconfirmed, setUnconfirmed] = useState<Changes>();
  const cell = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    if (isEditing != null && !unconfirmed) cell.current?.querySelector<HTMLElement>("input, select, button")?.focus();
  }, [isEditing, unconfirmed]);
  // A changed config moves to the top, and a row that moves loses the focus.
  useLayoutEffect(() => {
    if (isEditing === false && document.activeElement === document.body) cell.current?.querySelector("button")?.focus();
  }, [isChanged(config)]);
  async function submit(values: Values) {
    const changes = [
      { alter_topic: { name: topic, ...(values("reset") ? { reset: [name] } : { set: { [name]: values("value") } }) } },
    ];
    const plans = await planChanges(changes);
    if (needsReview(plans)) return setUnconfirmed(changes);

    const report = await confirmPlans(plans);
    setEditing(false);
    return report;
  }

  const buttons = (
    <>
      <button class="primary">Save</button>
      {isChanged(config) && (
        <button name="reset" value="yes">
          Reset to default
        </button>
      )}
      <button type="button" onClick={() => setEditing(false)}>
        Cancel
      </button>
    </>
  );
  const hint = `${unitHint(name) ?? ""} Default: ${configValue(name, config.default ?? "") || "none"}.`;
  return (
    <div
      ref={cell}
      class="editor"
      onKeyDown={(event) => event.key === "Escape" && isEditing && !unconfirmed && setEditing(false)}
    >
      {unconfirmed && (
        <PlanDialog
          title={`Change ${name} of ${topic}?`}
          confirm="Change"
          preview="open"
          changes={() => unconfirmed}
          onDone={() => setEditing(false)}
          close={() => setUnconfirmed(undefined)}
        />
      )}
      {isEditing ? (
        <Form submit={submit} buttons={buttons}>
          {choices?.length ? (
            <Select label="New value" name="value" options={choices} initial={value ?? ""} hint={hint} />
          ) : (
            <Input label="New value" name="value" defaultValue={editableValue(name, value ?? "")} hint={hint} />
          )}
        </Form>
      ) : (
        <>
          <Value config={config} />
          <button aria-label={`Edit ${name}`} onClick={() => setEditing(true)}>
            Edit
          </button>
        </>
      )}
    </div>
  );
}
