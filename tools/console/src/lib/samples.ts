// Turns the cumulative counters of two successive `/cluster/metrics` responses into rates and latencies.
import { COUNTERS, type Counter, GAUGES, type Gauge, type LiveCore, type Metrics, isLive } from "../api/cluster";
import { sum } from "./numbers";

/** Counters as rates per second, gauges as they are, and the requests of the interval by latency bucket. */
export interface Load extends Record<Counter | Gauge, number> {
  statementLatency: number[];
  kvLatency: number[];
}

export interface Sample {
  seconds: number;
  /** A node is missing if none of its cores answered both times. */
  nodes: Map<string, Load>;
}

export function coreLoad(before: LiveCore, now: LiveCore): Load | undefined {
  const seconds = (now.uptime_ms - before.uptime_ms) / 1000;
  // After a restart the counters begin again at zero, and a difference means nothing.
  if (seconds <= 0 || COUNTERS.some((name) => now[name] < before[name])) return undefined;
  const added = (name: "statement_latency" | "kv_latency") =>
    now[name].counts.map((count, at) => count - (before[name].counts[at] ?? 0));
  const rates = COUNTERS.map((name) => [name, (now[name] - before[name]) / seconds]);
  const numbers = Object.fromEntries([...rates, ...GAUGES.map((name) => [name, now[name]])]) as Record<
    Counter | Gauge,
    number
  >;
  return { ...numbers, statementLatency: added("statement_latency"), kvLatency: added("kv_latency") };
}

export function combine(loads: Load[]): Load | undefined {
  const [first] = loads;
  if (!first) return undefined;
  const total = { ...first };
  for (const name of [...COUNTERS, ...GAUGES]) total[name] = sum(loads, (load) => load[name]);
  for (const name of ["statementLatency", "kvLatency"] as const) {
    total[name] = first[name].map((_, at) => sum(loads, (load) => load[name][at] ?? 0));
  }
  return total;
}

export function findCore(metrics: Metrics | undefined, node: string, core: number): LiveCore | undefined {
  return metrics?.nodes
    .find((other) => other.node === node)
    ?.cores.filter(isLive)
    .find((other) => other.core === core);
}

export function sampleBetween(before: Metrics, now: Metrics): Sample {
  const nodes = new Map<string, Load>();
  for (const { node, cores } of now.nodes) {
    const loads = cores.filter(isLive).flatMap((core) => {
      const earlier = findCore(before, node, core.core);
      return (earlier && coreLoad(earlier, core)) ?? [];
    });
    const load = combine(loads);
    if (load) nodes.set(node, load);
  }
  return { seconds: now.time_ms / 1000, nodes };
}

/** The load of one node, or of all if none is named. */
export function loadOf(sample: Sample | undefined, node?: string): Load | undefined {
  return node ? sample?.nodes.get(node) : combine([...(sample?.nodes.values() ?? [])]);
}

/** A latency quantile in milliseconds, interpolated within its bucket; null if there were no requests. */
export function quantile(counts: number[], boundsUs: number[], fraction: number): number | null {
  let rank = sum(counts, (count) => count) * fraction;
  if (rank <= 0) return null;
  for (const [at, count] of counts.entries()) {
    const lower = boundsUs[at - 1] ?? 0;
    if (rank <= count) return (lower + (((boundsUs[at] ?? lower) - lower) * rank) / count) / 1000;
    rank -= count;
  }
  return null;
}
