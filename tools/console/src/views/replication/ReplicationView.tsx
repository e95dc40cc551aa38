import { type ReplicatedTable, loadReplicatedTables } from "../../api/replication";
import { DEFAULT_DATABASE } from "../../api/sql";
import { addressedTable, tableAddress, useRoute } from "../../app/router";
import { useResource } from "../../lib/resource";
import { PageHeader } from "../../ui/Layout";
import { Loaded } from "../../ui/States";
import { MissingTable } from "../MissingTable";
import { TablePickers } from "../TablePickers";
import { AllTables } from "./AllTables";
import { TableReplication } from "./TableReplication";

export function ReplicationView() {
  const route = useRoute();
  const database = route.query.db ?? DEFAULT_DATABASE;
  const tables = useResource([database], (signal) => loadReplicatedTables(database, signal));
  const table = route.query.table === undefined ? undefined : addressedTable(tables.data ?? [], route);
  const content = (all: ReplicatedTable[]) => {
    if (table) return <TableReplication key={tableAddress("replication", table)} table={table} />;
    if (route.query.table !== undefined) return <MissingTable name={route.query.table} />;
    return <AllTables key={database} database={database} tables={all} />;
  };
  return (
    <div class="page">
      <PageHeader
        title="Replication"
        note="What each table can lose, and how far its replicas agree."
        actions={<TablePickers view="replication" database={database} tables={tables.data} table={table} hasAll />}
      />
      <Loaded resource={tables}>{content}</Loaded>
    </div>
  );
}
