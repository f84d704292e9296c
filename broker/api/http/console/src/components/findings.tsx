// The causes of problems and warnings, as a list on the overview and as verdicts on the pages that they link to.

import { sentenceOf, useView } from "../api";
import { type Cause, causesOf } from "../causes";
import { plural } from "../format";
import type { ClusterOverview } from "../types";
import { Icon } from "./icons";
import { href, withCode } from "./parts";
import { Verdict } from "./verdict";

export function CauseList({ causes }: { causes: Cause[] }) {
  if (!causes.length) return null;

  return (
    <ul class="card causes" aria-label="Problems and warnings">
      {causes.map((cause) => (
        <li key={`${cause.title}/${cause.brokers.join()}`}>
          <span class={`badge ${cause.isProblem ? "bad" : "warn"}`}>
            <Icon name={cause.isProblem ? "bad" : "warn"} />
            {cause.isProblem ? "Problem" : "Warning"}
          </span>
          <div>
            <a href={href(...cause.page)}>{cause.title}</a> <span class="quiet">{brokersOf(cause)}</span>
            <Messages {...cause} />
          </div>
        </li>
      ))}
    </ul>
  );
}

/** Repeats the overview's findings that lead to a section. The user must be able to describe the cluster. */
export function SectionFindings({ section }: { section: string }) {
  const { data } = useView<ClusterOverview>("overview", {}, 5000);
  const causes = causesOf(data?.findings ?? []).filter((it) => it.page[0] === section);

  return (
    <>
      {causes.map((cause) => (
        <Verdict key={cause.title} tone={cause.isProblem ? "bad" : "warn"} title={`${cause.title}.`}>
          {brokersOf(cause)}
          <Messages {...cause} />
        </Verdict>
      ))}
    </>
  );
}

function Messages({ messages: [first = "", ...others] }: Cause) {
  return (
    <>
      <Message text={first} />
      {others.length > 0 && (
        <details>
          <summary>{plural(others.length, "more message")}</summary>
          {others.map((text) => (
            <Message key={text} text={text} />
          ))}
        </details>
      )}
    </>
  );
}

/** A broker's message, with its commands as code. */
export const Message = ({ text }: { text: string }) => <p>{withCode(sentenceOf(text))}</p>;

const brokersOf = ({ brokers }: Cause) => brokers.length > 0 && `Broker${brokers.length > 1 ? "s" : ""} ${brokers.join(", ")}`;
