import { loadPlacement } from "../../api/catalog";
import { type Partition, loadHotKeys } from "../../api/partitions";
import type { ReplicatedTable } from "../../api/replication";
import { addressWith, navigate, useRoute } from "../../app/router";
import { count, percent, plural } from "../../lib/format";
import { clamp, greatest, sum } from "../../lib/numbers";
import { type Resource, useResource } from "../../lib/resource";
import { Badge } from "../../ui/Badge";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Layout";
import { Meter } from "../../ui/Meter";
import { Empty, Loaded } from "../../ui/States";
import { Table, Value } from "../../ui/Table";
import { type Action, confirm } from "../../ui/confirm";
import { Guarantee } from "../Guarantee";
import { mergeColdAction, rebalanceAction, resetMetricsAction, splitHotAction } from "../actions";
import { Jobs } from "../cluster/Jobs";
import { PartitionDetails } from "./PartitionDetails";
import { PartitionMap } from "./PartitionMap";
import { type TableLayout, loadLayout } from "./layout";

const REFRESH_MS = 3000;
const select = (pid: number) => navigate(addressWith({ pid }), { replace: true });

export function TablePartitions({ table }: { table: ReplicatedTable }) {
  const { query } = useRoute();
  const layout = useResource([], (signal) => loadLayout(table, signal), REFRESH_MS);
  const hotKeys = useResource([], (signal) => loadHotKeys(table, signal), REFRESH_MS);
  const partitioning = useResource([], (signal) => loadPlacement(table, signal)).data?.partitioning;
  const act = (action: Action) =>
    confirm(action, () => {
      layout.reload();
      hotKeys.reload();
    });
  const actions = (
    <>
      <Button onClick={() => act(splitHotAction(table))}>Split hot</Button>
      <Button onClick={() => act(mergeColdAction(table))}>Merge cold</Button>
      <Button onClick={() => act(rebalanceAction(table))}>Rebalance</Button>
      <Button onClick={() => act(resetMetricsAction(table))}>Reset load counts</Button>
    </>
  );
  return (
    <Loaded resource={layout}>
      {(data) => {
        const pid = clamp(Math.trunc(Number(query.pid)) || 0, 0, data.partitions.length - 1);
        const note = `${plural(data.partitions.length, "partition")}${partitioning ? `, by ${partitioning}` : ""}`;
        return (
          <>
            <Guarantee mode={table} table={table} />
            <Card title="Map" note={note} actions={actions}>
              <PartitionMap layout={data} selected={pid} onSelect={select} />
            </Card>
            <div class="columns">
              <PartitionDetails table={table} layout={data} pid={pid} isRange={data.isRange} act={act} />
              <Card title="Hot keys" note="estimated" flush>
                <HotKeys resource={hotKeys} />
              </Card>
              <Card title="Busiest partitions" flush>
                <Busiest layout={data} />
              </Card>
              <Jobs />
            </div>
          </>
        );
      }}
    </Loaded>
  );
}

const NO_LOAD = <Empty title="No load counted yet">Reads and writes of single rows are counted; scans are not.</Empty>;

function HotKeys({ resource }: { resource: Resource<{ key: string; ops: number }[]> }) {
  return (
    <Loaded resource={resource}>
      {(keys) =>
        keys.length === 0 ? (
          <Empty title="No hot keys">A key appears here when it is read or written often.</Empty>
        ) : (
          <div class="limited">
            <Table
              label="Hot keys"
              rows={keys}
              columns={[
                { title: "Key", kind: "code", cell: ({ key }) => <Value text={key} /> },
                {
                  title: "Operations",
                  kind: "number",
                  cell: ({ ops }) => <Meter value={ops} max={greatest(keys, (key) => key.ops)} text={count(ops)} />,
                },
              ]}
            />
          </div>
        )
      }
    </Loaded>
  );
}

function Busiest({ layout: { partitions, hot, hasLeaders } }: { layout: TableLayout }) {
  const total = sum(partitions, ({ ops }) => ops);
  const rows = partitions
    .filter(({ ops }) => ops > 0)
    .sort((a, b) => b.ops - a.ops)
    .slice(0, 6);
  const name = ({ pid }: Partition) => (
    <>
      <a href={addressWith({ pid })}>Partition {pid}</a> {hot.has(pid) && <Badge tone="warn">hot</Badge>}
    </>
  );
  return rows.length === 0 ? (
    NO_LOAD
  ) : (
    <Table
      label="Busiest partitions"
      rows={rows}
      columns={[
        { title: "Partition", cell: name },
        { title: hasLeaders ? "Leader" : "First replica", cell: ({ owner }) => owner ?? "none" },
        { title: "Operations", kind: "number", cell: ({ ops }) => count(ops) },
        {
          title: "Share",
          kind: "number",
          cell: ({ ops }) => <Meter value={ops} max={total} text={percent(ops / total)} />,
        },
      ]}
    />
  );
}
