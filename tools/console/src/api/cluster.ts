import { ApiError, request } from "./http";

export interface Job {
  job: string;
  state: string;
}

/** The figures are estimates, and null while they are not known. */
export interface RunningJob extends Job {
  id: string;
  bytes_done: number;
  bytes_left: number | null;
  seconds_left: number | null;
  cancellable: boolean;
}

/** An index that the cluster makes, or has made, global. */
export interface IndexConversion {
  database: string;
  schema: string;
  table: string;
  index: string;
  state: "converting" | "global";
  decided_at_ms: number;
  reason: string;
}

export interface JobList {
  jobs: RunningJob[];
  index_conversions?: IndexConversion[];
}

export interface Member {
  node: string;
  state: string;
  address: string | null;
  ping_ms: number | null;
}

/** Partitions here are tablets. A long list of tables ends with an entry such as "and 7 more". */
export interface Availability {
  partitions: number;
  unavailable_partitions: number;
  unavailable_tables: string[];
  under_replicated_partitions: number;
  under_replicated_tables: string[];
  /** The tables that one more node failure can make unavailable. */
  tables_without_spare: string[];
  catalog_available: boolean;
}

/** The optional keys are missing on a single node. */
export interface Health {
  node_id: string;
  version: string;
  status: string;
  troubles: { core: number | null; problem: string; remedy: string | null }[];
  nodes?: Member[];
  ailing_replicas?: { node: string; state: string; partitions: number[] }[];
  tolerated_node_failures?: number;
  availability?: Availability;
}

export function isUnavailable({ availability }: Health): boolean {
  return availability !== undefined && (availability.unavailable_partitions > 0 || !availability.catalog_available);
}

export const TASK_CLASSES = ["query", "log", "replication", "flush", "compaction", "load", "background"] as const;
export type TaskClass = (typeof TASK_CLASSES)[number];

/** Cumulative since the core started. */
export const COUNTERS = ["statements", "statement_errors", "kv_requests", "kv_errors"] as const;
export type Counter = (typeof COUNTERS)[number];
export type Gauge =
  | "connections"
  | "replicas"
  | "leaders"
  | "memory_bytes"
  | "memory_limit_bytes"
  | "sstable_bytes"
  | "memtable_bytes"
  | "cache_bytes";
type StorageCounter = "log_syncs" | "log_written_bytes" | "flushes" | "compactions" | "cache_hits" | "cache_misses";
/** A node of an older release reports none of these. */
type Scheduling = Partial<Record<`busy_${TaskClass}_us` | "stalls" | "queued_tasks", number>>;

export interface LiveCore extends Record<Counter | StorageCounter | Gauge, number>, Scheduling {
  core: number;
  state: "up" | "degraded";
  uptime_ms: number;
  /** Requests per bucket of `latency_bounds_us`; the last is the overflow. */
  statement_latency: { counts: number[] };
  sync_latency?: { counts: number[] };
  replication_lag?: number;
  replication_paused?: number;
  troubles: string[];
}

export type Core = LiveCore | { core: number; state: "unreachable" };

export interface NodeMetrics {
  node: string;
  state: "up" | "degraded" | "leaving" | "unreachable";
  cores: Core[];
  resident_bytes?: number | null;
  /** The node's limit. */
  memory_bytes?: number;
  disk_free_bytes?: number | null;
  disk_bytes?: number | null;
}

export interface Metrics {
  time_ms: number;
  latency_bounds_us: number[];
  nodes: NodeMetrics[];
}

export const isLive = (core: Core): core is LiveCore => core.state !== "unreachable";

export async function loadHealth(signal: AbortSignal): Promise<Health> {
  const health = await request<Health | Pick<Health, "status">>("GET", "/health", { signal });
  // A node that cannot check the login, as while it starts, gives no details.
  if (!("node_id" in health)) throw new ApiError({ message: "The node is starting or stopping" });
  return health;
}

export function loadMetrics(signal: AbortSignal): Promise<Metrics> {
  return request("GET", "/cluster/metrics", { signal });
}

export async function loadNodes(signal: AbortSignal): Promise<Member[]> {
  return (await request<{ nodes: Member[] }>("GET", "/nodes", { signal })).nodes;
}

export function loadJobs(signal: AbortSignal): Promise<JobList> {
  return request("GET", "/cluster/jobs", { signal });
}

export function runAction<T>(name: string, parameters: object = {}): Promise<T> {
  return request("POST", `/cluster/actions/${name}`, { body: parameters });
}
