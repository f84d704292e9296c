// Tables, and lists that the broker filters, sorts and divides into pages.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Listing, type Query, useView } from "../api";
import { count, NONE } from "../format";
import { Input, Status } from "./parts";

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** `wide` takes a whole line on a phone. */
  kind?: "number" | "wide" | "buttons";
  /** The broker's name for sorting by this column. */
  sort?: string;
}

interface TableProps<Row> {
  label: string;
  columns: (Column<Row> | false | undefined)[];
  rows: Row[];
  /** Identifies a row, so that an open dialog stays with its row when the list changes. */
  rowKey: (row: Row) => string | number;
  empty?: string;
  sort?: string;
  onSort?: (sort: string) => void;
}

export function Table<Row>({ label, columns, rows, rowKey, empty, sort, onSort }: TableProps<Row>) {
  const shown = columns.filter((column) => !!column);
  function header({ title, kind, sort: name }: Column<Row>) {
    const order = !name ? undefined : sort === name ? "ascending" : sort === `-${name}` ? "descending" : undefined;
    const isDescendingNext = order ? order === "ascending" : kind === "number";
    return (
      <th key={title} scope="col" class={kind} aria-sort={order}>
        {name ? <button onClick={() => onSort?.(isDescendingNext ? `-${name}` : name)}>{title}</button> : <span>{title}</span>}
      </th>
    );
  }
  if (!rows.length) return empty ? <p class="empty">{empty}</p> : null;
  return (
    <div class="table" role="group" tabIndex={0} aria-label={label}>
      <table aria-label={label}>
        <thead>
          <tr>{shown.map(header)}</tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={rowKey(row)}>
              {shown.map(({ title, kind, cell }) => (
                <td key={title} class={kind} data-label={title}>
                  {cell(row) ?? NONE}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

export function Filter({ label, onChange }: { label: string; onChange: (text: string) => void }) {
  const [text, setText] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => onChange(text), 150);
    return () => clearTimeout(timer);
  }, [text]);
  return (
    <div class="toolbar unlabelled" role="search">
      <Input label={label} type="search" placeholder={`${label}…`} onInput={(event) => setText(event.currentTarget.value)} />
    </div>
  );
}

/** The broker returns this many rows at a time. */
export const PAGE_ROWS = 100;

export function Pager({
  label,
  total,
  page,
  onPage,
}: {
  label: string;
  total: number;
  page: number;
  onPage: (page: number) => void;
}) {
  const pages = Math.max(1, Math.ceil(total / PAGE_ROWS));
  useEffect(() => {
    if (page >= pages) onPage(pages - 1);
  }, [page, pages]);
  return (
    <div class="pager">
      <span role="status">{total > 0 && `${label}: ${count(total)}`}</span>
      {pages > 1 && (
        <div class="actions">
          <button disabled={page === 0} onClick={() => onPage(page - 1)}>
            Previous
          </button>
          <select aria-label={`Page of ${label}`} value={page} onChange={(event) => onPage(Number(event.currentTarget.value))}>
            {Array.from({ length: pages }, (_, nth) => (
              <option key={nth} value={nth}>
                Page {nth + 1} of {pages}
              </option>
            ))}
          </select>
          <button disabled={page + 1 >= pages} onClick={() => onPage(page + 1)}>
            Next
          </button>
        </div>
      )}
    </div>
  );
}

interface ListProps<Row, Extra> extends Pick<TableProps<Row>, "label" | "rowKey" | "sort"> {
  empty?: string | ((data: Extra) => string);
  view: string;
  query?: Query;
  pollMs?: number;
  /** The label of the filter, if the list has one. */
  filter?: string;
  columns: TableProps<Row>["columns"] | ((data: Extra) => TableProps<Row>["columns"]);
  /** Renders the view's other fields above the list. */
  above?: (data: (Listing<Row> & Extra) | undefined) => ComponentChildren;
}

/** A live list of any length. */
export function List<Row, Extra = unknown>({
  view: name,
  query,
  pollMs,
  filter: filterLabel,
  columns,
  above,
  empty,
  ...table
}: ListProps<Row, Extra>) {
  const [{ page, filter, sort }, setChoice] = useState({ page: 0, filter: "", sort: table.sort });
  const view = useView<Listing<Row> & Extra>(name, { ...query, filter, sort, first: page * PAGE_ROWS }, pollMs);
  const { data } = view;
  return (
    <>
      {above?.(data)}
      {filterLabel && (
        <Filter
          label={filterLabel}
          onChange={(text) => setChoice((old) => (old.filter === text ? old : { ...old, page: 0, filter: text }))}
        />
      )}
      <Status view={view} />
      {data && (
        <>
          <Table
            {...table}
            rows={data.rows}
            columns={Array.isArray(columns) ? columns : columns(data)}
            empty={filter ? "Nothing matches the filter." : typeof empty === "function" ? empty(data) : empty}
            sort={sort}
            onSort={(next) => setChoice({ page: 0, filter, sort: next })}
          />
          <Pager label={table.label} total={data.total} page={page} onPage={(next) => setChoice({ page: next, filter, sort })} />
        </>
      )}
    </>
  );
}
