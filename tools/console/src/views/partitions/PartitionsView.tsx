import { loadTableNames } from "../../api/catalog";
import { DEFAULT_DATABASE } from "../../api/sql";
import { address, addressedTable, navigate, tableAddress, useRoute } from "../../app/router";
import { dottedName } from "../../lib/quote";
import { useResource } from "../../lib/resource";
import { Select } from "../../ui/Fields";
import { PageHeader } from "../../ui/Layout";
import { Loaded } from "../../ui/States";
import { DatabaseSelect } from "../DatabaseSelect";
import { MissingTable } from "../MissingTable";
import { TablePartitions } from "./TablePartitions";

export function PartitionsView() {
  const route = useRoute();
  const database = route.query.db ?? DEFAULT_DATABASE;
  const tables = useResource([database], (signal) => loadTableNames(database, signal));
  const table = addressedTable(tables.data ?? [], route);
  const choices = tables.data?.map((other) => [tableAddress("partitions", other), dottedName(other)] as const) ?? [];
  const pickers = (
    <>
      <DatabaseSelect value={database} onChange={(db) => navigate(address("partitions", { db }))} />
      <Select
        label="Table"
        value={table ? tableAddress("partitions", table) : ""}
        choices={table ? choices : [["", "None"], ...choices]}
        onChange={navigate}
      />
    </>
  );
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
