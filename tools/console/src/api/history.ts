// The samples and events that the nodes keep of the last day.
import type { Counter, TaskClass } from "./cluster";
import { request } from "./http";

type Rate =
  | Counter
  | "aborts"
  | "conflicts"
  | "lock_waits"
  | "log_syncs"
  | "log_written_bytes"
  | "cache_hits"
  | "cache_misses"
  | "stalls";
type Level =
  | "connections"
  | "queued_tasks"
  | "replication_lag"
  | "op_log"
  | "hints"
  | `${"memory" | "sstable" | "resident" | "disk_free"}_bytes`
  | `${"unavailable" | "under_replicated"}_partitions`;
export type Timed = "statement" | "kv" | "sync";
export type Figure = Rate | Level | "cpu" | `busy_${TaskClass}` | `${Timed}_p${50 | 99}_us`;

/** One step of one node. Rates are per second, and busy times are shares of a core. */
export interface Point extends Partial<Record<Figure, number | null>> {
  /** The start of the step, a multiple of its length. */
  time_ms: number;
  core_busy: (number | null)[];
}

export interface History {
  time_ms: number;
  step_ms: number;
  missing_nodes: string[];
  nodes: { node: string; samples: Point[] }[];
}

export interface ClusterEvent {
  time_ms: number;
  kind: string;
  severity: "info" | "warning" | "critical";
  message: string;
}

export function loadHistory(minutes: number, signal: AbortSignal): Promise<History> {
  return request("GET", "/cluster/history", { query: { minutes, points: 360 }, signal });
}

/** Newest first. The starts and problems of `missing_nodes` are not included. */
export function loadEvents(signal: AbortSignal): Promise<{ events: ClusterEvent[]; missing_nodes: string[] }> {
  return request("GET", "/cluster/events", { query: { limit: 1000 }, signal });
}
