import type { CrdtUpdate } from "../lib/crdt";
import { type Json, parseJson } from "../lib/json";
import { type RecordKey, parseIndexKey, toBase64Url } from "../lib/keys";
import type { Mode } from "../lib/modes";
import { type Query, request } from "./http";
import type { Version } from "./replication";

export interface Namespace extends Mode {
  name: string;
  partitioning: string;
  value_type: string;
  index_fields: string[];
  global_index_fields: string[];
}

export interface StoredRecord extends RecordKey {
  value: Json;
  timestamp: string;
  /** Only in a namespace that keeps siblings: all of them, newest first, and the context that has seen them. */
  versions?: Version<string | null>[];
  context?: string;
}

/** A namespace, and how its keys and values are written. */
export interface Scope {
  namespace: string;
  encoding: "utf8" | "base64";
}

export interface RecordPage {
  records: StoredRecord[];
  /** The cursor of the next page, or null on the last. */
  next: string | null;
}

export async function loadNamespaces(signal: AbortSignal): Promise<Namespace[]> {
  return (await request<{ namespaces: Namespace[] }>("GET", "/namespaces", { signal })).namespaces;
}

export function createNamespace(name: string, options: object): Promise<Namespace> {
  return request("POST", "/namespaces", { body: { name, ...options } });
}

export function dropNamespace(name: string): Promise<unknown> {
  return request("DELETE", `/namespaces/${encodeURIComponent(name)}`);
}

export function listRecords(scope: Scope, query: Query, signal: AbortSignal): Promise<RecordPage> {
  return request("GET", "/data/records", { query: { ...scope, ...query }, signal, exact: true });
}

/** One page of the records with an indexed value. The route lists all keys, so the cursor is an offset into them. */
export async function findRecords(
  scope: Scope,
  { field, value, limit, after }: { field: string; value: string; limit: number; after?: string },
  signal: AbortSignal,
): Promise<RecordPage> {
  const { keys } = await request<{ keys: string[] }>("GET", "/data/query_index", {
    query: { ...scope, field, value },
    signal,
  });
  const start = Number(after ?? 0);
  const reads = keys.slice(start, start + limit).map(async (text) => {
    const key = parseIndexKey(text);
    const query = { partition_key: key.partition_key, from: key.clustering_key, to: key.clustering_key, limit: 1 };
    // A record may have been deleted since the index was read.
    return (await listRecords(scope, query, signal)).records.filter(
      (found) => found.clustering_key === key.clustering_key,
    );
  });
  return {
    records: (await Promise.all(reads)).flat(),
    next: start + limit < keys.length ? String(start + limit) : null,
  };
}

/** With the context of an earlier read, a write or delete replaces exactly the siblings that the read has seen. */
type Target = RecordKey & { context?: string };

export function writeRecord(scope: Scope, target: Target, value: string): Promise<unknown> {
  const { partition_key, clustering_key, context } = target;
  const body = { partition_key, clustering_key: clustering_key ?? undefined, value, context };
  return request("POST", "/data/records", { query: { ...scope }, body });
}

const inBase64 = (scope: Scope, text: string) => (scope.encoding === "base64" ? text : toBase64Url(text));

/** Always in base64: a browser resolves the path segments "." and "..", even if they are percent-encoded. */
function keyPath(scope: Scope, key: RecordKey): string {
  const parts = [key.partition_key, key.clustering_key].filter((part) => part !== null);
  return parts.map((part) => encodeURIComponent(inBase64(scope, part))).join("/");
}

export function deleteRecord(scope: Scope, target: Target): Promise<unknown> {
  const query = { ...scope, encoding: "base64", context: target.context };
  return request("DELETE", `/data/records/${keyPath(scope, target)}`, { query });
}

/** Updates a counter or set, and creates it if there is none. */
export function updateCrdt(scope: Scope, key: RecordKey, { op, value }: CrdtUpdate): Promise<unknown> {
  const body = { op, value: op === "increment" ? parseJson(value) : inBase64(scope, value) };
  return request("POST", `/data/crdt/${keyPath(scope, key)}`, { query: { ...scope, encoding: "base64" }, body });
}
