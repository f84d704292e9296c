// Restores a topic from a backup, and shows the progress.

import { useRef, useState } from "preact/hooks";
import { send, useView } from "../api";
import { Message } from "../components/findings";
import { type Closable, Dialog, type Values } from "../components/forms";
import { Checkbox, Input, navigate, Status, ZonedTime } from "../components/parts";
import { Verdict } from "../components/verdict";
import { count, plural } from "../format";
import type { RestoreOrder, RestorePlan, RestoreProgress } from "../types";

/** Restores from exactly the backup that its preview names. Without `backup`, that is the newest one with the topic. */
export function RestoreDialog({ backup = "", topic, close }: Closable & { backup?: string; topic?: string }) {
  const [plan, setPlan] = useState<RestorePlan>();
  const [started, setStarted] = useState<RestorePlan>();
  const edits = useRef(0);

  async function submit(values: Values) {
    if (started) return navigate("topics", started.topic);

    const editsBefore = edits.current;
    const order: RestoreOrder = {
      backup: plan?.backup ?? backup,
      new_name: values("new-name").trim(),
      with_groups: !!values("groups"),
      dry_run: !plan,
    };
    const answer = await send<RestorePlan>("PUT", "restore", { name: topic ?? values("topic").trim() }, order);

    if (plan) setStarted(answer);
    else if (edits.current === editsBefore) setPlan(answer);
  }

  function discard() {
    edits.current++;
    setPlan(undefined);
  }

  const next = plan ? "Restore" : "Preview";
  return (
    <Dialog
      title={`Restore ${topic ?? "a topic"}`}
      confirm={started ? "Open the topic" : next}
      dismissal={started && "Close"}
      isDestructive={!!plan && !started}
      submit={submit}
      onInput={discard}
      close={close}
    >
      {started ? (
        <Restoring topic={started.topic} />
      ) : (
        <>
          <div class="row">
            {!topic && <Input label="Topic in the backup" name="topic" required />}
            <Input label="New name" name="new-name" placeholder="The same name" hint="No topic of this name may exist." />
          </div>
          <Checkbox label="Also restore the offsets of consumer groups that have no members" name="groups" />
        </>
      )}
      <div role="status">
        {plan && !started && (
          <Verdict tone={plan.warnings.length ? "warn" : "info"} title={`This creates the topic ${plan.topic}.`}>
            It gets the records of backup {plan.backup}, from <ZonedTime ms={plan.time} />.
            {plan.warnings.map((text) => (
              <Message key={text} text={text} />
            ))}
          </Verdict>
        )}
      </div>
    </Dialog>
  );
}

/** The progress of a restore. The user must be able to describe the cluster. */
export function Restoring({ topic }: { topic: string }) {
  const view = useView<RestoreProgress>("restore", { name: topic }, 1000);
  if (!view.data) return <Status view={view} />;

  const { backup, done, offsets_done, offsets_total, errors, losses } = view.data;
  const troubles = [...errors, ...losses];
  const title = done ? `Restored ${topic} from backup ${backup}.` : `Restoring ${topic} from backup ${backup}.`;

  return (
    <Verdict tone={troubles.length ? "warn" : done ? "good" : "info"} title={title}>
      {losses.length > 0 && "Some records were skipped."}
      {!done && (
        <p>
          <progress aria-label="Offsets restored" value={offsets_done} max={offsets_total || 1} /> {count(offsets_done)} of{" "}
          {plural(offsets_total, "offset")}
        </p>
      )}
      {troubles.map((text) => (
        <Message key={text} text={text} />
      ))}
    </Verdict>
  );
}

/** Warns of the records that a finished restore has skipped. Each check reads the bucket. */
export function RestoreLosses({ topic }: { topic: string }) {
  const restore = useView<RestoreProgress>("restore", { name: topic }, 60_000).data;
  if (!restore?.losses.length) return null;

  return (
    <Verdict tone="warn" title={`The restore from backup ${restore.backup} skipped some records.`}>
      {restore.losses.map((text) => (
        <Message key={text} text={text} />
      ))}
    </Verdict>
  );
}
