import { type TableName, dottedName } from "../lib/quote";
import { request } from "./http";
import { DEFAULT_DATABASE, select } from "./sql";

export interface Partition {
  pid: number;
  lower: string | null;
  upper: string | null;
  tablet: number;
  /** The leader's node; in a multi-leader table, that of the first replica. */
  owner: string | null;
  replicas: string[];
  ops: number;
}

export interface PartitionList {
  partitioner: "hash" | "ring" | "range";
  partitions: Partition[];
}

export interface Replica {
  tablet: number;
  node: string;
  core: number;
  role: string;
  state: string;
  epoch: number | null;
  lag: number | null;
  op_log: number | null;
  tombstones: number | null;
  read_repairs: number | null;
}

export interface HotKey {
  key: string;
  ops: number;
}

/** The parameters that name a table. As a namespace, its keys are plain text even where they are stored as bytes. */
export function tableParameters(table: TableName): Record<string, string> {
  const isNamespace = table.database === DEFAULT_DATABASE && table.schema === "kv";
  return isNamespace ? { namespace: table.name } : { table: dottedName(table), database: table.database };
}

export function loadPartitions(table: TableName, signal: AbortSignal): Promise<PartitionList> {
  return request<PartitionList>("GET", "/cluster/partitions", { query: tableParameters(table), signal });
}

export function loadReplicas(signal: AbortSignal): Promise<Replica[]> {
  const sql = `
    SELECT tablet, node, core, role, state, epoch, lag, op_log, tombstones, read_repairs
    FROM system.replicas ORDER BY tablet, node`;
  return select(DEFAULT_DATABASE, { sql }, signal);
}

/** The most used keys, without those that were used only once. */
export async function loadHotKeys(table: TableName, signal: AbortSignal): Promise<HotKey[]> {
  const query = { ...tableParameters(table), top_n: 10 };
  const { keys } = await request<{ keys: HotKey[] }>("GET", "/cluster/hot_keys", { query, signal });
  return keys.filter(({ ops }) => ops > 1);
}

/** The partitions with more than twice the mean number of operations. */
export async function loadHotPartitions(table: TableName, signal: AbortSignal): Promise<number[]> {
  const query = tableParameters(table);
  return (await request<{ partitions: number[] }>("GET", "/cluster/hot_partitions", { query, signal })).partitions;
}
