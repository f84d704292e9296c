// The form that chooses which messages are listed, and how they are shown.

import { useLayoutEffect, useState } from "preact/hooks";
import type { Choices } from "../address";
import { Form, type Values } from "../components/forms";
import { Input, Select } from "../components/parts";
import { fieldList, parsePath } from "../fields";
import { localTime } from "../format";
import { FORMATS } from "./produce";

interface Props {
  choices: Choices;
  hasRecordOptions: boolean;
  onSearch: (choices: Choices) => void;
}

export function SearchForm({ choices, hasRecordOptions, onSearch }: Props) {
  const [from, setFrom] = useState(choices.from);
  // An option that hides records or changes their meaning must not be out of sight.
  const [showsOptions, setShowsOptions] = useState(!!(choices.transactions || choices.key || choices.value));
  const formats = { auto: "Automatic", ...FORMATS };

  function submit(values: Values) {
    const unknown = fieldList(values("columns")).find((path) => !/^(key|value|headers)($|[.[])/.test(path));
    if (unknown) throw new Error(`A column must start with key, value or headers, such as value.${unknown}.`);

    const malformed = fieldList(values("columns")).find((path) => !parsePath(path));
    if (malformed) throw new Error(`The column ${malformed} is invalid. Write it like value.items[0] or headers["trace-id"].`);

    const typed = (name: string) => values(name).trim();
    const entries = Object.entries(DEFAULTS).map(([name, usual]) => [name, typed(name) === usual ? "" : typed(name)] as const);
    const time = values("time") && `${Math.max(0, Date.parse(values("time")))}`;

    // The button Follow submits this form too, so that it applies a typed search.
    onSearch({ ...Object.fromEntries(entries), time, ...(values("follow") && { follow: values("follow") === "on" ? "1" : "" }) });
  }

  return (
    <Form id="message-search" class="search" submit={submit}>
      <div class="toolbar unlabelled">
        <Input
          label="Search keys, values and headers"
          name="search"
          type="search"
          defaultValue={choices.search}
          placeholder="Search keys, values and headers"
        />
        <Input
          label="Filter by field"
          name="filter"
          type="search"
          defaultValue={choices.filter}
          placeholder="Filter by field: value.total > 100"
        />
        <Select
          label="From"
          name="from"
          options={{ newest: "Newest first", start: "Oldest first", offset: "From an offset", time: "From a time" }}
          initial={choices.from}
          onChange={setFrom}
        />
        {from === "offset" && (
          <Input label="Offset" name="offset" type="number" min={0} placeholder="Offset" defaultValue={choices.offset} required />
        )}
        {from === "time" && (
          <Input
            label="Local time"
            name="time"
            type="datetime-local"
            step={1}
            defaultValue={choices.time && localTime(Number(choices.time)).slice(0, 19)}
            required
          />
        )}
        {hasRecordOptions && (
          <>
            <Input
              label="Partition"
              name="partition"
              type="number"
              min={0}
              placeholder="Partition"
              defaultValue={choices.partition}
            />
            <button type="button" aria-expanded={showsOptions} onClick={() => setShowsOptions(!showsOptions)}>
              Options
            </button>
          </>
        )}
        <button class="primary">Search</button>
      </div>
      {hasRecordOptions && (
        <div class="toolbar" hidden={!showsOptions}>
          <Select
            label="Transactions"
            name="transactions"
            options={{ all: "All", committed: "Committed" }}
            initial={choices.transactions}
          />
          <Select label="Key format" name="key" options={formats} initial={choices.key} />
          <Select label="Value format" name="value" options={formats} initial={choices.value} />
          <ColumnsInput chosen={choices.columns ?? ""} />
        </div>
      )}
    </Form>
  );
}

/** The list of columns, which the detail pane changes too. */
function ColumnsInput({ chosen }: { chosen: string }) {
  const [text, setText] = useState(chosen);
  useLayoutEffect(() => setText(chosen), [chosen]);

  return (
    <Input
      label="Columns"
      name="columns"
      type="search"
      placeholder="e.g. value.status, headers.trace"
      value={text}
      onInput={(event) => setText(event.currentTarget.value)}
    />
  );
}

/** The search form's fields. The address omits those that have these values. */
const DEFAULTS = {
  search: "",
  filter: "",
  from: "newest",
  offset: "",
  partition: "",
  transactions: "all",
  key: "auto",
  value: "auto",
  columns: "",
};
