// The schema, read from pg_catalog and the system views.
import { type CrdtKind, crdtColumns } from "../lib/crdt";
import type { Mode } from "../lib/modes";
import { groupBy } from "../lib/numbers";
import { type TableName, quoteTable } from "../lib/quote";
import { DEFAULT_DATABASE, execute, select } from "./sql";

export interface TableColumn {
  number: number;
  name: string;
  type: string;
  required: boolean;
  default: string | null;
  /** Set only by `loadMergeColumns`. */
  crdt?: CrdtKind;
}

export interface Table extends TableName {
  oid: number;
  kind: "table" | "view" | "materialized view";
  /** From the last ANALYZE; negative if there was none. */
  rows: number;
  columns: TableColumn[];
}

export interface Index {
  name: string;
  primary: boolean;
  unique: boolean;
  method: string;
  columns: string[];
  definition: string;
}

/** A check or foreign key of a table, or a foreign key that refers to it. */
export interface Constraint {
  name: string;
  kind: "check" | "foreign key" | "referenced by";
  definition: string;
  /** The table at the other end of a foreign key. */
  other_schema: string | null;
  other_name: string | null;
}

/** Estimates of the uncompressed rows of one replica; null if the table is gone. */
export interface Size {
  row_bytes: number | null;
  index_bytes: number | null;
}

/** A row of `system.tables`. An option that does not apply to the table's replication mode is null. */
export type Placement = Record<string, string | number | boolean | null>;

const USER_TABLES = "c.relkind IN ('r', 'v', 'm') AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'system')";
const TABLES = `
  SELECT c.oid::bigint AS oid, n.nspname AS schema, c.relname AS name, c.reltuples::bigint AS rows,
    CASE c.relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' ELSE 'table' END AS kind
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE ${USER_TABLES} ORDER BY n.nspname <> 'public', 2, 3`;
const COLUMNS = `
  SELECT c.oid::bigint AS oid, a.attnum AS number, a.attname AS name, format_type(a.atttypid, a.atttypmod) AS type,
    a.attnotnull AS required, pg_get_expr(d.adbin, d.adrelid) AS default
  FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
  WHERE ${USER_TABLES} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY 1, 2`;
const INDEXES = `
  SELECT c.relname AS name, i.indisprimary AS primary, i.indisunique AS unique, m.amname AS method,
    i.indkey::text AS numbers, pg_get_indexdef(i.indexrelid) AS definition
  FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid JOIN pg_catalog.pg_am m ON m.oid = c.relam
  WHERE i.indrelid::bigint = $1 ORDER BY 2 DESC, 1`;
const CONSTRAINTS = `
  SELECT k.conname AS name,
    CASE WHEN k.contype = 'c' THEN 'check' WHEN k.conrelid::bigint = $1 THEN 'foreign key' ELSE 'referenced by' END AS kind,
    pg_get_constraintdef(k.oid, true) AS definition, n.nspname AS other_schema, c.relname AS other_name
  FROM pg_catalog.pg_constraint k
    LEFT JOIN pg_catalog.pg_class c ON c.oid = CASE WHEN k.conrelid::bigint = $1 THEN k.confrelid ELSE k.conrelid END
    LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE k.contype IN ('c', 'f') AND $1 IN (k.conrelid::bigint, k.confrelid::bigint) ORDER BY 2, 1`;

export async function loadDatabases(signal: AbortSignal): Promise<string[]> {
  const sql = "SELECT datname FROM pg_catalog.pg_database WHERE datallowconn ORDER BY 1";
  return (await select<{ datname: string }>(DEFAULT_DATABASE, { sql }, signal)).map((row) => row.datname);
}

export async function loadTables(database: string, signal: AbortSignal): Promise<Table[]> {
  const [tables, columns] = await Promise.all([
    select<Omit<Table, "database" | "columns">>(database, { sql: TABLES }, signal),
    select<TableColumn & { oid: number }>(database, { sql: COLUMNS }, signal),
  ]);
  const byTable = groupBy(columns, (column) => column.oid);
  return tables.map((table) => ({ ...table, database, columns: byTable.get(table.oid) ?? [] }));
}

export async function loadFunctions(signal: AbortSignal): Promise<string[]> {
  const sql = "SELECT DISTINCT proname FROM pg_catalog.pg_proc";
  return (await select<{ proname: string }>(DEFAULT_DATABASE, { sql }, signal)).map((row) => row.proname);
}

export async function loadIndexes(table: Table, signal: AbortSignal): Promise<Index[]> {
  type Row = Omit<Index, "columns"> & { numbers: string };
  const rows = await select<Row>(table.database, { sql: INDEXES, params: [table.oid] }, signal);
  const nameOf = (number: string) =>
    table.columns.find((column) => column.number === Number(number))?.name ?? "(expression)";
  return rows.map(({ numbers, ...index }) => ({ ...index, columns: numbers.split(" ").map(nameOf) }));
}

export function loadConstraints(table: Table, signal: AbortSignal): Promise<Constraint[]> {
  return select(table.database, { sql: CONSTRAINTS, params: [table.oid] }, signal);
}

export async function loadSize(table: Table, signal: AbortSignal): Promise<Size | undefined> {
  const sql = "SELECT pg_table_size($1::oid) AS row_bytes, pg_indexes_size($1::oid) AS index_bytes";
  return (await select<Size>(table.database, { sql, params: [table.oid] }, signal))[0];
}

/** The names of the primary key's columns; none if the table has no primary key. */
export function primaryKey(indexes: Index[]): string[] {
  return indexes.find((index) => index.primary)?.columns ?? [];
}

export async function loadPlacement(table: TableName, signal: AbortSignal): Promise<Placement> {
  const sql = "SELECT * FROM system.tables WHERE schema_name = $1 AND table_name = $2";
  return (await select<Placement>(table.database, { sql, params: [table.schema, table.name] }, signal))[0] ?? {};
}

/** The CREATE TABLE of a table, or the query of a view. */
export async function loadDefinition(table: Table, signal: AbortSignal): Promise<string> {
  const statement =
    table.kind === "table"
      ? { sql: `SHOW CREATE TABLE ${quoteTable(table)}` }
      : { sql: "SELECT pg_get_viewdef($1::oid, true)", params: [table.oid] };
  const { rows } = await execute(table.database, statement, signal);
  return rows.map((row) => row.at(-1) as string).join("\n");
}

/** The columns of a table, with the CRDT type of those that have one. */
export async function loadMergeColumns(table: Table, mode: Mode, signal: AbortSignal): Promise<TableColumn[]> {
  if (mode.conflict !== "crdt") return table.columns;
  const kinds = crdtColumns(await loadDefinition(table, signal));
  return table.columns.map((column) => ({ ...column, crdt: kinds.get(column.name) }));
}
