// The state of the backups, their list, and each backup's topics.

import { send, session, useView } from "../api";
import { Message, SectionFindings } from "../components/findings";
import { type Closable, Dialog, Opener, useClosing } from "../components/forms";
import { Badge, Facts, Heading, LinkTo, type PageProps, Problem, withCode, ZonedTime } from "../components/parts";
import { List } from "../components/table";
import { Verdict } from "../components/verdict";
import { ago, count, duration, plural } from "../format";
import type { BackupDetails, BackupOrder, BackupRow, BackupStatus, BackupStep, BackupTopicRow, MissingBucket } from "../types";
import { NoBucket } from "./bucket";
import { RestoreDialog } from "./restore";

export function Backups() {
  const view = useView<BackupStatus | MissingBucket>("backup-status", {}, 5000);
  const status = view.data && "now" in view.data ? view.data : undefined;

  return (
    <>
      <Heading title="Backups">
        {status && session.may_alter && (
          <>
            <Opener label="Back up now" kind="primary" dialog={(close) => <BackupDialog close={close} />} />
            <Opener label="Restore a topic" dialog={(close) => <RestoreDialog close={close} />} />
          </>
        )}
      </Heading>
      {view.data && "disabled" in view.data ? (
        <NoBucket reason={view.data.disabled} />
      ) : (
        <>
          {session.may_describe && <Problem text={view.error && `The state of the backups is unknown. ${view.error}`} />}
          {status && <State {...status} />}
          <List<BackupRow>
            label="Backups"
            view="backups"
            pollMs={5000}
            empty="There are no backups yet."
            rowKey={(it) => it.id}
            columns={[
              { title: "Backup", cell: (it) => <LinkTo section="backups" name={it.id} /> },
              { title: "Age", cell: (it) => ago(it.time, status?.now) },
              { title: "Time", kind: "wide", cell: (it) => <ZonedTime ms={it.time} /> },
              { title: "State", cell: (it) => <Consistency consistent={it.consistent} /> },
              { title: "Left out", kind: "wide", cell: (it) => <Omissions {...it} /> },
            ]}
          />
        </>
      )}
    </>
  );
}

export function Backup({ name }: PageProps) {
  const restore = (it: BackupTopicRow) =>
    it.offsets != null &&
    !it.name.startsWith("__") && (
      <Opener label="Restore" of={it.name} dialog={(close) => <RestoreDialog backup={name} topic={it.name} close={close} />} />
    );

  return (
    <>
      <Heading title={name} parent={["Backups", "backups"]} />
      <List<BackupTopicRow, BackupDetails>
        label="Topics"
        view="backup"
        query={{ name }}
        pollMs={60_000}
        filter="Topic contains"
        empty="The backup has no topics."
        rowKey={(it) => it.name}
        above={(it) => it && <Summary {...it} />}
        columns={[
          { title: "Topic", kind: "wide", cell: (it) => it.name },
          { title: "Partitions", kind: "number", cell: (it) => count(it.partitions) },
          { title: "Offsets", kind: "number", cell: (it) => count(it.offsets) },
          { title: "Records", cell: (it) => <Inclusion {...it} /> },
          { title: "Reason", kind: "wide", cell: (it) => it.left_out || null },
          session.may_alter && { title: "Actions", kind: "buttons", cell: restore },
        ]}
      />
    </>
  );
}

function State({ now, consistent_at, problem, failure, interval_ms, retention_ms }: BackupStatus) {
  const [failedAt, cause] = failure ?? [];
  const lastGood = consistent_at == null ? "none" : ago(consistent_at, now);

  return (
    <>
      <div role="status">
        {problem && (
          <Verdict tone="warn" title="The last attempt failed.">
            <Message text={problem} />
          </Verdict>
        )}
      </div>
      <SectionFindings section="backups" />
      <Facts
        facts={{
          "Last good backup": lastGood,
          "Last failure": failedAt == null ? "none known" : ago(failedAt, now),
          Schedule: interval_ms ? `every ${duration(interval_ms)}` : "on request",
          "Kept for": duration(retention_ms),
          ...(cause && cause !== problem && { "Cause of the last failure": <small>{withCode(cause)}</small> }),
        }}
      />
    </>
  );
}

function BackupDialog({ close }: Closable) {
  const closing = useClosing();

  async function submit() {
    let step: BackupStep = { ticket: "", id: null, inconsistencies: [] };
    while (!step.id) {
      closing.throwIfAborted();
      step = await send<BackupStep>("PUT", "backup", {}, { ticket: step.ticket } satisfies BackupOrder);
    }

    if (step.inconsistencies.length) throw new Error(`Backup ${step.id} is not consistent: ${step.inconsistencies.join("; ")}.`);
    return `Took backup ${step.id}.`;
  }

  return (
    <Dialog title="Back up now?" confirm="Back up" submit={submit} close={close}>
      <p>
        The backup has every record acknowledged so far, except in the topics that it lists as left out. Once started, it finishes
        even if you close this dialog.
      </p>
    </Dialog>
  );
}

function Summary({ time, consistent, inconsistencies, commit_delay_us }: BackupDetails) {
  return (
    <>
      <Facts
        facts={{
          Time: <ZonedTime ms={time} />,
          State: <Consistency consistent={consistent} />,
          "Longest commit delay": duration(commit_delay_us / 1000),
        }}
      />
      {inconsistencies.map((reason) => (
        <Problem key={reason} text={reason} />
      ))}
    </>
  );
}

function Omissions({ left_out }: BackupRow) {
  if (!left_out) return <Badge>not read yet</Badge>;
  if (!left_out.topics) return <>nothing</>;

  const { topics, examples } = left_out;
  return (
    <>
      <Badge kind="warn">{plural(topics, "topic")}</Badge> {examples.join(", ")}
      {topics > examples.length && ", …"}
    </>
  );
}

function Inclusion({ name, offsets, left_out }: BackupTopicRow) {
  if (!left_out) return <Badge kind="good">included</Badge>;
  if (offsets != null) return <Badge kind="warn">in part</Badge>;
  return name === "__transaction_state" ? <Badge>not needed</Badge> : <Badge kind="warn">left out</Badge>;
}

const Consistency = ({ consistent }: { consistent: boolean }) =>
  consistent ? <Badge kind="good">consistent</Badge> : <Badge kind="warn">not consistent</Badge>;
