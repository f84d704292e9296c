// Requests to the broker's /console/api, and a hook that keeps a view up to date.

import { useEffect, useState } from "preact/hooks";
import type { LoginRequired, SessionDetails } from "./types";

export type Query = Record<string, string | number | undefined>;

export type Session = Partial<LoginRequired & SessionDetails>;

export type { Listing } from "./types";

export interface View<Data> {
  data?: Data;
  error?: string;
}

/** An error response of the broker. */
export class ApiError extends Error {
  constructor(
    message: string,
    readonly status: number,
  ) {
    super(message);
  }
}

export let session: Session = {};

export async function loadSession(): Promise<void> {
  session = await get<Session>("session");
}

export async function get<Data>(view: string, query: Query = {}, signal?: AbortSignal): Promise<Data> {
  return (await (await request(view, query, { signal })).json()) as Data;
}

/** Sends a change with the session's CSRF token. */
export async function send<Data = unknown>(
  method: "PUT" | "DELETE",
  path: string,
  query: Query = {},
  body?: unknown,
  moreHeaders?: Record<string, string>,
): Promise<Data> {
  const headers = { "content-type": "application/json", "x-csrf-token": session.csrf_token ?? "", ...moreHeaders };
  const response = await request(path, query, { method, headers, body: JSON.stringify(body) });
  return (await response.json()) as Data;
}

/** Makes the polled views of the current page load again now. */
export function refreshViews(): void {
  dispatchEvent(new Event("views-outdated"));
}

/**
 * Loads a view and keeps it up to date: by polling if `pollMs` is given, and otherwise through an event stream.
 * A page should have only one stream, because a browser opens at most six connections to a host.
 */
export function useView<Data>(view: string, query: Query = {}, pollMs?: number): View<Data> {
  const [state, setState] = useState<View<Data>>({});
  useEffect(() => {
    const controller = new AbortController();
    void follow<Data>(view, query, pollMs, controller.signal, setState);
    return () => controller.abort();
  }, [view, JSON.stringify(query), pollMs]);
  return state;
}

/** Returns an error's text as a sentence. */
export function messageOf(error: unknown): string {
  return sentenceOf(error instanceof Error ? error.message : String(error));
}

export function sentenceOf(text: string): string {
  // A message may start with a name, whose case must not change.
  return /^(the|there|this|nothing|an?|no|too|only|one|its|broker|link|cannot|uploads|local) /.test(text)
    ? text.charAt(0).toUpperCase() + text.slice(1)
    : text;
}

/** Waits for a time, a call of `refreshViews`, or the signal. Continues to wait while the tab is hidden. */
export async function pause(ms: number, signal: AbortSignal): Promise<void> {
  const until = (target: EventTarget, name: string, timeout: AbortSignal[]) =>
    new Promise<void>((resolve) => {
      const done = new AbortController();
      const finish = () => {
        done.abort();
        resolve();
      };
      target.addEventListener(name, finish, { signal: done.signal });
      for (const it of [signal, ...timeout]) it.addEventListener("abort", finish, { signal: done.signal });
    });
  if (!signal.aborted) await until(window, "views-outdated", [AbortSignal.timeout(ms)]);
  while (document.hidden && !signal.aborted) await until(document, "visibilitychange", []);
}

async function request(path: string, query: Query, options: RequestInit): Promise<Response> {
  const given = Object.entries(query).flatMap(([name, value]) => (value === "" || value == null ? [] : [[name, `${value}`]]));
  const response = await fetch(`/console/api/${path}?${new URLSearchParams(given)}`, options).catch((error: unknown) => {
    if (options.signal?.aborted) throw error;
    throw new Error(options.method ? "The broker did not respond. Check whether the change took effect." : NOT_RESPONDING);
  });
  if (response.ok) return response;
  if (response.status === 401 && path !== "session") dispatchEvent(new Event("session-changed"));
  const body = (await response.json().catch(() => ({}))) as { message?: string };
  throw new ApiError(body.message ?? `The request failed with HTTP status ${response.status}.`, response.status);
}

async function follow<Data>(
  view: string,
  query: Query,
  pollMs: number | undefined,
  signal: AbortSignal,
  show: (state: View<Data>) => void,
): Promise<void> {
  let data: Data | undefined;
  while (!signal.aborted) {
    try {
      for await (data of pollMs ? [get<Data>(view, query, signal)] : events<Data>(view, query, signal)) {
        if (!signal.aborted) show({ data });
      }
      await pause(pollMs ?? 200, signal);
    } catch (error) {
      if (signal.aborted) return;
      const status = error instanceof ApiError ? error.status : 503;
      show({ data: status >= 500 ? data : undefined, error: error instanceof ApiError ? messageOf(error) : NOT_RESPONDING });
      // A new resource may not have reached this broker yet. Denials are not repeated, because each one is audited.
      if (status < 500 && status !== 404) return;
      await pause(RETRY_MS, signal);
    }
  }
}

/** Reads server-sent events until the tab is hidden. `EventSource` is not used, because it hides the reason for a refusal. */
async function* events<Data>(view: string, query: Query, signal: AbortSignal): AsyncGenerator<Data> {
  const own = new AbortController();
  const inTime = <T>(work: Promise<T>) => {
    const timer = setTimeout(() => own.abort(), SILENCE_MS_MAX);
    return work.finally(() => clearTimeout(timer));
  };
  try {
    const options = { signal: AbortSignal.any([signal, own.signal]), headers: { accept: "text/event-stream" } };
    const reader = (await inTime(request(view, query, options))).body!.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    do {
      const read = await inTime(reader.read());
      if (read.done) return;
      const complete = (rest + read.value).split("\n\n");
      rest = complete.pop() ?? "";
      for (const event of complete) if (event.startsWith("data: ")) yield JSON.parse(event.slice(6)) as Data;
    } while (!document.hidden || rest);
  } finally {
    own.abort();
  }
}

/** A stream that is silent for this long is opened again, because a broker that hangs keeps its connections. */
const SILENCE_MS_MAX = 15_000;
const RETRY_MS = 2000;
const NOT_RESPONDING = "This broker is not responding, so the data is outdated. Try the console of another broker.";
