// The links to the console's sections.

import { Fragment } from "preact";
import { NAVIGATION, SECTIONS } from "../sections";
import { Icon } from "./icons";
import { href, Tabs } from "./parts";

export function Navigation({ current }: { current: string }) {
  return (
    <>
      {Object.entries(NAVIGATION).map(([title, entries]) => (
        <Fragment key={title}>
          <p>{title}</p>
          {entries.map(({ icon, sections, label }) => (
            <a key={icon} href={href(sections[0])} aria-current={sections.includes(current) ? "page" : undefined}>
              <Icon name={icon} />
              {label ?? labelOf(sections[0])}
            </a>
          ))}
        </Fragment>
      ))}
    </>
  );
}

/** The sections that share an entry of the navigation with the current one. */
export function SectionTabs({ current }: { current: string }) {
  const entries = Object.values(NAVIGATION).flat();
  const sections = entries.find((it) => it.sections.includes(current))?.sections ?? [];
  if (sections.length < 2) return null;

  return <Tabs base={[]} tabs={Object.fromEntries(sections.map((it) => [it, labelOf(it)]))} current={current} />;
}

const labelOf = (section: string) => SECTIONS.get(section)!.label;
