// The state of replication, from the system views, and the routes that act on it.
import type { Mode } from "../lib/modes";
import type { TableName } from "../lib/quote";
import { request } from "./http";
import { DEFAULT_DATABASE, execute, select } from "./sql";

export interface ReplicatedTable extends TableName, Mode {
  /** A word, or a graph as JSON. */
  topology: string | null;
}

export interface Link {
  tablet: number;
  source: string;
  target: string;
  ops_pushed: number;
}

export interface Hint {
  node: string;
  hinted_for: string;
  tablet: number;
  ops: number;
}

export interface DivergentRow {
  schema_name: string;
  table_name: string;
  node: string;
  epoch: number;
  key: string;
  /** The row as JSON; null if the lost write deleted it. */
  data: string | null;
  written_at: string;
}

/** One of the concurrent values of a record or row. */
export interface Version<T> {
  value: T;
  timestamp: string;
  /** By node, the latest write that this one has seen. */
  vector: Record<string, string>;
}

export interface Comparison {
  converged: boolean;
  keys_repaired: number;
  /** A replica that has not answered has no fingerprint. */
  tablets: { tablet: number; fingerprints: Record<string, string | null> }[];
}

const TABLES = `
  SELECT schema_name AS schema, table_name AS name, replication, replication_factor, conflict, write_quorum, read_quorum,
    sloppy, topology, sync_followers, failover
  FROM system.tables`;
const DIVERGENT_KEY = ["schema_name", "table_name", "node", "epoch", "key"] as const;

/** Unlike pg_catalog, `system.tables` also lists the built-in `kv.records`. */
export async function loadReplicatedTables(database: string, signal: AbortSignal): Promise<ReplicatedTable[]> {
  const sql = `${TABLES} ORDER BY schema_name <> 'public', 1, 2`;
  const rows = await select<Omit<ReplicatedTable, "database">>(database, { sql }, signal);
  return rows.map((row) => ({ ...row, database }));
}

export async function loadMode(table: TableName, signal: AbortSignal): Promise<Mode> {
  const sql = `${TABLES} WHERE schema_name = $1 AND table_name = $2`;
  const [mode] = await select<Mode>(table.database, { sql, params: [table.schema, table.name] }, signal);
  if (!mode) throw new Error(`The table "${table.name}" no longer exists`);
  return mode;
}

export function loadLinks(signal: AbortSignal): Promise<Link[]> {
  return select(DEFAULT_DATABASE, { sql: "SELECT tablet, source, target, ops_pushed FROM system.links" }, signal);
}

export function loadHints(signal: AbortSignal): Promise<Hint[]> {
  return select(
    DEFAULT_DATABASE,
    { sql: "SELECT node, hinted_for, tablet, ops FROM system.hints ORDER BY 1, 2, 3" },
    signal,
  );
}

/** The divergent rows of one table, or of the whole database. */
export function loadDivergentRows(
  database: string,
  table: TableName | undefined,
  { limit, offset }: { limit: number; offset: number },
  signal: AbortSignal,
): Promise<DivergentRow[]> {
  const sql = `
    SELECT ${DIVERGENT_KEY.join(", ")}, data::text AS data, written_at::text AS written_at FROM system.divergent_ops
    ${table ? "WHERE schema_name = $1 AND table_name = $2" : ""} ORDER BY 1, 2, 3, 4, 5 LIMIT ${limit} OFFSET ${offset}`;
  return select(database, { sql, params: table ? [table.schema, table.name] : [] }, signal);
}

/** Deletes exactly these rows, and none that a replica has added since they were read. Returns their number. */
export async function deleteDivergentRows(database: string, rows: DivergentRow[]): Promise<number> {
  const params: (string | number)[] = [];
  const matches = rows.map((row) => DIVERGENT_KEY.map((name) => `${name} = $${params.push(row[name])}`).join(" AND "));
  const sql = `DELETE FROM system.divergent_ops WHERE ${matches.join(" OR ")}`;
  return (await execute(database, { sql, params })).row_count ?? 0;
}

const pausePath = (node: string) => `/nodes/${encodeURIComponent(node)}/replication`;

export async function loadPaused(node: string, signal: AbortSignal): Promise<boolean> {
  return (await request<{ paused: boolean }>("GET", pausePath(node), { signal })).paused;
}

export function setPaused(node: string, paused: boolean): Promise<unknown> {
  return request("POST", pausePath(node), { body: { paused } });
}

export interface Slot {
  slot_name: string;
  /** Null for the slot of a backup. */
  database: string | null;
  state: "active" | "inactive" | "invalid";
  node: string | null;
  lag_seconds: number | null;
  retained_bytes: number;
  invalidation: string | null;
}

export function loadSlots(signal: AbortSignal): Promise<Slot[]> {
  return select(DEFAULT_DATABASE, { sql: "SELECT * FROM system.replication_slots ORDER BY slot_name" }, signal);
}
