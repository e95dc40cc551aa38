// The statements of the row browser. Names are quoted and values are parameters, so neither can change the SQL.
// Values travel as PostgreSQL's text in both directions, which loses nothing and is what the user edits.
import type { Version } from "../../api/replication";
import type { Statement } from "../../api/sql";
import type { CrdtUpdate } from "../../lib/crdt";
import { type Json, parseJson, printJson } from "../../lib/json";
import { type TableName, quoteIdentifier, quoteTable } from "../../lib/quote";

export interface Source extends TableName {
  columns: { name: string; type: string }[];
  /** The primary key's columns; none if there is no primary key. */
  key: string[];
  /** Concurrent writes are kept as siblings. */
  keepsSiblings?: boolean;
}

/** A value for each column of the table, in order, and then `SIBLING_OUTPUTS` if the table keeps siblings. */
export type Row = (string | null)[];
/** Columns with their new values; `undefined` is the column's default. */
export type Assignments = [column: string, value: string | null | undefined][];
export type Changes = [column: string, change: Assignments[number][1] | CrdtUpdate][];

const SIBLING_OUTPUTS = ["t._context", "CASE WHEN t._siblings > 1 THEN t._versions::text END"];
/** The parameters of an address that show only the rows with siblings. */
export const SIBLINGS_FILTER = { column: "_siblings", op: ">", value: "1" };

export const OPERATORS = ["=", "<>", "<", "<=", ">", ">=", "contains", "is null", "is not null"] as const;

export interface Filter {
  column: string;
  operator: (typeof OPERATORS)[number];
  value: string;
}

/** The last row of the previous page, and how many rows came before. A table without a key can only skip rows. */
export interface Cursor {
  last: Row;
  offset: number;
}

class Parameters {
  readonly params: (string | null)[] = [];

  add(value: string | null | undefined): string {
    return value === undefined ? "DEFAULT" : `$${this.params.push(value)}`;
  }
}

/** With the table's alias: in ORDER BY, a bare name would mean the output column, which is text. */
const qualified = (column: string) => `t.${quoteIdentifier(column)}`;

export function keyOf(source: Source, row: Row): Row {
  return source.key.map((name) => row[source.columns.findIndex((column) => column.name === name)] ?? null);
}

/** A value of `_versions` as PostgreSQL's text. */
function textOf(value: Json | undefined, type: string): string | null {
  if (value === null || value === undefined) return null;
  if (Array.isArray(value) && type.endsWith("[]")) {
    const elements = value.map((element) => textOf(element, type.slice(0, -2)));
    return `{${elements.map((text) => (text === null ? "NULL" : `"${text.replace(/["\\]/g, "\\$&")}"`)).join()}}`;
  }
  return typeof value === "string" && !/^jsonb?$/.test(type) ? value : printJson(value);
}

/** The siblings of a row, newest first; none unless it has several. */
export function siblingsOf(source: Source, row: Row): Version<Row>[] {
  const versions = parseJson(row[source.columns.length + 1] ?? "[]") as unknown as Version<Record<string, Json>>[];
  return versions.map((version) => ({
    ...version,
    value: source.columns.map(({ name, type }) => textOf(version.value[name], type)),
  }));
}

function filterCondition({ column, operator, value }: Filter, parameters: Parameters): string {
  if (operator === "is null" || operator === "is not null") return `${qualified(column)} ${operator.toUpperCase()}`;
  if (operator === "contains")
    return `strpos(lower(${qualified(column)}::text), lower(${parameters.add(value)}::text)) > 0`;
  return `${qualified(column)} ${operator} ${parameters.add(value)}`;
}

function afterKey(source: Source, last: Row, parameters: Parameters): string {
  const columns = source.key.map(qualified);
  const values = keyOf(source, last).map((value) => parameters.add(value));
  if (columns.length === 1) return `${columns.join()} > ${values.join()}`;
  // The row comparison alone does not narrow the index scan.
  return `${columns[0] ?? ""} >= ${values[0] ?? ""} AND (${columns.join(", ")}) > (${values.join(", ")})`;
}

export function selectPage(
  source: Source,
  filter: Filter | undefined,
  cursor: Cursor | undefined,
  limit: number,
): Statement {
  const parameters = new Parameters();
  const hasKey = source.key.length > 0;
  const conditions = [];
  if (filter) conditions.push(filterCondition(filter, parameters));
  if (cursor && hasKey) conditions.push(afterKey(source, cursor.last, parameters));
  const outputs = source.columns.map(({ name }) => `${qualified(name)}::text`);
  const where = conditions.length > 0 ? ` WHERE ${conditions.join(" AND ")}` : "";
  // Without any order, the partitions could answer in another order for each page.
  const order = hasKey ? source.key.map(qualified) : outputs.map((_, at) => at + 1);
  const offset = cursor && !hasKey ? ` OFFSET ${cursor.offset}` : "";
  if (source.keepsSiblings) outputs.push(...SIBLING_OUTPUTS);
  const sql = `SELECT ${outputs.join(", ")} FROM ${quoteTable(source)} t${where} ORDER BY ${order.join(", ")} LIMIT ${limit}${offset}`;
  return { sql, params: parameters.params };
}

function whereKey(source: Source, row: Row, parameters: Parameters): string {
  if (source.key.length === 0) throw new Error("A row of a table without a primary key cannot be addressed");
  const values = keyOf(source, row);
  return source.key.map((name, at) => `${quoteIdentifier(name)} = ${parameters.add(values[at] ?? null)}`).join(" AND ");
}

export function insertRow(source: Source, assignments: Assignments): Statement {
  const parameters = new Parameters();
  const columns = assignments.map(([name]) => quoteIdentifier(name)).join(", ");
  const values = assignments.map(([, value]) => parameters.add(value)).join(", ");
  return { sql: `INSERT INTO ${quoteTable(source)} (${columns}) VALUES (${values})`, params: parameters.params };
}

function newValue(column: string, change: Changes[number][1], parameters: Parameters): string {
  if (typeof change !== "object" || change === null) return parameters.add(change);
  const operand = parameters.add(change.value);
  if (change.op === "increment") return `${column} + ${operand}::bigint`;
  return `${change.op === "add" ? "array_append" : "array_remove"}(${column}, ${operand}::text)`;
}

/** In a table that keeps siblings, it replaces those that were read with `row`. */
export function updateRow(source: Source, row: Row, changes: Changes): Statement {
  const parameters = new Parameters();
  const all: Changes = source.keepsSiblings ? [...changes, ["_context", row[source.columns.length] ?? null]] : changes;
  const assignments = all.map(([name, change]) => {
    const column = quoteIdentifier(name);
    return `${column} = ${newValue(column, change, parameters)}`;
  });
  return {
    sql: `UPDATE ${quoteTable(source)} SET ${assignments.join(", ")} WHERE ${whereKey(source, row, parameters)}`,
    params: parameters.params,
  };
}

export function deleteRow(source: Source, row: Row): Statement {
  const parameters = new Parameters();
  return {
    sql: `DELETE FROM ${quoteTable(source)} WHERE ${whereKey(source, row, parameters)}`,
    params: parameters.params,
  };
}
