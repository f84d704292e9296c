// A page's answer at a glance. Its icon and its title say the same as its colour.

import { Icon } from "./icons";
import { type Parent, withCode } from "./parts";

export type Tone = "good" | "warn" | "bad" | "info";

export const Verdict = ({ tone, title, children }: Parent & { tone: Tone; title: string }) => (
  <div class={`verdict ${tone}`}>
    <Icon name={tone} />
    <div>
      <b>{title}</b> {typeof children === "string" ? withCode(children) : children}
    </div>
  </div>
);
