// The list of ACLs, and the dialog that creates them from a preset or from chosen operations.

import { useState } from "preact/hooks";
import { session } from "../api";
import { type Closable, Opener, type Values } from "../components/forms";
import { Badge, Checkbox, Heading, Input, Select } from "../components/parts";
import { PlanAction, PlanDialog } from "../components/plan";
import { List } from "../components/table";
import type { AclSummary, AclText } from "../types";

/** Operations on one resource. `label` names the field in which the user enters the resource's name. */
type Grant = [label: string, resource: string, ...operations: string[]];

const describeAcl = (it: AclText) =>
  `${it.permission} ${it.principal} ${it.operation} on ${it.resource} ${it.name}${it.pattern === "prefixed" ? "*" : ""}`;

export function Acls() {
  const remove = (it: AclText) => (
    <PlanAction
      label="Delete"
      of={`ACL ${describeAcl(it)}`}
      title="Delete this ACL?"
      kind="danger"
      changes={() => [{ delete_acl: it }]}
    >
      <p>
        <code>{describeAcl(it)}</code>
      </p>
    </PlanAction>
  );
  return (
    <>
      <Heading title="ACLs">
        {session.may_alter && <Opener label="Create ACL" kind="primary" dialog={(close) => <CreateAcl close={close} />} />}
      </Heading>
      <List<AclText, AclSummary>
        label="ACLs"
        view="acls"
        filter="Principal or resource contains"
        empty="There are no ACLs yet."
        rowKey={(it) => JSON.stringify(it)}
        above={(data) =>
          data?.enforced === false && (
            <p class="note warn">
              ACLs are not enforced until the brokers run with <code>--acls enforce</code>.
            </p>
          )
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

  function changes(values: Values) {
    const acls = grants.flatMap(([label, resource, ...operations]) =>
      operations
        .filter((operation) => preset || values(operation))
        .map((operation) => ({
          principal: values("principal"),
          permission: preset ? "allow" : values("permission"),
          operation,
          resource,
          name: values(label),
          pattern: values(`${label} pattern`) || "literal",
          hosts: values("hosts"),
        })),
    );

    if (!acls.length) throw new Error("Choose at least one operation.");
    return acls.map((acl) => ({ create_acl: acl }));
  }

  const summary = preset?.map(([label, , ...operations]) => `${operations.join(", ")} on the ${label.toLowerCase()}`).join("; ");
  return (
    <PlanDialog title="Create ACL" confirm="Create ACL" changes={changes} close={close}>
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
    </PlanDialog>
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
