// Users and quotas.

import { session } from "../api";
import { Action, type Values } from "../components/forms";
import { Checkbox, Heading, Input, Note, Select } from "../components/parts";
import { applyChanges } from "../components/plan";
import { List } from "../components/table";
import { bytes, count, editableValue } from "../format";
import type { QuotaRow, UserRow } from "../types";

export function Users() {
  const password = (
    <>
      <Input label="Password" name="password" type="password" autocomplete="new-password" required />
      {!isSecureContext && <Note>This connection does not use TLS, so the password is sent in plain text.</Note>}
    </>
  );
  const actions = ({ name }: UserRow) => (
    <>
      <Action
        label="Set password"
        of={`of ${name}`}
        title={`Set the password of ${name}`}
        submit={(values) => applyChanges([{ set_password: { name, password: values("password") } }])}
      >
        {password}
      </Action>
      <Action
        label="Delete"
        of={`user ${name}`}
        title={`Delete user ${name}?`}
        kind="danger"
        submit={() => applyChanges([{ delete_user: name }])}
      >
        <p>The user can no longer log in. Its ACLs and quotas remain.</p>
      </Action>
    </>
  );
  return (
    <>
      <Heading title="Users">
        {session.may_alter && (
          <Action
            label="Create user"
            kind="primary"
            submit={(values) => applyChanges([{ create_user: { name: values("name"), password: values("password") } }])}
          >
            <Input label="Name" name="name" required />
            {password}
          </Action>
        )}
      </Heading>
      <List<UserRow>
        label="Users"
        view="users"
        filter="Name contains"
        empty="There are no users with a password yet."
        rowKey={(it) => it.name}
        columns={[
          { title: "User", kind: "wide", cell: (it) => <b>{it.name}</b> },
          { title: "Mechanisms", kind: "wide", cell: (it) => it.mechanisms.join(", ") },
          session.may_alter && { title: "Actions", kind: "buttons", cell: actions },
        ]}
      />
    </>
  );
}

const QUOTAS: Record<string, string> = {
  producer_byte_rate: "Produce rate",
  consumer_byte_rate: "Consume rate",
  request_percentage: "Request time",
  connection_creation_rate: "Connection rate",
};
const ENTITY_TYPES = { user: "User", "client-id": "Client id", ip: "IP address" };
const LIMIT_HINT = "Bytes per second such as 10MiB, percent of a thread, or connections per second. It applies on each broker.";

const describeEntity = ({ entity }: QuotaRow) =>
  Object.entries(entity)
    .map(([type, name]) => (name == null ? `default ${type}` : `${type} ${name}`))
    .join(", ");

export function Quotas() {
  function set(entity: QuotaRow["entity"], key: string, rate?: string) {
    const parts = Object.entries(entity).map(([entity_type, name]) => ({ entity_type, name: name ?? undefined }));
    return applyChanges([{ set_quota: { entity: parts, key, rate } }]);
  }

  function create(values: Values) {
    const given = Object.keys(ENTITY_TYPES).filter((type) => values(type) || values(`default ${type}`));
    if (!given.length) throw new Error("Enter a user, a client id or an IP address, or choose a default.");
    if (given.some((type) => values(type) && values(`default ${type}`)))
      throw new Error("A default quota has no name. Clear the name, or untick the default.");

    return set(Object.fromEntries(given.map((type) => [type, values(type) || null])), values("key"), values("limit"));
  }

  const limit = ({ key, rate }: QuotaRow) =>
    key.endsWith("byte_rate") ? `${bytes(rate)}/s` : `${count(rate)}${key === "request_percentage" ? " %" : "/s"}`;
  function actions(it: QuotaRow) {
    const name = `${it.key} of ${describeEntity(it)}`;
    return (
      <>
        <Action
          label="Edit"
          of={name}
          title={`Edit ${name}`}
          confirm="Save"
          submit={(values) => set(it.entity, it.key, values("limit"))}
        >
          <Input label="Limit" name="limit" required defaultValue={editableValue(it.key, `${it.rate}`)} hint={LIMIT_HINT} />
        </Action>
        <Action label="Delete" of={name} title="Delete this quota?" kind="danger" submit={() => set(it.entity, it.key)}>
          <p>
            <code>{name}</code>
          </p>
        </Action>
      </>
    );
  }
  return (
    <>
      <Heading title="Quotas">
        {session.may_alter_configs && (
          <Action label="Create quota" kind="primary" submit={create}>
            <p>
              Enter a user, a client id or both. The connection rate applies to an IP address. A default applies separately to
              each one that has no quota of its own.
            </p>
            <div class="row">
              {Object.entries(ENTITY_TYPES).map(([type, label]) => (
                <Input key={type} label={label} name={type} />
              ))}
            </div>
            <div class="row">
              {Object.keys(ENTITY_TYPES).map((type) => (
                <Checkbox key={type} label={`Default ${type}`} name={`default ${type}`} />
              ))}
            </div>
            <Select label="Quota" name="key" options={QUOTAS} />
            <Input label="Limit" name="limit" required hint={LIMIT_HINT} />
          </Action>
        )}
      </Heading>
      <List<QuotaRow>
        label="Quotas"
        view="quotas"
        filter="Entity contains"
        empty="There are no quotas yet."
        rowKey={(it) => JSON.stringify([it.entity, it.key])}
        columns={[
          { title: "Entity", kind: "wide", cell: (it) => <b>{describeEntity(it)}</b> },
          { title: "Quota", cell: (it) => QUOTAS[it.key] ?? it.key },
          { title: "Limit", kind: "number", cell: limit },
          session.may_alter_configs && { title: "Actions", kind: "buttons", cell: actions },
        ]}
      />
    </>
  );
}
