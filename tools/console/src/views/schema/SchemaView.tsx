import { type Table, loadDefinition, loadTables } from "../../api/catalog";
import { DEFAULT_DATABASE } from "../../api/sql";
import { analyze } from "../../api/statistics";
import { address, addressedTable, navigate, tableAddress, useRoute } from "../../app/router";
import { compact, plural } from "../../lib/format";
import { dottedName, quoteTable } from "../../lib/quote";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { Explorer } from "../../ui/Explorer";
import { Card, PageHeader } from "../../ui/Layout";
import { Loaded } from "../../ui/States";
import { Tabs, useTab } from "../../ui/Tabs";
import { type Action, confirm } from "../../ui/confirm";
import { DatabaseSelect } from "../DatabaseSelect";
import { MissingTable } from "../MissingTable";
import { openInEditor } from "../sql/session";
import { Statistics } from "./Statistics";
import { Columns, Structure } from "./Structure";

const TABS = [
  ["structure", "Structure"],
  ["statistics", "Statistics"],
  ["definition", "Definition"],
] as const;

export function SchemaView() {
  const route = useRoute();
  const database = route.query.db ?? DEFAULT_DATABASE;
  const tables = useResource([database], (signal) => loadTables(database, signal));
  const table = addressedTable(tables.data ?? [], route);
  const entries = (tables.data ?? []).map((other) => ({
    group: other.schema,
    name: other.name,
    href: tableAddress("schema", other, { tab: route.query.tab }),
    note: other.kind !== "table" ? other.kind : other.rows < 0 ? undefined : compact(other.rows),
    isCurrent: other === table,
  }));
  return (
    <div class="split">
      <Explorer entries={entries}>
        <DatabaseSelect value={database} onChange={(db) => navigate(address("schema", { db }))} />
      </Explorer>
      <div class="page">
        <Loaded resource={tables}>
          {() =>
            table?.kind === "view" ? (
              <ViewPage key={table.oid} view={table} />
            ) : table ? (
              <TablePage key={table.oid} table={table} onAnalyzed={tables.reload} />
            ) : (
              <MissingTable name={route.query.table} />
            )
          }
        </Loaded>
      </div>
    </div>
  );
}

const analyzeAction = (table: Table): Action => ({
  title: `Analyze ${dottedName(table)}?`,
  description: "The table is read to refresh the statistics that the planner uses. Its rows do not change.",
  verb: "Analyze",
  run: async () => `Analyzed ${plural((await analyze(table)).row_count ?? 0, "row")}`,
});

function ReadActions({ table }: { table: Table }) {
  return (
    <>
      <a class="button" href={tableAddress("data", table)}>
        Browse rows
      </a>
      <Button onClick={() => openInEditor(table.database, `SELECT * FROM ${quoteTable(table)} LIMIT 100;`)}>
        Query
      </Button>
    </>
  );
}

function ViewPage({ view }: { view: Table }) {
  return (
    <>
      <PageHeader
        title={dottedName(view)}
        note={`View, ${plural(view.columns.length, "column")}`}
        actions={<ReadActions table={view} />}
      />
      <Columns columns={view.columns} />
      <Definition table={view} />
    </>
  );
}

function TablePage({ table, onAnalyzed }: { table: Table; onAnalyzed: () => void }) {
  const tab = useTab(TABS);
  const actions = (
    <>
      <ReadActions table={table} />
      <a class="button" href={tableAddress("partitions", table)}>
        Partition map
      </a>
      <Button kind="primary" onClick={() => confirm(analyzeAction(table), onAnalyzed)}>
        Analyze
      </Button>
    </>
  );
  const rows = table.rows < 0 ? "not analyzed" : `about ${plural(table.rows, "row")}`;
  return (
    <>
      <PageHeader
        title={dottedName(table)}
        note={`${table.kind === "table" ? "" : "Materialized view, "}${plural(table.columns.length, "column")}, ${rows}`}
        actions={actions}
      />
      <Tabs tabs={TABS} />
      {tab === "structure" && <Structure table={table} />}
      {tab === "statistics" && <Statistics table={table} />}
      {tab === "definition" && <Definition table={table} />}
    </>
  );
}

function Definition({ table }: { table: Table }) {
  const definition = useResource([], (signal) => loadDefinition(table, signal));
  return (
    <Card title={table.kind === "table" ? "SHOW CREATE TABLE" : "Definition"}>
      <Loaded resource={definition}>{(sql) => <pre class="code-block">{sql}</pre>}</Loaded>
    </Card>
  );
}
