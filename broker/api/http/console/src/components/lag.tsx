// A group's lag or backlog, marked if it omits partitions.

import { count } from "../format";
import { Note } from "./parts";
import { Hidden } from "./permission";

const REASONS: Record<string, string> = {
  uncommitted: "Some partitions have no committed offset, so their records are not counted.",
  unmeasured: "Some partitions were not measured, because a broker did not answer or there are too many.",
  hidden: "Topics that you may not describe are neither listed nor counted.",
};

export function Lag({ records, gap }: { records: number | null; gap: string | null }) {
  if (!gap) return <>{count(records)}</>;
  if (gap === "hidden" && records == null) return <Hidden needs="describe on the group and its topics" />;
  return (
    <>
      <span class="badge warn" title={REASONS[gap]}>
        {records == null ? "unknown" : "partial"}
      </span>
      {records != null && ` ≥ ${count(records)}`}
    </>
  );
}

export const LagNote = ({ gap }: { gap: string | null }) => gap && <Note>{REASONS[gap]}</Note>;
