// Key-value tables: their keys, and the leases and locks of etcd tables.

import { useEffect, useState } from "preact/hooks";
import { useView } from "../api";
import { readableBase64 } from "../bytes";
import { Heading, href, LinkTo, Note, type PageProps, Select, Status, Tabs } from "../components/parts";
import { HiddenNote } from "../components/permission";
import { Stored } from "../components/stored";
import { Filter, List, Table } from "../components/table";
import { bytes, count, duration, plural } from "../format";
import type { KeyPage, KeyRow, LeaseRow, LockListFacts, LockRow, TableListFacts, TableRow } from "../types";
import { Collection, CreateKey, KeyActions } from "./keys";

const code = (encoded: string | null) => encoded && <code>{readableBase64(encoded)}</code>;

export function Tables() {
  return (
    <>
      <Heading title="Tables" />
      <List<TableRow, TableListFacts>
        label="Tables"
        view="tables"
        pollMs={3000}
        filter="Name contains"
        empty={(data) =>
          data.sees_all
            ? "There are no tables yet. Create one with: raftline table create NAME"
            : "There are no tables that you may see."
        }
        above={(data) => data?.sees_all === false && <HiddenNote what="tables" needs="describe on its topic" />}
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
        <List<LeaseRow>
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
        <List<LockRow, LockListFacts>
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
            {
              title: "Holder",
              kind: "wide",
              cell: (it) => (it.holder ? <Stored encoded={it.holder} /> : <span class="quiet">unnamed</span>),
            },
            { title: "Holder's lease", kind: "wide", cell: (it) => <code>{it.lease}</code> },
            { title: "Fencing token", kind: "number", cell: (it) => it.revision },
            { title: "Waiting", kind: "number", cell: (it) => count(it.waiting) },
          ]}
        />
      )}
    </>
  );
}

interface KeyPlace {
  filter: string;
  /** The start of every page up to the current one. */
  cursors: string[];
  /** The end of the part of the current page in which no key matches. */
  skipTo?: string;
}

function Keys({ name }: { name: string }) {
  const [{ filter, cursors, skipTo }, setPlace] = useState<KeyPlace>({ filter: "", cursors: [] });
  const [database, setDatabase] = useState("0");
  const view = useView<KeyPage>("keys", { name, database, filter, cursor: skipTo ?? cursors.at(-1) }, 3000);
  const page = view.data;

  // Redis matches a pattern against one part of the table at a time.
  const isSearching = !!page?.cursor && !page.rows.length && page.cursor !== skipTo;
  useEffect(() => {
    if (isSearching) setPlace((old) => ({ ...old, skipTo: page.cursor! }));
  }, [page]);

  const isEtcd = page?.api === "etcd";

  // An action applies to the database of the displayed keys, even while another one is loading.
  const table = { name, id: page?.id, database: page?.database };

  function value(it: KeyRow) {
    if (it.items != null) return it.is_key_whole ? <Collection table={table} row={it} /> : plural(it.items, "item");
    return it.value == null ? null : <Stored encoded={it.value} isTruncated={(it.size ?? 0) > 4096} />;
  }

  function selectDatabase(number: string) {
    setDatabase(number);
    setPlace({ filter, cursors: [] });
  }

  return (
    <>
      <div class="toolbar">
        <Filter
          label="Key starts with"
          onChange={(text) => setPlace((old) => (old.filter === text ? old : { filter: text, cursors: [] }))}
        />
        {page && page.databases > 1 && (
          <Select
            label="Database"
            options={Array.from({ length: page.databases }, (_, nth) => `${nth}`)}
            initial={database}
            onChange={selectDatabase}
          />
        )}
        {page?.may_write && <CreateKey table={table} />}
      </div>
      <Status view={view} />
      {page && (
        <>
          <Table
            label="Keys"
            rows={page.rows}
            rowKey={(it) => `${page.database}/${it.key}`}
            empty={page.cursor ? "Searching…" : "No keys to show."}
            columns={[
              { title: "Key", kind: "wide", cell: (it) => code(it.key) },
              { title: "Value", kind: "wide", cell: value },
              { title: "Size", kind: "number", cell: (it) => bytes(it.size) },
              isEtcd
                ? { title: "Revision", kind: "number", cell: (it) => it.revision }
                : { title: "Type", cell: (it) => it.type },
              isEtcd ? { title: "Lease", cell: (it) => it.lease } : { title: "Expires in", cell: (it) => duration(it.ttl_ms) },
              page.may_write && {
                title: "Actions",
                kind: "buttons",
                cell: (it) => it.is_key_whole && <KeyActions table={table} row={it} />,
              },
            ]}
          />
          {!isSearching && (page.cursor != null || cursors.length > 0) && (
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
