// The message browser, and the audit log, which is a topic.

import { get, watch } from "./api.js";
import { decoded, fromBase64, hexDump, indented, readable } from "./decode.js";
import { attempt, badge, bytes, choice, element, field, form, table, tableRow, time, update } from "./parts.js";

/** Earlier ones leave the page. */
const ROWS_MAX = 500;
const SUMMARY_LENGTH = 140;

export function records(signal, name) {
  const fields = [
    field("Partition", element("input", { name: "partition", type: "number", min: 0, placeholder: "all" })),
    field("Key contains", element("input", { name: "filter" })),
    field("Transactions", choice("transactions", ["all", "committed"])),
    field("Value format", choice("format", ["auto", "text", "json", "hex"])),
  ];
  const small = (encoded) => (encoded == null ? null : readable(fromBase64(encoded)));
  async function cells(it, { format }) {
    const headers = it.headers.map(([key, value]) => element("div", {}, `${small(key)}: ${small(value)}`));
    return [it.partition, it.offset, time(it.time), small(it.key), await value(it, format), headers];
  }
  return browser(signal, name, fields, ["Partition", "Offset", "Time", "Key", "Value", "Headers"], cells);
}

async function value({ value, size }, format) {
  if (value == null) return badge("quiet", "tombstone");
  const data = fromBase64(value);
  let [text, remark] =
    format === "auto" ? await decoded(data) : [format === "hex" ? hexDump(data) : new TextDecoder().decode(data)];
  if (data.length < size) remark = `the first ${bytes(data.length)} of ${bytes(size)}`;
  const summary = element("summary", {}, remark && badge("quiet", remark), text.slice(0, SUMMARY_LENGTH).trim() || "(blank)");
  return element("details", { open: format === "json" }, summary, element("pre", {}, format === "text" ? text : indented(text)));
}

export function audit(signal) {
  const place = element("div");
  function cells(record) {
    const text = readable(fromBase64(record.value ?? ""));
    const it = JSON.parse(text);
    const details = element("details", {}, element("summary", {}, it.api || "event"), element("pre", {}, indented(text)));
    return [
      time(it.time_ms),
      it.principal,
      it.address,
      it.action,
      it.resource,
      badge(it.outcome === "done" ? "good" : "bad", it.outcome),
      details,
    ];
  }
  attempt(async () => {
    const isThere = (await get("topics", { filter: "__audit" }, signal)).rows.some((it) => it.name === "__audit");
    const headings = ["Time", "Principal", "Address", "Action", "Resource", "Outcome", "Details"];
    update(
      place,
      isThere
        ? browser(signal, "__audit", [], headings, cells)
        : element("p", {}, "The audit log does not exist, or you lack permission. Brokers with --audit write it to __audit."),
    );
  });
  return place;
}

/** Merges partitions by time, and keeps the order within each. */
function merged(rows) {
  const latest = new Map();
  const timed = rows.map((row) => [
    latest.set(row.partition, Math.max(row.time, latest.get(row.partition) ?? row.time)).get(row.partition),
    row,
  ]);
  return timed.sort(([one], [other]) => one - other).map(([, row]) => row);
}

function browser(signal, name, fields, headings, cells) {
  const [list, status] = [table("Records", headings), element("p", { class: "quiet", role: "status" })];
  const body = list.querySelector("tbody");
  let query, options, reading;

  async function show(told, own) {
    const rows = await Promise.all(merged(told.rows).map((row) => cells(row, options)));
    own.throwIfAborted();
    const wasAtBottom = list.scrollTop + list.clientHeight >= list.scrollHeight - 2;
    query.cursor = told.cursor;
    body.append(...rows.map(tableRow));
    while (body.rows.length > ROWS_MAX) body.deleteRow(0);
    if (wasAtBottom && (follow.ariaPressed === "true" || query.from === "latest")) list.scrollTop = list.scrollHeight;
    update(
      status,
      [...told.remarks, !told.is_at_end ? "More records are available." : told.remarks.length ? "" : "That is all for now."].join(" "),
    );
  }

  async function goOn(follows) {
    reading?.abort();
    reading = new AbortController();
    const own = AbortSignal.any([signal, reading.signal]);
    follow.ariaPressed = follows;
    if (follows) return watch("records", query, own, (told) => show(told, own));
    // A filter may find nothing for long.
    for (let told; !told || (!told.rows.length && !told.is_at_end);) {
      update(status, "Searching…");
      await show((told = await get("records", query, own)), own);
    }
  }

  function begin(values) {
    const { partition, filter, transactions, from, offset, moment } = (options = values);
    const number = from === "time" ? Math.max(0, Date.parse(`${moment}Z`)) : offset;
    query = { name, partition, filter, transactions, from, number };
    body.replaceChildren();
    return goOn(from === "end" || follow.ariaPressed === "true");
  }

  const places = {
    offset: field("Offset", element("input", { name: "offset", type: "number", min: 0, required: true })),
    time: field("Time, in UTC", element("input", { name: "moment", type: "datetime-local", step: 1, required: true })),
  };
  const from = choice("from", ["latest", "start", "end", "offset", "time"]);
  from.onchange = () => {
    for (const [key, label] of Object.entries(places)) label.hidden = label.lastChild.disabled = key !== from.value;
  };
  from.onchange();
  const follow = element(
    "button",
    { type: "button", "aria-pressed": "false", onclick: () => goOn(follow.ariaPressed !== "true") },
    "Follow",
  );
  const more = element("button", { type: "button", onclick: () => goOn(false) }, "More");
  attempt(() => begin({ from: "latest", format: "auto" }));
  return [
    form({}, begin, field("From", from), Object.values(places), fields, element("button", {}, "Show"), more, follow),
    list,
    status,
  ];
}
