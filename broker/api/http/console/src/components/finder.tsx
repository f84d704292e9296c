// One search for the names of topics, groups and schemas.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { get, type Listing, messageOf } from "../api";
import { count } from "../format";
import type { Closable } from "./forms";
import { Icon } from "./icons";
import { href, Input, navigate, Problem } from "./parts";

export function Finder() {
  const [isOpen, setOpen] = useState(false);

  useEffect(() => {
    function openByKey(event: KeyboardEvent) {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey) || document.querySelector("dialog[open]")) return;
      event.preventDefault();
      setOpen(true);
    }

    addEventListener("keydown", openByKey);
    return () => removeEventListener("keydown", openByKey);
  }, []);

  return (
    <>
      <button class="finder" aria-keyshortcuts="Control+K Meta+K" onClick={() => setOpen(true)}>
        <Icon name="search" />
        Find
        <kbd aria-hidden="true">Ctrl K</kbd>
      </button>
      {isOpen && <FinderDialog close={() => setOpen(false)} />}
    </>
  );
}

function FinderDialog({ close }: Closable) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [text, setText] = useState("");
  const [answer, setAnswer] = useState<{ text: string; matches: Matches[] }>();
  const [wantsFirst, setWantsFirst] = useState(false);
  const dismiss = () => dialog.current?.close();
  useLayoutEffect(() => dialog.current?.showModal(), []);

  useEffect(() => {
    const controller = new AbortController();
    async function search() {
      const matches = await Promise.all(KINDS.map((kind) => find(kind, text, controller.signal)));
      if (!controller.signal.aborted) setAnswer({ text, matches });
    }

    const timer = setTimeout(() => void search(), 150);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [text]);

  const matches = answer?.matches ?? [];
  const found = matches.filter((it) => it.names.length);
  const total = found.reduce((sum, it) => sum + it.total, 0);
  const isCurrent = answer?.text === text;

  // Enter may come before the answer. It must not open a match of an earlier text.
  useEffect(() => {
    if (!wantsFirst || !isCurrent) return;
    setWantsFirst(false);

    const best = found.find((it) => it.names[0] === text) ?? found[0];
    if (!best) return;
    dismiss();
    navigate(best.section, best.names[0]!);
  }, [wantsFirst, answer]);

  function handleKey(event: KeyboardEvent) {
    if (event.key === "Enter" && event.target instanceof HTMLInputElement) setWantsFirst(true);
    if (event.key !== "ArrowDown" && event.key !== "ArrowUp") return;

    const stops = [...dialog.current!.querySelectorAll<HTMLElement>("input, a")];
    event.preventDefault();
    stops[stops.indexOf(event.target as HTMLElement) + (event.key === "ArrowDown" ? 1 : -1)]?.focus();
  }

  return (
    <dialog ref={dialog} class="finder" aria-label="Find" onClose={close} onKeyDown={handleKey}>
      <div class="toolbar">
        <Input label="Name of a topic, group or schema" onInput={(event) => setText(event.currentTarget.value.trim())} />
        <button onClick={dismiss}>Close</button>
      </div>
      <Problem text={matches.find((it) => it.error)?.error} />
      {found.map(({ label, section, names, total }) => (
        <div key={section} role="group" aria-label={label}>
          <small>
            {label}
            {total > names.length && `: ${names.length} of ${count(total)}`}
          </small>
          {names.map((name) => (
            <a key={name} href={href(section, name)} onClick={dismiss}>
              <Icon name={section} />
              {name}
            </a>
          ))}
        </div>
      ))}
      <p class="quiet" role="status">
        {answer && (total ? `${count(total)} found. Enter opens the best match.` : "No name contains this text. Case matters.")}
      </p>
    </dialog>
  );
}

type Kind = (typeof KINDS)[number];

type Matches = Kind & { names: string[]; total: number; error?: string };

/** Returns the first few names that contain a text, with those that start with it first. */
async function find(kind: Kind, filter: string, signal: AbortSignal): Promise<Matches> {
  try {
    const { rows, total } = await get<Listing<{ name: string }>>(kind.view, { filter }, signal);
    const rank = (name: string) => Number(name.startsWith(filter));
    const names = rows.map((it) => it.name).sort((one, other) => rank(other) - rank(one));
    return { ...kind, names: names.slice(0, NAMES_MAX), total };
  } catch (error) {
    return { ...kind, names: [], total: 0, error: `${kind.label} were not searched: ${messageOf(error)}` };
  }
}

const KINDS = [
  { label: "Topics", section: "topics", view: "topics" },
  { label: "Consumer groups", section: "groups", view: "groups" },
  { label: "Share groups", section: "shares", view: "share-groups" },
  { label: "Schemas", section: "schemas", view: "subjects" },
] as const;

const NAMES_MAX = 6;
