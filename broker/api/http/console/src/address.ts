// Keeps a page's choices in the query of its address, so that the address can be shared.

import { useLayoutEffect, useState } from "preact/hooks";

export type Choices = Record<string, string | undefined>;

/** `visits` counts the changes that came from outside the page, such as from the Back button. */
export function useAddress() {
  const [state, setState] = useState({ choices: current(), visits: 0 });

  useLayoutEffect(() => {
    const follow = () => setState((old) => ({ choices: current(), visits: old.visits + 1 }));
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);

  function choose(changes: Choices, method: "pushState" | "replaceState" = "replaceState") {
    const given = Object.entries({ ...current(), ...changes }).flatMap(([name, value]) => (value ? [[name, value]] : []));
    history[method](null, "", `${location.hash.split("?")[0]}?${new URLSearchParams(given)}`);
    setState((old) => ({ ...old, choices: current() }));
  }

  return { ...state, choose };
}

function current(): Choices {
  const given: Choices = Object.fromEntries(new URLSearchParams(location.hash.replace(/^[^?]*/, "")));
  const isRecordLink = given.offset && !given.from;

  return isRecordLink ? { from: "offset", open: given.partition && `${given.partition}-${given.offset}`, ...given } : given;
}
