import type { Replica } from "../../api/partitions";
import { count, plural } from "../../lib/format";
import type { Mode } from "../../lib/modes";
import type { Resource } from "../../lib/resource";
import { StateBadge } from "../../ui/Badge";
import { Card } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table, type TableColumn } from "../../ui/Table";

const COMMON: TableColumn<Replica>[] = [
  { title: "Tablet", cell: ({ tablet }) => tablet },
  { title: "Replica", cell: ({ node, core }) => `${node}/${core}` },
  { title: "Role", cell: ({ role }) => (role === "leader" ? <strong>{role}</strong> : role) },
  { title: "State", cell: ({ state }) => <StateBadge state={state} /> },
];
const ORDERED: TableColumn<Replica>[] = [
  ...COMMON,
  { title: "Epoch", kind: "number", cell: ({ epoch }) => count(epoch) },
  { title: "Log entries behind", kind: "number", cell: ({ lag }) => count(lag) },
];
const MULTI: TableColumn<Replica>[] = [
  ...COMMON,
  { title: "Operations behind", kind: "number", cell: ({ lag }) => count(lag) },
  { title: "Op log", kind: "number", cell: (replica) => count(replica.op_log) },
  { title: "Tombstones", kind: "number", cell: ({ tombstones }) => count(tombstones) },
  { title: "Read repairs", kind: "number", cell: (replica) => count(replica.read_repairs) },
];

export function Replicas({ mode, replicas }: { mode: Mode["replication"]; replicas: Resource<Replica[]> }) {
  const unhealthy = replicas.data?.filter(({ state }) => state !== "ok").length;
  const note = unhealthy ? `${plural(unhealthy, "replica")} behind, unreachable or without a quorum` : undefined;
  return (
    <Card title="Replicas" note={note} flush>
      <Loaded resource={replicas}>
        {(rows) =>
          rows.length === 0 ? (
            <Empty title="No replicas are reported">A single node keeps the only copy.</Empty>
          ) : (
            <div class="limited tall">
              <Table label="Replicas" rows={rows} columns={mode === "multi" ? MULTI : ORDERED} />
            </div>
          )
        }
      </Loaded>
    </Card>
  );
}
