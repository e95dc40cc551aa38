import type { Json } from "../lib/json";
import { request } from "./http";

export type StoragePart = "sstables" | "memtable" | "wal";

export interface Listing {
  truncated: boolean;
  entries: ({ core: number; tablet: number | null } & Record<string, Json>)[];
}

export function loadStorage(node: string, part: StoragePart, limit: number, signal: AbortSignal): Promise<Listing> {
  return request("GET", `/nodes/${encodeURIComponent(node)}/${part}`, { query: { limit }, signal, exact: true });
}
