// The list of ACLs, and the dialog that creates them from a preset or from chosen operations.

import { useState } from "preact/hooks";
import { send, session } from "../api";
import { Action, type Closable, Dialog, Opener, type Values } from "../components/forms";
import { Badge, Checkbox, Heading, Input, Select } from "../components/parts";
import { List } from "../components/table";
import type { AclBatch, AclFields, AclSummary } from "../types";

/** Operations on one resource. `label` names the field in which the user enters the resource's name. */
type Grant = [label: string, resource: string, ...operations: string[]];

const describeAcl = (it: AclFields) =>
  `${it.permission} ${it.principal} ${it.operation} on ${it.resource} ${it.name}${it.pattern === "prefixed" ? "*" : ""}`;

export function Acls() {
  const remove = (it: AclFields) => (
    <Action
      label="Delete"
      of={`ACL ${describeAcl(it)}`}
      title="Delete this ACL?"
      kind="danger"
      submit={() => send("DELETE", "acls", {}, it).then(() => "Deleted the ACL.")}
    >
      <p>
        <code>{describeAcl(it)}</code>
      </p>
    </Action>
  );
  return (
    <>
      <Heading title="ACLs">
        {session.may_alter && <Opener label="Create ACL" kind="primary" dialog={(close) => <CreateAcl close={close} />} />}
      </Heading>
      <List<AclFields, AclSummary>
        label="ACLs"
        view="acls"
        filter="Principal or resource contains"
        empty="There are no ACLs yet."
        rowKey={(it) => JSON.stringify(it)}
        above={(data) =>
          data?.enforced === false && <p class="note warn">ACLs are not enforced until the brokers run with --acls enforce.</p>
        }
        columns={[
          { title: "Principal", kind: "wide", cell: (it) => <b>{it.principal}</b> },
          { title: "Permission", cell: (it) => <Badge kind={it.permission === "allow" ? "good" : "bad"}>{it.permission}</Badge> },
          { title: "Operation", cell: (it) => it.operation },
          { title: "Resource", cell: (it) => it.resource },
          { title: "Name", cell: (it) => it.name },
          { title: "Pattern", cell: (it) => it.pattern },
          { title: "Hosts", cell: (it) => it.hosts },
          session.may_alter && { title: "Actions", kind: "buttons", cell: remove },
        ]}
      />
    </>
  );
}

function CreateAcl({ close }: Closable) {
  const [presetName, setPresetName] = useState("Custom");
  const [customResource, setCustomResource] = useState("topic");
  const preset = PRESETS[presetName];
  const grants: Grant[] = preset ?? [["Resource name", customResource, ...OPERATIONS[customResource]!]];

  async function submit(values: Values) {
    const principal = values("principal").trim();
    const acls = grants.flatMap(([label, resource, ...operations]) =>
      operations
        .filter((operation) => preset || values(operation))
        .map((operation) => ({
          principal: principal.includes(":") ? principal : `User:${principal}`,
          permission: preset ? "allow" : values("permission"),
          operation,
          resource,
          name: resource === "cluster" ? "kafka-cluster" : values(label),
          pattern: values(`${label} pattern`) || "literal",
          hosts: values("hosts").trim() || "*",
        })),
    );
    if (!acls.length) throw new Error("Choose at least one operation.");

    await send("PUT", "acl-batch", {}, { acls } satisfies AclBatch);
    return acls.length === 1 ? `Created the ACL: ${describeAcl(acls[0]!)}.` : `Created ${acls.length} ACLs for ${principal}.`;
  }

  const summary = preset?.map(([label, , ...operations]) => `${operations.join(", ")} on the ${label.toLowerCase()}`).join("; ");
  return (
    <Dialog title="Create ACL" confirm="Create ACL" submit={submit} close={close}>
      <div class="row">
        <Input label="Principal" name="principal" required hint="A user name, User:NAME, or User:* for everyone." />
        <Input label="Hosts" name="hosts" placeholder="*" hint="An IP address or range." />
      </div>
      <Select
        label="Preset"
        options={["Custom", ...Object.keys(PRESETS)]}
        onChange={setPresetName}
        hint={summary && `Allows ${summary}.`}
      />
      {!preset && (
        <div class="row">
          <Select label="Resource type" options={Object.keys(OPERATIONS)} initial={customResource} onChange={setCustomResource} />
          <Select label="Permission" name="permission" options={["allow", "deny"]} />
        </div>
      )}
      {grants
        .filter(([, resource]) => resource !== "cluster")
        .map(([label]) => (
          <div key={label} class="row">
            <Input label={label} name={label} required hint="* matches all names." />
            <Select label={preset ? `${label} pattern` : "Pattern"} name={`${label} pattern`} options={["literal", "prefixed"]} />
          </div>
        ))}
      {!preset && (
        <fieldset key={customResource} class="operations">
          <legend>Operations</legend>
          {OPERATIONS[customResource]!.map((operation) => (
            <Checkbox key={operation} label={operation} name={operation} />
          ))}
        </fieldset>
      )}
    </Dialog>
  );
}

const OPERATIONS: Record<string, string[]> = {
  topic: ["read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs", "all"],
  group: ["read", "describe", "delete", "describe-configs", "alter-configs", "all"],
  cluster: ["describe", "alter", "create", "delete", "describe-configs", "alter-configs", "idempotent-write", "all"],
  "transactional-id": ["write", "describe", "all"],
};

/** The least that each kind of client needs. `read` and `write` imply `describe`. */
const PRESETS: Record<string, Grant[]> = {
  Producer: [["Topic", "topic", "write"]],
  Consumer: [
    ["Topic", "topic", "read"],
    ["Group", "group", "read"],
  ],
  "Transactional producer": [
    ["Topic", "topic", "write"],
    ["Transactional id", "transactional-id", "write"],
  ],
  "Exactly-once processor": [
    ["Input topic", "topic", "read"],
    ["Output topic", "topic", "write"],
    ["Group", "group", "read"],
    ["Transactional id", "transactional-id", "write"],
  ],
  "Queue worker": [
    ["Topic", "topic", "read"],
    ["Share group", "group", "read"],
  ],
  "Table client": [["Table", "topic", "read", "write"]],
  "Topic administrator": [["Topic", "topic", "create", "delete", "alter", "alter-configs"]],
  Observer: [
    ["Cluster", "cluster", "describe", "describe-configs"],
    ["Topic", "topic", "describe", "describe-configs"],
    ["Group", "group", "describe", "describe-configs"],
  ],
};
