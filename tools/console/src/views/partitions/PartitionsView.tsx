import { loadReplicatedTables } from "../../api/replication";
import { DEFAULT_DATABASE } from "../../api/sql";
import { addressedTable, tableAddress, useRoute } from "../../app/router";
import { useResource } from "../../lib/resource";
import { PageHeader } from "../../ui/Layout";
import { Loaded } from "../../ui/States";
import { MissingTable } from "../MissingTable";
import { TablePickers } from "../TablePickers";
import { TablePartitions } from "./TablePartitions";

export function PartitionsView() {
  const route = useRoute();
  const database = route.query.db ?? DEFAULT_DATABASE;
  const tables = useResource([database], (signal) => loadReplicatedTables(database, signal));
  const table = addressedTable(tables.data ?? [], route);
  const pickers = <TablePickers view="partitions" database={database} tables={tables.data} table={table} />;
  return (
    <div class="page">
      <PageHeader title="Partitions" note="Where a table's rows are, and how busy each part is." actions={pickers} />
      <Loaded resource={tables}>
        {() =>
          table ? (
            <TablePartitions key={tableAddress("partitions", table)} table={table} />
          ) : (
            <MissingTable name={route.query.table} />
          )
        }
      </Loaded>
    </div>
  );
}
