import type { Json } from "../lib/json";
import { type RecordKey, parseIndexKey, toBase64Url } from "../lib/keys";
import { type Query, request } from "./http";

export interface Namespace {
  name: string;
  replication: string;
  partitioning: string;
  value_type: string;
  index_fields: string[];
  global_index_fields: string[];
}

export interface StoredRecord extends RecordKey {
  value: Json;
  timestamp: string;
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

export function createNamespace(namespace: Partial<Namespace>): Promise<Namespace> {
  return request("POST", "/namespaces", { body: namespace });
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

export function writeRecord(scope: Scope, key: RecordKey, value: string): Promise<unknown> {
  const body = { partition_key: key.partition_key, clustering_key: key.clustering_key ?? undefined, value };
  return request("POST", "/data/records", { query: { ...scope }, body });
}

export function deleteRecord(scope: Scope, key: RecordKey): Promise<unknown> {
  // Always in base64: a browser resolves the path segments "." and "..", even if they are percent-encoded.
  const parts = [key.partition_key, key.clustering_key].filter((part) => part !== null);
  const path = parts
    .map((part) => encodeURIComponent(scope.encoding === "base64" ? part : toBase64Url(part)))
    .join("/");
  return request("DELETE", `/data/records/${path}`, { query: { ...scope, encoding: "base64" } });
}
