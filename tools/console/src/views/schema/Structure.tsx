import {
  type Index,
  type Placement,
  type Table as CatalogTable,
  type TableColumn,
  loadIndexes,
  loadMergeColumns,
  loadPlacement,
  loadSize,
  primaryKey,
} from "../../api/catalog";
import { loadMode } from "../../api/replication";
import { NONE, bytes } from "../../lib/format";
import { useResource } from "../../lib/resource";
import { Badge } from "../../ui/Badge";
import { Facts } from "../../ui/Facts";
import { Card } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table, Value } from "../../ui/Table";
import { Guarantee } from "../Guarantee";
import { Constraints } from "./Constraints";

async function loadMerging(table: CatalogTable, signal: AbortSignal) {
  const mode = await loadMode(table, signal);
  return { mode, columns: await loadMergeColumns(table, mode, signal) };
}

export function Structure({ table }: { table: CatalogTable }) {
  const indexes = useResource([], (signal) => loadIndexes(table, signal));
  const placement = useResource([], (signal) => loadPlacement(table, signal));
  const merging = useResource([], (signal) => loadMerging(table, signal)).data;
  return (
    <>
      <Columns columns={merging?.columns ?? table.columns} primary={primaryKey(indexes.data ?? [])} />
      <Card title="Indexes" flush>
        <Loaded resource={indexes}>{(rows) => <Indexes indexes={rows} />}</Loaded>
      </Card>
      {table.kind === "table" && <Constraints table={table} />}
      <Size table={table} />
      <Card title="Replication and partitioning">
        {merging && <Guarantee mode={merging.mode} table={table} />}
        <Loaded resource={placement}>
          {(options) => (
            <div class="fact-tiles">
              <Facts items={describe(options)} />
            </div>
          )}
        </Loaded>
      </Card>
    </>
  );
}

export function Columns({ columns, primary = [] }: { columns: TableColumn[]; primary?: string[] }) {
  return (
    <Card title="Columns" flush>
      <Table
        label="Columns"
        rows={columns}
        columns={[
          {
            title: "Name",
            cell: ({ name }) => (
              <>
                <strong>{name}</strong> {primary.includes(name) && <Badge tone="accent">primary key</Badge>}
              </>
            ),
          },
          { title: "Type", kind: "code", cell: ({ type, crdt }) => crdt ?? type },
          { title: "Nullable", cell: ({ required }) => (required ? "no" : "yes") },
          {
            title: "Default",
            kind: "code",
            cell: (column) => (column.default === null ? NONE : <Value text={column.default} />),
          },
        ]}
      />
    </Card>
  );
}

function Size({ table }: { table: CatalogTable }) {
  const size = useResource([], (signal) => loadSize(table, signal));
  return (
    <Card title="Size" note="estimated, for one replica and before compression">
      <Loaded resource={size}>
        {(found) => (
          <div class="fact-tiles">
            <Facts
              items={[
                ["Rows", bytes(found?.row_bytes)],
                ["Indexes", bytes(found?.index_bytes)],
              ]}
            />
          </div>
        )}
      </Loaded>
    </Card>
  );
}

function Indexes({ indexes }: { indexes: Index[] }) {
  if (indexes.length === 0) return <Empty title="This table has no indexes" />;
  return (
    <Table
      label="Indexes"
      rows={indexes}
      columns={[
        { title: "Name", cell: ({ name }) => <strong>{name}</strong> },
        {
          title: "Kind",
          cell: ({ primary, unique }) => (
            <Badge tone={primary ? "accent" : "neutral"}>
              {primary ? "primary key" : unique ? "unique" : "secondary"}
            </Badge>
          ),
        },
        {
          title: "Definition",
          kind: "code",
          cell: ({ definition, method }) => (
            <Value text={definition.slice(definition.indexOf(` USING ${method} (`) + 1).replace(/^USING /, "")} />
          ),
        },
      ]}
    />
  );
}

/** Every option that applies to the table, so that those of other replication modes need no code here. */
function describe(placement: Placement): [string, string][] {
  const options = Object.entries(placement).filter(
    ([name, value]) => value !== null && name !== "schema_name" && name !== "table_name",
  );
  return options.map(([name, value]) => [
    name.charAt(0).toUpperCase() + name.slice(1).replaceAll("_", " "),
    String(value),
  ]);
}
