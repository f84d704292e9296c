// The bucket, and each topic's uploads.

import { session } from "../api";
import { SectionFindings } from "../components/findings";
import { Badge, Facts, Heading, LinkTo } from "../components/parts";
import { Hidden } from "../components/permission";
import { List } from "../components/table";
import { bytes, count, duration } from "../format";
import type { BucketFacts, MissingBucket, UploadRow } from "../types";

export function Bucket() {
  return (
    <>
      <Heading title="Bucket" />
      {session.may_describe && <SectionFindings section="bucket" />}
      <List<UploadRow, Partial<BucketFacts & MissingBucket>>
        label="Topics"
        view="uploads"
        pollMs={5000}
        filter="Topic contains"
        empty="No topic is uploaded."
        rowKey={(it) => it.name}
        above={(it) => it && (it.disabled ? <NoBucket reason={it.disabled} /> : <Summary {...it} />)}
        columns={[
          { title: "Topic", kind: "wide", cell: (it) => <LinkTo section="topics" name={it.name} /> },
          { title: "State", cell: (it) => <UploadState {...it} /> },
          { title: "Remote size", kind: "number", cell: (it) => bytes(it.size) },
          { title: "Waiting offsets", kind: "number", cell: (it) => count(it.waiting) },
          { title: "Upload lag", kind: "number", cell: (it) => duration(it.lag_ms || null) },
          { title: "Reason", kind: "wide", cell: (it) => it.error || it.not_uploaded || null },
        ]}
      />
    </>
  );
}

export const NoBucket = ({ reason }: { reason: string }) => <p class="note">Not available, because {reason}</p>;

const Summary = ({ url, size }: Partial<BucketFacts>) => (
  <Facts facts={{ URL: url ?? <Hidden needs="describe-configs on the cluster" />, "Uploaded records": bytes(size) }} />
);

function UploadState({ error, not_uploaded, waiting }: UploadRow) {
  if (error) return <Badge kind="warn">failing</Badge>;
  if (not_uploaded) return <Badge>not uploaded</Badge>;
  return waiting ? <Badge kind="info">waiting</Badge> : <Badge kind="good">up to date</Badge>;
}
