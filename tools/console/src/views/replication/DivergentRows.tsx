import { type DivergentRow, loadDivergentRows } from "../../api/replication";
import { indentIfJson } from "../../lib/json";
import type { TableName } from "../../lib/quote";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { showDialog } from "../../ui/Dialog";
import { Card } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table, type TableColumn, Value } from "../../ui/Table";
import { confirm } from "../../ui/confirm";
import { PAGE_ROWS, Pager, usePaging } from "../data/paging";
import { deleteDivergentAction } from "./actions";
import { REFRESH_MS } from "./refresh";

function show({ key, data }: DivergentRow): void {
  showDialog(
    "A divergent row",
    <pre class="code-block" tabIndex={0}>
      {`Key: ${key}\n\n${data === null ? "The lost write deleted this row." : indentIfJson(data)}`}
    </pre>,
  );
}

function columns(remove: (rows: DivergentRow[]) => void): TableColumn<DivergentRow>[] {
  return [
    { title: "Table", cell: (row) => `${row.schema_name}.${row.table_name}` },
    { title: "Key", kind: "code", cell: ({ key }) => <Value text={key} /> },
    {
      title: "Lost version",
      kind: "code",
      cell: ({ data }) => (data === null ? <span class="null">deleted</span> : <Value text={data} />),
    },
    { title: "Old leader", cell: ({ node }) => node },
    { title: "Epoch", kind: "number", cell: ({ epoch }) => epoch },
    { title: "Written", cell: (row) => row.written_at },
    {
      title: "Actions",
      kind: "actions",
      cell: (row) => (
        <>
          <Button kind="quiet" icon="view" title="Show" onClick={() => show(row)} />
          <Button kind="quiet" icon="trash" title="Delete" onClick={() => remove([row])} />
        </>
      ),
    },
  ];
}

/** The writes that failovers have lost, in one table or in the whole database. */
export function DivergentRows({ database, table }: { database: string; table?: TableName }) {
  const paging = usePaging<number>(null);
  const offset = paging.cursor ?? 0;
  // One row more than a page tells whether another page follows.
  const load = (signal: AbortSignal) => loadDivergentRows(database, table, { limit: PAGE_ROWS + 1, offset }, signal);
  const page = useResource([offset], load, REFRESH_MS);
  const rows = page.data?.slice(0, PAGE_ROWS) ?? [];
  const next = (page.data?.length ?? 0) > PAGE_ROWS ? offset + PAGE_ROWS : null;
  const remove = (chosen: DivergentRow[]) => confirm(deleteDivergentAction(database, chosen), page.reload);
  const actions = rows.length > 1 && <Button onClick={() => remove(rows)}>Delete these {rows.length}</Button>;
  return (
    <Card title="Divergent rows" actions={actions} flush>
      <Loaded resource={page}>
        {() =>
          rows.length === 0 ? (
            <Empty title={offset > 0 ? "No more divergent rows" : "No divergent rows"}>
              Writes that a leader had not replicated before a failover appear here when it returns.
            </Empty>
          ) : (
            <div class="limited tall">
              <Table label="Divergent rows" rows={rows} columns={columns(remove)} />
            </div>
          )
        }
      </Loaded>
      {(offset > 0 || next !== null) && (
        <Pager paging={paging} shown={rows.length} next={next} onRefresh={page.reload} />
      )}
    </Card>
  );
}
