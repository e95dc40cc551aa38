import { useState } from "preact/hooks";
import { loadReplicas } from "../../api/partitions";
import type { Comparison, ReplicatedTable } from "../../api/replication";
import { tableAddress } from "../../app/router";
import { count } from "../../lib/format";
import { dottedName } from "../../lib/quote";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Layout";
import { Table } from "../../ui/Table";
import { confirm } from "../../ui/confirm";
import { GuaranteeText, ModeBadge } from "../Guarantee";
import { MissingTable } from "../MissingTable";
import { DivergentRows } from "./DivergentRows";
import { Fingerprints } from "./Fingerprints";
import { Hints } from "./Hints";
import { Nodes } from "./Nodes";
import { Slots } from "./Slots";
import { antiEntropyAction } from "./actions";
import { REFRESH_MS } from "./refresh";

const SHOWN_MAX = 500;

export function AllTables({ database, tables }: { database: string; tables: ReplicatedTable[] }) {
  const replicas = useResource([], loadReplicas, REFRESH_MS);
  const [comparison, setComparison] = useState<Comparison>();
  const actions = tables.some(({ replication }) => replication === "multi") && (
    <Button onClick={() => confirm(antiEntropyAction(undefined, setComparison), replicas.reload)}>Anti-entropy</Button>
  );
  const note = tables.length > SHOWN_MAX ? `the first ${SHOWN_MAX} of ${count(tables.length)}` : undefined;
  return (
    <>
      {comparison && <Fingerprints comparison={comparison} onClose={() => setComparison(undefined)} />}
      <Card title="Tables" note={note} actions={actions} flush>
        {tables.length === 0 ? (
          <MissingTable />
        ) : (
          <div class="limited tall">
            <Table
              label="Tables"
              rows={tables.slice(0, SHOWN_MAX)}
              columns={[
                {
                  title: "Table",
                  cell: (table) => (
                    <a href={tableAddress("replication", table)}>
                      <strong>{dottedName(table)}</strong>
                    </a>
                  ),
                },
                { title: "Mode", cell: (table) => <ModeBadge mode={table} /> },
                { title: "Guarantee", kind: "prose", cell: (table) => <GuaranteeText mode={table} /> },
              ]}
            />
          </div>
        )}
      </Card>
      <div class="columns">
        <Nodes replicas={replicas} />
        <Hints />
      </div>
      <Slots />
      <DivergentRows database={database} />
    </>
  );
}
