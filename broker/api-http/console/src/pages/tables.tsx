// Key-value tables: their keys, and the leases and locks of etcd tables.

import { useState } from "preact/hooks";
import { useView } from "../api";
import { readableBase64 } from "../codec/bytes";
import { Heading, href, LinkTo, Note, type PageProps, Status, Tabs } from "../components/parts";
import { Filter, List, Table } from "../components/table";
import { bytes, count, duration } from "../format";
import { Expandable } from "./messages";

interface TableRow {
  name: string;
  api: string;
  regions: number;
  keys: number | null;
  bytes: number | null;
  quota_bytes: number;
}

interface Entry {
  key: string;
  value: string | null;
  size: number | null;
  revision?: number;
  lease?: string | null;
  type?: string;
  ttl_ms?: number | null;
}

const code = (encoded: string | null) => encoded && <code>{readableBase64(encoded)}</code>;

export function Tables() {
  return (
    <>
      <Heading title="Tables" />
      <List<TableRow>
        label="Tables"
        view="tables"
        pollMs={3000}
        filter="Name contains"
        empty="There are no tables yet. Create one with: raftline table create NAME"
        rowKey={(it) => it.name}
        columns={[
          { title: "Table", kind: "wide", cell: (it) => <LinkTo section="tables" name={it.name} /> },
          { title: "API", cell: (it) => it.api },
          { title: "Regions", kind: "number", cell: (it) => it.regions },
          { title: "Keys", kind: "number", cell: (it) => count(it.keys) },
          { title: "Size", kind: "number", cell: (it) => bytes(it.bytes) },
          { title: "Quota", kind: "number", cell: (it) => bytes(it.quota_bytes) },
        ]}
      />
    </>
  );
}

export function KeyValueTable({ name, tab = "keys" }: PageProps) {
  const api = useView<{ rows: TableRow[] }>("tables", { filter: name }, 60_000).data?.rows.find((it) => it.name === name)?.api;
  return (
    <>
      <Heading title={name} parent={["Tables", "tables"]}>
        <a href={href("topics", name, "configs")}>Topic and configs</a>
      </Heading>
      <Tabs
        base={["tables", name]}
        tabs={{ keys: "Keys", ...(api === "etcd" && { leases: "Leases", locks: "Locks" }) }}
        current={tab}
      />
      {tab === "keys" && <Keys name={name} />}
      {tab === "leases" && (
        <List<{ id: string; ttl: number; granted: number; keys: number; first_key: string | null }>
          label="Leases"
          view="leases"
          query={{ name }}
          pollMs={3000}
          empty="The table has no leases."
          rowKey={(it) => it.id}
          columns={[
            { title: "Lease", kind: "wide", cell: (it) => <code>{it.id}</code> },
            { title: "Expires in", kind: "number", cell: (it) => duration(it.ttl * 1000) },
            { title: "Granted for", kind: "number", cell: (it) => duration(it.granted * 1000) },
            { title: "Keys", kind: "number", cell: (it) => count(it.keys) },
            { title: "First key", kind: "wide", cell: (it) => code(it.first_key) },
          ]}
        />
      )}
      {tab === "locks" && (
        <List<{ name: string; lease: string; revision: number; waiting: number }, { is_whole: boolean }>
          label="Locks"
          view="locks"
          query={{ name }}
          pollMs={3000}
          filter="Name starts with"
          empty="Nobody holds a lock or leads an election."
          rowKey={(it) => it.name}
          above={(data) =>
            data?.is_whole === false && <Note>Only the first 10,000 keys were examined. Enter the start of a name.</Note>
          }
          columns={[
            { title: "Lock or election", kind: "wide", cell: (it) => code(it.name) },
            { title: "Holder's lease", kind: "wide", cell: (it) => <code>{it.lease}</code> },
            { title: "Fencing token", kind: "number", cell: (it) => it.revision },
            { title: "Waiting", kind: "number", cell: (it) => count(it.waiting) },
          ]}
        />
      )}
    </>
  );
}

function Keys({ name }: { name: string }) {
  // `cursors` holds the start of every page up to the current one.
  const [{ filter, cursors }, setPlace] = useState({ filter: "", cursors: [] as string[] });
  const view = useView<{ rows: Entry[]; api: string; cursor: string | null }>(
    "keys",
    { name, filter, cursor: cursors.at(-1) },
    3000,
  );
  const [page, isEtcd] = [view.data, view.data?.api === "etcd"];
  const value = (it: Entry) =>
    it.value == null ? null : (
      <Expandable text={readableBase64(it.value)!} remark={(it.size ?? 0) > 4096 ? "truncated" : undefined} />
    );
  return (
    <>
      <Filter
        label="Key starts with"
        onChange={(text) => setPlace((old) => (old.filter === text ? old : { filter: text, cursors: [] }))}
      />
      <Status view={view} />
      {page && (
        <>
          <Table
            label="Keys"
            rows={page.rows}
            rowKey={(it) => it.key}
            empty={page.cursor ? "No key matches in this part of the table. Go to the next page." : "No keys to show."}
            columns={[
              { title: "Key", kind: "wide", cell: (it) => code(it.key) },
              { title: "Value", kind: "wide", cell: value },
              { title: "Size", kind: "number", cell: (it) => bytes(it.size) },
              isEtcd
                ? { title: "Revision", kind: "number", cell: (it) => it.revision }
                : { title: "Type", cell: (it) => it.type },
              isEtcd ? { title: "Lease", cell: (it) => it.lease } : { title: "Expires in", cell: (it) => duration(it.ttl_ms) },
            ]}
          />
          {(page.cursor != null || cursors.length > 0) && (
            <div class="pager actions">
              <button disabled={!cursors.length} onClick={() => setPlace({ filter, cursors: cursors.slice(0, -1) })}>
                Previous
              </button>
              <button
                disabled={!page.cursor || page.cursor === cursors.at(-1)}
                onClick={() => setPlace({ filter, cursors: [...cursors, page.cursor!] })}
              >
                Next
              </button>
            </div>
          )}
        </>
      )}
    </>
  );
}
