// Transactional ids, and the transaction that each one has open.

import { Badge, Facts, Heading, LinkTo, type PageProps, Time } from "../components/parts";
import { HiddenNote } from "../components/permission";
import { PlanAction } from "../components/plan";
import { List } from "../components/table";
import { duration } from "../format";
import type { TransactionListFacts, TransactionPartition, TransactionRow, TransactionSummary } from "../types";

const State = ({ state }: { state: string }) => (
  <Badge kind={state === "CompleteCommit" ? "good" : /Ongoing|Prepare/.test(state) ? "warn" : undefined}>{state}</Badge>
);

export function Transactions() {
  return (
    <>
      <Heading title="Transactions" />
      <List<TransactionRow, TransactionListFacts>
        label="Transactional ids"
        view="transactions"
        pollMs={3000}
        filter="Id contains"
        empty={(data) => (data.sees_all ? "No producer uses transactions." : "There are no transactional ids that you may see.")}
        above={(data) => data?.sees_all === false && <HiddenNote what="transactional ids" needs="describe on the id" />}
        rowKey={(it) => it.name}
        columns={[
          { title: "Transactional id", kind: "wide", cell: (it) => <LinkTo section="transactions" name={it.name} /> },
          { title: "State", cell: (it) => <State state={it.state} /> },
          { title: "Producer id", kind: "number", cell: (it) => it.producer },
          { title: "Epoch", kind: "number", cell: (it) => it.epoch },
          { title: "Started", kind: "wide", cell: (it) => <Time ms={it.started} /> },
        ]}
      />
    </>
  );
}

export function Transaction({ name }: PageProps) {
  return (
    <List<TransactionPartition, TransactionSummary>
      label="Partitions"
      view="transaction"
      query={{ name }}
      empty={(data) => (data.sees_all ? "No transaction is open." : "There are no partitions that you may see.")}
      rowKey={(it) => `${it.topic}/${it.partition}`}
      above={(it) => (
        <>
          <Heading title={name} parent={["Transactions", "transactions"]}>
            {it && (
              <PlanAction
                isHidden={!it.may_abort}
                label="Abort transaction"
                title={`Abort the transaction of ${name}?`}
                kind="danger"
                preview="open"
                changes={() => [{ abort_transaction: name }]}
              >
                <p>The ongoing transaction is aborted, as after a timeout.</p>
              </PlanAction>
            )}
          </Heading>
          {it?.sees_all === false && <HiddenNote what="partitions" needs="describe on its topic" />}
          {it && (
            <Facts
              facts={{
                State: <State state={it.state} />,
                "Producer id": it.producer,
                Epoch: it.epoch,
                Timeout: duration(it.timeout_ms),
                Started: <Time ms={it.started} />,
              }}
            />
          )}
        </>
      )}
      columns={[
        { title: "Topic", cell: (it) => <LinkTo section="topics" name={it.topic} /> },
        { title: "Partition", kind: "number", cell: (it) => it.partition },
      ]}
    />
  );
}
