// The schema registry: subjects, their versions and the differences between them.

import { useMemo, useState } from "preact/hooks";
import { ApiError, get, send, useView } from "../api";
import { indented } from "../bytes";
import { Action, type Closable, Dialog, Opener, pairs, type Values } from "../components/forms";
import { Marked } from "../components/marked";
import {
  Checkbox,
  Facts,
  Heading,
  href,
  Input,
  LinkTo,
  navigate,
  type PageProps,
  Select,
  Status,
  Tabs,
  TextArea,
} from "../components/parts";
import { Hidden, HiddenNote } from "../components/permission";
import { List } from "../components/table";
import { diff, folded } from "../diff";
import { plural } from "../format";
import type { CompatibilityVerdict, SchemaRegistration, SubjectRow, SubjectVersion, VisibleTotal } from "../types";

const path = (subject: string, more = "") => `subjects/${encodeURIComponent(subject)}${more}`;

export function Subjects() {
  return (
    <>
      <Heading title="Schemas">
        <Opener label="Register schema" kind="primary" dialog={(close) => <Register close={close} />} />
      </Heading>
      <List<SubjectRow, VisibleTotal>
        label="Subjects"
        view="subjects"
        filter="Name contains"
        empty={(it) => (it.may_hide ? "There are no schemas that you may see." : "There are no schemas yet.")}
        above={(it) => it?.may_hide && <HiddenNote what="subjects" needs="describe on its topic" />}
        rowKey={(it) => it.name}
        columns={[
          { title: "Subject", kind: "wide", cell: (it) => <LinkTo section="schemas" name={it.name} /> },
          { title: "Type", cell: (it) => it.language },
          { title: "Latest version", kind: "number", cell: (it) => it.version },
          { title: "Schema id", kind: "number", cell: (it) => it.id },
        ]}
      />
    </>
  );
}

export function Subject({ name, tab }: PageProps) {
  const view = useView<SubjectVersion>("subject", { name, number: tab });
  const shown = view.data;
  async function remove(version?: number) {
    await send("DELETE", path(name, version ? `/${version}` : ""));
    if (version && shown!.versions.length > 1) navigate("schemas", name);
    else navigate("schemas");
    return version ? `Deleted version ${version} of ${name}.` : `Deleted subject ${name}.`;
  }
  async function configure(values: Values) {
    await send("PUT", path(name, "/config"), {}, { compatibility: values("level") });
    return `Set the compatibility of ${name} to ${values("level")}.`;
  }
  const levels = ["NONE", ...["BACKWARD", "FORWARD", "FULL"].flatMap((it) => [it, `${it}_TRANSITIVE`])];
  const references = shown?.references.map((it, nth) => [
    nth > 0 && ", ",
    <a href={href("schemas", it.subject, it.version)}>{it.name}</a>,
  ]);
  return (
    <>
      <Heading title={name} parent={["Schemas", "schemas"]}>
        {shown?.may_write && (
          <Opener label="New version" kind="primary" dialog={(close) => <Register name={name} base={shown} close={close} />} />
        )}
        {shown?.may_configure && (
          <Action label="Set compatibility" submit={configure}>
            <Select label="Level" name="level" options={levels} initial={shown.compatibility ?? ""} />
          </Action>
        )}
        {shown?.may_delete && (
          <>
            <Action
              key={shown.version}
              label="Delete version"
              title={`Delete version ${shown.version} of ${name}?`}
              kind="danger"
              submit={() => remove(shown.version)}
            >
              <p>The version is soft-deleted. Records that use it remain readable.</p>
            </Action>
            <Action label="Delete subject" title={`Delete subject ${name}?`} kind="danger" submit={() => remove()}>
              <p>All versions are soft-deleted. Records that use them remain readable.</p>
            </Action>
          </>
        )}
      </Heading>
      <Status view={view} />
      {shown && (
        <>
          <Facts
            facts={{
              Type: shown.language,
              "Schema id": shown.id,
              Compatibility: shown.compatibility ?? <Hidden needs="describe-configs on the subject's topic" />,
              References: references?.length ? references : "none",
            }}
          />
          <Tabs
            base={["schemas", name]}
            tabs={Object.fromEntries(shown.versions.map((it) => [it, `Version ${it}`]))}
            current={`${shown.version}`}
          />
          <SchemaText key={shown.version} name={name} shown={shown} />
        </>
      )}
    </>
  );
}

function SchemaText({ name, shown }: { name: string; shown: SubjectVersion }) {
  const [other, setOther] = useState("");
  const others = shown.versions.filter((it) => it !== shown.version).map((it) => `${it}`);
  return (
    <>
      {others.length > 0 && (
        <div class="toolbar">
          <Select
            label="Compare with version"
            options={["none", ...others]}
            onChange={(it) => setOther(it === "none" ? "" : it)}
          />
        </div>
      )}
      {other ? (
        <Comparison key={other} name={name} shown={shown} other={other} />
      ) : (
        <pre class="card">
          <Marked text={indented(shown.text)} isJson={shown.language !== "PROTOBUF"} />
        </pre>
      )}
    </>
  );
}

function Comparison({ name, shown, other }: { name: string; shown: SubjectVersion; other: string }) {
  const view = useView<SubjectVersion>("subject", { name, number: other }, 60_000);
  const [older = shown, newer = shown] = [shown, view.data ?? shown].sort((one, two) => one.version - two.version);
  const lines = useMemo(() => diff(indented(older.text), indented(newer.text)), [older.text, newer.text]);
  const [showsAll, setShowsAll] = useState(false);
  if (!view.data) return <Status view={view} />;
  return (
    <>
      <h2>
        Changes from version {older.version} to {newer.version}
      </h2>
      <Checkbox label="Show unchanged lines" onChange={(event) => setShowsAll(event.currentTarget.checked)} />
      <pre class="card">
        {(showsAll ? lines : folded(lines)).map((line) => {
          if (typeof line === "number") return <span class="quiet">{`… ${plural(line, "unchanged line")}\n`}</span>;

          const [mark, text] = line;
          const Line = mark === "+" ? "ins" : mark === "-" ? "del" : "span";
          return <Line>{`${mark} ${text}\n`}</Line>;
        })}
      </pre>
    </>
  );
}

function Register({ name, base: current, close }: Closable & { name?: string; base?: SubjectVersion }) {
  const [base] = useState(current);
  const [verdict, setVerdict] = useState<CompatibilityVerdict>();
  async function submit(values: Values) {
    const subject = name ?? values("subject").trim();
    const references = pairs(values("references")).map(([reference, target]) => {
      const [, referenced, version] = /^(.+):(\d+)$/.exec(target.trim()) ?? [];
      if (!version) throw new Error(`The reference ${reference} must have the form NAME=SUBJECT:VERSION.`);
      return { name: reference, subject: referenced, version: Number(version) };
    });
    const body = { schemaType: values("language"), schema: values("text"), references };
    setVerdict(undefined);
    const check = async () => setVerdict(await send("PUT", path(subject, "/check"), { verbose: "true" }, body));
    if (values("check")) return check();
    const known = base ?? (await get<SubjectVersion>("subject", { name: subject }).catch(() => undefined));
    const { id, version } = await send<SchemaRegistration>("PUT", path(subject), {}, body).catch(async (error: unknown) => {
      if (error instanceof ApiError && error.status === 422) {
        throw new Error(`${error.message.replace(/\.$/, "")}. Check that Type matches the schema's language.`);
      }
      if (!(error instanceof ApiError && error.status === 409)) throw error;
      await check();
      throw new Error("Nothing was registered. Make the schema compatible, or change the subject's compatibility level.");
    });
    if (known?.versions.includes(version)) {
      navigate("schemas", subject, version);
      return `Nothing was registered: the schema is already version ${version} of ${subject}.`;
    }

    navigate("schemas", subject);
    return `Registered schema ${id} under ${subject}.`;
  }
  const check = name != null && (
    <button name="check" value="yes">
      Check compatibility
    </button>
  );
  return (
    <Dialog
      title={name ? `New version of ${name}` : "Register schema"}
      confirm="Register"
      moreButtons={check}
      submit={submit}
      onInput={() => setVerdict(undefined)}
      close={close}
    >
      <div class="row">
        {name == null && <Input label="Subject" name="subject" required hint="For a topic's values, use TOPIC-value." />}
        <Select
          label="Type"
          name="language"
          options={{ AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" }}
          initial={base?.language}
        />
      </div>
      <TextArea label="Schema" name="text" rows={12} required defaultValue={base && indented(base.text)} />
      <TextArea
        label="References"
        name="references"
        rows={1}
        hint="Optional. One NAME=SUBJECT:VERSION on each line."
        defaultValue={base?.references.map((it) => `${it.name}=${it.subject}:${it.version}`).join("\n")}
      />
      <div role="status">
        {verdict && (
          <div class={`note ${verdict.is_compatible ? "good" : "bad"}`}>
            <b>{verdict.is_compatible ? "The schema is compatible." : "The schema is not compatible."}</b>
            {reasons(verdict.messages ?? []).map((line) => (
              <p>{line}</p>
            ))}
          </div>
        )}
      </div>
    </Dialog>
  );
}

/** Extracts the descriptions from messages in Confluent's format, which also repeat the whole earlier schema. */
function reasons(messages: string[]): string[] {
  const described = messages.flatMap((it) => /description: ?['"](.*?)['"]?(?:, additionalInfo.*)?\}$/s.exec(it)?.[1] ?? []);
  return described.length ? described : messages;
}
