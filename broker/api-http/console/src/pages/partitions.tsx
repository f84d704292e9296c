// A topic's partitions, in Kafka's terms and in Raft's.

import { send } from "../api";
import { Action } from "../components/forms";
import { Badge, Note } from "../components/parts";
import { List } from "../components/table";
import { bytes, count } from "../format";

interface Replica {
  node: number;
  up: boolean;
  in_sync: boolean;
  witness: boolean;
  log: { commit?: number; durable?: number; bytes?: number; closed?: string } | null;
}

interface Partition {
  partition: number;
  leader: number | null;
  term: number | null;
  start: number | null;
  end: number | null;
  stable: number | null;
  replicas: Replica[];
}

const leaderLog = (it: Partition) => it.replicas.find((replica) => replica.node === it.leader)?.log;
const leader = (it: Partition) => it.leader ?? <Badge kind="bad">none</Badge>;

function ReplicaBadge({ replica: { node, up, in_sync, witness, log }, detail }: { replica: Replica; detail?: string }) {
  const who = `${witness ? "witness " : detail ? "broker " : ""}${node}`;
  if (!up || log?.closed) return <Badge kind="bad">{`${who}: ${up ? `offline, ${log?.closed}` : "down"}`}</Badge>;
  const facts = [detail, !in_sync && "out of sync"].filter(Boolean).join(", ");
  return <Badge kind={in_sync ? "good" : "warn"}>{facts ? `${who}: ${facts}` : who}</Badge>;
}

export function Partitions({ name }: { name: string }) {
  function transfer({ partition, leader, replicas }: Partition) {
    async function submit() {
      const moved = await send<{ leader: number; preferred: number }>("PUT", "leader", { name, partition });
      const hint =
        moved.leader === moved.preferred ? "" : ` Broker ${moved.preferred} is the preferred leader, and may take over again.`;
      return `Broker ${moved.leader} now leads partition ${partition}.${hint}`;
    }
    return (
      replicas.length > 1 && (
        <Action
          label="Move leader"
          of={`of partition ${partition}`}
          title={`Move the leader of partition ${partition}?`}
          submit={submit}
        >
          <p>Broker {leader} hands the leadership to the most suitable other replica. No records are lost.</p>
        </Action>
      )
    );
  }
  return (
    <List<Partition, { may_alter: boolean }>
      label="Partitions"
      view="partitions"
      query={{ name }}
      rowKey={(it) => it.partition}
      columns={(data) => [
        { title: "Partition", cell: (it) => it.partition },
        { title: "Leader", cell: leader },
        { title: "Replicas", cell: (it) => it.replicas.map((replica) => <ReplicaBadge key={replica.node} replica={replica} />) },
        { title: "Start offset", kind: "number", cell: (it) => count(it.start) },
        { title: "End offset", kind: "number", cell: (it) => count(it.end) },
        { title: "Last stable offset", kind: "number", cell: (it) => count(it.stable) },
        { title: "Size", kind: "number", cell: (it) => bytes(leaderLog(it)?.bytes) },
        data.may_alter && { title: "Actions", kind: "buttons", cell: transfer },
      ]}
    />
  );
}

export function RaftState({ name }: { name: string }) {
  const replicas = (it: Partition) =>
    it.replicas.map((replica) => (
      <ReplicaBadge key={replica.node} replica={replica} detail={replica.log?.durable?.toLocaleString("en")} />
    ));
  return (
    <>
      <Note>
        Each partition is a Raft group. An index counts log entries, such as batches and elections. It is not an offset or a lag.
      </Note>
      <List<Partition>
        label="Partitions"
        view="partitions"
        query={{ name }}
        rowKey={(it) => it.partition}
        columns={[
          { title: "Partition", cell: (it) => it.partition },
          { title: "Leader", cell: leader },
          { title: "Term", kind: "number", cell: (it) => it.term },
          { title: "Commit index", kind: "number", cell: (it) => count(leaderLog(it)?.commit) },
          { title: "Last fsynced index", kind: "wide", cell: replicas },
        ]}
      />
    </>
  );
}
