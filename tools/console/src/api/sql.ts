import type { Rows } from "../lib/cells";
import type { Json } from "../lib/json";
import { type SqlNotice, request } from "./http";

export const DEFAULT_DATABASE = "distdb";

export interface Statement {
  sql: string;
  params?: Json[];
}

export interface SqlResult extends Rows {
  command: string;
  row_count: number | null;
  notices?: SqlNotice[];
}

/** Aborting `signal` cancels the statement on the server. */
export function execute(database: string, statement: Statement, signal?: AbortSignal): Promise<SqlResult> {
  return request("POST", "/sql", { body: { ...statement, database }, signal, exact: true });
}

/** The rows of a query as objects, by column name. The caller vouches for their type. */
export async function select<T>(database: string, statement: Statement, signal?: AbortSignal): Promise<T[]> {
  const { columns, rows } = await execute(database, statement, signal);
  return rows.map((row) => Object.fromEntries(columns.map((column, at) => [column.name, row[at]])) as T);
}
