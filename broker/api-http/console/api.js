// The broker's JSON: asked for once, or watched.

export const session = {};

/** A stream that says nothing for so long is begun anew: a broker that hangs keeps its connections. */
const SILENCE_MS_MAX = 15_000;
const RETRY_MS = 2000;

export function showTrouble(text) {
  const line = document.getElementById("trouble");
  if (line.textContent !== text) line.textContent = text;
}

async function request(view, query, options) {
  const given = Object.entries(query).filter(([, value]) => value !== "" && value != null);
  const response = await fetch(`/console/api/${view}?${new URLSearchParams(given)}`, options);
  if (response.ok) return response;
  if (response.status === 401 && view !== "session") dispatchEvent(new Event("session-changed"));
  throw Object.assign(new Error((await response.json()).message), { status: response.status });
}

export async function get(view, query = {}, signal) {
  return (await request(view, query, { signal })).json();
}

export function change(method, view, { query = {}, body, headers } = {}) {
  headers = { "content-type": "application/json", "x-csrf-token": session.csrf_token ?? "", ...headers };
  return request(view, query, { method, headers, body: JSON.stringify(body) });
}

/**
 * Calls `show` whenever the view has changed, until `signal`. Not by EventSource, which does not tell why it was refused.
 * A hidden tab watches nothing: a browser has six connections for a host.
 */
export async function watch(view, query, signal, show) {
  for (let trouble = false; !signal.aborted;) {
    while (document.hidden) await new Promise((go) => document.addEventListener("visibilitychange", go, { once: true }));
    try {
      for await (const next of events(view, query, signal)) {
        if (trouble) showTrouble("");
        trouble = false;
        await show(next);
      }
    } catch (error) {
      if (signal.aborted) return;
      trouble = true;
      showTrouble(
        error.status
          ? error.message
          : "This broker is not responding, so the data is outdated. Try the console of another broker.",
      );
      if (error.status < 500) return;
      await new Promise((go) => setTimeout(go, RETRY_MS));
    }
    await new Promise((go) => setTimeout(go, RETRY_MS / 10));
  }
}

async function* events(view, query, signal) {
  const own = new AbortController();
  const inTime = (asked) => {
    const timer = setTimeout(() => own.abort(), SILENCE_MS_MAX);
    return asked.finally(() => clearTimeout(timer));
  };
  try {
    const options = { signal: AbortSignal.any([signal, own.signal]), headers: { accept: "text/event-stream" } };
    const reader = (await inTime(request(view, query, options))).body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", read; !document.hidden && !(read = await inTime(reader.read())).done;) {
      const whole = (rest + read.value).split("\n\n");
      rest = whole.pop();
      for (const event of whole) if (event.startsWith("data: ") && !signal.aborted) yield JSON.parse(event.slice(6));
    }
  } finally {
    own.abort();
  }
}
