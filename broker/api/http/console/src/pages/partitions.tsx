// A topic's partitions, in Kafka's terms and in Raft's.

import { send } from "../api";
import { Action } from "../components/forms";
import { Badge, Note } from "../components/parts";
import { clusterFigure } from "../components/permission";
import { List } from "../components/table";
import { bytes, count } from "../format";
import type { AlterableList, LeaderTransfer, PartitionRow, ReplicaCell } from "../types";

const openLog = (replica?: ReplicaCell) => (replica?.log && "bytes" in replica.log ? replica.log : undefined);
const leaderLog = (it: PartitionRow) => openLog(it.replicas.find((replica) => replica.node === it.leader));
const leader = (it: PartitionRow) => it.leader ?? <Badge kind="bad">none</Badge>;

function ReplicaBadge({ replica: { node, up, in_sync, witness, log }, detail }: { replica: ReplicaCell; detail?: string }) {
  const who = `${witness ? "witness " : detail ? "broker " : ""}${node}`;
  const closed = log && "closed" in log && log.closed;
  if (!up || closed) return <Badge kind="bad">{`${who}: ${up ? `offline, ${closed}` : "down"}`}</Badge>;
  const facts = [detail, !in_sync && "out of sync"].filter(Boolean).join(", ");
  return <Badge kind={in_sync ? "good" : "warn"}>{facts ? `${who}: ${facts}` : who}</Badge>;
}

export function Partitions({ name }: { name: string }) {
  function transfer({ partition, leader, replicas }: PartitionRow) {
    async function submit() {
      const moved = await send<LeaderTransfer>("PUT", "leader", { name, partition });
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
    <List<PartitionRow, AlterableList>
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
        { title: "Size", kind: "number", cell: (it) => clusterFigure(bytes(leaderLog(it)?.bytes)) },
        data.may_alter && { title: "Actions", kind: "buttons", cell: transfer },
      ]}
    />
  );
}

export function RaftState({ name }: { name: string }) {
  const replicas = (it: PartitionRow) =>
    it.replicas.map((replica) => (
      <ReplicaBadge key={replica.node} replica={replica} detail={openLog(replica)?.durable.toLocaleString("en")} />
    ));
  return (
    <>
      <Note>
        Each partition is a Raft group. An index counts log entries, such as batches and elections. It is not an offset or a lag.
      </Note>
      <List<PartitionRow>
        label="Partitions"
        view="partitions"
        query={{ name }}
        rowKey={(it) => it.partition}
        columns={[
          { title: "Partition", cell: (it) => it.partition },
          { title: "Leader", cell: leader },
          { title: "Term", kind: "number", cell: (it) => it.term },
          { title: "Commit index", kind: "number", cell: (it) => clusterFigure(count(leaderLog(it)?.commit)) },
          { title: "Last fsynced index", kind: "wide", cell: (it) => [replicas(it), clusterFigure("")] },
        ]}
      />
    </>
  );
}
