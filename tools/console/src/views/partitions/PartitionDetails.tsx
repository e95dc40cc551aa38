import { count } from "../../lib/format";
import type { TableName } from "../../lib/quote";
import { StateBadge } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Facts } from "../../ui/Facts";
import { Card } from "../../ui/Layout";
import { Table, Value } from "../../ui/Table";
import type { Action } from "../../ui/confirm";
import { mergeAction, splitAction, transferAction } from "../actions";
import type { TableLayout } from "./layout";

interface Props {
  table: TableName;
  layout: TableLayout;
  pid: number;
  isRange: boolean;
  act: (action: Action) => void;
}

export function PartitionDetails({ table, layout, pid, isRange, act }: Props) {
  const partition = layout.partitions[pid];
  if (!partition) return null;
  const destinations = layout.nodes.filter((node) => !partition.replicas.includes(node));
  const bound = (text: string | null, open: string) =>
    text === null ? (
      open
    ) : (
      <code>
        <Value text={text} />
      </code>
    );
  const actions = (
    <>
      <Button onClick={() => act(splitAction(table, pid, isRange))}>Split</Button>
      <Button disabled={pid + 1 >= layout.partitions.length} onClick={() => act(mergeAction(table, pid, isRange))}>
        Merge with next
      </Button>
      <Button
        disabled={destinations.length === 0}
        title={destinations.length === 0 ? "Every node has a replica already" : undefined}
        onClick={() => act(transferAction(table, partition, destinations))}
      >
        Move replica
      </Button>
    </>
  );
  return (
    <Card title={`Partition ${pid}`} actions={actions} flush>
      <div class="card-body">
        <Facts
          items={[
            ["From", bound(partition.lower, "the start")],
            ["Up to", bound(partition.upper, "the end")],
            ["Tablet", partition.tablet],
            ["Operations", count(partition.ops)],
          ]}
        />
      </div>
      <Table
        label="Replicas"
        rows={layout.byTablet.get(partition.tablet) ?? []}
        columns={[
          { title: "Replica", cell: ({ node, core }) => `${node}/${core}` },
          { title: "Role", cell: ({ role }) => role },
          { title: "State", cell: ({ state }) => <StateBadge state={state} /> },
          {
            title: layout.hasLeaders ? "Log entries behind" : "Operations behind",
            kind: "number",
            cell: ({ lag }) => count(lag),
          },
        ]}
      />
    </Card>
  );
}
