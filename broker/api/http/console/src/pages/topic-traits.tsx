// The marks of tiered, linked, read-only and table topics.

import { Icon } from "../components/icons";
import { Badge, LinkTo } from "../components/parts";
import type { TopicTraits } from "../types";

export function TraitBadges({ name, traits }: { name: string; traits: TopicTraits }) {
  const { tiered, table, link, restoring, read_only } = traits;
  const isInternal = name.startsWith("__");

  return (
    <span class="traits">
      {tiered && <Badge kind="info">tiered</Badge>}
      {link && <Badge kind="info">linked</Badge>}
      {table && <Badge kind="info">table</Badge>}
      {restoring && <Badge kind="info">restoring</Badge>}
      {read_only && !table && <Badge>{isInternal ? "internal" : "read-only"}</Badge>}
    </span>
  );
}

/** Stands in for the buttons that a read-only topic lacks. */
export function ReadOnlyReason({ name, traits }: { name: string; traits: TopicTraits }) {
  const { table, link, restoring, read_only } = traits;
  if (!read_only) return null;

  function reason() {
    if (link) return ["Read-only until link ", <LinkTo section="links" name={link} />, " is promoted"];
    if (table) return ["Read-only here: change the keys in table ", <LinkTo section="tables" name={name} />];
    return restoring ? "Read-only until the restore ends" : read_only?.replaceAll("`", "");
  }

  return (
    <p class="read-only">
      <Icon name="lock" />
      <span>{reason()}</span>
    </p>
  );
}
