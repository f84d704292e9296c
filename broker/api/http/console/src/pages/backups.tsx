// Backups, and the uploads to the bucket.

import { Badge, Facts, Heading, LinkTo, type PageProps, Problem, ZonedTime } from "../components/parts";
import { List } from "../components/table";
import { bytes, count, duration, plural } from "../format";
import type { BackupDetails, BackupRow, BackupTopicRow, MissingBucket, UploadRow } from "../types";

export function Backups() {
  return (
    <>
      <Heading title="Backups" />
      <List<BackupRow, Partial<MissingBucket>>
        label="Backups"
        view="backups"
        pollMs={5000}
        empty="There are no backups yet."
        rowKey={(it) => it.id}
        above={(it) => <Disabled {...it} />}
        columns={[
          { title: "Backup", cell: (it) => <LinkTo section="backups" name={it.id} /> },
          { title: "Time", kind: "wide", cell: (it) => <ZonedTime ms={it.time} /> },
          { title: "State", cell: (it) => <Consistency consistent={it.consistent} /> },
          { title: "Left out", kind: "wide", cell: (it) => <Omissions {...it} /> },
        ]}
      />
    </>
  );
}

export function Backup({ name }: PageProps) {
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
          {
            title: "Records",
            cell: (it) => (it.left_out ? <Badge kind="warn">left out</Badge> : <Badge kind="good">included</Badge>),
          },
          { title: "Reason", kind: "wide", cell: (it) => it.left_out || null },
        ]}
      />
    </>
  );
}

export function Bucket() {
  return (
    <>
      <Heading title="Bucket" />
      <List<UploadRow, Partial<MissingBucket>>
        label="Topics"
        view="uploads"
        pollMs={5000}
        filter="Topic contains"
        empty="No topic is uploaded."
        rowKey={(it) => it.name}
        above={(it) => <Disabled {...it} />}
        columns={[
          { title: "Topic", kind: "wide", cell: (it) => <LinkTo section="topics" name={it.name} /> },
          { title: "State", cell: (it) => <UploadState {...it} /> },
          { title: "Remote size", kind: "number", cell: (it) => bytes(it.size) },
          { title: "Waiting offsets", kind: "number", cell: (it) => count(it.waiting) },
          { title: "Upload lag", kind: "number", cell: (it) => duration(it.lag_ms) },
          { title: "Reason", kind: "wide", cell: (it) => it.error || it.not_uploaded || null },
        ]}
      />
    </>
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

function UploadState({ error, not_uploaded }: UploadRow) {
  if (error) return <Badge kind="bad">failing</Badge>;
  return not_uploaded ? <Badge>not uploaded</Badge> : <Badge kind="good">uploading</Badge>;
}

const Consistency = ({ consistent }: { consistent: boolean }) =>
  consistent ? <Badge kind="good">consistent</Badge> : <Badge kind="warn">not consistent</Badge>;

const Disabled = ({ disabled }: Partial<MissingBucket>) =>
  disabled ? <p class="note">Not available, because {disabled}</p> : null;
