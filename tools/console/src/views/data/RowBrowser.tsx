import { type Table as CatalogTable, loadIndexes, loadMergeColumns, primaryKey } from "../../api/catalog";
import { loadMode } from "../../api/replication";
import { execute } from "../../api/sql";
import { type Route, tableAddress, useRoute } from "../../app/router";
import { isNumericType } from "../../lib/cells";
import { dottedName } from "../../lib/quote";
import { useResource } from "../../lib/resource";
import { Button } from "../../ui/Button";
import { Options } from "../../ui/Fields";
import { PageHeader } from "../../ui/Layout";
import { Empty, Loaded } from "../../ui/States";
import { Table, type TableColumn, Value } from "../../ui/Table";
import { confirm } from "../../ui/confirm";
import { Guarantee } from "../Guarantee";
import { FilterForm } from "./FilterForm";
import { RowButtons } from "./RowButtons";
import { PAGE_ROWS, Pager, usePaging } from "./paging";
import { type KeyedTable, addRowAction, deleteRowAction, editRowAction, resolveRowAction } from "./rowActions";
import { type Cursor, type Filter, OPERATORS, type Row, SIBLINGS_FILTER, selectPage, siblingsOf } from "./rowSql";
import { SiblingsBadge } from "./siblings";

async function describe(table: CatalogTable, signal: AbortSignal): Promise<KeyedTable> {
  if (table.kind !== "table") return { ...table, key: [], keepsSiblings: false };
  const [indexes, mode] = await Promise.all([loadIndexes(table, signal), loadMode(table, signal)]);
  const columns = await loadMergeColumns(table, mode, signal);
  return { ...table, columns, key: primaryKey(indexes), mode, keepsSiblings: mode.conflict === "vector" };
}

export function RowBrowser({ table }: { table: CatalogTable }) {
  const described = useResource([], (signal) => describe(table, signal));
  return <Loaded resource={described}>{(loaded) => <Rows table={loaded} />}</Loaded>;
}

function readFilter({ column, op = "=", value = "" }: Route["query"]): Filter | undefined {
  const operator = OPERATORS.find((known) => known === op);
  return column !== undefined && operator ? { column, operator, value } : undefined;
}

async function loadPage(
  table: KeyedTable,
  filter: Filter | undefined,
  cursor: Cursor | undefined,
  signal: AbortSignal,
) {
  // One row more than a page tells whether another page follows.
  const found = (await execute(table.database, selectPage(table, filter, cursor, PAGE_ROWS + 1), signal)).rows as Row[];
  const last = found.length > PAGE_ROWS ? found[PAGE_ROWS - 1] : undefined;
  return { rows: found.slice(0, PAGE_ROWS), next: last && { last, offset: (cursor?.offset ?? 0) + PAGE_ROWS } };
}

function noteOn({ kind, key }: KeyedTable): string {
  if (kind !== "table") return `The rows of a ${kind} cannot be edited here.`;
  return key.length > 0
    ? `In order of ${key.join(", ")}.`
    : "Without a primary key, single rows cannot be edited or deleted.";
}

function Rows({ table }: { table: KeyedTable }) {
  const filter = readFilter(useRoute().query);
  const paging = usePaging<Cursor>(filter ?? null);
  const page = useResource([filter, paging.cursor], (signal) => loadPage(table, filter, paging.cursor, signal));
  const filterable = [
    ...table.columns.map(({ name }) => name),
    ...(table.keepsSiblings ? [SIBLINGS_FILTER.column] : []),
  ];
  const actions = (
    <>
      {table.keepsSiblings && (
        <a class="button" href={tableAddress("data", table, SIBLINGS_FILTER)}>
          Rows with siblings
        </a>
      )}
      <a class="button" href={tableAddress("schema", table)}>
        Structure
      </a>
      {table.kind === "table" && (
        <Button kind="primary" icon="plus" onClick={() => confirm(addRowAction(table), page.reload)}>
          Add row
        </Button>
      )}
    </>
  );
  return (
    <>
      <PageHeader title={dottedName(table)} note={noteOn(table)} actions={actions} />
      {table.mode && <Guarantee mode={table.mode} table={table} />}
      <section class="card filling browser">
        <FilterForm names={["column", "op", "value"]}>
          <select name="column" aria-label="Column">
            <Options choices={filterable} selected={filter?.column} />
          </select>
          <select name="op" aria-label="Operator">
            <Options choices={OPERATORS} selected={filter?.operator} />
          </select>
          <input name="value" aria-label="Value" placeholder="Value" defaultValue={filter?.value} />
        </FilterForm>
        <Loaded resource={page}>
          {({ rows }) =>
            rows.length > 0 ? (
              <Table label="Rows" rows={rows} columns={rowColumns(table, page.reload)} />
            ) : (
              <Empty
                title={
                  filter ? "No row matches the filter" : paging.cursor ? "No more rows" : `This ${table.kind} is empty`
                }
              />
            )
          }
        </Loaded>
        <Pager paging={paging} shown={page.data?.rows.length} next={page.data?.next} onRefresh={page.reload} />
      </section>
    </>
  );
}

function rowColumns(table: KeyedTable, reload: () => void): TableColumn<Row>[] {
  const siblings = (row: Row) => siblingsOf(table, row).length;
  const columns = table.columns.map(({ name, type }, at): TableColumn<Row> => ({
    title: name,
    kind: isNumericType(type) ? "number" : undefined,
    cell: (row) => <Value text={row[at] ?? null} />,
  }));
  if (table.keepsSiblings)
    columns.push({ title: "Siblings", cell: (row) => <SiblingsBadge siblings={siblings(row)} /> });
  if (table.key.length === 0) return columns;
  const buttons = (row: Row) => {
    const hasSiblings = siblings(row) > 1;
    return (
      <RowButtons
        hasSiblings={hasSiblings}
        onEdit={() => confirm(hasSiblings ? resolveRowAction(table, row) : editRowAction(table, row), reload)}
        onDelete={() => confirm(deleteRowAction(table, row), reload)}
      />
    );
  };
  return [...columns, { title: "Actions", kind: "actions", cell: buttons }];
}
