// The state of a consumer group or a share group.

import { Badge } from "./parts";

export const GroupState = ({ state }: { state: string }) => (
  <Badge kind={state === "Stable" ? "good" : state === "Empty" ? undefined : "warn"}>{state}</Badge>
);
