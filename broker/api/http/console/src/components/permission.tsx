// Marks for what a user may not see, so that it is never taken for missing data.

import { session } from "../api";

interface Props {
  /** The missing permission, such as "describe on the cluster". */
  needs: string;
}

/** Stands in for one value, in a table cell or among a page's facts. */
export const Hidden = ({ needs }: Props) => (
  <span class="badge" title={`Needs the permission ${needs}`}>
    no permission<span class="spoken">: needs {needs}</span>
  </span>
);

/** Says that a list may be incomplete. `what` is a plural, such as "topics". */
export const HiddenNote = ({ what, needs }: Props & { what: string }) => (
  <p class="note">
    Your permissions may hide some {what}. To see one, you need {needs}.
  </p>
);

/** Returns a figure that needs `describe` on the cluster, such as a size, or the mark that it is hidden. */
export const clusterFigure = (text: string) => (session.may_describe ? text : <Hidden needs="describe on the cluster" />);
