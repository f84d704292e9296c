// A link's errors, warnings and notes.

import { plural } from "../format";
import type { LinkProblem } from "../types";
import { Message } from "./findings";
import { Verdict } from "./verdict";

/** Folds the notes, which need no action, and all but the first few of the others. */
export function LinkProblems({ problems }: { problems: LinkProblem[] }) {
  const serious = problems.filter((it) => it.severity !== "note");
  const notes = problems.filter((it) => it.severity === "note");

  return (
    <>
      {serious.slice(0, UNFOLDED_MAX).map(verdict)}
      <Folded summary={plural(serious.length - UNFOLDED_MAX, "more problem")} problems={serious.slice(UNFOLDED_MAX)} />
      <Folded summary={`${plural(notes.length, "note")} on differences from the source`} problems={notes} />
    </>
  );
}

const Folded = ({ summary, problems }: { summary: string; problems: LinkProblem[] }) =>
  problems.length ? (
    <details class="folded">
      <summary>{summary}</summary>
      {problems.map(verdict)}
    </details>
  ) : null;

function verdict({ severity, resource, message, next_step }: LinkProblem) {
  const tone = severity === "error" ? "bad" : severity === "note" ? "info" : "warn";
  const kind = { bad: "Error", warn: "Warning", info: "Note" }[tone];

  return (
    <Verdict key={`${resource}/${message}`} tone={tone} title={resource ? `${kind}: ${resource}` : kind}>
      <Message text={next_step ? `${message.replace(/\.$/, "")}. Next step: ${next_step}` : message} />
    </Verdict>
  );
}

const UNFOLDED_MAX = 3;
