// What pages are made of. Text is only ever put in as text.

import { showTrouble, watch } from "./api.js";

/** An element. Attributes that are functions are handlers; what those throw is shown. */
export function element(tag, attributes = {}, ...children) {
  const isDrawn = tag === "svg" || tag === "polyline";
  const made = isDrawn ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") made[name] = (event) => attempt(() => value(event));
    else if (value != null && value !== false) made.setAttribute(name, value);
  }
  made.append(...children.flat(2).filter((child) => child != null && child !== false));
  return made;
}

export async function attempt(work) {
  try {
    await work();
  } catch (error) {
    if (error.name !== "AbortError") showTrouble(error.message);
  }
}

/** Gives `shown` these children and touches only what differs, so that the focus and a screen reader keep their place. */
export function update(shown, ...children) {
  const wanted = [...element("div", {}, ...children).childNodes];
  wanted.forEach((child, nth) => {
    const old = shown.childNodes[nth];
    if (!old) shown.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, ...child.childNodes);
    else old.replaceWith(child);
  });
  while (shown.childNodes.length > wanted.length) shown.lastChild.remove();
}

export const address = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;
export const link = (text, ...parts) => element("a", { href: address(...parts) }, text);
export const badge = (kind, text) => element("span", { class: `badge ${kind}` }, text);
export const count = (number) => number?.toLocaleString("en") ?? "–";
export const field = (label, input) => element("label", {}, label, input);
export const choice = (name, options) =>
  element(
    "select",
    { name },
    options.map((option) => element("option", {}, option)),
  );

export function bytes(number) {
  if (number == null) return "–";
  const power = Math.min(5, Math.floor(Math.log2(Math.max(number, 1)) / 10));
  return `${(number / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

export function time(milliseconds) {
  return element("time", {}, new Date(milliseconds).toJSON()?.replace("T", " ") ?? milliseconds);
}

/** `submit` gets the values by name, with that of the button. */
export function form(attributes, submit, ...fields) {
  const onsubmit = (event) => {
    event.preventDefault();
    showTrouble("");
    return submit(Object.fromEntries(new FormData(event.target, event.submitter)));
  };
  return element("form", { ...attributes, onsubmit }, ...fields);
}

export const tableRow = (cells) =>
  element(
    "tr",
    {},
    cells.map((cell) => element("td", {}, cell ?? "–")),
  );

/** For rows that are all there at once. */
export function table(label, headings, rows = []) {
  const head = element(
    "thead",
    {},
    element(
      "tr",
      {},
      headings.map((text) => element("th", { scope: "col" }, text)),
    ),
  );
  const whole = element("table", { "aria-label": label }, head, element("tbody", {}, rows.map(tableRow)));
  return element("div", { class: "list", role: "group", tabindex: 0, "aria-label": label }, whole);
}

/** The broker tells 100 rows. Those that are seen, 40 at most, begin 25 to 50 rows into them. */
const WINDOW_STEP = 25;
const ROW_REM = 2.6;

/** A live list of any length, of which only the rows around the visible ones are asked for and kept. */
export function virtualList({ label, headings, view, query = {}, signal, cells, filter, also }) {
  const list = table(label, headings);
  const [whole, body, size] = [list.firstChild, list.querySelector("tbody"), element("p", { class: "quiet", role: "status" })];
  const [above, below] = [element("div"), element("div")];
  list.classList.add("virtual");
  list.replaceChildren(above, whole, below);
  whole.rows[0].ariaRowIndex = 1;
  let watching, settling;

  function show(told, first) {
    const kept = new Map([...body.rows].map((row) => [row.ariaRowIndex - 2, row]));
    for (const [index, row] of kept) if (index < first || index >= first + told.rows.length) row.remove();
    told.rows.forEach((values, nth) => {
      const row = kept.get(first + nth) ?? body.insertRow(nth);
      row.ariaRowIndex = first + nth + 2;
      update(row, ...tableRow(cells(values, told)).children);
    });
    above.style.height = `${Math.min(first, told.total) * ROW_REM}rem`;
    below.style.height = `${Math.max(0, told.total - first - told.rows.length) * ROW_REM}rem`;
    whole.ariaRowCount = told.total + 1;
    update(size, `${label}: ${count(told.total)}`);
    also?.(told);
  }

  function ask(changes) {
    watching?.abort();
    watching = new AbortController();
    const asked = (query = { ...query, ...changes });
    watch(view, asked, AbortSignal.any([signal, watching.signal]), (told) => show(told, asked.first));
  }

  list.onscroll = () => {
    settling ??= setTimeout(() => {
      settling = undefined;
      const row = list.scrollTop / (ROW_REM * parseFloat(getComputedStyle(document.documentElement).fontSize));
      const first = Math.max(0, Math.floor(row / WINDOW_STEP) - 1) * WINDOW_STEP;
      if (first !== query.first) ask({ first });
    }, 80);
  };
  const oninput = (event) => {
    list.scrollTop = 0;
    ask({ first: 0, filter: event.target.value });
  };
  ask({ first: 0 });
  return [filter && form({ role: "search" }, () => {}, field(filter, element("input", { type: "search", oninput }))), list, size];
}
