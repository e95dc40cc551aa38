import { loadTables } from "../../api/catalog";
import { loadNamespaces } from "../../api/records";
import { DEFAULT_DATABASE } from "../../api/sql";
import { address, addressedTable, navigate, tableAddress, useRoute } from "../../app/router";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { Explorer } from "../../ui/Explorer";
import { Empty, Loaded } from "../../ui/States";
import { confirm } from "../../ui/confirm";
import { DatabaseSelect } from "../DatabaseSelect";
import { MissingTable } from "../MissingTable";
import { RecordBrowser } from "./RecordBrowser";
import { RowBrowser } from "./RowBrowser";
import { createNamespaceAction } from "./namespaceActions";

async function loadSources(database: string, signal: AbortSignal) {
  const hasNamespaces = database === DEFAULT_DATABASE;
  const [tables, namespaces] = await Promise.all([
    loadTables(database, signal),
    hasNamespaces ? loadNamespaces(signal) : [],
  ]);
  return { tables, namespaces };
}

export function DataView() {
  const route = useRoute();
  const { query } = route;
  const database = query.db ?? DEFAULT_DATABASE;
  const sources = useResource([database], (signal) => loadSources(database, signal));
  const { tables = [], namespaces = [] } = sources.data ?? {};
  // A namespace is a table of schema `kv`. It is listed once, but an address can still name it as a table.
  const listed = tables.filter(
    ({ schema, name }) => schema !== "kv" || !namespaces.some((other) => other.name === name),
  );
  const table =
    query.namespace === undefined ? addressedTable(query.table === undefined ? listed : tables, route) : undefined;
  const wanted = query.namespace ?? (table || query.table !== undefined ? undefined : namespaces[0]?.name);
  const namespace = namespaces.find(({ name }) => name === wanted);
  const entries = [
    ...listed.map((other) => ({
      group: other.schema,
      name: other.name,
      href: tableAddress("data", other),
      note: other.kind === "table" ? undefined : other.kind,
      isCurrent: other === table,
    })),
    ...namespaces.map(({ name }) => ({
      group: "Key-value namespaces",
      name,
      href: address("data", { namespace: name }),
      isCurrent: name === wanted,
    })),
  ];
  const content = () => {
    if (table) return <RowBrowser key={table.oid} table={table} />;
    if (namespace) return <RecordBrowser key={namespace.name} namespace={namespace} onDropped={sources.reload} />;
    return wanted === undefined ? (
      <MissingTable name={query.table} />
    ) : (
      <Empty title={`There is no namespace "${wanted}"`} />
    );
  };
  return (
    <div class="split">
      <Explorer
        entries={entries}
        footer={
          database === DEFAULT_DATABASE && (
            <Button icon="plus" onClick={() => confirm(createNamespaceAction(), sources.reload)}>
              New namespace
            </Button>
          )
        }
      >
        <DatabaseSelect value={database} onChange={(db) => navigate(address("data", { db }))} />
      </Explorer>
      <div class="page filling">
        <Loaded resource={sources}>{content}</Loaded>
      </div>
    </div>
  );
}
