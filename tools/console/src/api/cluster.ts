import { ApiError, request } from "./http";

export interface Job {
  job: string;
  state: string;
}

export interface Member {
  node: string;
  state: string;
  address: string | null;
  ping_ms: number | null;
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
}

/** Cumulative since the core started. */
export const COUNTERS = [
  "statements",
  "statement_errors",
  "kv_requests",
  "kv_errors",
  "commits",
  "aborts",
  "conflicts",
  "lock_waits",
  "log_syncs",
  "log_written_bytes",
  "flushes",
  "compactions",
  "cache_hits",
  "cache_misses",
] as const;
export const GAUGES = [
  "connections",
  "replicas",
  "leaders",
  "memory_bytes",
  "memory_limit_bytes",
  "memtable_bytes",
  "cache_bytes",
  "sstable_bytes",
  "sstables",
] as const;
export type Counter = (typeof COUNTERS)[number];
export type Gauge = (typeof GAUGES)[number];

export interface LiveCore extends Record<Counter | Gauge, number> {
  core: number;
  state: "up" | "degraded";
  uptime_ms: number;
  /** Requests per bucket of `latency_bounds_us`; the last is the overflow. */
  statement_latency: { counts: number[] };
  kv_latency: { counts: number[] };
  troubles: string[];
}

export type Core = LiveCore | { core: number; state: "unreachable" };

export interface NodeMetrics {
  node: string;
  state: "up" | "degraded" | "leaving" | "unreachable";
  cores: Core[];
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

export async function loadJobs(signal: AbortSignal): Promise<Job[]> {
  return (await request<{ jobs: Job[] }>("GET", "/cluster/jobs", { signal })).jobs;
}

export function runAction<T>(name: string, parameters: object = {}): Promise<T> {
  return request("POST", `/cluster/actions/${name}`, { body: parameters });
}
